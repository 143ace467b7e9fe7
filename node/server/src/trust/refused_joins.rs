//! Limits how many wrong join tokens an address may send, and how many refusals are logged.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Wrong tokens that an address may send within [`WINDOW`].
const LIMIT: usize = 5;
const WINDOW: Duration = Duration::from_secs(60);
/// Number of refusals that are remembered. The secrets have 128 bits, so a guesser with many addresses gains nothing.
const MEMORY: usize = 4_096;
/// Number of refusals within [`WINDOW`] that are logged. Strangers must not fill the disk.
const LOGGED: usize = 20;

/// The refused requests of the last minute, with the address of those without a valid token.
#[derive(Default)]
pub(super) struct RefusedJoins {
    recent: Mutex<VecDeque<(Instant, Option<IpAddr>)>>,
}

impl RefusedJoins {
    /// Whether an address has sent too many wrong tokens, and has to wait before its next attempt.
    pub(super) fn is_blocked(&self, address: IpAddr, now: Instant) -> bool {
        let mut recent = self.recent.lock();
        while recent.front().is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW) {
            recent.pop_front();
        }
        recent.iter().filter(|(_, guesser)| *guesser == Some(address)).count() >= LIMIT
    }

    /// Records a refusal, and returns whether to log it. `guesser`: the address of a request without a valid token.
    pub(super) fn record(&self, guesser: Option<IpAddr>, now: Instant) -> bool {
        let mut recent = self.recent.lock();
        if recent.len() == MEMORY {
            recent.pop_front();
        }
        recent.push_back((now, guesser));
        recent.len() <= LOGGED
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, IpAddr, LIMIT, LOGGED, RefusedJoins, WINDOW};
    use std::net::Ipv4Addr;

    #[test]
    fn an_address_is_blocked_for_a_minute_after_five_wrong_tokens() {
        let (refused, start, second) = (RefusedJoins::default(), Instant::now(), Duration::from_secs(1));
        let [guesser, other] = [1, 2].map(|last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last)));
        for attempt in 0..LIMIT {
            assert!(!refused.is_blocked(guesser, start), "{attempt}");
            assert!(refused.record(Some(guesser), start), "{attempt}");
        }
        assert!(refused.is_blocked(guesser, start + WINDOW - second));
        assert!(!refused.is_blocked(other, start));
        assert!(!refused.is_blocked(guesser, start + WINDOW));
    }

    #[test]
    fn the_log_has_a_limited_number_of_refusals_in_a_minute() {
        let (refused, address) = (RefusedJoins::default(), IpAddr::from(Ipv4Addr::LOCALHOST));
        let start = Instant::now();
        for now in [start, start + WINDOW] {
            assert!(!refused.is_blocked(address, now));
            let logged = (0..10 * LOGGED).filter(|_| refused.record(None, now)).count();
            assert_eq!(logged, LOGGED);
            assert!(!refused.is_blocked(address, now), "only wrong tokens block an address");
        }
    }
}
