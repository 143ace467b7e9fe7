//! Decides when a tag may be written: signatures, gates, promotion and quarantine. No pull of an image that
//! has been served runs this code.
//!
//! - `found`: the signatures of an image in the state. `verdicts`: their results, and a cache for them.
//!   `signatures`: reads and verifies them.
//! - `evaluation`: the gates of one write. `survey`: the gates of existing tags.
//! - `admin`: signers and gates. `quarantine`: images that must not be pulled. `withheld`: images that wait in caches.
//! - `promotion`: copies images, and moves their tags together.
//! - `report`: requests and responses. `services`: all use cases for one node.

mod admin;
mod evaluation;
mod found;
mod promotion;
mod quarantine;
pub mod report;
mod services;
mod signatures;
mod survey;
mod verdicts;
mod withheld;

pub use admin::GateEdit;
pub use evaluation::GateEvaluator;
pub use portolan_signing::certificates_pem;
pub use promotion::{PromotedPair, Promotion};
pub use services::GateServices;
pub use signatures::SignatureChecks;
pub use survey::{LongName, SurveyRequest};
