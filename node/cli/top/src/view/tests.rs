#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{StaleReason, ViewModel, draw, full_height};
use crate::model::{Model, SampleHistory};
use crate::order::SortKey;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Buffer;
use ratatui::style::Color;
use serde_json::{Value, json};
use std::time::Duration;

fn node(id: u64, region: &str, up_ms: u64, bytes: u64) -> Value {
    json!({"id": id, "name": format!("{region}-1"), "region": region, "zone": "", "role": "full", "voter": true,
        "state": "up", "applied": 1_234_567, "lag": 0, "last_seen_ms": 0, "version": "0.1.0",
        "load": {"up_ms": up_ms, "requests": bytes / 100_000, "faults": bytes / 4_200_000, "received_bytes": bytes,
            "sent_bytes": 2 * bytes, "queue": 3, "queue_bytes": 3_200_000_000_u64, "fetches": 1, "uploads": 2,
            "disk_free_bytes": 512_000_000_000_u64}})
}

/// A cluster with three regions. The first receives a push, and the last has not answered for a while.
fn cluster(edit: impl Fn(&mut Value)) -> Model {
    let regions = ["eu-west", "us-east", "ap-south"];
    let mut history = SampleHistory::default();
    let mut sample = |second: u64| {
        let bytes = [4_200_000 * second, 0, 0];
        let mut nodes: Vec<Value> =
            (0..3).map(|at| node(at as u64 + 1, regions[at], 1_000 * second + 1, bytes[at])).collect();
        (nodes[2]["load"], nodes[2]["last_seen_ms"], nodes[2]["lag"]) = (Value::Null, json!(12_000), json!(152));
        let mut report = json!({"cluster_id": "01K9YWB6R0TESTTESTTESTTEST", "epoch": 0, "term": 7, "leader": 2,
            "asked": 2, "nodes": nodes, "warnings": ["one full node in eu-west: a push there has one copy"],
            "lags": [
                {"from": "eu-west", "to": "us-east", "blobs": 3, "bytes": 3_200_000_000_u64, "age_ms": 41_000},
                {"from": "us-east", "to": "eu-west", "blobs": 0, "bytes": 0, "age_ms": 0}],
            "links": [
                {"from": 1, "to": 2, "rtt_ms": 80.24}, {"from": 2, "to": 1, "rtt_ms": 79.9},
                {"from": 1, "to": 3, "rtt_ms": null}, {"from": 3, "to": 1, "rtt_ms": null},
                {"from": 2, "to": 3, "rtt_ms": null}, {"from": 3, "to": 2, "rtt_ms": null}]});
        edit(&mut report);
        history.add_sample("127.0.0.1:5002", 1_763_724_031_000 + second, serde_json::from_value(report).unwrap())
    };
    sample(1);
    sample(2)
}

fn view(model: &Model) -> ViewModel<'_> {
    ViewModel {
        model,
        interval: Duration::from_secs(1),
        stale: None,
        sort: SortKey::default(),
        skipped: 0,
        paused: false,
        help: false,
        is_interactive: true,
        colours: true,
    }
}

fn render(view: &ViewModel<'_>, width: u16, height: u16) -> (String, Buffer) {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw(view, frame.area(), frame.buffer_mut())).unwrap();
    let buffer = terminal.backend().buffer().clone();
    let row = |y| (0..width).map(|x| buffer.cell((x, y)).unwrap().symbol().to_owned()).collect::<String>();
    let rows: Vec<String> = (0..height).map(|y| row(y).trim_end().to_owned()).collect();
    (rows.join("\n"), buffer)
}

fn line<'a>(text: &'a str, start: &str) -> &'a str {
    let found = text.lines().find(|line| line.trim_start().starts_with(start));
    found.unwrap_or_else(|| panic!("no line begins with {start:?} in\n{text}"))
}

fn assert_in_order(line: &str, words: &[&str]) {
    let mut rest = line;
    for word in words {
        let at = rest.find(word).unwrap_or_else(|| panic!("{word:?} is not, or not in order, in {line:?}"));
        rest = &rest[at + word.len()..];
    }
}

/// Checks the data that every size of the screen has to show.
fn assert_essential_data(text: &str) {
    assert_in_order(line(text, "portolan top"), &["01K9YWB6", "epoch 0", "term 7", "11:20:31 UTC", "every 1 s"]);
    assert_in_order(line(text, "leader"), &["★ us-east-1 in us-east", "via us-east-1 at 127.0.0.1:5002"]);
    assert_in_order(line(text, "NODE"), &["STATE", "LAG", "REQ/S", "5XX/S", "IN/S", "OUT/S", "TO FETCH", "DISK FREE"]);
    assert_in_order(line(text, "eu-west "), &["in", "█", "4.2 MB/s", "out", "█", "8.4 MB/s"]);
    assert_in_order(line(text, "eu-west-1"), &["up", "0", "42", "1", "4.2 MB", "8.4 MB", "3 3.2 GB", "512 GB"]);
    assert_in_order(line(text, "★ us-east-1"), &["up", "0", "0 B"]);
    assert_in_order(line(text, "ap-south-1"), &["silent", "152", "–", "–"]);
    assert_in_order(line(text, "BEHIND"), &["ROUND TRIP ms"]);
    let rows: Vec<&str> = text.lines().filter(|line| line.starts_with(" eu-west ")).collect();
    assert_in_order(rows[1], &["·", "3.2 GB 41s", "–", "·", "80.2", "silent"]);
    assert!(text.contains("! one full node in eu-west") && text.contains("! ap-south-1 has not answered for 12 s"));
    assert_in_order(text.lines().last().unwrap(), &["q quit", "p pause", "s sort by number", "? help"]);
}

#[test]
fn a_small_terminal_shows_all_essential_data() {
    let (text, _) = render(&view(&cluster(|_| {})), 80, 24);
    assert_essential_data(&text);
    assert!(!text.contains("APPLIED"), "{text}");
}

#[test]
fn a_large_terminal_shows_every_column() {
    let (text, _) = render(&view(&cluster(|_| {})), 140, 40);
    assert_essential_data(&text);
    assert_in_order(line(&text, "NODE"), &["ROLE", "APPLIED", "FETCHES", "UPLOADS", "SEEN"]);
    assert_in_order(line(&text, "eu-west-1"), &["full v", "1234567", "now"]);
    assert_in_order(line(&text, "ap-south-1"), &["12s"]);
}

#[test]
fn the_view_can_be_drawn_at_any_size() {
    let model = cluster(|_| {});
    for width in [1, 2, 7, 20, 39, 61, 80, 113, 400] {
        for height in [1, 2, 3, 5, 8, 13, 24, 200] {
            for help in [false, true] {
                render(&ViewModel { help, ..view(&model) }, width, height);
            }
        }
    }
    for columns in [40, 80, 160] {
        let rows = full_height(&view(&model), columns);
        let (text, _) = render(&view(&model), columns, rows);
        assert!(text.contains("ROUND TRIP") && text.contains("ap-south-1 has not"), "{text}");
    }
}

#[test]
fn output_to_a_file_has_no_keys_and_no_curves() {
    let (text, _) = render(&ViewModel { is_interactive: false, ..view(&cluster(|_| {})) }, 120, 24);
    assert_in_order(line(&text, "eu-west "), &["in 4.2 MB/s   out 8.4 MB/s"]);
    assert!(!text.contains('█') && !text.contains("quit"), "{text}");
    let model = cluster(|report| report["warnings"] = json!(vec!["look"; 30]));
    let all = ViewModel { is_interactive: false, ..view(&model) };
    let (text, _) = render(&all, 120, full_height(&all, 120));
    assert_eq!(text.matches(" ! look").count(), 30, "{text}");
}

#[test]
fn long_warnings_are_wrapped_and_surplus_ones_are_counted() {
    let long = "one full node left up in eu-west: a push there is acknowledged with one copy until another is back";
    let model = cluster(|report| report["warnings"] = json!([long]));
    let (text, _) = render(&view(&model), 80, 24);
    let at = text.lines().position(|line| line.starts_with(" ! one full node left")).unwrap();
    assert!(text.lines().nth(at + 1).unwrap().starts_with("   ") && text.contains("another is back"), "{text}");
    let model = cluster(|report| report["warnings"] = json!(vec![long; 30]));
    let (text, _) = render(&view(&model), 80, 24);
    assert!(text.contains("more: `portolan cluster status` lists all") && text.contains("ROUND TRIP"), "{text}");
}

#[test]
fn stale_data_is_dimmed_and_shown_with_the_reason() {
    let model = cluster(|_| {});
    let reason =
        StaleReason { reason: "127.0.0.1:5002 does not answer: connection refused", age: Duration::from_secs(75) };
    let stale_view = ViewModel { stale: Some(reason), ..view(&model) };
    let (text, buffer) = render(&stale_view, 80, 24);
    assert_essential_data(&text);
    assert_eq!(line(&text, "75s old"), " 75s old: 127.0.0.1:5002 does not answer: connection refused");
    let at = text.lines().position(|line| line.contains("eu-west-1")).unwrap();
    let colour = |x| buffer.cell((x, u16::try_from(at).unwrap())).unwrap().fg;
    assert!((0..80).all(|x| colour(x) == Color::DarkGray));
    let (_, current) = render(&view(&model), 80, 24);
    assert_ne!(current.cell((5, u16::try_from(at).unwrap())).unwrap().fg, Color::DarkGray);
}

#[test]
fn without_colours_nothing_is_coloured() {
    let model = cluster(|_| {});
    let stale = Some(StaleReason { reason: "gone", age: Duration::from_secs(1) });
    for stale in [None, stale] {
        let (_, buffer) = render(&ViewModel { colours: false, stale, ..view(&model) }, 80, 24);
        assert!(buffer.content().iter().all(|cell| cell.fg == Color::Reset && cell.bg == Color::Reset));
    }
}

#[test]
fn a_missing_leader_is_reported() {
    let (text, _) = render(&view(&cluster(|report| report["leader"] = Value::Null)), 80, 24);
    assert!(line(&text, "leader").contains("none: writes fail"), "{text}");
    assert!(!text.contains('★'), "{text}");
}

#[test]
fn nodes_are_sorted_by_the_selected_column() {
    let model = cluster(|report| report["nodes"].as_array_mut().unwrap().reverse());
    let order = |sort| {
        let (text, _) = render(&ViewModel { sort, ..view(&model) }, 80, 24);
        let at = |name| text.find(name).unwrap();
        (at("eu-west-1"), at("ap-south-1"), text.lines().nth(3).unwrap().to_owned())
    };
    let (eu, ap, heads) = order(SortKey::Number);
    assert!(ap < eu && !heads.contains('▼'), "{heads}");
    let (eu, ap, heads) = order(SortKey::Received);
    assert!(eu < ap && heads.contains("▼IN/S"), "{heads}");
    let (eu, ap, heads) = order(SortKey::Lag);
    assert!(ap < eu && heads.contains("▼LAG"), "{heads}");
}

#[test]
fn long_lists_of_nodes_can_be_scrolled() {
    let model = cluster(|report| {
        let nodes = report["nodes"].as_array_mut().unwrap();
        for id in 4..60 {
            let mut more = node(id, "eu-west", 1, 0);
            more["name"] = json!(format!("eu-west-{id}"));
            nodes.push(more);
        }
    });
    let (top, _) = render(&view(&model), 80, 24);
    assert!(top.contains("more lines: ↓") && !top.contains("ap-south-1 silent"), "{top}");
    let (bottom, _) = render(&ViewModel { skipped: 1_000, ..view(&model) }, 80, 24);
    assert!(bottom.contains("ap-south-1 silent") && !bottom.contains("more lines: ↓"), "{bottom}");
    assert!(line(&bottom, "NODE").contains("STATE"), "the column heads stay visible");
}

#[test]
fn the_help_lists_every_key() {
    let (text, _) = render(&ViewModel { help: true, paused: true, ..view(&cluster(|_| {})) }, 80, 24);
    for word in ["│ q Esc Ctrl-C  quit", "p  pause, resume", "s  sort", "↑ ↓  scroll", "★  leader", "PAUSED"] {
        assert!(text.contains(word), "{word} in\n{text}");
    }
}

#[test]
fn the_survivable_failures_and_the_changes_in_progress_are_shown() {
    let model = cluster(|report| {
        report["tolerance"] = json!({"summary": "any one region", "regions": []});
        report["nodes"][0]["certificates"] = json!([{"purpose": "peer", "ends": "2026-03-01"}]);
        report["nodes"][1]["certificates"] = json!([{"purpose": "peer", "ends": "2026-02-01"}]);
        report["warnings"] = json!(["us-east-1 is draining"]);
        report["issues"] = json!([{"name": "node_draining", "severity": "notice", "node": "us-east-1",
            "text": "us-east-1 is draining"}]);
        report["operations"] = json!([{"kind": "drain", "node": "us-east-1", "text": "7 copies left"}]);
    });
    let (text, _) = render(&view(&model), 100, 30);
    assert_eq!(line(&text, "survives"), " survives: any one region   first certificate ends: 2026-02-01 (us-east-1)");
    assert!(text.contains(" > drain of us-east-1: 7 copies left") && !text.contains("is draining"), "{text}");
}
