//! Keys of principals, grants, providers and audit heads, all in `sys`.

use crate::id::{NodeId, PrincipalId};
use crate::policy::RepoPrefix;
use crate::row::{ExternalId, PrincipalKind};

/// Beginning of the keys of all rows that decide about access.
const ACCESS: &[u8] = b"meta.access.";

/// Key of the mode and of the other settings for the whole cluster.
pub const SETTINGS: &[u8] = b"meta.access.settings";

/// Prefix of the users, robots and groups, by id.
pub const PRINCIPALS: &[u8] = b"meta.access.principal";

/// Prefix of the ids of the principals, by name.
pub const NAMES: &[u8] = b"meta.access.name";

/// Prefix of the ids of the principals that a provider or a client certificate identifies.
pub const EXTERNAL: &[u8] = b"meta.access.external";

/// Prefix of the grants, by principal and prefix of repositories.
pub const GRANTS: &[u8] = b"meta.access.grant";

/// Prefix of the enabled users and robots that have the role `admin` themselves and without an end.
pub const ADMINS: &[u8] = b"meta.access.admin";

/// Prefix of the disabled principals that a settings file has disabled.
const DISABLED_BY_FILE: &[u8] = b"meta.access.disabled";

/// Prefix of the epochs of the sessions in the console, by principal.
const SESSION_EPOCHS: &[u8] = b"meta.access.session";

/// Prefix of the revoked sign-in tokens, by id, which is the order of their creation.
pub const REVOKED_LOGINS: &[u8] = b"meta.access.revoked";

/// Prefix of the primary secrets, by principal.
const PRIMARY_SECRETS: &[u8] = b"meta.access.primary";

/// Key that exists once a client has set the mode at level 6 or later.
pub const MODE_CHOSEN: &[u8] = b"meta.access.chosen";

/// Key of the numbers of principals and grants.
pub const COUNTS: &[u8] = b"meta.access.count";

/// Prefix of the identity providers, by name.
pub const PROVIDERS: &[u8] = b"meta.access.provider";

/// Prefix of the keys with which nodes sign tokens, by node.
pub const TOKEN_KEYS: &[u8] = b"meta.access.key";

/// Prefix of what happens to principals regularly, by id. Such a change affects no cached decision.
pub const ACTIVITIES: &[u8] = b"meta.activity";

/// Prefix of the heads of the audit logs, by node. They do not decide about access.
pub const AUDIT_HEADS: &[u8] = b"meta.audit.head";

const GROUP: &[u8] = b"g";
const PERSON: &[u8] = b"p";

/// Key of a principal.
#[must_use]
pub fn principal(id: PrincipalId) -> Vec<u8> {
    [PRINCIPALS, &id.0.to_be_bytes()].concat()
}

/// Key of the id of the principal with this name.
#[must_use]
pub fn name(name: &str) -> Vec<u8> {
    [NAMES, name.as_bytes()].concat()
}

/// Key of the id of the principal that a provider or a client certificate identifies. Groups have their own subjects;
/// users and robots share theirs.
#[must_use]
pub fn external(kind: PrincipalKind, external: &ExternalId) -> Vec<u8> {
    let kind = match kind {
        PrincipalKind::Group => GROUP,
        PrincipalKind::User | PrincipalKind::Robot => PERSON,
    };
    [EXTERNAL, kind, external.provider.as_bytes(), &[0], external.subject.as_bytes()].concat()
}

/// Key of the grants of a principal on a prefix.
#[must_use]
pub fn grant(holder: PrincipalId, prefix: &RepoPrefix) -> Vec<u8> {
    [GRANTS, &holder.0.to_be_bytes(), prefix.as_str().as_bytes()].concat()
}

/// Prefix of the grants of a principal. That on all repositories comes first.
#[must_use]
pub fn grants_of(holder: PrincipalId) -> Vec<u8> {
    [GRANTS, &holder.0.to_be_bytes()].concat()
}

/// Key of one of the [`ADMINS`].
#[must_use]
pub fn admin(id: PrincipalId) -> Vec<u8> {
    [ADMINS, &id.0.to_be_bytes()].concat()
}

/// Key of an identity provider.
#[must_use]
pub fn provider(name: &str) -> Vec<u8> {
    [PROVIDERS, name.as_bytes()].concat()
}

/// Key of the row with the keys with which a node signs tokens.
#[must_use]
pub fn token_keys(node: NodeId) -> Vec<u8> {
    [TOKEN_KEYS, &node.0.to_be_bytes()].concat()
}

/// Key of what happens to a principal regularly.
#[must_use]
pub fn activity(id: PrincipalId) -> Vec<u8> {
    [ACTIVITIES, &id.0.to_be_bytes()].concat()
}

/// Key that exists while a principal is disabled only because a settings file says so.
#[must_use]
pub fn disabled_by_file(id: PrincipalId) -> Vec<u8> {
    [DISABLED_BY_FILE, &id.0.to_be_bytes()].concat()
}

/// Key of the epoch of a principal's sessions in the console.
#[must_use]
pub fn session_epoch(id: PrincipalId) -> Vec<u8> {
    [SESSION_EPOCHS, &id.0.to_be_bytes()].concat()
}

/// Key of the time until which the state remembers that a sign-in token is revoked.
#[must_use]
pub fn revoked_login(login: &str) -> Vec<u8> {
    [REVOKED_LOGINS, login.as_bytes()].concat()
}

/// Key of the primary secret of a principal.
#[must_use]
pub fn primary_secret(id: PrincipalId) -> Vec<u8> {
    [PRIMARY_SECRETS, &id.0.to_be_bytes()].concat()
}

/// Key of the head of a node's audit log.
#[must_use]
pub fn audit_head(node: NodeId) -> Vec<u8> {
    [AUDIT_HEADS, &node.0.to_be_bytes()].concat()
}

/// Whether a row of `sys` decides about access. Caches of decisions end when such a row changes.
#[must_use]
pub fn is_access(key: &[u8]) -> bool {
    // The level decides which sessions are valid.
    key.starts_with(ACCESS) || key == super::LEVEL
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        ACTIVITIES, ADMINS, AUDIT_HEADS, COUNTS, EXTERNAL, GRANTS, NAMES, PRINCIPALS, PROVIDERS, SETTINGS, TOKEN_KEYS,
        activity, admin, audit_head, external, grant, grants_of, is_access, name, principal, provider, token_keys,
    };
    use crate::id::{NodeId, PrincipalId};
    use crate::key;
    use crate::policy::RepoPrefix;
    use crate::row::{ExternalId, PrincipalKind};

    #[test]
    fn no_prefix_begins_another_one() {
        let own = [
            SETTINGS,
            PRINCIPALS,
            NAMES,
            EXTERNAL,
            GRANTS,
            ADMINS,
            COUNTS,
            PROVIDERS,
            TOKEN_KEYS,
            ACTIVITIES,
            AUDIT_HEADS,
        ];
        let others = [key::NODE_KEYS, key::TOKENS, key::TRUST, key::ARRIVED, key::MEMBERS, key::STARTS];
        let all: Vec<&[u8]> = own.into_iter().chain(others).collect();
        for (position, first) in all.iter().enumerate() {
            for (other, second) in all.iter().enumerate().filter(|(other, _)| *other != position) {
                assert!(!first.starts_with(second), "{position} and {other}: {}", first.escape_ascii());
            }
        }
    }

    #[test]
    fn a_grant_key_contains_its_holder_and_its_prefix() {
        let (holder, next) = (PrincipalId(0x0102), PrincipalId(0x0103));
        for text in ["", "team", "team/app"] {
            let key = grant(holder, &RepoPrefix::parse(text).unwrap());
            assert!(key.starts_with(&grants_of(holder)) && key < grants_of(next), "{text}");
            let (id, prefix) = key::split_number(key.strip_prefix(GRANTS).unwrap()).unwrap();
            assert_eq!((PrincipalId(id), prefix), (holder, text.as_bytes()));
        }
        let key = principal(holder);
        let (id, rest) = key::split_number(key.strip_prefix(PRINCIPALS).unwrap()).unwrap();
        assert_eq!((PrincipalId(id), rest.len()), (holder, 0));
    }

    #[test]
    fn groups_and_people_of_a_provider_have_different_keys() {
        let id = |provider: &str, subject: &str| ExternalId { provider: provider.into(), subject: subject.into() };
        let key = |kind| external(kind, &id("corp", "x"));
        assert_eq!(key(PrincipalKind::User), key(PrincipalKind::Robot));
        assert_ne!(key(PrincipalKind::User), key(PrincipalKind::Group));
        assert_ne!(external(PrincipalKind::User, &id("corpx", "")), key(PrincipalKind::User));
    }

    #[test]
    fn activities_and_audit_heads_do_not_decide_about_access() {
        let prefix = RepoPrefix::default();
        for key in [
            SETTINGS.to_vec(),
            COUNTS.to_vec(),
            principal(PrincipalId(2)),
            name("ci"),
            external(PrincipalKind::User, &ExternalId { provider: String::new(), subject: String::new() }),
            grant(PrincipalId::ANYONE, &prefix),
            admin(PrincipalId(2)),
            provider("corp"),
            token_keys(NodeId(1)),
        ] {
            assert!(is_access(&key), "{}", key.escape_ascii());
        }
        for key in [activity(PrincipalId(2)), audit_head(NodeId(1)), key::node_key(NodeId(1)), key::TRUST.to_vec()] {
            assert!(!is_access(&key), "{}", key.escape_ascii());
        }
    }
}
