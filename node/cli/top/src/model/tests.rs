#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{Model, SampleHistory};
use serde_json::{Value, json};

fn load(up_ms: u64, requests: u64) -> Value {
    json!({"up_ms": up_ms, "requests": requests, "faults": 0, "received_bytes": requests * 1_000, "sent_bytes": 0,
        "queue": 0, "queue_bytes": 0, "fetches": 0, "uploads": 0, "disk_free_bytes": null})
}

fn node(id: u64, region: &str, load: &Value) -> Value {
    json!({"id": id, "name": format!("{region}-{id}"), "region": region, "zone": "", "role": "full", "voter": true,
        "state": "up", "applied": 9, "lag": 0, "last_seen_ms": 0, "version": "0.1.0", "load": load})
}

fn report(nodes: &[Value], links: &Value) -> Value {
    json!({"cluster_id": "c", "epoch": 0, "term": 3, "leader": 2, "asked": 1, "nodes": nodes, "links": links,
        "lags": [{"from": "eu", "to": "us", "blobs": 1, "bytes": 10, "age_ms": 5}], "warnings": ["one copy in us"]})
}

fn add_sample(history: &mut SampleHistory, report: Value) -> Model {
    history.add_sample("here:5000", 0, serde_json::from_value(report).unwrap())
}

#[test]
fn a_region_has_the_summed_rates_of_its_nodes_and_their_history() {
    let mut history = SampleHistory::default();
    let sample = |first: &Value, second: &Value| {
        report(&[node(1, "eu", first), node(2, "us", &Value::Null), node(3, "eu", second)], &json!([]))
    };
    let model = add_sample(&mut history, sample(&load(1_000, 0), &load(9_000, 100)));
    assert!(!model.is_rated() && model.regions.iter().all(|region| region.rates.is_none()));
    let model = add_sample(&mut history, sample(&load(2_000, 10), &load(10_000, 105)));
    assert!(model.is_rated(), "a silent node needs no rate");
    let names: Vec<&str> = model.regions.iter().map(|region| region.name.as_str()).collect();
    assert_eq!(names, ["eu", "us"], "in the order of their first nodes");
    let eu = model.regions[0].rates.unwrap();
    assert_eq!((eu.requests_per_s, eu.received_bytes_per_s), (15.0, 15_000.0));
    assert_eq!(model.regions[1].rates, None);
    assert_eq!(model.regions[0].history, [None, Some(eu)]);
    assert_eq!((model.leader, model.node(2).unwrap().rates), (Some(2), None));
    assert_eq!(model.lag("eu", "us").map(|lag| lag.bytes), Some(10));
}

#[test]
fn the_history_of_a_region_is_bounded_and_removed_with_the_region() {
    let mut history = SampleHistory::default();
    for second in 0..1_000 {
        add_sample(&mut history, report(&[node(1, "eu", &load(second * 1_000, second))], &json!([])));
    }
    let model = add_sample(&mut history, report(&[node(1, "us", &load(1_000_000, 0))], &json!([])));
    assert_eq!(history.region_rates.keys().collect::<Vec<_>>(), ["us"]);
    assert_eq!(model.regions[0].history.len(), 1);
    for second in 1_001..2_000 {
        add_sample(&mut history, report(&[node(1, "us", &load(second * 1_000, second))], &json!([])));
    }
    assert_eq!(history.region_rates["us"].len(), super::MAX_SAMPLES);
}

#[test]
fn the_round_trip_between_regions_is_the_median_of_their_nodes() {
    let nodes = [node(1, "eu", &Value::Null), node(2, "us", &Value::Null), node(3, "us", &Value::Null)];
    let links = json!([
        {"from": 1, "to": 2, "rtt_ms": 80.0}, {"from": 1, "to": 3, "rtt_ms": 90.0}, {"from": 2, "to": 1, "rtt_ms": null},
        {"from": 3, "to": 1, "rtt_ms": 85.0}, {"from": 2, "to": 3, "rtt_ms": 0.3}, {"from": 3, "to": 2, "rtt_ms": null},
        {"from": 3, "to": 77, "rtt_ms": 1.0}
    ]);
    let model = add_sample(&mut SampleHistory::default(), report(&nodes, &links));
    let seen: Vec<_> = model
        .region_links
        .iter()
        .map(|link| (link.from.as_str(), link.to.as_str(), link.rtt_ms, link.links, link.silent))
        .collect();
    assert_eq!(
        seen,
        [("eu", "us", Some(90.0), 2, 0), ("us", "eu", Some(85.0), 2, 1), ("us", "us", Some(0.3), 2, 1)],
        "a region with one node has no internal link"
    );
}

#[test]
fn a_silent_node_causes_a_warning_before_it_is_down() {
    let mut silent = node(2, "us", &Value::Null);
    silent["last_seen_ms"] = json!(4_200);
    let mut down = node(3, "ap", &Value::Null);
    (down["state"], down["last_seen_ms"]) = (json!("down"), json!(60_000));
    let mut new = node(4, "ap", &Value::Null);
    new["last_seen_ms"] = Value::Null;
    let model =
        add_sample(&mut SampleHistory::default(), report(&[node(1, "eu", &load(1, 1)), silent, down, new], &json!([])));
    assert_eq!(
        model.warnings,
        ["one copy in us", "us-2 has not answered for 4 s", "ap-4 has never answered the queried node"]
    );
}

#[test]
fn reports_of_older_nodes_without_load_and_links_are_accepted() {
    let mut old = node(1, "eu", &Value::Null);
    old.as_object_mut().unwrap().remove("load");
    let old = json!({"cluster_id": null, "epoch": 0, "term": 0, "leader": null, "nodes": [old]});
    let model = add_sample(&mut SampleHistory::default(), old);
    assert_eq!((model.leader, model.asked, model.nodes.len()), (None, None, 1));
    assert!(model.lags.is_empty() && model.region_links.is_empty());
}
