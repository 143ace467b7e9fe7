//! Tests of gates, releases and quarantines.

use super::world::{World, digest, image, index, raised, repo, tag};
use portolan_meta::command::{Command, DeletionCommand, PutManifest, ReleasedTag};
use portolan_meta::gate::{
    self, GateChange, GateCommand, GateEvidence, GateProof, GateRefusal, GateRequirement, GateRow, QuarantineRow,
    SignatureEvidence, SignerName, SignerTrust, TagEvidence, quarantine_within,
};
use portolan_meta::limits::{
    ACK_CLOSURE, GATES, QUARANTINED_DIGESTS, QUARANTINED_PLATFORMS, QUARANTINES_PER_DIGEST, SIGNERS, TAGS_PER_RELEASE,
};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::scan::ScanEvidence;
use portolan_meta::tag_pattern::TagPattern;

const OUTDATED: Outcome = Outcome::Refused(Refusal::Gate(GateRefusal::Outdated));

fn prefix(text: &str) -> RepoPrefix {
    RepoPrefix::parse(text).unwrap()
}

fn release() -> SignerName {
    SignerName { prefix: prefix(""), name: "release".to_owned() }
}

fn command(change: GateChange) -> Command {
    Command::Gate(Box::new(GateCommand { change, expected: None, by: "mona".to_owned() }))
}

fn signer(name: SignerName) -> Command {
    command(GateChange::SetSigner { name, trust: SignerTrust::Key("key".to_owned()), root: None })
}

fn gate_on(at: &str, rehearses: bool) -> Command {
    let requirements = vec![GateRequirement { predicate_type: None, signers: vec![release()] }];
    let tags = TagPattern::parse("!dev").ok();
    command(GateChange::SetGate(GateRow { prefix: prefix(at), tags, requirements, rehearses, ..GateRow::default() }))
}

fn quarantine(at: &str, name: &str, platforms: &[&str]) -> Command {
    let (platforms, reason) = (platforms.iter().map(|name| digest(name)).collect(), "malware".to_owned());
    let row = QuarantineRow {
        prefix: prefix(at),
        repo: repo("app"),
        image: digest(name),
        platforms,
        reason,
        by: String::new(),
        at_ms: 0,
    };
    command(GateChange::Quarantine(row))
}

fn delete(name: &str) -> Command {
    Command::DeleteManifest { repo: repo("app"), digest: digest(name), grace_ms: 0, by: String::new() }
}

fn revision(world: &mut World, command: Command) -> u64 {
    let Outcome::Revised(revision) = world.run(1, command) else { panic!("refused") };
    revision
}

/// A gated repository with the image `image`, whose signature `signature` is a referrer or has a tag.
fn gated(is_legacy: bool) -> (World, TagEvidence) {
    let mut world = World::at_level_3();
    world.put_ok(image("image", &[], &["old"]));
    world.put_ok(match gate::signature_tag(&digest("image")).filter(|_| is_legacy) {
        Some(tag) => image("signature", &[], &[tag.as_str()]),
        None => PutManifest { subject: Some(digest("image")), ..image("signature", &[], &[]) },
    });
    let signature =
        SignatureEvidence { signer_revision: revision(&mut world, signer(release())), manifest: digest("signature") };
    let gate = GateEvidence {
        scans: ScanEvidence::default(),
        revision: revision(&mut world, gate_on("app", false)),
        proof: GateProof::Signatures(vec![signature]),
    };
    (world, TagEvidence { gates: vec![gate], ..TagEvidence::default() })
}

fn pair(name: &str, to: &str, evidence: &TagEvidence) -> ReleasedTag {
    let (from, evidence) = (repo("staging"), evidence.clone());
    ReleasedTag { from, repo: repo("app"), tag: tag(to), digest: digest(name), only_if: None, evidence }
}

fn move_tags(world: &mut World, moves: Vec<ReleasedTag>) -> Outcome {
    world.run(1, Command::MoveTags { moves, by: String::new() })
}

#[test]
fn evidence_counts_only_while_its_gates_signer_and_signature_are_unchanged() {
    let untag = Command::DeleteTag {
        repo: repo("app"),
        tag: gate::signature_tag(&digest("image")).unwrap(),
        by: String::new(),
    };
    let namesake = SignerName { prefix: prefix("app"), ..release() };
    for (is_legacy, between, passes) in [
        (false, signer(namesake), true),
        (true, gate_on("", true), true),
        (false, gate_on("other", false), true),
        (false, command(GateChange::RemoveSigner(release())), false),
        (false, signer(release()), false),
        (false, gate_on("app", false), false),
        (false, gate_on("", false), false),
        (false, delete("signature"), false),
        (true, untag, false),
    ] {
        let (mut world, evidence) = gated(is_legacy);
        assert!(!matches!(world.run(1, between.clone()), Outcome::Refused(_)), "{between:?}");
        let moved = move_tags(&mut world, vec![pair("image", "v1", &evidence)]);
        let put = world.put(PutManifest { evidence, ..image("image", &[], &["v2"]) });
        assert_eq!([moved != OUTDATED, put != OUTDATED], [passes; 2], "{between:?}");
        assert_eq!(
            world.tags("app").unwrap().iter().filter(|tag| tag.starts_with('v')).count(),
            2 * usize::from(passes)
        );
        world.check();
    }
}

#[test]
fn only_tags_that_move_and_that_a_gate_selects_need_evidence() {
    let (mut world, evidence) = gated(false);
    for tags in [&[][..], &["old"], &["dev"]] {
        world.put_ok(image("image", &[], tags));
    }
    assert_eq!(world.put(image("image", &[], &["old", "v1"])), OUTDATED);
    assert_eq!(
        world.put(PutManifest { evidence, ..image("other", &[], &["v1"]) }),
        OUTDATED,
        "another image's signature"
    );
    let evidence = TagEvidence { attachments: vec![tag("v1")], ..TagEvidence::default() };
    assert_eq!(world.put(PutManifest { evidence, ..image("other", &[], &["v1"]) }), OUTDATED, "no attachment");
}

#[test]
fn a_release_moves_all_its_tags_or_none() {
    let (mut world, evidence) = gated(false);
    world.put_ok(image("other", &[], &["dev"]));
    let good =
        |count: usize| (0..count).map(|number| pair("image", &format!("v{number}"), &evidence)).collect::<Vec<_>>();
    let conditional = |only_if| ReleasedTag { only_if: Some(digest(only_if)), ..pair("image", "dev", &evidence) };
    let before = world.tags("app");
    for last in [pair("missing", "dev", &evidence), pair("other", "stable", &evidence), conditional("missing")] {
        assert!(matches!(move_tags(&mut world, [good(2), vec![last]].concat()), Outcome::Refused(_)));
        assert_eq!(world.tags("app"), before);
    }
    assert!(matches!(move_tags(&mut world, good(TAGS_PER_RELEASE + 1)), Outcome::Refused(Refusal::TooMany { .. })));
    for _repeated in 0..2 {
        assert_eq!(
            move_tags(&mut world, [good(TAGS_PER_RELEASE - 1), vec![conditional("other")]].concat()),
            Outcome::Done
        );
    }
    assert_eq!(world.tags("app").unwrap().len(), TAGS_PER_RELEASE + 1);
    world.check();
}

#[test]
fn no_tag_moves_to_a_quarantined_manifest_or_to_an_index_above_it() {
    let mut world = World::at_level_3();
    for put in [
        image("arm", &[], &[]),
        index("bad", &["arm"], &["old"]),
        index("other", &["arm"], &[]),
        image("good", &[], &[]),
    ] {
        world.put_ok(put);
    }
    revision(&mut world, quarantine("app", "bad", &["arm"]));
    revision(&mut world, quarantine("staging", "good", &[]));
    let is_quarantined = |outcome| matches!(outcome, Outcome::Refused(Refusal::Gate(GateRefusal::Quarantined { .. })));
    for put in [image("arm", &[], &["v1"]), index("bad", &["arm"], &["v1"]), index("nested", &["other"], &["v1"])] {
        assert!(is_quarantined(world.put(put)));
    }
    assert!(is_quarantined(move_tags(&mut world, vec![pair("good", "v1", &TagEvidence::default())])), "at its source");
    world.put_ok(image("good", &[], &["old"]));
    world.run(1, delete("bad"));
    let restore = DeletionCommand::Restore { repo: repo("app"), digest: digest("bad"), tags: None, by: String::new() };
    assert!(is_quarantined(world.run(1, Command::Deletion(Box::new(restore)))));

    revision(&mut world, quarantine("app", "bad", &[]));
    assert!(gate::quarantine(&world.state, &repo("app/x"), &digest("arm")).unwrap().is_some(), "the index is gone");
    revision(&mut world, command(GateChange::Lift { prefix: prefix("app"), image: digest("bad") }));
    world.put_ok(index("nested", &["other"], &["v1"]));
    assert_eq!(gate::quarantine_count(&world.state).unwrap(), 1);
}

#[test]
fn from_level_6_on_only_the_first_of_two_creations_succeeds() {
    let create = || {
        let change = GateChange::SetGate(GateRow { prefix: prefix("app"), ..GateRow::default() });
        Command::Gate(Box::new(GateCommand { change, expected: Some(0), by: "mona".to_owned() }))
    };
    let changed = Outcome::Refused(Refusal::Gate(GateRefusal::Changed));

    let mut world = raised(World::at_level_3(), 5);
    assert_eq!(world.run(1, create()), changed);

    let mut world = raised(world, 6);
    revision(&mut world, create());
    assert_eq!(world.run(1, create()), changed);
}

#[test]
fn quarantines_have_limits_and_everything_needs_level_3() {
    let mut world = World::at_level_3();
    let is_refused = |outcome| matches!(outcome, Outcome::Refused(Refusal::Gate(GateRefusal::Conflict(_))));
    for number in 0..=QUARANTINES_PER_DIGEST {
        assert_eq!(
            is_refused(world.run(1, quarantine(&format!("p{number}"), "one", &[]))),
            number == QUARANTINES_PER_DIGEST
        );
    }
    for round in 0..=QUARANTINED_DIGESTS / QUARANTINED_PLATFORMS {
        let names: Vec<String> = (0..QUARANTINED_PLATFORMS).map(|number| format!("{round} {number}")).collect();
        let outcome =
            world.run(1, quarantine("", &round.to_string(), &names.iter().map(String::as_str).collect::<Vec<_>>()));
        assert_eq!(is_refused(outcome), round == QUARANTINED_DIGESTS / QUARANTINED_PLATFORMS);
    }
    for command in [signer(release()), Command::MoveTags { moves: Vec::new(), by: String::new() }] {
        assert_eq!(World::ready().run(1, command), Outcome::Refused(Refusal::LevelTooLow { required: 3, now: 2 }));
    }
}

#[test]
fn signers_and_gates_beyond_their_limits_are_refused() {
    let mut world = World::at_level_3();
    world.run(1, signer(release()));
    let mut is_accepted = |command: &Command| !matches!(world.run(1, command.clone()), Outcome::Refused(_));

    let signers = (0..SIGNERS).map(|number| signer(SignerName { prefix: prefix(&format!("p{number}")), ..release() }));
    assert_eq!(signers.filter(&mut is_accepted).count(), SIGNERS - 1);

    let gates = (0..=GATES).map(|number| gate_on(&format!("app/p{number}"), false));
    assert_eq!(gates.filter(&mut is_accepted).count(), GATES);
}

#[test]
fn a_quarantine_is_found_at_the_bottom_of_a_large_tree() {
    let mut world = World::at_level_3();
    world.put_ok(image("0", &[], &[]));
    world.run(1, quarantine("", "0", &[]));
    let depth = ACK_CLOSURE + 2;
    for number in 1..=depth {
        let nested = index(&number.to_string(), &[&(number - 1).to_string()], &[]);
        world.put(PutManifest { is_durable: true, ..nested });
    }
    let is_found =
        |world: &World| quarantine_within(&world.state, &repo("app"), &digest(&depth.to_string())).unwrap().is_some();

    assert!(!is_found(&world), "the nodes of earlier versions end the search");
    assert!(is_found(&raised(world, 5)));
}
