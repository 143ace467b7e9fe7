//! The log of a node that does not run on a terminal: one JSON object per line.
//!
//! The lines of requests wait for each other, because a write for each would take longer than a small read. Every other
//! line is written before the call that logs it returns, after all earlier lines.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Longest time for which the line of a request waits.
const LONGEST_WAIT: Duration = Duration::from_millis(20);
/// Size of the waiting lines in bytes at which requests wait until they are written.
const WAITING_BYTES: usize = 1 << 20;

pub(crate) struct LogLines {
    /// Beginning of each line: the name of the node, because logs of several nodes are collected in one place.
    start: String,
    waiting: Mutex<WaitingLines>,
    /// Notified when the first line waits, and when the thread has to end.
    changed: Condvar,
    output: Mutex<LogOutput>,
}

#[derive(Default)]
struct WaitingLines {
    bytes: Vec<u8>,
    /// Whether the thread that writes them has ended.
    is_closed: bool,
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

/// Its lock is taken before the waiting lines are, so that all lines keep their order.
struct LogOutput {
    file: Box<dyn Write + Send>,
    /// Exchanged with the waiting lines for each write, so that both keep their memory.
    lines: Vec<u8>,
}

impl LogLines {
    pub(crate) fn new(node: &str, output: impl Write + Send + 'static) -> Arc<Self> {
        Arc::new(Self {
            start: format!("{{\"node\":{},", serde_json::Value::from(node)),
            waiting: Mutex::default(),
            changed: Condvar::new(),
            output: Mutex::new(LogOutput { file: Box::new(output), lines: Vec::new() }),
        })
    }

    /// Adds the line of a request. `event` is a JSON object without time and level.
    pub(crate) fn write_request(&self, event: &[u8]) {
        // A time before 1970 cannot be formatted.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut waiting = self.waiting.lock();
        let WaitingLines { bytes, head, .. } = &mut *waiting;
        let is_first = bytes.is_empty();
        self.add(bytes, head.at(now), event);
        waiting.bytes.push(b'\n');
        let may_wait = !waiting.is_closed && waiting.bytes.len() < WAITING_BYTES;
        drop(waiting);
        if !may_wait {
            // A log that cannot be written has no other place for errors.
            let _ = self.write_waiting();
        } else if is_first {
            self.changed.notify_one();
        }
    }

    /// Adds a JSON object with further fields at its beginning.
    fn add(&self, lines: &mut Vec<u8>, fields: &[u8], object: &[u8]) {
        for part in [self.start.as_bytes(), fields, object.strip_prefix(b"{").unwrap_or(object)] {
            lines.extend_from_slice(part);
        }
    }

    /// Returns once all lines have been written that were added before the call.
    fn write_waiting(&self) -> io::Result<()> {
        let mut output = self.output.lock();
        let LogOutput { file, lines } = &mut *output;
        std::mem::swap(&mut self.waiting.lock().bytes, lines);
        let written = file.write_all(lines);
        lines.clear();
        written
    }

    fn write_until_closed(&self) {
        let mut waiting = self.waiting.lock();
        while !waiting.is_closed {
            if waiting.bytes.is_empty() {
                self.changed.wait(&mut waiting);
            } else {
                self.changed.wait_for(&mut waiting, LONGEST_WAIT);
                let _ = MutexGuard::unlocked(&mut waiting, || self.write_waiting());
            }
        }
    }
}

impl Write for &LogLines {
    /// Each call gets a whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.add(&mut self.waiting.lock().bytes, b"", line);
        self.write_waiting()?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The thread that writes the lines of requests. Dropping it writes those that still wait. From then on, none waits.
pub(crate) struct LogThread {
    lines: Arc<LogLines>,
    /// `None` once it has ended.
    thread: Option<JoinHandle<()>>,
}

impl LogThread {
    pub(crate) fn start(lines: Arc<LogLines>) -> io::Result<Self> {
        let writer = Arc::clone(&lines);
        let thread = thread::Builder::new().name("log".to_owned()).spawn(move || writer.write_until_closed())?;
        Ok(Self { lines, thread: Some(thread) })
    }
}

impl Drop for LogThread {
    fn drop(&mut self) {
        self.lines.waiting.lock().is_closed = true;
        self.lines.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread is in the log already.
            let _ = thread.join();
        }
        let _ = self.lines.write_waiting();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{LineHead, LogLines, LogThread, WAITING_BYTES};
    use serde_json::Value;
    use std::io::{self, Write};
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::time::Duration;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Sends each write to the test.
    struct Output(Sender<Vec<u8>>);

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(io::Error::other)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The messages of the next write.
    fn messages(output: &Receiver<Vec<u8>>) -> Vec<String> {
        let text = String::from_utf8(output.recv_timeout(TIMEOUT).unwrap()).unwrap();
        assert!(text.ends_with('\n'), "{text:?}");
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let message = |line: Value| {
            assert_eq!(line["node"], "eu-\"1", "{line}");
            line["message"].as_str().unwrap().to_owned()
        };
        lines.map(message).collect()
    }

    #[test]
    fn only_lines_of_requests_wait_and_all_keep_their_order() {
        let (sender, output) = channel();
        let log = LogLines::new("eu-\"1", Output(sender));
        for message in ["1", "2"] {
            log.write_request(format!("{{\"message\":\"{message}\"}}").as_bytes());
        }
        assert!(output.try_recv().is_err(), "a write for the line of a request");
        (&*log).write_all(b"{\"level\":\"WARN\",\"message\":\"3\"}\n").unwrap();
        assert_eq!(messages(&output), ["1", "2", "3"]);
        assert!(output.try_recv().is_err(), "a line was written twice");
    }

    #[test]
    fn a_request_has_time_and_level() {
        let (sender, output) = channel();
        let log = LogLines::new("a", Output(sender));
        log.write_request(b"{\"message\":\"request\"}");
        log.write_waiting().unwrap();
        let text = String::from_utf8(output.recv_timeout(TIMEOUT).unwrap()).unwrap();
        let rest = text.strip_prefix("{\"node\":\"a\",\"timestamp\":\"").unwrap();
        let (time, rest) = rest.split_once('"').unwrap();
        let shape: String = time.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        assert_eq!(shape, "0000-00-00T00:00:00.000000Z");
        assert_eq!(rest, ",\"level\":\"INFO\",\"message\":\"request\"}\n");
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
    fn the_thread_writes_lines_of_requests_soon_and_its_end_writes_the_last() {
        let (sender, output) = channel();
        let log = LogLines::new("eu-\"1", Output(sender));
        let thread = LogThread::start(Arc::clone(&log)).unwrap();
        log.write_request(b"{\"message\":\"soon\"}");
        assert_eq!(messages(&output), ["soon"]);
        log.write_request(b"{\"message\":\"last\"}");
        drop(thread);
        assert_eq!(messages(&output), ["last"]);
        log.write_request(b"{\"message\":\"late\"}");
        assert_eq!(messages(&output), ["late"]);
    }

    #[test]
    fn the_waiting_lines_are_limited() {
        let (sender, output) = channel();
        let log = LogLines::new("a", Output(sender));
        let event = format!("{{\"message\":\"{}\"}}", "x".repeat(WAITING_BYTES / 4));
        for _ in 0..4 {
            log.write_request(event.as_bytes());
        }
        assert!(output.try_recv().is_ok());
    }
}
