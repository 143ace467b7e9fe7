//! Metrics of this crate.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

pub(crate) fn describe() {
    describe_counter!("portolan_scan_runs_total", "Number of runs of Trivy, by step and result.");
    describe_counter!("portolan_scan_layer_bytes_total", "Bytes of layers that were read for scans.");
    describe_gauge!("portolan_scan_pending_images", "Number of images that this node has to scan or match.");
    describe_gauge!("portolan_scan_database_age_seconds", "Age of the vulnerability database in use; else 0.");
    describe_gauge!("portolan_scan_problems", "Number of problems because of which `portolan scan status` fails.");
    for (step, is_ok) in [("sbom", true), ("sbom", false), ("match", true), ("match", false)] {
        runs(step, is_ok).increment(0);
    }
    layer_bytes().increment(0);
    for gauge in [pending_images(), database_age_seconds(), problems()] {
        gauge.set(0);
    }
}

pub(crate) fn runs(step: &'static str, is_ok: bool) -> Counter {
    counter!("portolan_scan_runs_total", "step" => step, "result" => if is_ok { "ok" } else { "failed" })
}

pub(crate) fn layer_bytes() -> Counter {
    counter!("portolan_scan_layer_bytes_total")
}

pub(crate) fn pending_images() -> Gauge {
    gauge!("portolan_scan_pending_images")
}

pub(crate) fn database_age_seconds() -> Gauge {
    gauge!("portolan_scan_database_age_seconds")
}

pub(crate) fn problems() -> Gauge {
    gauge!("portolan_scan_problems")
}
