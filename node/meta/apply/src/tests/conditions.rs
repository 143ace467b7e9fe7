//! Tests of conditional puts.

use super::world::{World, digest, image, tag};
use portolan_meta::command::{ManifestMatch, PutCondition, PutManifest};
use portolan_meta::outcome::{Outcome, Refusal};

#[test]
fn a_put_is_refused_if_its_condition_does_not_hold() {
    let digests = |names: &[&str]| Some(ManifestMatch::These(names.iter().map(|name| digest(name)).collect()));
    let any = || Some(ManifestMatch::Any);
    // Tag (`None`: the manifest itself), If-Match, If-None-Match, and whether the put succeeds.
    let cases = [
        (Some("v1"), None, None, true),
        (Some("v1"), digests(&["one"]), None, true),
        (Some("v1"), digests(&["two", "one"]), None, true),
        (Some("v1"), digests(&["two"]), None, false),
        (Some("v1"), digests(&[]), None, false),
        (Some("v1"), any(), None, true),
        (Some("v1"), None, any(), false),
        (Some("v1"), None, digests(&["one"]), false),
        (Some("v1"), None, digests(&["two"]), true),
        (Some("v1"), any(), any(), false),
        (Some("new"), None, any(), true),
        (Some("new"), any(), None, false),
        (Some("new"), digests(&["one"]), None, false),
        (None, None, any(), true),
        (None, any(), None, false),
    ];
    for (number, (name, only_if, unless, holds)) in cases.into_iter().enumerate() {
        let condition = Some(PutCondition { tag: name.map(tag), only_if, unless });
        let put = PutManifest { condition: condition.clone(), ..image("two", &[], &["v1"]) };
        for level in [1, 2] {
            let mut world = if level == 1 { World::new() } else { World::at_level_2() };
            world.put_ok(image("one", &[], &["v1"]));
            let now = (name == Some("v1")).then(|| digest("one"));
            let outcome = world.put(put.clone());
            if holds || level == 1 {
                assert!(matches!(outcome, Outcome::ManifestPut { .. }), "{number}, level {level}: {outcome:?}");
            } else {
                assert_eq!(outcome, Outcome::Refused(Refusal::ConditionFailed { now }), "{number}: {condition:?}");
            }
            world.check();
        }
    }
}

#[test]
fn if_none_match_refuses_a_manifest_that_already_exists() {
    let mut world = World::at_level_2();
    let unless = Some(ManifestMatch::Any);
    let put =
        PutManifest { condition: Some(PutCondition { tag: None, only_if: None, unless }), ..image("one", &[], &[]) };
    world.put_ok(put.clone());
    let failed = Outcome::Refused(Refusal::ConditionFailed { now: Some(digest("one")) });
    assert_eq!(world.put(put), failed);
}
