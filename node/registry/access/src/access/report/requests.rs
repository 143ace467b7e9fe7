//! Requests about principals, roles, providers and the audit log.

use crate::access::event::DecisionKind;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{AccessMode, Role};
use portolan_meta::source_network::SourceNetwork;
use portolan_oci::RepoName;
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The settings of access for the whole cluster. They replace the current ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "mode": "rehearse" }))]
pub struct AccessSettings {
    /// How the cluster treats requests without the necessary role. `open`: it permits them. `rehearse`: it permits and
    /// records them. `enforce`: it refuses them.
    #[schemars(with = "OpenEnum<AccessMode>")]
    pub mode: AccessMode,
    /// How long a node without a leader serves clients with credentials, in milliseconds. Absent or `null`: for ever.
    #[serde(default)]
    pub cut_off_limit_ms: Option<u64>,
}

/// A new user, robot or group.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "name": "ci", "home": "team/app" }))]
pub struct PrincipalRequest {
    /// Name, unique among users, robots and groups.
    #[schemars(extend("pattern" = "^[A-Za-z0-9][A-Za-z0-9._@+-]{0,127}$"))]
    pub name: String,
    /// Password of a user.
    #[serde(default)]
    pub password: Option<String>,
    /// Hash of the password, as in an htpasswd file, instead of `password`.
    #[serde(default)]
    pub password_hash: Option<String>,
    /// Prefix of repositories whose maintainers manage the robot. All of its roles are below this prefix.
    #[serde(default)]
    pub home: Option<String>,
    /// DNS name or URI in the client certificate of a robot.
    #[serde(default)]
    pub certificate: Option<String>,
    /// Group at an identity provider, whose members belong to the new group.
    #[serde(default)]
    pub group: Option<ExternalGroup>,
    /// Settings of the first secret. A robot gets one in any case.
    #[serde(default)]
    pub secret: Option<SecretSettings>,
}

/// Hides the password.
impl fmt::Debug for PrincipalRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrincipalRequest")
            .field("name", &self.name)
            .field("home", &self.home)
            .field("certificate", &self.certificate)
            .field("group", &self.group)
            .field("secret", &self.secret)
            .finish_non_exhaustive()
    }
}

/// A group at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExternalGroup {
    /// Name of the provider.
    pub provider: String,
    /// The group, as the provider names it: a value of the groups claim, or a DN.
    pub group: String,
}

/// The lifetime that a request gives to a secret or a role. In JSON, the field is absent, `null`, or a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Option<u64>", into = "Option<u64>")]
pub enum Lifetime {
    /// That of the secret or role that it replaces, if there is one, but no longer than the role of the client lasts.
    #[default]
    Omitted,
    /// It never expires.
    Unlimited,
    /// It expires after this many milliseconds.
    Millis(u64),
}

impl Lifetime {
    const fn is_omitted(&self) -> bool {
        matches!(self, Self::Omitted)
    }
}

impl From<Option<u64>> for Lifetime {
    fn from(ms: Option<u64>) -> Self {
        ms.map_or(Self::Unlimited, Self::Millis)
    }
}

impl From<Lifetime> for Option<u64> {
    fn from(lifetime: Lifetime) -> Self {
        match lifetime {
            Lifetime::Millis(ms) => Some(ms),
            Lifetime::Omitted | Lifetime::Unlimited => None,
        }
    }
}

/// Settings of a new secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SecretSettings {
    /// What the secret is for.
    pub label: String,
    /// Lifetime in milliseconds. `null`: it never expires. Absent: it expires with the role of the client.
    #[serde(default, skip_serializing_if = "Lifetime::is_omitted")]
    #[schemars(with = "Option<u64>")]
    pub ttl_ms: Lifetime,
    /// Networks from which the secret works, such as `10.0.0.0/8`. Absent or empty: it works everywhere.
    #[schemars(with = "Vec<String>")]
    pub networks: Vec<SourceNetwork>,
}

impl SecretSettings {
    /// The label of [`Self::unused`].
    pub(crate) const UNUSED: &'static str = "(never shown)";

    /// The first secret of a robot that needs none. A node creates each robot with a secret, so the client revokes this
    /// one immediately. It expires even if the client is killed, and a rotation does not keep its lifetime.
    #[must_use]
    pub fn unused() -> Self {
        Self { label: Self::UNUSED.to_owned(), ttl_ms: Lifetime::Millis(60_000), networks: Vec::new() }
    }
}

/// Changes of a user, robot or group. Fields that are absent or `null` stay as they are.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("example" = { "enabled": false }))]
pub struct PrincipalSettings {
    /// Whether its credentials and its roles count.
    pub enabled: Option<bool>,
    /// New password of a user. Ends all of its tokens.
    pub password: Option<String>,
    /// Identities of a robot at providers. They replace the current ones.
    pub identities: Option<Vec<WorkloadIdentity>>,
    /// Names of users that the group gets.
    pub add_members: Vec<String>,
    /// Names of users that the group loses.
    pub remove_members: Vec<String>,
}

/// Hides the password.
impl fmt::Debug for PrincipalSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrincipalSettings")
            .field("enabled", &self.enabled)
            .field("identities", &self.identities)
            .field("add_members", &self.add_members)
            .field("remove_members", &self.remove_members)
            .finish_non_exhaustive()
    }
}

/// An identity of a robot at a provider, such as a CI job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkloadIdentity {
    /// Name of the provider.
    pub provider: String,
    /// Claims that the identity token must have, with their values; at least one.
    pub claims: BTreeMap<String, String>,
}

/// As `PROVIDER:CLAIM=VALUE,…`.
impl fmt::Display for WorkloadIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claims: Vec<String> = self.claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
        write!(formatter, "{}:{}", self.provider, claims.join(","))
    }
}

/// A request for a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("example" = { "principal": "ci", "overlap_ms": 604800000 }))]
pub struct SecretRequest {
    /// Name of the user or robot. Absent or `null`: the client itself.
    pub principal: Option<String>,
    /// What the secret is for.
    pub label: String,
    /// Lifetime in milliseconds. `null`: it never expires. Absent: if the other secrets end, the lifetime of the newest
    /// one, otherwise no end; but it expires no later than the role with which the client creates it.
    #[serde(default, skip_serializing_if = "Lifetime::is_omitted")]
    #[schemars(with = "Option<u64>")]
    pub ttl_ms: Lifetime,
    /// Time after which all other secrets end, in milliseconds. Absent or `null`: they stay.
    pub overlap_ms: Option<u64>,
    /// Networks from which the secret works, such as `10.0.0.0/8`. Empty: it works everywhere. Absent or `null`: if the
    /// other secrets end, those of the newest one; else everywhere.
    #[schemars(with = "Option<Vec<String>>")]
    pub networks: Option<Vec<SourceNetwork>>,
}

/// A role for a user, robot or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "prefix": "team/app", "principal": "ci", "role": "writer" }))]
pub struct GrantRequest {
    /// Prefix of repositories; empty for all, and for roles in the cluster.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Name of the user, robot or group. `anyone`: everybody. `signed-in`: everybody with valid credentials.
    pub principal: String,
    /// The role.
    #[schemars(with = "OpenEnum<Role>")]
    pub role: Role,
    /// Time until the role expires, in milliseconds. `null`: it never expires. Absent: an existing role keeps its end,
    /// and a new one expires with the role of the client.
    #[serde(default, skip_serializing_if = "Lifetime::is_omitted")]
    #[schemars(with = "Option<u64>")]
    pub ttl_ms: Lifetime,
    /// End of the role, in UTC, in the format of RFC 3339, instead of `ttl_ms`.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: Option<String>,
}

impl GrantRequest {
    /// A request for a role with exactly this end, or without one, as a file describes it.
    #[must_use]
    pub const fn exact(prefix: RepoPrefix, principal: String, role: Role, ends_at: Option<String>) -> Self {
        Self { prefix, principal, role, ttl_ms: Lifetime::Unlimited, ends_at }
    }
}

/// Settings of an identity provider. Nodes never return secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(extend("example" = { "oidc": { "issuer": "https://token.actions.githubusercontent.com" } }))]
pub enum ProviderSettings {
    /// An OpenID Connect issuer.
    Oidc(OidcSettings),
    /// An LDAP directory.
    Ldap(LdapSettings),
}

/// Settings of an OpenID Connect issuer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcSettings {
    /// URL of the issuer, as in the claim `iss`.
    pub issuer: String,
    /// Id of this cluster at the issuer. Without it, people cannot sign in there.
    #[serde(default)]
    pub client_id: Option<String>,
    /// Secret of this cluster at the issuer.
    #[serde(default)]
    pub client_secret: Option<String>,
    /// Audience of identity tokens of workloads. Absent: `portolan`.
    #[serde(default = "default_audience")]
    pub audience: String,
    /// Claim with the groups of a person.
    #[serde(default)]
    pub groups_claim: Option<String>,
    /// Claims with the values that the ID token of a person must have, such as `hd` at Google. Absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub required_claims: BTreeMap<String, String>,
    /// JWKS of the issuer. Absent or `null`: the nodes fetch it.
    #[serde(default)]
    pub keys: Option<String>,
    /// CA certificates of the issuer, PEM. Absent or `null`: those of the system.
    #[serde(default)]
    pub ca: Option<String>,
}

fn default_audience() -> String {
    "portolan".to_owned()
}

/// Hides the secret.
impl fmt::Debug for OidcSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OidcSettings")
            .field("issuer", &self.issuer)
            .field("client_id", &self.client_id)
            .field("audience", &self.audience)
            .field("groups_claim", &self.groups_claim)
            .field("required_claims", &self.required_claims)
            .field("keys", &self.keys)
            .field("ca", &self.ca)
            .finish_non_exhaustive()
    }
}

/// Settings of an LDAP directory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LdapSettings {
    /// `ldaps://HOST`, or `ldap://HOST` for StartTLS.
    pub url: String,
    /// CA certificates of the directory, PEM. Absent or `null`: those of the system.
    #[serde(default)]
    pub ca: Option<String>,
    /// Entry with which the nodes search. Absent or `null`: anonymously.
    #[serde(default)]
    pub bind_dn: Option<String>,
    /// Password of that entry.
    #[serde(default)]
    pub bind_password: Option<String>,
    /// How to find a person.
    pub users: SearchSettings,
    /// How to find the groups of a person or group. Absent or `null`: groups are not used.
    #[serde(default)]
    pub groups: Option<SearchSettings>,
    /// Attribute with the name of a person. Absent: `uid`.
    #[serde(default = "default_name_attribute")]
    pub name_attribute: String,
}

fn default_name_attribute() -> String {
    "uid".to_owned()
}

/// Hides the password.
impl fmt::Debug for LdapSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LdapSettings")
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SearchSettings {
    /// Entry below which to search.
    pub base: String,
    /// Filter with `{name}` (users, groups) or `{dn}` (groups), such as `(uid={name})`.
    pub filter: String,
}

/// A request for a sign-in on another device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "provider": "corp" }))]
pub struct DeviceRequest {
    /// Name of the identity provider.
    pub provider: String,
}

/// A request for the token of a sign-in on another device.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "provider": "corp", "device_code": "GmRhm…" }))]
pub struct DeviceTokenRequest {
    /// Name of the identity provider.
    pub provider: String,
    /// The code in the response to the first request.
    pub device_code: String,
}

/// Hides the code, which is as good as the token.
impl fmt::Debug for DeviceTokenRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeviceTokenRequest").field("provider", &self.provider).finish_non_exhaustive()
    }
}

/// Which grants to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GrantFilter {
    /// Only those of this user, robot or group.
    pub principal: Option<String>,
    /// Only those on this prefix and below it.
    pub prefix: Option<RepoPrefix>,
    /// Continues after `next` of the previous page.
    pub after: Option<String>,
}

/// Asks whether somebody may do something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// Name of the user or robot, or `anyone`.
    pub principal: String,
    pub action: RepoAction,
    /// The repository, which need not exist.
    pub repo: RepoName,
}

/// What somebody may do with a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RepoAction {
    /// Pull images.
    Pull,
    /// Push images, and delete tags.
    Push,
    /// Delete manifests and blobs.
    Delete,
    /// Change settings, roles and robots.
    Manage,
}

impl RepoAction {
    /// All actions.
    pub const ALL: [Self; 4] = [Self::Pull, Self::Push, Self::Delete, Self::Manage];

    /// The name, as in requests.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pull => "pull",
            Self::Push => "push",
            Self::Delete => "delete",
            Self::Manage => "manage",
        }
    }

    /// Returns the action with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.name() == name)
    }

    /// The lowest role that permits the action.
    #[must_use]
    pub const fn needed(self) -> Role {
        match self {
            Self::Pull => Role::Reader,
            Self::Push => Role::Writer,
            Self::Delete | Self::Manage => Role::Maintainer,
        }
    }
}

/// Which lines of the audit log to read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditFilter {
    /// Continues after the line with this number.
    pub after: Option<u64>,
    /// Maximum number of lines.
    pub n: usize,
    /// Only lines about this user or robot.
    pub principal: Option<String>,
    /// Only lines about repositories below this prefix.
    pub repo: Option<RepoPrefix>,
    /// Only lines with this decision.
    pub decision: Option<DecisionKind>,
    /// Only lines from this time on, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Only lines before this time, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        DeviceTokenRequest, GrantRequest, LdapSettings, OidcSettings, PrincipalRequest, PrincipalSettings,
        ProviderSettings, RepoAction, SearchSettings, SecretRequest,
    };
    use portolan_meta::row::Role;
    use serde_json::json;

    #[test]
    fn requests_need_only_what_has_no_default() {
        let ci: PrincipalRequest = serde_json::from_value(json!({"name": "ci"})).unwrap();
        assert_eq!(ci, PrincipalRequest { name: "ci".to_owned(), ..PrincipalRequest::default() });
        assert_eq!(serde_json::from_value::<SecretRequest>(json!({})).unwrap(), SecretRequest::default());
        let grant = json!({"prefix": "team/app", "principal": "ci", "role": "writer"});
        assert_eq!(serde_json::from_value::<GrantRequest>(grant).unwrap().role, Role::Writer);
        let oidc = json!({"oidc": {"issuer": "https://id.example.org"}});
        let ProviderSettings::Oidc(settings) = serde_json::from_value(oidc).unwrap() else { panic!("it is oidc") };
        assert_eq!((settings.audience.as_str(), settings.keys), ("portolan", None));
        for typing_error in [json!({"name": "ci", "hom": "team"}), json!({})] {
            assert!(serde_json::from_value::<PrincipalRequest>(typing_error).is_err());
        }
    }

    #[test]
    fn debug_output_omits_secrets() {
        let secret = || Some("s3cret".to_owned());
        let users = SearchSettings { base: String::new(), filter: String::new() };
        for text in [
            format!("{:?}", PrincipalRequest { password: secret(), password_hash: secret(), ..Default::default() }),
            format!("{:?}", PrincipalSettings { password: secret(), ..Default::default() }),
            format!("{:?}", DeviceTokenRequest { provider: String::new(), device_code: "s3cret".to_owned() }),
            format!(
                "{:?}",
                OidcSettings {
                    issuer: String::new(),
                    client_id: None,
                    client_secret: secret(),
                    audience: String::new(),
                    groups_claim: None,
                    required_claims: [].into(),
                    keys: None,
                    ca: None,
                }
            ),
            format!(
                "{:?}",
                LdapSettings {
                    url: String::new(),
                    ca: None,
                    bind_dn: None,
                    bind_password: secret(),
                    users,
                    groups: None,
                    name_attribute: String::new(),
                }
            ),
        ] {
            assert!(!text.contains("s3cret"), "{text}");
        }
    }

    #[test]
    fn actions_have_the_names_of_their_requests() {
        for action in RepoAction::ALL {
            assert_eq!(RepoAction::by_name(action.name()), Some(action));
            assert_eq!(serde_json::to_value(action).unwrap(), json!(action.name()));
        }
    }
}
