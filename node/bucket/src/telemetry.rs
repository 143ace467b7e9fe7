//! Metrics of this crate.

use metrics::{Counter, Unit, counter, describe_counter};

/// Describes the metrics and starts them at zero. Repeated calls are harmless.
pub fn describe() {
    describe_counter!("portolan_bucket_requests_total", "Requests to buckets.");
    describe_counter!("portolan_bucket_bytes_total", Unit::Bytes, "Bytes sent to buckets and received from them.");
    for operation in ["get", "put", "list", "delete", "probe"] {
        for outcome in ["ok", "not_found", "throttled", "error"] {
            requests(operation, outcome).increment(0);
        }
    }
    for direction in ["sent", "received"] {
        bytes(direction).increment(0);
    }
}

pub(crate) fn requests(operation: &'static str, outcome: &'static str) -> Counter {
    counter!("portolan_bucket_requests_total", "operation" => operation, "outcome" => outcome)
}

pub(crate) fn bytes(direction: &'static str) -> Counter {
    counter!("portolan_bucket_bytes_total", "direction" => direction)
}
