//! 404 means that there is no committed record (P3). It is wrong if the object was committed before the call started
//! and could not be deleted before its end. This applies even to tags with bounded staleness, because a node always
//! confirms that an object does not exist.

use super::evidence::{Evidence, Invariant, LEASE_MICROS, Violation};
use super::facts::Facts;
use super::losses;
use super::tags::tags;
use crate::history::{Call, Micros, Record};

/// Time after a fault in which a node may still be recorded as down, in microseconds.
const RETURN_MICROS: u64 = 5_000_000;

/// See the module.
pub struct NoFalse404;

impl Invariant for NoFalse404 {
    fn name(&self) -> &'static str {
        "no_false_404"
    }

    fn promise(&self) -> &'static str {
        "P3"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        evidence.history.filter(|record| !record.call.is_write()).count()
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let facts = Facts::new(evidence);
        let tags = tags(evidence);
        let mut found = Vec::new();
        for record in evidence.history.filter(Record::is_absent) {
            let (push, object) = match &record.call {
                Call::GetManifest { repo, digest } => {
                    (facts.manifest((repo, digest), record.start, record.end), format!("{repo}@{digest}"))
                }
                Call::GetBlob { repo, digest, .. } => {
                    (facts.blob((repo, digest), record.start, record.end), format!("{repo}@{digest}"))
                }
                // A client uploads the blob after a 404, which repairs a blob without copies.
                Call::HeadBlob { repo, digest } => {
                    let push = facts
                        .blob_pushes((repo, digest), record.start, record.end)
                        .into_iter()
                        .find(|push| !may_miss(evidence, repo, record, push) && !may_be_down(evidence, record, push));
                    let push = push.filter(|push| losses::copy_survives(evidence, push.end, 1));
                    (push, format!("{repo}@{digest}"))
                }
                Call::GetTag { repo, tag } => (
                    tags.get(&(repo.as_str(), tag.as_str())).and_then(|tag| tag.present(record.start, record.end)),
                    format!("{repo}:{tag}"),
                ),
                _ => continue,
            };
            if let Some(push) = push {
                let message =
                    format!("{} returned 404 for {object}, which was pushed before", evidence.name(record.node));
                found.push(Violation::new(self.name(), message, [push, record]));
            }
        }
        found
    }
}

/// The price of regional blob checks: another region has acknowledged the push within the time of a lease.
fn may_miss(evidence: &Evidence, repo: &str, head: &Record, push: &Record) -> bool {
    let region = |record: &Record| evidence.nodes.get(record.node).map(|node| &node.region);
    evidence.bounds.regional_repos.contains(repo)
        && region(head) != region(push)
        && head.start.0 < push.end.0 + LEASE_MICROS
}

/// Whether the push is only an upload, and a fault has affected its node, a link or the bucket. `HEAD` then asks for
/// another upload if no other node has a copy yet.
fn may_be_down(evidence: &Evidence, head: &Record, push: &Record) -> bool {
    let Call::PutBlob { .. } = &push.call else { return false };
    let since = Micros(head.start.0.saturating_sub(RETURN_MICROS));
    evidence.events.iter().filter(|event| event.overlaps(since, head.end)).any(|event| {
        let mut affected = event.nodes.iter().chain(&event.minority);
        affected.any(|node| push.is_sent_to(*node))
            || ["cut", "cut-one-way", "flap", "bucket-outage"].contains(&event.kind.as_str())
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{
        caught, delete, delete_manifest, event, evidence, get, get_blob, get_manifest, head_blob, passes, put,
        put_blob, put_manifest, restore,
    };
    use super::{Evidence, Invariant, NoFalse404};

    /// Adds the entry `b` to the manifest `m`.
    fn with_blob(mut evidence: Evidence) -> Evidence {
        evidence.contents.insert("m".to_owned(), vec!["b".to_owned()]);
        evidence
    }

    #[test]
    fn a_404_before_the_push_or_after_the_delete_passes() {
        let calls = [
            get_manifest("m").status(404).at(0, 1),
            put("m").at(2, 3),
            delete_manifest("m").at(10, 11),
            get_manifest("m").status(404).at(12, 13),
            get_blob("b", 0).status(404).at(12, 13),
            get(None).at(12, 13),
        ];
        passes(&NoFalse404, &with_blob(evidence(calls)));
    }

    #[test]
    fn a_404_for_an_existing_manifest_is_caught() {
        let calls = [put_manifest("m").at(0, 1), get_manifest("m").status(404).on(1).at(2, 3)];
        caught(&NoFalse404, &evidence(calls), "b-1 returned 404 for r@m", 2);
    }

    #[test]
    fn a_404_for_a_blob_of_an_existing_manifest_is_caught() {
        let calls = [put("m").at(0, 1), get_blob("b", 0).status(404).on(2).at(2, 3)];
        caught(&NoFalse404, &with_blob(evidence(calls)), "c-1 returned 404 for r@b", 2);
    }

    #[test]
    fn a_404_for_head_of_an_existing_blob_is_caught_unless_a_disk_was_lost() {
        let mut evidence = with_blob(evidence([put("m").at(0, 1), head_blob("b", 404).on(2).at(2, 3)]));
        caught(&NoFalse404, &evidence, "c-1 returned 404 for r@b", 2);
        let mut wipe = event("lose-disk", 1, None);
        wipe.wiped = vec![0];
        evidence.events.push(wipe);
        passes(&NoFalse404, &evidence);
    }

    #[test]
    fn head_may_miss_only_an_upload_whose_node_is_down() {
        for (push, killed, violations) in [(put_blob("b", 9), 0, 0), (put_blob("b", 9), 1, 1), (put("m"), 0, 1)] {
            let mut evidence = with_blob(evidence([push.at(0, 1), head_blob("b", 404).on(2).at(5, 6)]));
            evidence.bounds.unreferenced_lifetime = 1_000_000;
            evidence.events.push(event("kill", 2, Some(9)));
            evidence.events[0].nodes = vec![killed];
            assert_eq!(NoFalse404.check(&evidence).len(), violations);
        }
    }

    #[test]
    fn a_restored_manifest_exists_again() {
        let calls = [
            put_manifest("m").at(0, 1),
            delete_manifest("m").at(2, 3),
            get_manifest("m").status(404).at(4, 5),
            restore("m", 200).at(6, 7),
            get_manifest("m").status(404).at(8, 9),
        ];
        caught(&NoFalse404, &evidence(calls), "r@m", 2);
    }

    #[test]
    fn a_platform_exists_until_the_restore_window_of_its_index_ends() {
        let calls = |at| {
            let read = get_manifest("m").status(404).at(at, at + 1);
            [put_manifest("m").at(0, 1), put("i").at(2, 3), delete_manifest("i").at(10, 11), read]
        };
        let found = |at| {
            let mut evidence = evidence(calls(at));
            evidence.contents.insert("i".to_owned(), vec!["m".to_owned()]);
            evidence.bounds.restore_window = 50_000;
            NoFalse404.check(&evidence).len()
        };
        assert_eq!((found(20), found(58), found(60)), (1, 1, 0));
    }

    #[test]
    fn a_404_for_a_tag_is_caught_even_with_bounded_staleness() {
        let mut evidence = evidence([put("m").at(0, 1), get(None).at(2, 3)]);
        evidence.bounds.stale_repos.insert("r".to_owned(), 60);
        caught(&NoFalse404, &evidence, "404 for r:t", 2);
    }

    #[test]
    fn a_404_after_a_push_that_followed_the_delete_is_caught() {
        let calls = [
            put("m").at(0, 1),
            delete_manifest("m").at(2, 3),
            put("m").at(4, 5),
            get_manifest("m").status(404).at(6, 7),
        ];
        caught(&NoFalse404, &evidence(calls), "r@m", 2);
    }

    #[test]
    fn a_blob_without_a_manifest_is_checked_during_its_lifetime() {
        let calls = [put_blob("b", 9).at(0, 1), get_blob("b", 0).status(404).at(500, 501)];
        let mut evidence = evidence(calls);
        passes(&NoFalse404, &evidence);
        evidence.bounds.unreferenced_lifetime = 1_000_000;
        caught(&NoFalse404, &evidence, "r@b", 2);
        evidence.bounds.unreferenced_lifetime = 400_000;
        passes(&NoFalse404, &evidence);
    }

    #[test]
    fn concurrent_calls_and_deletes_without_a_response_explain_a_404() {
        for delete in [delete_manifest("m").lost().at(2, 3), delete_manifest("m").at(4, 50), delete().at(4, 50)] {
            let is_of_tag = matches!(delete.0.call, crate::history::Call::DeleteTag { .. });
            let read = if is_of_tag { get(None) } else { get_manifest("m").status(404) };
            passes(&NoFalse404, &evidence([put("m").at(0, 1), delete, read.at(5, 6)]));
        }
        // The read started before the push was acknowledged, or the push never was.
        passes(&NoFalse404, &evidence([put("m").at(0, 10), get_manifest("m").status(404).at(9, 11)]));
        passes(&NoFalse404, &evidence([put("m").lost().at(0, 1), get_manifest("m").status(404).at(9, 11)]));
    }

    #[test]
    fn deleting_the_tag_keeps_the_manifest() {
        let calls = [put("m").at(0, 1), delete().at(2, 3), get_manifest("m").status(404).at(4, 5)];
        caught(&NoFalse404, &evidence(calls), "r@m", 2);
    }
}
