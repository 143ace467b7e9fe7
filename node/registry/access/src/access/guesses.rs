//! Limits guesses of passwords and secrets.
//!
//! Only different wrong credentials count, because programs repeat one wrong password for ever. Nobody is locked out of
//! an account: the limit of a name applies only to networks that have guessed for it themselves, and a network from
//! which a user has signed in has a limit of its own for that user.

use lru::LruCache;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Time for which wrong credentials count.
const WINDOW: Duration = Duration::from_secs(60);
/// Different wrong credentials from one network within [`WINDOW`].
const PER_NETWORK: usize = 30;
/// Different wrong credentials for one name within [`WINDOW`]. After these, each network has a single attempt, unless it
/// has a limit of its own for the name.
const PER_NAME: usize = 100;
/// Passwords from one network that are checked at the same time. A guess counts only after its check, so more of them
/// would pass the limits together, and leave no capacity for the passwords of others.
const CONCURRENT_CHECKS: usize = 8;
/// Time for which a network has a limit of its own for a user who has signed in from there.
const TRUSTED: Duration = Duration::from_secs(24 * 60 * 60);
/// Number of networks and names whose guesses are known.
const SOURCES: NonZeroUsize = NonZeroUsize::new(10_000).expect("not zero");

/// Where credentials come from, and for whom they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SignInAttempt {
    network: Option<IpAddr>,
    /// Hash of the name, which may be long.
    name: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum GuessSource {
    Network(IpAddr),
    Name(u64),
    NameFromNetwork(IpAddr, u64),
}

/// The wrong credentials of one source.
struct GuessWindow {
    began: Instant,
    /// Hashes of the different ones.
    seen: BTreeSet<u64>,
}

impl GuessWindow {
    /// Time until the window ends, if it has at least this number of guesses.
    fn wait(&self, limit: usize, now: Instant) -> Option<Duration> {
        (self.began + WINDOW).checked_duration_since(now).filter(|left| !left.is_zero() && self.seen.len() >= limit)
    }
}

/// A check of a password that has not ended. If its client disconnects, the node has the same work, but remembers no
/// result. So the check counts like a guess then, even if the same password follows.
pub(crate) struct PendingCheck<'a> {
    limits: &'a GuessLimits,
    attempt: SignInAttempt,
    has_ended: bool,
}

impl PendingCheck<'_> {
    /// The client will learn the result.
    pub(crate) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for PendingCheck<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.limits.failed(self.attempt, self.limits.abandoned.fetch_add(1, Ordering::Relaxed));
        }
    }
}

pub(crate) struct GuessLimits {
    hasher: RandomState,
    /// Number of checks whose clients have disconnected. It distinguishes them from each other.
    abandoned: AtomicU64,
    windows: Mutex<LruCache<GuessSource, GuessWindow>>,
    /// The last successful sign-in to each name from each network.
    trusted: Mutex<LruCache<(IpAddr, u64), Instant>>,
    check_slots: Mutex<LruCache<IpAddr, Arc<Semaphore>>>,
}

impl GuessLimits {
    pub(crate) fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            abandoned: AtomicU64::new(0),
            windows: Mutex::new(LruCache::sparse(SOURCES)),
            trusted: Mutex::new(LruCache::sparse(SOURCES)),
            check_slots: Mutex::new(LruCache::sparse(SOURCES)),
        }
    }

    /// `name`: the user, if the credentials are for one.
    pub(crate) fn attempt(&self, address: Option<IpAddr>, name: Option<&str>) -> SignInAttempt {
        SignInAttempt { network: address.map(network), name: name.map(|name| self.hasher.hash_one(name)) }
    }

    /// Waits until the network of an attempt may begin another check of a password. Keep the result during the check.
    pub(crate) async fn check_slot(&self, attempt: SignInAttempt) -> Option<OwnedSemaphorePermit> {
        let create = || Arc::new(Semaphore::new(CONCURRENT_CHECKS));
        let slots = Arc::clone(self.check_slots.lock().get_or_insert(attempt.network?, create));
        slots.acquire_owned().await.ok()
    }

    /// Call this before the check of a password.
    pub(crate) const fn begin(&self, attempt: SignInAttempt) -> PendingCheck<'_> {
        PendingCheck { limits: self, attempt, has_ended: false }
    }

    /// Returns the time to wait, in seconds, if there were too many wrong credentials.
    pub(crate) fn wait_s(&self, attempt: SignInAttempt) -> Option<u64> {
        self.wait_at(attempt, Instant::now())
    }

    fn wait_at(&self, attempt: SignInAttempt, now: Instant) -> Option<u64> {
        let sources = self.sources(attempt, now);
        let mut windows = self.windows.lock();
        let mut wait = |source, limit| windows.get(&source)?.wait(limit, now);
        let waits = sources.into_iter().flatten().filter_map(|(source, limit)| match (source, attempt.network) {
            (GuessSource::Name(name), Some(network)) => {
                Some(wait(source, limit)?.min(wait(GuessSource::NameFromNetwork(network, name), 1)?))
            }
            _ => wait(source, limit),
        });
        // Rounded up, so that the client does not come too early.
        waits.max().map(|left| left.as_secs() + 1)
    }

    /// Counts wrong credentials, which `fingerprint` distinguishes from others.
    pub(crate) fn failed(&self, attempt: SignInAttempt, fingerprint: u64) {
        self.failed_at(attempt, fingerprint, Instant::now());
    }

    fn failed_at(&self, attempt: SignInAttempt, fingerprint: u64, now: Instant) {
        let sources = self.sources(attempt, now);
        let mut windows = self.windows.lock();
        for (source, limit) in sources.into_iter().flatten() {
            let window = windows.get_or_insert_mut(source, || GuessWindow { began: now, seen: BTreeSet::new() });
            if now.saturating_duration_since(window.began) >= WINDOW {
                *window = GuessWindow { began: now, seen: BTreeSet::new() };
            }
            if window.seen.len() < limit {
                window.seen.insert(fingerprint);
            }
        }
    }

    /// Gives the network of a user who has signed in a limit of its own.
    pub(crate) fn succeeded(&self, attempt: SignInAttempt) {
        self.succeeded_at(attempt, Instant::now());
    }

    fn succeeded_at(&self, attempt: SignInAttempt, now: Instant) {
        if let SignInAttempt { network: Some(network), name: Some(name) } = attempt {
            self.trusted.lock().put((network, name), now);
        }
    }

    /// The sources whose guesses an attempt counts for, with their limits.
    fn sources(&self, attempt: SignInAttempt, now: Instant) -> [Option<(GuessSource, usize)>; 3] {
        let SignInAttempt { network, name } = attempt;
        let both = network.zip(name);
        let own = both.map(|(network, name)| (GuessSource::NameFromNetwork(network, name), PER_NETWORK));
        let signed_in = both.and_then(|both| self.trusted.lock().get(&both).copied());
        if signed_in.is_some_and(|at| now.saturating_duration_since(at) < TRUSTED) {
            return [own, None, None];
        }
        let network = network.map(|network| (GuessSource::Network(network), PER_NETWORK));
        [own, network, name.map(|name| (GuessSource::Name(name), PER_NAME))]
    }
}

/// An IPv4 address, or the network of an IPv6 address: one client often has all addresses of such a network.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
        address => address,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        CONCURRENT_CHECKS, Duration, GuessLimits, Instant, PER_NAME, PER_NETWORK, SignInAttempt, TRUSTED, WINDOW,
    };
    use futures::FutureExt;

    const SECOND: Duration = Duration::from_secs(1);

    fn attempt(limits: &GuessLimits, address: &str, name: &str) -> SignInAttempt {
        limits.attempt(Some(address.parse().unwrap()), Some(name))
    }

    #[test]
    fn a_network_with_many_different_guesses_waits_and_others_do_not() {
        let (limits, now) = (GuessLimits::new(), Instant::now());
        let guesser = |name: &str| attempt(&limits, "2001:db8:1:2::3", name);
        for _ in 0..1_000 {
            limits.failed_at(guesser("alice"), 7, now);
        }
        assert_eq!(limits.wait_at(guesser("alice"), now), None, "a repeated password counts once");
        for fingerprint in 0..PER_NETWORK as u64 {
            limits.failed_at(guesser("alice"), fingerprint, now + SECOND);
        }
        for (address, name, at, waits) in [
            ("2001:db8:1:2::3", "alice", now + SECOND, true),
            ("2001:db8:1:2:ffff::", "bob", now + SECOND, true),
            ("2001:db8:1:3::3", "alice", now + SECOND, false),
            ("192.0.2.1", "alice", now + SECOND, false),
            ("2001:db8:1:2::3", "alice", now + WINDOW, false),
        ] {
            let wait = limits.wait_at(attempt(&limits, address, name), at);
            assert_eq!(wait.is_some(), waits, "{address} {name}: {wait:?}");
        }
        limits.failed_at(guesser("alice"), 1, now + WINDOW);
        assert_eq!(limits.wait_at(guesser("alice"), now + WINDOW), None, "a new window begins empty");
    }

    #[test]
    fn a_client_that_disconnects_during_a_check_has_guessed() {
        let limits = GuessLimits::new();
        let guesser = attempt(&limits, "192.0.2.1", "alice");
        for _ in 0..PER_NETWORK {
            limits.begin(guesser).end();
        }
        assert_eq!(limits.wait_s(guesser), None, "the results decide");
        for _ in 0..PER_NETWORK {
            drop(limits.begin(guesser));
        }
        assert!(limits.wait_s(guesser).is_some());
    }

    #[test]
    fn a_user_who_has_signed_in_is_not_affected_by_guesses_from_elsewhere() {
        let (limits, now) = (GuessLimits::new(), Instant::now());
        let own = attempt(&limits, "192.0.2.1", "alice");
        limits.succeeded_at(own, now);
        let guess_at = |at: Instant| {
            for fingerprint in 0..PER_NAME as u64 {
                let address = format!("198.51.100.{}", fingerprint % 100);
                limits.failed_at(attempt(&limits, &address, "alice"), fingerprint, at);
            }
        };
        guess_at(now);
        assert_eq!(limits.wait_at(own, now), None);
        for fingerprint in 0..PER_NETWORK as u64 {
            assert_eq!(limits.wait_at(own, now), None, "{fingerprint}");
            limits.failed_at(own, fingerprint, now);
        }
        assert!(limits.wait_at(own, now).is_some(), "the own network may not guess for ever");
        assert_eq!(limits.wait_at(attempt(&limits, "192.0.2.1", "bob"), now), None);
        guess_at(now + TRUSTED);
        limits.failed_at(own, 1, now + TRUSTED);
        assert!(limits.wait_at(own, now + TRUSTED).is_some(), "the exemption ends");
    }

    #[test]
    fn after_many_guesses_for_a_name_each_network_has_one_attempt() {
        let (limits, now) = (GuessLimits::new(), Instant::now());
        for fingerprint in 0..PER_NAME as u64 {
            limits.failed_at(attempt(&limits, &format!("198.51.100.{}", fingerprint % 10), "alice"), fingerprint, now);
        }
        assert!(limits.wait_at(attempt(&limits, "198.51.100.1", "alice"), now).is_some());
        assert_eq!(limits.wait_at(attempt(&limits, "198.51.100.1", "bob"), now), None);
        let owner = attempt(&limits, "192.0.2.1", "alice");
        limits.failed_at(attempt(&limits, "192.0.2.1", "bob"), 1, now);
        assert_eq!(limits.wait_at(owner, now), None, "the owner can sign in from a new network");
        limits.failed_at(owner, 1, now);
        assert!(limits.wait_at(owner, now).is_some());
        assert_eq!(limits.wait_at(owner, now + WINDOW), None);
    }

    #[test]
    fn a_network_with_many_running_checks_waits_and_others_do_not() {
        let limits = GuessLimits::new();
        let slot = |address, name| limits.check_slot(attempt(&limits, address, name)).now_or_never();
        let mut running: Vec<_> = (0..CONCURRENT_CHECKS).map(|_| slot("192.0.2.1", "alice").unwrap()).collect();
        assert!(slot("192.0.2.1", "bob").is_none());
        assert!(slot("192.0.2.2", "alice").is_some());
        running.pop();
        assert!(slot("192.0.2.1", "bob").is_some());
    }
}
