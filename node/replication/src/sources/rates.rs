//! What a node has learned about its links to other regions.

use crate::sources::bandwidth::IncomingLink;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;

/// A transfer with fewer bytes and a shorter time mostly shows the latency of its link.
const MEASURED_BYTES: u64 = 4 << 20;
const MEASURED_TIME: Duration = Duration::from_secs(2);
const KEPT_RATES: usize = 3;

/// Bytes per second of the last ordinary transfers from each region. They do not expire, or a weekly release would never
/// be a delta. Each blob without a base measures again.
#[derive(Default)]
pub(crate) struct LinkRates(Mutex<HashMap<String, VecDeque<u64>>>);

impl LinkRates {
    pub(crate) fn note(&self, region: String, bytes: u64, time: Duration) {
        if bytes >= MEASURED_BYTES || time >= MEASURED_TIME {
            let mut regions = self.0.lock();
            let rates = regions.entry(region).or_default();
            rates.push_front((bytes as f64 / time.as_secs_f64()) as u64);
            rates.truncate(KEPT_RATES);
        }
    }

    /// The rate of a link in bytes per second, if it is known.
    pub(crate) fn of(&self, link: &IncomingLink) -> Option<u64> {
        let measured = self.0.lock().get(&link.region).and_then(|rates| rates.iter().copied().max());
        measured.into_iter().chain(link.limit).min()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, IncomingLink, LinkRates};

    #[test]
    fn the_rate_is_the_best_of_the_last_three_long_transfers_within_the_limit() {
        let link = |limit| IncomingLink { region: "eu".to_owned(), limit, received_bytes: 0 };
        let history = LinkRates::default();
        let rate_after = |mib: u64, seconds| {
            history.note("eu".to_owned(), mib << 20, Duration::from_secs(seconds));
            history.of(&link(None)).map(|rate| rate >> 20)
        };
        let rates = [rate_after(1, 1), rate_after(50, 1), rate_after(2, 2), rate_after(8, 4), rate_after(4, 4)];
        assert_eq!(rates, [None, Some(50), Some(50), Some(50), Some(2)]);
        assert_eq!(history.of(&link(Some(7))), Some(7));
    }
}
