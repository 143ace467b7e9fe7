//! The log line of a request. It can bypass `tracing`, which takes longer for its fields than a node for a small read.

use portolan_oci::RepoName;
use serde::Serialize;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;

/// The module that the lines name. A level for it in `RUST_LOG` applies to them.
pub const REQUEST_LOG_TARGET: &str = "portolan_api::meter";

/// Initial size of a line in memory. Most are shorter.
const LINE_BYTES: usize = 512;

/// Writes a line, which is a JSON object. Only the time and the level, which is INFO, are missing.
pub type LineWriter = Box<dyn Fn(&[u8]) + Send + Sync>;

/// How the lines of requests are written.
pub enum RequestLog {
    /// Not at all.
    Off,
    /// By a function.
    Lines(LineWriter),
}

static REQUEST_LOG: OnceLock<RequestLog> = OnceLock::new();

/// Sets how the lines of requests are written, before the first request. Without this call, they are events of
/// `tracing`.
pub fn set_request_log(log: RequestLog) {
    // A process has one log.
    let _ = REQUEST_LOG.set(log);
}

/// The fields of the line, in their order.
pub(crate) struct LoggedRequest<'r> {
    pub(crate) request_id: &'r str,
    pub(crate) client: Option<SocketAddr>,
    pub(crate) forwarded_for: Option<IpAddr>,
    pub(crate) user_agent: Option<&'r str>,
    pub(crate) method: &'r str,
    pub(crate) path: &'r str,
    pub(crate) repo: Option<&'r RepoName>,
    pub(crate) reference: Option<&'r str>,
    pub(crate) status: u16,
    pub(crate) duration_ms: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) cut_short: bool,
}

/// A JSON object that has its first field. `serde_json` would examine each byte of each name and text on its own.
struct JsonFields(Vec<u8>);

impl JsonFields {
    #[inline]
    fn name(&mut self, name: &'static str) {
        self.0.extend_from_slice(b",\"");
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    #[inline]
    fn value(&mut self, name: &'static str, value: Option<impl Serialize>) {
        let Some(value) = value else { return };
        self.name(name);
        // Writing texts and numbers to memory cannot fail.
        let _ = serde_json::to_writer(&mut self.0, &value);
    }

    #[inline]
    fn text(&mut self, name: &'static str, text: Option<&str>) {
        let Some(text) = text else { return };
        // Without an early exit, the compiler examines many bytes with each instruction.
        if text.bytes().fold(false, |found, byte| found | matches!(byte, ..b' ' | b'"' | b'\\')) {
            return self.value(name, Some(text));
        }
        self.name(name);
        self.0.push(b'"');
        self.0.extend_from_slice(text.as_bytes());
        self.0.push(b'"');
    }
}

impl LoggedRequest<'_> {
    pub(crate) fn write(&self) {
        match REQUEST_LOG.get() {
            Some(RequestLog::Off) => {}
            Some(RequestLog::Lines(write)) => write(&self.to_json()),
            None => self.trace(),
        }
    }

    fn to_json(&self) -> Vec<u8> {
        let mut line = JsonFields(Vec::with_capacity(LINE_BYTES));
        line.0.extend_from_slice(b"{\"message\":\"request\"");
        line.text("request_id", Some(self.request_id));
        line.value("client", self.client);
        line.value("forwarded_for", self.forwarded_for);
        line.text("user_agent", self.user_agent);
        line.text("method", Some(self.method));
        line.text("path", Some(self.path));
        line.text("repo", self.repo.map(RepoName::as_str));
        line.text("reference", self.reference);
        line.value("status", Some(self.status));
        line.value("duration_ms", Some(self.duration_ms));
        line.value("received_bytes", Some(self.received_bytes));
        line.value("sent_bytes", Some(self.sent_bytes));
        line.value("cut_short", Some(self.cut_short));
        line.text("target", Some(REQUEST_LOG_TARGET));
        line.0.push(b'}');
        line.0
    }

    fn trace(&self) {
        tracing::info!(
            target: REQUEST_LOG_TARGET,
            request_id = %self.request_id,
            client = self.client.map(tracing::field::display),
            forwarded_for = self.forwarded_for.map(tracing::field::display),
            user_agent = self.user_agent,
            method = %self.method,
            path = %self.path,
            repo = self.repo.map(tracing::field::display),
            reference = self.reference,
            status = self.status,
            duration_ms = self.duration_ms,
            received_bytes = self.received_bytes,
            sent_bytes = self.sent_bytes,
            cut_short = self.cut_short,
            "request"
        );
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::LoggedRequest;
    use parking_lot::Mutex;
    use std::io::{self, Write};
    use std::sync::Arc;

    #[derive(Clone, Default)]
    struct Output(Arc<Mutex<Vec<u8>>>);

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The line that `tracing` writes with the settings of a node.
    fn traced(request: &LoggedRequest<'_>) -> String {
        let output = Output::default();
        let writer = output.clone();
        let log = tracing_subscriber::fmt().with_writer(move || writer.clone()).json().flatten_event(true).finish();
        tracing::subscriber::with_default(log, || request.trace());
        let line = output.0.lock().clone();
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn a_line_is_the_same_with_and_without_tracing() {
        let repo = "team/app".parse().unwrap();
        let short = LoggedRequest {
            request_id: "01KD7Q0M3Z5V8W9X2Y4B6C8D0E",
            client: None,
            forwarded_for: None,
            user_agent: None,
            method: "GET",
            path: "/v2/",
            repo: None,
            reference: None,
            status: 499,
            duration_ms: 0,
            received_bytes: 0,
            sent_bytes: 0,
            cut_short: true,
        };
        let long = LoggedRequest {
            client: Some("[2001:db8::1]:4711".parse().unwrap()),
            forwarded_for: Some("203.0.113.5".parse().unwrap()),
            user_agent: Some("a \"quoted\" \\ agent\u{1b}[31m é 日本\u{fffd}"),
            method: "M-SEARCH",
            path: "/v2/a%2Fb/\"\\\u{7f}\t/ü",
            repo: Some(&repo),
            reference: Some("v1"),
            status: 200,
            duration_ms: u64::MAX,
            received_bytes: 1 << 40,
            sent_bytes: 7,
            cut_short: false,
            ..short
        };
        let agents: Vec<String> = ('\0'..='\u{ff}').map(|c| format!("agent {c}")).collect();
        let with_agents = agents.iter().map(|agent| LoggedRequest { user_agent: Some(agent), ..short });
        for request in with_agents.chain([LoggedRequest { ..short }, long]) {
            let (traced, json) = (traced(&request), String::from_utf8(request.to_json()).unwrap());
            let (_, fields) = traced.split_once("\"level\":\"INFO\",").unwrap();
            assert_eq!(format!("{{{fields}"), format!("{json}\n"));
        }
    }
}
