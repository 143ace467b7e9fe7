//! The record of decisions that older data must not undo. See [`crate::decisions`].

use super::access::{AccessMode, Role, WorkloadRow};
use super::deletion::{GcPauseRow, HoldRow, RetentionRule};
use crate::gate::{GateRow, QuarantineRow, SignerName, SignerTrust};
use crate::id::{NodeId, PrincipalId};
use crate::keyring::EncryptionRow;
use crate::policy::RepoPrefix;
use crate::scan::ExceptionName;
use crate::tag_pattern::TagPattern;
use crate::webhook::WebhookName;
use portolan_oci::{Digest, RepoName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The latest decision about one subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRow {
    pub decision: Decision,
    /// Index of its log entry. A recovery and a restore skip indexes, so all later decisions have higher ones.
    pub index: u64,
    /// Time by the state's clock.
    pub at_ms: u64,
}

/// A subject with its new value. A value that protects nothing is recorded too, because it replaces an earlier decision.
/// An end of 0 stands for a revocation. Settings of a prefix are the effective ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    Mode(AccessMode),
    CutOffLimit(Option<u64>),
    Removal(PrincipalId),
    Enabled {
        principal: PrincipalId,
        is_enabled: bool,
    },
    Password {
        principal: PrincipalId,
        hash: Option<String>,
    },
    SecretEnd {
        principal: PrincipalId,
        hash: [u8; 32],
        until_ms: u64,
    },
    Workloads {
        principal: PrincipalId,
        workloads: Vec<WorkloadRow>,
    },
    Membership {
        group: PrincipalId,
        user: PrincipalId,
        is_member: bool,
    },
    RoleEnd {
        principal: PrincipalId,
        prefix: RepoPrefix,
        role: Role,
        until_ms: Option<u64>,
    },
    /// The settings are not recorded, because they have secrets.
    Provider {
        name: String,
        is_removed: bool,
    },
    TokenKeyRotation,
    AuthorityRotation,
    Departure {
        node: NodeId,
        is_leaving: bool,
    },
    Residency {
        prefix: RepoPrefix,
        regions: Option<BTreeSet<String>>,
    },
    Immutable {
        prefix: RepoPrefix,
        tags: Option<TagPattern>,
    },
    Retention {
        prefix: RepoPrefix,
        rules: Vec<RetentionRule>,
    },
    RestoreWindow {
        prefix: RepoPrefix,
        ms: u64,
    },
    Hold {
        repo: RepoName,
        digest: Digest,
        name: String,
        hold: Option<HoldRow>,
    },
    Pause(Option<GcPauseRow>),
    Purge {
        repo: RepoName,
        digest: Digest,
        /// Whether the manifest went with the whole trash, which is no order to sites. Recorded from level 5 on.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        frees_space: bool,
    },
    /// A webhook was set or removed, perhaps because its receiver is no longer trusted.
    Webhook {
        name: WebhookName,
        is_removed: bool,
    },
    Signer {
        name: SignerName,
        trust: Option<SignerTrust>,
    },
    Gate {
        prefix: RepoPrefix,
        row: Option<GateRow>,
    },
    Quarantine {
        prefix: RepoPrefix,
        image: Digest,
        row: Option<Box<QuarantineRow>>,
    },
    /// The end of an exception from gates; `None` if it was removed.
    ExceptionEnd {
        name: ExceptionName,
        until_ms: Option<u64>,
    },
    /// The bucket of a region; `None` for its disks. Options and credentials are not recorded.
    Storage {
        region: String,
        url: Option<String>,
    },
    Encryption(EncryptionRow),
    /// The tokens of a principal with an earlier epoch are revoked. Level 5.
    TokenEpoch {
        principal: PrincipalId,
        epoch: u64,
    },
    /// The sessions of a principal in the console with an earlier epoch are revoked. Level 6.
    SessionEpoch {
        principal: PrincipalId,
        epoch: u64,
    },
    /// A sign-in token is revoked. Level 6.
    Logout {
        principal: PrincipalId,
        login: String,
    },
    /// What a downstream receives; `None` if it was removed. Level 6.
    Downstream {
        prefix: RepoPrefix,
        name: String,
        selection: Option<DownstreamSelection>,
    },
    /// The globs for the repositories that an upstream supplies; empty for all. Level 6.
    UpstreamSelection {
        prefix: RepoPrefix,
        only: Vec<String>,
    },
}

/// The fields of a [`crate::downstream::DownstreamRow`] that keep images from another registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownstreamSelection {
    pub only: Vec<String>,
    pub tags: Option<TagPattern>,
    pub ignores_residency: bool,
}

impl Decision {
    /// The key of the subject below a prefix. The texts are part of the stored format.
    #[must_use]
    pub fn key(&self, prefix: &[u8]) -> Vec<u8> {
        let subject = match self {
            Self::Mode(_) => "mode".to_owned(),
            Self::CutOffLimit(_) => "cut-off".to_owned(),
            Self::Removal(principal) => format!("removal {}", principal.0),
            Self::Enabled { principal, .. } => format!("enabled {}", principal.0),
            Self::TokenEpoch { principal, .. } => format!("tokens {}", principal.0),
            Self::SessionEpoch { principal, .. } => format!("sessions {}", principal.0),
            Self::Logout { login, .. } => format!("login {login}"),
            Self::Password { principal, .. } => format!("password {}", principal.0),
            Self::SecretEnd { hash, .. } => format!("secret {}", Digest::sha256_of(hash)),
            Self::Workloads { principal, .. } => format!("workloads {}", principal.0),
            Self::Membership { group, user, .. } => format!("member {} {}", group.0, user.0),
            Self::RoleEnd { principal, prefix, role, .. } => format!("role {} {role} {}", principal.0, prefix.as_str()),
            Self::Provider { name, .. } => format!("provider {name}"),
            Self::TokenKeyRotation => "token-keys".to_owned(),
            Self::AuthorityRotation => "authority".to_owned(),
            Self::Webhook { name, .. } => format!("webhook {name}"),
            Self::Downstream { prefix, name, .. } => format!("downstream {name} {}", prefix.as_str()),
            Self::UpstreamSelection { prefix, .. } => format!("upstream {}", prefix.as_str()),
            Self::Signer { name, .. } => format!("signer {name}"),
            Self::Gate { prefix, .. } => format!("gate {prefix}"),
            Self::Quarantine { prefix, image, .. } => format!("quarantine {prefix}@{image}"),
            Self::ExceptionEnd { name, .. } => format!("exception {}", name.to_string().to_ascii_lowercase()),
            Self::Storage { region, .. } => format!("storage {region}"),
            Self::Encryption(_) => "encryption".to_owned(),
            Self::Departure { node, .. } => format!("node {}", node.0),
            Self::Residency { prefix, .. } => format!("residency {}", prefix.as_str()),
            Self::Immutable { prefix, .. } => format!("immutable {}", prefix.as_str()),
            Self::Retention { prefix, .. } => format!("retention {}", prefix.as_str()),
            Self::RestoreWindow { prefix, .. } => format!("restore {}", prefix.as_str()),
            Self::Hold { repo, digest, name, .. } => format!("hold {repo}@{digest} {name}"),
            Self::Pause(_) => "pause".to_owned(),
            Self::Purge { repo, digest, .. } => format!("purge {repo}@{digest}"),
        };
        [prefix, &Digest::sha256_of(subject.as_bytes()).hex().as_bytes()[..32]].concat()
    }

    /// Whether it is about nodes, their keys or their stores. A restored cluster has new ones.
    #[must_use]
    pub const fn is_about_nodes(&self) -> bool {
        matches!(self, Self::TokenKeyRotation | Self::AuthorityRotation | Self::Departure { .. } | Self::Storage { .. })
    }
}
