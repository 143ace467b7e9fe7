//! Rows about access: principals, their grants, identity providers, and the keys of tokens. Private keys and secrets
//! are never in the state, except the secrets that the nodes themselves show to providers.

use crate::id::PrincipalId;
use crate::policy::RepoPrefix;
use crate::source_network::SourceNetwork;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// Longest name of a principal.
const NAME_BYTES: usize = 128;

/// The built-in principals and their names. They have no rows.
pub const BUILT_IN: [(PrincipalId, &str); 2] = [(PrincipalId::ANYONE, "anyone"), (PrincipalId::SIGNED_IN, "signed-in")];

/// Whether a principal or a provider may have this name: 1 to 128 characters of `a-z A-Z 0-9 . _ - @ +`, beginning with
/// a letter or digit, and not that of a built-in principal.
#[must_use]
pub fn is_principal_name(name: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@+".contains(&byte);
    name.len() <= NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_known)
        && BUILT_IN.iter().all(|(_, built_in)| *built_in != name)
}

/// What a principal may do below a prefix, or in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Reads images.
    Reader,
    /// Reads and pushes images, and deletes tags.
    Writer,
    /// Also deletes manifests and blobs, changes settings, grants roles up to this one, and manages robots.
    Maintainer,
    /// May do everything.
    Admin,
    /// Operates the nodes, without access to content and grants.
    Operator,
    /// Reads the status, the grants and the audit log, without access to content.
    Auditor,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] =
        [Self::Reader, Self::Writer, Self::Maintainer, Self::Admin, Self::Operator, Self::Auditor];

    /// Whether this role includes the rights of the other one.
    #[must_use]
    pub const fn includes(self, needed: Self) -> bool {
        match self {
            Self::Reader => matches!(needed, Self::Reader),
            Self::Writer => matches!(needed, Self::Reader | Self::Writer),
            Self::Maintainer => matches!(needed, Self::Reader | Self::Writer | Self::Maintainer),
            Self::Admin => true,
            Self::Operator => matches!(needed, Self::Operator),
            Self::Auditor => matches!(needed, Self::Auditor),
        }
    }

    /// Whether the role is for the whole cluster. Such a role exists on the empty prefix only.
    #[must_use]
    pub const fn is_of_cluster(self) -> bool {
        matches!(self, Self::Admin | Self::Operator | Self::Auditor)
    }

    /// The role that permits granting and revoking this one.
    #[must_use]
    pub const fn needed_to_grant(self) -> Self {
        if self.is_of_cluster() { Self::Admin } else { Self::Maintainer }
    }

    /// The name, as in requests and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Writer => "writer",
            Self::Maintainer => "maintainer",
            Self::Admin => "admin",
            Self::Operator => "operator",
            Self::Auditor => "auditor",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text is no role.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown role {0:?}; roles: {known}", known = Role::ALL.map(Role::name).join(", "))]
pub struct UnknownRole(pub String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(name: &str) -> Result<Self, UnknownRole> {
        Self::ALL.into_iter().find(|role| role.name() == name).ok_or_else(|| UnknownRole(name.to_owned()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PrincipalKind {
    /// A person.
    User,
    /// A program.
    Robot,
    /// Several users.
    Group,
}

impl PrincipalKind {
    /// The name, as in requests and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Robot => "robot",
            Self::Group => "group",
        }
    }
}

impl fmt::Display for PrincipalKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How the whole cluster treats requests without the necessary role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// Everybody may read and write images. Nobody is asked for credentials.
    #[default]
    Open,
    /// Clients are asked for credentials, and requests that `Enforce` would refuse are recorded but permitted.
    Rehearse,
    /// The grants decide.
    Enforce,
}

impl AccessMode {
    /// The name, as in requests and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Rehearse => "rehearse",
            Self::Enforce => "enforce",
        }
    }
}

impl fmt::Display for AccessMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The settings of access for the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRow {
    /// How the cluster treats requests without the necessary role.
    pub mode: AccessMode,
    /// How long a node without a leader serves clients with credentials. `None`: for ever.
    pub cut_off_limit_ms: Option<u64>,
    /// Time of the last change, by the state's clock.
    pub changed_ms: u64,
    /// Identity of the client that made it.
    pub changed_by: String,
}

/// A user, a robot or a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalRow {
    /// Name, unique among all principals.
    pub name: String,
    /// User, robot or group.
    pub kind: PrincipalKind,
    /// Whether its credentials and its grants count.
    pub is_enabled: bool,
    /// Rises with each change of the password or of the identities. Tokens of an earlier epoch are invalid.
    pub epoch: u64,
    /// Of a robot: maintainers of this prefix manage it, and all of its grants are below it.
    pub home: Option<RepoPrefix>,
    /// Text of `portolan_auth::PasswordHash`. The state machine does not read it.
    pub password: Option<String>,
    /// Secrets; at most [`crate::limits::SECRETS`].
    pub secrets: Vec<SecretRow>,
    /// Number of the next secret, from 1. Numbers are never used again.
    pub next_secret: u32,
    /// Identities of a robot at providers; at most [`crate::limits::WORKLOADS`].
    pub workloads: Vec<WorkloadRow>,
    /// Groups of a user; at most [`crate::limits::GROUPS_PER_USER`]. May contain groups that were removed.
    pub groups: BTreeSet<PrincipalId>,
    /// Set for a user of a provider, a robot with a client certificate, and a group of a provider.
    pub external: Option<ExternalId>,
    /// Time of the creation, by the state's clock.
    pub created_ms: u64,
    /// Identity of the client that created the principal.
    pub created_by: String,
}

/// A secret of a user or robot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRow {
    /// Number of the secret, unique for the principal.
    pub number: u32,
    /// What the secret is for; may be empty.
    pub label: String,
    /// SHA-256 of the random part.
    #[serde(with = "crate::hash_bytes")]
    pub hash: [u8; 32],
    /// End of the secret, by the cluster's clock.
    pub until_ms: Option<u64>,
    /// The networks from which it works; at most [`crate::limits::SECRET_NETWORKS`]. Empty: it works everywhere.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<SourceNetwork>,
    /// Time of the creation, by the state's clock.
    pub created_ms: u64,
}

/// What happens to a principal regularly. A change does not end cached decisions: a confirmation only extends the time
/// for which a user may act, and uses of secrets decide nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalActivityRow {
    /// Time when the provider last confirmed the user, by the state's clock; 0 for others.
    pub confirmed_ms: u64,
    /// Day of the last use of each secret, as the time of its beginning, by the number of the secret.
    pub used_ms: BTreeMap<u32, u64>,
}

/// An identity of a robot at a provider, such as a CI job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRow {
    /// Name of the provider.
    pub provider: String,
    /// Claims that an identity token must have; at least one.
    pub claims: BTreeMap<String, String>,
}

/// Identity of a principal at a provider.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExternalId {
    /// Name of the provider, or [`Self::CERTIFICATE`].
    pub provider: String,
    /// The principal, as the provider identifies it.
    pub subject: String,
}

impl ExternalId {
    /// The provider of client certificates. Their subjects are DNS names and URIs.
    pub const CERTIFICATE: &'static str = "certificate";

    /// The subject of a person at an OpenID Connect issuer. The issuer is a part of it, because `subject` is unique
    /// there only: if an admin gives the provider another issuer, its people must not get the roles of the former ones.
    #[must_use]
    pub fn subject_at(issuer: &str, subject: &str) -> String {
        format!("{issuer} {subject}")
    }
}

/// The roles of a principal on one prefix. A row without roles is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRow {
    /// One entry per role.
    pub roles: Vec<RoleGrant>,
}

/// A role in a [`GrantRow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleGrant {
    pub role: Role,
    /// End of the grant, by the cluster's clock.
    pub until_ms: Option<u64>,
    /// Identity of the client that granted it.
    pub by: String,
    /// Time of the grant, by the state's clock.
    pub at_ms: u64,
}

/// The grant that permits something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantPlace {
    /// The principal that has the role: the client, one of its groups, or a built-in principal.
    pub holder: PrincipalId,
    pub prefix: RepoPrefix,
    /// The granted role.
    pub role: Role,
}

/// Numbers of rows, for the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessCountRow {
    /// Number of users, robots and groups.
    pub principals: u64,
    /// Number of [`RoleGrant`]s.
    pub grants: u64,
}

/// An identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProviderRow {
    /// An OpenID Connect issuer.
    Oidc(OidcRow),
    /// An LDAP directory.
    Ldap(LdapRow),
}

impl ProviderRow {
    /// Whether the person with this subject can sign in there, as far as the settings say.
    #[must_use]
    pub fn signs_in(&self, subject: &str) -> bool {
        match self {
            Self::Oidc(row) => row.client_id.is_some() && subject.starts_with(&ExternalId::subject_at(&row.issuer, "")),
            Self::Ldap(_) => true,
        }
    }
}

/// An OpenID Connect issuer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcRow {
    /// URL of the issuer, as in the claim `iss`.
    pub issuer: String,
    /// Id of this cluster at the issuer. Without it, people cannot sign in there.
    pub client_id: Option<String>,
    /// Secret of this cluster at the issuer.
    pub client_secret: Option<String>,
    /// Audience of identity tokens of workloads.
    pub audience: String,
    /// Claim with the groups of a person.
    pub groups_claim: Option<String>,
    /// Claims with the values that the ID token of a person must have, such as `hd` at Google. Since level 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub required_claims: BTreeMap<String, String>,
    /// JWKS of the issuer.
    pub keys: Option<String>,
    /// Whether an admin has set the keys. Nodes do not replace them.
    pub are_keys_pinned: bool,
    /// CA certificates in PEM format. `None`: those of the system.
    pub ca: Option<String>,
}

/// Hides the secret.
impl fmt::Debug for OidcRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OidcRow")
            .field("issuer", &self.issuer)
            .field("client_id", &self.client_id)
            .field("audience", &self.audience)
            .field("groups_claim", &self.groups_claim)
            .field("required_claims", &self.required_claims)
            .field("keys", &self.keys)
            .field("are_keys_pinned", &self.are_keys_pinned)
            .field("ca", &self.ca)
            .finish_non_exhaustive()
    }
}

/// An LDAP directory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LdapRow {
    /// `ldaps://HOST`, or `ldap://HOST` for StartTLS.
    pub url: String,
    /// CA certificates in PEM format. `None`: those of the system.
    pub ca: Option<String>,
    /// Entry with which the nodes search. `None`: anonymously.
    pub bind_dn: Option<String>,
    /// Password of that entry.
    pub bind_password: Option<String>,
    /// How to find a person.
    pub users: LdapSearch,
    /// How to find the groups of a person or group. `None`: groups are not used.
    pub groups: Option<LdapSearch>,
    /// Attribute with the name of a person.
    pub name_attribute: String,
}

/// Hides the password.
impl fmt::Debug for LdapRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LdapRow")
            .field("url", &self.url)
            .field("ca", &self.ca)
            .field("bind_dn", &self.bind_dn)
            .field("users", &self.users)
            .field("groups", &self.groups)
            .field("name_attribute", &self.name_attribute)
            .finish_non_exhaustive()
    }
}

/// A search in an LDAP directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LdapSearch {
    /// Entry below which to search.
    pub base: String,
    /// Filter with `{name}` (users, groups) or `{dn}` (groups).
    pub filter: String,
}

/// The keys with which a node signs tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenKeysRow {
    /// The keys; at most [`crate::limits::TOKEN_KEYS`].
    pub keys: Vec<TokenKeyRow>,
}

/// A key in a [`TokenKeysRow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenKeyRow {
    /// The Ed25519 public key.
    #[serde(with = "crate::hash_bytes")]
    pub public: [u8; 32],
    /// Time from which on the node does not sign with it. It verifies older tokens for
    /// [`crate::limits::TOKEN_KEY_KEPT_MS`].
    pub retired_ms: Option<u64>,
}

/// The head of a node's audit log, which proves all earlier lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditHeadRow {
    /// Number of the last line.
    pub sequence: u64,
    /// SHA-256 of the last line.
    #[serde(with = "crate::hash_bytes")]
    pub hash: [u8; 32],
    /// Time of the commit, by the state's clock.
    pub at_ms: u64,
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        AccessMode, ExternalId, LdapRow, LdapSearch, OidcRow, PrincipalActivityRow, PrincipalKind, PrincipalRow,
        ProviderRow, Role, SecretRow, UnknownRole, WorkloadRow, is_principal_name,
    };
    use crate::codec::encode;
    use crate::id::PrincipalId;
    use crate::policy::RepoPrefix;

    #[test]
    fn a_role_includes_itself_and_lower_ones() {
        use Role::{Admin, Auditor, Maintainer, Operator, Reader, Writer};
        for (role, included) in [
            (Reader, &[Reader][..]),
            (Writer, &[Reader, Writer]),
            (Maintainer, &[Reader, Writer, Maintainer]),
            (Admin, &Role::ALL),
            (Operator, &[Operator]),
            (Auditor, &[Auditor]),
        ] {
            let found: Vec<Role> = Role::ALL.into_iter().filter(|needed| role.includes(*needed)).collect();
            assert_eq!(found, included, "{role}");
        }
    }

    #[test]
    fn nobody_can_grant_a_role_that_they_lack() {
        for role in Role::ALL {
            assert!(role.needed_to_grant().includes(role), "{role}");
            assert_eq!(role.needed_to_grant() == Role::Admin, role.is_of_cluster(), "{role}");
        }
    }

    #[test]
    fn names_of_enums_are_those_in_reports() {
        for role in Role::ALL {
            assert_eq!(role.to_string().parse(), Ok(role));
            assert_eq!(word(&role), role.name());
        }
        assert_eq!("Reader".parse::<Role>(), Err(UnknownRole("Reader".to_owned())));
        for kind in [PrincipalKind::User, PrincipalKind::Robot, PrincipalKind::Group] {
            assert_eq!(word(&kind), kind.to_string());
        }
        for mode in [AccessMode::Open, AccessMode::Rehearse, AccessMode::Enforce] {
            assert_eq!(word(&mode), mode.to_string());
        }
    }

    /// The stored form of an enum without fields: its name, after a byte with the length.
    fn word(value: &impl serde::Serialize) -> String {
        String::from_utf8(encode(value)[1..].to_vec()).unwrap()
    }

    #[test]
    fn names_contain_only_safe_characters() {
        for name in ["a", "7", "alice", "Alice.B+ci@example.org", "ci_1-x", &"a".repeat(128)] {
            assert!(is_principal_name(name), "{name}");
        }
        for name in ["", ".a", "-a", "@a", "a b", "a:b", "a/b", "ä", "a\0", "anyone", "signed-in", &"a".repeat(129)] {
            assert!(!is_principal_name(name), "{name}");
        }
    }

    #[test]
    fn a_principal_keeps_all_fields_when_stored() {
        let (label, networks) = ("laptop".to_owned(), vec!["2001:db8::/32".parse().unwrap()]);
        let secret = SecretRow { number: 3, label, hash: [0xab; 32], until_ms: Some(9), networks, created_ms: 7 };
        let everywhere = SecretRow { networks: Vec::new(), ..secret.clone() };
        assert!(!encode(&everywhere).escape_ascii().to_string().contains("networks"), "the row has a new form");
        let claims = [("repository_id".to_owned(), "41".to_owned())].into();
        let row = PrincipalRow {
            name: "ci".to_owned(),
            kind: PrincipalKind::Robot,
            is_enabled: true,
            epoch: 2,
            home: Some(RepoPrefix::parse("team/app").unwrap()),
            password: Some("$argon2id$".to_owned()),
            secrets: vec![secret, everywhere],
            next_secret: 4,
            workloads: vec![WorkloadRow { provider: "github".to_owned(), claims }],
            groups: [PrincipalId(9)].into(),
            external: Some(ExternalId { provider: ExternalId::CERTIFICATE.to_owned(), subject: "ci.local".to_owned() }),
            created_ms: 6,
            created_by: "alice".to_owned(),
        };
        let stored = encode(&row);
        assert_eq!(rmp_serde::from_slice::<PrincipalRow>(&stored).unwrap(), row);
        // A hash is stored as bytes, not as a list of numbers.
        assert!(stored.windows(34).any(|window| window[..2] == [0xc4, 32] && window[2..] == [0xab; 32]));
        let activity = PrincipalActivityRow { confirmed_ms: 5, used_ms: [(3, 8)].into() };
        assert_eq!(rmp_serde::from_slice::<PrincipalActivityRow>(&encode(&activity)).unwrap(), activity);
    }

    #[test]
    fn debug_output_of_providers_omits_their_secrets() {
        let search = || LdapSearch { base: "ou=people".to_owned(), filter: "(uid={name})".to_owned() };
        let providers = [
            ProviderRow::Oidc(OidcRow {
                issuer: "https://id.example.org".to_owned(),
                client_id: Some("portolan".to_owned()),
                client_secret: Some("s3cret".to_owned()),
                audience: "portolan".to_owned(),
                groups_claim: None,
                required_claims: [].into(),
                keys: None,
                are_keys_pinned: false,
                ca: None,
            }),
            ProviderRow::Ldap(LdapRow {
                url: "ldaps://ldap.example.org".to_owned(),
                ca: None,
                bind_dn: Some("cn=portolan".to_owned()),
                bind_password: Some("s3cret".to_owned()),
                users: search(),
                groups: Some(search()),
                name_attribute: "uid".to_owned(),
            }),
        ];
        for provider in providers {
            let text = format!("{provider:?}");
            assert!(text.contains("example.org") && !text.contains("s3cret"), "{text}");
        }
    }
}
