//! Load and lost packets alone cause no election (P6): in a scenario that demands it, the term never rises. This also
//! detects an election that the same leader wins again.

use super::evidence::{Evidence, Invariant, Violation};

/// See the module.
pub struct NoElection;

impl Invariant for NoElection {
    fn name(&self) -> &'static str {
        "no_election"
    }

    fn promise(&self) -> &'static str {
        "P6"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        if evidence.bounds.keeps_leader { evidence.statuses.len() } else { 0 }
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        if !evidence.bounds.keeps_leader {
            return Vec::new();
        }
        let Some(first) = evidence.statuses.first() else {
            return vec![Violation::new(self.name(), "no node reported its term".to_owned(), [])];
        };
        let mut term = first.term;
        let mut found = Vec::new();
        for status in &evidence.statuses {
            if status.term > term {
                let message = format!("the term of {} rose from {term} to {}", evidence.name(status.node), status.term);
                found.push(Violation { at: status.at, ..Violation::new(self.name(), message, []) });
                term = status.term;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{caught, evidence, passes};
    use super::super::status_sample::StatusSample;
    use super::{Evidence, NoElection};

    fn observed(keeps_leader: bool, terms: &[u64]) -> Evidence {
        let mut evidence = evidence([]);
        evidence.bounds.keeps_leader = keeps_leader;
        evidence.statuses = terms.iter().map(|&term| StatusSample { term, ..StatusSample::default() }).collect();
        evidence
    }

    #[test]
    fn a_constant_term_and_runs_that_allow_elections_pass() {
        passes(&NoElection, &observed(true, &[2, 2, 2]));
        passes(&NoElection, &observed(false, &[2, 3]));
    }

    #[test]
    fn an_election_is_caught_once() {
        caught(&NoElection, &observed(true, &[2, 3, 2, 3]), "rose from 2 to 3", 0);
    }

    #[test]
    fn a_run_without_a_status_proves_nothing() {
        caught(&NoElection, &observed(true, &[]), "no node reported", 0);
    }
}
