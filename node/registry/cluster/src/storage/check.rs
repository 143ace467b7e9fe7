//! Tries a bucket before the cluster uses it. Only the full nodes of its region may contact it.

use super::report::StorageRequest;
use futures::TryStreamExt;
use portolan_bucket::{Bucket, BucketError, BucketMarker};
use portolan_meta::row::ClusterRow;
use portolan_meta::storage::BucketOptions;
use portolan_oci::Digest;
use portolan_peer::PeerQuestion;
use portolan_registry_base::error::StorageChangeError;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(90);

/// Asks a node to check a bucket, and to write its marker.
#[derive(Serialize, Deserialize)]
pub(super) struct BucketCheck {
    pub(super) cluster: ClusterRow,
    pub(super) region: String,
    pub(super) url: String,
    pub(super) options: BucketOptions,
    pub(super) credentials: Option<String>,
    pub(super) without_marker: UnmarkedPrefix,
    pub(super) is_dry_run: bool,
}

/// The condition for a prefix without a marker.
#[derive(Serialize, Deserialize)]
pub(super) enum UnmarkedPrefix {
    MustBeEmpty,
    /// The marker was deleted. With a new one, the nodes would drop the location of each object that the prefix lacks,
    /// and other credentials may lead to another account. So it must have one of these blobs, if there are any.
    MustHaveOneOf(Vec<Digest>),
    /// The endpoint has changed.
    Refused,
}

impl PeerQuestion for BucketCheck {
    const TOPIC: &'static str = "bucket_check";
    /// Whether the server lacks the bulk delete.
    type Answer = Result<bool, String>;
}

#[derive(Debug, thiserror::Error)]
enum BucketObjection {
    #[error(transparent)]
    Failed(#[from] BucketError),
    #[error("the server did not complete the check in time")]
    Timeout,
    #[error(
        "its marker names region {:?} of cluster {:?} (epoch {}); choose another prefix",
        .0.region, .0.cluster_id, .0.epoch
    )]
    Foreign(BucketMarker),
    #[error("the prefix is not empty and has no marker; choose an empty prefix")]
    NotEmpty,
    #[error("the new endpoint lacks the marker; to move to another server, choose another bucket name or prefix")]
    OtherServer,
    #[error("the prefix lacks both the marker and the blobs; restore them, or give them up with --disks --abandon")]
    Emptied,
}

impl BucketCheck {
    pub(super) async fn run(&self) -> Result<bool, String> {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(self.try_bucket())).await;
        checked.unwrap_or(Err(BucketObjection::Timeout)).map_err(|objection| objection.to_string())
    }

    async fn try_bucket(&self) -> Result<bool, BucketObjection> {
        let bucket = Bucket::open(&self.url, &self.options, self.credentials.as_deref())?;
        let ClusterRow { cluster_id, epoch } = self.cluster.clone();
        match (bucket.marker().await?, &self.without_marker) {
            (Some(found), _)
                if found.cluster_id != cluster_id || found.region != self.region || found.epoch > epoch =>
            {
                return Err(BucketObjection::Foreign(found));
            }
            (None, UnmarkedPrefix::Refused) => return Err(BucketObjection::OtherServer),
            (None, UnmarkedPrefix::MustBeEmpty) if !bucket.is_empty().await? => return Err(BucketObjection::NotEmpty),
            (None, UnmarkedPrefix::MustHaveOneOf(blobs)) if lacks_all(&bucket, blobs).await? => {
                return Err(BucketObjection::Emptied);
            }
            _ => {}
        }
        let deletes_singly = bucket.check_permissions().await?;
        if !self.is_dry_run {
            bucket.write_marker(&BucketMarker { cluster_id, epoch, region: self.region.clone() }).await?;
        }
        Ok(deletes_singly)
    }
}

async fn lacks_all(bucket: &Bucket, blobs: &[Digest]) -> Result<bool, BucketError> {
    for digest in blobs {
        if bucket.list(Some(digest)).try_next().await?.is_some() {
            return Ok(false);
        }
    }
    Ok(!blobs.is_empty())
}

/// Completes the options of a request with those of the same bucket. Stored credentials never go to a new endpoint.
pub(super) fn merge_options(
    wanted: &StorageRequest,
    known: Option<&BucketOptions>,
) -> Result<BucketOptions, StorageChangeError> {
    let old = known.cloned().unwrap_or_default();
    let merge = |new: Option<&str>, old| new.map(str::to_owned).or(old).filter(|text| !text.is_empty());
    let options = BucketOptions {
        endpoint: merge(wanted.endpoint.as_deref().map(|url| url.trim_end_matches('/')), old.endpoint),
        bucket_region: merge(wanted.bucket_region.as_deref(), old.bucket_region),
        ca: merge(wanted.ca.as_deref(), old.ca),
        machine_credentials: wanted.machine_credentials || old.machine_credentials && wanted.credentials.is_none(),
        deletes_singly: false,
    };
    let problem = match (wanted.credentials.is_some(), wanted.machine_credentials, known) {
        (true, true, _) => "a bucket has one source of credentials",
        (false, false, None) => "a new bucket needs credentials",
        (false, false, Some(old)) if old.endpoint != options.endpoint => "a new endpoint needs the credentials again",
        _ => return Ok(options),
    };
    Err(StorageChangeError::Invalid(format!("{problem}; give either --credentials-file or --machine-credentials")))
}

#[cfg(test)]
mod tests {
    use super::{BucketOptions, StorageRequest, merge_options};

    #[test]
    fn omitted_options_stay_but_credentials_follow_no_new_endpoint() {
        let (here, there) = (Some("http://127.0.0.1:1"), Some("http://127.0.0.1:2"));
        let options = |(endpoint, machine_credentials): (Option<&str>, bool)| BucketOptions {
            endpoint: endpoint.map(str::to_owned),
            ca: Some("PEM".to_owned()),
            machine_credentials,
            ..BucketOptions::default()
        };
        for (endpoint, has_keys, known, expected) in [
            (None, false, Some((here, true)), Some((here, true))),
            (Some("http://127.0.0.1:1/"), false, Some((here, false)), Some((here, false))),
            (there, true, Some((here, true)), Some((there, false))),
            (Some(""), true, Some((here, false)), Some((None, false))),
            (Some(""), false, Some((here, false)), None),
            (there, false, Some((here, false)), None),
            (there, false, Some((here, true)), None),
            (here, false, None, None),
        ] {
            let (endpoint, credentials) = (endpoint.map(str::to_owned), has_keys.then(String::new));
            let wanted = StorageRequest { endpoint, credentials, ..StorageRequest::default() };
            let merged = merge_options(&wanted, known.map(options).as_ref());
            assert_eq!(merged.ok(), expected.map(options), "{:?} {has_keys} {known:?}", wanted.endpoint);
        }
    }
}
