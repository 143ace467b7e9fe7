//! Concurrency limits, and the refusal of oversized uploads by their headers.

use crate::errors::ApiError;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http::{HeaderMap, HeaderName};
use portolan_auth::Action;
use portolan_oci::ContentRange;
use portolan_registry::RegistryError;
use portolan_registry::config::LimitSettings;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Time for which a request waits for a slot. Common clients treat 429 as final, and slots soon become free.
const WAIT: Duration = Duration::from_secs(2);
/// Time for which a request with data for a running upload waits, because a refusal would discard the data before it.
/// Docker and containerd disconnect after 30 s without a response, and the wait for copies may take half of that.
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
const FEED_REQUESTS: usize = 256;

/// A slot of a concurrency limit. Dropping it releases the slot.
pub type ConcurrencySlot = OwnedSemaphorePermit;

/// Limit of the requests that wait for slots of any kind, and thereby of the resources that they hold.
#[derive(Clone)]
pub struct QueuedRequestLimit(Arc<Semaphore>);

impl QueuedRequestLimit {
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS))))
    }
}

/// The slots of one concurrency limit.
#[derive(Clone)]
pub struct ConcurrencyLimit {
    free: Arc<Semaphore>,
    what: &'static str,
    limit: usize,
    waiting: QueuedRequestLimit,
}

impl ConcurrencyLimit {
    pub fn new(what: &'static str, limit: usize, waiting: &QueuedRequestLimit) -> Self {
        let limit = limit.clamp(1, Semaphore::MAX_PERMITS);
        Self { free: Arc::new(Semaphore::new(limit)), what, limit, waiting: waiting.clone() }
    }

    /// Takes a slot. Fails if none becomes free in time, or if too many requests are already waiting.
    pub async fn take(&self) -> Result<ConcurrencySlot, ApiError> {
        self.take_within(WAIT).await
    }

    pub(crate) async fn take_within(&self, max_wait: Duration) -> Result<ConcurrencySlot, ApiError> {
        if let Ok(slot) = Arc::clone(&self.free).try_acquire_owned() {
            return Ok(slot);
        }
        let busy = || ApiError::Busy { what: self.what, limit: self.limit };
        let _waiting = self.waiting.0.try_acquire().map_err(|_| busy())?;
        let taken = timeout(max_wait, Arc::clone(&self.free).acquire_owned()).await;
        taken.ok().and_then(Result::ok).ok_or_else(busy)
    }
}

/// The concurrency limits of uploads, downloads, waits and reports.
pub(crate) struct ConcurrencyLimits {
    uploads: ConcurrencyLimit,
    pub(crate) downloads: ConcurrencyLimit,
    /// Requests that wait for an image to arrive.
    pub(crate) waits: ConcurrencyLimit,
    pub(crate) feeds: ConcurrencyLimit,
    /// Requests for expensive reports.
    pub(crate) reports: ConcurrencyLimit,
    blob_bytes: u64,
}

impl ConcurrencyLimits {
    pub(crate) fn new(limits: &LimitSettings, waiting: &QueuedRequestLimit) -> Self {
        Self {
            uploads: ConcurrencyLimit::new("uploads", limits.uploads, waiting),
            downloads: ConcurrencyLimit::new("blob downloads", limits.downloads, waiting),
            waits: ConcurrencyLimit::new("requests that wait for an image", limits.waits, waiting),
            feeds: ConcurrencyLimit::new("requests for events", FEED_REQUESTS, waiting),
            reports: ConcurrencyLimit::new("reports", limits.reports, waiting),
            blob_bytes: limits.blob_bytes,
        }
    }

    /// Takes a slot for the body of an upload. Fails if none becomes free in time, or if the request announces more
    /// than a blob may have. The decision precedes the body, so that a client that waits for `100 Continue` sends
    /// nothing in vain.
    ///
    /// A new upload is refused as well if its data would find no free slot: its client has sent nothing yet. A running
    /// upload waits longer, so that it is not refused while slots become free.
    pub(crate) async fn admit(
        &self,
        action: &Action,
        headers: &HeaderMap,
        has_body: bool,
    ) -> Result<Option<ConcurrencySlot>, ApiError> {
        let max_wait = match action {
            Action::StartUpload { .. } => WAIT,
            Action::AppendUpload { .. } | Action::FinishUpload { .. } if has_body => UPLOAD_WAIT,
            _ => return Ok(None),
        };
        if has_body && announced(headers) > self.blob_bytes {
            return Err(RegistryError::BlobTooLarge { limit: self.blob_bytes }.into());
        }
        let slot = self.uploads.take_within(max_wait).await?;
        Ok(has_body.then_some(slot))
    }
}

/// Smallest possible size of the blob according to the request's headers, in bytes.
fn announced(headers: &HeaderMap) -> u64 {
    let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let length = text(&CONTENT_LENGTH).and_then(|length| length.parse().ok()).unwrap_or_default();
    // The handler refuses a malformed range.
    let end =
        text(&CONTENT_RANGE).and_then(|range| ContentRange::parse(range).ok()).map_or(0, |range| range.last() + 1);
    end.max(length)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ConcurrencyLimit, ConcurrencyLimits, QueuedRequestLimit, WAIT, announced};
    use crate::errors::ApiError;
    use http::{HeaderMap, HeaderName, HeaderValue};
    use portolan_auth::Action;
    use portolan_registry::RegistryError;
    use portolan_registry::config::LimitSettings;
    use std::time::Duration;
    use tokio::time::{Instant, timeout};

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        list.iter().map(pair).collect()
    }

    #[tokio::test]
    async fn a_request_waits_for_a_slot_unless_the_queue_is_full() {
        let limiter = ConcurrencyLimit::new("things", 1, &QueuedRequestLimit::new(1));
        let held = limiter.take().await.unwrap();
        let waiting = tokio::spawn({
            let limiter = limiter.clone();
            async move { limiter.take().await }
        });
        while limiter.waiting.0.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        // One request is already waiting, so the next one is refused immediately.
        let refused = timeout(WAIT / 2, limiter.take()).await.unwrap();
        assert!(matches!(refused, Err(ApiError::Busy { what: "things", limit: 1 })));
        drop(held);
        let held = waiting.await.unwrap().unwrap();
        let began = Instant::now();
        assert!(limiter.take().await.is_err());
        assert!(began.elapsed() >= WAIT);
        drop(held);
        assert!(limiter.take().await.is_ok());
    }

    #[test]
    fn the_headers_give_the_minimum_blob_size() {
        let cases: [(&[(&'static str, &str)], u64); 6] = [
            (&[], 0),
            (&[("content-length", "7")], 7),
            (&[("content-length", "seven")], 0),
            (&[("content-length", "7"), ("content-range", "100-106")], 107),
            (&[("content-range", "0-18446744073709551614")], u64::MAX),
            (&[("content-range", "nonsense"), ("content-length", "3")], 3),
        ];
        for (list, expected) in cases {
            assert_eq!(announced(&headers(list)), expected, "{list:?}");
        }
    }

    #[tokio::test]
    async fn uploads_are_refused_at_their_start_but_not_while_running() {
        let limits = LimitSettings { uploads: 1, blob_bytes: 10, ..LimitSettings::default() };
        let transfers = ConcurrencyLimits::new(&limits, &QueuedRequestLimit::new(10));
        let repo = || "a".parse().unwrap();
        let (start, append) =
            (Action::StartUpload { repo: repo() }, Action::AppendUpload { repo: repo(), session: "x".to_owned() });
        let none = headers(&[]);
        // A session without a body holds no slot.
        assert!(transfers.admit(&start, &none, false).await.unwrap().is_none());
        let held = transfers.admit(&append, &none, true).await.unwrap();
        assert!(held.is_some());
        for has_body in [false, true] {
            let full = transfers.admit(&start, &none, has_body).await;
            assert!(matches!(full, Err(ApiError::Busy { .. })), "{has_body}");
        }
        let appending = transfers.admit(&append, &none, true);
        let mut appending = std::pin::pin!(appending);
        assert!(
            timeout(WAIT + Duration::from_secs(1), appending.as_mut()).await.is_err(),
            "a running upload must not be refused"
        );
        for (action, has_body) in [
            (Action::AppendUpload { repo: repo(), session: "x".to_owned() }, false),
            (Action::PutManifest { repo: repo(), reference: "t".parse().unwrap() }, true),
            (Action::ReadUpload { repo: repo(), session: "x".to_owned() }, true),
        ] {
            assert!(transfers.admit(&action, &none, has_body).await.unwrap().is_none(), "{}", action.name());
        }
        drop(held);
        assert!(appending.await.unwrap().is_some());
        let long = transfers.admit(&append, &headers(&[("content-length", "11")]), true).await;
        assert!(matches!(long, Err(ApiError::Registry(RegistryError::BlobTooLarge { limit: 10 }))));
    }
}
