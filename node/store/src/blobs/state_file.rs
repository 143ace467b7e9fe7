//! Common parts of both state files of parts: the magic number and the algorithm of the hash at the beginning, the
//! state of the hash, and a CRC32C of the whole file at its end.
//!
//! The state of a hash contains its last input. So an encrypted part has an encrypted state file, which also marks its
//! data as encrypted. It contains the index (u64) and the length (u64) of the tail, the tail, and the plain format.

use super::data_file::{FileTail, as_length};
use portolan_keyring::DataKey;
use portolan_oci::{Algorithm, Hasher};

/// The name in the header of an encrypted state file. Not its path, because a conversion moves the folder.
pub(super) const NAME: &str = "state";

pub(super) fn encrypt(key: &DataKey, state: &[u8], tail: &FileTail) -> Vec<u8> {
    let [index, length] = [tail.index, tail.bytes.len() as u64].map(u64::to_le_bytes);
    portolan_cipher::encrypt(key, NAME, &[&index[..], &length, &tail.bytes, state].concat())
}

/// Returns the tail in a decrypted file, and the following bytes.
pub(super) fn split_tail(bytes: &[u8]) -> Option<(FileTail, &[u8])> {
    let (index, rest) = bytes.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (tail, rest) = rest.split_at_checked(as_length(u64::from_le_bytes(*length)))?;
    Some((FileTail { index: u64::from_le_bytes(*index), bytes: tail.to_vec() }, rest))
}

/// Begins a file.
pub(super) fn begin(magic: &[u8; 5], algorithm: Algorithm) -> Vec<u8> {
    let mut file = magic.to_vec();
    file.push(match algorithm {
        Algorithm::Sha256 => 0,
        Algorithm::Sha512 => 1,
    });
    file
}

/// Appends the state of a hash after its length.
pub(super) fn push_hash(file: &mut Vec<u8>, hasher: &Hasher) {
    let hash = hasher.save();
    file.extend_from_slice(&u16::try_from(hash.len()).expect("a hash state is shorter than 64 KiB").to_le_bytes());
    file.extend_from_slice(&hash);
}

/// Ends a file.
pub(super) fn finish(mut file: Vec<u8>) -> Vec<u8> {
    file.extend_from_slice(&crc32c::crc32c(&file).to_le_bytes());
    file
}

/// Returns the algorithm and the following bytes; `None` if the file is damaged or has another magic number.
pub(super) fn open<'a>(file: &'a [u8], magic: &[u8; 5]) -> Option<(Algorithm, &'a [u8])> {
    let (body, checksum) = file.split_last_chunk::<4>()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (algorithm, rest) = body.strip_prefix(magic)?.split_first()?;
    let algorithm = match algorithm {
        0 => Algorithm::Sha256,
        1 => Algorithm::Sha512,
        _ => return None,
    };
    Some((algorithm, rest))
}

/// Returns the state of a hash and the following bytes.
pub(super) fn split_hash(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))
}
