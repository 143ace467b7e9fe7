//! Credentials that the cluster sends to other systems, and so cannot hash. The node that receives one encrypts it
//! before it proposes.
//!
//! - `exchange`: members fetch the data keys from each other.
//! - `store`: what use cases and operators call; `report`: its answers.
//! - `upkeep`: creates and activates keys, and encrypts older values again.

mod exchange;
mod report;
mod store;
mod upkeep;

pub use report::{DataKeysReport, EncryptionReport, NodeKeysReport};
pub use store::CredentialStore;
