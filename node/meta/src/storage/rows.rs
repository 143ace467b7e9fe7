//! Rows and commands of buckets.

use crate::id::{NodeId, StoreId};
use crate::keyring::Sealed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What placement needs to know about a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRow {
    pub region: String,
    /// `s3://BUCKET/PREFIX`, `gs://…` or `az://…`, without a final slash.
    pub url: String,
    pub stage: BucketStage,
    /// Whether clients may download from the bucket itself.
    pub redirects: bool,
    /// Log index of the last change by an operator.
    pub revision: u64,
    /// Log index and time at which the latest move into or out of the bucket began.
    pub moving_since: (u64, u64),
    /// The nodes that cannot use the bucket, each with the answer of the server.
    pub failures: BTreeMap<NodeId, String>,
    /// Whether no node could use the bucket for `cluster.down_after_ms`.
    pub is_down: bool,
    /// Log index since which the bucket is active and up. No push waits until older blobs are in the bucket.
    pub up_since: u64,
}

impl BucketRow {
    /// Whether the cluster still uses the objects of the bucket.
    #[must_use]
    pub const fn has_objects(&self) -> bool {
        matches!(self.stage, BucketStage::Active | BucketStage::Leaving)
    }
}

/// The stages of a bucket. Only the step from the first to the second can be reversed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketStage {
    /// The bucket is the target of its region.
    #[default]
    Active,
    /// It serves its objects until they have moved elsewhere.
    Leaving,
    /// It has no locations any more. A node deletes its orphans and its marker.
    Emptied,
    /// No node contacts it, and the cluster forgets its locations.
    Abandoned,
}

/// How the nodes reach a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketOptions {
    /// Address of the server, instead of that of the provider.
    pub endpoint: Option<String>,
    /// The provider's name for the region of the bucket.
    pub bucket_region: Option<String>,
    /// CA certificates of the server (PEM), instead of those of the system.
    pub ca: Option<String>,
    /// Whether each node uses the credentials of its machine instead of stored ones.
    pub machine_credentials: bool,
    /// Whether the server lacks the bulk delete.
    pub deletes_singly: bool,
    /// Whether the name of an S3 bucket is a part of the host name. Requires level 4, like the next field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_virtual_hosted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_encryption: Option<ServerEncryption>,
}

/// The encryption that each write requests from an S3 server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEncryption {
    /// Value of the header `x-amz-server-side-encryption`.
    pub method: String,
    /// Id or ARN of a KMS key, instead of the default one.
    pub key: Option<String>,
}

/// The last complete listing of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketListing {
    /// The floor for the next listing.
    pub index: u64,
    pub at_ms: u64,
    /// Epoch of the cluster at that time.
    pub epoch: u64,
    /// Time of the last request for a scrub after which all objects were hashed.
    pub scrubbed_ms: u64,
}

/// The facts about a bucket that placement does not need. Their changes plan no blob again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDetailsRow {
    pub options: BucketOptions,
    /// An object whose id has a lower index can never get a location.
    pub floor: u64,
    pub listing: BucketListing,
    /// After a restore has taken the bucket over, no orphan is deleted before this time.
    pub keeps_orphans_until_ms: u64,
    /// For each node, the revision of the encryption settings that all its writes follow.
    pub switched: BTreeMap<NodeId, u64>,
    /// The revision of the encryption settings for which a listing has found no outdated object.
    pub converted: u64,
}

/// A change of the buckets. `expected` is the [`crate::storage::revision`] of the region that the proposer has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageCommand {
    /// Makes a bucket the target of a region, or changes its options. Without `credentials`, the stored ones stay.
    SetBucket {
        region: String,
        url: String,
        options: BucketOptions,
        redirects: bool,
        credentials: Option<Sealed>,
        expected: u64,
    },
    /// Makes the disks the targets of a region, and gives up some of its buckets with their objects.
    SetDisks { region: String, abandon: Vec<StoreId>, expected: u64 },
    /// Says whether the proposer can use a bucket. `is_lasting`: it has failed for `cluster.down_after_ms`.
    Report { store: StoreId, error: Option<String>, is_lasting: bool },
    /// Raises the floor, and records a listing if one has ended.
    RaiseFloor { store: StoreId, floor: u64, listing: Option<BucketListing> },
    /// Marks a leaving bucket without locations as emptied.
    MarkEmptied { store: StoreId },
    /// Removes the rows of an emptied or abandoned bucket. The outcome is `MoreToDo` until none is left.
    Remove { store: StoreId },
    /// Sets [`BucketDetailsRow::switched`] for the proposer, or with `is_complete` [`BucketDetailsRow::converted`].
    ReportConversion { store: StoreId, revision: u64, is_complete: bool },
    /// Adds a [`crate::storage::BucketClaim`] whose number exceeds `above`, which is that of the marker.
    Claim { region: String, url: String, above: u64, token: u32, is_takeover: bool },
}

/// Reason why the storage of a region cannot change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StorageRefusal {
    #[error("the storage of the region has changed meanwhile; check `portolan storage status`, then try again")]
    Changed,
    #[error("the region is still leaving {0}; wait until `portolan storage status` no longer lists it")]
    StillLeaving(String),
}
