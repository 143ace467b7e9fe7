//! What the audit log records about a request.

use portolan_auth::{Access, AccessDenied, Identity, Permission};
use portolan_meta::row::Role;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The values that a change sets, without secrets.
pub type AuditValues = serde_json::Map<String, Value>;

/// The values of a line as `name=value`, for people. Omits those that its `reference` shows already.
#[must_use]
pub fn audit_values_text(values: &AuditValues, reference: Option<&str>) -> Option<String> {
    let shown = format!(" {} ", reference.unwrap_or_default());
    let further = values.iter().filter_map(|(name, value)| {
        let plain = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        // The reference has its own spelling of lists, and ends with an ellipsis if it is incomplete.
        let is_listed = value.is_array() && shown.contains(&format!(" {name}=")) && !shown.contains('…');
        let is_shown = is_listed || shown.contains(&format!(" {name}={plain} ")) || reference == Some(&plain);
        // Quotation marks keep a text with spaces from looking like further values.
        (!is_shown).then(|| if plain.contains(' ') { format!("{name}={value}") } else { format!("{name}={plain}") })
    });
    Some(further.collect::<Vec<_>>().join(" ")).filter(|text| !text.is_empty())
}

/// A request with the decision about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    /// Id of the request.
    pub request: String,
    /// Address that the connection comes from.
    pub address: Option<IpAddr>,
    /// Address of the client, as a trusted proxy reports it.
    pub forwarded: Option<IpAddr>,
    /// The `User-Agent` header.
    pub agent: Option<String>,
    /// The sender.
    pub identity: Arc<Identity>,
    /// Name of the action; see [`portolan_auth::Action::name`].
    pub action: &'static str,
    /// The HTTP method of a change. It distinguishes a grant from its revocation.
    pub method: Option<String>,
    pub values: AuditValues,
    /// Whether the action changes something.
    pub access: Access,
    /// The repository, or the path below `/api/v1/`.
    pub repo: Option<String>,
    /// Tag, digest or upload session.
    pub reference: Option<String>,
    /// The role that the action requires.
    pub role: Option<Role>,
    pub decision: AuditDecision,
    /// Status of the response.
    pub status: u16,
}

/// The decision about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditDecision {
    /// The client may do this.
    Allowed(Permission),
    /// The request is refused.
    Denied(AccessDenied),
}

impl AuditDecision {
    /// The word for the decision in the audit log.
    #[must_use]
    pub const fn kind(&self) -> DecisionKind {
        match self {
            Self::Allowed(Permission { rehearsed: None, .. }) => DecisionKind::Allowed,
            Self::Allowed(_) => DecisionKind::Rehearsed,
            Self::Denied(_) => DecisionKind::Denied,
        }
    }
}

/// The decisions that the audit log distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecisionKind {
    /// The request was permitted.
    Allowed,
    /// The request was refused.
    Denied,
    /// The request was permitted only because of the mode `rehearse`.
    Rehearsed,
    /// A node without a leader permitted the request, but the right had been taken away elsewhere.
    Late,
}

impl DecisionKind {
    /// All decisions.
    pub const ALL: [Self; 4] = [Self::Allowed, Self::Denied, Self::Rehearsed, Self::Late];

    /// The word in the audit log.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Rehearsed => "rehearsed",
            Self::Late => "late",
        }
    }

    /// Returns the decision with this word.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for DecisionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::{AuditDecision, DecisionKind};
    use portolan_auth::{AccessDenied, Permission};

    #[test]
    fn a_permission_of_the_rehearsal_has_a_word_of_its_own() {
        let allowed = |rehearsed| AuditDecision::Allowed(Permission { grant: None, is_public: false, rehearsed });
        for (decision, kind) in [
            (allowed(None), DecisionKind::Allowed),
            (allowed(Some(AccessDenied::Undecided)), DecisionKind::Rehearsed),
            (AuditDecision::Denied(AccessDenied::Undecided), DecisionKind::Denied),
        ] {
            assert_eq!(decision.kind(), kind);
            assert_eq!(DecisionKind::by_name(kind.name()), Some(kind));
        }
        assert_eq!(DecisionKind::by_name("Late"), None);
    }
}
