//! Tests of the changes that the audit log gets without a request.

use super::access::{create, done, identified, oidc, set_provider};
use super::deletion::{WINDOW_MS, expire, place, ready_world};
use super::join::{any_node, newcomer};
use super::trust::{authority, request};
use super::world::{GRACE_MS, World, digest, image, repo, tag};
use crate::apply;
use portolan_meta::access::principal_id;
use portolan_meta::automatic::automatic_changes;
use portolan_meta::command::{
    AccessChange, AccessCommand, Author, AuthorityCommand, Command, DeletionCommand, JoinCommand, MembershipCommand,
    Proposal,
};
use portolan_meta::id::NodeId;
use portolan_meta::row::{ExternalId, MemberIntent, PrincipalKind};

/// Applies a command, and returns its changes for the audit log as texts.
fn recorded(world: &mut World, command: Command) -> Vec<String> {
    let (before, key) = (world.state.clone(), world.next_key(1, &command));
    let proposal = Proposal { key, at_ms: world.now_ms, command };
    world.apply(&proposal);
    world.check();
    let (writes, _) = apply(&before, world.index, &proposal).unwrap();
    let changes = automatic_changes(&before, world.index, &proposal, &writes).unwrap();
    let (repeated, _) = apply(&world.state, world.index + 1, &proposal).unwrap();
    assert_eq!(automatic_changes(&world.state, world.index + 1, &proposal, &repeated).unwrap(), []);
    let words = changes.iter().map(|change| {
        let (by, repo) = (change.rule.as_deref().unwrap_or("node"), change.repo.as_ref().map(ToString::to_string));
        format!("{by}: {} {} {}", change.action, repo.unwrap_or_default(), change.reference)
    });
    words.map(|text| text.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn the_deletions_of_rules_have_the_text_of_the_rule() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    world.put_ok(image("old", &["layer"], &["v1", "v2", "v3"]));
    let by_client = Command::DeleteTag { repo: repo("app"), tag: tag("v3"), by: "alice".to_owned() };
    assert!(recorded(&mut world, by_client).is_empty(), "its request is in the log");
    world.now_ms += 1;
    let first = Command::Deletion(Box::new(expire(&world, "old", &["v1"])));
    assert_eq!(recorded(&mut world, first.clone()), ["expire v* older 14d: tag.delete app v1"]);
    assert!(recorded(&mut world, first).is_empty(), "the tag does not exist any more");
    let last = Command::Deletion(Box::new(expire(&world, "old", &["v2"])));
    let manifest = digest("old");
    let expected = [format!("manifest.delete app {manifest}"), "tag.delete app v2".to_owned()];
    assert_eq!(recorded(&mut world, last), expected.map(|change| format!("expire v* older 14d: {change}")));

    world.now_ms += WINDOW_MS;
    let manifests = vec![place(&world, "old")];
    let forget = DeletionCommand::Forget { manifests, tags: Vec::new(), pin_ms: GRACE_MS, is_purge: false };
    let removed = recorded(&mut world, Command::Deletion(Box::new(forget)));
    let expected = [manifest.to_string(), "v1".to_owned(), "v2".to_owned(), "v3".to_owned()];
    assert_eq!(removed, expected.map(|name| format!("node: trash.remove app {name}")));
}

#[test]
fn changes_of_nodes_count_only_if_they_have_an_effect() {
    let mut world = World::new();
    let raise = Command::RaiseLevel { level: 2 };
    assert_eq!(recorded(&mut world, raise.clone()), ["node: level.raise level=2"]);
    assert!(recorded(&mut world, raise).is_empty());

    done(&mut world, set_provider("corp", Some(oidc(None, false))));
    create(&mut world, identified("dev", PrincipalKind::Group, "corp", "developers"));
    let access =
        |change| Command::Access(Box::new(AccessCommand { author: Author::Node, by: "corp".to_owned(), change }));
    let person = |groups: &[&str]| {
        let external = ExternalId { provider: "corp".to_owned(), subject: "42".to_owned() };
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        access(AccessChange::ConfirmPerson { external, name: "alice".to_owned(), groups })
    };
    for (groups, expected) in [
        (&[][..], &["node: user.create name=alice groups= by=corp"][..]),
        (&[], &[]),
        (&["developers"], &["node: user.groups name=alice groups=dev by=corp"]),
        (&["developers", "others"], &[]),
    ] {
        assert_eq!(recorded(&mut world, person(groups)), expected, "{groups:?}");
    }
    let alice = principal_id(&world.state, "alice").unwrap().unwrap();
    world.set_intent(3, MemberIntent::Removing);
    world.run(1, Command::Join(JoinCommand::CreateToken { id: "one".to_owned(), row: any_node() }));
    for (command, expected) in [
        (
            access(AccessChange::SetEnabled { principal: alice, is_enabled: false, is_from_file: false }),
            "user.disable name=alice by=corp",
        ),
        (access(AccessChange::AnnounceTokenKey { public: [1; 32] }), "token_key.replace by=corp"),
        (
            access(AccessChange::StoreProviderKeys { provider: "corp".to_owned(), keys: "{}".to_owned() }),
            "provider.keys name=corp",
        ),
        (
            Command::Join(JoinCommand::AdmitNode(Box::new(newcomer("eu4", 4)))),
            "node.admit name=eu4 region=eu token=one",
        ),
        (
            Command::Membership(MembershipCommand::RemoveMember { node: NodeId(3) }),
            "node.remove name=node-3 by=operator",
        ),
    ] {
        assert_eq!(recorded(&mut world, command.clone()), [format!("node: {expected}")]);
        assert!(recorded(&mut world, command).is_empty(), "{expected}");
    }
    for command in [AuthorityCommand::Record(authority(1)), request(false, None)] {
        assert!(recorded(&mut world, Command::Authority(Box::new(command))).is_empty());
    }
    let introduce = Command::Authority(Box::new(AuthorityCommand::Introduce(authority(2))));
    assert_eq!(recorded(&mut world, introduce), ["node: ca.rotate phase=distributing"]);
}
