//! The requests of one connection to a directory.

use super::connection::{WITHIN, no_response};
use super::entry::{LdapUser, SubjectPlace, UserEntry, place_of};
use super::filter::{any_of, fill, finds_one_level, with_any_name};
use crate::error::DirectoryError;
use crate::person::Person;
use ldap3::{Ldap, LdapResult, Scope, SearchEntry, SearchOptions, SearchResult};
use portolan_meta::limits::GROUPS_PER_USER;
use portolan_meta::row::{LdapRow, LdapSearch};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Groups in groups are found up to this depth.
const GROUP_LEVELS: usize = 10;
/// Number of entries whose groups one search finds.
const MEMBERS_PER_SEARCH: usize = 50;

/// Names no attribute: a search returns the DNs only (RFC 4511, section 4.5.1.8).
const NO_ATTRIBUTES: &str = "1.1";

const ANY_ENTRY: &str = "(objectClass=*)";
const HAS_MEMBERS: &str = "(|(member=*)(uniqueMember=*)(memberUid=*))";
/// The groups without listed members that a group of Active Directory contains, at any depth.
const NESTED_EMPTY_GROUPS: &str = "(&(objectClass=group)(!(member=*))(memberOf:1.2.840.113556.1.4.1941:={dn}))";
const PRIMARY_GROUPS: &str = "the primary group of a user, such as Domain Users, does not count";

// Result codes (RFC 4511, appendix A).
const SUCCESS: u32 = 0;
const SIZE_LIMIT_EXCEEDED: u32 = 4;
const STRONGER_AUTH_REQUIRED: u32 = 8;
const CONFIDENTIALITY_REQUIRED: u32 = 13;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
const INVALID_CREDENTIALS: u32 = 49;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;

/// A group that the directory has.
#[derive(Debug)]
pub struct LdapGroup {
    /// Its DN as [`Person::groups`] lists it. Only the directory knows which spellings are equal.
    pub dn: String,
    /// Why people may not count as its members.
    pub problem: Option<String>,
}

/// A connection.
pub(super) struct LdapSession {
    ldap: Ldap,
    row: Arc<LdapRow>,
}

impl LdapSession {
    pub(super) const fn new(ldap: Ldap, row: Arc<LdapRow>) -> Self {
        Self { ldap, row }
    }

    /// Signs in with the entry with which the nodes search, or anonymously.
    pub(super) async fn bind_searcher(&mut self) -> Result<(), DirectoryError> {
        let row = Arc::clone(&self.row);
        let (dn, password) = (row.bind_dn.as_deref(), row.bind_password.as_deref());
        let result = self.bind(dn.unwrap_or_default(), password.unwrap_or_default()).await?;
        if result.rc == SUCCESS {
            return Ok(());
        }
        let who = dn.map_or_else(|| "anonymously".to_owned(), |dn| format!("as {dn:?}"));
        Err(refusal(&format!("cannot sign in {who}"), &result))
    }

    /// Whether the password of an entry is right, and its account may sign in.
    pub(super) async fn bind_user(&mut self, dn: &str, password: &str) -> Result<bool, DirectoryError> {
        let result = self.bind(dn, password).await?;
        match result.rc {
            SUCCESS => Ok(true),
            INVALID_CREDENTIALS => Ok(false),
            BUSY | UNAVAILABLE | STRONGER_AUTH_REQUIRED | CONFIDENTIALITY_REQUIRED => {
                Err(refusal("cannot check a password", &result))
            }
            // The account is locked, or has no password.
            code => {
                tracing::info!(dn, code, reason = result.text, "the directory refuses an account");
                Ok(false)
            }
        }
    }

    async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult, DirectoryError> {
        self.ldap.with_timeout(WITHIN).simple_bind(dn, password).await.map_err(|error| no_response(&error))
    }

    /// Checks that the search for users finds anybody.
    pub(super) async fn check_users(&mut self) -> Result<(), DirectoryError> {
        let row = Arc::clone(&self.row);
        let filter = with_any_name(&row.users.filter);
        if self.search(&row.users.base, Scope::Subtree, &filter, 1, vec![NO_ATTRIBUTES.to_owned()]).await?.is_empty() {
            let who = row.bind_dn.as_deref().unwrap_or("an anonymous client");
            return Err(DirectoryError::Refused(format!(
                "{who} finds no user below {:?} with the filter {filter:?}; check the base, the filter and its rights",
                row.users.base
            )));
        }
        Ok(())
    }

    /// The entry of a person, whose account may be disabled.
    pub(super) async fn user(&mut self, user: &LdapUser) -> Result<Option<UserEntry>, DirectoryError> {
        let row = Arc::clone(&self.row);
        let users = &row.users;
        let (base, scope, filter) = match user {
            LdapUser::Name(name) => (users.base.clone(), Scope::Subtree, fill(&users.filter, name, "")),
            // The filter for users may exclude people who have left.
            LdapUser::Subject(subject) => match place_of(subject) {
                None => return Ok(None),
                Some(SubjectPlace::Dn(dn)) => (dn, Scope::Base, with_any_name(&users.filter)),
                Some(SubjectPlace::Filter(id)) => {
                    (users.base.clone(), Scope::Subtree, format!("(&{}{id})", with_any_name(&users.filter)))
                }
            },
        };
        let mut found = self.search(&base, scope, &filter, 2, UserEntry::attributes(&row.name_attribute)).await?;
        let Some(entry) = found.pop() else { return Ok(None) };
        if !found.is_empty() {
            let reason = format!("the filter {:?} finds several users for one name; make it stricter", users.filter);
            return Err(DirectoryError::Refused(reason));
        }
        Ok(Some(UserEntry::new(entry)))
    }

    /// Finds a group, and checks whether the search for the groups of a person can find it too.
    pub(super) async fn group(&mut self, dn: &str) -> Result<Option<LdapGroup>, DirectoryError> {
        let Some(dn) = self.spelling(dn, ANY_ENTRY).await? else { return Ok(None) };
        Ok(Some(LdapGroup { problem: self.group_problem(&dn).await?, dn }))
    }

    async fn group_problem(&mut self, dn: &str) -> Result<Option<String>, DirectoryError> {
        let row = Arc::clone(&self.row);
        let Some(LdapSearch { base, .. }) = &row.groups else {
            return Ok(Some("the provider searches no groups; give it --groups".to_owned()));
        };
        if self.spelling(base, ANY_ENTRY).await?.is_some_and(|base| !dn.ends_with(&base)) {
            return Ok(Some(format!("it is not below {base:?}, where the provider searches groups")));
        }
        if self.spelling(dn, HAS_MEMBERS).await?.is_none() {
            return Ok(Some(format!("the directory lists none; {PRIMARY_GROUPS}")));
        }

        // Other directories do not know this filter, and find nothing or refuse it.
        let nested = fill(NESTED_EMPTY_GROUPS, "", dn);
        let empty = self.search(base, Scope::Subtree, &nested, 1, vec![NO_ATTRIBUTES.to_owned()]).await;
        let inner = empty.unwrap_or_default().pop();
        Ok(inner
            .map(|inner| format!("it contains {:?}, of which the directory lists none; {PRIMARY_GROUPS}", inner.dn)))
    }

    /// The DN of an entry as the directory spells it, in lower case, if the entry matches a filter.
    async fn spelling(&mut self, dn: &str, filter: &str) -> Result<Option<String>, DirectoryError> {
        let found = self.search(dn, Scope::Base, filter, 1, vec![NO_ATTRIBUTES.to_owned()]).await?;
        Ok(found.first().map(|entry| entry.dn.to_lowercase()))
    }

    /// The person of an entry, with the groups.
    pub(super) async fn person(&mut self, entry: &UserEntry) -> Result<Person, DirectoryError> {
        let attribute = &self.row.name_attribute;
        let name = entry.text(attribute).map(str::to_owned).ok_or_else(|| {
            let reason =
                format!("the entry {:?} has no attribute {attribute:?}; set another name_attribute", entry.dn());
            DirectoryError::Refused(reason)
        })?;
        Ok(Person { subject: entry.subject(), groups: self.groups(&name, entry.dn()).await?, name })
    }

    /// The groups of a person, and those that contain these groups, as DNs in lower case.
    async fn groups(&mut self, name: &str, dn: &str) -> Result<Vec<String>, DirectoryError> {
        let row = Arc::clone(&self.row);
        let Some(search) = &row.groups else { return Ok(Vec::new()) };
        let limit = i32::try_from(GROUPS_PER_USER).unwrap_or(i32::MAX);
        let (mut groups, mut members) = (BTreeSet::new(), vec![dn.to_owned()]);
        for _ in 0..GROUP_LEVELS {
            let mut found = Vec::new();
            for members in members.chunks(MEMBERS_PER_SEARCH) {
                let filters: Vec<String> = members.iter().map(|dn| fill(&search.filter, name, dn)).collect();
                let attributes = vec![NO_ATTRIBUTES.to_owned()];
                for group in self.search(&search.base, Scope::Subtree, &any_of(&filters), limit, attributes).await? {
                    if groups.len() < GROUPS_PER_USER && groups.insert(group.dn.to_lowercase()) {
                        found.push(group.dn);
                    }
                }
            }
            if found.is_empty() || !finds_one_level(&search.filter) {
                break;
            }
            members = found;
        }
        if groups.len() == GROUPS_PER_USER {
            tracing::warn!(dn, limit, "a user of the directory has this many groups; further ones are ignored");
        }
        Ok(groups.into_iter().collect())
    }

    /// Searches, and returns at least the first `limit` entries.
    async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        limit: i32,
        attributes: Vec<String>,
    ) -> Result<Vec<SearchEntry>, DirectoryError> {
        let options = SearchOptions::new().sizelimit(limit);
        let ldap = self.ldap.with_timeout(WITHIN).with_search_options(options);
        let found = ldap.search(base, scope, filter, attributes).await.map_err(|error| no_response(&error))?;
        let SearchResult(entries, result) = found;
        match result.rc {
            SUCCESS | SIZE_LIMIT_EXCEEDED => Ok(entries.into_iter().map(SearchEntry::construct).collect()),
            NO_SUCH_OBJECT | INVALID_DN_SYNTAX if scope == Scope::Base => Ok(Vec::new()),
            NO_SUCH_OBJECT => Err(DirectoryError::Refused(format!("there is no entry {base:?}; check the base"))),
            _ => Err(refusal(&format!("cannot search below {base:?}"), &result)),
        }
    }
}

/// The error for a result code that is not a success.
fn refusal(what: &str, result: &LdapResult) -> DirectoryError {
    let reason = match result.rc {
        INVALID_CREDENTIALS => "wrong DN or password".to_owned(),
        STRONGER_AUTH_REQUIRED | CONFIDENTIALITY_REQUIRED => "the directory demands TLS; use ldaps://".to_owned(),
        _ => result.to_string(),
    };
    let message = format!("{what}: {reason}");
    match result.rc {
        BUSY | UNAVAILABLE => DirectoryError::Unreachable(message),
        _ => DirectoryError::Refused(message),
    }
}
