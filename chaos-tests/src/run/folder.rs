//! The recorded files of a run, which allow another check: the history line by line, and a file with all other
//! evidence.

use crate::Result;
use crate::history::{History, Micros};
use crate::invariants::{Bounds, Event, Evidence, FinalState, NodeInfo, Sample, StatusSample};
use crate::report::Run;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, BufWriter};
use std::path::Path;

/// File with one call per line.
pub(super) const HISTORY: &str = "history.jsonl";

/// File with all other evidence.
const EVIDENCE: &str = "evidence.json";

/// Evidence without the history.
#[derive(Serialize, Deserialize)]
struct RecordedEvidence {
    run: Run,
    nodes: Vec<NodeInfo>,
    events: Vec<Event>,
    samples: Vec<Sample>,
    #[serde(default)]
    voters: Vec<(Micros, usize)>,
    #[serde(default)]
    statuses: Vec<StatusSample>,
    #[serde(rename = "after")]
    final_state: FinalState,
    bounds: Bounds,
    contents: BTreeMap<String, Vec<String>>,
    subjects: BTreeMap<String, String>,
}

/// Writes everything except the history, which is written during the run.
///
/// # Errors
/// When the folder cannot be written.
pub fn write(folder: &Path, run: &Run, evidence: &Evidence) -> Result<()> {
    let Evidence { nodes, events, samples, voters, statuses, final_state, bounds, contents, subjects, .. } =
        evidence.clone();
    let recorded = RecordedEvidence {
        run: run.clone(),
        nodes,
        events,
        samples,
        voters,
        statuses,
        final_state,
        bounds,
        contents,
        subjects,
    };
    Ok(serde_json::to_writer(BufWriter::new(File::create(folder.join(EVIDENCE))?), &recorded)?)
}

/// Reads a recorded run.
///
/// # Errors
/// When it is missing or has another version.
pub fn read(folder: &Path) -> Result<(Run, Evidence)> {
    let path = folder.join(EVIDENCE);
    let file = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let recorded: RecordedEvidence =
        serde_json::from_str(&file).map_err(|error| format!("{}: {error}", path.display()))?;
    let history = History::read(BufReader::new(File::open(folder.join(HISTORY))?))?;
    let RecordedEvidence { run, nodes, events, samples, voters, statuses, final_state, bounds, contents, subjects } =
        recorded;
    Ok((run, Evidence { nodes, history, events, samples, voters, statuses, final_state, bounds, contents, subjects }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{EVIDENCE, HISTORY, read, write};
    use crate::history::Micros;
    use crate::invariants::fixtures::{event, evidence, get, pulls, put};
    use crate::report::Run;

    #[test]
    fn a_recorded_run_is_read_back_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let mut evidence = evidence([put("m").at(0, 10), get(Some("m")).at(20, 30)]);
        evidence.events.push(event("kill", 5, Some(7)));
        evidence.voters = vec![(Micros(4), 3)];
        evidence.final_state.pulls = pulls("m", [200; 3]);
        evidence.final_state.tag_histories.insert(("r".to_owned(), "t".to_owned()), vec![Some("m".to_owned()), None]);
        let run = Run { scenario: "x".to_owned(), seed: 7, ..Run::default() };
        evidence.history.write(std::fs::File::create(folder.path().join(HISTORY)).unwrap()).unwrap();
        write(folder.path(), &run, &evidence).unwrap();
        let (read_run, read_evidence) = read(folder.path()).unwrap();
        assert_eq!((read_run, read_evidence.history, read_evidence.events), (run, evidence.history, evidence.events));
        assert_eq!(
            (read_evidence.final_state, read_evidence.bounds, read_evidence.nodes, read_evidence.voters),
            (evidence.final_state, evidence.bounds, evidence.nodes, evidence.voters)
        );
    }

    #[test]
    fn the_error_for_a_folder_without_a_run_names_the_missing_file() {
        let folder = tempfile::tempdir().unwrap();
        let error = read(folder.path()).unwrap_err().to_string();
        assert!(error.contains(EVIDENCE), "{error}");
    }
}
