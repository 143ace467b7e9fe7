//! The scrub finds damaged copies: the node hashes its copies one after the other, at a limited rate.
//!
//! Reads find damage only in blobs that clients request. The last intact copy of another blob could get lost before
//! anybody notices that the others are damaged. The check passes all recorded copies in the order of their digests,
//! again and again, and continues after a restart. A damaged copy goes the same way as one that a read has found: the
//! node verifies it again, moves it to quarantine and drops its location. So the worker fetches the blob from another
//! node.
//!
//! A client can request a pass. The request is a row, so every node notices it, also one that was down.

use crate::config::ReplicationConfig;
use crate::disk::local::LocalFiles;
use crate::disk::parts::blocking;
use crate::telemetry;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::query::{self, StoredCopy};
use portolan_meta::recovery::scrub_request;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, Hasher};
use portolan_store::{Blobs, ScrubProgress, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// Number of copies that are read from the state at a time.
const PAGE: usize = 256;
/// The same while they are only counted.
const COUNTED_PAGE: usize = 10_000;
/// Number of bytes that are read and hashed at a time.
const PIECE_BYTES: usize = 1 << 20;
/// Number of bytes that each copy counts at least, because a disk also needs time to find a file.
pub(crate) const MIN_COPY_BYTES: u64 = 64 << 10;
/// Ratio of the rate of a requested pass to that of the others.
const REQUESTED_FACTOR: u64 = 4;
/// Interval at which the worker looks for requests and for the begin of the next pass.
const POLL: Duration = Duration::from_secs(1);
/// Interval at which the progress is stored.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which a damaged copy is reported until it is removed, and the time limit for that.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause after a read error, so that a failing disk does not fill the log.
const ERROR_PAUSE: Duration = Duration::from_secs(10);

/// The background task that checks the copies on this node.
pub(crate) struct ScrubWorker {
    store: StoreId,
    bytes_per_second: u64,
    interval_ms: u64,
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    local: Arc<LocalFiles>,
    progress: Mutex<ScrubProgress>,
}

/// What the worker does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScrubStep {
    Wait,
    /// Continues the latest pass.
    Continue,
    /// Begins another pass.
    Begin,
}

impl ScrubWorker {
    pub(crate) fn new(
        config: &ReplicationConfig,
        store: StoreId,
        (blobs, consensus): (&Arc<Blobs>, &Arc<Consensus>),
        local: &Arc<LocalFiles>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store,
            bytes_per_second: config.scrub_bytes_per_second,
            interval_ms: config.scrub_interval_ms,
            blobs: Arc::clone(blobs),
            consensus: Arc::clone(consensus),
            local: Arc::clone(local),
            progress: Mutex::default(),
        })
    }

    pub(crate) fn progress(&self) -> ScrubProgress {
        self.progress.lock().clone()
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let blobs = Arc::clone(&self.blobs);
        match blocking(move || blobs.scrub_progress()).await {
            Ok(progress) => *self.progress.lock() = progress,
            Err(error) => warn!(%error, "cannot read the progress of the scrub; it begins again"),
        }
        if stop.run_until_cancelled(self.work()).await.is_none() {
            self.save().await;
        }
    }

    async fn work(&self) {
        loop {
            match self.next_step() {
                Ok((ScrubStep::Wait, _)) => sleep(POLL).await,
                Ok((ScrubStep::Continue, _)) => self.pass().await,
                Ok((ScrubStep::Begin, request_ms)) => self.begin(request_ms).await,
                Err(error) => {
                    error!(%error, "cannot read whether a scrub is due");
                    sleep(ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Returns the next step, and the time of the latest request.
    fn next_step(&self) -> Result<(ScrubStep, u64), ViewError> {
        let (now_ms, mine) = (self.consensus.time().at_ms, self.consensus.incarnation());
        let (is_known, request_ms) = self.consensus.local().read(|view| {
            // Until this node has applied the record of its own start, its state may have copies that it has deleted.
            let is_known = query::node(view, self.consensus.node())?.is_some_and(|row| row.incarnation >= mine);
            Ok::<_, ViewError>((is_known, scrub_request(view)?.map_or(0, |row| row.requested_ms)))
        })?;
        let progress = self.progress.lock();
        self.publish_age(&progress, now_ms);
        let step = next_step(&progress, (now_ms, request_ms), (self.bytes_per_second, self.interval_ms));
        Ok((if is_known { step } else { ScrubStep::Wait }, request_ms))
    }

    fn publish_age(&self, progress: &ScrubProgress, now_ms: u64) {
        let since_ms = if progress.finished_ms > 0 { progress.finished_ms } else { progress.started_ms };
        let is_counted = self.bytes_per_second > 0 && since_ms > 0;
        telemetry::scrub_age(if is_counted { now_ms.saturating_sub(since_ms) } else { 0 });
    }

    async fn begin(&self, request_ms: u64) {
        let Some(copies) = self.count_copies().await else { return sleep(ERROR_PAUSE).await };
        let now_ms = self.consensus.time().at_ms;
        {
            let mut progress = self.progress.lock();
            *progress = ScrubProgress {
                is_running: true,
                started_ms: now_ms.max(request_ms),
                request_ms,
                copies,
                finished_ms: progress.finished_ms,
                served_ms: progress.served_ms,
                ..ScrubProgress::default()
            };
        }
        self.save().await;
    }

    /// Checks copies until none is left, or until a client requests another pass.
    async fn pass(&self) {
        let mut progress = self.progress();
        let mut pace = ScrubPace::new(rate(&progress, self.bytes_per_second));
        // Only the digest is stored, and no file id is higher.
        let mut after = progress.after.take().map(|digest| (digest, FileId(u128::MAX)));
        let mut saved_at = Instant::now();
        loop {
            let Some(copies) = self.read_copies(after, PAGE).await else { return sleep(ERROR_PAUSE).await };
            for copy in &copies {
                if !self.check(copy, &mut pace).await {
                    return;
                }
                if saved_at.elapsed() >= SAVE_INTERVAL {
                    self.save().await;
                    saved_at = Instant::now();
                }
            }
            after = copies.last().filter(|_| copies.len() == PAGE).map(|last| (last.digest, last.file));
            if after.is_none() {
                return self.finish().await;
            }
        }
    }

    async fn finish(&self) {
        let now_ms = self.consensus.time().at_ms;
        let ScrubProgress { checked, checked_bytes, damaged, .. } = {
            let mut progress = self.progress.lock();
            progress.is_running = false;
            progress.finished_ms = now_ms.max(progress.started_ms);
            progress.served_ms = progress.request_ms;
            progress.clone()
        };
        info!(copies = checked, bytes = checked_bytes, damaged, "the scrub has checked all blobs of this node");
        self.save().await;
    }

    /// Checks a copy. Returns false if a client has requested another pass.
    async fn check(&self, copy: &StoredCopy, pace: &mut ScrubPace) -> bool {
        let digest = copy.digest;
        let error = match self.hash(copy, pace).await {
            Ok(Some(bytes)) => {
                self.count(copy, bytes, false);
                return true;
            }
            Ok(None) => return false,
            Err(error) => error,
        };
        if !self.is_recorded(copy) {
            // The node has dropped the copy meanwhile.
            return true;
        }
        if self.proves_damage(&error).await {
            warn!(%digest, %error, "the scrub found a damaged copy");
            self.report(copy).await;
        } else {
            // The copy stays, because the disk may return it again. But nobody can rely on it meanwhile.
            error!(%digest, %error, "cannot read a copy; check the disk. The next scrub tries again");
            sleep(ERROR_PAUSE).await;
        }
        self.count(copy, 0, true);
        true
    }

    /// Counts a copy; `is_damaged` also stands for a missing or unreadable one.
    fn count(&self, copy: &StoredCopy, bytes: u64, is_damaged: bool) {
        telemetry::scrubbed(1, bytes, u64::from(is_damaged));
        let mut progress = self.progress.lock();
        progress.after = Some(copy.digest);
        progress.checked += 1;
        progress.checked_bytes += bytes;
        progress.damaged += u64::from(is_damaged);
        self.publish_age(&progress, self.consensus.time().at_ms);
    }

    /// Hashes a copy, and returns its length in bytes; `None` if a client has requested another pass.
    async fn hash(&self, copy: &StoredCopy, pace: &mut ScrubPace) -> Result<Option<u64>, StoreError> {
        let StoredCopy { digest, file, .. } = *copy;
        let blobs = Arc::clone(&self.blobs);
        let reader = blocking(move || blobs.reader(&digest, file)).await?;
        let (mut hasher, mut length) = (Hasher::new(digest.algorithm()), 0_u64);
        while length < reader.size() {
            let source = reader.clone();
            let hashed = blocking(move || {
                let piece = source.read_at(length, PIECE_BYTES)?;
                hasher.update(&piece);
                Ok((hasher, piece.len() as u64))
            });
            let (next, piece_bytes) = hashed.await?;
            (hasher, length) = (next, length + piece_bytes);
            sleep_until(pace.count(piece_bytes, Instant::now())).await;
            if self.has_new_request() {
                return Ok(None);
            }
        }
        sleep_until(pace.count(MIN_COPY_BYTES.saturating_sub(length), Instant::now())).await;
        let found = hasher.finish();
        if found == digest {
            return Ok(Some(length));
        }
        Err(StoreError::Corrupt { what: format!("the copy of {digest}"), reason: format!("its digest is {found}") })
    }

    /// Whether an error means that the copy is missing or has wrong bytes. A folder that cannot be read proves nothing:
    /// its disk may not be mounted.
    async fn proves_damage(&self, error: &StoreError) -> bool {
        match error {
            StoreError::Corrupt { .. } => true,
            StoreError::NotFound { .. } => {
                let blobs = Arc::clone(&self.blobs);
                blocking(move || blobs.check_readable()).await.is_ok()
            }
            _ => false,
        }
    }

    /// Reports a damaged copy until the node has removed it from service. The node accepts a limited number of reports
    /// at a time, and finds a copy intact if the error was in the memory.
    async fn report(&self, copy: &StoredCopy) {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while self.is_recorded(copy) && Instant::now() < deadline {
            self.local.accuse(copy.digest, copy.file);
            sleep(REPORT_INTERVAL).await;
        }
    }

    fn is_recorded(&self, copy: &StoredCopy) -> bool {
        let recorded = self.consensus.local().read(|view| query::copy_in(view, &copy.digest, self.store));
        !recorded.is_ok_and(|recorded| recorded != Some(copy.file))
    }

    fn has_new_request(&self) -> bool {
        let request = self.consensus.local().read(scrub_request).ok().flatten();
        request.is_some_and(|row| row.requested_ms > self.progress.lock().request_ms)
    }

    async fn count_copies(&self) -> Option<u64> {
        let (mut count, mut after) = (0, None);
        loop {
            let copies = self.read_copies(after, COUNTED_PAGE).await?;
            count += copies.len() as u64;
            after = copies.last().filter(|_| copies.len() == COUNTED_PAGE).map(|last| (last.digest, last.file));
            if after.is_none() {
                return Some(count);
            }
        }
    }

    /// Reads the next recorded copies on this node; `None` if that is not possible now.
    async fn read_copies(&self, after: Option<(Digest, FileId)>, limit: usize) -> Option<Vec<StoredCopy>> {
        let (state, store) = (self.consensus.local(), self.store);
        let read = blocking(move || {
            let after = after.as_ref().map(|(digest, file)| (digest, *file));
            Ok(state.read(|view| query::copies_in(view, store, after, limit)))
        });
        let copies = match read.await {
            Ok(copies) => copies.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        copies.inspect_err(|error| error!(%error, "cannot read the copies of this node")).ok()
    }

    async fn save(&self) {
        let (blobs, progress) = (Arc::clone(&self.blobs), self.progress());
        if let Err(error) = blocking(move || blobs.save_scrub_progress(&progress)).await {
            warn!(%error, "cannot store the progress of the scrub");
        }
    }
}

/// Decides by the cluster's clock whether a pass is due. A request comes first. At a rate of 0, only requests begin a
/// pass.
fn next_step(
    progress: &ScrubProgress,
    (now_ms, request_ms): (u64, u64),
    (bytes_per_second, interval_ms): (u64, u64),
) -> ScrubStep {
    // The difference in both directions, because a clock that was ahead must not postpone the next pass for years.
    let is_due = bytes_per_second > 0 && now_ms.abs_diff(progress.started_ms) >= interval_ms;
    if request_ms > progress.request_ms || (is_due && !progress.is_running) {
        ScrubStep::Begin
    } else if progress.is_running && rate(progress, bytes_per_second) > 0 {
        ScrubStep::Continue
    } else {
        ScrubStep::Wait
    }
}

/// Returns the rate of the latest pass in bytes per second. One that a client has requested is faster.
pub(crate) fn rate(progress: &ScrubProgress, bytes_per_second: u64) -> u64 {
    if progress.request_ms <= progress.served_ms {
        return bytes_per_second;
    }
    requested_rate(bytes_per_second)
}

pub(crate) fn requested_rate(bytes_per_second: u64) -> u64 {
    let normal =
        if bytes_per_second > 0 { bytes_per_second } else { ReplicationConfig::default().scrub_bytes_per_second };
    normal.saturating_mul(REQUESTED_FACTOR)
}

/// Keeps the mean rate of reads within a limit.
pub(crate) struct ScrubPace {
    bytes_per_second: u64,
    free_at: Instant,
}

impl ScrubPace {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, free_at: Instant::now() }
    }

    /// Counts bytes that were read, and returns the time at which the next read may begin. After slow reads, the next
    /// ones are not faster.
    pub(crate) fn count(&mut self, bytes: u64, now: Instant) -> Instant {
        let took = Duration::from_micros(bytes.saturating_mul(1_000_000) / self.bytes_per_second.max(1));
        self.free_at = (self.free_at + took).max(now);
        self.free_at
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, ScrubPace, ScrubProgress, ScrubStep, next_step, rate};

    const INTERVAL: u64 = 1_000;

    #[test]
    fn a_pass_begins_at_an_interval_or_by_a_request() {
        use ScrubStep::{Begin, Continue, Wait};
        let new = ScrubProgress::default();
        let complete =
            ScrubProgress { started_ms: 5_000, finished_ms: 5_100, request_ms: 40, served_ms: 40, ..new.clone() };
        let running = ScrubProgress { is_running: true, ..complete.clone() };
        let requested = ScrubProgress { request_ms: 50, ..running.clone() };
        for (name, progress, now_ms, request_ms, bytes_per_second, expected) in [
            ("the first one", &new, 5_000, 0, 10, Begin),
            ("off", &new, 5_000, 0, 0, Wait),
            ("off, requested", &new, 5_000, 1, 0, Begin),
            ("too early", &complete, 5_999, 40, 10, Wait),
            ("due", &complete, 6_000, 40, 10, Begin),
            ("the clock was ahead", &complete, 4_000, 40, 10, Begin),
            ("requested", &complete, 5_200, 41, 10, Begin),
            ("interrupted", &running, 5_200, 40, 10, Continue),
            ("long", &running, 9_000, 40, 10, Continue),
            ("interrupted, then off", &running, 5_200, 40, 0, Wait),
            ("requested in between", &running, 5_200, 41, 10, Begin),
            ("interrupted, requested", &requested, 5_200, 50, 0, Continue),
        ] {
            assert_eq!(next_step(progress, (now_ms, request_ms), (bytes_per_second, INTERVAL)), expected, "{name}");
        }
        assert_eq!((rate(&running, 10), rate(&requested, 10)), (10, 40));
        assert!(rate(&requested, 0) > 0);
    }

    #[test]
    fn slow_reads_are_not_followed_by_a_burst() {
        let mut pace = ScrubPace::new(1_000);
        let start = pace.free_at;
        assert_eq!(pace.count(500, start), start + Duration::from_millis(500));
        assert_eq!(pace.count(500, start), start + Duration::from_secs(1));
        let late: Instant = start + Duration::from_secs(60);
        assert_eq!(pace.count(500, late), late);
        assert_eq!(pace.count(500, late), late + Duration::from_millis(500));
    }
}
