//! The limit of concurrent requests, which a thousand sites must not use up.

use crate::errors::ApiError;
use crate::limits::concurrency::{ConcurrencyLimit, ConcurrencySlot, QueuedRequestLimit};
use crate::protocol::headers;
use http::{Method, Request};
use portolan_registry::config::LimitSettings;
use portolan_registry::inventory::INVENTORY_PATH;
use std::time::Duration;

const WAITING_SITES: usize = 2_048;
/// A release reaches all sites in the same second, so their downloads have a long queue of their own.
const QUEUED_FETCHES: usize = 4_096;
/// Shorter than the time after which a site gives up.
const FETCH_WAIT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Inventory,
    /// The download of a blob by a site, a cache or a backup.
    Fetch,
    Other,
}

impl RequestKind {
    pub(crate) fn of<B>(request: &Request<B>) -> Self {
        match (request.method(), request.uri().path()) {
            (&Method::POST, INVENTORY_PATH) => Self::Inventory,
            (&Method::GET, path) if headers::is_from_portolan(request.headers()) && path.contains("/blobs/sha") => {
                Self::Fetch
            }
            _ => Self::Other,
        }
    }
}

/// Held until the end of the response.
pub(crate) struct RequestSlots {
    _request: ConcurrencySlot,
    _fetch: Option<ConcurrencySlot>,
}

pub(crate) struct RequestLimits {
    requests: ConcurrencyLimit,
    inventories: ConcurrencyLimit,
    fetches: ConcurrencyLimit,
}

impl RequestLimits {
    pub(crate) fn new(limits: &LimitSettings, waiting: &QueuedRequestLimit) -> Self {
        let (half, queue) = (limits.requests.min(limits.downloads) / 2, QueuedRequestLimit::new(QUEUED_FETCHES));
        Self {
            requests: ConcurrencyLimit::new("requests", limits.requests, waiting),
            inventories: ConcurrencyLimit::new("waiting sites", WAITING_SITES, &queue),
            fetches: ConcurrencyLimit::new("downloads of sites and caches", half, &queue),
        }
    }

    pub(crate) async fn take(&self, kind: RequestKind) -> Result<RequestSlots, ApiError> {
        let fetch = if kind == RequestKind::Fetch { Some(self.fetches.take_within(FETCH_WAIT).await?) } else { None };
        let limit = if kind == RequestKind::Inventory { &self.inventories } else { &self.requests };
        Ok(RequestSlots { _request: limit.take().await?, _fetch: fetch })
    }
}

#[cfg(test)]
mod tests {
    use super::RequestKind::{Fetch, Inventory, Other};
    use super::{LimitSettings, QueuedRequestLimit, RequestLimits};
    use futures::FutureExt;

    #[tokio::test]
    async fn sites_leave_half_of_the_requests_to_other_clients() {
        let limits =
            RequestLimits::new(&LimitSettings { requests: 8, ..LimitSettings::default() }, &QueuedRequestLimit::new(0));
        let take_all = |kind| Vec::from_iter(std::iter::from_fn(|| limits.take(kind).now_or_never()?.ok()));
        let held = [Inventory, Fetch, Other].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [2_048, 4, 4]);
    }
}
