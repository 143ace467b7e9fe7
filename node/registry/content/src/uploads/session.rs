//! One upload session: its id, its bytes, and the exclusive right to write to it.

use super::mirrors::UploadMirrors;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use portolan_store::{Part, SealedFile};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use ulid::Ulid;

/// Id of an upload session, with the node that owns it: `<node>.<ulid>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UploadId {
    /// The owner.
    pub node: NodeId,
    /// Id of the session on its owner.
    pub session: Ulid,
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.session)
    }
}

/// The text is not an id of an upload session. Clients get the same response as for a session that is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid upload session id")]
pub struct InvalidUploadId;

impl FromStr for UploadId {
    type Err = InvalidUploadId;

    fn from_str(text: &str) -> Result<Self, InvalidUploadId> {
        let (node, session) = text.split_once('.').ok_or(InvalidUploadId)?;
        let id = Self {
            node: NodeId(node.parse().map_err(|_| InvalidUploadId)?),
            session: Ulid::from_string(session).map_err(|_| InvalidUploadId)?,
        };
        // Each id has one spelling: no leading zeros, plus signs or lower case.
        if id.to_string() == text { Ok(id) } else { Err(InvalidUploadId) }
    }
}

/// Progress of an upload session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadProgress {
    /// Id of the session.
    pub id: UploadId,
    /// Number of stored bytes.
    pub length: u64,
}

/// Metadata in the folder of a session, beside its bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionMetadata {
    pub(crate) repo: RepoName,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_mirror: bool,
}

/// The place of a session's bytes.
pub(crate) enum SessionFile {
    /// A closed part on disk.
    Closed,
    /// An open part.
    Open(Box<Part>),
    /// A blob file whose commit has no known outcome yet. The cluster may have recorded the file and given it up again,
    /// but this node deletes it only after the session has ended.
    Sealed(SealedFile),
    /// None: the session is finished, cancelled or expired.
    Ended,
}

impl SessionFile {
    /// The place of a part between two requests. A synced part is closed: a session may be idle for a day, and
    /// thousands of them must not hold as many open files. The next request usually follows soon. So a part that would
    /// have to be read again stays open, until the sweep closes it or the last request turns it into a blob.
    pub(crate) fn at_rest(part: Part) -> Self {
        if part.is_cheap_to_reopen() { Self::Closed } else { Self::Open(Box::new(part)) }
    }
}

pub(crate) struct UploadSession {
    pub(crate) id: UploadId,
    pub(crate) repo: RepoName,
    /// Whether the session copies an upload of another node.
    pub(crate) is_mirror: bool,
    /// Present once the upload of a client is large.
    pub(crate) mirrors: OnceLock<UploadMirrors>,
    slot: Arc<tokio::sync::Mutex<SessionFile>>,
    /// Cancelled when another request takes the session over.
    writer: Mutex<CancellationToken>,
    length: AtomicU64,
    touched: Mutex<Instant>,
}

/// The exclusive right to change a session. Its holder stops soon after `taken_over` is cancelled.
pub(crate) struct SessionLock {
    pub(crate) slot: OwnedMutexGuard<SessionFile>,
    pub(crate) taken_over: CancellationToken,
}

impl UploadSession {
    pub(crate) fn new(id: UploadId, repo: RepoName, slot: SessionFile, length: u64, touched: Instant) -> Self {
        Self {
            id,
            repo,
            is_mirror: false,
            mirrors: OnceLock::new(),
            slot: Arc::new(tokio::sync::Mutex::new(slot)),
            writer: Mutex::new(CancellationToken::new()),
            length: AtomicU64::new(length),
            touched: Mutex::new(touched),
        }
    }

    pub(crate) fn part_id(&self) -> String {
        self.id.session.to_string()
    }

    /// Stops the current writer, and waits until its bytes are stored. If several requests wait, the latest one wins,
    /// and the others fail with `Superseded`.
    pub(crate) async fn take_over(&self) -> Result<SessionLock, RegistryError> {
        let token = CancellationToken::new();
        let previous = std::mem::replace(&mut *self.writer.lock(), token.clone());
        previous.cancel();
        let slot = Arc::clone(&self.slot).lock_owned().await;
        if token.is_cancelled() {
            return Err(RegistryError::Superseded);
        }
        self.touch();
        Ok(SessionLock { slot, taken_over: token })
    }

    /// Stops the current writer when it is cancelled, but no later one.
    pub(crate) fn writer(&self) -> CancellationToken {
        self.writer.lock().clone()
    }

    /// Waits for the current writer without stopping it.
    pub(crate) async fn wait_for_lock(&self) -> OwnedMutexGuard<SessionFile> {
        Arc::clone(&self.slot).lock_owned().await
    }

    /// The slot, if no request holds it.
    pub(crate) fn try_lock(&self) -> Option<OwnedMutexGuard<SessionFile>> {
        Arc::clone(&self.slot).try_lock_owned().ok()
    }

    /// Whether a request waits for the slot, which the caller holds.
    pub(crate) fn is_awaited(&self) -> bool {
        // The session, the holder and each waiting request have a reference.
        Arc::strong_count(&self.slot) > 2
    }

    pub(crate) fn touch(&self) {
        *self.touched.lock() = Instant::now();
    }

    pub(crate) fn touched(&self) -> Instant {
        *self.touched.lock()
    }

    /// Number of bytes that are known to be in the file. A running writer may have written more.
    pub(crate) fn length(&self) -> u64 {
        self.length.load(Ordering::Relaxed)
    }

    pub(crate) fn set_length(&self, length: u64) {
        self.length.store(length, Ordering::Relaxed);
    }

    pub(crate) fn progress(&self) -> UploadProgress {
        UploadProgress { id: self.id, length: self.length() }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{SessionFile, UploadId, UploadSession};
    use portolan_meta::id::NodeId;
    use portolan_registry_base::error::RegistryError;
    use std::sync::Arc;
    use tokio::time::Instant;
    use ulid::Ulid;

    fn id() -> UploadId {
        UploadId { node: NodeId(3), session: Ulid::from_parts(1_700_000_000_000, 77) }
    }

    #[test]
    fn an_upload_id_contains_its_owner_and_has_one_spelling() {
        let text = id().to_string();
        assert_eq!(text.parse(), Ok(id()));
        for wrong in [
            String::new(),
            "3".into(),
            "3.".into(),
            text.to_lowercase(),
            format!("0{text}"),
            format!("+{text}"),
            format!("{text}0"),
            text.replace('.', "/"),
            "../../etc/passwd".into(),
        ] {
            assert!(wrong.parse::<UploadId>().is_err(), "{wrong:?}");
        }
    }

    #[tokio::test]
    async fn the_latest_writer_wins_and_the_first_is_cancelled() {
        let session = Arc::new(UploadSession::new(id(), "a/b".parse().unwrap(), SessionFile::Ended, 0, Instant::now()));
        let first = session.take_over().await.unwrap();
        let waiting = |session: &Arc<UploadSession>| {
            let session = Arc::clone(session);
            tokio::spawn(async move { session.take_over().await.map(|_| ()) })
        };
        let second = waiting(&session);
        first.taken_over.cancelled().await;
        let third = waiting(&session);
        // The third writer has to wait behind the second before the first one ends.
        while Arc::strong_count(&session) < 3 {
            tokio::task::yield_now().await;
        }
        tokio::task::yield_now().await;
        drop(first);
        assert!(matches!(second.await.unwrap(), Err(RegistryError::Superseded)));
        assert!(third.await.unwrap().is_ok());
    }
}
