//! The log of a node. One thread writes it, so that a reader that hangs stops no request: lines are dropped instead.
//!
//! The lines of requests wait for each other, because a write for each would take longer than a small read. While the
//! reader keeps up, every other line is written before the call that logs it returns, after all earlier lines.

use metrics::{counter, describe_counter};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Longest time for which the line of a request waits.
const LONGEST_WAIT: Duration = Duration::from_millis(20);
/// Time for which a caller waits for a write. After that, no caller waits until the reader has caught up.
const WRITE_TIMEOUT: Duration = Duration::from_millis(50);
/// Size of the waiting lines in bytes from which those of requests are dropped.
const REQUEST_BYTES: usize = 1 << 20;
/// The same for all other lines, which are rarer and say more.
const WAITING_BYTES: usize = 2 * REQUEST_BYTES;
const DROPPED_LINES: &str = "portolan_log_dropped_lines_total";

pub(crate) struct LogLines {
    /// Beginning of each JSON object: the name of the node, because logs of several nodes are collected in one place.
    /// Empty for text.
    start: String,
    waiting: Mutex<WaitingLines>,
    /// Notified when the first line waits, and when a caller does.
    added: Condvar,
    /// Notified after each write.
    written: Condvar,
}

#[derive(Default)]
struct WaitingLines {
    bytes: Vec<u8>,
    /// Number of all lines so far, without the dropped ones.
    added: u64,
    /// Number of those whose write has ended.
    written: u64,
    /// Number of dropped lines that the log has not reported yet.
    dropped: u64,
    /// Whether a caller waits for these lines.
    is_awaited: bool,
    /// Whether a caller has waited in vain since all lines were last written.
    is_behind: bool,
    head: LineHead,
}

/// Time and level in the format of `tracing`. Within a second, only six digits change.
#[derive(Default)]
struct LineHead {
    second: Option<u64>,
    text: Vec<u8>,
}

impl LineHead {
    const END: &str = "\",\"level\":\"INFO\",";

    fn at(&mut self, since_epoch: Duration) -> &[u8] {
        if self.second != Some(since_epoch.as_secs()) {
            self.second = Some(since_epoch.as_secs());
            let time = humantime::format_rfc3339_micros(UNIX_EPOCH + since_epoch);
            self.text = format!("\"timestamp\":\"{time}{}", Self::END).into_bytes();
        }
        let (end, mut micros) = (self.text.len() - Self::END.len() - "Z".len(), since_epoch.subsec_micros());
        for digit in self.text[end - 6..end].iter_mut().rev() {
            (*digit, micros) = (b'0' + (micros % 10) as u8, micros / 10);
        }
        &self.text
    }
}

impl WaitingLines {
    fn drop_line(&mut self) {
        self.dropped += 1;
        counter!(DROPPED_LINES).increment(1);
    }
}

pub(crate) fn register_metric() {
    describe_counter!(DROPPED_LINES, "Number of log lines that were dropped because standard error did not take them.");
    counter!(DROPPED_LINES).increment(0);
}

impl LogLines {
    /// Starts a log of JSON objects with the name of the `node`, or else of text. Its thread ends with the process,
    /// because nothing can interrupt a write that hangs.
    pub(crate) fn start(node: Option<&str>, output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let lines = Arc::new(Self {
            start: node.map(|node| format!("{{\"node\":{},", serde_json::Value::from(node))).unwrap_or_default(),
            waiting: Mutex::default(),
            added: Condvar::new(),
            written: Condvar::new(),
        });
        let writer = Arc::clone(&lines);
        thread::Builder::new().name("log".to_owned()).spawn(move || writer.write_forever(output))?;
        Ok(lines)
    }

    /// Adds the line of a request. `event` is a JSON object without time and level.
    pub(crate) fn write_request(&self, event: &[u8]) {
        // A time before 1970 cannot be formatted.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut waiting = self.waiting.lock();
        if waiting.is_behind && waiting.bytes.len() >= REQUEST_BYTES {
            return waiting.drop_line();
        }
        let WaitingLines { bytes, head, added, .. } = &mut *waiting;
        if bytes.is_empty() {
            self.added.notify_one();
        }
        self.add(bytes, head.at(now), event);
        bytes.push(b'\n');
        *added += 1;
        if waiting.bytes.len() >= REQUEST_BYTES && !waiting.is_behind {
            self.await_write(&mut waiting, WRITE_TIMEOUT);
        }
    }

    /// Waits until all lines so far are written, for at most `limit`.
    pub(crate) fn flush_within(&self, limit: Duration) {
        self.await_write(&mut self.waiting.lock(), limit);
    }

    /// Adds a JSON object with further fields at its beginning.
    fn add(&self, lines: &mut Vec<u8>, fields: &[u8], object: &[u8]) {
        for part in [self.start.as_bytes(), fields, object.strip_prefix(b"{").unwrap_or(object)] {
            lines.extend_from_slice(part);
        }
    }

    fn await_write(&self, waiting: &mut MutexGuard<'_, WaitingLines>, limit: Duration) {
        let last = waiting.added;
        waiting.is_awaited = true;
        self.added.notify_one();
        self.written.wait_while_for(waiting, |waiting| waiting.written < last, limit);
        waiting.is_behind |= waiting.written < last;
    }

    fn write_forever(&self, mut output: impl Write) {
        // Exchanged with the waiting lines for each write, so that both keep their memory.
        let mut lines = Vec::new();
        let mut waiting = self.waiting.lock();
        loop {
            self.added.wait_while(&mut waiting, |waiting| waiting.bytes.is_empty());
            self.added.wait_while_for(&mut waiting, |waiting| !waiting.is_awaited && !waiting.is_behind, LONGEST_WAIT);
            std::mem::swap(&mut waiting.bytes, &mut lines);
            waiting.is_awaited = false;
            let last = waiting.added;
            if MutexGuard::unlocked(&mut waiting, || output.write_all(&lines)).is_err() {
                counter!(DROPPED_LINES).increment(last - waiting.written);
            }
            lines.clear();
            waiting.written = last;
            self.written.notify_all();
            if waiting.dropped > 0 && waiting.bytes.len() < WAITING_BYTES {
                // The log is still behind, so this line does not wait for its own thread.
                let lines = std::mem::take(&mut waiting.dropped);
                MutexGuard::unlocked(&mut waiting, || {
                    tracing::warn!(lines, "dropped log lines: the reader of standard error is too slow");
                });
            }
            waiting.is_behind &= !waiting.bytes.is_empty();
        }
    }
}

impl Write for &LogLines {
    /// Each call gets a whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut waiting = self.waiting.lock();
        if waiting.is_behind && waiting.bytes.len() >= WAITING_BYTES {
            waiting.drop_line();
            return Ok(line.len());
        }
        self.add(&mut waiting.bytes, b"", line);
        waiting.added += 1;
        if !waiting.is_behind {
            self.await_write(&mut waiting, WRITE_TIMEOUT);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{DROPPED_LINES, LineHead, LogLines, WAITING_BYTES};
    use metrics_exporter_prometheus::PrometheusBuilder;
    use serde_json::Value;
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;
    use std::time::Duration;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// A log, and its lines. Writes hang once the test has left enough of them unread.
    fn start(node: Option<&str>) -> (Arc<LogLines>, impl Iterator<Item = String>) {
        let (output, reader) = UnixStream::pair().unwrap();
        reader.set_read_timeout(Some(TIMEOUT)).unwrap();
        (LogLines::start(node, output).unwrap(), BufReader::new(reader).lines().map(Result::unwrap))
    }

    #[test]
    fn all_lines_name_the_node_and_keep_their_order() {
        let (log, mut lines) = start(Some("eu-\"1"));
        log.write_request(b"{\"message\":1}");
        (&*log).write_all(b"{\"level\":\"WARN\",\"message\":2}\n").unwrap();
        log.write_request(b"{\"message\":3}");
        for message in 1..=3 {
            let line: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
            assert!(line["node"] == "eu-\"1" && line["message"] == message, "{line}");
        }
    }

    #[test]
    fn a_request_has_time_and_level() {
        let (log, mut lines) = start(Some("a"));
        log.write_request(b"{\"message\":\"request\"}");
        let shape = lines.next().unwrap().replace(|character: char| character.is_ascii_digit(), "0");
        assert_eq!(
            shape,
            r#"{"node":"a","timestamp":"0000-00-00T00:00:00.000000Z","level":"INFO","message":"request"}"#
        );
    }

    #[test]
    fn the_time_is_exact_within_and_across_seconds() {
        let mut head = LineHead::default();
        for (micros, time) in [(7, "00.000007"), (987_650, "00.987650"), (1_000_020, "01.000020"), (3, "00.000003")] {
            let expected = format!("\"timestamp\":\"1970-01-01T00:00:{time}Z\",\"level\":\"INFO\",");
            assert_eq!(String::from_utf8_lossy(head.at(Duration::from_micros(micros))), expected);
        }
    }

    #[test]
    fn a_reader_that_hangs_loses_counted_requests_but_no_warning() {
        const REQUESTS: usize = 5_000;
        let (log, lines) = start(Some("a"));
        let recorder = PrometheusBuilder::new().build_recorder();
        let event = format!("{{\"message\":\"{}\"}}", "x".repeat(1_000));
        metrics::with_local_recorder(&recorder, || (0..REQUESTS).for_each(|_| log.write_request(event.as_bytes())));
        (&*log).write_all(b"{\"message\":\"warning\"}\n").unwrap();
        let dropped = REQUESTS - lines.take_while(|line| !line.contains("warning")).count();
        let metrics = recorder.handle().render();
        assert!(metrics.contains(&format!("{DROPPED_LINES} {dropped}\n")), "{dropped} are missing: {metrics}");
    }

    #[test]
    fn text_for_a_terminal_that_hangs_is_limited_too() {
        let (log, mut lines) = start(None);
        let line = "x".repeat(1_000) + "\n";
        (0..6_000).for_each(|_| (&*log).write_all(line.as_bytes()).unwrap());
        assert!(log.waiting.lock().bytes.len() < WAITING_BYTES + line.len());
        assert_eq!(lines.next().unwrap(), line.trim_end());
    }
}
