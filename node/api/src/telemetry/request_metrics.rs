//! The metrics of requests, with the names that existing dashboards use. They keep the handle of each series, because a
//! search by labels takes longer than the rest of the measurement.

use foldhash::fast::RandomState;
use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use parking_lot::RwLock;
use portolan_registry::TrafficCounters;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Values of the `handler` label for requests that passed routing and the permission check.
const HANDLERS: [&str; 12] = [
    "admin",
    "base",
    "blob",
    "blob_upload",
    "blob_upload_chunk",
    "catalog",
    "console",
    "login",
    "manifest",
    "referrers",
    "tags",
    "token",
];

pub(crate) struct RequestMetrics {
    /// Totals for the reports of the node.
    pub(crate) traffic: Arc<TrafficCounters>,
    in_flight: HashMap<&'static str, Gauge, RandomState>,
    finished: RwLock<HashMap<RequestLabels, FinishedRequests, RandomState>>,
}

/// The labels of a finished request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestLabels {
    pub(crate) handler: &'static str,
    pub(crate) method: &'static str,
    pub(crate) status: u16,
}

/// The metrics of finished requests with the same labels.
struct FinishedRequests {
    total: Counter,
    duration: Histogram,
    request_size: Histogram,
    response_size: Histogram,
}

impl RequestMetrics {
    /// Registers the help texts, and creates the gauges whose labels are known. Repeated calls are harmless.
    pub(crate) fn new(traffic: Arc<TrafficCounters>) -> Self {
        describe_gauge!(
            "registry_http_in_flight_requests",
            "Number of routed and authorized requests whose response is not complete."
        );
        describe_counter!(
            "registry_http_requests_total",
            "Number of finished requests; code 499: the client disconnected before the response."
        );
        describe_histogram!(
            "registry_http_request_duration_seconds",
            Unit::Seconds,
            "Time from the request headers to the last byte of the response."
        );
        describe_histogram!("registry_http_request_size_bytes", Unit::Bytes, "Size of request bodies.");
        describe_histogram!(
            "registry_http_response_size_bytes",
            Unit::Bytes,
            "Body bytes sent per response, including aborted responses."
        );
        let in_flight = HANDLERS.map(|handler| (handler, in_flight(handler)));
        for (_, gauge) in &in_flight {
            gauge.increment(0.0);
        }
        Self { traffic, in_flight: in_flight.into_iter().collect(), finished: RwLock::default() }
    }

    /// Number of requests in progress with this handler.
    pub(crate) fn in_flight(&self, handler: &'static str) -> Cow<'_, Gauge> {
        self.in_flight.get(handler).map_or_else(|| Cow::Owned(in_flight(handler)), Cow::Borrowed)
    }

    /// Records a finished request with the sizes of both bodies in bytes.
    pub(crate) fn record(&self, labels: RequestLabels, duration: Duration, request_size: u64, response_size: u64) {
        let record = |requests: &FinishedRequests| {
            requests.total.increment(1);
            requests.duration.record(duration.as_secs_f64());
            requests.request_size.record(size(request_size));
            requests.response_size.record(size(response_size));
        };
        if let Some(requests) = self.finished.read().get(&labels) {
            return record(requests);
        }
        record(self.finished.write().entry(labels).or_insert_with(|| FinishedRequests::with(labels)));
    }
}

impl FinishedRequests {
    fn with(RequestLabels { handler, method, status }: RequestLabels) -> Self {
        Self {
            total: counter!("registry_http_requests_total",
                "handler" => handler, "method" => method, "code" => status.to_string()),
            duration: histogram!("registry_http_request_duration_seconds", "handler" => handler, "method" => method),
            request_size: histogram!("registry_http_request_size_bytes", "handler" => handler),
            response_size: histogram!("registry_http_response_size_bytes", "handler" => handler),
        }
    }
}

fn in_flight(handler: &'static str) -> Gauge {
    gauge!("registry_http_in_flight_requests", "handler" => handler)
}

/// Histograms take floats, which are exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "a histogram needs no more than 53 bits")]
fn size(bytes: u64) -> f64 {
    bytes as f64
}

#[cfg(test)]
mod tests {
    use super::{RequestLabels, RequestMetrics};
    use metrics::with_local_recorder;
    use metrics_exporter_prometheus::PrometheusBuilder;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn requests_with_the_same_labels_share_their_series() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let record = |metrics: &RequestMetrics, status| {
            let labels = RequestLabels { handler: "manifest", method: "get", status };
            metrics.record(labels, Duration::from_millis(1), 2, 5);
        };
        let metrics = with_local_recorder(&recorder, || {
            let metrics = RequestMetrics::new(Arc::default());
            record(&metrics, 200);
            record(&metrics, 404);
            metrics
        });
        // A search by labels would find nothing without the recorder.
        record(&metrics, 200);
        metrics.in_flight("manifest").increment(1.0);
        let text = recorder.handle().render();
        for line in [
            "registry_http_requests_total{handler=\"manifest\",method=\"get\",code=\"200\"} 2",
            "registry_http_requests_total{handler=\"manifest\",method=\"get\",code=\"404\"} 1",
            "registry_http_request_duration_seconds_count{handler=\"manifest\",method=\"get\"} 3",
            "registry_http_request_size_bytes_sum{handler=\"manifest\"} 6",
            "registry_http_response_size_bytes_sum{handler=\"manifest\"} 15",
            "registry_http_in_flight_requests{handler=\"manifest\"} 1",
            "registry_http_in_flight_requests{handler=\"blob\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }
}
