//! Commands that change who may do what.

use crate::id::PrincipalId;
use crate::keyring::Sealed;
use crate::policy::RepoPrefix;
use crate::row::{AccessMode, ExternalId, GrantPlace, PrincipalKind, ProviderRow, Role, WorkloadRow};
use crate::source_network::SourceNetwork;
use serde::{Deserialize, Serialize};

/// A change of principals, grants, providers or keys, with its author.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessCommand {
    /// Who makes the change. The apply checks that they may.
    pub author: Author,
    /// Identity of the client.
    pub by: String,
    pub change: AccessChange,
}

/// The author of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// The proposing node itself, for its own reports and for those of providers. It may do everything.
    Node,
    /// Somebody with the admin token of the proposing node. They may do everything, but in the mode `enforce` they
    /// cannot take the role `admin` from the last one who has it and can sign in.
    AdminToken,
    /// A user or robot. The apply checks that it may still act, that its proof still counts, and that its grant lasts
    /// and covers the change: the proposing node may not know the latest revocations.
    Principal {
        /// The user or robot.
        id: PrincipalId,
        /// Its epoch when it signed in.
        epoch: u64,
        /// Number of the secret with which it signed in, if it was one.
        secret: Option<u32>,
        /// The grant that permits the change. `None` for changes of one's own password and secrets.
        grant: Option<GrantPlace>,
    },
}

/// See [`AccessCommand`]. Texts have at most [`crate::limits::ACCESS_TEXT_BYTES`]; the proposer has checked that names
/// are valid ([`crate::row::is_principal_name`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates a principal, whose id is the index of the log entry. The outcome is
    /// [`crate::outcome::Outcome::PrincipalChanged`]. Requires `admin`; for a robot with a home, `maintainer` there.
    Create {
        /// Name of the principal.
        name: String,
        /// User, robot or group.
        kind: PrincipalKind,
        /// See [`crate::row::PrincipalRow::home`].
        home: Option<RepoPrefix>,
        /// Text of the password's hash.
        password: Option<String>,
        /// See [`crate::row::PrincipalRow::external`].
        external: Option<ExternalId>,
        /// The first secret.
        secret: Option<NewSecret>,
    },
    /// Deletes a principal, its names and its grants. Requires the same role as its creation. Rows of users may keep
    /// the id of a removed group: nothing is granted to it any more.
    Remove { principal: PrincipalId },
    /// Enables or disables a principal. Requires the same role as its creation.
    SetEnabled {
        principal: PrincipalId,
        /// Whether its credentials and its grants count.
        is_enabled: bool,
        /// Whether a settings file requests it. Ignored below level 5.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_from_file: bool,
    },
    /// Replaces or removes the password, and ends all tokens. Permitted to the user itself, and with the role that its
    /// creation requires.
    SetPassword {
        /// The user.
        principal: PrincipalId,
        /// Text of the password's hash; `None` removes the password.
        password: Option<String>,
    },
    /// Adds a secret. Permitted like [`Self::SetPassword`]. The outcome is
    /// [`crate::outcome::Outcome::PrincipalChanged`].
    AddSecret {
        /// The user or robot.
        principal: PrincipalId,
        secret: NewSecret,
        /// The other secrets end then, if not earlier. `None`: they stay.
        others_until_ms: Option<u64>,
    },
    /// Removes secrets. Permitted like [`Self::SetPassword`].
    RevokeSecrets {
        /// The user or robot.
        principal: PrincipalId,
        /// Number of the secret; `None` removes all.
        number: Option<u32>,
    },
    /// Replaces the identities of a robot at providers, and ends all tokens. Requires the same role as its creation.
    SetWorkloads {
        /// The robot.
        principal: PrincipalId,
        /// The new identities.
        workloads: Vec<WorkloadRow>,
    },
    /// Adds a user to a group, or removes it. Also drops the ids of removed groups from the user. Requires `admin`.
    SetMember {
        group: PrincipalId,
        user: PrincipalId,
        /// Whether the user belongs to the group.
        is_member: bool,
    },
    /// Grants a role. Replaces a grant of the same role on the same prefix. Requires [`Role::needed_to_grant`] there.
    Grant {
        /// The principal that gets the role.
        principal: PrincipalId,
        prefix: RepoPrefix,
        role: Role,
        /// End of the grant; `None`: it lasts.
        until_ms: Option<u64>,
    },
    /// Takes roles away. Requires [`Role::needed_to_grant`] of each role there.
    Revoke {
        /// The principal that has the role.
        principal: PrincipalId,
        /// The prefix of the grant.
        prefix: RepoPrefix,
        /// The role; `None` takes all roles on this prefix.
        role: Option<Role>,
    },
    /// Replaces the settings of the cluster. Requires `admin`. The mode `enforce` requires that somebody has this role,
    /// and can sign in.
    SetSettings {
        mode: AccessMode,
        /// See [`crate::row::AccessRow::cut_off_limit_ms`].
        cut_off_limit_ms: Option<u64>,
    },
    /// Creates, replaces or removes an identity provider. Requires `admin`.
    SetProvider {
        /// Name of the provider.
        name: String,
        /// The provider; `None` removes it.
        row: Option<ProviderRow>,
        /// Whether the change is made in the mode `enforce` even if no admin can sign in afterwards.
        may_lock_out: bool,
        /// From level 3 on, this replaces the secret in the row.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secret: Option<Sealed>,
        /// From level 5 on, the change is refused unless the settings have this revision; 0 if they must not exist.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected: Option<u64>,
    },
    /// Replaces the keys with which the nodes sign tokens. Requires `admin`.
    RotateTokenKeys {
        /// `false` retires all keys, which stay valid for old tokens. `true` deletes them, and so ends all tokens.
        now: bool,
    },
    /// Creates or confirms a user of a provider. Only for nodes. If another principal has the name, the new user is
    /// called `NAME@PROVIDER`. The outcome is [`crate::outcome::Outcome::PrincipalChanged`].
    ConfirmPerson {
        /// The user, as the provider identifies it.
        external: ExternalId,
        /// Name of the user at the provider.
        name: String,
        /// Subjects of its groups at the provider. They replace its memberships in groups of this provider.
        groups: Vec<String>,
    },
    /// Records on which days secrets were last used. Only for nodes.
    RecordUses {
        /// The uses; at most [`crate::limits::USES_PER_RECORD`].
        uses: Vec<SecretUse>,
    },
    /// Adds a key with which the proposing node signs tokens, and drops those that it retired more than
    /// [`crate::limits::TOKEN_KEY_KEPT_MS`] ago. Only for nodes.
    AnnounceTokenKey {
        /// The Ed25519 public key.
        #[serde(with = "crate::hash_bytes")]
        public: [u8; 32],
    },
    /// Stores the current keys of an OpenID Connect issuer. Has no effect if an admin has set them. Only for nodes.
    StoreProviderKeys {
        /// Name of the provider.
        provider: String,
        /// Its JWKS.
        keys: String,
    },
    /// Stores the head of the proposing node's audit log. Has no effect below the committed sequence. Only for nodes.
    CommitAuditHead {
        /// Number of the last line.
        sequence: u64,
        /// SHA-256 of the last line.
        #[serde(with = "crate::hash_bytes")]
        hash: [u8; 32],
    },
    /// Revokes the sessions of a principal in the console that have an earlier epoch. Only for nodes. Level 6.
    EndSessions {
        /// The user or robot.
        principal: PrincipalId,
        /// See [`crate::access::session_epoch`].
        epoch: u64,
    },
    /// Sets the mode `enforce` if the cluster [follows](crate::access::follows_configuration) the configuration of its
    /// nodes. It needs no admin, because the admin token creates one. Only for nodes. Level 6.
    EnforceAsConfigured,
    /// Revokes one sign-in token, and the tokens that were issued for it. Only for nodes. Level 6.
    RevokeLogin {
        /// The owner of the token.
        principal: PrincipalId,
        /// Id of the token.
        login: String,
    },
    /// [`Self::SetSettings`], which is refused if the cluster has other settings than the old ones. Level 6.
    ReplaceSettings {
        old_mode: AccessMode,
        old_cut_off_limit_ms: Option<u64>,
        mode: AccessMode,
        cut_off_limit_ms: Option<u64>,
    },
}

/// A secret that a node has generated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSecret {
    /// What the secret is for; may be empty.
    pub label: String,
    /// SHA-256 of the random part.
    #[serde(with = "crate::hash_bytes")]
    pub hash: [u8; 32],
    /// End of the secret; `None`: it lasts.
    pub until_ms: Option<u64>,
    /// See [`crate::row::SecretRow::networks`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<SourceNetwork>,
}

/// The last use of a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretUse {
    /// The user or robot.
    pub principal: PrincipalId,
    /// Number of the secret.
    pub secret: u32,
    /// Beginning of the day, in milliseconds since the Unix epoch.
    pub day_ms: u64,
}

impl AccessChange {
    /// See [`crate::command::Command::name`].
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Create { .. } => "CreatePrincipal",
            Self::Remove { .. } => "RemovePrincipal",
            Self::SetEnabled { .. } => "SetPrincipalEnabled",
            Self::SetPassword { .. } => "SetPassword",
            Self::AddSecret { .. } => "AddSecret",
            Self::RevokeSecrets { .. } => "RevokeSecrets",
            Self::SetWorkloads { .. } => "SetWorkloads",
            Self::SetMember { .. } => "SetGroupMember",
            Self::Grant { .. } => "GrantRole",
            Self::Revoke { .. } => "RevokeRole",
            Self::SetSettings { .. } => "SetAccessSettings",
            Self::SetProvider { .. } => "SetProvider",
            Self::RotateTokenKeys { .. } => "RotateTokenKeys",
            Self::ConfirmPerson { .. } => "ConfirmPerson",
            Self::RecordUses { .. } => "RecordUses",
            Self::AnnounceTokenKey { .. } => "AnnounceTokenKey",
            Self::StoreProviderKeys { .. } => "StoreProviderKeys",
            Self::CommitAuditHead { .. } => "CommitAuditHead",
            Self::EndSessions { .. } => "EndSessions",
            Self::EnforceAsConfigured => "EnforceAsConfigured",
            Self::RevokeLogin { .. } => "RevokeLogin",
            Self::ReplaceSettings { .. } => "ReplaceAccessSettings",
        }
    }

    /// Whether a node makes this change only once, so that a recovery has to repeat it.
    pub(crate) const fn is_made_once(&self) -> bool {
        matches!(self, Self::EndSessions { .. } | Self::EnforceAsConfigured | Self::RevokeLogin { .. })
    }
}
