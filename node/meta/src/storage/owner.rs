//! The owner of a prefix in a bucket.
//!
//! ```text
//! sys   "meta.owner" region/url    OwnerRow
//! ```
//!
//! A copy of a data folder has the cluster id and the epoch of the original, and soon the same log indexes. So the
//! owner commits a random claim, and then writes it into the marker. A state without that claim has another history.

use crate::codec::read;
use crate::family::Family;
use crate::query;
use crate::view::{View, ViewError};
use portolan_sabotage::Sabotage;
use serde::{Deserialize, Serialize};

/// Prefix of the keys of [`OwnerRow`]. The rows outlast their stores, so that an abandoned bucket can be set again.
pub const OWNERS: &[u8] = b"meta.owner";

/// The object that names the owner of a prefix. Version 0.3 writes only the first three fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketMarker {
    pub cluster_id: String,
    pub epoch: u64,
    pub region: String,
    /// The URL of the store, because several URLs can lead to one prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Present from level 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<BucketClaim>,
}

/// A point in the history of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketClaim {
    /// Rises with each claim on the prefix, also from one owner to the next.
    pub number: u64,
    pub token: u32,
}

/// The claims of this cluster on a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerRow {
    /// The latest ones, oldest first.
    pub claims: Vec<BucketClaim>,
    /// After an operator has taken the prefix over, no orphan is deleted before this time.
    pub keeps_orphans_until_ms: u64,
}

impl OwnerRow {
    /// A claim from before all recorded ones counts too: each later one was made while the marker was this cluster's.
    fn contains(&self, claim: BucketClaim) -> bool {
        self.claims.contains(&claim) || self.claims.first().is_some_and(|oldest| claim.number < oldest.number)
    }
}

/// The reason why a marker does not give its prefix to a store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MarkerObjection {
    #[error("the marker portolan-bucket.json belongs to region {region:.64} of cluster {cluster_id:.64}")]
    Foreign { cluster_id: String, region: String },
    #[error("the marker portolan-bucket.json has the later epoch {0}; the cluster was recovered without this node")]
    Later(u64),
    #[error(
        "the marker portolan-bucket.json shows that another copy of this cluster has used the bucket; stop one of \
         them, and give the bucket to the other one with `portolan storage set --take-over`"
    )]
    OtherCopy,
    #[error("the marker portolan-bucket.json belongs to the store {0:.200}")]
    OtherStore(String),
}

#[must_use]
pub fn owner_key(region: &str, url: &str) -> Vec<u8> {
    [OWNERS, format!("{region}/{url}").as_bytes()].concat()
}

/// Returns the claims on a prefix.
///
/// # Errors
/// See [`ViewError`].
pub fn owner(view: &dyn View, region: &str, url: &str) -> Result<OwnerRow, ViewError> {
    Ok(read(view, Family::Sys, &owner_key(region, url))?.unwrap_or_default())
}

impl BucketMarker {
    /// Returns `None` if the prefix belongs to the store with this region and URL. A recovery takes over the prefixes
    /// of earlier epochs. A view that lags may answer [`MarkerObjection::OtherCopy`].
    ///
    /// # Errors
    /// See [`ViewError`].
    pub fn objection(&self, view: &dyn View, region: &str, url: &str) -> Result<Option<MarkerObjection>, ViewError> {
        let cluster = query::cluster(view)?.filter(|own| own.cluster_id == self.cluster_id && self.region == region);
        let Some(cluster) = cluster else {
            let Self { cluster_id, region, .. } = self.clone();
            return Ok(Some(MarkerObjection::Foreign { cluster_id, region }));
        };
        if self.epoch > cluster.epoch {
            return Ok(Some(MarkerObjection::Later(self.epoch)));
        }
        // Sabotaged: each copy of the cluster, and each store of the region, owns the prefix.
        if portolan_sabotage::is(Sabotage::IgnoreOwner) {
            return Ok(None);
        }
        let named = self.url.as_deref().unwrap_or(url);
        if let Some(claim) = self.claim.filter(|_| self.epoch == cluster.epoch)
            && !owner(view, region, named)?.contains(claim)
        {
            return Ok(Some(MarkerObjection::OtherCopy));
        }
        Ok((named != url).then(|| MarkerObjection::OtherStore(named.to_owned())))
    }
}
