//! Tests of the keys and their file.

use crate::file::Keyring;
use crate::key::DataKey;
use crate::master::{KeyImportError, MasterKey, MasterKeys};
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

fn master() -> (MasterKeys, String) {
    let key = MasterKey::generate();
    (MasterKeys::parse(key.export().as_bytes()).unwrap(), key.fingerprint())
}

fn held(keyring: &Keyring, keys: &[DataKey]) -> usize {
    keys.iter().filter(|key| keyring.get(&key.id()).is_some()).count()
}

#[test]
fn a_protected_file_has_no_plain_key_and_its_damage_is_no_wrong_master_key() {
    let (folder, keys) = (tempfile::tempdir().unwrap(), [DataKey::generate(), DataKey::generate()]);
    let (path, (masters, fingerprint)) = (folder.path().join("keyring"), master());
    let open = || Keyring::open_with(folder.path(), masters.clone()).unwrap();
    // As if the file had been unreadable at the start. The second line is damaged.
    let keyring = open();
    std::fs::write(&path, format!("{}\n?{}", keys[0].export(), keys[1].export())).unwrap();
    keyring.protect(&fingerprint).unwrap();
    open().add(keys[1..].to_vec()).unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(keys.iter().all(|key| !text.contains(&key.export()[33..])));
    assert_eq!((held(&open(), &keys), path.metadata().unwrap().permissions().mode() & 0o777), (2, 0o600));
    assert_eq!(Keyring::open_with(folder.path(), master().0).err(), Some(KeyImportError::NeedsMaster(fingerprint)));
    assert!(Keyring::open(folder.path()).add(keys.to_vec()).is_err() && keyring.protect("unknown").is_err());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    for (at, bit) in (0..text.len()).flat_map(|at| [(at, 0x01), (at, 0x80)]) {
        let mut damaged = text.clone().into_bytes();
        damaged[at] ^= bit;
        std::fs::write(&path, damaged).unwrap();
        assert!(held(&open(), &keys) > 0, "{at}");
    }
}

#[test]
fn no_change_of_the_master_key_loses_a_data_key() {
    let (folder, keys) = (tempfile::tempdir().unwrap(), [DataKey::generate(), DataKey::generate()]);
    let [lost, second, third] = [master(), master(), master()];
    let load = |masters: &MasterKeys| Keyring::load(folder.path(), masters.clone());
    let running = load(&lost.0);
    running.protect(&lost.1).unwrap();
    running.set_masters(second.0.clone());
    running.add(keys.to_vec()).unwrap();
    assert_eq!((running.protected_by(), running.master_fingerprints()), (Some(lost.1), vec![second.1.clone()]));
    running.protect(&second.1).unwrap();
    assert_eq!((held(&load(&lost.0), &keys), held(&load(&second.0), &keys)), (0, 2));
    // A node that has missed a replacement keeps each old line until it has fetched that key.
    let returned = load(&third.0);
    returned.protect(&third.1).unwrap();
    returned.add(keys[..1].to_vec()).unwrap();
    assert_eq!((held(&load(&second.0), &keys), held(&load(&third.0), &keys)), (1, 1));
    assert_eq!(load(&third.0).protected_by(), Some(third.1));
}

#[test]
fn a_removed_key_leaves_no_line_whether_it_is_plain_encrypted_or_unreadable() {
    let master = MasterKey::generate();
    let masters = || MasterKeys(vec![master.clone()]);
    for (is_protected, has_master) in [(false, false), (true, true), (true, false)] {
        let (folder, kept, removed) = (tempfile::tempdir().unwrap(), DataKey::generate(), DataKey::generate());
        let keyring = Keyring::load(folder.path(), masters());
        keyring.add(vec![kept.clone(), removed.clone()]).unwrap();
        if is_protected {
            keyring.protect(&master.fingerprint()).unwrap();
        }
        let keyring = if has_master { keyring } else { Keyring::open(folder.path()) };
        keyring.remove(&[removed.id()]).unwrap();
        assert!(keyring.get(&removed.id()).is_none());
        assert!(!std::fs::read_to_string(folder.path().join("keyring")).unwrap().contains(&removed.id().0));
        assert!(Keyring::load(folder.path(), masters()).get(&kept.id()).is_some());
    }
}

#[test]
fn pending_keys_survive_a_restart_and_leave_no_file() {
    let (folder, ids) = (tempfile::tempdir().unwrap(), [DataKey::generate().id(), DataKey::generate().id()]);
    let open = || Keyring::open(folder.path()).pending;
    open().add(&ids, 7).unwrap();
    open().settle(&ids[..1]).unwrap();
    assert_eq!(open().all(), [(ids[1].clone(), 7)].into());
    let obstacle = folder.path().join("keyring.pending.new");
    std::fs::create_dir(&obstacle).unwrap();
    open().add(&[], 7).expect("no change needs no write");
    std::fs::remove_dir(obstacle).unwrap();
    open().settle(&ids).unwrap();
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}
