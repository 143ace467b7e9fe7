//! An unaffected node serves pulls by digest of everything that it stores, whatever happens elsewhere, and even if it
//! is cut off from every majority (P3, P6, P7). A node stores manifests that it has served or accepted, and blobs that
//! it has served completely or whose upload it has finished. Only pulls by clients of the same region count.

use super::evidence::{Evidence, Invariant, Violation};
use super::facts::Facts;
use crate::history::{Call, Micros, Record};
use std::collections::BTreeMap;

/// See the module.
pub struct PullsGoOn;

/// A stored object: node, repository, digest, and whether it is a blob.
type StoredObject<'a> = (usize, &'a str, &'a str, bool);

impl Invariant for PullsGoOn {
    fn name(&self) -> &'static str {
        "pulls_go_on"
    }

    fn promise(&self) -> &'static str {
        "P3, P6, P7"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        evidence.history.filter(|record| pulled_object(record).is_some() && is_local(evidence, record)).count()
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let mut stored: BTreeMap<StoredObject, Vec<&Record>> = BTreeMap::new();
        for record in &evidence.history.0 {
            if let Some(key) = stored_object(record) {
                stored.entry(key).or_default().push(record);
            }
        }
        let facts = Facts::new(evidence);
        let mut found = Vec::new();
        for record in &evidence.history.0 {
            let Some(key) = pulled_object(record).filter(|_| is_refused(record) && is_local(evidence, record)) else {
                continue;
            };
            let before = stored.get(&key).into_iter().flatten().filter(|stored| stored.end < record.start);
            let Some(shown) = before.max_by_key(|stored| stored.end) else { continue };
            let (_, repo, digest, is_blob) = key;
            let (from, to) = (existed_from(evidence, record, shown), record.end);
            let push =
                if is_blob { facts.blob((repo, digest), from, to) } else { facts.manifest((repo, digest), from, to) };
            if push.is_none() || is_excused(evidence, record, shown.end) {
                continue;
            }
            let response = record.seen.status.map_or_else(|| "no response".to_owned(), |status| status.to_string());
            let node = evidence.name(record.node);
            let active = evidence.events.iter().find(|event| event.overlaps(record.start, to));
            let during =
                active.map_or_else(|| "without any fault".to_owned(), |event| format!("during `{}`", event.fault));
            let message = format!("{node} stores {repo}@{digest}, but returned {response} {during}");
            found.push(Violation::new(self.name(), message, [*shown, record]));
        }
        found
    }
}

/// Time from which the object must have existed without an interruption. A node may know that a manifest was deleted,
/// but not yet that it was restored or pushed again. If the nodes collect blobs, one that was pushed again may have no
/// new copy on this node yet.
fn existed_from(evidence: &Evidence, record: &Record, stored: &Record) -> Micros {
    let has_lasting_copy = matches!(record.call, Call::GetBlob { .. }) && evidence.bounds.collection_time == 0;
    if has_lasting_copy { record.start } else { Micros(stored.end.0 + 1) }
}

/// The object that the node certainly stores after this call.
fn stored_object(record: &Record) -> Option<StoredObject<'_>> {
    if !record.is_ok() {
        return None;
    }
    match &record.call {
        Call::PutTag { repo, digest, .. } | Call::PutManifest { repo, digest } | Call::GetManifest { repo, digest } => {
            Some((record.node, repo, digest, false))
        }
        Call::GetTag { repo, .. } => Some((record.node, repo, record.seen.digest.as_deref()?, false)),
        // A range may be streamed without being stored.
        Call::GetBlob { repo, digest, range: None } => Some((record.node, repo, digest, true)),
        Call::PutBlob { repo, digest, hops, .. } if hops.iter().all(|&hop| hop == record.node) => {
            Some((record.node, repo, digest, true))
        }
        _ => None,
    }
}

fn pulled_object(record: &Record) -> Option<StoredObject<'_>> {
    match &record.call {
        Call::GetManifest { repo, digest } => Some((record.node, repo, digest, false)),
        Call::GetBlob { repo, digest, .. } => Some((record.node, repo, digest, true)),
        _ => None,
    }
}

/// Whether the response is a refusal that a pull must not get. A busy node may ask for a retry, and an invalid range
/// may be refused.
fn is_refused(record: &Record) -> bool {
    !record.is_ok() && !matches!(record.seen.status, Some(416 | 429))
}

/// Whether client and node are in the same region, so that no cut can separate them.
fn is_local(evidence: &Evidence, record: &Record) -> bool {
    evidence.nodes.get(record.node).is_some_and(|node| node.region == record.region)
}

/// Whether the node was stopped meanwhile, or lost or damaged its data.
fn is_excused(evidence: &Evidence, record: &Record, stored: Micros) -> bool {
    evidence.events.iter().any(|event| {
        let is_lost = event.wiped.contains(&record.node) || event.damaged.contains(&record.node);
        (event.nodes.contains(&record.node) && event.overlaps(record.start, record.end))
            || (is_lost && event.overlaps(stored, record.end))
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{
        Step, caught, delete_manifest, event, evidence, get, get_blob, get_manifest, passes, put, put_blob,
    };
    use super::{Evidence, PullsGoOn};

    /// Node 2 pulls the manifest `m` and the blob `b`, and is cut off from 100 ms on.
    fn cut(steps: impl IntoIterator<Item = Step>) -> Evidence {
        let before = [
            put_blob("b", 9).at(0, 1),
            put("m").at(2, 3),
            get(Some("m")).on(2).at(10, 11),
            get_blob("b", 9).on(2).at(12, 13),
        ];
        let mut evidence = evidence(before.into_iter().chain(steps));
        evidence.contents.insert("m".to_owned(), vec!["b".to_owned()]);
        let mut cut = event("cut", 100, Some(200));
        cut.minority = vec![2];
        evidence.events.push(cut);
        evidence
    }

    #[test]
    fn successful_pulls_during_a_cut_pass() {
        passes(&PullsGoOn, &cut([get_manifest("m").on(2).at(110, 111), get_blob("b", 9).on(2).at(112, 113)]));
    }

    #[test]
    fn refused_missing_hanging_and_incomplete_pulls_are_caught() {
        let message = "c-1 stores r@m, but returned 503 during `cut`";
        caught(&PullsGoOn, &cut([get_manifest("m").status(503).on(2).at(110, 111)]), message, 2);
        let message = "c-1 stores r@b, but returned 404";
        caught(&PullsGoOn, &cut([get_blob("b", 0).status(404).on(2).at(110, 111)]), message, 2);
        let message = "c-1 stores r@b, but returned no response";
        caught(&PullsGoOn, &cut([get_blob("b", 0).lost().on(2).at(110, 190)]), message, 2);
        let message = "c-1 stores r@b, but returned 200";
        caught(&PullsGoOn, &cut([get_blob("b", 5).cut().on(2).at(110, 190)]), message, 2);
    }

    #[test]
    fn a_node_stores_the_blobs_that_it_received() {
        let calls = [put_blob("x", 9).on(2).at(20, 21), get_blob("x", 0).status(503).on(2).at(110, 111)];
        let mut at_node = cut(calls);
        at_node.bounds.unreferenced_lifetime = 1_000_000;
        // The default builder uploads to node 0.
        passes(&PullsGoOn, &at_node);
        for record in &mut at_node.history.0 {
            if let crate::history::Call::PutBlob { hops, .. } = &mut record.call {
                *hops = vec![record.node];
            }
        }
        caught(&PullsGoOn, &at_node, "c-1 stores r@x", 2);
    }

    #[test]
    fn pulls_of_objects_that_the_node_lacks_or_that_were_deleted_may_fail() {
        passes(&PullsGoOn, &cut([put("n").at(4, 5), get_manifest("n").status(503).on(2).at(110, 111)]));
        let deleted = [delete_manifest("m").lost().at(20, 30), get_manifest("m").status(404).on(2).at(110, 111)];
        passes(&PullsGoOn, &cut(deleted));
    }

    #[test]
    fn a_deleted_manifest_counts_again_once_the_node_has_served_it() {
        let renewed = || [delete_manifest("m").at(20, 30), put("m").at(90, 99)];
        let refused = || get_manifest("m").status(503).on(2).at(110, 111);
        passes(&PullsGoOn, &cut(renewed().into_iter().chain([refused()])));
        let served = get_manifest("m").on(2).at(101, 102);
        caught(&PullsGoOn, &cut(renewed().into_iter().chain([served, refused()])), "c-1 stores r@m", 2);
    }

    #[test]
    fn a_refused_pull_is_caught_even_without_a_fault() {
        let message = "c-1 stores r@m, but returned 503 without any fault";
        caught(&PullsGoOn, &cut([get_manifest("m").status(503).on(2).at(300, 301)]), message, 2);
    }

    #[test]
    fn pulls_at_other_nodes_and_from_other_regions_are_not_checked() {
        passes(&PullsGoOn, &cut([get_manifest("m").status(503).on(1).at(110, 111)]));
        let mut remote = get_manifest("m").lost().on(2).at(110, 111);
        remote.0.region = "a".to_owned();
        passes(&PullsGoOn, &cut([remote]));
    }

    #[test]
    fn busy_killed_and_damaged_nodes_may_refuse_pulls() {
        passes(&PullsGoOn, &cut([get_manifest("m").status(429).on(2).at(110, 111)]));
        let mut killed = cut([get_manifest("m").lost().on(2).at(110, 111)]);
        let mut kill = event("kill", 105, Some(120));
        kill.nodes = vec![2];
        killed.events.push(kill);
        passes(&PullsGoOn, &killed);
        let mut rotten = cut([get_blob("b", 0).status(503).on(2).at(110, 111)]);
        let mut rot = event("rot", 50, Some(60));
        rot.damaged = vec![2];
        rotten.events.push(rot);
        passes(&PullsGoOn, &rotten);
    }
}
