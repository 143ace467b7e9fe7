//! Credentials that the cluster sends to other systems, and so cannot hash. The node that receives one encrypts it
//! before it proposes.
//!
//! - `exchange`: members fetch the data keys from each other.
//! - `store`: what use cases call. `admin`: what operators call; `report` and `progress`: its answers.
//! - `upkeep`: creates and activates keys, and encrypts older values again. `changes`: compares values.

mod admin;
mod changes;
mod exchange;
mod progress;
mod report;
mod store;
mod upkeep;

pub use admin::RotationTarget;
pub use changes::{SecretChange, SecretChanges, secret_changes};
pub use report::{
    BucketConversionReport, DataKeysReport, EncryptedPlace, EncryptionReport, EncryptionRequest, NodeKeysReport,
};
pub use store::CredentialStore;
