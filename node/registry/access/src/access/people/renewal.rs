//! Regular work for the providers: confirms the users of directories, and reads the keys of issuers.
//!
//! Each node does this on its own. Whichever reaches a provider first commits the result, and the others find it in the
//! state.

use super::answer::ProviderError;
use super::providers::{ProviderClient, ProviderClients};
use super::records::PersonRecords;
use parking_lot::Mutex;
use portolan_directory::{AccountState, LdapDirectory};
use portolan_meta::access;
use portolan_meta::command::AccessChange;
use portolan_meta::id::PrincipalId;
use portolan_meta::row::{PrincipalKind, PrincipalRow};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateReader;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A directory is asked about a user whose last confirmation is older.
const CONFIRMED_FOR_MS: u64 = 12 * 60 * 60 * 1_000;
/// The keys of an issuer are read again when the last read is older.
const KEYS_READ_FOR: Duration = Duration::from_secs(12 * 60 * 60);

/// Maximum number of users in the sample that shows whether the search still works.
const SAMPLED_USERS: usize = 1_000;
/// Number of users that one connection asks about.
const USERS_PER_CONNECTION: usize = 50;
/// Number of users who may have left at the same time, however few users there are.
const MISSING_USERS: usize = 5;
/// Number of users that one read of the state returns.
const PAGE: usize = 1_000;

/// A user to ask about, and how the directory identifies it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DueUser {
    id: PrincipalId,
    name: String,
    subject: String,
}

/// Keeps what the state knows from providers up to date.
pub(super) struct ProviderRenewal {
    reader: Arc<StateReader>,
    clients: Arc<ProviderClients>,
    records: Arc<PersonRecords>,
    /// The users that the last round has neither found nor disabled.
    pub(super) missing: Mutex<Option<String>>,
}

impl ProviderRenewal {
    pub(super) fn new(reader: &Arc<StateReader>, clients: &Arc<ProviderClients>, records: &Arc<PersonRecords>) -> Self {
        Self {
            reader: Arc::clone(reader),
            clients: Arc::clone(clients),
            records: Arc::clone(records),
            missing: Mutex::default(),
        }
    }

    /// Does everything that is due. Failures are logged, and repeated in the next round.
    pub(super) async fn run(&self) {
        if !self.records.has_leader() {
            return;
        }
        if let Err(error) = self.confirm_users().await {
            tracing::warn!(%error, "cannot confirm the users of directories");
        }
        for (name, client) in self.all_clients() {
            if let ProviderClient::Oidc(issuer) = client
                && !issuer.row.are_keys_pinned
                && let Err(error) = issuer.read_keys(KEYS_READ_FOR).await
            {
                tracing::warn!(provider = name, %error, "cannot read the keys of an issuer");
            }
        }
        self.store_keys().await;
    }

    /// Commits the keys that this node has read.
    pub(super) async fn store_keys(&self) {
        for (name, client) in self.all_clients() {
            let ProviderClient::Oidc(issuer) = client else { continue };
            let Some(keys) = issuer.new_keys() else { continue };
            let change = AccessChange::StoreProviderKeys { provider: name.clone(), keys };
            match self.records.propose(&name, change).await {
                Ok(_) => tracing::info!(provider = name, "stored new keys of an issuer"),
                Err(error) => tracing::warn!(provider = name, %error, "cannot store the keys of an issuer"),
            }
        }
    }

    /// The providers with valid settings.
    fn all_clients(&self) -> Vec<(String, ProviderClient)> {
        let rows = self.clients.rows().unwrap_or_default();
        rows.into_iter().filter_map(|(name, _)| self.clients.get(&name).ok().map(|client| (name, client))).collect()
    }

    async fn confirm_users(&self) -> Result<(), ProviderError> {
        let mut warning = None;
        for (provider, users) in self.due_users(self.records.now_ms()).await? {
            let Ok(ProviderClient::Ldap(directory)) = self.clients.get(&provider) else { continue };
            let mut missing = Vec::new();
            if let Err(error) = self.confirm_at(&provider, &directory, &users, &mut missing).await {
                tracing::warn!(provider, %error, "cannot confirm the users of a directory");
            }
            if !missing.is_empty() {
                let names: Vec<&str> = missing.iter().take(2 * MISSING_USERS).map(|user| user.name.as_str()).collect();
                warning = Some(format!(
                    "{provider} does not find {} of its users, among them {}",
                    missing.len(),
                    names.join(", ")
                ));
            }
        }
        *self.missing.lock() = warning;
        Ok(())
    }

    /// Confirms or disables users. Leaves those in `missing` that were not found, if the search seems to be wrong.
    async fn confirm_at(
        &self,
        provider: &str,
        directory: &LdapDirectory,
        users: &[DueUser],
        missing: &mut Vec<DueUser>,
    ) -> Result<(), ProviderError> {
        for users in users.chunks(USERS_PER_CONNECTION) {
            // Meanwhile, another node may have asked.
            let users = self.reader.local().read(|view| still_due(view, users, self.records.now_ms()))?;
            for (state, user) in self.ask(provider, directory, &users).await?.into_iter().zip(users) {
                match state {
                    AccountState::Active(person) => {
                        self.records.confirm(provider, &person).await?;
                    }
                    AccountState::Ended => self.disable(provider, &user).await?,
                    AccountState::NotFound => missing.push(user),
                }
            }
        }
        if !missing.is_empty() && self.is_search_working(provider, directory, missing.len()).await? {
            for user in std::mem::take(missing) {
                self.disable(provider, &user).await?;
            }
        }
        Ok(())
    }

    /// Wrong settings must not disable everybody. The due users are no sample, because those who have left do not sign
    /// in, so this asks about the others, too.
    async fn is_search_working(
        &self,
        provider: &str,
        directory: &LdapDirectory,
        missing: usize,
    ) -> Result<bool, ProviderError> {
        directory.check().await.map_err(|error| ProviderError::of(provider, error))?;
        if missing <= MISSING_USERS {
            return Ok(true);
        }
        let all = self.due_users(u64::MAX).await?.remove(provider).unwrap_or_default();
        let sample: Vec<DueUser> = all.iter().step_by(all.len() / SAMPLED_USERS + 1).cloned().collect();
        let states = self.ask(provider, directory, &sample).await?;
        Ok(is_plausible(states.iter().filter(|state| **state == AccountState::NotFound).count(), states.len()))
    }

    /// Users whose confirmation is too old, by provider.
    async fn due_users(&self, now_ms: u64) -> Result<BTreeMap<String, Vec<DueUser>>, ViewError> {
        let (mut due, mut after) = (BTreeMap::<String, Vec<DueUser>>::new(), None);
        loop {
            let page = self.reader.local().read(|view| -> Result<_, ViewError> {
                let page = access::principals(view, Some(PrincipalKind::User), after, PAGE)?;
                for (id, row) in &page {
                    if let Some((provider, user)) = due_user(view, *id, row, now_ms)? {
                        due.entry(provider).or_default().push(user);
                    }
                }
                Ok(page)
            })?;
            after = page.last().map(|(id, _)| *id);
            if page.len() < PAGE {
                return Ok(due);
            }
            // A large cluster has a hundred pages.
            tokio::task::yield_now().await;
        }
    }

    async fn ask(
        &self,
        provider: &str,
        directory: &LdapDirectory,
        users: &[DueUser],
    ) -> Result<Vec<AccountState>, ProviderError> {
        let mut states = Vec::new();
        for users in users.chunks(USERS_PER_CONNECTION) {
            let found = directory.find(users.iter().map(|user| user.subject.clone()).collect(), self.records.now_ms());
            states.extend(found.await.map_err(|error| ProviderError::of(provider, error))?);
        }
        Ok(states)
    }

    async fn disable(&self, provider: &str, user: &DueUser) -> Result<(), RegistryError> {
        let change = AccessChange::SetEnabled { principal: user.id, is_enabled: false, is_from_file: false };
        self.records.propose(provider, change).await?;
        tracing::info!(provider, user = user.name, "disabled a user whom the directory no longer knows");
        Ok(())
    }
}

/// Whether so many of the users may have left. If most are missing, the settings for the search are probably wrong.
const fn is_plausible(missing: usize, asked: usize) -> bool {
    missing <= MISSING_USERS || missing * 2 <= asked
}

/// The provider and the identity of a user whose confirmation is too old.
fn due_user(
    view: &dyn View,
    id: PrincipalId,
    row: &PrincipalRow,
    now_ms: u64,
) -> Result<Option<(String, DueUser)>, ViewError> {
    let Some(external) = row.external.as_ref().filter(|_| row.is_enabled) else { return Ok(None) };
    let is_due = now_ms.saturating_sub(access::activity(view, id)?.confirmed_ms) >= CONFIRMED_FOR_MS;
    let user = || DueUser { id, name: row.name.clone(), subject: external.subject.clone() };
    Ok(is_due.then(|| (external.provider.clone(), user())))
}

fn still_due(view: &dyn View, users: &[DueUser], now_ms: u64) -> Result<Vec<DueUser>, ViewError> {
    let mut due = Vec::with_capacity(users.len());
    for user in users {
        if let Some(row) = access::principal(view, user.id)? {
            due.extend(due_user(view, user.id, &row, now_ms)?.map(|(_, user)| user));
        }
    }
    Ok(due)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{CONFIRMED_FOR_MS, DueUser, PrincipalId, PrincipalKind, PrincipalRow, due_user, is_plausible};
    use crate::access::people::fixtures::principal;
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key::access as key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::PrincipalActivityRow;

    #[test]
    fn a_wrong_filter_does_not_disable_most_users() {
        for (missing, asked, expected) in [(1, 1, true), (5, 5, true), (6, 8, false), (25, 50, true), (26, 50, false)] {
            assert_eq!(is_plausible(missing, asked), expected, "{missing} of {asked}");
        }
    }

    #[test]
    fn only_active_users_of_providers_are_confirmed_again() {
        let (id, confirmed_ms) = (PrincipalId(7), 5);
        let user = DueUser { id, name: "alice".to_owned(), subject: "entryUUID=5".to_owned() };
        let mut state = MemoryState::new();
        let activity = PrincipalActivityRow { confirmed_ms, ..PrincipalActivityRow::default() };
        state.put(Family::Sys, key::activity(id), encode(&activity));
        for (subject, is_enabled, age_ms, expected) in [
            (Some("entryUUID=5"), true, CONFIRMED_FOR_MS, Some(("corp".to_owned(), user))),
            (Some("entryUUID=5"), true, CONFIRMED_FOR_MS - 1, None),
            (Some("entryUUID=5"), false, CONFIRMED_FOR_MS, None),
            (None, true, CONFIRMED_FOR_MS, None),
        ] {
            let row = PrincipalRow { is_enabled, ..principal("alice", PrincipalKind::User, subject) };
            assert_eq!(due_user(&state, id, &row, confirmed_ms + age_ms).unwrap(), expected, "{row:?}");
        }
    }
}
