//! The format of encrypted files on disks, in buckets and in backups. This crate does no IO.
//!
//! ```text
//! header  "PORTENC1" | key id (16) | salt (32) | nonce (12) | tag (16)  associated data: 0x00, name of the file
//! chunk   nonce (12) | ciphertext (256 KiB) | tag (16)                  associated data: 0x01, index (u64, big-endian)
//! ```
//!
//! Each file has its own key, derived from a data key and the salt. The name is the digest of a blob, or the path of
//! another file. The last chunk is always short, if necessary empty, so that a reader detects a truncation.
//!
//! Reading order: `format` for single chunks in any order, `sequential` for whole files.

mod format;
mod sequential;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;

pub use format::{CHUNK_BYTES, CipherError, FileCipher, HEADER_BYTES, chunk_offset, key_of, plain_size, stored_size};
pub use sequential::{Decryptor, Encryptor, KeyLookup, decrypt, encrypt};
