//! Records each request in the metrics, the log, the trace and the audit log.
//!
//! - `meter`: follows a request to the last byte of its response.
//! - `request_metrics`, `request_log`, `span`, `audit_event`: the four records.

pub(crate) mod audit_event;
pub(crate) mod meter;
pub(crate) mod request_log;
pub(crate) mod request_metrics;
pub(crate) mod span;
