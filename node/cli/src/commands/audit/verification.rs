//! Verification of the audit logs.

use super::node_log::{NodeLog, UnreadLog};
use crate::client::ClientError;
use crate::commands::terminal::{align_right, render_marked_table, table};
use data_encoding::HEXLOWER;
use futures::future::join_all;
use indicatif::ProgressBar;
use portolan_api::endpoints::audit::READ_AUDIT_HEADS;
use portolan_audit::{ChainBreak, ChainHead, ChainVerdict, ChainVerifier};
use portolan_registry::{AuditFilter, AuditHeadReport, AuditHeadsReport};
use portolan_units::time::second;
use serde_json::{Value, json};

/// The lines that the cluster has committed, as each node reports them.
pub(super) struct CommittedLines {
    reports: Vec<(String, AuditHeadsReport)>,
}

/// Asks all nodes for the committed lines. Silent nodes are left out.
pub(super) async fn committed_lines(nodes: &[NodeLog]) -> CommittedLines {
    let reports = nodes.iter().map(|node| async move {
        let report = node.member.read(&READ_AUDIT_HEADS, &[]).await;
        Some((node.member.name.clone(), report.ok()?))
    });
    CommittedLines { reports: join_all(reports).await.into_iter().flatten().collect() }
}

impl CommittedLines {
    /// The committed lines of a node. Its own report counts only if no other node answers: it could hide a change.
    pub(super) fn of(&self, node: &str) -> Vec<ChainHead> {
        let is_alone = self.reports.iter().all(|(reporter, _)| reporter == node);
        let witnesses = self.reports.iter().filter(|(reporter, _)| is_alone || reporter != node);
        let heads = witnesses.flat_map(|(_, report)| &report.heads).filter(|head| head.node == node);
        heads.filter_map(parse).collect()
    }
}

fn parse(head: &AuditHeadReport) -> Option<ChainHead> {
    let hash = HEXLOWER.decode(head.hash.as_bytes()).ok()?.try_into().ok()?;
    Some(ChainHead { sequence: head.sequence, hash })
}

/// The result for one node.
pub(super) struct Verification {
    node: String,
    verdict: ChainVerdict,
    /// Why the log was not verified completely.
    error: Option<String>,
}

/// Reads the whole log of a node and verifies it.
pub(super) async fn verify_log(node: &mut NodeLog, known: &[ChainHead]) -> Verification {
    let mut verifier = ChainVerifier::new(known);
    let progress = ProgressBar::new_spinner();
    let result = read(node, &mut verifier, &progress).await;
    progress.finish_and_clear();
    if let Err(error) = result {
        return Verification::failed(node.member.name.clone(), error.to_string());
    }
    let mut verdict = verifier.finish();
    // The node has removed these because of their age while they were read.
    verdict.breaks.retain(|found| !matches!(found, ChainBreak::Missing { to, .. } if *to < node.first));
    Verification { node: node.member.name.clone(), verdict, error: None }
}

async fn read(node: &mut NodeLog, verifier: &mut ChainVerifier, progress: &ProgressBar) -> Result<(), ClientError> {
    while !node.is_at_end() {
        let lines = node.next_page(&AuditFilter::default()).await?;
        lines.iter().for_each(|line| verifier.add(line));
        progress.inc(lines.len() as u64);
        progress.set_message(format!("{}: {} lines", node.member.name, progress.position()));
    }
    Ok(())
}

impl Verification {
    /// A log that could not be read.
    pub(super) fn failed(node: String, error: String) -> Self {
        Self { node, verdict: ChainVerdict::default(), error: Some(error) }
    }

    pub(super) fn is_ok(&self) -> bool {
        self.error.is_none() && self.verdict.breaks.is_empty()
    }

    fn summary(&self) -> String {
        match (&self.error, self.verdict.breaks.len()) {
            (Some(error), _) => error.clone(),
            (None, 0) if self.verdict.first > 1 => format!("unchanged from line {}", self.verdict.first),
            (None, 0) => "unchanged".to_owned(),
            (None, _) => "changed".to_owned(),
        }
    }
}

/// A row for each node, and a line for each place that was changed.
pub(super) fn render(results: &[Verification], former: &[UnreadLog]) -> String {
    let mut rows = table(&["NODE", "LINES", "PROVEN UNTIL", "RESULT"]);
    for result in results {
        let proven = result.verdict.proven.as_ref();
        rows.add_row([
            result.node.clone(),
            result.verdict.lines.to_string(),
            proven.map_or_else(|| "-".to_owned(), |line| format!("{} UTC", second(&line.time))),
            result.summary(),
        ]);
    }
    align_right(&mut rows, [1]);
    let mut text = render_marked_table(&rows, |row| !results[row].is_ok());
    for result in results {
        for found in &result.verdict.breaks {
            text.push_str(&format!("\n{}: {found}", result.node));
        }
    }
    for UnreadLog { node, reason, .. } in former {
        text.push_str(&format!("\n{node}: not examined: {reason}"));
    }
    text
}

pub(super) fn to_json(results: &[Verification], former: &[UnreadLog]) -> String {
    let nodes = results.iter().map(|Verification { node, verdict, error }| {
        let breaks: Vec<String> = verdict.breaks.iter().map(ToString::to_string).collect();
        let proven = verdict.proven.as_ref().map(|line| json!({"line": line.sequence, "at": line.time}));
        json!({
            "node": node, "lines": verdict.lines, "first": verdict.first, "proven": proven, "breaks": breaks,
            "error": error,
        })
    });
    json!({"nodes": nodes.collect::<Vec<Value>>(), "not_examined": former}).to_string()
}

#[cfg(test)]
mod tests {
    use super::{AuditHeadReport, AuditHeadsReport, ChainVerdict, CommittedLines, Verification, render, to_json};
    use portolan_audit::{ChainBreak, ProvenLine};

    fn report(reporter: &str, heads: &[(&str, u64)]) -> (String, AuditHeadsReport) {
        let heads = heads.iter().map(|(node, sequence)| AuditHeadReport {
            node: (*node).to_owned(),
            sequence: *sequence,
            hash: "07".repeat(32),
            at: String::new(),
        });
        (reporter.to_owned(), AuditHeadsReport { node: None, heads: heads.collect(), former: Vec::new() })
    }

    #[test]
    fn a_node_is_not_its_own_witness_unless_it_is_alone() {
        let known = |reports| CommittedLines { reports }.of("a").iter().map(|head| head.sequence).collect::<Vec<_>>();
        assert_eq!(known(vec![report("a", &[("a", 5), ("b", 7)])]), [5]);
        assert_eq!(known(vec![report("a", &[("a", 5)]), report("b", &[("a", 9), ("b", 7)])]), [9]);
        assert_eq!(known(Vec::new()), [0_u64; 0]);
    }

    #[test]
    fn every_changed_place_has_a_line() {
        let proven = Some(ProvenLine { sequence: 8, time: "2026-12-24T06:20:11.042Z".to_owned() });
        let verdict = |breaks| ChainVerdict { lines: 9, first: 1, proven: proven.clone(), breaks };
        let results = [
            Verification { node: "eu-1".to_owned(), verdict: verdict(Vec::new()), error: None },
            Verification { node: "eu-2".to_owned(), verdict: verdict(vec![ChainBreak::Changed(7)]), error: None },
            Verification::failed("eu-3".to_owned(), "it does not answer\nfor a\nreason".to_owned()),
        ];
        assert_eq!(results.each_ref().map(Verification::is_ok), [true, false, false]);
        let text = render(&results, &[]);
        for part in
            ["2026-12-24 06:20:11 UTC", "unchanged", "eu-2: line 7 was changed or replaced", "it does not answer"]
        {
            assert!(text.contains(part), "{text}");
        }
        assert!(to_json(&results, &[]).contains(r#""breaks":["line 7 was changed or replaced"]"#));
    }
}
