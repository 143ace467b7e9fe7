#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{DAY_MS, MAX_UNREPORTED, ManifestRequest, UnreportedCounts, UseCounter};
use crate::lifecycle::usage::fixtures::{TestRegistry, digest};
use portolan_meta::id::RepoId;
use portolan_oci::Tag;

/// Counts requests such as `GET image:tag`, each on a thread of its own. `|` is a collection.
fn count(counter: &UseCounter, requests: &str, day: u64) {
    let mut registry = TestRegistry::new();
    registry.push("app", "single", &[], &["v1", "latest"]);
    registry.push("app", "platform", &[], &["amd64"]);
    registry.push_index("app", "index", &["platform"], &["v2"]);
    registry.push("app", "signature", &[], &[&format!("sha256-{}.sig", digest("single").hex())]);
    for collected in requests.split('|') {
        for (method, target) in collected.split(',').filter_map(|request| request.trim().split_once(' ')) {
            let (image, tag) = target.split_once(':').unwrap_or((target, ""));
            let request = if method == "GET" { ManifestRequest::Get { bytes: 0 } } else { ManifestRequest::Head };
            let (repo, tag) = ("app".parse().unwrap(), tag.parse().ok());
            let send = || counter.count_manifest(&repo, &digest(image), tag.as_ref(), request);
            std::thread::scope(|scope| scope.spawn(send).join().unwrap());
        }
        counter.collect(&registry.state, day * DAY_MS).unwrap();
    }
}

#[test]
fn the_requests_of_one_pull_count_once_for_its_tag() {
    for (requests, expected) in [
        ("GET single:v1, GET single:v1, GET single", &[("", 1), ("v1", 2)][..]),
        ("HEAD single:v1, HEAD single, GET signature, GET platform", &[]),
        ("HEAD single:v1, GET single", &[("v1", 1)]),
        ("HEAD single:v1 | GET single, GET single", &[("", 1), ("v1", 1)]),
        ("HEAD single:v1 | | GET single", &[("", 1)]),
        ("HEAD single:v1, HEAD single:latest, GET single, GET single", &[("latest", 1), ("v1", 1)]),
        ("GET index:v2, GET platform", &[("v2", 1)]),
        ("HEAD index:v2, GET index | GET platform", &[("v2", 1)]),
        ("HEAD platform:amd64, GET platform", &[("amd64", 1)]),
        ("HEAD single:v1, GET single, GET single:v1", &[("v1", 2)]),
        ("GET platform:amd64, GET index, GET platform", &[("", 1), ("amd64", 1)]),
    ] {
        let counter = UseCounter::default();
        count(&counter, requests, 0);
        let counts = counter.batch(1).map(|batch| batch.counts).unwrap_or_default();
        let pulls = counts.iter().map(|((_, _, tag), counts)| (tag.as_ref().map_or("", Tag::as_str), counts[0]));
        assert_eq!(pulls.collect::<Vec<_>>(), expected, "{requests}");
    }
}

#[test]
fn a_batch_stays_the_same_until_it_is_confirmed_and_later_counts_keep_their_days() {
    let counter = UseCounter::default();
    count(&counter, "GET single", 1);
    let first = counter.batch(7).unwrap();
    count(&counter, "GET single", 1);
    count(&counter, "GET single", 2);
    assert_eq!((first.id, counter.pending_batches()), ((7, 1), 2));
    assert_eq!(counter.batch(7), Some(first));
    counter.confirm_batch();
    let second = counter.batch(7).unwrap();
    let days: Vec<_> = second.counts.iter().map(|((day, ..), counts)| (*day, counts[0])).collect();
    assert_eq!((second.id, days), ((7, 2), vec![(1, 1), (2, 1)]));
    counter.confirm_batch();
    assert_eq!(counter.batch(7), None);
}

#[test]
fn too_many_unreported_counts_lose_their_tags_and_are_then_dropped() {
    let (mut unreported, tag) = (UnreportedCounts::default(), "v1".parse().ok());
    for repo in 0..=2 * MAX_UNREPORTED as u64 {
        assert!(!unreported.has_dropped);
        unreported.add((0, RepoId(repo), tag.clone()), [1, 0, 0]);
    }
    let tagged = unreported.counts.keys().filter(|(_, _, tag)| tag.is_some()).count();
    assert_eq!((tagged, unreported.counts.len(), unreported.has_dropped), (MAX_UNREPORTED, 2 * MAX_UNREPORTED, true));
}
