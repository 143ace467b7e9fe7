//! The format in which backups store the state and the log: a sequence of frames.
//!
//! ```text
//! 'r' family:1 length:4 key length:4 value    a row of the state
//! 'e' index:8 length:4 proposal               an entry of the log
//! '.' index:8                                 the end: everything up to this log index is included
//! ```
//!
//! Numbers are big-endian. A family is its position in [`Family::ALL`], which never changes. Keys and values are those
//! of the state, so later versions read them as they read their own rows. An archive without an end is truncated.

use bytes::{Buf, Bytes, BytesMut};
use portolan_meta::family::Family;

const ROW: u8 = b'r';
const ENTRY: u8 = b'e';
const END: u8 = b'.';

/// Longest key, value or proposal, in bytes. Longer ones are damage.
const MAX_FIELD_BYTES: usize = 64 << 20;

/// A part of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveFrame {
    /// A row of the state.
    Row {
        /// Its column family.
        family: Family,
        key: Bytes,
        value: Bytes,
    },
    /// An entry of the log.
    Entry {
        /// Its log index.
        index: u64,
        /// The proposal, as in the log; see [`portolan_meta::codec::decode_proposal`].
        proposal: Bytes,
    },
    End {
        /// Newest log index that the archive includes.
        index: u64,
    },
}

/// The archive is damaged, or a newer version has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The archive has an unknown kind of frame.
    #[error("unknown frame {0:#04x}")]
    UnknownFrame(u8),
    /// The archive has a row of an unknown column family.
    #[error("unknown column family {0}")]
    UnknownFamily(u8),
    /// A length is not plausible.
    #[error("a field has an invalid length of {0} bytes")]
    TooLong(usize),
}

impl ArchiveFrame {
    /// Appends the frame to an archive.
    pub fn encode(&self, archive: &mut Vec<u8>) {
        match self {
            Self::Row { family, key, value } => {
                let position = Family::ALL.iter().position(|known| known == family).unwrap_or_default();
                archive.extend([ROW, u8::try_from(position).unwrap_or_default()]);
                put_field(archive, key);
                put_field(archive, value);
            }
            Self::Entry { index, proposal } => {
                archive.push(ENTRY);
                archive.extend(index.to_be_bytes());
                put_field(archive, proposal);
            }
            Self::End { index } => {
                archive.push(END);
                archive.extend(index.to_be_bytes());
            }
        }
    }
}

fn put_field(archive: &mut Vec<u8>, field: &[u8]) {
    let length = u32::try_from(field.len()).expect("rows and proposals are far smaller than 4 GiB");
    archive.extend(length.to_be_bytes());
    archive.extend(field);
}

/// Decodes an archive that arrives in pieces of any length.
#[derive(Debug, Default)]
pub struct ArchiveDecoder {
    received: BytesMut,
}

impl ArchiveDecoder {
    /// Adds the next piece.
    pub fn push(&mut self, piece: &[u8]) {
        self.received.extend_from_slice(piece);
    }

    /// Returns the next frame; `None` if its end has not arrived yet.
    ///
    /// # Errors
    /// See [`ArchiveError`].
    pub fn next_frame(&mut self) -> Result<Option<ArchiveFrame>, ArchiveError> {
        let mut rest = &self.received[..];
        let Some(frame) = decode(&mut rest)? else { return Ok(None) };
        let length = self.received.len() - rest.len();
        self.received.advance(length);
        Ok(Some(frame))
    }

    /// Whether bytes of an incomplete frame are left.
    #[must_use]
    pub fn has_rest(&self) -> bool {
        !self.received.is_empty()
    }
}

fn decode(rest: &mut &[u8]) -> Result<Option<ArchiveFrame>, ArchiveError> {
    let Some(kind) = take(rest, 1).map(|bytes| bytes[0]) else { return Ok(None) };
    match kind {
        ROW => {
            let Some(position) = take(rest, 1).map(|bytes| bytes[0]) else { return Ok(None) };
            let family = Family::ALL.get(usize::from(position)).ok_or(ArchiveError::UnknownFamily(position))?;
            let Some(key) = take_field(rest)? else { return Ok(None) };
            let Some(value) = take_field(rest)? else { return Ok(None) };
            Ok(Some(ArchiveFrame::Row { family: *family, key, value }))
        }
        ENTRY => {
            let Some(index) = take_number(rest) else { return Ok(None) };
            Ok(take_field(rest)?.map(|proposal| ArchiveFrame::Entry { index, proposal }))
        }
        END => Ok(take_number(rest).map(|index| ArchiveFrame::End { index })),
        other => Err(ArchiveError::UnknownFrame(other)),
    }
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    take(rest, 8).map(|mut bytes| bytes.get_u64())
}

fn take_field(rest: &mut &[u8]) -> Result<Option<Bytes>, ArchiveError> {
    let Some(mut length) = take(rest, 4) else { return Ok(None) };
    let length = length.get_u32() as usize;
    if length > MAX_FIELD_BYTES {
        return Err(ArchiveError::TooLong(length));
    }
    Ok(take(rest, length).map(Bytes::copy_from_slice))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ArchiveDecoder, ArchiveError, ArchiveFrame, Bytes, Family};

    fn frames() -> Vec<ArchiveFrame> {
        let row = |family, key, value| ArchiveFrame::Row {
            family,
            key: Bytes::from_static(key),
            value: Bytes::from_static(value),
        };
        vec![
            row(Family::Sys, b"meta.clock", b"\x01"),
            row(Family::Dedupe, b"k", b""),
            ArchiveFrame::Entry { index: 258, proposal: Bytes::from_static(b"p") },
            ArchiveFrame::End { index: 258 },
        ]
    }

    /// Backups of earlier versions have these bytes.
    const ENCODED: &[u8] = b"r\x00\x00\x00\x00\x0ameta.clock\x00\x00\x00\x01\x01r\x0f\x00\x00\x00\x01k\x00\x00\x00\x00\
        e\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x01p.\x00\x00\x00\x00\x00\x00\x01\x02";

    #[test]
    fn frames_keep_their_encoding() {
        let mut archive = Vec::new();
        frames().iter().for_each(|frame| frame.encode(&mut archive));
        assert_eq!(archive.escape_ascii().to_string(), ENCODED.escape_ascii().to_string());
    }

    #[test]
    fn an_archive_is_decoded_from_pieces_of_any_length() {
        for length in 1..=ENCODED.len() {
            let (mut decoder, mut found) = (ArchiveDecoder::default(), Vec::new());
            for piece in ENCODED.chunks(length) {
                decoder.push(piece);
                while let Some(frame) = decoder.next_frame().unwrap() {
                    found.push(frame);
                }
            }
            assert_eq!((found, decoder.has_rest()), (frames(), false), "{length}");
        }
    }

    #[test]
    fn damage_is_reported_and_a_truncated_frame_is_not_complete() {
        for (archive, expected) in [
            (&b"x"[..], Err(ArchiveError::UnknownFrame(b'x'))),
            (b"r\x10", Err(ArchiveError::UnknownFamily(16))),
            (b"r\x00\xff\xff\xff\xff", Err(ArchiveError::TooLong(0xffff_ffff))),
            (&ENCODED[..20], Ok(None)),
        ] {
            let mut decoder = ArchiveDecoder::default();
            decoder.push(archive);
            assert_eq!(decoder.next_frame(), expected);
            assert!(decoder.has_rest());
        }
    }
}
