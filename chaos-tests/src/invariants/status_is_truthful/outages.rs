//! Finds the times in which the clients of a node or a prefix kept trying one kind of work without any success. The
//! kinds are separate, because a node with a full disk still serves pulls and accepts manifests.

use super::super::evidence::Evidence;
use crate::history::{Call, Micros, Record};
use std::collections::BTreeMap;

/// Longest time without an attempt within an outage, in microseconds. A longer one may hide a recovery.
const MAX_PAUSE: u64 = 20_000_000;

/// The part of the cluster whose clients fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject<'a> {
    Node(usize),
    Prefix(&'a str),
}

/// Consecutive failures.
pub(super) struct Outage<'a> {
    pub(super) subject: Subject<'a>,
    /// The kind of the calls, as a plural for messages.
    pub(super) work: &'static str,
    /// End of the first failure.
    pub(super) from: Micros,
    /// Start of the last failure.
    pub(super) to: Micros,
    pub(super) failures: Vec<&'a Record>,
}

/// All outages, of any length.
pub(super) fn find(evidence: &Evidence) -> Vec<Outage<'_>> {
    let mut attempts: BTreeMap<(Subject<'_>, &'static str), Vec<&Record>> = BTreeMap::new();
    for record in evidence.history.0.iter().filter(|record| record.is_ok() || is_failure(evidence, record)) {
        let (Some(work), Some(prefix)) = (work_of(record), prefix_of(record)) else { continue };
        for subject in [Subject::Node(record.node), Subject::Prefix(prefix)] {
            attempts.entry((subject, work)).or_default().push(record);
        }
    }
    let mut outages = Vec::new();
    for ((subject, work), records) in attempts {
        let without_success = records.split(|record| record.is_ok());
        for failures in without_success.flat_map(|run| run.chunk_by(|a, b| b.start.0 <= a.end.0 + MAX_PAUSE)) {
            if let [first, .., last] = failures {
                outages.push(Outage { subject, work, from: first.end, to: last.start, failures: failures.to_vec() });
            }
        }
    }
    outages
}

/// The first part of the repository, by which the workload chooses its settings.
pub(super) fn prefix_of(record: &Record) -> Option<&str> {
    record.call.repo()?.split('/').next()
}

/// `None`: neither a push nor a pull, or an upload that used several nodes.
fn work_of(record: &Record) -> Option<&'static str> {
    match &record.call {
        Call::PutBlob { hops, .. } if hops.iter().all(|hop| *hop == record.node) => Some("uploads"),
        Call::PutTag { .. } | Call::PutManifest { .. } => Some("manifest pushes"),
        Call::GetTag { .. } | Call::GetManifest { .. } => Some("manifest pulls"),
        Call::GetBlob { .. } => Some("blob pulls"),
        _ => None,
    }
}

/// Whether the registry has failed the call. A client in another region may lose a response on its own link.
fn is_failure(evidence: &Evidence, record: &Record) -> bool {
    let is_local = evidence.nodes.get(record.node).is_some_and(|node| node.region == record.region);
    match record.seen.status {
        Some(429 | 500..) => true,
        None | Some(200..300) => is_local && !record.is_ok(),
        Some(_) => false,
    }
}
