//! Links that `portolan console` prints on the machine of this node. Each gives a browser the rights of the admin token
//! once, within ten minutes.

use parking_lot::Mutex;
use portolan_auth::AdminToken;
use portolan_units::time::now_ms;
use std::time::Instant;

/// Maximum number of used links that the node remembers. While there are so many, it refuses further ones.
const MAX_USED: usize = 1_000;

/// The links of this node.
pub(crate) struct AdminLinks {
    started: Instant,
    used: Mutex<UsedCodes>,
}

/// The codes of used links, with the uptime of the node at their use, in milliseconds.
#[derive(Default)]
struct UsedCodes(Vec<(u64, String)>);

impl AdminLinks {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), used: Mutex::default() }
    }

    /// Creates the code of a link.
    pub(crate) fn create(admin: &AdminToken) -> String {
        // The clock of this machine, which `portolan console` reads as well.
        admin.link_code(now_ms())
    }

    /// Whether a code counts. It does not count again.
    pub(crate) fn accept(&self, admin: &AdminToken, code: &str) -> bool {
        let created_ms = admin.verify_link_code(code);
        // `None` also if the clock was set back.
        let Some(age_ms) = created_ms.and_then(|created_ms| now_ms().checked_sub(created_ms)) else { return false };
        let uptime_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.used.lock().accept(code, age_ms, uptime_ms)
    }
}

impl UsedCodes {
    fn accept(&mut self, code: &str, age_ms: u64, uptime_ms: u64) -> bool {
        self.0.retain(|(used_ms, _)| uptime_ms.saturating_sub(*used_ms) <= AdminToken::LINK_MS);
        // An earlier start of this node may have accepted an older link.
        let counts = age_ms <= uptime_ms.min(AdminToken::LINK_MS)
            && self.0.len() < MAX_USED
            && self.0.iter().all(|(_, used)| used != code);
        if counts {
            self.0.push((uptime_ms, code.to_owned()));
        }
        counts
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AdminLinks, AdminToken, MAX_USED, UsedCodes};

    const LINK_MS: u64 = AdminToken::LINK_MS;
    const UPTIME_MS: u64 = 10 * LINK_MS;

    #[test]
    fn a_link_counts_once_and_for_a_while() {
        let mut used = UsedCodes::default();
        for (code, age_ms, uptime_ms, expected) in [
            ("new", 0, UPTIME_MS, true),
            ("new", 1, UPTIME_MS + 1, false),
            ("other", LINK_MS, UPTIME_MS + 1, true),
            ("old", LINK_MS + 1, UPTIME_MS + 1, false),
            // Still remembered for as long as it could count.
            ("new", LINK_MS, UPTIME_MS + LINK_MS, false),
        ] {
            assert_eq!(used.accept(code, age_ms, uptime_ms), expected, "{code} {age_ms}");
        }
        assert!(!UsedCodes::default().accept("of an earlier start", 101, 100));
    }

    #[test]
    fn the_list_of_used_links_is_limited_and_gets_shorter() {
        let mut used = UsedCodes::default();
        for number in 0..MAX_USED {
            assert!(used.accept(&number.to_string(), 0, UPTIME_MS));
        }
        assert!(!used.accept("one more", 0, UPTIME_MS));
        assert!(used.accept("later", 0, UPTIME_MS + LINK_MS + 1));
        assert_eq!(used.0.len(), 1);
    }

    #[test]
    fn only_links_of_this_node_count() {
        let [own, other] = ["own", "other"].map(|token| AdminToken::new(token).unwrap());
        let links = AdminLinks::new();
        // Created before this start, as far as the clock can tell.
        assert!(!links.accept(&own, &own.link_code(1)));
        assert!(!links.accept(&own, &AdminLinks::create(&other)));
        assert!(!links.accept(&own, &own.link_code(u64::MAX)), "the future");
    }
}
