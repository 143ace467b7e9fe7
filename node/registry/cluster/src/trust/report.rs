//! The CA of the cluster in responses.

use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the nodes are doing about the CA of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrustStage {
    /// An operator creates the certificates.
    Manual,
    /// All nodes use the CA of the cluster.
    Settled,
    /// An operator has requested a new CA.
    Requested,
    /// The nodes learn to accept the new CA.
    Distributing,
    /// The nodes get certificates of the new CA.
    Issuing,
    /// The nodes get certificates of the previous CA again.
    Reverting,
    /// The nodes stop accepting the unused CA.
    Retiring,
}

impl TrustStage {
    /// What happens in this stage of a replacement; `None` if the CA is not being replaced.
    #[must_use]
    pub const fn progress(self) -> Option<&'static str> {
        match self {
            Self::Manual | Self::Settled => None,
            Self::Requested => Some("the cluster is about to create a new CA"),
            Self::Distributing => Some("phase 1 of 3: every node learns to accept the new CA"),
            Self::Issuing => Some("phase 2 of 3: every node gets a certificate of the new CA"),
            Self::Retiring => Some("phase 3 of 3: every node stops accepting the unused CA"),
            Self::Reverting => Some("cancelled: every node gets its previous certificate again"),
        }
    }
}

/// The CA that signs the certificates of the nodes, and the progress of its replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Trust")]
pub struct TrustReport {
    /// What the nodes are doing. `manual`: an operator creates their certificates, which are not bound to nodes.
    /// `settled`: all use the CA of the cluster. A replacement has these stages: `requested`: the leader is about to
    /// create the new CA. `distributing`: every node learns to accept it. `issuing`: every node gets one of its
    /// certificates. `retiring`: every node stops accepting the previous one. `reverting`: after a cancellation, every
    /// node gets its previous certificate again.
    pub stage: OpenEnum<TrustStage>,
    /// Members that have not finished this stage. The next one waits for them.
    pub waiting_for: Vec<TrustBlocker>,
    /// The CAs whose certificates the nodes accept, the one of the cluster first. Clients that use its certificates
    /// have to trust them too.
    pub authorities: Vec<AuthorityReport>,
    /// Identity that last requested or cancelled a replacement; `null` if there was none.
    pub changed_by: Option<String>,
    /// Time of the last change by the cluster's clock, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub changed_at: Option<String>,
    /// In the response to a change, the clients that will refuse the new certificates.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// An intermediate CA of the operator.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "certificates": "-----BEGIN CERTIFICATE-----…", "key": "…" }))]
pub struct AuthorityRequest {
    /// Its certificate, then those of the CAs above it, in PEM format.
    pub certificates: String,
    /// Its private key, as unencrypted PKCS #8 in PEM format. Only the voters store it.
    pub key: String,
}

/// A member that a replacement of the CA waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrustBlocker {
    /// Name of the node.
    pub node: String,
    /// What it lacks, and what to do if that lasts.
    pub reason: String,
}

/// A CA of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Authority")]
pub struct AuthorityReport {
    /// SHA-256 of its public key, in hexadecimal digits.
    pub key: String,
    /// Its certificate, in PEM format.
    pub certificate: String,
}

impl TrustReport {
    /// The report of a cluster whose certificates an operator creates.
    pub(super) fn manual() -> Self {
        let stage = TrustStage::Manual.into();
        Self {
            stage,
            waiting_for: Vec::new(),
            authorities: Vec::new(),
            changed_by: None,
            changed_at: None,
            warnings: Vec::new(),
        }
    }
}
