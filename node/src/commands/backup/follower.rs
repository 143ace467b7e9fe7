//! Stores the log between two backups, so that every moment can be restored.

use super::archive::{ArchiveWriter, write_archive};
use super::copier::{BlobCopy, WantedBlob};
use super::error::BackupError;
use super::session::BackupSession;
use bytes::Bytes;
use indicatif::ProgressBar;
use portolan_backup::{FORMAT, LogRecord, StoredBlob, log_path, mark_log_end};
use portolan_cli::client::ClientError;
use portolan_meta::codec::decode_proposal;
use portolan_meta::command::Command;
use portolan_meta::row::{Child, ChildKind};
use portolan_meta_archive::{ArchiveDecoder, ArchiveFrame};
use portolan_oci::{Digest, RepoName};
use portolan_process::error::chain;
use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;
use tokio::time::sleep;

/// Size of the entries in one file.
const FILE_BYTES: usize = 32 << 20;
/// Longest pause after failures.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// A position in the log of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogMoment {
    pub(super) epoch: u64,
    pub(super) index: u64,
    /// Time of the entry by the cluster's clock.
    pub(super) at_ms: u64,
}

/// Stores the new log entries at an interval.
pub(super) struct LogFollower {
    /// `None`: no entries are stored.
    interval: Option<Duration>,
    /// The end of the stored entries; `None` before the first backup, and if a new one is necessary.
    end: Option<LogMoment>,
}

impl LogFollower {
    pub(super) const fn new(interval: Option<Duration>) -> Self {
        Self { interval, end: None }
    }

    /// Begins after a state that the target has, unless the stored entries continue.
    pub(super) fn begin(&mut self, state: LogMoment) {
        if self.end.is_none_or(|end| end.epoch != state.epoch) {
            self.end = Some(state);
        }
    }

    /// Stores entries until the node no longer has the next ones, or a recovery has replaced them. A new backup is
    /// necessary then. May be dropped at any time.
    pub(super) async fn run(&mut self, session: &BackupSession) {
        let (Some(interval), Some(mut end)) = (self.interval, self.end) else { return pending().await };
        let mut pause = interval;
        loop {
            sleep(pause).await;
            let stored = store_entries(session, &mut end).await;
            self.end = Some(end);
            match stored {
                Ok(true) => pause = interval,
                Ok(false) => {
                    self.end = None;
                    return;
                }
                Err(BackupError::Interrupted) => return pending().await,
                Err(error) => {
                    eprintln!("portolan: cannot store the newest changes: {}", chain(&error));
                    pause = (pause * 2).min(MAX_PAUSE);
                }
            }
        }
    }
}

/// Stores all entries after `end`, and moves it. Returns `false` if the node does not have the next ones.
async fn store_entries(session: &BackupSession, end: &mut LogMoment) -> Result<bool, BackupError> {
    if session.client.cluster().await?.data.epoch != end.epoch {
        return Ok(false);
    }
    let mut body = match session.client.download(&session.export_path(Some(end.index)), 0).await {
        Err(ClientError::Refused { status: 400, .. }) => return Ok(false),
        body => body?,
    };
    let (mut decoder, mut file) = (ArchiveDecoder::default(), LogEntries::new(*end));
    loop {
        while let Some(frame) = decoder.next_frame()? {
            match frame {
                ArchiveFrame::Entry { index, proposal } => file.add(index, proposal)?,
                ArchiveFrame::Row { .. } => {}
                ArchiveFrame::End { index } => {
                    // Without a change, the next file begins at the same entry.
                    if !file.encoded.is_empty() {
                        file.end.index = index;
                        *end = file.store(session).await?;
                    }
                    return Ok(true);
                }
            }
            if file.encoded.len() >= FILE_BYTES {
                *end = file.store(session).await?;
                file = LogEntries::new(*end);
            }
        }
        let piece = body.next().await.ok_or(BackupError::Truncated)?;
        decoder.push(&piece.map_err(|error| session.client.connection_error(error))?);
    }
}

/// The entries of one file.
struct LogEntries {
    after: u64,
    end: LogMoment,
    encoded: Vec<u8>,
    /// The blobs that the entries refer to, and a repository of each.
    blobs: BTreeMap<Digest, WantedBlob>,
    changes_keys: bool,
}

impl LogEntries {
    const fn new(after: LogMoment) -> Self {
        Self { after: after.index, end: after, encoded: Vec::new(), blobs: BTreeMap::new(), changes_keys: false }
    }

    fn add(&mut self, index: u64, proposal: Bytes) -> Result<(), BackupError> {
        let decoded = decode_proposal(&proposal)?;
        self.changes_keys |= matches!(decoded.command, Command::Keyring(_));
        if let Some((repo, blobs)) = referenced_blobs(&decoded.command) {
            for StoredBlob { digest, size } in blobs {
                let wanted = self.blobs.entry(digest).or_insert_with(|| WantedBlob { digest, size, repos: Vec::new() });
                if !wanted.repos.contains(repo) {
                    wanted.repos.push(repo.clone());
                }
            }
        }
        (self.end.index, self.end.at_ms) = (index, self.end.at_ms.max(decoded.at_ms));
        ArchiveFrame::Entry { index, proposal }.encode(&mut self.encoded);
        Ok(())
    }

    /// Stores the blobs, the entries and their description, in this order. Returns the new end.
    async fn store(mut self, session: &BackupSession) -> Result<LogMoment, BackupError> {
        if self.changes_keys {
            session.keys.reload().await;
            session.keys.store(&session.client, &session.target).await?;
        }
        let digests: Vec<Digest> = self.blobs.keys().copied().collect();
        let is_wanted = |blob: &WantedBlob| !session.is_metadata_only && session.present_size(&blob.digest).is_none();
        let missing = self.blobs.into_values().filter(is_wanted);
        let copies = session.copy_all(missing, &ProgressBar::hidden()).await?;
        let unreachable = copies.iter().filter(|(_, copy)| *copy == BlobCopy::Unreachable).count();
        if unreachable > 0 {
            eprintln!("portolan: {unreachable} new blobs cannot be read now; the next backup tries them again");
        }
        ArchiveFrame::End { index: self.end.index }.encode(&mut self.encoded);
        let path = log_path(self.after, self.end.index);
        let encoded = &self.encoded;
        let written = write_archive(&session.target, format!("{path}.gz"), async |archive: &mut ArchiveWriter| {
            archive.write(encoded).await
        });
        let (entries, ()) = written.await?;
        let stored = |digest: Digest| Some(StoredBlob { digest, size: session.present_size(&digest)? });
        let record = LogRecord {
            format: FORMAT,
            epoch: self.end.epoch,
            after: self.after,
            until: self.end.index,
            at_ms: self.end.at_ms,
            entries,
            blobs: digests.into_iter().filter_map(stored).collect(),
        };
        session.target.write_record(&format!("{path}.json"), &record).await?;
        mark_log_end(&session.target, Some(&record)).await?;
        Ok(self.end)
    }
}

/// The blobs that a command makes visible in a repository. The size is 0 if the command does not have it.
fn referenced_blobs(command: &Command) -> Option<(&RepoName, Vec<StoredBlob>)> {
    let listed = |children: &[Child]| {
        let blobs = children.iter().filter(|child| child.kind == ChildKind::Blob);
        blobs.map(|child| StoredBlob { digest: child.digest, size: child.size }).collect()
    };
    match command {
        Command::CommitBlob { repo, digest, size, .. } => {
            Some((repo, vec![StoredBlob { digest: *digest, size: *size }]))
        }
        Command::MountBlob { repo, digest, .. } => Some((repo, vec![StoredBlob { digest: *digest, size: 0 }])),
        Command::PutManifest(put) => Some((&put.repo, listed(&put.children))),
        Command::PutManifestChildren { repo, children, .. } => Some((repo, listed(children))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupSession, Command, Digest, LogEntries, LogMoment};
    use crate::commands::backup::keys::BackupKeys;
    use portolan_backup::BackupTarget;
    use portolan_cli::client::NodeClient;
    use portolan_cli::fake_node::{error_body, serve};
    use portolan_meta::codec::encode_proposal;
    use portolan_meta::command::{Proposal, ProposalKey};
    use portolan_meta::id::{FileId, NodeId, StoreId};
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn the_log_is_stored_with_the_blobs_of_its_entries_unless_they_are_left_out() {
        let digest = Digest::sha256_of(b"layer");
        let address = serve(move |request| match request.line.as_str() {
            "GET /api/v1/cluster" => (200, r#"{"cluster_id":"c","epoch":0,"term":1,"leader":1,"nodes":[]}"#.to_owned()),
            line if line == format!("GET /v2/app/blobs/{digest}?redirect=false") => (200, "layer".to_owned()),
            _ => (404, error_body("BLOB_UNKNOWN", "unknown")),
        });
        let (repo, store, file) = ("app".parse().unwrap(), StoreId(1), FileId(1));
        let command = Command::CommitBlob { repo, digest, size: 5, store, file, pin_ms: 1, sums: None };
        let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: 1, settled_below: 0 };
        let proposal = encode_proposal(&Proposal { key, at_ms: 7, command });
        for is_metadata_only in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
            let client = NodeClient::new(&address).unwrap();
            let opened = BackupSession::open(
                client,
                target.clone(),
                (is_metadata_only, BackupKeys::Omitted),
                CancellationToken::new(),
            )
            .await;
            let session = opened.unwrap();
            let mut entries = LogEntries::new(LogMoment { epoch: 0, index: 4, at_ms: 6 });
            entries.add(5, proposal.clone().into()).unwrap();
            assert_eq!(entries.store(&session).await.unwrap(), LogMoment { epoch: 0, index: 5, at_ms: 7 });
            assert_eq!(target.list("logs").await.unwrap().len(), 2);
            assert_eq!(target.list("blobs").await.unwrap().is_empty(), is_metadata_only);
        }
    }
}
