//! Requests that this node has permitted while it had no leader, although the right had been taken away elsewhere.
//!
//! Such a node decides by the rows that it has. When it has the current ones, it judges the permitted requests again.
//! The rows do not say when a right ended, so the result includes requests from shortly before.

use super::control::AccessControl;
use portolan_audit::AuditLineReader;
use portolan_auth::Proof;
use portolan_meta::id::PrincipalId;
use portolan_meta::row::{BUILT_IN, Role};
use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, VecDeque};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Name of the file that says since which line the node has had no leader.
const FILE: &str = "cut-off";
/// How many seconds before the loss of the leader was noticed the review begins.
const SECONDS_BEFORE: usize = 10;
/// Number of lines that are judged together.
const STEP: usize = 1_000;
/// Number of answers that are remembered.
const ANSWERS: usize = 10_000;

/// The lines that the node has written without a leader.
pub(super) struct CutOffLines {
    file: PathBuf,
    /// Number of the last line in each of the last seconds.
    recent: VecDeque<u64>,
    /// Last line before the loss of the leader.
    since: Option<u64>,
}

impl CutOffLines {
    /// Continues where the previous start of the node ended. `last`: number of the last line.
    pub(super) async fn load(folder: &Path, last: u64) -> Self {
        let file = folder.join(FILE);
        let text = tokio::fs::read_to_string(&file).await.unwrap_or_default();
        Self { file, recent: [last].into(), since: text.trim().parse().ok() }
    }

    /// Records whether the node has a leader, once per second.
    pub(super) async fn note(&mut self, is_cut_off: bool, last: u64) {
        if self.since.is_some() {
            return;
        }
        if is_cut_off {
            let since = self.recent.front().copied().unwrap_or(last);
            self.since = Some(since);
            // The folder does not exist before the first line.
            if let Err(error) = tokio::fs::write(&self.file, format!("{since}\n")).await
                && error.kind() != ErrorKind::NotFound
            {
                tracing::warn!(%error, file = %self.file.display(), "after a restart, no requests will be reviewed");
            }
        }
        self.recent.push_back(last);
        if self.recent.len() > SECONDS_BEFORE {
            self.recent.pop_front();
        }
    }

    /// The last line before those that need a review.
    pub(super) const fn since(&self) -> Option<u64> {
        self.since
    }

    /// All lines up to this one are reviewed.
    pub(super) async fn forget(&mut self, until: u64) {
        (self.since, self.recent) = (None, [until].into());
        if let Err(error) = tokio::fs::remove_file(&self.file).await
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, file = %self.file.display(), "after a restart, old requests will be reviewed again");
        }
    }
}

/// A permitted request that would be refused now, as its line describes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LateFinding {
    /// Number of the line.
    #[serde(default)]
    of: u64,
    /// Time of the line.
    #[serde(rename(deserialize = "time"))]
    permitted_at: String,
    address: Option<String>,
    forwarded: Option<String>,
    agent: Option<String>,
    principal: String,
    principal_id: u64,
    proof: String,
    action: String,
    repo: Option<String>,
    reference: Option<String>,
    needed: Role,
    status: u16,
    #[serde(skip_serializing)]
    decision: String,
    #[serde(skip_serializing)]
    grant: Option<HolderName>,
}

#[derive(Clone, Debug, Deserialize)]
struct HolderName {
    principal: String,
}

impl LateFinding {
    /// Parses a line. `None`: it is not about a principal with a role, and needs no review.
    pub(super) fn parse(sequence: u64, line: &str) -> Option<Self> {
        let found: Self = serde_json::from_str(line).ok()?;
        let [(_, anyone), _] = BUILT_IN;
        let is_public = found.grant.as_ref().is_some_and(|grant| grant.principal == anyone);
        (found.decision == "allowed" && !is_public).then_some(Self { of: sequence, ..found })
    }
}

/// A principal with its proof, and the role that it needs.
type UsedRight = (u64, String, Option<String>, Role);

/// Judges lines again, by the rows that the node has now.
pub(super) struct LateReview {
    control: Arc<AccessControl>,
    folder: PathBuf,
    /// Numbers of the last judged line and of the last line to judge.
    lines: Range<u64>,
    reader: Option<AuditLineReader>,
    answers: HashMap<UsedRight, bool>,
}

impl LateReview {
    /// Judges the lines after `lines.start`, up to `lines.end`.
    pub(super) fn new(control: Arc<AccessControl>, folder: PathBuf, lines: Range<u64>) -> Self {
        Self { control, folder, lines, reader: None, answers: HashMap::new() }
    }

    /// Whether all lines are judged.
    pub(super) const fn is_done(&self) -> bool {
        self.lines.start >= self.lines.end
    }

    /// Judges the next lines. Blocks on the disk.
    pub(super) fn step(&mut self) -> Result<Vec<LateFinding>, RegistryError> {
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => AuditLineReader::after(&self.folder, self.lines.start).map_err(RegistryError::Audit)?,
        };
        let mut findings = Vec::new();
        for _ in 0..STEP {
            if self.is_done() {
                break;
            }
            let next = reader.next_line().map_err(RegistryError::Audit)?;
            let Some((sequence, line)) = next.filter(|(sequence, _)| *sequence <= self.lines.end) else {
                // Lines that were removed meanwhile.
                self.lines.start = self.lines.end;
                break;
            };
            self.lines.start = sequence;
            if let Some(request) = LateFinding::parse(sequence, &line)
                && !self.is_permitted(&request)?
            {
                findings.push(request);
            }
        }
        self.reader = Some(reader);
        Ok(findings)
    }

    fn is_permitted(&mut self, request: &LateFinding) -> Result<bool, RegistryError> {
        let right = (request.principal_id, request.proof.clone(), request.repo.clone(), request.needed);
        if let Some(answer) = self.answers.get(&right) {
            return Ok(*answer);
        }
        // This node has written the line, so both are valid.
        let proof = request.proof.parse().unwrap_or(Proof::None);
        let repo = request.repo.as_deref().and_then(|repo| repo.parse::<RepoName>().ok());
        let principal = PrincipalId(request.principal_id);
        let answer = self.control.still_permits(principal, &proof, repo.as_ref(), request.needed)?;
        if self.answers.len() >= ANSWERS {
            self.answers.clear();
        }
        self.answers.insert(right, answer);
        Ok(answer)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::LateFinding;
    use serde_json::{Value, json};

    fn line(changes: Value) -> String {
        let mut line = json!({
            "seq": 813, "prev": "", "time": "2026-12-24T06:20:11.042Z", "node": "eu-1", "principal": "ci",
            "principal_id": 412, "proof": "secret:3", "action": "manifest.read", "repo": "team/app", "needed": "reader",
            "decision": "allowed", "grant": {"principal": "ci", "prefix": "team", "role": "writer"}, "status": 200,
        });
        let Value::Object(changes) = changes else { panic!("changes are fields") };
        line.as_object_mut().unwrap().extend(changes);
        line.to_string()
    }

    #[test]
    fn only_requests_that_needed_a_right_are_reviewed() {
        for (changes, is_reviewed) in [
            (json!({}), true),
            (json!({"repo": null, "needed": "auditor"}), true),
            (json!({"decision": "denied"}), false),
            (json!({"decision": "rehearsed"}), false),
            (json!({"decision": "late"}), false),
            (json!({"principal": null, "principal_id": null}), false),
            (json!({"needed": null}), false),
            (json!({"grant": {"principal": "anyone", "prefix": "", "role": "reader"}}), false),
        ] {
            let text = line(changes);
            assert_eq!(LateFinding::parse(7, &text).is_some(), is_reviewed, "{text}");
        }
        assert!(LateFinding::parse(7, "{}").is_none());
    }
}
