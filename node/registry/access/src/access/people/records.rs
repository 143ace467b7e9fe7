//! The rows of people whom a provider has identified.

use super::answer::{ProviderError, SignedIn};
use portolan_consensus::Consensus;
use portolan_directory::Person;
use portolan_meta::access;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::{ACCESS_TEXT_BYTES, GROUPS_PER_USER};
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::row::{ExternalId, PrincipalKind, PrincipalRow, is_principal_name};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_registry_base::error::{AccessChangeError, RegistryError};
use portolan_registry_base::state::{StateReader, StateWriter, refused};
use std::collections::BTreeSet;
use std::sync::Arc;

/// After this time, a sign-in confirms a person again, even if nothing has changed.
const CONFIRM_AGAIN_MS: u64 = 60 * 60 * 1_000;

/// Maximum size of the groups in one command, in bytes. Of more groups, only those that this cluster has are sent.
const GROUP_BYTES: usize = 64 * 1024;

/// Longest name of a user.
const NAME_BYTES: usize = 128;

/// Creates and confirms the users of providers.
pub(super) struct PersonRecords {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    writer: StateWriter,
}

/// What this node knows about a person.
struct KnownUser {
    id: PrincipalId,
    confirmed_ms: u64,
    /// Whether the user belongs to exactly those groups of the provider to which the person belongs.
    has_same_groups: bool,
}

impl PersonRecords {
    pub(super) fn new(consensus: &Arc<Consensus>, reader: &Arc<StateReader>, writer: &StateWriter) -> Self {
        Self { consensus: Arc::clone(consensus), reader: Arc::clone(reader), writer: writer.clone() }
    }

    /// The time of the cluster.
    pub(super) fn now_ms(&self) -> u64 {
        self.consensus.time().at_ms
    }

    /// Whether changes are possible now.
    pub(super) fn has_leader(&self) -> bool {
        self.consensus.status().leader.is_some()
    }

    /// Creates or confirms the user of a person who has just signed in. The user may be disabled.
    ///
    /// # Errors
    /// `Registry` if the user is new and there is no leader.
    pub(super) async fn sign_in(&self, provider: &str, person: &Person) -> Result<SignedIn, ProviderError> {
        if person.subject.len() > ACCESS_TEXT_BYTES {
            return Err(ProviderError::refused(provider, "the id of the person is too long"));
        }
        let known = self.reader.local().read(|view| known_user(view, provider, person))?;
        let is_current = |user: &KnownUser| {
            user.has_same_groups && self.now_ms().saturating_sub(user.confirmed_ms) < CONFIRM_AGAIN_MS
        };
        let principal = match known {
            Some(user) if is_current(&user) => user.id,
            // Cut off from the other nodes, people still sign in.
            Some(user) if !self.has_leader() => user.id,
            Some(user) => match self.confirm(provider, person).await {
                Err(RegistryError::NoQuorum) => user.id,
                confirmed => confirmed?,
            },
            None => self.confirm(provider, person).await?,
        };
        let row = self.reader.local().read(|view| access::principal(view, principal))?;
        let row = row.ok_or_else(|| ProviderError::refused(provider, "the user has just been removed"))?;
        Ok(SignedIn { principal, name: row.name, provider: provider.to_owned() })
    }

    /// Checks that a user is not disabled.
    pub(super) fn check_enabled(&self, user: &SignedIn) -> Result<(), ProviderError> {
        let SignedIn { principal, name, provider } = user;
        let row = self.reader.local().read(|view| access::principal(view, *principal))?;
        if row.is_some_and(|row| row.is_enabled) {
            return Ok(());
        }
        let reason = format!("{name} is disabled; an admin can change that: `portolan user set {name} --enable`");
        Err(ProviderError::refused(provider, reason))
    }

    /// Creates or confirms the user of a person.
    pub(super) async fn confirm(&self, provider: &str, person: &Person) -> Result<PrincipalId, RegistryError> {
        let groups = self.reader.local().read(|view| groups_to_send(view, provider, &person.groups))?;
        let name = valid_name(&person.name, provider);
        let change = |name| AccessChange::ConfirmPerson {
            external: external(provider, &person.subject),
            name,
            groups: groups.clone(),
        };
        let mut outcome = self.propose(provider, change(name.clone())).await;
        if let Err(RegistryError::Access(AccessChangeError::Refused(AccessRefusal::NameTaken(_)))) = outcome {
            let suffix = data_encoding::HEXLOWER.encode(&Digest::sha256_of(person.subject.as_bytes()).raw()[..4]);
            outcome = self.propose(provider, change(format!("{name:.100}-{suffix}"))).await;
        }
        match outcome? {
            Outcome::PrincipalChanged { principal, .. } => Ok(principal),
            _ => Err(RegistryError::Outcome("ConfirmPerson")),
        }
    }

    /// Proposes a change that a provider causes.
    pub(super) async fn propose(&self, provider: &str, change: AccessChange) -> Result<Outcome, RegistryError> {
        let command = AccessCommand { author: Author::Node, by: provider.to_owned(), change };
        match self.writer.propose(Command::Access(Box::new(command))).await? {
            Outcome::Refused(Refusal::Access(refusal)) => Err(AccessChangeError::Refused(refusal).into()),
            Outcome::Refused(Refusal::TooMany { what, limit }) => {
                Err(AccessChangeError::TooMany { what, limit }.into())
            }
            Outcome::Refused(Refusal::LevelTooLow { .. }) => Err(AccessChangeError::UpgradeFirst.into()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            outcome => Ok(outcome),
        }
    }
}

fn external(provider: &str, subject: &str) -> ExternalId {
    ExternalId { provider: provider.to_owned(), subject: subject.to_owned() }
}

fn known_user(view: &dyn View, provider: &str, person: &Person) -> Result<Option<KnownUser>, ViewError> {
    let Some(id) = access::external(view, PrincipalKind::User, &external(provider, &person.subject))? else {
        return Ok(None);
    };
    let Some(row) = access::principal(view, id)? else { return Ok(None) };
    let wanted: BTreeSet<_> = known_groups(view, provider, &person.groups)?.into_iter().map(|(id, _)| id).collect();
    let has_same_groups = current_groups(view, provider, &row)? == wanted;
    Ok(Some(KnownUser { id, confirmed_ms: access::activity(view, id)?.confirmed_ms, has_same_groups }))
}

/// The groups of a user that stand for groups of the provider.
fn current_groups(view: &dyn View, provider: &str, user: &PrincipalRow) -> Result<BTreeSet<PrincipalId>, ViewError> {
    let mut found = BTreeSet::new();
    for id in &user.groups {
        let external = access::principal(view, *id)?.and_then(|group| group.external);
        if external.is_some_and(|external| external.provider == provider) {
            found.insert(*id);
        }
    }
    Ok(found)
}

/// Those of the provider's groups that this cluster has, with their ids.
fn known_groups<'a>(
    view: &dyn View,
    provider: &str,
    groups: &'a [String],
) -> Result<Vec<(PrincipalId, &'a String)>, ViewError> {
    let mut found = Vec::new();
    for group in groups {
        if let Some(id) = access::external(view, PrincipalKind::Group, &external(provider, group))? {
            found.push((id, group));
        }
    }
    Ok(found)
}

/// The groups for a command. This node may lack the newest groups of the cluster, so it omits others only if it must.
fn groups_to_send(view: &dyn View, provider: &str, groups: &[String]) -> Result<Vec<String>, ViewError> {
    if groups.len() <= GROUPS_PER_USER && groups.iter().map(String::len).sum::<usize>() <= GROUP_BYTES {
        return Ok(groups.iter().filter(|group| group.len() <= ACCESS_TEXT_BYTES).cloned().collect());
    }
    let known = known_groups(view, provider, groups)?;
    if known.len() > GROUPS_PER_USER {
        tracing::warn!(provider, groups = known.len(), "a user gets the roles of only {GROUPS_PER_USER} groups");
    }
    Ok(known.into_iter().take(GROUPS_PER_USER).map(|(_, group)| group.clone()).collect())
}

/// A valid name for a new user that resembles the one at the provider. It leaves room for `@PROVIDER`, which the state
/// appends if the name is taken.
fn valid_name(name: &str, provider: &str) -> String {
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "._-@+".contains(letter);
    let longest = NAME_BYTES.saturating_sub(provider.len() + 1).max(1);
    let letters = name.chars().map(|letter| if is_valid(letter) { letter } else { '-' });
    let name: String = letters.skip_while(|letter| !letter.is_ascii_alphanumeric()).take(longest).collect();
    if is_principal_name(&name) { name } else { "user".to_owned() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        GROUP_BYTES, GROUPS_PER_USER, Person, PrincipalId, PrincipalKind, groups_to_send, known_user, valid_name,
    };
    use crate::access::people::fixtures::principal;
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key::access as key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::{PrincipalRow, is_principal_name};

    /// Alice belongs to `dev`, a group of the provider, and to `local`, a group of this cluster.
    fn state() -> MemoryState {
        let mut state = MemoryState::new();
        let groups = [8, 10].map(PrincipalId).into();
        for (id, row) in [
            (7, PrincipalRow { groups, ..principal("alice", PrincipalKind::User, Some("42")) }),
            (8, principal("dev", PrincipalKind::Group, Some("developers"))),
            (9, principal("ops", PrincipalKind::Group, Some("operators"))),
            (10, principal("local", PrincipalKind::Group, None)),
        ] {
            let id = PrincipalId(id);
            if let Some(external) = &row.external {
                state.put(Family::Sys, key::external(row.kind, external), encode(&id));
            }
            state.put(Family::Sys, key::principal(id), encode(&row));
        }
        state
    }

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn only_a_change_of_known_groups_matters() {
        let person = |subject: &str, groups: &[&str]| Person {
            subject: subject.to_owned(),
            name: "alice".to_owned(),
            groups: texts(groups),
        };
        for (person, expected) in [
            (person("42", &["developers", "others"]), Some(true)),
            (person("42", &["developers", "operators"]), Some(false)),
            (person("42", &[]), Some(false)),
            (person("43", &["developers"]), None),
        ] {
            let known = known_user(&state(), "corp", &person).unwrap();
            assert_eq!(known.map(|user| user.has_same_groups), expected, "{person:?}");
        }
    }

    #[test]
    fn of_too_many_groups_only_the_known_ones_are_sent() {
        let few = texts(&["developers", "others"]);
        assert_eq!(groups_to_send(&state(), "corp", &few).unwrap(), few);
        for others in [vec!["x".repeat(GROUP_BYTES)], vec!["x".to_owned(); GROUPS_PER_USER]] {
            let many = [few.clone(), others].concat();
            assert_eq!(groups_to_send(&state(), "corp", &many).unwrap(), ["developers"]);
        }
    }

    #[test]
    fn every_person_gets_a_valid_name() {
        let long = "x".repeat(500);
        for (name, expected) in [
            ("alice", "alice"),
            ("alice@example.org", "alice@example.org"),
            ("Alice Smith", "Alice-Smith"),
            ("CORP\\alice", "CORP-alice"),
            ("(alice)", "alice-"),
            ("анна", "user"),
            ("", "user"),
            ("anyone", "user"),
            (long.as_str(), &long[..123]),
        ] {
            let found = valid_name(name, "corp");
            assert_eq!(found, expected);
            assert!(is_principal_name(&found) && is_principal_name(&format!("{found}@corp")), "{found}");
        }
    }
}
