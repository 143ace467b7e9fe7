//! Metrics of this crate.

use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

/// Why requests are refused.
const REFUSAL_REASONS: [&str; 7] =
    ["sign_in", "invalid_token", "insufficient_scope", "forbidden", "guessing", "undecided", "rehearsed"];

/// What is kept in memory for pulls.
const KEPT_KINDS: [&str; 3] = ["manifest", "blob", "content"];

/// Describes the metrics and starts them at zero. Repeated calls are harmless.
pub fn describe() {
    describe_gauge!("portolan_upload_sessions", "Number of open upload sessions on this node.");
    describe_counter!("portolan_upload_bytes_total", Unit::Bytes, "Upload bytes written to the disk of this node.");
    describe_counter!(
        "portolan_stale_answers_total",
        "Number of responses marked as stale, because no leader confirmed the state."
    );
    describe_counter!(
        "portolan_kept_reads_total",
        "Number of reads for pulls, by kind and by whether the result was in memory."
    );
    describe_counter!("portolan_access_refusals_total", "Number of refused requests with credentials, by reason.");
    describe_counter!(
        "portolan_access_admin_token_uses_total",
        "Number of requests with the admin token of this node."
    );
    describe_gauge!(
        "portolan_access_secret_ends_seconds",
        Unit::Seconds,
        "Time until the next end of a secret that programs still use; infinite if none ends."
    );
    describe_counter!(
        "portolan_gc_blobs_total",
        "Number of blobs that this node has removed from the cluster, because nothing referenced them."
    );
    describe_counter!(
        "portolan_gc_bytes_total",
        Unit::Bytes,
        "Total size of the copies of the blobs that this node has removed from the cluster."
    );
    describe_gauge!(
        "portolan_gc_round_seconds",
        Unit::Seconds,
        "Duration of the last round of the garbage collection on this node; 0 if it has not been the leader."
    );
    collected_blobs().increment(0);
    collected_bytes().increment(0);
    gc_round().set(0.0);
    for kind in KEPT_KINDS {
        kept_reads(kind, "hit").increment(0);
        kept_reads(kind, "miss").increment(0);
    }
    for reason in REFUSAL_REASONS {
        access_refusals(reason).increment(0);
    }
    admin_token_uses().increment(0);
    access_secret_ends().set(f64::INFINITY);
    upload_sessions().set(0.0);
    upload_bytes().increment(0);
    stale_answers().increment(0);
    describe_mirrors();
    describe_leases();
    describe_gates();
}

pub fn upload_sessions() -> Gauge {
    gauge!("portolan_upload_sessions")
}

pub fn upload_bytes() -> Counter {
    counter!("portolan_upload_bytes_total")
}

fn describe_mirrors() {
    describe_counter!(
        "portolan_upload_mirrors_total",
        "Number of copies that began during an upload, by their outcome."
    );
    for outcome in ["stored", "declined", "cancelled", "failed"] {
        upload_mirrors(outcome).increment(0);
    }
}

pub fn upload_mirrors(outcome: &'static str) -> Counter {
    counter!("portolan_upload_mirrors_total", "outcome" => outcome)
}

pub(crate) fn stale_answers() -> Counter {
    counter!("portolan_stale_answers_total")
}

/// `kind`: one of [`KEPT_KINDS`]. `result`: `hit` or `miss`.
pub fn kept_reads(kind: &'static str, result: &'static str) -> Counter {
    counter!("portolan_kept_reads_total", "kind" => kind, "result" => result)
}

/// `reason`: one of [`REFUSAL_REASONS`].
pub fn access_refusals(reason: &'static str) -> Counter {
    counter!("portolan_access_refusals_total", "reason" => reason)
}

pub fn admin_token_uses() -> Counter {
    counter!("portolan_access_admin_token_uses_total")
}

pub fn access_secret_ends() -> Gauge {
    gauge!("portolan_access_secret_ends_seconds")
}

pub fn collected_blobs() -> Counter {
    counter!("portolan_gc_blobs_total")
}

pub fn collected_bytes() -> Counter {
    counter!("portolan_gc_bytes_total")
}

pub fn gc_round() -> Gauge {
    gauge!("portolan_gc_round_seconds")
}

fn describe_gates() {
    describe_counter!("portolan_gate_decisions_total", "Number of writes of tags that gates have decided, by result.");
    for result in ["passed", "refused", "rehearsed", "overridden"] {
        gate_decisions(result).increment(0);
    }
}

pub fn gate_decisions(result: &'static str) -> Counter {
    counter!("portolan_gate_decisions_total", "result" => result)
}

fn describe_leases() {
    describe_counter!("portolan_tag_reads_total", "Number of reads of tags, by what has confirmed them.");
    describe_counter!(
        "portolan_intent_waits_total",
        "Number of changes of leased tags, by how the wait for other nodes ended."
    );
    for end in ["confirmed", "expired"] {
        intent_waits(end).increment(0);
    }
}

pub(crate) fn tag_reads(path: &'static str) -> Counter {
    counter!("portolan_tag_reads_total", "path" => path)
}

pub(crate) fn intent_waits(end: &'static str) -> Counter {
    counter!("portolan_intent_waits_total", "end" => end)
}
