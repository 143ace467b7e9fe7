//! Several ranges of a blob in one body: `multipart/byteranges` (RFC 9110, section 14.6).

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use portolan_replication::BlobReadError;
use std::collections::VecDeque;
use std::ops::Range;
use ulid::Ulid;

/// The delimiters of a multipart body.
pub(crate) struct Multipart {
    boundary: String,
    /// The header of each part, and the part's length in bytes.
    parts: VecDeque<(Bytes, u64)>,
    end: Bytes,
}

impl Multipart {
    /// `parts` of a blob of `size` bytes, in the order of the body. The boundary is random, so that nobody can push a
    /// blob that contains it.
    pub(crate) fn new(parts: &[Range<u64>], size: u64) -> Self {
        let boundary = Ulid::generate().to_string();
        let head = |(at, part): (usize, &Range<u64>)| {
            let line_end = if at == 0 { "" } else { "\r\n" };
            let range = content_range(part, size);
            let head = format!(
                "{line_end}--{boundary}\r\nContent-Type: application/octet-stream\r\nContent-Range: {range}\r\n\r\n"
            );
            (head.into(), part.end - part.start)
        };
        let parts = parts.iter().enumerate().map(head).collect();
        Self { end: format!("\r\n--{boundary}--\r\n").into(), parts, boundary }
    }

    pub(crate) fn content_type(&self) -> String {
        format!("multipart/byteranges; boundary={}", self.boundary)
    }

    /// The length of the whole body in bytes.
    pub(crate) fn length(&self) -> u64 {
        let parts = self.parts.iter().map(|(head, length)| head.len() as u64 + length);
        parts.sum::<u64>() + self.end.len() as u64
    }

    /// Inserts the delimiters into the concatenated bytes of all parts.
    pub(crate) fn delimit(
        self,
        bytes: BoxStream<'static, Result<Bytes, BlobReadError>>,
    ) -> BoxStream<'static, Result<Bytes, BlobReadError>> {
        let Self { mut parts, end, .. } = self;
        let mut remaining = 0;
        let pieces = bytes
            .map_ok(move |bytes| stream::iter(delimit_parts(bytes, &mut parts, &mut remaining).into_iter().map(Ok)));
        pieces.try_flatten().chain(stream::iter([Ok(end)])).boxed()
    }
}

/// Inserts the header of each part before its first byte. `remaining` counts the missing bytes of the current part.
fn delimit_parts(mut bytes: Bytes, parts: &mut VecDeque<(Bytes, u64)>, remaining: &mut u64) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        if *remaining == 0 {
            // Surplus bytes exceed the announced length, which aborts the response.
            let (head, length) = parts.pop_front().unwrap_or((Bytes::new(), u64::MAX));
            pieces.push(head);
            *remaining = length;
        }
        let piece =
            bytes.split_to(usize::try_from(*remaining).map_or(bytes.len(), |remaining| remaining.min(bytes.len())));
        *remaining -= piece.len() as u64;
        pieces.push(piece);
    }
    pieces
}

pub(crate) fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end.saturating_sub(1))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::Multipart;
    use bytes::{Bytes, BytesMut};
    use futures::{StreamExt, TryStreamExt, stream};

    #[tokio::test]
    async fn each_part_gets_its_header_for_any_chunk_size() {
        for length in 1..=6 {
            let multipart = Multipart::new(&[0..1, 7..9, 3..6], 10);
            let (boundary, announced) = (multipart.boundary.clone(), multipart.length());
            let pieces: Vec<_> = b"ahidef".chunks(length).map(|piece| Ok(Bytes::from_static(piece))).collect();
            let body: BytesMut = multipart.delimit(stream::iter(pieces).boxed()).try_collect().await.unwrap();
            let part = |range: &str, bytes: &str| {
                format!(
                    "--{boundary}\r\nContent-Type: application/octet-stream\r\nContent-Range: bytes {range}/10\r\n\r\n{bytes}\r\n"
                )
            };
            let expected =
                [part("0-0", "a"), part("7-8", "hi"), part("3-5", "def"), format!("--{boundary}--\r\n")].concat();
            assert_eq!((body.as_ref(), announced), (expected.as_bytes(), expected.len() as u64), "pieces of {length}");
        }
    }
}
