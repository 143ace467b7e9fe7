use crate::bits::BitWriter;
use crate::patch::WindowPatch;
use crate::piece::{FramingKind, MAX_PIECE_BYTES, PIECE_BYTES};
use crate::rebuild::rebuild;
use crate::segment::{DeltaSegment, SegmentBody};
use crate::tokenizer::BlobTokenizer;
use crate::{BlobProbe, DeltaDecoder, DeltaEncoder, DeltaError, MAX_SEGMENT_BYTES, varint};
use flate2::{Compression, GzBuilder};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use std::io::{self, Cursor, Read, Write};

const MIB: usize = 1 << 20;
const GZIP_HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
const RECORDED_BASE: &[u8] = include_bytes!("../tests/format-1/base.gz");

struct FailingSource;

impl Read for FailingSource {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

fn open(bytes: &[u8]) -> Box<dyn Read + Send> {
    Box::new(Cursor::new(bytes.to_vec()))
}

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// Has short and long runs, matches and codes.
fn content(seed: u64, length: usize) -> Vec<u8> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut bytes = Vec::new();
    while bytes.len() < length {
        let longest = if rng.random_ratio(1, 30) { 400 } else { 8 };
        for _ in 0..rng.random_range(1..longest) {
            bytes.push(rng.next_u32().leading_zeros() as u8 * 7 + rng.random_range(0..16));
        }
        let distance = rng.random_range(1..=bytes.len().min(32_768));
        for _ in 0..rng.random_range(0..longest) {
            bytes.push(bytes[bytes.len() - distance]);
        }
    }
    bytes
}

fn edited(bytes: &[u8], rng: &mut SmallRng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let at = rng.random_range(0..=bytes.len());
    let end = bytes.len().min(at + rng.random_range(0..3));
    bytes.splice(at..end, noise(rng.random(), rng.random_range(0..3)));
    bytes
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzBuilder::new().write(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Has several members, header fields, blocks of each type, empty blocks and trailing bytes.
fn varied_gzip(seed: u64, bytes: &[u8]) -> Vec<u8> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut blob = Vec::new();
    for member in bytes.chunks(rng.random_range(2000..20_000)).chain([&[][..]]) {
        let mut header = GZIP_HEADER.to_vec();
        for (flag, field) in [(4, &b"\x03\0a\0b"[..]), (8, b"name\0"), (16, b"comment\0"), (2, b"\x12\x34")] {
            if rng.random() {
                header[3] |= flag;
                header.extend(field);
            }
        }
        let mut encoder = GzBuilder::new().write(Vec::new(), Compression::new(rng.random_range(0..7)));
        for block in member.chunks(1 << rng.random_range(5..15)) {
            encoder.write_all(block).unwrap();
            (0..rng.random_range(0..3)).for_each(|_| encoder.flush().unwrap());
        }
        blob.extend(header);
        blob.extend(&encoder.finish().unwrap()[GZIP_HEADER.len()..]);
    }
    blob.extend(noise(seed, rng.random_range(0..3) * 7));
    blob
}

/// A member with these bits, in the order of the stream.
fn member_of_bits(bits: &str) -> Vec<u8> {
    let mut bytes = vec![0; bits.len() / 8 + 16];
    let mut writer = BitWriter::new(&mut bytes);
    bits.bytes().filter(|bit| *bit != b' ').for_each(|bit| writer.write((bit - b'0').into(), 1).unwrap());
    [GZIP_HEADER, &bytes].concat()
}

fn encode(blob: &[u8], base: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, DeltaError> {
    let mut encoder = DeltaEncoder::new(open(blob), open(base), open(base));
    std::iter::from_fn(|| encoder.encode_piece(limit).transpose()).collect()
}

/// Panics at a wrong byte, also if an error follows.
fn decode(blob: &[u8], base: &[u8], segments: &[Vec<u8>]) -> Result<(), DeltaError> {
    let mut decoder = DeltaDecoder::new(open(base), blob.len() as u64);
    let mut rest = blob;
    for segment in segments {
        assert!(!decoder.is_complete());
        rest = rest.strip_prefix(decoder.decode(segment)?.as_slice()).expect("only right bytes are returned");
    }
    assert!(rest.is_empty() && decoder.is_complete());
    Ok(())
}

fn delta_bytes(blob: &[u8], base: &[u8]) -> usize {
    let segments = encode(blob, base, PIECE_BYTES).unwrap();
    decode(blob, base, &segments).unwrap();
    segments.iter().map(Vec::len).sum()
}

/// Returns whether the tokenizer accepts the blob. Unlike the encoder, it cannot resort to verbatim segments.
fn check_pieces(blob: &[u8], limit: usize) -> bool {
    let mut tokenizer = BlobTokenizer::new(blob);
    let mut rebuilt = Vec::new();
    while let Some(piece) = tokenizer.next_piece(limit).unwrap() {
        if !piece.is_reproducible {
            return false;
        }
        assert!(!piece.bytes.is_empty() && piece.framing.len() <= MAX_PIECE_BYTES);
        rebuilt.extend(rebuild(piece.tokens, piece.framing, piece.bytes.len()).unwrap());
    }
    assert!(rebuilt == blob);
    true
}

/// Two similar blobs, and a size for their pieces.
struct GeneratedPair {
    base: Vec<u8>,
    blob: Vec<u8>,
    limit: usize,
}

fn for_each_pair(count: u64, check: impl Fn(GeneratedPair, &mut SmallRng)) {
    for seed in 0..count {
        eprintln!("seed {seed}");
        let mut rng = SmallRng::seed_from_u64(seed);
        let old = content(seed, 1 << rng.random_range(0..17));
        let new = edited(&edited(&old, &mut rng), &mut rng);
        let limit = 1 + old.len() / 500 + (rng.random_range(0..1 << 16) >> rng.random_range(0..17));
        check(GeneratedPair { base: varied_gzip(seed, &old), blob: varied_gzip(seed, &new), limit }, &mut rng);
    }
}

#[test]
fn valid_gzip_is_rebuilt_for_any_cut_into_segments() {
    for_each_pair(200, |GeneratedPair { base, blob, limit }, _| {
        assert!(check_pieces(&blob, limit));
        decode(&blob, &base, &encode(&blob, &base, limit).unwrap()).unwrap();
    });
    assert_eq!(delta_bytes(b"", b""), 0);
}

#[test]
fn damaged_gzip_is_rebuilt_or_refused_and_serves_as_a_base() {
    for_each_pair(200, |GeneratedPair { blob, limit, .. }, rng| {
        for damaged in [&edited(&blob, rng), &blob[..rng.random_range(0..blob.len())]] {
            check_pieces(damaged, limit);
            delta_bytes(&blob, damaged);
        }
    });
}

#[test]
fn a_damaged_segment_or_base_never_yields_a_wrong_byte() {
    for_each_pair(100, |GeneratedPair { base, blob, limit }, rng| {
        let segments = encode(&blob, &base, limit.max(2000)).unwrap();
        for _ in 0..10 {
            let mut damaged = segments.clone();
            let index = rng.random_range(0..segments.len());
            damaged[index] = edited(&segments[index], rng);
            for result in [decode(&blob, &base, &damaged), decode(&blob, &edited(&base, rng), &segments)] {
                assert!(matches!(result, Ok(()) | Err(DeltaError::InvalidSegment | DeltaError::WrongChecksum)));
            }
        }
        if segments.len() > 1 {
            assert!(matches!(decode(&blob, &base, &segments[1..]), Err(DeltaError::WrongChecksum)));
        }
    });
}

#[test]
fn only_the_usual_encoding_of_the_longest_match_is_accepted() {
    assert!(check_pieces(&member_of_bits("110 00110000 11000101 00000 0000000"), PIECE_BYTES));
    let unusual = member_of_bits("110 00110000 11000100 11111 00000 0000000");
    assert!(matches!(encode(&unusual, b"", PIECE_BYTES), Err(DeltaError::Unreproducible)));
}

#[test]
fn an_incomplete_code_is_accepted_unless_its_gap_is_used() {
    // The only symbol is the end of the block, with the code 0.
    let header = format!("101 00000 00000 0111 000 000 100 {} 100 1 1111111 1 1101011 0 0", "000".repeat(14));
    assert!(check_pieces(&member_of_bits(&format!("{header} 0")), PIECE_BYTES));
    assert!(!check_pieces(&member_of_bits(&format!("{header} 1")), PIECE_BYTES));
}

#[test]
fn framing_without_tokens_also_ends_a_piece() {
    assert!(check_pieces(&member_of_bits(&("010 0000000".repeat(MIB) + "110 0000000")), PIECE_BYTES));
    let named = |length| GzBuilder::new().filename(vec![1; length]).write(Vec::new(), Compression::none()).finish();
    assert!(check_pieces(&named(130_000).unwrap().repeat(20), PIECE_BYTES));
    assert!(!check_pieces(&named(140_000).unwrap(), PIECE_BYTES));
}

#[test]
fn segments_beyond_a_limit_are_invalid() {
    let write = |checksum, body| DeltaSegment { checksum, body }.write(&mut zstd_safe::CCtx::create());
    let verbatim = |bytes| write(crc32c::crc32c(bytes), SegmentBody::Verbatim(bytes));
    let patched = |blob_bytes, window_start, instructions: &[u8]| {
        let patch = WindowPatch { instructions: instructions.to_vec(), new_bytes: vec![1], ..WindowPatch::default() };
        let mut framing = Vec::new();
        FramingKind::Stored.write(&mut framing, 1);
        write(crc32c::crc32c(b"a"), SegmentBody::Patched { blob_bytes, window_start, framing, patch })
    };
    decode(b"a", b"aaa", &[patched(1, 0, &[1, 1, 0])]).unwrap();
    let long = vec![0; MAX_SEGMENT_BYTES];
    for (case, blob, segments) in [
        ("no bytes", &b"a"[..], vec![verbatim(b"")]),
        ("beyond the blob", b"a", vec![verbatim(b"aa")]),
        ("long segment", &long, vec![verbatim(&long)]),
        ("long output", b"a", vec![patched(1 << 50, 0, &[1, 1, 0])]),
        ("beyond the base", b"a", vec![patched(1, 1 << 50, &[1, 1, 0])]),
        ("before the window", b"a", vec![patched(1, 2, &[1, 1, 3])]),
        ("window moves back", b"aa", vec![patched(1, 1, &[1, 1, 0]), patched(1, 0, &[1, 1, 0])]),
    ] {
        assert!(matches!(decode(blob, b"aaa", &segments), Err(DeltaError::InvalidSegment)), "{case}");
    }
}

#[test]
fn small_edits_cost_little_and_unrelated_content_costs_its_size() {
    let old = content(1, 3 * MIB);
    let mut rng = SmallRng::seed_from_u64(1);
    let blob = gzip(&(0..10).fold(old.clone(), |bytes, _| edited(&bytes, &mut rng)));
    assert!(delta_bytes(&blob, &gzip(&old)) < blob.len() / 50);
    assert!(delta_bytes(&blob, &gzip(&content(2, MIB))) <= blob.len() + 20);
}

#[test]
fn the_encoder_gives_up_after_16_mib_without_savings() {
    let base = noise(1, 8 * MIB);
    let blob = [base.clone(), noise(2, 20 * MIB)].concat();
    let mut encoder = DeltaEncoder::new(open(&blob), open(&base), Box::new(FailingSource));
    for _ in 0..8 + 15 {
        encoder.next_segment().unwrap().unwrap();
    }
    assert!(matches!(encoder.next_segment(), Err(DeltaError::NotWorthwhile)));
}

#[test]
fn the_window_follows_a_long_base_across_removals_and_duplicates() {
    let mut base = noise(1, 100 * MIB);
    base.copy_within(..2 * MIB, 98 * MIB);
    let blob = [&base[..3 * MIB], &base[50 * MIB..53 * MIB], &base[45 * MIB..47 * MIB], &base[90 * MIB..]].concat();
    assert!(delta_bytes(&blob, &base) < 20_000);
}

#[test]
fn a_failed_read_is_not_the_end_of_a_blob() {
    let blob = noise(1, 1000);
    let failing = || Box::new(open(&blob).chain(FailingSource));
    assert!(matches!(BlobProbe::read(failing()), Err(DeltaError::Read(_))));
    let segment = encode(&blob, &blob, PIECE_BYTES).unwrap().remove(0);
    let mut decoder = DeltaDecoder::new(failing(), 1000);
    let encoders =
        [DeltaEncoder::new(failing(), open(b""), open(b"")), DeltaEncoder::new(open(&blob), failing(), open(b""))];
    // Callers move both types between threads.
    std::thread::scope(|scope| {
        scope.spawn(move || assert!(matches!(decoder.decode(&segment), Err(DeltaError::Read(_)))));
        for mut encoder in encoders {
            scope.spawn(move || assert!(matches!(encoder.next_segment(), Err(DeltaError::Read(_)))));
        }
    });
}

#[test]
fn the_probe_chooses_the_first_of_the_most_similar_candidates() {
    let probe = |percent: usize| {
        let bytes = [content(1, 3000 * percent), content(2, 3000 * (100 - percent))].concat();
        BlobProbe::read(gzip(&bytes).as_slice()).unwrap()
    };
    assert_eq!(probe(100).best_base(&[0, 30, 80, 80].map(probe)), Some(2));
    assert_eq!(probe(100).best_base(&[0, 4].map(probe)), None);
    assert_eq!(BlobProbe::default().best_base(&[BlobProbe::default()]), None);
}

/// Never record these files again: released nodes send such deltas. Each segment follows its length.
#[test]
fn a_recorded_delta_of_format_1_keeps_decoding() {
    let mut delta = include_bytes!("../tests/format-1/blob.delta").as_slice();
    let segments = std::iter::from_fn(|| varint::read(&mut delta).and_then(|length| delta.split_off(..length)));
    let segments: Vec<_> = segments.map(<[u8]>::to_vec).collect();
    decode(include_bytes!("../tests/format-1/blob.gz"), RECORDED_BASE, &segments).unwrap();
}

/// The pieces of this base end at each of the three limits.
#[test]
fn the_tokens_of_a_long_base_stay_those_of_format_1() {
    let empty_blocks = member_of_bits(&("010 0000000".repeat(MIB / 2) + "110 0000000"));
    let base = [RECORDED_BASE.repeat(400), empty_blocks, vec![1; 2 * MIB]].concat();
    let mut tokenizer = BlobTokenizer::new(base.as_slice());
    let mut checksum = 0;
    while let Some(tokens) = tokenizer.next_tokens().unwrap() {
        checksum = crc32c::crc32c_append(checksum, tokens);
    }
    assert_eq!(checksum, 1335674476);
}
