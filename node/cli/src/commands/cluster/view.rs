//! Renders the status of the cluster: first whether it works, then its problems, changes and nodes.

use crate::commands::formatting::bytes;
use crate::commands::status::{is_shown_as_operation, leader, operation_end, words};
use crate::commands::terminal::{Colour, StyledLine, align_right, table, table_lines};
use comfy_table::Cell;
use portolan_meta::row::{MemberIntent, NodeState};
use portolan_registry::warnings::Severity;
use portolan_registry::{
    CertificateReport, ClusterReport, HealthReport, HealthState, IssueReport, NodeReport, OpenEnum, OrderReport,
};
use portolan_units::rounded::ago;
use std::collections::BTreeSet;

/// Silent links that the short status names.
const MAX_SILENT_LINKS: usize = 8;

/// Renders the status. Without `verbose`, a healthy node takes one line, and a region none.
pub(super) fn lines(report: &ClusterReport, verbose: bool) -> Vec<StyledLine> {
    let (mut problems, notices) = problems_and_notices(report);
    problems.extend(silent_links(report));
    let mut sections = vec![summary(report), problems, operations(report), facts(report), nodes(report), notices];
    if verbose {
        sections.push(details(report));
        if !report.region_links.is_empty() {
            sections.push(matrix(report));
        }
        sections.extend(report.orders.iter().map(|order| reader_order(report, order)));
    } else {
        let hint = "--verbose adds reasons for votes, certificates, round trips and read orders";
        sections.push(vec![StyledLine::new(hint, Some(Colour::Quiet)).into_sentence()]);
    }
    sections.retain(|section| !section.is_empty());
    sections.join(&StyledLine::default())
}

/// The status of the cluster in one sentence. Older nodes do not send it.
fn summary(report: &ClusterReport) -> Vec<StyledLine> {
    let colour = colour_of(&report.health.to_string());
    let sentence = Some(report.summary.as_str()).filter(|summary| !summary.is_empty());
    sentence.map(|summary| StyledLine::new(summary, Some(colour)).into_sentence()).into_iter().collect()
}

/// The identity of the cluster, its leader, and the failures that it survives.
fn facts(report: &ClusterReport) -> Vec<StyledLine> {
    let (leader, colour) = match leader(report) {
        Some(node) => (node.name.as_str(), Colour::Strong),
        None => ("none: writes fail until an election", Colour::Bad),
    };
    let id = if report.cluster_id.is_empty() { "unknown" } else { &report.cluster_id };
    let identity = format!("cluster {id}   epoch {}   term {}   leader ", report.epoch, report.term);
    let mut lines = vec![StyledLine::new(identity, None).with(leader, Some(colour))];
    let tolerance = &report.tolerance;
    if !tolerance.summary.is_empty() {
        lines.push(StyledLine::new("survives: ", None).with(&tolerance.summary, Some(Colour::Strong)).into_sentence());
    }
    let at_risk = tolerance.regions.iter().filter(|region| region.lost_blobs > 0);
    let at_risk: Vec<String> = at_risk.map(|region| format!("{} in {}", region.lost_blobs, region.region)).collect();
    if !at_risk.is_empty() {
        let text = format!("blobs that only one region has: {}; `portolan rpo` lists their images", at_risk.join(", "));
        lines.push(StyledLine::new(text, None).into_sentence());
    }
    let saved: u64 = report.nodes.iter().filter_map(|node| node.load).map(|load| load.delta_saved_bytes).sum();
    if saved > 0 {
        let text = format!("deltas have saved {} since the nodes started", bytes(saved as f64));
        lines.push(StyledLine::new(text, None).into_sentence());
    }
    lines
}

/// The nodes, those with a problem first. The failure detector gets a column only while it avoids a node.
fn nodes(report: &ClusterReport) -> Vec<StyledLine> {
    let has_problem = |node: &NodeReport| {
        let is_about_node =
            |issue: &IssueReport| issue.severity != Severity::Notice && issue.node.as_ref() == Some(&node.name);
        state(node) != "up" || is_unhealthy(node) || report.issues.iter().any(is_about_node)
    };
    let (affected, others): (Vec<&NodeReport>, Vec<_>) = report.nodes.iter().partition(|node| has_problem(node));
    let shows_health = report.nodes.iter().any(is_unhealthy);
    let mut headers =
        vec!["ID", "NAME", "ADDRESS", "REGION", "ZONE", "ROLE", "VOTES", "STATE", "APPLIED", "LAG", "SEEN", "VERSION"];
    headers.extend(shows_health.then_some("HEALTH"));
    let mut rows = table(&headers);
    for node in affected.iter().chain(&others) {
        let mut cells = row(node);
        cells.extend(shows_health.then(|| Cell::new(health(&node.health))));
        rows.add_row(cells);
    }
    align_right(&mut rows, [0, 8, 9, 10]);
    table_lines(&rows, |row| row < affected.len())
}

fn is_unhealthy(node: &NodeReport) -> bool {
    node.health.state.is_reported() && node.health.state != HealthState::Ok
}

/// The links between regions without a round trip. A broken link between two other regions causes no warning.
fn silent_links(report: &ClusterReport) -> Option<StyledLine> {
    // Only voters ping every node, so other regions may just lack a measurement.
    let pings_all = |region: &str| report.nodes.iter().any(|node| node.voter && node.answers && node.region == region);
    // The links to a failed region would crowd out those that only this line reveals.
    let answers = |region: &str| report.nodes.iter().any(|node| node.answers && node.region == region);
    let mut silent = report
        .region_links
        .iter()
        .filter(|link| link.rtt_ms.is_none() && link.from != link.to && pings_all(&link.from) && answers(&link.to));
    let named: Vec<String> =
        silent.by_ref().take(MAX_SILENT_LINKS).map(|link| format!("{} to {}", link.from, link.to)).collect();
    let text = match silent.count() {
        0 => named.join(", "),
        more => format!("{}, and {more} more", named.join(", ")),
    };
    (!named.is_empty()).then(|| StyledLine::new("silent links: ", Some(Colour::Bad)).with(text, None).into_sentence())
}

/// Why each node votes, and when its certificates end. Older nodes do not send the first.
fn details(report: &ClusterReport) -> Vec<StyledLine> {
    if report.nodes.iter().all(|node| node.vote_reason.is_empty()) {
        return Vec::new();
    }
    let mut rows = table(&["NAME", "VOTES", "BECAUSE", "CERTIFICATES END"]);
    for node in &report.nodes {
        let end = |certificate: &CertificateReport| format!("{} {}", words(&certificate.purpose), certificate.ends);
        let ends: Vec<String> = node.certificates.iter().map(end).collect();
        rows.add_row(vec![
            Cell::new(&node.name),
            Cell::new(if node.voter { "yes" } else { "no" }),
            Cell::new(&node.vote_reason),
            Cell::new(if ends.is_empty() { "-".to_owned() } else { ends.join(", ") }),
        ]);
    }
    let has_problem = |node: &NodeReport| {
        report
            .issues
            .iter()
            .any(|issue| issue.name.starts_with("certificate") && issue.node.as_ref() == Some(&node.name))
    };
    table_lines(&rows, |row| report.nodes.get(row).is_some_and(has_problem))
}

fn operations(report: &ClusterReport) -> Vec<StyledLine> {
    if report.operations.is_empty() {
        return Vec::new();
    }
    let mut rows = table(&["IN PROGRESS", "NODE", "PROGRESS", "ENDS", "COMMAND"]);
    for operation in &report.operations {
        rows.add_row(vec![
            Cell::new(words(&operation.kind.to_string())),
            Cell::new(operation.node.as_deref().unwrap_or("-")),
            Cell::new(&operation.text),
            Cell::new(operation_end(operation).unwrap_or_else(|| "-".to_owned())),
            Cell::new(operation.command.as_deref().unwrap_or("-")),
        ]);
    }
    table_lines(&rows, |_| false)
}

/// The issues with their severity, without the one in the first line. Older nodes do not send the severity.
fn problems_and_notices(report: &ClusterReport) -> (Vec<StyledLine>, Vec<StyledLine>) {
    let line = |severity: &str, text: &str| {
        StyledLine::new(format!("{severity}:"), Some(colour_of(severity)))
            .with(" ", None)
            .with(text, None)
            .into_sentence()
    };
    if !report.health.is_reported() {
        return (report.warnings.iter().map(|warning| line("warning", warning)).collect(), Vec::new());
    }
    let is_shown_above =
        |issue: &IssueReport| report.summary == issue.text || is_shown_as_operation(issue, &report.operations);
    let (mut problems, mut notices) = (Vec::new(), Vec::new());
    for issue in report.issues.iter().filter(|issue| !is_shown_above(issue)) {
        let lines = if issue.severity == Severity::Notice { &mut notices } else { &mut problems };
        lines.push(line(&issue.severity.to_string(), &issue.text));
    }
    (problems, notices)
}

fn colour_of(severity: &str) -> Colour {
    match severity {
        "warning" | "critical" => Colour::Bad,
        _ => Colour::Strong,
    }
}

/// The committed state of a node, or `no answer` if it is up but silent. A node that leaves has the copies that it
/// still has to give away.
fn state(node: &NodeReport) -> String {
    let state = if node.intent == MemberIntent::Lost {
        "lost".to_owned()
    } else if node.state == NodeState::Up && !node.answers {
        "no answer".to_owned()
    } else if node.state == NodeState::Draining && node.intent == MemberIntent::Removing {
        "removing".to_owned()
    } else {
        node.state.to_string()
    };
    match node.copies_left {
        Some(copies) => format!("{state}, {copies} left"),
        None => state,
    }
}

/// Renders the round trips between regions.
fn matrix(report: &ClusterReport) -> Vec<StyledLine> {
    let links = &report.region_links;
    let regions: BTreeSet<&str> = links.iter().flat_map(|link| [link.from.as_str(), link.to.as_str()]).collect();
    let mut headers = vec!["ROUND TRIP ms"];
    headers.extend(&regions);
    let mut rows = table(&headers);
    for from in &regions {
        let mut cells = vec![Cell::new(from)];
        for to in &regions {
            let link = links.iter().find(|link| link.from == *from && link.to == *to);
            let text = match link.map(|link| link.rtt_ms) {
                None => "·".to_owned(),
                Some(None) => "silent".to_owned(),
                Some(Some(rtt_ms)) => trip(rtt_ms),
            };
            cells.push(Cell::new(text));
        }
        rows.add_row(cells);
    }
    align_right(&mut rows, 1..=regions.len());
    table_lines(&rows, |_| false)
}

/// Renders the order in which a reader in a region tries the nodes, with the health of each node.
fn reader_order(report: &ClusterReport, order: &OrderReport) -> Vec<StyledLine> {
    let mut rows = table(&[&format!("A READER IN {} ASKS", order.region), "IN", "ms", "HEALTH"]);
    let nodes: Vec<&NodeReport> =
        order.nodes.iter().filter_map(|id| report.nodes.iter().find(|node| node.id == *id)).collect();
    for (index, node) in nodes.iter().enumerate() {
        let link = report.region_links.iter().find(|link| link.from == order.region && link.to == node.region);
        let round_trip = match link.and_then(|link| link.rtt_ms) {
            Some(rtt_ms) => trip(rtt_ms),
            None if node.region == order.region => "·".to_owned(),
            None => "-".to_owned(),
        };
        rows.add_row(vec![
            Cell::new(format!("{}. {}", index + 1, node.name)),
            Cell::new(&node.region),
            Cell::new(round_trip),
            Cell::new(health(&node.health)),
        ]);
    }
    align_right(&mut rows, [2]);
    table_lines(&rows, |row| nodes.get(row).is_some_and(|node| is_unhealthy(node)))
}

fn health(health: &HealthReport) -> String {
    match (&health.state, health.phi, health.ejected_ms) {
        (OpenEnum::Known(HealthState::Suspect), Some(phi), _) => format!("suspect phi {phi:.1}"),
        (OpenEnum::Known(HealthState::Ejected), _, Some(ms)) => format!("ejected {} s", ms.div_ceil(1_000)),
        (state, _, _) if state.is_reported() => state.to_string().replace('_', " "),
        _ => "-".to_owned(),
    }
}

/// Renders a round trip with about three digits.
fn trip(rtt_ms: f64) -> String {
    match rtt_ms {
        rtt_ms if rtt_ms < 10.0 => format!("{rtt_ms:.2}"),
        rtt_ms if rtt_ms < 100.0 => format!("{rtt_ms:.1}"),
        rtt_ms => format!("{rtt_ms:.0}"),
    }
}

fn row(node: &NodeReport) -> Vec<Cell> {
    let text = |text: &str| Cell::new(if text.is_empty() { "-" } else { text });
    let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    vec![
        Cell::new(node.id),
        Cell::new(&node.name),
        text(&node.address),
        Cell::new(&node.region),
        text(&node.zone),
        Cell::new(&node.role),
        Cell::new(if node.voter { "yes" } else { "no" }),
        Cell::new(state(node)),
        Cell::new(number(node.applied)),
        Cell::new(number(node.lag)),
        Cell::new(node.last_seen_ms.map_or_else(|| "-".to_owned(), ago)),
        Cell::new(&node.version),
    ]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::lines;
    use crate::commands::status::needs_attention;
    use crate::commands::terminal::join_lines;
    use portolan_registry::ClusterReport;
    use serde_json::{Value, json};

    fn render(report: &ClusterReport) -> String {
        join_lines(&lines(report, true))
    }

    /// The report of 27 healthy nodes, with the notices that such a cluster may have.
    fn large_report(regions: u64) -> Value {
        let region = |number: u64| format!("r{}", number % regions);
        let node = |id: u64| {
            json!({"id": id, "name": format!("node-{id}"), "region": region(id), "role": "full", "voter": id <= regions,
                "state": "up", "version": "1", "vote_reason": "a reason", "health": {"state": "ok"}})
        };
        let link = |pair: u64| json!({"from": region(pair / regions), "to": region(pair), "rtt_ms": 80.0});
        let order = |number: u64| json!({"region": region(number), "nodes": (1..=27).collect::<Vec<u64>>()});
        let notices = ["no_backup", "unbound_certificates", "critical_region", "even_voters", "one_full_node"]
            .map(|name| json!({"name": name, "severity": "notice", "text": name}));
        json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": 1, "health": "ok", "summary": "pushes work",
            "tolerance": {"summary": "any node", "regions": [{"region": "r0", "stops_pushes": false, "lost_blobs": 1}]},
            "nodes": (1..=27).map(node).collect::<Value>(), "issues": notices,
            "region_links": (0..regions * regions).map(link).collect::<Value>(),
            "orders": (0..regions).map(order).collect::<Value>()})
    }

    #[test]
    fn twenty_seven_healthy_nodes_fit_fifty_lines_and_verbose_has_the_rest() {
        for regions in [3, 9, 27] {
            let report = serde_json::from_value(large_report(regions)).unwrap();
            let (short, verbose) = (join_lines(&lines(&report, false)), render(&report));
            assert!(short.lines().count() <= 50 && !short.contains("silent"), "{short}");
            assert!((1..=27).all(|id| short.contains(&format!(" node-{id} "))), "{short}");
            for header in ["BECAUSE", "CERTIFICATES END", "ROUND TRIP", "A READER IN r2", "HEALTH"] {
                assert!(verbose.contains(header) && !short.contains(header), "{header}\n{short}");
            }
        }
    }

    #[test]
    fn the_links_to_a_failed_region_are_not_listed() {
        let mut report = large_report(27);
        report["nodes"][0]["answers"] = json!(false);
        for pair in [1, 2] {
            report["region_links"][pair]["rtt_ms"] = Value::Null;
        }
        let text = render(&serde_json::from_value(report).unwrap());
        assert!(text.contains("\nsilent links: r0 to r2\n"), "{text}");
    }

    #[test]
    fn problems_and_their_nodes_come_first() {
        let mut report = large_report(9);
        report["issues"][0] = json!({"name": "disk_full", "severity": "critical", "node": "node-20", "text": "full"});
        report["issues"][1] = json!({"name": "new", "severity": "unheard", "text": "of a newer node"});
        report["nodes"][24]["health"] = json!({"state": "suspect", "phi": 9.3});
        report["nodes"][26]["state"] = json!("down");
        // The pair 18 begins in r2, which then has no voter.
        report["nodes"][1]["voter"] = json!(false);
        for pair in (0..10).chain([18]) {
            report["region_links"][pair]["rtt_ms"] = Value::Null;
        }
        let text = join_lines(&lines(&serde_json::from_value(report).unwrap(), false));
        let start = "pushes work\n\ncritical: full\nunheard: of a newer node\nsilent links: r0 to r1, ";
        assert!(text.starts_with(start), "{text}");
        let order = ["r8, and 1 more", " node-20 ", " node-25 ", "suspect phi 9.3", " node-27 ", " node-1 ", "notice:"];
        assert!(order.map(|words| text.find(words).unwrap()).is_sorted(), "{text}");
    }

    #[test]
    fn the_table_names_the_leader_and_aligns_its_columns() {
        let report = r#"{"cluster_id":"c","epoch":0,"term":3,"leader":2,"nodes":[
            {"id":1,"name":"eu-1","region":"eu","zone":"","role":"full","voter":true,"state":"up","applied":120,"lag":0,
             "last_seen_ms":0,"version":"0.1.0"},
            {"id":2,"name":"us-east-1","region":"us-east","zone":"a","role":"full","voter":true,"state":"down",
             "applied":null,"lag":null,"last_seen_ms":250000,"version":"0.1.0"}],
            "warnings":["one copy only in eu"]}"#;
        let text = render(&serde_json::from_str(report).unwrap());
        assert!(text.contains("\ncluster c   epoch 0   term 3   leader us-east-1\n"), "{text}");
        assert!(text.contains("4 min ago"), "{text}");
        assert!(text.starts_with("warning: one copy only in eu"), "{text}");
        let lines: Vec<&str> = text.lines().filter(|line| line.contains(" full ")).collect();
        assert_eq!(lines[0].find("full"), lines[1].find("full"), "{text}");
    }

    #[test]
    fn a_lost_majority_is_the_first_line_and_silent_nodes_are_not_up() {
        let report = r#"{"cluster_id":"c","epoch":0,"term":3,"leader":null,"health":"critical",
            "summary":"pushes fail: 1 of 2 voters answers","pushes":"failing","pulls":"stale","nodes":[
            {"id":2,"name":"us-1","region":"us","role":"full","voter":true,"state":"up","applied":null,"lag":null,
             "last_seen_ms":null,"version":"0.1.0","address":"10.0.2.10:7000","answers":false}],
            "warnings":["pushes fail: 1 of 2 voters answers","us-1 is far"],"issues":[
            {"name":"no_majority","severity":"critical","node":null,"text":"pushes fail: 1 of 2 voters answers"},
            {"name":"far","severity":"notice","node":"us-1","text":"us-1 is far"}]}"#;
        let report = serde_json::from_str(report).unwrap();
        let text = render(&report);
        assert!(text.starts_with("pushes fail: 1 of 2 voters answers\n\ncluster c "), "{text}");
        assert!(text.contains("10.0.2.10:7000") && text.contains("no answer"), "{text}");
        assert!(text.ends_with("\nnotice: us-1 is far") && text.matches("pushes fail").count() == 1, "{text}");
        assert!(needs_attention(&report));
    }

    #[test]
    fn the_state_has_the_intent_and_the_remaining_copies() {
        for (state, intent, copies_left, expected) in [
            ("up", "member", "null", "up"),
            ("draining", "draining", "12", "draining, 12 left"),
            ("down", "draining", "12", "down, 12 left"),
            ("draining", "removing", "0", "removing, 0 left"),
            ("down", "removing", "3", "down, 3 left"),
            ("draining", "removing", "null", "removing"),
            ("out", "lost", "3", "lost, 3 left"),
        ] {
            let report = format!(
                r#"{{"cluster_id":"c","epoch":0,"term":3,"leader":1,"nodes":[{{"id":1,"name":"eu-1","region":"eu",
                "role":"full","voter":true,"state":"{state}","intent":"{intent}","copies_left":{copies_left},
                "applied":1,"lag":0,"last_seen_ms":0,"version":"0.1.0"}}]}}"#
            );
            let text = render(&serde_json::from_str(&report).unwrap());
            assert!(text.contains(&format!("yes    {expected}  ")), "{text}");
        }
    }

    #[test]
    fn unknown_fields_and_values_of_newer_nodes_are_accepted() {
        let report = r#"{"cluster_id":"c","epoch":0,"term":3,"leader":1,"health":"degraded","summary":"pushes are slow",
            "quorum":{"size":1},"nodes":[{"id":1,"name":"eu-1","region":"eu","zone":"","role":"arbiter","voter":true,
             "state":"evicted","applied":1,"lag":0,"last_seen_ms":0,"version":"9.0.0","rack":"r7"}]}"#;
        let report = serde_json::from_str(report).unwrap();
        let text = render(&report);
        assert!(
            text.starts_with("pushes are slow\n") && text.contains("arbiter") && text.contains("evicted"),
            "{text}"
        );
        assert!(needs_attention(&report));
    }

    #[test]
    fn each_region_shows_the_order_of_its_readers_and_the_node_health() {
        let node = |id: u64, region: &str, health: &str| {
            format!(
                r#"{{"id":{id},"name":"{region}-{id}","region":"{region}","role":"full","voter":true,"state":"up","applied":1,
                "lag":0,"last_seen_ms":0,"version":"0.1.0","health":{health}}}"#
            )
        };
        let nodes = [
            node(1, "eu", r#"{"state":"ok","phi":null,"ejected_ms":null}"#),
            node(2, "us", r#"{"state":"suspect","phi":9.34,"ejected_ms":null}"#),
            node(3, "ap", r#"{"state":"ejected","phi":null,"ejected_ms":3400}"#),
            node(4, "ap", r#"{"state":"not_ready","phi":null,"ejected_ms":null}"#),
        ];
        let report = format!(
            r#"{{"cluster_id":"c","epoch":0,"term":3,"leader":1,"nodes":[{}],"warnings":[],
            "region_links":[{{"from":"eu","to":"us","rtt_ms":80.26}},{{"from":"us","to":"eu","rtt_ms":null}},
            {{"from":"eu","to":"ap","rtt_ms":240.4}},{{"from":"ap","to":"ap","rtt_ms":0.71}}],
            "orders":[{{"region":"eu","nodes":[1,2,3,4]}}]}}"#,
            nodes.join(",")
        );
        let text = render(&serde_json::from_str(&report).unwrap());
        let lines: Vec<&str> = text.lines().map(str::trim).skip_while(|line| !line.starts_with("ROUND")).collect();
        let expected = [
            "ROUND TRIP ms    ap  eu      us",
            "ap             0.71   ·       ·",
            "eu              240   ·    80.3",
            "us                ·  silent   ·",
            "",
            "A READER IN eu ASKS  IN    ms  HEALTH",
            "1. eu-1              eu     ·  ok",
            "2. us-2              us  80.3  suspect phi 9.3",
            "3. ap-3              ap   240  ejected 4 s",
            "4. ap-4              ap   240  not ready",
        ];
        let cells = |lines: &[&str]| -> Vec<Vec<String>> {
            lines.iter().map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
        };
        assert_eq!(cells(&lines), cells(&expected), "{text}");
        let column_of = |line: &str, word| line.split(word).next().map(|start| start.chars().count());
        assert_eq!(column_of(lines[6], "ok"), column_of(lines[7], "suspect"), "{text}");
    }

    #[test]
    fn the_status_says_who_votes_what_the_cluster_survives_and_what_is_in_progress() {
        let report = r#"{"cluster_id":"c","epoch":0,"term":3,"leader":1,"health":"ok","summary":"all is well","nodes":[
            {"id":1,"name":"eu-1","region":"eu","role":"full","voter":true,"state":"up","applied":1,"lag":0,"last_seen_ms":0,
             "version":"0.2.0","vote_reason":"it has the vote of eu",
             "certificates":[{"purpose":"peer","ends":"2026-03-01"},{"purpose":"peer_ca","ends":"2046-01-01"}]}],
            "tolerance":{"summary":"any one region, or any one node","regions":[
             {"region":"eu","stops_pushes":false,"lost_blobs":12},{"region":"us","stops_pushes":false,"lost_blobs":0}]},
            "operations":[
             {"kind":"drain","node":"us-1","text":"7 copies left","eta_ms":245000,"ends_at":"2025-11-21T11:20:31.999Z",
              "command":"portolan cluster drain us-1 --cancel"},
             {"kind":"vote_change","node":null,"text":"the change waits","eta_ms":null,"ends_at":null,"command":null},
             {"kind":"new_ca_kind","node":null,"text":"phase 1 of 3","eta_ms":null,"ends_at":null,"command":"x"}],
            "warnings":["us-1 is draining","eu has one node"],"issues":[
             {"name":"node_draining","severity":"notice","node":"us-1","text":"us-1 is draining","command":null},
             {"name":"one_full_node","severity":"notice","node":null,"text":"eu has one node","command":null}]}"#;
        let text = render(&serde_json::from_str(report).unwrap());
        for words in [
            "survives: any one region, or any one node\n",
            "blobs that only one region has: 12 in eu; `portolan rpo` lists their images\n",
            "eu-1  yes    it has the vote of eu  peer 2026-03-01, peer CA 2046-01-01",
            "drain        us-1  7 copies left     11:20 UTC, in 4 min 05 s  portolan cluster drain us-1 --cancel",
            "vote change  -     the change waits  -",
            "new CA kind  -     phase 1 of 3      -                         x",
            "\n\nnotice: eu has one node",
        ] {
            assert!(text.contains(words), "{words}\n{text}");
        }
        assert!(!text.contains("us-1 is draining"), "the table of operations has the same fact: {text}");
    }
}
