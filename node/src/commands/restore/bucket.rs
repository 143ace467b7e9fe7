//! Restores the blobs into a bucket, or takes over the bucket of the old cluster.
//!
//! Until the end, the marker names the restore instead of a cluster. So old nodes delete nothing after the listing, and
//! a repetition of an interrupted command recognizes its objects.

use super::blobs::{PART_BYTES, PatientReader, RestoredBlobs, split_present};
use super::decisions::OfflineState;
use super::keys::{BucketEncryption, activate_new_key};
use crate::commands::backup::error::BackupError;
use crate::commands::backup::keys::CommandKeys;
use crate::commands::backup::progress::progress_bar;
use futures::{StreamExt, TryStreamExt, stream};
use portolan_backup::{BackupTarget, StoredBlob, blob_path};
use portolan_bucket::{Bucket, BucketError, BucketMarker, BucketUrl, ListedObject, ObjectKey, SINGLE_PUT_BYTES};
use portolan_cli::cli::RestoreArgs;
use portolan_cli::commands::formatting::counted;
use portolan_cli::commands::terminal::confirm;
use portolan_keyring::{DataKey, Keyring, MasterKeys};
use portolan_meta::codec::encode;
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::{self, EncryptionScope, sealed_key};
use portolan_meta::row::StoreRow;
use portolan_meta::storage::{
    self, BucketDetailsRow, BucketOptions, BucketRow, KEEP_ORPHANS_MS, ServerEncryption, credentials_name, details_key,
};
use portolan_meta::view::{RowWrite, View, Writes};
use portolan_meta::{key, query};
use portolan_oci::{Digest, Hasher};
use portolan_process::error::CommandError;
use portolan_units::time::now_ms;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, ErrorKind, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CONCURRENT_WRITES: usize = 32;
/// Pauses before further attempts to write a blob.
const RETRY_PAUSES_S: [u64; 4] = [1, 4, 15, 40];
/// No log reaches this index, so no node has written an object with a higher one.
const MAX_INDEX: u64 = 1 << 48;

/// The bucket of a restored region.
pub(super) struct RestoreBucket {
    bucket: Bucket,
    row: BucketRow,
    options: BucketOptions,
    credentials: Option<String>,
    takes_over: bool,
    has_sse_option: bool,
    /// The marker during the restore, once it is written.
    claim: BucketMarker,
}

impl RestoreBucket {
    /// Checks the options of the bucket, if there is one, and asks before a takeover. Sends no request.
    pub(super) fn open(args: &RestoreArgs) -> Result<Option<Self>, CommandError> {
        let Some(opened) = Self::of(args)? else { return Ok(None) };
        if args.take_over && !args.yes {
            if !io::stdin().is_terminal() {
                return Err(BackupError::TakeoverUnconfirmed.into());
            }
            if !confirm(&format!("The old cluster loses {}. Are all its nodes stopped?", opened.row.url))? {
                return Err(CommandError::NotApproved);
            }
        }
        Ok(Some(opened))
    }

    /// Returns the data keys that the master keys open in the bucket of a takeover. Only reads.
    pub(super) async fn stored_keys(args: &RestoreArgs, masters: &MasterKeys) -> Result<Vec<DataKey>, CommandError> {
        match Self::of(args)?.filter(|opened| opened.takes_over && masters.first().is_some()) {
            Some(opened) => Ok(opened.bucket.stored_keys(masters).await.map_err(BackupError::from)?),
            None => Ok(Vec::new()),
        }
    }

    fn of(args: &RestoreArgs) -> Result<Option<Self>, CommandError> {
        let given = &args.bucket;
        let Some(url) = &given.bucket else { return Ok(None) };
        let url = url.parse::<BucketUrl>().map_err(BackupError::from)?.to_string();
        let read = |path: &Path| std::fs::read_to_string(path).map_err(CommandError::file(path));
        let credentials = given.credentials_file.as_deref().map(read).transpose()?;
        let options = BucketOptions {
            endpoint: given.endpoint.clone(),
            bucket_region: given.bucket_region.clone(),
            ca: given.ca_file.as_deref().map(read).transpose()?,
            machine_credentials: args.target.machine_credentials && credentials.is_none(),
            deletes_singly: false,
            is_virtual_hosted: given.virtual_hosted == Some(true),
            server_encryption: given
                .sse
                .clone()
                .filter(|method| !method.is_empty())
                .map(|method| ServerEncryption { method, key: given.sse_kms_key.clone() }),
        };
        let bucket = Bucket::open(&url, &options, credentials.as_deref()).map_err(BackupError::from)?;
        let (region, redirects) = (args.region.clone(), given.redirect == Some(true));
        let claim = BucketMarker { region: region.clone(), url: Some(url.clone()), ..BucketMarker::default() };
        let row = BucketRow { region, url, redirects, ..BucketRow::default() };
        Ok(Some(Self {
            bucket,
            row,
            options,
            credentials,
            takes_over: args.take_over,
            has_sse_option: given.sse.is_some(),
            claim,
        }))
    }

    /// Returns the keys and the settings that a takeover finds beside the objects. They may be later than the backup.
    pub(super) async fn take_encryption(
        &mut self,
        offline: &OfflineState<'_>,
        keys: &CommandKeys,
    ) -> Result<Option<BucketEncryption>, BackupError> {
        if !self.takes_over {
            return Ok(None);
        }
        offline.state.read(|view| self.inherit_sse(view))?;
        let Some(settings) = self.bucket.encryption().await? else { return Ok(Some(BucketEncryption::default())) };
        if keys.of_bucket.is_empty() && keys.masters.get(&settings.master_key).is_none() {
            return Err(keys.lacks(&settings.master_key));
        }
        Ok(Some(BucketEncryption { settings, keys: keys.of_bucket.clone() }))
    }

    /// Lets a takeover continue with the server-side encryption in the restored state.
    fn inherit_sse(&mut self, view: &dyn View) -> Result<(), BackupError> {
        let buckets = storage::buckets(view, &self.row.region)?;
        if let Some((store, _)) = buckets.iter().find(|(_, row)| !self.has_sse_option && row.url == self.row.url) {
            self.options.server_encryption = storage::details(view, *store)?.options.server_encryption;
            self.bucket = Bucket::open(&self.row.url, &self.options, self.credentials.as_deref())?;
        }
        Ok(())
    }

    /// Checks the owner of the prefix and the permissions, and then writes the marker of the restore.
    async fn claim(&mut self, old_cluster: &str) -> Result<(), BackupError> {
        // Each kind continues only its own attempts, so that a takeover always keeps the orphans.
        let takeover = format!("takeover-of-{old_cluster}");
        self.claim.cluster_id = if self.takes_over { takeover.clone() } else { format!("restore-of-{old_cluster}") };
        let refused = |reason: &str| Err(BackupError::BucketRefused(self.row.url.clone(), reason.to_owned()));
        match self.bucket.marker().await? {
            Some(BucketMarker { cluster_id, region, .. }) if cluster_id == old_cluster || cluster_id == takeover => {
                if !self.takes_over {
                    return refused(
                        "it belongs to the cluster of the backup; use an empty prefix, or stop that cluster and add \
                         --take-over",
                    );
                }
                if region != self.row.region {
                    return refused(&format!("it belongs to another region; use --region {region}"));
                }
            }
            Some(BucketMarker { cluster_id, .. }) if cluster_id == self.claim.cluster_id => {}
            Some(BucketMarker { cluster_id, .. }) => {
                return refused(&format!(
                    "it belongs to the cluster {cluster_id}, and the backup to {old_cluster}; use an empty prefix"
                ));
            }
            None if self.takes_over && self.bucket.list(None).try_next().await?.is_none() => {
                return refused("it has neither a marker nor blobs; check the URL, or omit --take-over");
            }
            None if !self.takes_over && !self.bucket.is_empty().await? => {
                return refused("it is not empty; use an empty prefix");
            }
            None => {}
        }
        self.options.deletes_singly = self.bucket.check_permissions().await?;
        Ok(self.bucket.write_marker(&self.claim).await?)
    }

    /// Finds the needed blobs in the bucket, and copies the others there. Moves the end of the state past the ids of
    /// all objects, so that the new cluster can delete the orphans.
    pub(super) async fn restore_blobs(
        &mut self,
        target: &BackupTarget,
        offline: &mut OfflineState<'_>,
        mut needed: Vec<StoredBlob>,
        keyring: &Keyring,
    ) -> Result<RestoredBlobs, BackupError> {
        self.claim(&offline.state.read(query::cluster)?.map(|row| row.cluster_id).unwrap_or_default()).await?;
        // Only listed keys, because other nodes will fetch no others.
        let row = offline.state.read(keyring::keyring)?;
        let keys: BTreeMap<_, _> = row.keys.iter().map(|(id, _)| (id.clone(), keyring.get(id))).collect();
        self.bucket.set_keys(Arc::new(move |id| keys.get(id)?.clone()));
        let wanted = row.file_key(EncryptionScope::Buckets);
        let data_key =
            wanted.map(|id| keyring.get(id).ok_or_else(|| BucketError::UnknownKey(id.clone()))).transpose()?;
        let form = (wanted.and_then(|id| row.number_of(id)), data_key.as_ref());
        let sizes: HashMap<Digest, u64> = needed.iter().map(|blob| (blob.digest, blob.size)).collect();
        let (mut listing, mut found, mut whole) = (self.bucket.list(None), Vec::new(), None);
        while let Some(ListedObject { key, size }) = listing.try_next().await? {
            if key.id.index() > MAX_INDEX {
                continue;
            }
            offline.end.index = offline.end.index.max(key.id.index());
            if !key.is_table && sizes.get(&key.digest) == Some(&size) {
                whole = Some((key.digest, key.id));
            }
            // A table follows its object. The latest object wins, because it may have replaced a damaged one.
            if whole == Some((key.digest, key.id)) && (key.is_table || size <= SINGLE_PUT_BYTES) {
                found.push(ObjectKey::blob(key.digest, key.id));
            }
        }
        let listed: HashSet<_> = found.iter().map(|key| key.digest).collect();
        let checks = stream::iter(found).map(|key| self.readable(key)).buffered(CONCURRENT_WRITES);
        let found: HashMap<_, _> = checks.try_collect::<Vec<_>>().await?.into_iter().flatten().collect();
        needed.retain(|blob| !found.contains_key(&blob.digest));
        let (present, missing) = split_present(target, needed).await?;
        if let locked @ 1.. = missing.iter().filter(|digest| listed.contains(digest)).count() {
            let blobs = counted(locked as u64, "missing blob");
            eprintln!("portolan: the bucket has objects of {blobs}, but neither it nor the backup has their data keys");
        }
        let mut restored = RestoredBlobs { reused: found.len(), files: found.into_iter().collect(), bytes: 0, missing };
        let progress = progress_bar(present.iter().map(|blob| blob.size).sum());
        let (this, reader, index) = (&*self, &PatientReader::new(target), offline.end.index);
        let copies = present.into_iter().map(|blob| async move { (blob, this.copy(reader, blob, index, form).await) });
        let mut copies = stream::iter(copies).buffer_unordered(CONCURRENT_WRITES);
        while let Some((blob, id)) = copies.next().await {
            restored.add(blob, id?);
            progress.inc(blob.size);
        }
        progress.finish_and_clear();
        Ok(restored)
    }

    /// Returns an object unless its header names another key than those of the restored state. The number in the id
    /// proves nothing: after the backup, the old cluster and each restore give the same numbers to different keys.
    async fn readable(&self, key: ObjectKey) -> Result<Option<(Digest, FileId)>, BucketError> {
        let mut pauses = RETRY_PAUSES_S.into_iter();
        while key.id.key_number().is_some()
            && let Some(error) = self.bucket.read(key, 0..0).await.err()
        {
            if error.is_not_found() || matches!(error, BucketError::UnknownKey(_) | BucketError::Damaged(_)) {
                return Ok(None);
            }
            tokio::time::sleep(Duration::from_secs(pauses.next().ok_or(error)?)).await;
        }
        Ok(Some((key.digest, key.id)))
    }

    /// Returns the id of the new object; `None` if the blob is damaged in the backup.
    async fn copy(
        &self,
        reader: &PatientReader<'_>,
        blob: StoredBlob,
        index: u64,
        (key_number, data_key): (Option<usize>, Option<&DataKey>),
    ) -> Result<Option<FileId>, BackupError> {
        let (path, mut pauses) = (&blob_path(&blob.digest), RETRY_PAUSES_S.into_iter());
        loop {
            let content =
                stream::try_unfold((0, Hasher::new(blob.digest.algorithm())), |(offset, mut hasher)| async move {
                    if offset == blob.size {
                        return (hasher.finish() == blob.digest)
                            .then_some(None)
                            .ok_or(io::Error::from(ErrorKind::InvalidData));
                    }
                    let end = blob.size.min(offset + PART_BYTES);
                    let piece = reader
                        .read(path, offset..end)
                        .await
                        .map_err(io::Error::other)?
                        .ok_or(ErrorKind::InvalidData)?;
                    hasher.update(&piece);
                    Ok(Some((piece, (end, hasher))))
                });
            let id = FileId::of_object(index, rand::random()).with_key_number(key_number);
            match self.bucket.put(ObjectKey::blob(blob.digest, id), blob.size, content.boxed(), data_key).await {
                Ok(()) => return Ok(Some(id)),
                Err(BucketError::Source(error)) => return error.downcast::<BackupError>().map_or(Ok(None), Err),
                Err(error) => tokio::time::sleep(Duration::from_secs(pauses.next().ok_or(error)?)).await,
            }
        }
    }

    /// Returns the store and its rows. The credentials get a new data key, because the backup may have none.
    pub(super) fn rows(
        &self,
        offline: &mut OfflineState<'_>,
        keyring: &Keyring,
    ) -> Result<(StoreId, Writes), BackupError> {
        let mut rows = Vec::new();
        if let Some(credentials) = &self.credentials {
            let (key, name) = (activate_new_key(offline, keyring)?, credentials_name(&self.row.region, &self.row.url));
            rows.push(RowWrite::Put(
                Family::Sys,
                sealed_key(&name),
                encode(&key.encrypt(&name, credentials.as_bytes())),
            ));
        }
        let now_ms = offline.end.at_ms.max(now_ms());
        let index = offline.end.index + 1;
        let store = StoreId::of_bucket(index);
        let row = BucketRow { revision: index, moving_since: (index, now_ms), up_since: index, ..self.row.clone() };
        let details = BucketDetailsRow {
            options: self.options.clone(),
            floor: index,
            keeps_orphans_until_ms: if self.takes_over { now_ms + KEEP_ORPHANS_MS } else { 0 },
            ..BucketDetailsRow::default()
        };
        rows.push(RowWrite::Put(Family::Stores, key::store(store), encode(&StoreRow::Bucket(Box::new(row)))));
        rows.push(RowWrite::Put(Family::Sys, details_key(store), encode(&details)));
        Ok((store, Writes { rows, ..Writes::default() }))
    }

    /// Gives the prefix to the new cluster, unless another restore has finished first. Returns the URL.
    pub(super) async fn finish(self, cluster_id: &str) -> Result<String, BackupError> {
        if self.bucket.marker().await?.as_ref() != Some(&self.claim) {
            let reason =
                "its marker has changed during the restore; stop the other command or the old nodes, and try again";
            return Err(BackupError::BucketRefused(self.row.url, reason.to_owned()));
        }
        self.bucket.write_marker(&BucketMarker { cluster_id: cluster_id.to_owned(), ..self.claim }).await?;
        Ok(self.row.url)
    }
}
