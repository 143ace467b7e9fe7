//! LDAP directories.
//!
//! - `connection`: URL, TLS and time limits. `filter`: the search filters in the settings. `entry`: entries with their
//!   ids.
//! - `session`: the requests of one connection.

mod connection;
mod entry;
mod filter;
mod session;
#[cfg(test)]
mod tests;

use crate::error::DirectoryError;
use crate::person::{AccountState, Person};
use connection::LdapConnector;
pub use entry::LdapUser;
use filter::check_searches;
use portolan_meta::row::LdapRow;
pub use session::LdapGroup;
use session::LdapSession;
use std::future::ready;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Time limit for a sign-in, with all of its requests.
const SIGN_IN_WITHIN: Duration = Duration::from_secs(15);
/// Time limit for a search for several people.
const FIND_WITHIN: Duration = Duration::from_secs(120);

/// A call to a directory.
///
/// The calls are not `async fn`s: each crate that awaits one compiles its body again, here with the LDAP client.
type LdapCall<'a, T> = Pin<Box<dyn Future<Output = Result<T, DirectoryError>> + Send + 'a>>;

/// An LDAP directory. Each call uses a connection of its own.
#[derive(Clone)]
pub struct LdapDirectory {
    connector: LdapConnector,
    row: Arc<LdapRow>,
}

impl LdapDirectory {
    /// Checks the settings, without a connection.
    ///
    /// # Errors
    /// `Settings`.
    pub fn new(row: &LdapRow) -> Result<Self, DirectoryError> {
        check_searches(row)?;
        if row.bind_dn.is_some() != row.bind_password.as_ref().is_some_and(|password| !password.is_empty()) {
            return Err(DirectoryError::Settings("set both or none of bind_dn and bind_password".to_owned()));
        }
        Ok(Self { connector: LdapConnector::new(row)?, row: Arc::new(row.clone()) })
    }

    /// Checks that the directory answers, and that the search for users finds anybody.
    ///
    /// # Errors
    /// `Unreachable`; `Refused` if the nodes cannot search, or find nobody.
    pub fn check(&self) -> LdapCall<'_, ()> {
        Box::pin(self.run(SIGN_IN_WITHIN, |mut session| async move {
            session.bind_searcher().await?;
            session.check_users().await
        }))
    }

    /// Checks a password. Returns `None` if it is wrong, or if the directory does not know the person.
    ///
    /// # Errors
    /// `Unreachable`; `Refused` if the nodes cannot search, or if the person is ambiguous.
    pub fn sign_in(&self, user: LdapUser, password: &str) -> LdapCall<'_, Option<Person>> {
        // A bind with an empty password succeeds for every entry (RFC 4513, section 5.1.2).
        if password.is_empty() {
            return Box::pin(ready(Ok(None)));
        }
        let password = password.to_owned();
        Box::pin(self.run(SIGN_IN_WITHIN, |mut session| async move {
            session.bind_searcher().await?;
            let Some(entry) = session.user(&user).await?.filter(|entry| !entry.is_disabled()) else { return Ok(None) };
            if !session.bind_user(entry.dn(), &password).await? {
                return Ok(None);
            }
            // The person may lack the right to search for groups.
            session.bind_searcher().await?;
            session.person(&entry).await.map(Some)
        }))
    }

    /// Finds people by their [`Person::subject`], in this order. `now_ms` decides about end dates.
    ///
    /// # Errors
    /// See [`Self::sign_in`].
    pub fn find(&self, subjects: Vec<String>, now_ms: u64) -> LdapCall<'_, Vec<AccountState>> {
        Box::pin(self.run(FIND_WITHIN, move |mut session| async move {
            session.bind_searcher().await?;
            let mut people = Vec::with_capacity(subjects.len());
            for subject in subjects {
                people.push(match session.user(&LdapUser::Subject(subject)).await? {
                    Some(entry) if entry.is_disabled() || entry.has_ended(now_ms) => AccountState::Ended,
                    Some(entry) => AccountState::Active(session.person(&entry).await?),
                    None => AccountState::NotFound,
                });
            }
            Ok(people)
        }))
    }

    /// Looks a group up by its DN.
    ///
    /// # Errors
    /// See [`Self::sign_in`].
    pub fn group(&self, dn: String) -> LdapCall<'_, Option<LdapGroup>> {
        Box::pin(self.run(SIGN_IN_WITHIN, |mut session| async move {
            session.bind_searcher().await?;
            session.group(&dn).await
        }))
    }

    /// Connects, and sends requests.
    async fn run<T, F, R>(&self, within: Duration, requests: R) -> Result<T, DirectoryError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, DirectoryError>> + Send + 'static,
        R: FnOnce(LdapSession) -> F + Send + 'static,
    {
        let (connector, row) = (self.connector.clone(), Arc::clone(&self.row));
        // A task of its own, because ldap3 panics at malformed responses. It ends when the set is dropped.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let (connection, ldap) = connector.connect().await?;
            let mut requests = pin!(requests(LdapSession::new(ldap, row)));
            tokio::select! {
                biased;
                result = &mut requests => result,
                // The connection has ended. The responses that have arrived before still count.
                _ = connection.drive() => requests.await,
            }
        });
        match timeout(within, task.join_next()).await {
            Ok(Some(Ok(result))) => result,
            Ok(_) => Err(DirectoryError::Refused("the directory sent a malformed response".to_owned())),
            Err(_) => Err(DirectoryError::Unreachable(format!("no complete response within {} s", within.as_secs()))),
        }
    }
}
