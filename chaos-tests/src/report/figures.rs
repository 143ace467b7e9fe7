//! Computes all figures of a report.

use super::calls::{Failure, Kind, is_expected_refusal};
use super::impact::{self, Impact};
use super::periods::Period;
use super::run::{InvariantCheck, Run};
use super::series::Series;
use crate::invariants::{Event, Evidence, NodeInfo};
use portolan_test_kit::report::text_format;
use serde::{Deserialize, Serialize};

/// File name of the figures.
pub const JSON: &str = "report.json";

/// Maximum number of violations with a section on the page. The JSON file has all.
pub(super) const MAX_SECTIONS: usize = 50;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub calls: usize,
    pub pulls: usize,
    pub failed_pulls: usize,
    pub pushes: usize,
    pub failed_pushes: usize,
}

/// All figures of a report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Whether no invariant was violated.
    pub held: bool,
    pub run: Run,
    pub nodes: Vec<NodeInfo>,
    pub counts: Counts,
    /// The faults, ordered by start.
    pub events: Vec<Event>,
    /// The effect of each kind of fault.
    pub impacts: Vec<Impact>,
    /// The figures for the time between the faults, for comparison.
    #[serde(rename = "calm")]
    pub baseline: Impact,
    /// Number of acknowledged writes that no node has any more. `None`: not checked.
    pub lost: Option<usize>,
    pub series: Series,
    /// Number of pushes that the clients expect to be refused. They do not count as failed.
    #[serde(default)]
    pub expected_refusals: usize,
    #[serde(default)]
    pub periods: Vec<Period>,
}

impl Report {
    #[must_use]
    pub fn new(run: Run, evidence: &Evidence) -> Self {
        let mut events = evidence.events.clone();
        // Their many uses are in the recorded evidence.
        events.iter_mut().for_each(|event| event.rights.clear());
        events.sort_by_key(|event| event.begin);
        let series = Series::of(&run, evidence);
        let (impacts, baseline) = impact::of(evidence, series.span);
        let mut counts = Counts { calls: evidence.history.0.len(), ..Counts::default() };
        for record in &evidence.history.0 {
            let failed = usize::from(Failure::of(record).is_some());
            match Kind::of(&record.call) {
                Kind::Pull => {
                    (counts.pulls, counts.failed_pulls) = (counts.pulls + 1, counts.failed_pulls + failed);
                }
                Kind::Push => {
                    (counts.pushes, counts.failed_pushes) = (counts.pushes + 1, counts.failed_pushes + failed);
                }
                Kind::Delete | Kind::Listing => {}
            }
        }
        let lost = impact::lost(evidence).map(|lost| lost.len());
        Self {
            held: run.violations.is_empty(),
            expected_refusals: evidence.history.filter(is_expected_refusal).count(),
            periods: Period::all(evidence, run.length),
            run,
            nodes: evidence.nodes.clone(),
            counts,
            events,
            impacts,
            baseline,
            lost,
            series,
        }
    }

    /// Name of a node.
    pub(super) fn node(&self, node: usize) -> String {
        self.nodes.get(node).map_or_else(|| format!("node {node}"), |info| info.name.clone())
    }

    /// The invariants with their number of violations. Those that are missing in the list of checked ones come last.
    pub(super) fn verdicts(&self) -> Vec<(InvariantCheck, usize)> {
        let broken = |name: &str| self.run.violations.iter().filter(|violation| violation.invariant == name).count();
        let mut verdicts: Vec<(InvariantCheck, usize)> =
            self.run.checks.iter().map(|check| (check.clone(), broken(&check.invariant))).collect();
        for violation in &self.run.violations {
            if verdicts.iter().all(|(check, _)| check.invariant != violation.invariant) {
                let check = InvariantCheck { invariant: violation.invariant.clone(), ..InvariantCheck::default() };
                verdicts.push((check, broken(&violation.invariant)));
            }
        }
        verdicts
    }

    /// The overall result in a few words. An invariant that had nothing to examine does not count.
    pub(super) fn verdict(&self) -> String {
        let verdicts = self.verdicts();
        let broken = verdicts.iter().filter(|(_, times)| *times > 0).count();
        let checked = verdicts.iter().filter(|(check, times)| check.calls > 0 || *times > 0).count();

        match (self.held, checked) {
            (true, 0) => "Nothing was checked".to_owned(),
            (true, 1) => "The one checked invariant held".to_owned(),
            (true, all) => format!("All {all} checked invariants held"),
            (false, all) => format!(
                "Failed: {} of {}",
                text_format::plural(self.run.violations.len(), "violation", "violations"),
                if all == 1 { "the one invariant".to_owned() } else { format!("{broken} of {all} invariants") }
            ),
        }
    }
}
