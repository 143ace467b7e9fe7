//! A node that certainly reaches no majority cannot confirm anything: it must mark or refuse all reads of tags and
//! lists. This holds even if no tag can change meanwhile, so that the response happens to be correct.

use super::super::evidence::{Event, Evidence, LEASE_MICROS};
use crate::history::{Call, Micros, Record};

/// Faults that are fully active from their injection to the start of their end. Other faults may stop nodes only for a
/// part of this time, or not at all.
const CERTAIN: [&str; 11] = [
    "kill",
    "pause",
    "forget",
    "wipe",
    "lose-disk",
    "old-copy",
    "cut",
    "isolate",
    "isolate-leader",
    "isolate-node",
    "stop",
];

/// An interval in which a node was cut off.
struct Window<'a> {
    node: usize,
    from: Micros,
    to: Micros,
    event: &'a Event,
}

/// Every unmarked response of a node that could not confirm it, with the fault that cut the node off.
pub(super) fn unconfirmed(evidence: &Evidence) -> impl Iterator<Item = (&Record, &Event)> {
    let windows: Vec<Window> = evidence.events.iter().flat_map(|event| windows(evidence, event)).collect();
    evidence.history.0.iter().filter_map(move |read| {
        let is_leased = matches!(&read.call, Call::GetTag { repo, .. } if evidence.bounds.leased_repos.contains(repo));
        let lease = if is_leased { LEASE_MICROS } else { 0 };
        let is_within = |window: &&Window| {
            window.node == read.node && window.from.0 + lease <= read.start.0 && read.end <= window.to
        };
        let is_unmarked = is_linearizable(evidence, read) && read.is_ok() && !read.is_marked();
        Some((read, windows.iter().find(is_within).filter(|_| is_unmarked)?.event))
    })
}

fn windows<'a>(evidence: &'a Evidence, event: &'a Event) -> Vec<Window<'a>> {
    let end = event.end.unwrap_or(Micros(u64::MAX));
    let together = || evidence.events.iter().filter(|other| other.overlaps(event.begin, end));
    let Some(from) = event.active_from.filter(|_| together().all(|other| CERTAIN.contains(&other.kind.as_str())))
    else {
        return Vec::new();
    };
    // The end of any of these faults may restore a majority.
    let healing =
        together().filter_map(|other| other.healing_from.or(other.end)).filter(|healing| event.begin < *healing);
    let to = healing.min().unwrap_or(Micros(u64::MAX));
    event.minority.iter().map(|&node| Window { node, from, to, event }).collect()
}

/// Whether the leader must confirm an unmarked response.
fn is_linearizable(evidence: &Evidence, read: &Record) -> bool {
    let bound = match &read.call {
        Call::GetTag { repo, .. } | Call::ListTags { repo, .. } | Call::Referrers { repo, .. } => repo.as_str(),
        Call::Catalog { .. } => "",
        _ => return false,
    };
    !evidence.bounds.stale_repos.contains_key(bound)
}

#[cfg(test)]
mod tests {
    use super::super::super::fixtures::{Step, caught, event, evidence, get, list, passes, put};
    use super::super::StaleIsMarked;
    use super::{Evidence, Micros};

    /// Node 2 is cut off from 10 s on, and certainly from 11 s on. The fault begins to end at 20 s, and has ended at 21
    /// s.
    fn cut(kind: &str, steps: impl IntoIterator<Item = Step>) -> Evidence {
        let mut evidence = evidence([put("m").at(0, 1)].into_iter().chain(steps));
        let mut cut = event(kind, 10_000, Some(21_000));
        (cut.minority, cut.active_from, cut.healing_from) =
            (vec![2], Some(Micros(11_000_000)), Some(Micros(20_000_000)));
        evidence.events.push(cut);
        evidence
    }

    #[test]
    fn an_unmarked_response_of_a_cut_off_node_is_caught() {
        let message = "c-1 returned an unmarked response, although `isolate` cut it off";
        caught(&StaleIsMarked, &cut("isolate", [get(Some("m")).on(2).at(12_000, 12_001)]), message, 1);
        caught(&StaleIsMarked, &cut("isolate", [list(None, &["t"]).on(2).at(12_000, 12_001)]), message, 1);
    }

    #[test]
    fn marked_refused_and_unaffected_responses_pass() {
        for step in [
            get(Some("m")).stale(12).on(2).at(12_000, 12_001),
            get(None).status(503).on(2).at(12_000, 13_001),
            get(Some("m")).on(1).at(12_000, 12_001),
            get(Some("m")).on(2).at(10_500, 10_600),
            get(Some("m")).on(2).at(19_000, 20_500),
        ] {
            passes(&StaleIsMarked, &cut("isolate", [step]));
        }
    }

    #[test]
    fn a_fault_that_may_be_inactive_at_times_proves_nothing() {
        passes(&StaleIsMarked, &cut("flap", [get(Some("m")).on(2).at(12_000, 12_001)]));
        let mut two = cut("isolate", [get(Some("m")).on(2).at(12_000, 12_001)]);
        two.events.push(event("restart", 11_000, Some(30_000)));
        passes(&StaleIsMarked, &two);
        let mut bounded = cut("isolate", [get(Some("m")).on(2).at(12_000, 12_001)]);
        bounded.bounds.stale_repos.insert("r".to_owned(), 2);
        passes(&StaleIsMarked, &bounded);
    }
}
