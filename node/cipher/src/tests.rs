//! Tests of the format.

use crate::format::{CHUNK, CipherError, FileCipher, HEADER, OVERHEAD, STORED_CHUNK, plain_size, stored_size};
use crate::sequential::{Decryptor, Encryptor, KeyLookup, decrypt, encrypt};
use portolan_keyring::DataKey;
use std::sync::Arc;

const SIZES: [usize; 7] = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 3 * CHUNK + 7];

fn content(size: usize) -> Vec<u8> {
    (0..251).cycle().take(size).collect()
}

/// Decrypts whole and in pieces, which have to agree.
fn read(key: &DataKey, name: &str, stored: &[u8]) -> Result<Vec<u8>, CipherError> {
    let key = key.clone();
    let keys: KeyLookup = Arc::new(move |id| Some(key.clone()).filter(|key| key.id() == *id));
    let whole = decrypt(name, stored, &*keys);
    let mut decryptor = Decryptor::new(name, keys);
    let pieces: Result<Vec<_>, _> = stored.chunks(70_001).map(|piece| decryptor.update(piece)).collect();
    let joined = pieces.and_then(|pieces| Ok([pieces.concat(), decryptor.finish()?].concat()));
    assert!(whole.as_ref().ok() == joined.as_ref().ok());
    whole
}

#[test]
fn a_file_has_84_more_bytes_and_28_per_chunk_and_decrypts_to_its_content() {
    let key = DataKey::generate();
    for size in SIZES {
        let (plain, mut encryptor) = (content(size), Encryptor::new(&key, "a"));
        let pieces: Vec<_> = plain.chunks(99_999).map(|piece| encryptor.update(piece)).collect();
        for stored in [[pieces.concat(), encryptor.finish()].concat(), encrypt(&key, "a", &plain)] {
            assert_eq!(stored.len(), size + 84 + 28 * (size / CHUNK + 1));
            assert_eq!(stored_size(size as u64), stored.len() as u64);
            assert_eq!(plain_size(stored.len() as u64), Some(size as u64));
            assert!(read(&key, "a", &stored).unwrap() == plain, "{size}");
        }
    }
}

#[test]
fn a_flipped_cut_or_extended_file_is_refused() {
    let key = DataKey::generate();
    for size in SIZES {
        let stored = encrypt(&key, "a", &content(size));
        let borders = (HEADER..stored.len()).step_by(STORED_CHUNK).flat_map(|start| start - 1..=start + OVERHEAD);
        for at in (0..HEADER).chain(borders).chain([stored.len() - 1]).filter(|at| *at < stored.len()) {
            let mut flipped = stored.clone();
            flipped[at] ^= 1;
            assert!(read(&key, "a", &flipped).is_err() && read(&key, "a", &stored[..at]).is_err(), "{at} of {size}");
        }
        assert!(read(&key, "a", &[&stored[..], &[0]].concat()).is_err());
    }
}

#[test]
fn a_chunk_belongs_to_its_position_and_its_file_and_a_file_to_its_name_and_its_key() {
    let key = DataKey::generate();
    let [mut stored, other] = [(); 2].map(|()| encrypt(&key, "a", &content(2 * CHUNK)));
    assert_eq!(read(&key, "b", &stored).err(), Some(CipherError::Header));
    assert_eq!(read(&DataKey::generate(), "a", &stored).err(), Some(CipherError::UnknownKey(key.id())));
    let second = HEADER + STORED_CHUNK;
    assert_eq!(read(&key, "a", &[&stored[..second], &other[second..]].concat()).err(), Some(CipherError::Chunk(1)));
    stored[HEADER..second + STORED_CHUNK].rotate_left(STORED_CHUNK);
    assert_eq!(read(&key, "a", &stored).err(), Some(CipherError::Chunk(0)));
}

#[test]
fn a_rewritten_chunk_has_a_new_nonce() {
    let (cipher, mut first, mut second) = (FileCipher::create(&DataKey::generate()), Vec::new(), Vec::new());
    cipher.encrypt_chunk(3, b"same", &mut first);
    cipher.encrypt_chunk(3, b"same", &mut second);
    assert_ne!(first[..12], second[..12]);
}
