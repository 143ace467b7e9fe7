//! The status agrees with the clients (P9): if those of a node or a prefix have failed for a minute, the status at each
//! healthy node names it in an issue above `notice`, and its first line does not say that they work. [`outages`] defines
//! when clients fail.

mod outages;
#[cfg(test)]
mod tests;

use super::evidence::{Evidence, Invariant, Violation};
use super::status_sample::StatusSample;
use crate::history::Micros;
use outages::{Outage, Subject, prefix_of};

/// Time in which the status has to notice failing clients, in microseconds.
const NOTICED_WITHIN: u64 = 60_000_000;

/// Time after a fault in which a node learns the state of the others again, in microseconds.
const RECOVERED_WITHIN: u64 = 15_000_000;

/// Longest time from the request of a status to its response, in microseconds. An outage may end meanwhile.
const ANSWERED_WITHIN: u64 = 2_000_000;

const ALL_WORK: &str = "pushes and pulls work";

/// True of a node that fails, but not of a prefix, which fails at the other nodes too.
const OTHER_NODES_WORK: &str = "pushes and pulls work at the other nodes";

/// See the module.
pub struct StatusIsTruthful;

impl Invariant for StatusIsTruthful {
    fn name(&self) -> &'static str {
        "status_is_truthful"
    }

    fn promise(&self) -> &'static str {
        "P9"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        outages::find(evidence).iter().map(|outage| statuses_that_know(evidence, outage).count()).sum()
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let first_violation = |outage: &Outage<'_>| {
            statuses_that_know(evidence, outage).find_map(|status| {
                let message = describe_untruth(evidence, outage, status)?;
                let shown = outage.failures.first().into_iter().chain(outage.failures.last()).copied();
                Some(Violation { at: status.at, ..Violation::new(self.name(), message, shown) })
            })
        };
        outages::find(evidence).iter().filter_map(first_violation).collect()
    }
}

/// The statuses of healthy nodes from the second minute of an outage on.
fn statuses_that_know<'a>(evidence: &'a Evidence, outage: &'a Outage<'_>) -> impl Iterator<Item = &'a StatusSample> {
    evidence.statuses.iter().filter(move |status| {
        let is_due = outage.from.0 + NOTICED_WITHIN <= status.at.0 && status.at.0 + ANSWERED_WITHIN <= outage.to.0;
        let is_due = is_due && !was_removed(evidence, outage, status);
        is_due && outage.subject != Subject::Node(status.node) && is_of_healthy_node(evidence, status)
    })
}

/// Whether an operator has removed the failing node within the last minute. The status covers only members.
fn was_removed(evidence: &Evidence, outage: &Outage<'_>, status: &StatusSample) -> bool {
    let Subject::Node(node) = outage.subject else { return false };
    let removals = ["remove", "replace"].map(|fault| format!("{fault} {}", evidence.name(node)));
    let from = Micros(status.at.0.saturating_sub(NOTICED_WITHIN));
    evidence.events.iter().any(|event| removals.contains(&event.fault) && event.overlaps(from, status.at))
}

fn is_of_healthy_node(evidence: &Evidence, status: &StatusSample) -> bool {
    let name = evidence.name(status.node);
    let from = Micros(status.at.0.saturating_sub(RECOVERED_WITHIN));
    let to = Micros(status.at.0 + ANSWERED_WITHIN);
    !evidence.events.iter().filter(|event| event.overlaps(from, to)).any(|event| {
        let is_target = event.fault.split(' ').any(|word| word == name);
        is_target || event.nodes.contains(&status.node) || event.minority.contains(&status.node)
    })
}

/// `None`: the status reports the outage correctly.
fn describe_untruth(evidence: &Evidence, outage: &Outage<'_>, status: &StatusSample) -> Option<String> {
    let (name, is_excepted) = match outage.subject {
        Subject::Node(node) => (evidence.name(node), status.summary.contains(OTHER_NODES_WORK)),
        Subject::Prefix(prefix) => (prefix.to_owned(), false),
    };
    let untruth = if !status.names(&name) {
        if names_other_cause(evidence, outage, status) {
            return None;
        }
        "does not name it".to_owned()
    } else if status.summary.contains(ALL_WORK) && !is_excepted {
        format!("begins with {:?}", status.summary)
    } else {
        return None;
    };
    let asked = evidence.name(status.node);
    Some(format!("the {} of {name} have failed for a minute, but the status at {asked} {untruth}", outage.work))
}

/// Whether the clients of a node have only tried prefixes that the status names, or the reverse.
fn names_other_cause(evidence: &Evidence, outage: &Outage<'_>, status: &StatusSample) -> bool {
    outage.failures.iter().all(|failure| match outage.subject {
        Subject::Node(_) => prefix_of(failure).is_some_and(|prefix| status.names(prefix)),
        Subject::Prefix(_) => status.names(&evidence.name(failure.node)),
    })
}
