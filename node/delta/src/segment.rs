//! The bytes of a segment. Readers return `None` for an invalid one.

use crate::patch::WindowPatch;
use crate::piece::MAX_PIECE_BYTES;
use crate::varint;
use zstd_safe::{CCtx, DCtx};

/// The version of the format. Sender and receiver must agree on it, because segments do not contain it.
pub const FORMAT: u32 = 1;
/// No segment is longer, and none yields more bytes of the blob.
pub const MAX_SEGMENT_BYTES: usize = HEADER_BYTES + MAX_PIECE_BYTES;

/// The checksum and the kind.
const HEADER_BYTES: usize = 5;
const VERBATIM: u8 = 0;
const PATCHED: u8 = 1;
const ZSTD_LEVEL: i32 = 7;

pub(crate) struct DeltaSegment<'a> {
    /// The CRC32C of the blob from its start to the end of this segment, which also reveals a wrong order.
    pub(crate) checksum: u32,
    pub(crate) body: SegmentBody<'a>,
}

pub(crate) enum SegmentBody<'a> {
    /// Bytes of the blob.
    Verbatim(&'a [u8]),
    Patched {
        blob_bytes: usize,
        window_start: usize,
        framing: Vec<u8>,
        patch: WindowPatch,
    },
}

impl<'a> DeltaSegment<'a> {
    pub(crate) fn write(&self, context: &mut CCtx) -> Vec<u8> {
        let mut output = self.checksum.to_le_bytes().to_vec();
        match &self.body {
            SegmentBody::Verbatim(bytes) => {
                output.push(VERBATIM);
                output.extend_from_slice(bytes);
            }
            SegmentBody::Patched { blob_bytes, window_start, framing, patch } => {
                output.push(PATCHED);
                varint::write(&mut output, *blob_bytes);
                varint::write(&mut output, *window_start);
                for stream in [framing, &patch.instructions, &patch.gaps, &patch.differences, &patch.new_bytes] {
                    write_stream(&mut output, stream, context);
                }
            }
        }
        output
    }

    pub(crate) fn read(segment: &'a [u8], context: &mut DCtx) -> Option<Self> {
        if segment.len() > MAX_SEGMENT_BYTES {
            return None;
        }
        let (checksum, mut input) = segment.split_first_chunk()?;
        let body = match *input.split_off_first()? {
            VERBATIM => SegmentBody::Verbatim(std::mem::take(&mut input)),
            PATCHED => SegmentBody::Patched {
                blob_bytes: read_length(&mut input)?,
                window_start: varint::read(&mut input)?,
                framing: read_stream(&mut input, context)?,
                patch: WindowPatch {
                    instructions: read_stream(&mut input, context)?,
                    gaps: read_stream(&mut input, context)?,
                    differences: read_stream(&mut input, context)?,
                    new_bytes: read_stream(&mut input, context)?,
                },
            },
            _ => return None,
        };
        input.is_empty().then_some(Self { checksum: u32::from_le_bytes(*checksum), body })
    }
}

fn write_stream(output: &mut Vec<u8>, stream: &[u8], context: &mut CCtx) {
    let mut frame = vec![0; zstd_safe::compress_bound(stream.len())];
    let stored = match context.compress(frame.as_mut_slice(), stream, ZSTD_LEVEL) {
        Ok(length) if length < stream.len() => &frame[..length],
        _ => stream,
    };
    varint::write(output, stream.len());
    varint::write(output, stored.len());
    output.extend_from_slice(stored);
}

fn read_stream(input: &mut &[u8], context: &mut DCtx) -> Option<Vec<u8>> {
    let (length, stored_length) = (read_length(input)?, read_length(input)?);
    let stored = input.split_off(..stored_length)?;
    if stored_length == length {
        return Some(stored.to_vec());
    }
    // RocksDB links the decoders of the legacy formats of zstd, which input from the network must not reach.
    let is_one_frame = stored.starts_with(&zstd_safe::MAGICNUMBER.to_le_bytes())
        && zstd_safe::find_frame_compressed_size(stored) == Ok(stored_length);
    let mut stream = vec![0; length];
    (is_one_frame && context.decompress(stream.as_mut_slice(), stored) == Ok(length)).then_some(stream)
}

fn read_length(input: &mut &[u8]) -> Option<usize> {
    varint::read(input).filter(|length| *length <= MAX_PIECE_BYTES)
}
