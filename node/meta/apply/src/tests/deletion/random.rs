//! Random commands about deletion, for the property tests.

use super::super::world::{GRACE_MS, digest, repo, tag};
use portolan_meta::command::{DeletionCommand, ExpiredImage, TrashedTag};
use portolan_meta::id::RepoId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{GcPauseRow, HoldRow, LifecycleRow, ManifestPlace};
use portolan_meta::tag_pattern::TagPattern;

/// The manifests in the logs of the property tests.
const MANIFESTS: [&str; 8] = ["m0", "m1", "m2", "m3", "i4", "i5", "large", "huge"];

/// Returns a command from random numbers. `at_ms` is the time of its proposal. The ids of the repositories are those of
/// the first entries after the start of the nodes.
pub(in crate::tests) fn command([a, b, c]: [u8; 3], at_ms: u64) -> DeletionCommand {
    let (name, repo_id) = (repo(if b.is_multiple_of(2) { "app" } else { "other" }), RepoId(6 + u64::from(b % 4)));
    let (manifest, by) = (digest(MANIFESTS[usize::from(a) % MANIFESTS.len()]), "tester".to_owned());
    let places = || MANIFESTS.iter().map(|name| ManifestPlace { repo: repo_id, digest: digest(name) });
    match c % 16 {
        0..=3 => {
            let blobs = ["b0", "b1", "b2", "b3"].iter().map(|blob| digest(blob)).collect();
            DeletionCommand::Collect { blobs, ends_audit: a.is_multiple_of(2) }
        }
        4..=6 => {
            let tags = places().map(|manifest| TrashedTag { manifest, tag: tag("v1") }).collect();
            let (pin_ms, is_purge) = (GRACE_MS * u64::from(a % 2), a.is_multiple_of(4));
            DeletionCommand::Forget { manifests: places().collect(), tags, pin_ms, is_purge }
        }
        7 | 8 => {
            let tags = a.is_multiple_of(3).then(|| vec![tag("v1")]);
            DeletionCommand::Restore { repo: name, digest: manifest, tags, by }
        }
        9 | 10 => {
            let tags = || if a.is_multiple_of(2) { vec![(tag("v1"), 1), (tag("v2"), 1)] } else { Vec::new() };
            let images = places().map(|place| ExpiredImage { digest: place.digest, tags: tags() }).collect();
            let as_of_ms = if a % 4 < 2 { at_ms + 1 } else { at_ms / 2 };
            let (rules, rule) = (Vec::new(), "expire v* older 1s".to_owned());
            DeletionCommand::Expire { repo: repo_id, images, rules, rule, as_of_ms }
        }
        11 => {
            let hold = HoldRow { until_ms: Some(at_ms + 1_000), by, reason: String::new(), at_ms };
            DeletionCommand::Hold { repo: name, digests: vec![manifest], name: "prod".to_owned(), hold }
        }
        12 => DeletionCommand::Release { repo: name, digests: vec![manifest], name: "prod".to_owned() },
        13 => {
            let pause = GcPauseRow { until_ms: at_ms + 500, by, reason: String::new() };
            DeletionCommand::Pause(a.is_multiple_of(2).then_some(pause))
        }
        14 => {
            let (pulled, pushed) = (places().take(4).collect(), places().skip(2).collect());
            DeletionCommand::RecordPulls { pulled, pushed, reported_ms: at_ms, counts: None }
        }
        _ => {
            let immutable = a.is_multiple_of(4).then(|| TagPattern::parse("v1").unwrap());
            let row = LifecycleRow { immutable, ..LifecycleRow::default() };
            DeletionCommand::SetLifecycle { prefix: RepoPrefix::parse("app").unwrap(), row, expected: None }
        }
    }
}
