//! Tests of all modules: what people want to say with rules, and the traps in which other registries lose images.

use super::{RetentionClock, RetentionPlan, RetentionReason, RetentionVerdict};
use portolan_meta::codec::encode;
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::key;
use portolan_meta::memory::MemoryState;
use portolan_meta::row::{
    Child, ChildKind, GcRow, HoldRow, ManifestPlace, ManifestRow, ManifestUseRow, NodeRole, NodeRow, NodeState,
    RetentionAge, RetentionKeep, RetentionRule, TagRow,
};
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::Digest;
use proptest::collection::vec;
use proptest::sample::select;
use proptest::test_runner::Config;
use proptest::{prop_assert, prop_assert_eq, proptest};
use std::collections::{BTreeMap, BTreeSet};

const DAY: u64 = 24 * 60 * 60 * 1_000;
const NOW: u64 = 20_000 * DAY;
/// Uses of images are recorded since this number of days.
const RECORDED: u64 = 1_000;
const CLOCK: RetentionClock = RetentionClock { now_ms: NOW, reported_ms: NOW };
const REPO: RepoId = RepoId(1);

/// A repository. All times are in days before [`NOW`].
struct TestRepo {
    state: MemoryState,
}

fn digest(image: &str) -> Digest {
    Digest::sha256_of(image.as_bytes())
}

fn place(image: &str) -> ManifestPlace {
    ManifestPlace { repo: REPO, digest: digest(image) }
}

fn days_ago(days: u64) -> u64 {
    NOW - days * DAY
}

impl TestRepo {
    fn new() -> Self {
        let mut state = MemoryState::new();
        let gc = GcRow { since_ms: days_ago(RECORDED), ..GcRow::default() };
        state.put(Family::Sys, key::deletion::GC.to_vec(), encode(&gc));
        state.put(Family::Sys, key::CLOCK.to_vec(), NOW.to_be_bytes().to_vec());
        Self { state }
    }

    fn manifest(&mut self, name: &str, pushed: u64, platforms: &[&str], subject: Option<&str>) {
        let children = platforms.iter().map(|name| Child { digest: digest(name), size: 1, kind: ChildKind::Manifest });
        let row = ManifestRow {
            media_type: String::new(),
            size: 1,
            parts: 1,
            children: children.collect(),
            subject: subject.map(digest),
            artifact_type: None,
            annotations: BTreeMap::new(),
            at_ms: days_ago(pushed),
        };
        self.state.put(Family::Manifests, key::manifest(REPO, &digest(name)), encode(&row));
        for platform in platforms {
            let edge = key::edge(ChildKind::Manifest, &digest(platform), REPO, &digest(name));
            self.state.put(Family::Edges, edge, Vec::new());
        }
    }

    fn image(&mut self, name: &str, pushed: u64) {
        self.manifest(name, pushed, &[], None);
    }

    fn tag(&mut self, tag: &str, image: &str, moved: u64) {
        let row = TagRow { digest: digest(image), revision: 1, by: String::new(), at_ms: days_ago(moved) };
        let tag = tag.parse().unwrap();
        self.state.put(Family::Tags, key::tag(REPO, &tag), encode(&row));
        self.state.put(Family::TagsByManifest, key::tag_of_manifest(REPO, &digest(image), &tag), Vec::new());
    }

    /// Images with one tag each, which is also the name.
    fn tagged(&mut self, images: &[(&str, u64)]) {
        for (name, pushed) in images {
            self.image(name, *pushed);
            self.tag(name, name, *pushed);
        }
    }

    fn used(&mut self, image: &str, uses: &ManifestUseRow) {
        self.state.put(Family::Manifests, key::deletion::uses(&place(image)), encode(uses));
    }

    fn pulled(&mut self, image: &str, pulled: u64) {
        self.used(image, &ManifestUseRow { pulled_ms: days_ago(pulled), ..ManifestUseRow::default() });
    }

    fn hold(&mut self, image: &str, name: &str, until_ms: Option<u64>) {
        let row = HoldRow { until_ms, by: String::new(), reason: String::new(), at_ms: NOW };
        self.state.put(Family::Manifests, key::deletion::hold(&place(image), name), encode(&row));
    }

    /// All verdicts for tags, by tag. Reads two at a time.
    fn tags(&self, rules: &[RetentionRule], clock: RetentionClock) -> Vec<(String, RetentionVerdict)> {
        let plan = RetentionPlan::read(&self.state, REPO, rules, clock).unwrap();
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = plan.tags(&self.state, after.as_ref(), 2).unwrap();
            let is_last = page.len() < 2;
            after = page.last().map(|tag| tag.tag.clone());
            found.extend(page.into_iter().map(|tag| (tag.tag.to_string(), tag.verdict)));
            if is_last {
                return found;
            }
        }
    }

    /// All verdicts for images without a tag, by digest. Reads two manifests at a time.
    fn untagged(&self, rules: &[RetentionRule], clock: RetentionClock) -> BTreeMap<Digest, RetentionVerdict> {
        let plan = RetentionPlan::read(&self.state, REPO, rules, clock).unwrap();
        let (mut found, mut after) = (BTreeMap::new(), None);
        loop {
            let page = plan.untagged(&self.state, after.as_ref(), 2).unwrap();
            found.extend(page.images.into_iter().map(|image| (image.digest, image.verdict)));
            after = page.next;
            if after.is_none() {
                return found;
            }
        }
    }

    /// Everything that the next round deletes.
    fn due(&self, rules: &[RetentionRule], clock: RetentionClock) -> BTreeSet<String> {
        let tags = self.tags(rules, clock).into_iter();
        let images = self.untagged(rules, clock).into_iter().map(|(digest, verdict)| (digest.to_string(), verdict));
        tags.chain(images).filter(|(_, verdict)| verdict.is_due).map(|(name, _)| name).collect()
    }
}

fn expire(tags: &str, after: RetentionAge, days: u64) -> RetentionRule {
    RetentionRule::Expire { tags: TagPattern::parse(tags).unwrap(), after, ms: days * DAY }
}

fn older(tags: &str, days: u64) -> RetentionRule {
    expire(tags, RetentionAge::Older, days)
}

fn unused(tags: &str, days: u64) -> RetentionRule {
    expire(tags, RetentionAge::Unused, days)
}

fn keep(tags: &str, what: RetentionKeep) -> RetentionRule {
    RetentionRule::Keep { tags: TagPattern::parse(tags).unwrap(), what }
}

fn untagged(days: u64) -> RetentionRule {
    RetentionRule::Untagged { ms: days * DAY }
}

/// A verdict in a few words, with the position of the rule.
fn shown(verdict: &RetentionVerdict) -> String {
    let RetentionVerdict { expires_ms, is_due, reason } = verdict;
    match (reason, expires_ms) {
        (RetentionReason::NoRule, None) => "no rule".to_owned(),
        (RetentionReason::Rule(rule), Some(_)) if *is_due => format!("due by {rule}"),
        (RetentionReason::Rule(rule), Some(at_ms)) if *at_ms <= NOW => format!("blocked by {rule}"),
        (RetentionReason::Rule(rule), Some(at_ms)) => format!("in {} d by {rule}", (at_ms - NOW) / DAY),
        (RetentionReason::Rule(rule), None) => format!("kept by {rule}"),
        (RetentionReason::Ranked { rule, rank }, None) => format!("kept by {rule} as {rank}"),
        (RetentionReason::Held { name, until_ms }, _) if until_ms == expires_ms && !is_due => format!("held as {name}"),
        (RetentionReason::Attached(_), None) => "attached".to_owned(),
        other => format!("invalid: {other:?}"),
    }
}

fn check(name: &str, fill: impl FnOnce(&mut TestRepo), rules: &[RetentionRule], expected: &[(&str, &str)]) {
    let mut repo = TestRepo::new();
    fill(&mut repo);
    let found: Vec<(String, String)> =
        repo.tags(rules, CLOCK).into_iter().map(|(tag, verdict)| (tag, shown(&verdict))).collect();
    let found: Vec<(&str, &str)> = found.iter().map(|(tag, verdict)| (&**tag, &**verdict)).collect();
    assert_eq!(found, expected, "{name}");
}

#[test]
fn rules_say_what_people_want() {
    check(
        "builds of pull requests go after two weeks, but not what was promoted from them",
        |repo| {
            repo.tagged(&[("pr-1", 21), ("pr-2", 2)]);
            repo.tag("v1", "pr-1", 20);
        },
        &[older("pr-*", 14)],
        &[("pr-1", "due by 0"), ("pr-2", "in 12 d by 0"), ("v1", "no rule")],
    );
    check(
        "each stream keeps its newest images",
        |repo| repo.tagged(&[("main-1", 30), ("main-2", 20), ("main-3", 10), ("prod-1", 300)]),
        &[keep("main-*", RetentionKeep::Newest(2)), older("*", 1), keep("prod-*", RetentionKeep::Newest(5))],
        &[
            ("main-1", "due by 1"),
            ("main-2", "kept by 0 as 2"),
            ("main-3", "kept by 0 as 1"),
            ("prod-1", "kept by 2 as 1"),
        ],
    );
    check(
        "the highest versions stay, not those that were pushed last",
        |repo| {
            repo.tagged(&[("v1.10", 50), ("v1.8.1", 2), ("v1.9", 60)]);
            repo.tag("latest", "v1.10", 50);
        },
        &[older("*", 1), keep("*", RetentionKeep::Versions(2))],
        &[
            ("latest", "kept by 1 as 1"),
            ("v1.10", "kept by 1 as 1"),
            ("v1.8.1", "due by 0"),
            ("v1.9", "kept by 1 as 2"),
        ],
    );
    check(
        "images that nobody pulls go, and releases stay",
        |repo| {
            repo.tagged(&[("a", 200), ("b", 200), ("c", 200), ("v1", 900)]);
            repo.pulled("b", 10);
            repo.pulled("c", 95);
        },
        &[unused("*", 90), keep("v*", RetentionKeep::Always)],
        // A recorded pull counts for a day.
        &[("a", "due by 0"), ("b", "in 81 d by 0"), ("c", "due by 0"), ("v1", "kept by 1")],
    );
}

#[test]
fn rules_delete_nothing_that_other_registries_lose() {
    check(
        "an exclusion does not delete the rest",
        |repo| repo.tagged(&[("latest", 50), ("v1", 50)]),
        &[older("!latest", 14), keep("x*", RetentionKeep::Newest(1))],
        &[("latest", "no rule"), ("v1", "due by 0")],
    );
    check(
        "an image that was pushed today and never pulled stays",
        |repo| repo.tagged(&[("a", 0)]),
        &[unused("*", 90)],
        &[("a", "in 90 d by 0")],
    );
    check(
        "an image that was pushed again is new",
        |repo| {
            repo.tagged(&[("a", 100), ("b", 2)]);
            repo.used("a", &ManifestUseRow { pushed_ms: days_ago(1), ..ManifestUseRow::default() });
        },
        &[older("*", 14), keep("*", RetentionKeep::Newest(1))],
        &[("a", "kept by 1 as 1"), ("b", "in 12 d by 0")],
    );
    check(
        "the upgrade makes no image look old, and the newest ones are still known",
        |repo| repo.tagged(&[("a", RECORDED + 300), ("b", RECORDED + 100), ("c", RECORDED + 200)]),
        &[keep("*", RetentionKeep::Newest(1)), older("a,b", RECORDED - 1), older("c", RECORDED + 9)],
        &[("a", "due by 1"), ("b", "kept by 0 as 1"), ("c", "in 9 d by 2")],
    );
    check(
        "a restored tag gets the whole time again, but displaces no image",
        |repo| {
            repo.tagged(&[("a", RECORDED + 300), ("b", RECORDED + 100), ("c", 50), ("d", 40)]);
            ["a", "c"].into_iter().for_each(|restored| repo.tag(restored, restored, 0));
        },
        &[keep("a,b", RetentionKeep::Newest(1)), keep("c,d", RetentionKeep::Newest(1)), older("*", 14)],
        &[("a", "in 14 d by 2"), ("b", "kept by 0 as 1"), ("c", "in 14 d by 2"), ("d", "kept by 1 as 1")],
    );
}

#[test]
fn what_belongs_to_an_image_is_not_counted() {
    check(
        "an image with many tags counts once",
        |repo| {
            repo.tagged(&[("a", 30), ("b", 20), ("c", 10)]);
            ["c1", "c2"].into_iter().for_each(|tag| repo.tag(tag, "c", 10));
        },
        &[older("*", 1), keep("*", RetentionKeep::Newest(2))],
        &[
            ("a", "due by 0"),
            ("b", "kept by 1 as 2"),
            ("c", "kept by 1 as 1"),
            ("c1", "kept by 1 as 1"),
            ("c2", "kept by 1 as 1"),
        ],
    );
    let signature = format!("sha256-{}.sig", digest("v1").hex());
    check(
        "the tag of a signature is neither counted nor deleted",
        |repo| {
            repo.tagged(&[("v1", 30), ("v2", 20)]);
            repo.image("signature", 10);
            repo.tag(&signature, "signature", 10);
        },
        &[older("*", 1), keep("*", RetentionKeep::Newest(2))],
        &[(signature.as_str(), "attached"), ("v1", "kept by 1 as 2"), ("v2", "kept by 1 as 1")],
    );
    check(
        "the tags of platforms count for their index",
        |repo| {
            repo.tagged(&[("v1-amd64", 30), ("v2-amd64", 10), ("v2-arm64", 10)]);
            repo.manifest("v1", 30, &["v1-amd64"], None);
            repo.manifest("v2", 9, &["v2-amd64", "v2-arm64"], None);
            ["v1", "v2"].into_iter().for_each(|tag| repo.tag(tag, tag, 9));
        },
        &[older("*", 1), keep("v*", RetentionKeep::Newest(1))],
        &[
            ("v1", "due by 0"),
            ("v1-amd64", "due by 0"),
            ("v2", "kept by 1 as 1"),
            ("v2-amd64", "kept by 1 as 1"),
            ("v2-arm64", "kept by 1 as 1"),
        ],
    );
}

#[test]
fn holds_restores_and_pulls_of_platforms_protect_images() {
    check(
        "a hold that lasts longer than the rule decides",
        |repo| {
            repo.tagged(&[("pr-1", 21), ("pr-2", 21), ("pr-3", 2), ("v1", 21)]);
            repo.hold("pr-1", "prod-eu", Some(NOW + 5 * DAY));
            repo.hold("pr-2", "legal", None);
            repo.hold("pr-3", "prod-eu", Some(NOW + 5 * DAY));
            repo.hold("v1", "legal", None);
        },
        &[older("pr-*", 14)],
        &[("pr-1", "held as prod-eu"), ("pr-2", "held as legal"), ("pr-3", "in 12 d by 0"), ("v1", "no rule")],
    );
    check(
        "a restored image stays at least as long as it could be restored",
        |repo| {
            repo.tagged(&[("a", 50), ("b", 50)]);
            repo.used("a", &ManifestUseRow { protected_ms: NOW + 5 * DAY, ..ManifestUseRow::default() });
        },
        &[older("*", 14)],
        &[("a", "in 5 d by 0"), ("b", "due by 0")],
    );
    check(
        "a client may pull a platform by its digest",
        |repo| {
            repo.image("amd64", 200);
            repo.manifest("a", 200, &["amd64"], None);
            repo.tag("a", "a", 200);
            repo.pulled("amd64", 3);
        },
        &[unused("*", 90)],
        &[("a", "in 88 d by 0")],
    );
}

#[test]
fn only_whole_images_without_a_tag_are_untagged() {
    let mut repo = TestRepo::new();
    repo.tagged(&[("tagged", 90)]);
    ["old", "moved", "pulled", "platform", "rest"].into_iter().for_each(|image| repo.image(image, 90));
    repo.used("moved", &ManifestUseRow { untagged_ms: days_ago(5), ..ManifestUseRow::default() });
    repo.pulled("pulled", 11);
    repo.manifest("index", 90, &["platform"], None);
    repo.tag("index", "index", 90);
    repo.manifest("signature", 90, &[], Some("tagged"));
    repo.manifest("orphan", 90, &[], Some("deleted"));
    // An index in the trash keeps its edges.
    let edge = key::edge(ChildKind::Manifest, &digest("rest"), REPO, &digest("deleted"));
    repo.state.put(Family::Edges, edge, Vec::new());
    let expected = [
        ("old", "due by 1"),
        ("moved", "in 25 d by 1"),
        ("pulled", "in 20 d by 1"),
        ("platform", "attached"),
        ("rest", "attached"),
        ("signature", "attached"),
        ("orphan", "attached"),
    ];
    let found = repo.untagged(&[untagged(60), untagged(30)], CLOCK);
    let found: BTreeMap<Digest, String> =
        found.into_iter().map(|(digest, verdict)| (digest, shown(&verdict))).collect();
    assert_eq!(found, BTreeMap::from(expected.map(|(image, verdict)| (digest(image), verdict.to_owned()))));
    assert_eq!(repo.untagged(&[older("*", 1)], CLOCK), BTreeMap::new());
}

#[test]
fn missing_reports_of_pulls_block_rules_about_pulls() {
    let mut repo = TestRepo::new();
    repo.tagged(&[("a", 50), ("b", 50)]);
    repo.image("c", 50);
    let rules = [older("a", 30), unused("b", 30), untagged(30)];
    let clock = RetentionClock { reported_ms: days_ago(25), ..CLOCK };
    assert_eq!(repo.due(&rules, clock), BTreeSet::from(["a".to_owned()]));
    let verdicts = repo.tags(&rules, clock);
    assert_eq!(verdicts.iter().map(|(_, verdict)| shown(verdict)).collect::<Vec<_>>(), ["due by 0", "blocked by 1"]);
    assert_eq!(repo.due(&rules, CLOCK).len(), 3);
}

#[test]
fn the_node_with_the_oldest_report_determines_the_clock_for_pulls() {
    let node = |id: u64| NodeRow {
        id: NodeId(id),
        name: format!("n{id}"),
        region: String::new(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: String::new(),
        storage_uuid: String::new(),
        incarnation: 1,
        state: NodeState::Out,
        version: String::new(),
    };
    for (reports, expected) in [(&[NOW - 5][..], 0), (&[NOW - 5, NOW - 9][..], NOW - 9), (&[NOW + 5, NOW + 9][..], NOW)]
    {
        let mut state = TestRepo::new().state;
        for id in [1, 2] {
            state.put(Family::Nodes, key::node(NodeId(id)), encode(&node(id)));
        }
        for (id, until_ms) in (1..).zip(reports) {
            state.put(Family::Sys, key::deletion::pull_report(NodeId(id)), encode(until_ms));
        }
        assert_eq!(RetentionClock::read(&state).unwrap(), RetentionClock { now_ms: NOW, reported_ms: expected });
    }
}

/// Rules that overlap in many ways, for the tags `a-…`, `b-…` and `c-…`.
fn any_rule() -> Vec<RetentionRule> {
    let expiring = ["*", "a-*", "!c-*"].map(|tags| [older(tags, 10), unused(tags, 20)]);
    let kept = ["*", "a-*,b-*"].map(|tags| {
        [RetentionKeep::Newest(1), RetentionKeep::Newest(3), RetentionKeep::Versions(2)].map(|what| keep(tags, what))
    });
    let others = [untagged(15), keep("b-*", RetentionKeep::Always)];
    expiring.into_iter().flatten().chain(kept.into_iter().flatten()).chain(others).collect()
}

proptest! {
    #![proptest_config(Config::with_cases(64))]
    #[test]
    fn the_order_of_rules_has_no_meaning_and_a_further_keep_never_deletes_more(
        images in vec((0_u64..40, 0_u64..40), 1..6),
        tags in vec((select(vec!["a", "b", "c"]), 0_usize..6, 0_u64..40), 0..8),
        rules in vec(select(any_rule()), 0..5),
        further in select(any_rule()),
    ) {
        let mut repo = TestRepo::new();
        for (image, (pushed, pulled)) in images.iter().enumerate() {
            repo.image(&image.to_string(), *pushed);
            repo.pulled(&image.to_string(), *pulled);
        }
        for (number, (kind, image, moved)) in tags.iter().enumerate() {
            repo.tag(&format!("{kind}-{number}"), &(image % images.len()).to_string(), *moved);
        }
        let due = repo.due(&rules, CLOCK);
        let reversed: Vec<RetentionRule> = rules.iter().rev().cloned().collect();
        prop_assert_eq!(&repo.due(&reversed, CLOCK), &due);
        let tomorrow = RetentionClock { now_ms: NOW + DAY, reported_ms: NOW + DAY };
        prop_assert!(repo.due(&rules, tomorrow).is_superset(&due));
        let more: Vec<RetentionRule> = rules.iter().cloned().chain([further.clone()]).collect();
        let with_more = repo.due(&more, CLOCK);
        if matches!(further, RetentionRule::Keep { .. }) {
            prop_assert!(with_more.is_subset(&due), "{:?}", with_more);
        } else {
            prop_assert!(with_more.is_superset(&due), "{:?}", with_more);
        }
    }
}

#[test]
fn a_tag_of_a_whole_image_stays_while_a_rule_keeps_another_one() {
    let mut repo = TestRepo::new();
    for image in ["deployed", "main", "old", "amd64", "crowded"] {
        repo.image(image, 20);
        repo.tag(&format!("build-{image}"), image, 20);
    }
    repo.manifest("index", 20, &["amd64"], None);
    // No rule selects the last one.
    for (tag, image) in [("live", "deployed"), ("main", "main"), ("live-all", "index"), ("4f2a9c1", "old")] {
        repo.tag(tag, image, 20);
    }
    for number in 0..super::TAGS_PER_IMAGE {
        repo.tag(&format!("other-{number}"), "crowded", 20);
    }
    let live = RetentionRule::Keep { tags: TagPattern::parse("live*").unwrap(), what: RetentionKeep::Newest(2) };
    let rules = [older("build-*", 7), older("main", 30), live, RetentionRule::WholeImages];
    assert_eq!(repo.due(&rules[..3], CLOCK).len(), 5);
    assert_eq!(repo.due(&rules, CLOCK), ["build-old".to_owned()].into());
    let verdicts: BTreeMap<_, _> = repo.tags(&rules, CLOCK).into_iter().collect();
    assert_eq!(verdicts["build-main"].expires_ms, Some(NOW + 10 * DAY));
}

#[test]
fn untagged_selects_no_referrer_whose_image_is_elsewhere() {
    let mut repo = TestRepo::new();
    repo.image("unused", 90);
    repo.manifest("signature", 90, &[], Some("elsewhere"));
    repo.manifest("countersignature", 90, &[], Some("signature"));
    repo.image("sbom of a platform", 90);
    repo.manifest("sboms", 90, &["sbom of a platform"], Some("elsewhere"));
    let verdicts = repo.untagged(&[RetentionRule::Untagged { ms: DAY }], CLOCK);
    let due: Vec<_> = verdicts.iter().filter(|(_, verdict)| verdict.is_due).map(|(image, _)| *image).collect();
    assert_eq!((verdicts.len(), due), (5, vec![digest("unused")]));
}

#[test]
fn a_platform_stays_with_the_one_kept_index_among_many() {
    let mut repo = TestRepo::new();
    repo.tagged(&[("amd64", 90)]);
    let mut indexes: Vec<String> = (0..100).map(|number| format!("build-{number}")).collect();
    indexes.sort_by_key(|name| digest(name));
    indexes.iter().for_each(|name| repo.manifest(name, 80, &["amd64"], None));
    repo.manifest(&indexes[99], 70, &["amd64"], None);
    repo.tag("release", &indexes[99], 70);

    let newest = [older("*", 1), keep("*", RetentionKeep::Newest(1))];
    assert_eq!(repo.due(&newest, CLOCK), BTreeSet::new());

    let whole = [older("*", 1), keep("release", RetentionKeep::Always), RetentionRule::WholeImages];
    assert_eq!(repo.due(&whole, CLOCK), BTreeSet::new());
}

#[test]
fn the_newest_image_is_kept_if_its_tag_is_on_a_later_page() {
    let mut repo = TestRepo::new();
    (0..super::PAGE).for_each(|number| repo.tagged(&[(&format!("build-{number}"), 90)]));
    repo.tagged(&[("release", 80)]);

    let due = repo.due(&[older("*", 1), keep("*", RetentionKeep::Newest(1))], CLOCK);

    assert!(due.len() == super::PAGE && !due.contains("release"));
}
