//! Tests of the sources of the master key.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{Duration, MasterKeySource, run};
use crate::config::NodeConfig;
use portolan_keyring::MasterKey;

#[test]
fn a_file_is_read_as_editors_save_it() {
    let (file, keys) = (tempfile::NamedTempFile::new().unwrap(), [MasterKey::generate(), MasterKey::generate()]);
    let [new, old] = keys.each_ref().map(|key| key.export().to_string());
    for bytes in [
        format!("{new}\n{old}").into_bytes(),
        format!("{new}\r{old}\r").into(),
        format!("\u{feff}{new}\r\n\u{feff}{old}\r\n").into(),
        format!("\n# new\n\t{} \n\n{old}\u{a0}\n\n", new.to_uppercase()).into(),
        format!("\u{feff}{new}\r\n{old}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        std::fs::write(file.path(), bytes).unwrap();
        let found = MasterKeySource::File(file.path().into()).read().unwrap();
        assert_eq!(found.fingerprints(), keys.each_ref().map(MasterKey::fingerprint));
    }
}

#[test]
fn an_error_has_the_cause_but_never_the_key() {
    let key = "ab".repeat(32);
    let command = |text: &str| MasterKeySource::Command(text.replace("KEY", &key));
    for (source, cause) in [
        (command("echo KEY; echo KEY >&2; exit 3"), "exit status: 3"),
        (command("false | cat"), "it is empty"),
        (command("echo KEY; echo KEY0"), "line 2 is not a key"),
        (command("yes KEY"), "more than 16384 bytes"),
        (command("yes KEY | head -17"), "more than 16 keys"),
        (command("head -c 32 /dev/zero"), "not a text"),
        (MasterKeySource::File("/dev/zero".into()), "more than 16384 bytes"),
        (MasterKeySource::File(key.clone().into()), "No such file"),
    ] {
        let error = source.read().err().unwrap();
        assert!(error.to_string().contains(cause) && !error.to_string().contains("abab"), "{error}");
        assert_eq!(error.is_usage_error(), matches!(source, MasterKeySource::File(_)));
    }
}

#[test]
fn a_command_ends_at_its_time_limit_or_with_its_shell() {
    let error = run("sleep 600 | cat", Duration::from_millis(50), &mut Vec::new()).unwrap_err();
    assert_eq!(error.to_string(), "it did not end within 50ms");
    run("while echo; do sleep 0.1; done &", Duration::from_secs(60), &mut Vec::new()).unwrap();
}

#[test]
fn a_configuration_has_one_source_in_a_safe_place() {
    let folder = tempfile::tempdir().unwrap();
    let (root, credential) = (folder.path().display().to_string(), folder.path().join("master-key"));
    let parse = |table: &str| {
        let text = "[node]\ndata_dir = 'ROOT/data'\n[cluster]\ncreate = true\n[public]\nplain_http = true\n";
        let variables = [("HOSTNAME".into(), "a".into()), ("CREDENTIALS_DIRECTORY".into(), root.clone())];
        NodeConfig::parse(&format!("{text}[encryption]\n{table}").replace("ROOT", &root), variables)
    };
    assert_eq!(parse("").unwrap().master_key, MasterKeySource::Unset);
    std::fs::create_dir(folder.path().join("data")).unwrap();
    std::fs::write(folder.path().join("data/key"), "").unwrap();
    std::os::unix::fs::symlink("data/key", folder.path().join("link")).unwrap();
    std::fs::write(&credential, "").unwrap();
    assert_eq!(parse("").unwrap().master_key, MasterKeySource::Credential(credential));
    assert_eq!(parse("key_command = 'kms'").unwrap().master_key, MasterKeySource::Command("kms".to_owned()));
    assert!(parse("key_file = 'ROOT/master-key'").unwrap().warnings.concat().contains("same file system"));
    for (table, problem) in [
        ("key_file = 's3cret'", "absolute path"),
        ("key = 's3cret'", "unknown key"),
        ("key_file = 'ROOT/link'", "outside of the data folder"),
        ("key_file = '/usr/lib/key'", "the scanner"),
        ("key_file = '/key'\nkey_command = 'echo s3cret'", "together with"),
        ("key_command = ' '", "must not be empty"),
    ] {
        let problems = parse(table).unwrap_err().to_string();
        assert!(problems.contains(problem) && !problems.contains("s3cret"), "{problems}");
    }
}
