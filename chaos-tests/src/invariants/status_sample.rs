//! The status of the cluster, as a node reported it during a run.

use crate::history::Micros;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The parts of `portolan cluster status` that the invariants check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusSample {
    /// Start of the request.
    pub at: Micros,
    /// The node that responded.
    pub node: usize,
    pub term: u64,
    /// The first line.
    pub summary: String,
    /// The node and the text of each issue above `notice`.
    pub warnings: Vec<String>,
}

impl StatusSample {
    /// Reads a response to `GET /api/v1/cluster`. `None`: it is an error instead of a status.
    #[must_use]
    pub fn parse(at: Micros, node: usize, status: &Value) -> Option<Self> {
        let describe = |issue: &Value| {
            let parts: Vec<&str> = ["node", "text"].iter().filter_map(|key| issue[key].as_str()).collect();
            parts.join(": ")
        };
        let issues = status["issues"].as_array().into_iter().flatten();
        let warnings = issues.filter(|issue| issue["severity"] != "notice").map(describe).collect();
        let summary = status["summary"].as_str()?.to_owned();
        Some(Self { at, node, term: status["term"].as_u64()?, summary, warnings })
    }

    /// Whether a warning has the name of a node or a prefix as a whole word.
    #[must_use]
    pub fn names(&self, name: &str) -> bool {
        let is_separator = |sign: char| !sign.is_alphanumeric() && sign != '-';
        self.warnings.iter().any(|warning| warning.split(is_separator).any(|word| word == name))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Micros, StatusSample};
    use serde_json::json;

    #[test]
    fn only_whole_names_in_issues_above_a_notice_count() {
        let status = json!({"term": 2, "summary": "", "issues": [
            {"severity": "notice", "node": "a-1", "text": "a-1 drains"},
            {"severity": "warning", "node": "b-10", "text": "the disk is full"},
            {"severity": "critical", "node": null, "text": "pushes to \"team\" fail without c-1."},
        ]});
        let sample = StatusSample::parse(Micros(0), 0, &status).unwrap();
        for (name, is_named) in [("a-1", false), ("b-1", false), ("b-10", true), ("team", true), ("c-1", true)] {
            assert_eq!(sample.names(name), is_named, "{name}");
        }
        assert_eq!(StatusSample::parse(Micros(0), 0, &json!({"errors": []})), None);
    }
}
