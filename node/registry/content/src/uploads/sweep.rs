//! Upload sessions on disk: resumed after a restart, removed when they expire.

use super::local::LocalUploads;
use super::mirror_sender::MIRROR_TTL;
use super::session::{SessionFile, SessionMetadata, UploadId, UploadSession};
use futures::StreamExt;
use futures::stream;
use portolan_registry_base::config::{UploadSettings, ms};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::blocking;
use portolan_store::PartInfo;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use ulid::Ulid;

/// Number of sessions that are synced at the same time when the node stops. Concurrent syncs share flushes of the disk.
const CONCURRENT_SYNCS: usize = 64;

/// Time without a request after which an outdated upload is converted. An active one is converted when it is a blob.
const CONVERTED_AFTER: Duration = Duration::from_secs(2);

pub(crate) struct SessionSweep {
    uploads: Arc<LocalUploads>,
    session_ttl: Duration,
    interval: Duration,
}

impl SessionSweep {
    pub(crate) const fn new(uploads: Arc<LocalUploads>, settings: &UploadSettings) -> Self {
        let (session_ttl, interval) = (ms(settings.session_ttl_ms), ms(settings.sweep_interval_ms));
        Self { uploads, session_ttl, interval }
    }

    /// Resumes the upload sessions that an earlier start left on disk, the latest first. Removes the parts that it
    /// cannot resume: no request could use them, and they would fill the disk.
    pub(crate) fn resume_all(&self) {
        let mut parts = match self.uploads.files.parts().list() {
            Ok(parts) => parts,
            Err(error) => {
                tracing::error!(%error, "cannot list the upload sessions on disk");
                return;
            }
        };
        parts.sort_by_key(|part| std::cmp::Reverse(part.modified));
        let mut resumed = 0_usize;
        for part in parts {
            match self.resume(&part) {
                Ok(()) => resumed += 1,
                Err(reason) => {
                    tracing::warn!(part = part.id, bytes = part.bytes, reason, "removing an upload session");
                    if let Err(error) = self.uploads.files.parts().remove(&part.id) {
                        tracing::error!(part = part.id, %error, "cannot remove an upload session");
                    }
                }
            }
        }
        if resumed > 0 {
            tracing::info!(sessions = resumed, "resumed the upload sessions on disk");
        }
    }

    /// Resumes a part as a session. The error is the reason why that is impossible.
    fn resume(&self, part: &PartInfo) -> Result<(), &'static str> {
        let age = part.modified.elapsed().unwrap_or_default();
        let session = self.session_of(part, age).ok_or("its id or its metadata is invalid")?;
        if session.is_mirror {
            return Err("it is a mirror, which its owner has given up");
        }
        if age >= self.session_ttl {
            return Err("it has expired");
        }
        let slot = self.uploads.sessions.reserve().map_err(|_| "the limit uploads.sessions is reached")?;
        slot.fill(session);
        Ok(())
    }

    fn session_of(&self, part: &PartInfo, age: Duration) -> Option<UploadSession> {
        let session = Ulid::from_string(&part.id).ok()?;
        let metadata: SessionMetadata = serde_json::from_slice(&part.note).ok()?;
        let touched = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
        let id = UploadId { node: self.uploads.node, session };
        let mut session = UploadSession::new(id, metadata.repo, SessionFile::Closed, part.bytes, touched);
        session.is_mirror = metadata.is_mirror;
        Some(session)
    }

    /// Sweeps immediately and then at each interval, until the node stops. Then syncs all sessions, so that they also
    /// survive a restart of the machine.
    pub(crate) async fn run_until(&self, stop: &CancellationToken) {
        let mut ticks = interval(self.interval.max(ms(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let parts = self.uploads.files.parts();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                _ = ticks.tick() => self.sweep().await,
                () = parts.conversion_requested() => self.convert_outdated(stop).await,
            }
        }
        stream::iter(self.uploads.sessions.all())
            .for_each_concurrent(CONCURRENT_SYNCS, |session| async move {
                close(&session, &mut session.wait_for_lock().await).await;
            })
            .await;
    }

    /// Encrypts or decrypts the idle uploads that began before a change of the encryption settings.
    async fn convert_outdated(&self, stop: &CancellationToken) {
        let parts = self.uploads.files.parts();
        // The conversion of the disk reports this error.
        let outdated = blocking(move || parts.outdated()).await.unwrap_or_default();
        for session in self.uploads.sessions.all().into_iter().take_while(|_| !stop.is_cancelled()) {
            let (parts, id) = (self.uploads.files.parts(), session.part_id());
            if outdated.contains_key(&id)
                && session.touched().elapsed() >= CONVERTED_AFTER
                && let Some(mut slot) = session.try_lock()
            {
                close(&session, &mut slot).await;
                let (held, stop) = (Arc::clone(&session), stop.clone());
                let proceed = move || !held.is_awaited() && !stop.is_cancelled();
                if let Err(error) = blocking(move || parts.convert(&id, proceed)).await {
                    tracing::warn!(session = %session.id, %error, "cannot convert an idle upload; the node retries");
                }
            }
        }
    }

    /// Removes the sessions that were idle for `uploads.session_ttl_ms`, and closes the files of those that were idle
    /// since the last sweep.
    async fn sweep(&self) {
        for session in self.uploads.sessions.all() {
            let idle = session.touched().elapsed();
            if let Some(mirrors) = session.mirrors.get() {
                mirrors.release_file();
            }
            if idle < self.session_ttl && !(session.is_mirror && idle >= MIRROR_TTL) {
                if idle >= self.interval
                    && let Some(mut slot) = session.try_lock()
                {
                    close(&session, &mut slot).await;
                }
                continue;
            }
            let Some(mut slot) = session.try_lock() else { continue };
            match std::mem::replace(&mut *slot, SessionFile::Ended) {
                SessionFile::Sealed(sealed) if matches!(self.uploads.files.has(&sealed.stored).await, Ok(false)) => {
                    self.uploads.sessions.remove(session.id);
                }
                // The blob may have been committed. The session keeps the file until a retry returns the outcome.
                SessionFile::Sealed(sealed) => match self.uploads.commits.commit(&session.repo, &sealed.stored).await {
                    Err(error @ (RegistryError::NoQuorum | RegistryError::Stopping)) => {
                        tracing::warn!(session = %session.id, digest = %sealed.stored.digest, %error,
                            "cannot commit an uploaded blob yet; the node will retry");
                        *slot = SessionFile::Sealed(sealed);
                    }
                    Ok(()) | Err(_) => self.uploads.sessions.remove(session.id),
                },
                open @ (SessionFile::Open(_) | SessionFile::Closed) => {
                    drop(open);
                    match self.uploads.files.remove(&session).await {
                        Ok(()) => {
                            tracing::info!(session = %session.id, repo = %session.repo, "upload session expired");
                            self.uploads.sessions.remove(session.id);
                        }
                        Err(error) => {
                            tracing::error!(session = %session.id, %error, "cannot remove an expired upload session");
                            *slot = SessionFile::Closed;
                        }
                    }
                }
                SessionFile::Ended => self.uploads.sessions.remove(session.id),
            }
        }
    }
}

/// Syncs and closes the file of a session, if it is open.
async fn close(session: &UploadSession, slot: &mut OwnedMutexGuard<SessionFile>) {
    match std::mem::replace(&mut **slot, SessionFile::Closed) {
        SessionFile::Open(part) => {
            // The part can be opened again, even if the sync fails.
            if let Err(error) = part.sync_async().await {
                tracing::warn!(session = %session.id, %error, "cannot sync an idle upload to disk");
            }
        }
        other @ (SessionFile::Closed | SessionFile::Sealed(_) | SessionFile::Ended) => **slot = other,
    }
}
