//! Principals, roles, providers and the audit log in responses.

mod requests;

use portolan_meta::row::{AccessMode, PrincipalKind, Role};
use portolan_oci::Digest;
use portolan_registry_base::credentials::SecretChanges;
use portolan_registry_base::open_enum::OpenEnum;
pub use requests::{
    AccessSettings, AuditFilter, DeviceRequest, DeviceTokenRequest, ExternalGroup, GrantFilter, GrantRequest,
    LdapSettings, Lifetime, OidcSettings, PrincipalRequest, PrincipalSettings, ProviderSettings, Question, RepoAction,
    SearchSettings, SecretRequest, SecretSettings, WorkloadIdentity,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How the cluster treats requests without the necessary role, and where people can sign in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Access")]
pub struct AccessReport {
    /// `open`: the cluster permits such requests. `rehearse`: it permits and records them. `enforce`: it refuses them.
    pub mode: OpenEnum<AccessMode>,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Name of the node that responds.
    pub node: String,
    /// Id of the node that responds.
    #[schemars(range(min = 1))]
    pub node_id: u64,
    /// How long a node without a leader serves clients with credentials, in milliseconds; `null`: for ever.
    pub cut_off_limit_ms: Option<u64>,
    /// The identity providers, by name.
    pub providers: Vec<ProviderSummary>,
}

impl AccessReport {
    /// Identifies the settings that a change replaces.
    #[must_use]
    pub fn settings_digest(&self) -> Digest {
        Digest::sha256_of(format!("{} {:?}", self.mode, self.cut_off_limit_ms).as_bytes())
    }
}

/// An identity provider, as everybody may see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProviderSummary {
    /// Name of the provider.
    pub name: String,
    /// `oidc`: an OpenID Connect issuer. `ldap`: an LDAP directory.
    pub kind: OpenEnum<ProviderKind>,
}

/// The kind of an identity provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProviderKind {
    /// An OpenID Connect issuer.
    Oidc,
    /// An LDAP directory.
    Ldap,
}

/// The settings of access after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessChanged {
    /// The new settings.
    pub access: AccessReport,
    /// Names of nodes that have not confirmed the change, and may still decide by the previous settings.
    pub unconfirmed: Vec<String>,
}

/// Users, robots or groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Principals")]
pub struct PrincipalsReport {
    /// The users, robots or groups, in the order of their creation.
    pub principals: Vec<PrincipalReport>,
    /// Value of `after` for the next page; `null` if this is the last one.
    pub next: Option<String>,
}

/// A user, a robot or a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Principal")]
pub struct PrincipalReport {
    /// Name, unique among users, robots and groups.
    pub name: String,
    /// User, robot or group.
    pub kind: OpenEnum<PrincipalKind>,
    /// Whether its credentials and its roles count.
    pub enabled: bool,
    /// Whether it is disabled only because a settings file says so. A file without that line then enables it.
    #[serde(default)]
    pub disabled_by_file: bool,
    /// Prefix of repositories whose maintainers manage the robot.
    pub home: Option<String>,
    /// Name of the identity provider of the user or group.
    pub provider: Option<String>,
    /// The name that a group has at its provider.
    pub group: Option<String>,
    /// DNS name or URI in the client certificate of the robot.
    pub certificate: Option<String>,
    /// Whether the user has a password in this cluster.
    pub has_password: bool,
    /// Its secrets, oldest first.
    pub secrets: Vec<SecretReport>,
    /// Identities of the robot at providers.
    pub identities: Vec<WorkloadIdentity>,
    /// Names of the groups of the user.
    pub groups: Vec<String>,
    /// Names of the users in the group. `null` in lists, and for users and robots.
    pub members: Option<Vec<String>>,
    /// Time of the creation by the cluster's clock, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub created_at: String,
    /// Identity that created it.
    pub created_by: String,
}

/// A secret of a user or robot. Its text is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Secret")]
pub struct SecretReport {
    /// Number of the secret, unique for its owner.
    #[schemars(range(min = 1))]
    pub number: u32,
    /// What the secret is for.
    pub label: String,
    /// Time of the creation, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub created_at: String,
    /// End of the secret, in the same format; `null`: it does not end. For a person who signs in with OpenID Connect,
    /// it is at most 30 days after the last sign-in.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: Option<String>,
    /// Networks from which the secret works, such as `10.0.0.0/8`; empty if it works everywhere.
    pub networks: Vec<String>,
    /// Day of the last use in UTC, such as `2026-12-24`; `null` if there was none.
    #[schemars(extend("format" = "date"))]
    pub last_used_on: Option<String>,
}

/// A user, robot or group after a change.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrincipalChange {
    /// Its name.
    pub name: String,
    /// The new secret, which no later response has; `null` if there is none.
    pub secret: Option<String>,
    /// Names of nodes that have not confirmed the change, and may still decide by the previous state.
    pub unconfirmed: Vec<String>,
    /// Whether only this node knows the change, because there is no leader. The node already refuses the secrets,
    /// and informs the cluster as soon as there is a leader.
    pub pending: bool,
    /// The user, robot or group; after a deletion as it was before.
    pub principal: PrincipalReport,
    /// Protections that the change weakens, and likely mistakes.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Hides the secret.
impl fmt::Debug for PrincipalChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrincipalChange")
            .field("unconfirmed", &self.unconfirmed)
            .field("pending", &self.pending)
            .field("principal", &self.principal)
            .finish_non_exhaustive()
    }
}

/// Roles of users, robots and groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Grants")]
pub struct GrantsReport {
    /// The roles, by principal and prefix.
    pub grants: Vec<GrantReport>,
    /// Value of `after` for the next page; `null` if this is the last one.
    pub next: Option<String>,
}

/// A role of a user, robot or group on a prefix of repositories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Grant")]
pub struct GrantReport {
    /// Prefix of repositories; empty for all, and for roles in the cluster.
    pub prefix: String,
    /// Name of the user, robot or group.
    pub principal: String,
    /// The role.
    pub role: OpenEnum<Role>,
    /// End of the role, in UTC, in the format of RFC 3339 with milliseconds; `null`: it does not end.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: Option<String>,
    /// Identity that granted the role.
    pub granted_by: String,
    /// Time of the grant, in the same format.
    #[schemars(extend("format" = "date-time"))]
    pub granted_at: String,
}

/// The roles that a change has granted or taken away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GrantsChange {
    /// The roles.
    pub grants: Vec<GrantReport>,
    /// Names of nodes that have not confirmed the change, and may still decide by the previous roles.
    pub unconfirmed: Vec<String>,
    /// Protections that the change weakens, and likely mistakes.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Whether somebody may do something, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// Whether the roles permit it.
    pub allowed: bool,
    /// Name of the user or robot.
    pub principal: String,
    /// The action in question.
    pub action: OpenEnum<RepoAction>,
    /// Name of the repository.
    pub repo: String,
    /// The lowest role that permits it.
    pub needed: OpenEnum<Role>,
    /// The reason, as a sentence.
    pub reason: String,
    /// The roles that it has on the repository, also through groups.
    pub grants: Vec<GrantReport>,
    /// Numbers of its secrets that work from some networks only.
    #[schemars(inner(range(min = 1)))]
    pub limited_secrets: Vec<u32>,
}

/// Identity providers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Providers")]
pub struct ProvidersReport {
    /// The providers, by name.
    pub providers: Vec<ProviderReport>,
    /// The secrets that this request changes, by the names of their options.
    #[serde(default)]
    pub changed: SecretChanges,
    /// After a change: the nodes that have not confirmed it, and may still use the previous settings.
    #[serde(default)]
    pub unconfirmed: Vec<String>,
}

/// An identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Provider")]
pub struct ProviderReport {
    /// Name of the provider.
    pub name: String,
    /// Its settings, without secrets.
    pub settings: ProviderSettings,
    /// Whether it has a client secret or a bind password.
    #[serde(default)]
    pub has_secret: bool,
    /// Changes with its settings. Give it in `If-Match`, in quotation marks. Version 0.4 omits it.
    pub revision: Option<u64>,
}

/// Lines of the audit log of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    /// Name of the node.
    pub node: String,
    /// The lines, byte for byte.
    pub lines: Vec<String>,
    /// Value of `after` for the next page. Equal to that of this page if there are no further lines.
    pub next: u64,
    /// Number of the oldest line that the node has.
    pub first: u64,
}

/// The latest proven line of the audit log of each node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditHeads")]
pub struct AuditHeadsReport {
    /// Name of the node whose state has these heads.
    #[serde(default)]
    pub node: Option<String>,
    /// The heads, by id of the node.
    pub heads: Vec<AuditHeadReport>,
    /// Nodes that have left the cluster. Their audit logs are only in their data folders.
    #[serde(default)]
    pub former: Vec<FormerMember>,
}

/// A node that has left the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FormerMember {
    /// Name of the node.
    pub node: String,
    /// Time of its removal.
    #[schemars(extend("format" = "date-time"))]
    pub removed_at: String,
}

/// The latest proven line of a node's audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditHead")]
pub struct AuditHeadReport {
    /// Name of the node, which may have left the cluster.
    pub node: String,
    /// Number of the line.
    pub sequence: u64,
    /// SHA-256 of the line, in hex.
    pub hash: String,
    /// Time of the commit, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
}

/// A sign-in that continues in the browser of any device.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceSignIn {
    /// Name of the identity provider.
    pub provider: String,
    /// Secret code with which the client asks for the token.
    pub device_code: String,
    /// Code that the person types.
    pub user_code: String,
    /// Address that the person opens.
    pub verification_uri: String,
    /// The same address with the code in it, if the provider supports that.
    pub verification_uri_complete: Option<String>,
    /// Pause between two requests for the token, in milliseconds.
    pub interval_ms: u64,
    /// Time until the codes end, in milliseconds.
    pub ends_in_ms: u64,
}

/// Hides the secret code.
impl fmt::Debug for DeviceSignIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeviceSignIn")
            .field("provider", &self.provider)
            .field("verification_uri", &self.verification_uri)
            .field("interval_ms", &self.interval_ms)
            .field("ends_in_ms", &self.ends_in_ms)
            .finish_non_exhaustive()
    }
}

/// Progress of a sign-in on another device.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceProgress {
    /// Name of the user; `null` until the sign-in is complete.
    pub name: Option<String>,
    /// The sign-in token; `null` until the sign-in is complete.
    pub token: Option<String>,
    /// Pause before the next request, in milliseconds.
    pub wait_ms: u64,
}

/// Hides the token.
impl fmt::Debug for DeviceProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeviceProgress")
            .field("name", &self.name)
            .field("wait_ms", &self.wait_ms)
            .finish_non_exhaustive()
    }
}
