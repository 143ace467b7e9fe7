//! Metrics of this crate.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

pub(crate) fn describe() {
    describe_counter!("portolan_webhook_attempts_total", "Number of attempts to deliver an event, by result.");
    describe_gauge!("portolan_webhook_lag_seconds", "Age of the oldest event that waits for a webhook.");
    for result in ["delivered", "rejected", "failed"] {
        attempts(result).increment(0);
    }
    lag_seconds().set(0);
}

pub(crate) fn attempts(result: &'static str) -> Counter {
    counter!("portolan_webhook_attempts_total", "result" => result)
}

pub(crate) fn lag_seconds() -> Gauge {
    gauge!("portolan_webhook_lag_seconds")
}
