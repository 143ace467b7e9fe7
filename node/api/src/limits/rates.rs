//! Limits of the rate of each user or robot: `limits.principal_requests` and `limits.principal_bytes`.

use crate::errors::ApiError;
use axum::body::Body;
use bytes::{Buf, Bytes};
use http_body::{Body as _, Frame, SizeHint};
use lru::LruCache;
use parking_lot::Mutex;
use portolan_auth::{Identity, Who};
use portolan_registry::PrincipalId;
use portolan_registry::config::LimitSettings;
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// Largest number of users, robots and networks whose rate is known. Those without requests for the longest time are
/// forgotten.
const OWNERS: NonZeroUsize = NonZeroUsize::MIN.saturating_add(9_999);
/// Size of a burst, as the time in which the rate permits as much.
const BURST: Duration = Duration::from_secs(1);
/// Longest time for which a request waits, because common clients treat 429 as final.
const REQUEST_WAIT: Duration = Duration::from_secs(1);
/// Longest pause of a body. It is shorter than the timeouts for clients that send or read nothing.
const BODY_PAUSE: Duration = Duration::from_secs(30);

/// The client that a request counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RateOwner {
    Principal(PrincipalId),
    /// The address of a client without credentials. Only the first half of an IPv6 address counts, because one client
    /// often has all addresses of such a network.
    Network(IpAddr),
}

impl RateOwner {
    /// `None` for the admin token, which has no limit.
    fn of(identity: &Identity, address: Option<IpAddr>) -> Option<Self> {
        match &identity.who {
            Who::Principal(principal) => Some(Self::Principal(principal.id)),
            Who::AdminToken => None,
            Who::Anonymous => address.map(|address| match address {
                IpAddr::V4(_) => Self::Network(address),
                IpAddr::V6(address) => {
                    let [a, b, c, d, ..] = address.segments();
                    Self::Network(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into())
                }
            }),
        }
    }
}

/// The part of a rate that is used up.
#[derive(Debug, Default)]
struct UsedRate {
    /// Time until which the rate is used up.
    until: Option<Instant>,
}

impl UsedRate {
    /// Uses the rate of the duration `cost`, and returns the time to wait. `None` if that is longer than `longest`; the
    /// rate is not used then.
    fn take(&mut self, now: Instant, cost: Duration, longest: Duration) -> Option<Duration> {
        let begin = self.until.max(now.checked_sub(BURST)).unwrap_or(now);
        let until = begin + cost;
        let wait = until.saturating_duration_since(now);
        (wait <= longest).then(|| {
            self.until = Some(until);
            wait
        })
    }
}

#[derive(Debug, Default)]
struct OwnerRates {
    requests: Mutex<UsedRate>,
    bytes: Mutex<UsedRate>,
}

/// The rates of all clients of a node.
pub(crate) struct RateLimits {
    requests_per_second: u32,
    bytes_per_second: u64,
    owners: Mutex<LruCache<RateOwner, Arc<OwnerRates>>>,
}

impl RateLimits {
    pub(crate) fn new(limits: &LimitSettings) -> Self {
        let (requests_per_second, bytes_per_second) = (limits.principal_requests, limits.principal_bytes);
        let has_limits = requests_per_second > 0 || bytes_per_second > 0;
        let owners = Mutex::new(LruCache::new(if has_limits { OWNERS } else { NonZeroUsize::MIN }));
        Self { requests_per_second, bytes_per_second, owners }
    }

    /// Counts a request, and waits until its client may send it. Fails if that takes too long.
    pub(crate) async fn admit(&self, identity: &Identity, address: Option<IpAddr>) -> Result<BytePace, ApiError> {
        if self.requests_per_second == 0 && self.bytes_per_second == 0 {
            return Ok(BytePace(None));
        }
        let Some(owner) = RateOwner::of(identity, address) else { return Ok(BytePace(None)) };
        let rates = Arc::clone(self.owners.lock().get_or_insert(owner, Arc::default));
        if self.requests_per_second > 0 {
            let cost = BURST / self.requests_per_second;
            let wait = rates.requests.lock().take(Instant::now(), cost, REQUEST_WAIT);
            let wait = wait.ok_or(ApiError::TooFast { limit: self.requests_per_second })?;
            if !wait.is_zero() {
                sleep(wait).await;
            }
        }
        Ok(BytePace((self.bytes_per_second > 0).then_some((rates, self.bytes_per_second))))
    }
}

/// The rate of the bodies of a client, with its limit in bytes per second. `None`: there is no limit.
pub(crate) struct BytePace(Option<(Arc<OwnerRates>, u64)>);

impl BytePace {
    /// Whether the bodies of the client have a limit.
    pub(crate) const fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Slows a body down to the limit, which all bodies of the client share in both directions.
    pub(crate) fn slow(&self, body: Body) -> Body {
        match &self.0 {
            Some((rates, bytes_per_second)) if !body.is_end_stream() => {
                let (rates, bytes_per_second) = (Arc::clone(rates), *bytes_per_second);
                Body::new(PacedBody { body, rates, bytes_per_second, pause: None })
            }
            _ => body,
        }
    }
}

/// A body that pauses after each frame for as long as the rate of its client requires.
struct PacedBody {
    body: Body,
    rates: Arc<OwnerRates>,
    bytes_per_second: u64,
    pause: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            let cost = time_for(data.remaining() as u64, self.bytes_per_second);
            let wait = self.rates.bytes.lock().take(Instant::now(), cost, BODY_PAUSE).unwrap_or(BODY_PAUSE);
            self.pause = (!wait.is_zero()).then(|| Box::pin(sleep(wait)));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The time in which a rate permits this number of bytes.
fn time_for(bytes: u64, bytes_per_second: u64) -> Duration {
    const NANOS: u128 = 1_000_000_000;
    let nanos = u128::from(bytes) * NANOS / u128::from(bytes_per_second.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RateLimits, UsedRate, time_for};
    use crate::errors::ApiError;
    use axum::body::Body;
    use http_body_util::BodyExt;
    use portolan_auth::Identity;
    use portolan_registry::config::LimitSettings;
    use std::time::Duration;
    use tokio::time::Instant;

    fn address(text: &str) -> Option<std::net::IpAddr> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn a_second_of_the_rate_is_free_at_once() {
        let (mut used, now) = (UsedRate::default(), Instant::now() + Duration::from_secs(60));
        let (cost, second) = (Duration::from_millis(250), Duration::from_secs(1));
        let mut take = |at: Duration| used.take(now + at, cost, second).map(|wait| wait.as_millis());
        let at_once: Vec<_> = (0..9).map(|_| take(Duration::ZERO)).collect();
        let expected = [0, 0, 0, 0, 250, 500, 750, 1000].map(Some);
        assert_eq!((&at_once[..8], at_once[8]), (&expected[..], None));
        assert_eq!(take(second), Some(250), "the refused request used nothing");
        assert_eq!(take(10 * second), Some(0));
    }

    #[test]
    fn the_time_for_bytes_never_overflows() {
        for (bytes, rate, expected) in [
            (0, 10, Duration::ZERO),
            (5, 10, Duration::from_millis(500)),
            (1 << 20, 1 << 20, Duration::from_secs(1)),
            (u64::MAX, 1, Duration::from_nanos(u64::MAX)),
        ] {
            assert_eq!(time_for(bytes, rate), expected, "{bytes} bytes at {rate}");
        }
    }

    #[tokio::test]
    async fn each_client_has_its_own_limit_of_requests() {
        let limits = RateLimits::new(&LimitSettings { principal_requests: 2, ..LimitSettings::default() });
        let (anonymous, admin) = (Identity::anonymous(), Identity::admin_token());
        let admitted = async |identity: &Identity, clients: [&str; 2]| {
            let requests = clients.repeat(4).into_iter().map(|client| limits.admit(identity, address(client)));
            let results = futures::future::join_all(requests).await;
            assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(ApiError::TooFast { limit: 2 }))));
            results.iter().filter(|result| result.is_ok()).count()
        };
        // Two requests continue immediately, and two wait for up to a second.
        let counts = tokio::join!(
            admitted(&anonymous, ["192.0.2.1"; 2]),
            admitted(&anonymous, ["192.0.2.2"; 2]),
            admitted(&anonymous, ["2001:db8::1", "2001:db8::2"]),
            admitted(&admin, ["192.0.2.1"; 2]),
        );
        let is_limited = |count: usize| (4..8).contains(&count);
        assert!(is_limited(counts.0) && is_limited(counts.1) && is_limited(counts.2), "{counts:?}");
        assert_eq!(counts.3, 8);
    }

    #[tokio::test]
    async fn the_bodies_of_a_client_share_a_rate() {
        let limits = RateLimits::new(&LimitSettings { principal_bytes: 1_000, ..LimitSettings::default() });
        let pace = limits.admit(&Identity::anonymous(), address("192.0.2.1")).await.unwrap();
        let body = || {
            let pieces = ["x".repeat(400), "y".repeat(400)].map(Ok::<_, std::convert::Infallible>);
            pace.slow(Body::from_stream(futures::stream::iter(pieces)))
        };
        let began = Instant::now();
        let (first, second) = tokio::join!(body().collect(), body().collect());
        assert_eq!(first.unwrap().to_bytes().len() + second.unwrap().to_bytes().len(), 1_600);
        assert!(began.elapsed() >= Duration::from_millis(550), "{:?}", began.elapsed());
        let unlimited = RateLimits::new(&LimitSettings::default());
        let pace = unlimited.admit(&Identity::anonymous(), None).await.unwrap();
        assert_eq!(pace.slow(Body::from("abc")).collect().await.unwrap().to_bytes(), "abc");
    }
}
