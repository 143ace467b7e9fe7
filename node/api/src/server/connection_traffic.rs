//! The traffic of one connection as its socket sees it. It distinguishes an idle client from one that has begun a
//! request.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The first bytes of an HTTP/2 connection (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Counters of one connection, shared by its socket and the code that applies the timeouts.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTraffic {
    received: AtomicU64,
    sent: AtomicU64,
    http2: AtomicBool,
    sends_more: AtomicBool,
    is_unsent: AtomicBool,
}

impl ConnectionTraffic {
    /// Counts received bytes. The first ones, in one read or in several, show whether the connection uses HTTP/2.
    pub(crate) fn receive(&self, bytes: &[u8]) {
        let before = self.received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let expected = usize::try_from(before).ok().and_then(|before| HTTP2_PREFACE.get(before..));
        if let Some(expected) = expected.filter(|expected| !expected.is_empty() && !bytes.is_empty()) {
            let seen = bytes.len().min(expected.len());
            let continues = bytes[..seen] == expected[..seen] && (before == 0 || self.is_http2());
            self.http2.store(continues, Ordering::Relaxed);
        }
    }

    pub(crate) fn send(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Records whether data of a response waits for the client.
    pub(crate) fn hold_unsent(&self, unsent: bool) {
        self.is_unsent.store(unsent, Ordering::Relaxed);
    }

    /// Whether response data still waits for the client. A response body ends when it is buffered, not when it is sent.
    pub(crate) fn is_unsent(&self) -> bool {
        self.is_unsent.load(Ordering::Relaxed)
    }

    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Bytes received and sent so far.
    pub(crate) fn moved(&self) -> u64 {
        self.received() + self.sent.load(Ordering::Relaxed)
    }

    /// Whether the connection uses HTTP/2, where clients also send settings, pings and window updates without a
    /// request.
    pub(crate) fn is_http2(&self) -> bool {
        self.http2.load(Ordering::Relaxed)
    }

    /// Records whether the rest of a request's body is still to come.
    pub(crate) fn expect_more(&self, more: bool) {
        self.sends_more.store(more, Ordering::Relaxed);
    }

    /// Whether the client may continue to send after its last response: the rest of a body, or HTTP/2 window updates.
    pub(crate) fn expects_more(&self) -> bool {
        self.sends_more.load(Ordering::Relaxed) || self.is_http2()
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionTraffic, HTTP2_PREFACE};

    #[test]
    fn the_http2_preface_is_recognized_across_reads() {
        let input = [HTTP2_PREFACE, b"settings"].concat();
        for size in [1, 3, 10, 23, 24, 25, input.len()] {
            let traffic = ConnectionTraffic::default();
            input.chunks(size).for_each(|piece| traffic.receive(piece));
            assert!(traffic.is_http2(), "{size} bytes at a time");
        }
        for pieces in
            [&["GET /v2/ HTTP/1.1\r\n"][..], &["P", "UT /v2/a HTTP/1.1\r\n", "PRI *"], &["PRI * HTTP/1", ".1\r\n"]]
        {
            let traffic = ConnectionTraffic::default();
            pieces.iter().for_each(|piece| traffic.receive(piece.as_bytes()));
            assert!(!traffic.is_http2(), "{pieces:?}");
        }
    }
}
