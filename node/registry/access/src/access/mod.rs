//! Access control: who sends a request, what they may do, and the record of it.
//!
//! A token says who; the rows say what, at every request. All rows are in the state of this node, so decisions need no
//! call to other nodes.
//!
//! - `setup`, `caller`: what [`AccessControl`] gets from the node and from each request, and what it returns.
//! - `control`: identities and decisions. `identify`, `tokens`, `keys`, `links`: proofs and tokens. `cache`, `guesses`,
//!   `blocked`: what it remembers.
//! - `people`: sign-in at identity providers.
//! - `admin`: users, robots, groups, roles and providers. `report`: requests and responses.
//! - `event`: what the audit log records. `trail`: the log. `late`: decisions that later proved outdated.

mod admin;
mod blocked;
mod cache;
mod caller;
mod control;
mod event;
mod guesses;
mod identify;
mod keys;
mod late;
mod links;
mod people;
mod report;
mod setup;
mod tokens;
mod trail;

pub use admin::AccessAdmin;
pub use caller::{Caller, IssuedToken, Readable};
pub use control::AccessControl;
pub use event::{AuditDecision, AuditEvent, AuditValues, DecisionKind, audit_values_text};
pub use people::{BrowserSignIn, DeviceAnswer, People, ProviderError, SignedIn};
pub use report::{
    AccessChanged, AccessReport, AccessSettings, AuditFilter, AuditHeadReport, AuditHeadsReport, AuditPage,
    DeviceProgress, DeviceRequest, DeviceSignIn, DeviceTokenRequest, Explanation, ExternalGroup, FormerMember,
    GrantFilter, GrantReport, GrantRequest, GrantsChange, GrantsReport, LdapSettings, Lifetime, OidcSettings,
    PrincipalChange, PrincipalReport, PrincipalRequest, PrincipalSettings, PrincipalsReport, ProviderKind,
    ProviderReport, ProviderSettings, ProviderSummary, ProvidersReport, Question, RepoAction, SearchSettings,
    SecretReport, SecretRequest, SecretSettings, WorkloadIdentity,
};
pub use setup::AccessSetup;
pub use trail::AuditTrail;
