use super::{Digest, ExposureTracker, PlacementStatus, RegionExposure, UnreadableBlobs};
use portolan_meta::id::StoreId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

fn digest(seed: u8) -> Digest {
    Digest::sha256_of(&[seed])
}

/// A blob whose holders answer.
fn status(size: u64, at_ms: u64, region: Option<&str>, holders: &[u64]) -> PlacementStatus {
    PlacementStatus {
        has_substitute: false,
        tasks: Vec::new(),
        size,
        generation: 1,
        at_ms,
        is_shown: true,
        holders: holders.iter().copied().map(StoreId).collect(),
        live_copies: holders.len(),
        only_region: region.map(str::to_owned),
        unreachable_regions: BTreeSet::new(),
        missing: Vec::new(),
        surplus: Vec::new(),
        forbidden_regions: BTreeSet::new(),
    }
}

/// A blob whose holders do not answer.
fn unreachable(size: u64, at_ms: u64, regions: &[&str]) -> PlacementStatus {
    let unreachable_regions = regions.iter().map(|region| (*region).to_owned()).collect();
    PlacementStatus { live_copies: 0, unreachable_regions, ..status(size, at_ms, None, &[1, 2]) }
}

/// Returns the reported values of each region that has any.
fn non_empty(rows: &[RegionExposure]) -> Vec<(&str, u64, u64, Option<u64>)> {
    let rows = rows.iter().filter(|row| row.blobs > 0 || row.bytes > 0 || row.oldest_at_ms.is_some());
    rows.map(|row| (row.region.as_str(), row.blobs, row.bytes, row.oldest_at_ms)).collect()
}

#[test]
fn each_region_reports_its_exposed_blobs_and_the_oldest() {
    let mut exposed = ExposureTracker::new(10);
    exposed.note(digest(1), Some(&status(5, 300, Some("eu"), &[1])));
    exposed.note(digest(2), Some(&status(7, 200, Some("eu"), &[1, 2])));
    exposed.note(digest(3), Some(&status(9, 100, None, &[1, 3])));
    exposed.note(digest(4), Some(&status(9, 100, None, &[])));
    let report = exposed.report(["eu", "us"].into_iter(), false);
    assert_eq!((non_empty(&report.regions), report.damaged), (vec![("eu", 2, 12, Some(200))], 1));
    assert_eq!(report.regions.iter().map(|row| row.region.as_str()).collect::<Vec<_>>(), ["eu", "us"]);
    assert_eq!(exposed.only_in("eu", 10), [digest(2), digest(1)]);
    assert_eq!(exposed.only_in("eu", 1), [digest(2)]);
    assert_eq!(exposed.damaged(10), [digest(4)]);
    exposed.note(digest(2), Some(&status(7, 200, None, &[1, 3])));
    exposed.note(digest(1), None);
    exposed.note(digest(4), Some(&status(9, 100, Some("us"), &[3])));
    let report = exposed.report(["eu", "us"].into_iter(), false);
    assert_eq!((non_empty(&report.regions), report.damaged), (vec![("us", 1, 9, Some(100))], 0));
}

#[test]
fn exposed_blobs_are_unreachable_while_their_region_is_silent() {
    let mut exposed = ExposureTracker::new(10);
    exposed.note(digest(1), Some(&status(5, 300, Some("eu"), &[1])));
    exposed.note(digest(2), Some(&status(7, 200, None, &[1, 2])));
    assert_eq!(exposed.unreadable_blobs(), UnreadableBlobs::default());
    // First one of two regions fails, then both.
    exposed.note(digest(1), Some(&unreachable(5, 300, &["eu"])));
    exposed.note(digest(2), Some(&status(7, 200, Some("us"), &[1, 2])));
    let report = exposed.report(["eu", "us"].into_iter(), false);
    assert_eq!((non_empty(&report.regions), report.damaged), (vec![("us", 1, 7, Some(200))], 0));
    assert_eq!(non_empty(&report.unreachable), [("eu", 1, 5, Some(300))]);
    exposed.note(digest(2), Some(&unreachable(7, 200, &["eu", "us"])));
    let report = exposed.report(["eu", "us"].into_iter(), false);
    assert_eq!(non_empty(&report.regions), []);
    // Either region would make the second blob readable again. Each counts it, but the sums count it once.
    assert_eq!(non_empty(&report.unreachable), [("eu", 2, 12, Some(200)), ("us", 1, 7, Some(200))]);
    assert_eq!((report.unreachable_blobs, report.unreachable_bytes), (2, 12));
    assert_eq!(exposed.unreachable_in("eu", 10), [digest(2), digest(1)]);
    assert_eq!((exposed.only_in("eu", 10), exposed.damaged(10)), (vec![], vec![]));
    let unreachable_regions = vec!["eu".to_owned(), "us".to_owned()];
    assert_eq!(exposed.unreadable_blobs(), UnreadableBlobs { damaged: 0, unreachable: 2, unreachable_regions });
    assert_eq!(exposed.digests().len(), 2, "exposed and lost blobs must be checked again");
    exposed.note(digest(1), Some(&status(5, 300, Some("eu"), &[1])));
    exposed.note(digest(2), Some(&status(7, 200, None, &[1, 2])));
    let report = exposed.report(["eu", "us"].into_iter(), false);
    assert_eq!((non_empty(&report.regions), non_empty(&report.unreachable)), (vec![("eu", 1, 5, Some(300))], vec![]));
    assert_eq!(exposed.unreadable_blobs(), UnreadableBlobs::default());
}

#[test]
fn a_removed_region_stays_in_the_report_even_without_blobs() {
    let mut exposed = ExposureTracker::new(10);
    exposed.note(digest(1), Some(&status(5, 300, Some("old"), &[1])));
    let regions = |exposed: &ExposureTracker| {
        let report = exposed.report(["eu"].into_iter(), false);
        report.regions.iter().map(|row| (row.region.clone(), row.blobs)).collect::<Vec<_>>()
    };
    assert_eq!(regions(&exposed), [("eu".to_owned(), 0), ("old".to_owned(), 1)]);
    exposed.note(digest(1), None);
    assert_eq!(regions(&exposed), [("eu".to_owned(), 0), ("old".to_owned(), 0)]);
}

#[test]
fn a_blob_without_known_holder_regions_counts_as_unreachable() {
    let mut exposed = ExposureTracker::new(10);
    exposed.note(digest(1), Some(&unreachable(5, 300, &[])));
    let report = exposed.report(["eu"].into_iter(), false);
    assert_eq!((report.unreachable_blobs, report.unreachable_bytes, non_empty(&report.unreachable)), (1, 5, vec![]));
    assert_eq!(exposed.unreadable_blobs().unreachable, 1);
}

#[test]
fn reports_are_incomplete_above_the_limit_and_during_scans() {
    let kinds = [status(5, 300, Some("eu"), &[1]), unreachable(5, 300, &["eu"]), status(5, 300, None, &[])];
    for kind in kinds {
        let mut exposed = ExposureTracker::new(1);
        exposed.note(digest(1), Some(&kind));
        exposed.note(digest(1), Some(&kind));
        assert!(!exposed.report(std::iter::empty(), false).incomplete, "{kind:?}");
        assert!(exposed.report(std::iter::empty(), true).incomplete, "the report must be incomplete during a scan");
        exposed.note(digest(2), Some(&kind));
        assert!(exposed.report(std::iter::empty(), false).incomplete, "{kind:?}");
        assert_eq!(exposed.digests().len(), 1);
        assert!(!exposed.needs_scan(), "there is no room yet");
        exposed.note(digest(1), None);
        assert!(exposed.needs_scan());
        exposed.begin_scan();
        assert!(!exposed.report(std::iter::empty(), false).incomplete, "{kind:?}");
    }
}

#[test]
fn too_many_blobs_in_one_region_do_not_hide_whether_all_unreachable_ones_are_known() {
    let mut exposed = ExposureTracker::new(1);
    let knows_all = |exposed: &ExposureTracker| exposed.report(std::iter::empty(), false).all_unreachable;
    for seed in 1..4 {
        exposed.note(digest(seed), Some(&status(5, 300, Some("ap"), &[3])));
    }
    exposed.note(digest(4), Some(&unreachable(5, 300, &["eu"])));
    assert!(knows_all(&exposed) && exposed.report(std::iter::empty(), false).incomplete);
    assert!(!exposed.report(std::iter::empty(), true).all_unreachable, "a scan may find others");
    exposed.note(digest(5), Some(&unreachable(5, 300, &["eu", "us"])));
    assert!(!knows_all(&exposed));
    exposed.begin_scan();
    assert!(knows_all(&exposed));
}

/// Returns random copies of a blob.
fn random_status(random: &mut StdRng) -> Option<PlacementStatus> {
    let (size, at_ms) = (random.random_range(1..100), random.random_range(0..50));
    let region = ["eu", "us", "ap"][random.random_range(0..3)];
    match random.random_range(0..5) {
        0 => None,
        1 => Some(status(size, at_ms, Some(region), &[1])),
        2 => Some(unreachable(size, at_ms, &[region, "eu"])),
        3 => Some(status(size, at_ms, None, &[])),
        _ => Some(PlacementStatus { is_shown: false, ..status(size, at_ms, Some(region), &[1]) }),
    }
}

/// Returns the expected report for a region with these blobs.
fn expected_row<'a>(region: &str, blobs: impl Iterator<Item = &'a PlacementStatus> + Clone) -> RegionExposure {
    RegionExposure {
        region: region.to_owned(),
        blobs: blobs.clone().count() as u64,
        bytes: blobs.clone().map(|blob| blob.size).sum(),
        oldest_at_ms: blobs.map(|blob| blob.at_ms).min(),
    }
}

#[test]
fn sums_match_the_blobs_after_random_changes() {
    for seed in 0..20 {
        let (mut random, mut exposed) = (StdRng::seed_from_u64(seed), ExposureTracker::new(64));
        let mut facts: Vec<Option<PlacementStatus>> = vec![None; 40];
        for _ in 0..500 {
            let at: u8 = random.random_range(0..40);
            let fact = random_status(&mut random);
            exposed.note(digest(at), fact.as_ref());
            facts[usize::from(at)] = fact;
        }
        let shown = facts.iter().flatten().filter(|fact| fact.is_shown);
        let report = exposed.report(["ap", "eu", "us"].into_iter(), false);
        let only_in =
            |region| expected_row(region, shown.clone().filter(|fact| fact.only_region.as_deref() == Some(region)));
        assert_eq!(report.regions, ["ap", "eu", "us"].map(only_in), "seed {seed}");
        let unreachable_in =
            |region| expected_row(region, shown.clone().filter(|fact| fact.unreachable_regions.contains(region)));
        assert_eq!(report.unreachable, ["ap", "eu", "us"].map(unreachable_in), "seed {seed}");
        let all = expected_row("", shown.clone().filter(|fact| !fact.unreachable_regions.is_empty()));
        assert_eq!((report.unreachable_blobs, report.unreachable_bytes), (all.blobs, all.bytes), "seed {seed}");
        let damaged = shown.clone().filter(|fact| fact.holders.is_empty()).count();
        assert_eq!(report.damaged, damaged as u64, "seed {seed}");
    }
}
