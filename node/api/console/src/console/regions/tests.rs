#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{connections, map, node_details, node_state, picture, region_cards, region_pairs, round_trip, status};
use crate::console::parts::Tone;
use crate::console::refusal::PageRefusal;
use http::StatusCode;
use portolan_registry::{ClusterReport, NodeReport};
use serde_json::{Value, json};

fn node(id: u64, region: &str, fields: &Value) -> Value {
    let mut node = json!({
        "id": id, "name": format!("{region}-{id}"), "region": region, "role": "full", "voter": true, "state": "up",
        "intent": "member", "applied": 9, "lag": 0, "last_seen_ms": 0, "version": "0.2.0",
    });
    node.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    node
}

/// Three regions, the last of which is silent.
fn report() -> ClusterReport {
    let region =
        |name: &str, stops: bool, lost: u64| json!({"region": name, "stops_pushes": stops, "lost_blobs": lost});
    let link = |from: &str, to: &str, rtt_ms: Value| json!({"from": from, "to": to, "rtt_ms": rtt_ms});
    let report = json!({
        "epoch": 0, "term": 3, "leader": 2, "asked": 1, "health": "warning", "summary": "pushes and pulls work: 2 of 3",
        "nodes": [
            node(1, "ap", &json!({})), node(2, "eu", &json!({})),
            node(3, "us", &json!({"answers": false, "last_seen_ms": 180_000})),
        ],
        "tolerance": {
            "summary": "any one node",
            "regions": [region("ap", false, 0), region("eu", true, 12), region("us", false, 0)],
        },
        "region_links": [link("ap", "eu", json!(84.2)), link("ap", "us", Value::Null), link("eu", "ap", json!(85.0))],
        "lags": [
            {"from": "eu", "to": "ap", "blobs": 3, "bytes": 1_200_000_000, "age_ms": 40_000},
            {"from": "eu", "to": "us", "blobs": 0, "bytes": 0, "age_ms": 0},
        ],
        "issues": [
            {"name": "node_down", "severity": "warning", "node": "us-3", "text": "us-3 is down", "command": null},
            {"name": "one_full_node", "severity": "notice", "node": null, "text": "one node", "command": null},
        ],
    });
    serde_json::from_value(report).unwrap()
}

#[test]
fn the_first_lines_say_whether_the_cluster_works_and_what_it_survives() {
    let mut report = report();
    let text = status(&report).into_string();
    assert!(text.contains("notice warning") && text.contains("Pushes and pulls work: 2 of 3"), "{text}");
    assert!(text.contains("Survives: any one node") && text.contains("1 warning, and what to do"), "{text}");
    (report.summary, report.health) = ("n1 waits; run `x`".to_owned(), serde_json::from_value(json!("new")).unwrap());
    let text = status(&report).into_string();
    assert!(
        text.contains("<strong>n1 waits; run <code>x</code></strong>") && text.contains("notice warning"),
        "{text}"
    );
}

#[test]
fn a_card_has_the_nodes_of_a_region_and_the_effect_of_its_failure() {
    let refusal = PageRefusal::new(StatusCode::TOO_MANY_REQUESTS, "too many reports");
    let text = region_cards(&report(), &Err(refusal), &|_| false).into_string();
    let cards: Vec<&str> = text.split("<h3>").collect();
    assert_eq!(cards.len(), 4, "{text}");
    let (eu, us) = (cards[2], cards[3]);
    for words in ["eu</h3>", "1 of 1 nodes answers", "leader", "pushes stop", "12 blobs lost"] {
        assert!(eu.contains(words), "{words}: {eu}");
    }
    assert!(us.contains("silent</span>") && us.contains("for 3 minutes, voter, version 0.2.0"), "{us}");
    assert!(!us.contains("If it failed now") && us.contains("too many reports"), "{us}");
}

#[test]
fn connections_have_their_round_trip_and_the_blobs_on_their_way() {
    let report = report();
    let pairs = region_pairs(&report);
    let text = connections(&report, &pairs).into_string();
    for words in
        ["ap – eu", ">84 ms<", "1.2 GB in 3 blobs to <code>ap</code>", ">40 seconds<", "no answer", "node ap-1 knows"]
    {
        assert!(text.contains(words), "{words}: {text}");
    }
    let map = picture(&report, None, &pairs, map).into_string();
    assert!(
        map.contains(">84 ms · 1.2 GB on its way</text>") && map.matches(">no answer</text>").count() == 2,
        "{map}"
    );
    assert!(map.contains(">12 blobs at risk</text>") && map.matches(" at risk</text>").count() == 2, "{map}");
    assert_eq!([0.42, 9.96, 84.4, 240.0].map(round_trip), ["0.4 ms", "10 ms", "84 ms", "240 ms"]);
}

#[test]
fn clusters_with_one_region_or_very_many_have_no_picture() {
    for regions in [0, 1, 9] {
        let mut report = report();
        let region = report.tolerance.regions[0].clone();
        report.tolerance.regions = vec![region; regions];
        assert_eq!(picture(&report, None, &region_pairs(&report), map).into_string(), "", "{regions}");
    }
}

#[test]
fn a_node_has_a_state_for_people() {
    for (fields, tone, state, details) in [
        (json!({"lag": 3}), Tone::Good, "up", "3 log entries behind"),
        (json!({"answers": false, "state": "down", "last_seen_ms": null}), Tone::Bad, "silent", "voter, version 0.2.0"),
        (json!({"state": "down"}), Tone::Busy, "returning", "voter"),
        (
            json!({"state": "draining", "intent": "draining", "copies_left": 7}),
            Tone::Busy,
            "draining",
            "copies left: 7",
        ),
        (json!({"state": "draining", "intent": "removing"}), Tone::Busy, "removing", "voter"),
        (json!({"state": "out", "intent": "lost", "answers": false}), Tone::Warning, "lost", "for 0 seconds"),
        (json!({"state": "evicted", "role": "witness"}), Tone::Idle, "evicted", "witness"),
        (json!({"health": {"state": "not_ready"}}), Tone::Good, "up", "not ready"),
    ] {
        let node: NodeReport = serde_json::from_value(node(1, "eu", &fields)).unwrap();
        assert_eq!(node_state(&node), (tone, state.to_owned()), "{fields}");
        let text = node_details(&node).join(", ");
        assert!(text.contains(details), "{fields}: {text}");
    }
}
