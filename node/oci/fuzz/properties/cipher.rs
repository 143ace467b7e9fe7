//! Properties of the readers of `node/cipher`. No fuzzer guesses a tag, so the input also describes edits of a valid
//! file: one byte selects the file, one the size of the pieces, and each following four an edit.

use portolan_cipher::{
    CHUNK_BYTES, Decryptor, FileCipher, HEADER_BYTES, KeyLookup, chunk_offset, decrypt, encrypt, plain_size,
    stored_size,
};
use portolan_keyring::DataKey;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

const NAME: &str = "sha256:1";
const CHUNK: usize = CHUNK_BYTES as usize;
const SIZES: [usize; 8] = [0, 1, 100, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 2 * CHUNK + 100];
const MAX_EDITS: usize = 4;

struct ValidFile {
    plain: Vec<u8>,
    stored: Vec<u8>,
    /// A file with the same data key and size, but another name and content.
    other: Vec<u8>,
}

static KEY: LazyLock<DataKey> = LazyLock::new(DataKey::generate);
static FILES: LazyLock<[ValidFile; 8]> = LazyLock::new(|| {
    SIZES.map(|size| {
        let plain: Vec<u8> = (0..251).cycle().take(size).collect();
        ValidFile { stored: encrypt(&KEY, NAME, &plain), other: encrypt(&KEY, "sha256:2", &vec![255; size]), plain }
    })
});

/// Only the unchanged file decrypts, whole or in pieces, and no reader returns a wrong byte before it fails.
pub(crate) fn check(input: &[u8]) {
    let [file, piece] = [0, 1].map(|at| usize::from(input.get(at).copied().unwrap_or(0)));
    let file = &FILES[file % SIZES.len()];
    let mut edited = file.stored.clone();
    for code in input.get(2..).unwrap_or_default().as_chunks().0.iter().take(MAX_EDITS) {
        edit(&mut edited, &file.other, *code);
    }
    let keys: KeyLookup = Arc::new(|id| (*id == KEY.id()).then(|| KEY.clone()));
    for stored in [input, &[&file.stored[..HEADER_BYTES as usize], input].concat(), &edited] {
        let expected = (stored == file.stored).then_some(&file.plain);
        assert!(decrypt(NAME, stored, &*keys).ok().as_ref() == expected);
        assert_eq!(decrypts_in_pieces(file, stored, piece, &keys), expected.is_some());
        check_single_chunks(file, stored, &keys);
    }
    let length = input.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    assert!(plain_size(length).is_none_or(|size| stored_size(size) == length));
}

/// Returns the bytes of a chunk in a file of this length.
fn chunk(index: u8, length: usize) -> Range<usize> {
    let [start, end] = [index, index + 1].map(|index| length.min(chunk_offset(index.into()) as usize));
    start..end
}

/// Changes a whole chunk, or the bytes near its beginning.
fn edit(stored: &mut Vec<u8>, other: &[u8], [kind, index, distance, value]: [u8; 4]) {
    let target = chunk(index % 4, stored.len());
    let at = target.start.saturating_add_signed(distance.cast_signed().into()).min(stored.len());
    let (removed, inserted) = match kind % 7 {
        0 => return stored.get_mut(at).map_or((), |byte| *byte ^= value),
        1 => return stored.truncate(at),
        2 => (at..at, &[value; 255][..usize::from(value)]),
        3 => (target, &stored[chunk(value % 4, stored.len())]),
        4 => (at..at, &stored[chunk(value % 4, stored.len())]),
        5 => (target, &other[chunk(index % 4, other.len())]),
        _ => (0..at, &other[..at.min(other.len())]),
    };
    *stored = [&stored[..removed.start], inserted, &stored[removed.end..]].concat();
}

/// The pieces double in size, so that small ones split the header and large ones hold several chunks.
fn decrypts_in_pieces(file: &ValidFile, mut stored: &[u8], piece: usize, keys: &KeyLookup) -> bool {
    let (mut decryptor, mut expected) = (Decryptor::new(NAME, Arc::clone(keys)), file.plain.as_slice());
    let mut size = piece.pow(3) / 16;
    while !stored.is_empty() {
        let (next, rest) = stored.split_at(size.min(stored.len()));
        let Ok(plain) = decryptor.update(next) else { return false };
        expected = expected.strip_prefix(plain.as_slice()).expect("only authentic bytes are returned");
        (stored, size) = (rest, 2 * size + 1);
    }
    decryptor.finish().inspect(|plain| assert!(plain == expected)).is_ok()
}

/// A range needs only the header and its own chunks.
fn check_single_chunks(file: &ValidFile, stored: &[u8], keys: &KeyLookup) {
    let cipher = FileCipher::open(stored, NAME, &**keys);
    assert_eq!(cipher.is_ok(), stored.starts_with(&file.stored[..HEADER_BYTES as usize]));
    let Ok(cipher) = cipher else { return };
    for index in (0..4).filter(|index| !chunk(*index, stored.len()).is_empty()) {
        let bytes = &stored[chunk(index, stored.len())];
        let is_intact = *bytes == file.stored[chunk(index, file.stored.len())];
        let expected = is_intact.then(|| file.plain.chunks(CHUNK).nth(index.into()).unwrap_or_default());
        assert!(cipher.decrypt_chunks(index.into(), bytes.to_vec()).ok().as_deref() == expected);
    }
}
