//! Tests of the keys and their file.

use crate::file::Keyring;
use crate::key::DataKey;
use portolan_meta::keyring::Sealed;
use std::os::unix::fs::PermissionsExt;

#[test]
fn the_format_agrees_with_openssl() {
    let key = DataKey::import(&format!("0c90283f3ade6cca8b8c84bf1fbe05dc:{}", "07".repeat(32))).unwrap();
    let ciphertext = data_encoding::HEXLOWER.decode(b"5f5b700d3e46b5598ae7eaadfcbe148cad3efd877140").unwrap().into();
    assert_eq!(key.decrypt("name", &Sealed { key: key.id(), nonce: [1; 12], ciphertext }).unwrap().expose(), b"s3cret");
}

#[test]
fn a_value_is_decrypted_only_unchanged_with_its_name_and_its_key() {
    let key = DataKey::generate();
    let value = key.encrypt("a", b"s3cret");
    assert_eq!(key.decrypt("a", &value).unwrap().expose(), b"s3cret");
    assert_ne!(key.encrypt("a", b"s3cret").nonce, value.nonce);
    assert!(key.decrypt("b", &value).is_none() && DataKey::generate().decrypt("a", &value).is_none());
    for length in 0..value.ciphertext.len() {
        assert!(key.decrypt("a", &Sealed { ciphertext: value.ciphertext.slice(..length), ..value.clone() }).is_none());
    }
}

#[test]
fn damage_at_any_byte_costs_at_most_one_key_which_can_be_added_again() {
    let (folder, keys) = (tempfile::tempdir().unwrap(), vec![DataKey::generate(), DataKey::generate()]);
    let (path, open) = (folder.path().join("keyring"), || Keyring::open(folder.path()));
    let count = || keys.iter().filter(|key| open().get(&key.id()).is_some()).count();
    open().add(keys.clone()).unwrap();
    assert_eq!((count(), path.metadata().unwrap().permissions().mode() & 0o777), (2, 0o600));
    let whole = std::fs::read(&path).unwrap();
    for (at, bit) in (0..whole.len()).flat_map(|at| [(at, 0x10), (at, 0x80)]) {
        let mut damaged = whole.clone();
        damaged[at] ^= bit;
        std::fs::write(&path, damaged).unwrap();
        assert_eq!(count(), 1, "{at}");
    }
    std::fs::write(&path, &whole[..whole.len() - 9]).unwrap();
    open().add(keys[1..].to_vec()).unwrap();
    assert_eq!(count(), 2);
}
