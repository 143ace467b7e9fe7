//! Tests of the keyring: commands that arrive late do no harm, and plain secrets end with level 3.

use super::access::{done, oidc, refused, run, set_provider};
use super::world::World;
use portolan_meta::access::provider;
use portolan_meta::command::{AccessChange, Command, MembershipCommand};
use portolan_meta::decisions::{Remedy, lacking, unknown};
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{
    DataKeyId, EncryptionScope, KeyringCommand, KeyringRow, Sealed, all_sealed, keyring, keys_for,
};
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::row::MemberIntent;

const NAME: &str = "provider/id/client_secret";

fn key(name: &str) -> DataKeyId {
    DataKeyId(name.to_owned())
}

fn value(nonce: u8) -> Sealed {
    Sealed { key: key("a"), nonce: [nonce; 12], ciphertext: "x".into() }
}

fn add(name: &str, replaces: Option<&str>) -> KeyringCommand {
    KeyringCommand::AddKey { id: key(name), replaces: replaces.map(key), is_protected: false }
}

fn change(world: &mut World, command: KeyringCommand) -> KeyringRow {
    assert_eq!(world.run(1, Command::Keyring(command)), Outcome::Done);
    keyring(&world.state).unwrap()
}

#[test]
fn late_steps_of_an_earlier_leader_change_nothing() {
    let mut world = World::at_level_3();
    let activate = |name| KeyringCommand::ActivateKey(key(name));
    for (command, active, next) in [
        (add("a", None), None, Some("a")),
        (add("late", None), None, Some("a")),
        (add("b", Some("a")), None, Some("b")),
        (activate("a"), None, Some("b")),
        (activate("b"), Some("b"), None),
        (add("late", None), Some("b"), None),
        (KeyringCommand::Rotate { after_removal: None }, Some("b"), None),
        (add("c", None), Some("b"), Some("c")),
        (activate("c"), Some("c"), None),
    ] {
        let row = change(&mut world, command.clone());
        assert_eq!((row.active().cloned(), row.next), (active.map(key), next.map(key)), "{command:?}");
    }
}

#[test]
fn a_compromised_node_causes_a_rotation_once_it_gets_no_keys_any_more() {
    let (mut world, node) = (World::at_level_3(), NodeId(3));
    change(&mut world, add("a", None));
    assert!(!change(&mut world, KeyringCommand::Rotate { after_removal: Some(node) }).needs_key());
    assert_eq!(keys_for(&world.state, node).unwrap(), [key("a")]);
    world.set_intent(node.0, MemberIntent::Removing);
    while world.change_members(MembershipCommand::RemoveMember { node }) == Outcome::MoreToDo {}
    assert_eq!(keys_for(&world.state, node).unwrap(), []);
    assert!(keyring(&world.state).unwrap().needs_key());
}

#[test]
fn a_plain_secret_is_replaced_and_a_change_by_an_admin_wins() {
    let (mut world, mut plain) = (World::at_level_2(), oidc(None, false));
    *plain.secret_mut() = Some("s3cret".to_owned());
    done(&mut world, set_provider("id", Some(plain.clone())));
    let seal = || KeyringCommand::SealProvider { provider: "id".to_owned(), value: value(1) };
    assert_eq!(world.run(1, Command::Keyring(seal())), Outcome::Refused(Refusal::LevelTooLow { required: 3, now: 2 }));
    world.run(1, Command::RaiseLevel { level: 3 });
    let raised = keyring(&world.state).unwrap().plain_until;
    assert_eq!(run(&mut world, set_provider("other", Some(plain))), refused(AccessRefusal::PlainSecret));
    assert!(raised.is_some() && change(&mut world, seal()).plain_until > raised);
    let row = provider(&world.state, "id").unwrap();
    assert_eq!(row, Some(oidc(None, false)));

    done(
        &mut world,
        AccessChange::SetProvider {
            name: "id".to_owned(),
            row,
            may_lock_out: false,
            secret: Some(value(2)),
            expected: None,
        },
    );
    let replace = |old| KeyringCommand::ReplaceSealed { name: NAME.to_owned(), nonce: [old; 12], value: value(3) };
    for (command, nonce) in [(seal(), 2), (replace(1), 2), (replace(2), 3)] {
        change(&mut world, command);
        assert_eq!(all_sealed(&world.state).unwrap(), [(NAME.to_owned(), value(nonce))]);
    }
    done(&mut world, set_provider("id", None));
    change(&mut world, replace(3));
    assert_eq!(all_sealed(&world.state).unwrap(), []);
}

fn set(world: &mut World, master_key: &str, scopes: &[EncryptionScope]) -> KeyringRow {
    let expected = keyring(&world.state).unwrap().encryption.map_or(0, |row| row.revision);
    let (master_key, scopes) = (master_key.to_owned(), scopes.iter().copied().collect());
    change(world, KeyringCommand::SetEncryption { master_key, scopes, expected })
}

fn activate(world: &mut World, name: &str, is_protected: bool) -> KeyringRow {
    change(world, KeyringCommand::AddKey { id: key(name), replaces: None, is_protected });
    change(world, KeyringCommand::ActivateKey(key(name)))
}

#[test]
fn no_file_uses_a_key_that_was_saved_plain() {
    let (world, disks) = (&mut World::at_level_3(), EncryptionScope::Disks);
    activate(world, "a", false);
    change(world, KeyringCommand::Rotate { after_removal: None });
    change(world, add("next", None));
    set(world, "m", &[disks]);
    assert_eq!(change(world, KeyringCommand::ActivateKey(key("next"))).file_key(disks), None);
    assert_eq!(activate(world, "prepared", false).file_key(disks), None);
    let row = activate(world, "b", true);
    assert_eq!(row.file_key(disks), Some(&key("b")));
    assert_eq!(set(world, "other", &[disks]), row);
    let late = KeyringCommand::SetEncryption { master_key: "m".to_owned(), scopes: [].into(), expected: 0 };
    assert_eq!(world.run(1, Command::Keyring(late)), Outcome::Refused(Refusal::EncryptionChanged));
    let row = change(world, KeyringCommand::ReplaceMaster("n".to_owned()));
    assert!(row.master_key() == Some("n") && row.accepts(disks, Some(2)) && !row.needs_key());
    let row = change(world, KeyringCommand::Rewrite);
    assert!(!row.accepts(disks, Some(2)) && row.needs_key());
    assert_eq!(set(world, "other", &[]).master_key(), Some("n"));
}

#[test]
fn a_recovery_reports_lost_changes_of_the_encryption() {
    let (mut older, mut lost) = (World::at_level_3(), World::at_level_3());
    set(&mut lost, "m", &[EncryptionScope::Disks, EncryptionScope::Backups]);
    activate(&mut lost, "a", true);
    change(&mut lost, KeyringCommand::ReplaceMaster("n".to_owned()));
    change(&mut lost, KeyringCommand::Rewrite);
    let check = |older: &World, steps: &[&str]| {
        let found = lacking(&older.state, &unknown(&older.state, &lost.state).unwrap()).unwrap();
        let steps: Vec<String> = steps.iter().map(|step| format!("portolan cluster encryption {step}")).collect();
        assert_eq!(found[0].remedy, Remedy::Manual(steps.join(" && ")));
    };
    check(&older, &["set disks,backups"]);
    set(&mut older, "m", &[EncryptionScope::Disks]);
    check(&older, &["rotate --master", "set disks,backups", "rotate --rewrite"]);
}
