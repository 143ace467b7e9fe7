//! Tries a bucket before the cluster uses it. Only the full nodes of its region may contact it.

use super::report::StorageRequest;
use futures::TryStreamExt;
use portolan_bucket::{Bucket, BucketError, BucketMarker};
use portolan_meta::row::ClusterRow;
use portolan_meta::storage::{BucketOptions, MarkerObjection, ServerEncryption};
use portolan_oci::Digest;
use portolan_peer::PeerQuestion;
use portolan_registry_base::error::StorageChangeError;
use portolan_replication::BucketClients;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(90);

/// Asks a node to check a bucket, and to write its marker.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct BucketCheck {
    pub(super) cluster: ClusterRow,
    pub(super) region: String,
    pub(super) url: String,
    pub(super) options: BucketOptions,
    pub(super) credentials: Option<String>,
    pub(super) without_marker: UnmarkedPrefix,
    pub(super) is_dry_run: bool,
    /// The URLs of the other buckets that the region uses.
    #[serde(default)]
    pub(super) others: Vec<String>,
    #[serde(default)]
    pub(super) takes_over: bool,
}

/// The condition for a prefix without a marker.
#[derive(Clone, Serialize, Deserialize)]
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
    Foreign(Box<BucketMarker>),
    #[error("the region already uses this prefix as {0}; keep that URL, or choose another prefix")]
    InUse(String),
    #[error("its marker names the store {0:.200}; use that URL, choose another prefix, or add --take-over")]
    OtherStore(String),
    #[error("the prefix is not empty and has no marker; choose an empty prefix")]
    NotEmpty,
    #[error("the new endpoint lacks the marker; to move to another server, choose another bucket name or prefix")]
    OtherServer,
    #[error("the prefix lacks both the marker and the blobs; restore them, or give them up with --disks --abandon")]
    Emptied,
}

impl BucketCheck {
    pub(super) fn open(&self) -> Result<Bucket, BucketError> {
        Bucket::open(&self.url, &self.options, self.credentials.as_deref())
    }

    pub(super) async fn run(&self, clients: &BucketClients) -> Result<bool, String> {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(self.try_bucket(clients))).await;
        checked.unwrap_or(Err(BucketObjection::Timeout)).map_err(|objection| objection.to_string())
    }

    async fn try_bucket(&self, clients: &BucketClients) -> Result<bool, BucketObjection> {
        let bucket = self.open()?;
        let found = bucket.marker().await?;
        match (&found, &self.without_marker) {
            (Some(found), _) => self.check_owner(clients, found).await?,
            (None, UnmarkedPrefix::Refused) => return Err(BucketObjection::OtherServer),
            (None, UnmarkedPrefix::MustBeEmpty) if !bucket.is_empty().await? => return Err(BucketObjection::NotEmpty),
            (None, UnmarkedPrefix::MustHaveOneOf(blobs)) if lacks_all(&bucket, blobs).await? => {
                return Err(BucketObjection::Emptied);
            }
            _ => {}
        }
        let deletes_singly = bucket.check_permissions().await?;
        bucket.check_cleanup().await?;
        if !self.is_dry_run {
            bucket.write_marker(&clients.next_marker(&self.url, found.as_ref(), self.takes_over).await?).await?;
        }
        Ok(deletes_singly)
    }

    async fn check_owner(&self, clients: &BucketClients, found: &BucketMarker) -> Result<(), BucketObjection> {
        // Version 0.3 has written no URL.
        let is_new = matches!(self.without_marker, UnmarkedPrefix::MustBeEmpty);
        let other = self.others.iter().find(|other| found.url.as_ref().map_or(is_new, |named| named == *other));
        match (clients.objection(found, &self.url).await?, other) {
            (Some(MarkerObjection::Foreign { .. } | MarkerObjection::Later(_)), _) => {
                Err(BucketObjection::Foreign(Box::new(found.clone())))
            }
            (_, Some(other)) => Err(BucketObjection::InUse(other.clone())),
            (None, None) => Ok(()),
            _ if self.takes_over => Ok(()),
            (Some(MarkerObjection::OtherStore(url)), None) => Err(BucketObjection::OtherStore(url)),
            (Some(objection), None) => Err(BucketError::from(objection).into()),
        }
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
        is_virtual_hosted: wanted.virtual_hosted.unwrap_or(old.is_virtual_hosted),
        server_encryption: merge_encryption(wanted, old.server_encryption)?,
    };
    let problem = match (wanted.credentials.is_some(), wanted.machine_credentials, known) {
        (true, true, _) => "a bucket has one source of credentials",
        (false, false, None) => "a new bucket needs credentials",
        (false, false, Some(old)) if old.endpoint != options.endpoint => "a new endpoint needs the credentials again",
        _ => return Ok(options),
    };
    Err(StorageChangeError::Invalid(format!("{problem}; give either --credentials-file or --machine-credentials")))
}

/// A new method comes without the key of the previous one.
fn merge_encryption(
    wanted: &StorageRequest,
    old: Option<ServerEncryption>,
) -> Result<Option<ServerEncryption>, StorageChangeError> {
    let old = old.filter(|old| wanted.sse.as_ref().is_none_or(|method| *method == old.method));
    let (method, key) = old.map(|old| (old.method, old.key)).unzip();
    let key = wanted.sse_kms_key.clone().or(key.flatten()).filter(|key| !key.is_empty());
    match wanted.sse.clone().or(method).filter(|method| !method.is_empty()) {
        None if key.is_some() => Err(StorageChangeError::Invalid("a KMS key needs --sse aws:kms".to_owned())),
        method => Ok(method.map(|method| ServerEncryption { method, key })),
    }
}

/// Says so if new objects get another server-side encryption than those in the active bucket.
pub(super) fn encryption_warning(old: Option<&ServerEncryption>, new: Option<&ServerEncryption>) -> Option<String> {
    let describe =
        |sse: &ServerEncryption| sse.key.iter().fold(sse.method.clone(), |text, key| format!("{text} with {key}"));
    let (old, new) = (describe(old?), new.map_or_else(|| "none".to_owned(), describe));
    (old != new).then(|| format!("server-side encryption changes: {old} -> {new}"))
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
