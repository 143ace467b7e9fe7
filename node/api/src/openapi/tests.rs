//! The API description has to contain exactly the fields of the responses.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod access;
mod catalog;
mod deletion;
mod structure;

use super::paths;
use crate::distribution::listing::{ReportAge, ReportWithAge};
use crate::endpoints::description::DESCRIPTION;
use portolan_oci::Digest;
use portolan_registry::warnings::Severity;
use portolan_registry::{
    AuthorityReport, BandwidthSetting, BandwidthSettings, CertificateReport, ClusterHealth, ClusterReport,
    CreatedToken, DamagedImage, HealthReport, HealthState, ImageRegion, ImageReport, IssueReport, LagReport,
    LeaderChangeRequest, LeaderReport, LinkReport, LoadReport, MemberChange, MemberReport, MembersReport, NodeReport,
    OpenEnum, OperationKind, OperationReport, OrderReport, PrefixReport, PullStatus, PushStatus, RegionFailureReport,
    RegionLinkReport, RegionRpo, RepoReport, RepoSettings, ReposReport, RpoReport, SettingsChange, SettingsOrigin,
    TagHistory, TagMove, TokenReport, TokenRequest, TokensReport, ToleranceReport, TrustBlocker, TrustReport,
    TrustStage, UpgradeBlocker, UpgradeReport, UpgradeRequest, VoterMode, VoterSettings, VotersReport,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn description() -> Value {
    serde_json::from_str(&paths::description()).unwrap()
}

#[test]
fn the_file_contains_the_current_description() {
    let current = paths::description();
    if std::env::var_os("PORTOLAN_WRITE_OPENAPI").is_some() {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), current).unwrap();
        return;
    }
    let outdated = DESCRIPTION.lines().zip(current.lines()).find(|(file, current)| file != current);
    assert_eq!(outdated, None, "openapi.json is outdated; to update it, run the command in openapi/mod.rs");
    assert_eq!(DESCRIPTION.len(), current.len());
}

/// A report with a value in every field, or with every optional field empty.
fn report(full: bool) -> ClusterReport {
    let load = LoadReport { disk_free_bytes: full.then_some(1), ..LoadReport::default() };
    let node = NodeReport {
        enforces_roles: full.then_some(true),
        id: 1,
        name: "a".to_owned(),
        region: "eu".to_owned(),
        zone: String::new(),
        role: serde_json::from_value(json!("full")).unwrap(),
        voter: true,
        state: serde_json::from_value(json!("up")).unwrap(),
        intent: serde_json::from_value(json!("draining")).unwrap(),
        copies_left: full.then_some(1),
        applied: full.then_some(7),
        lag: full.then_some(0),
        last_seen_ms: full.then_some(0),
        version: "1".to_owned(),
        load: full.then_some(load),
        health: HealthReport { state: HealthState::Ok.into(), phi: full.then_some(9.3), ejected_ms: full.then_some(1) },
        address: "10.0.1.10:7000".to_owned(),
        answers: true,
        last_error: full.then(|| "connection refused".to_owned()),
        certificates: vec![CertificateReport { purpose: "peer".to_owned(), ends: "2030-01-01".to_owned() }],
        checks: Some(portolan_registry::NodeChecks { serves: true, fresh: true, stores: false }),
        vote_reason: "it has the vote of eu".to_owned(),
        registry: full.then(|| "http://10.0.1.10:5000".to_owned()),
    };
    let lag = LagReport { from: "eu".to_owned(), to: "us".to_owned(), blobs: 1, bytes: 2, age_ms: 3 };
    let region_link = RegionLinkReport { from: "eu".to_owned(), to: "us".to_owned(), rtt_ms: full.then_some(0.5) };
    ClusterReport {
        cluster_id: "c".to_owned(),
        epoch: 0,
        term: 1,
        leader: full.then_some(1),
        asked: 1,
        nodes: vec![node],
        lags: vec![lag],
        links: vec![LinkReport { from: 1, to: 2, rtt_ms: full.then_some(0.5) }],
        region_links: vec![region_link],
        orders: vec![OrderReport { region: "eu".to_owned(), nodes: vec![1] }],
        warnings: vec!["beware".to_owned()],
        health: ClusterHealth::Warning.into(),
        summary: "pushes work".to_owned(),
        pushes: PushStatus::Ok.into(),
        pulls: PullStatus::Ok.into(),
        voters: 3,
        voters_answering: 3,
        failures_tolerated: 1,
        unrouted_regions: vec!["us".to_owned()],
        issues: vec![IssueReport {
            name: "node_down".to_owned(),
            severity: Severity::Warning.into(),
            node: full.then(|| "a".to_owned()),
            text: "beware".to_owned(),
            command: full.then(|| "portolan top".to_owned()),
        }],
        tolerance: ToleranceReport {
            summary: "any one region".to_owned(),
            regions: vec![RegionFailureReport {
                region: "eu".to_owned(),
                stops_pushes: false,
                stops_prefixes: vec!["team".to_owned()],
                lost_blobs: 1,
            }],
        },
        operations: vec![operation(full)],
    }
}

fn operation(full: bool) -> OperationReport {
    OperationReport {
        kind: OperationKind::Drain.into(),
        node: full.then(|| "a".to_owned()),
        text: "1 copy left".to_owned(),
        eta_ms: full.then_some(1),
        ends_at: full.then(|| "2025-11-21T11:20:31.999Z".to_owned()),
        command: full.then(|| "portolan cluster drain a --cancel".to_owned()),
    }
}

fn resolved<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    match schema["$ref"].as_str() {
        Some(path) => root.pointer(path.trim_start_matches('#')).unwrap_or_else(|| panic!("{path} does not resolve")),
        None => schema,
    }
}

/// Collects the differences between a response and its schema in `wrong`.
fn compare(root: &Value, schema: &Value, answer: &Value, path: &str, wrong: &mut Vec<String>) {
    let schema = resolved(root, schema);
    if let Some(choices) = choices(schema) {
        let tried = choices.iter().filter(|choice| kinds(root, choice).contains(kind(answer))).map(|choice| {
            let mut wrong = Vec::new();
            compare(root, choice, answer, path, &mut wrong);
            wrong
        });
        match tried.min_by_key(Vec::len) {
            Some(least) => wrong.extend(least),
            None => wrong.push(format!("{path} matches none of its choices")),
        }
        return;
    }
    let fits = types(schema).contains(kind(answer)) || (answer.is_u64() && types(schema).contains("number"));
    if !fits {
        wrong.push(format!("{path} is {answer}, described as {}", schema["type"]));
    }
    match answer {
        // An object with any names.
        Value::Object(fields) if schema["properties"].is_null() => {
            for (name, value) in fields {
                compare(root, &schema["additionalProperties"], value, &format!("{path}.{name}"), wrong);
            }
        }
        Value::Object(fields) => {
            let described = schema["properties"].as_object().unwrap();
            let required: BTreeSet<&str> =
                schema["required"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()).collect();
            for (name, value) in fields {
                match described.get(name) {
                    Some(schema) => compare(root, schema, value, &format!("{path}.{name}"), wrong),
                    None => wrong.push(format!("{path}.{name} is not described")),
                }
            }
            // Released clients refuse unknown settings, so these are absent unless they are used.
            for name in described.keys().filter(|name| !["required_claims", "blob_checks"].contains(&name.as_str())) {
                if !fields.contains_key(name) || !required.contains(name.as_str()) {
                    wrong.push(format!("{path}.{name} is described but missing, or not required"));
                }
            }
        }
        Value::Array(entries) => {
            for (at, entry) in entries.iter().enumerate() {
                compare(root, &schema["items"], entry, &format!("{path}[{at}]"), wrong);
            }
        }
        _ => {}
    }
}

fn types(schema: &Value) -> BTreeSet<&str> {
    match &schema["type"] {
        Value::String(one) => BTreeSet::from([one.as_str()]),
        Value::Array(several) => several.iter().map(|one| one.as_str().unwrap()).collect(),
        _ => BTreeSet::new(),
    }
}

fn choices(schema: &Value) -> Option<&Vec<Value>> {
    schema["anyOf"].as_array().or_else(|| schema["oneOf"].as_array())
}

/// The types of a schema, or of all its choices.
fn kinds<'a>(root: &'a Value, schema: &'a Value) -> BTreeSet<&'a str> {
    let schema = resolved(root, schema);
    match choices(schema) {
        Some(choices) => choices.iter().flat_map(|choice| kinds(root, choice)).collect(),
        None => types(schema),
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_u64() => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn differences_from(root: &Value, schema: &str, answer: &Value) -> Vec<String> {
    let mut wrong = Vec::new();
    compare(root, &root["components"]["schemas"][schema], answer, &schema.to_lowercase(), &mut wrong);
    wrong
}

fn differences(root: &Value, answer: &Value) -> Vec<String> {
    differences_from(root, "Cluster", answer)
}

/// Settings with a value in every field, in one of the two variants that some fields have, or with no value at all.
fn settings(full: bool, other: bool) -> RepoSettings {
    let value = match (full, other) {
        (false, _) => json!({}),
        (true, false) => json!({"regions": {"only": ["eu"]}, "copies": 2, "ack": {"regions": 2, "copies": 1},
            "tag_reads": {"bounded_ms": 5}, "partition": "fail"}),
        (true, true) => json!({"regions": {"never_outside": ["eu"]}, "copies": 1, "ack": null,
            "tag_reads": "linearizable", "partition": "serve-stale"}),
    };
    serde_json::from_value(value).unwrap()
}

fn repos(full: bool, other: bool) -> ReposReport {
    let prefix = || full.then(|| "team".to_owned().try_into().unwrap());
    let from = SettingsOrigin {
        blob_checks: None,
        regions: prefix(),
        copies: prefix(),
        ack: prefix(),
        tag_reads: prefix(),
        partition: prefix(),
    };
    let settings = || settings(full, other);
    ReposReport {
        prefixes: vec![PrefixReport { prefix: String::new().try_into().unwrap(), settings: settings() }],
        repositories: vec![RepoReport { name: "a".parse().unwrap(), known: true, settings: settings(), from }],
        next: full.then(|| "a".to_owned()),
    }
}

fn image(full: bool) -> ImageReport {
    let digest = Digest::sha256_of(b"x");
    let region = ImageRegion {
        region: "eu".to_owned(),
        copies: 1,
        done: false,
        blobs: 1,
        bytes: 1,
        missing_bytes: 1,
        received_bytes: 1,
        bytes_per_second: 1,
        eta_ms: full.then_some(1),
        sources: vec!["a".to_owned()],
    };
    ImageReport {
        repository: "a".to_owned(),
        reference: "t".to_owned(),
        digest,
        manifests: 1,
        blobs: 1,
        bytes: 1,
        done: false,
        lost_blobs: 1,
        lost: vec![digest],
        regions: vec![region],
    }
}

fn tag_history(full: bool) -> TagHistory {
    let digest = full.then(|| Digest::sha256_of(b"x"));
    let at = "2025-11-21T11:20:31.999Z".to_owned();
    let moves = vec![TagMove { revision: 2, digest, by: "anonymous".to_owned(), at }];
    TagHistory { repository: "a".to_owned(), tag: "t".to_owned(), moves, truncated: full }
}

/// A report as the API returns it, with its age.
fn marked(report: &impl Serialize, stale: bool) -> Value {
    serde_json::to_value(ReportWithAge { report, age: ReportAge { stale_ms: stale.then_some(1) } }).unwrap()
}

fn rpo(full: bool) -> RpoReport {
    let region = RegionRpo {
        region: "eu".to_owned(),
        blobs: 1,
        bytes: 1,
        oldest_ms: full.then_some(1),
        images: vec!["a:t".to_owned()],
        more_images: 1,
        all_named: true,
    };
    let damaged = vec![DamagedImage { image: "a:t".to_owned(), digest: Digest::sha256_of(b"x") }];
    RpoReport {
        regions: vec![region.clone()],
        unreachable_blobs: 1,
        unreachable_bytes: 1,
        unreachable: vec![region],
        damaged_blobs: 1,
        damaged,
        all_damaged_named: true,
        incomplete: false,
    }
}

fn bandwidth(full: bool) -> BandwidthSettings {
    let region = || full.then(|| "eu".to_owned());
    let class = serde_json::from_value(if full { json!("repair") } else { Value::Null }).unwrap();
    BandwidthSettings { limits: vec![BandwidthSetting { from: region(), to: region(), class, bytes_per_second: 1 }] }
}

fn leader(full: bool) -> LeaderReport {
    LeaderReport { leader: full.then(|| "a".to_owned()), term: 1 }
}

fn upgrade(full: bool) -> UpgradeReport {
    let blocker = UpgradeBlocker { node: "a".to_owned(), version: full.then(|| "1".to_owned()) };
    let (waiting_for, unconfirmed) = (vec![blocker], vec!["b".to_owned()]);
    UpgradeReport { finished: false, level: 1, newest_level: 2, waiting_for, unconfirmed }
}

fn member(full: bool) -> MemberReport {
    MemberReport {
        id: 1,
        name: "a".to_owned(),
        region: "eu".to_owned(),
        zone: String::new(),
        role: serde_json::from_value(json!("full")).unwrap(),
        address: "10.0.1.10:7000".to_owned(),
        state: serde_json::from_value(json!("up")).unwrap(),
        intent: serde_json::from_value(json!("removing")).unwrap(),
        voter: true,
        vote: serde_json::from_value(json!("auto")).unwrap(),
        copies_left: full.then_some(1),
        changed_by: full.then(|| "admin".to_owned()),
        changed_at: full.then(|| "2025-11-21T11:20:31.999Z".to_owned()),
    }
}

fn token(full: bool) -> TokenReport {
    let text = |value: &str| full.then(|| value.to_owned());
    TokenReport {
        id: "8ckg2t4n".to_owned(),
        region: text("us"),
        role: serde_json::from_value(json!("full")).unwrap(),
        names: text("us-*"),
        replaces: text("us-1"),
        live: full,
        uses_left: 1,
        created_by: "admin".to_owned(),
        created_at: "2025-11-21T11:20:31.999Z".to_owned(),
        ends_at: "2025-11-21T12:20:31.999Z".to_owned(),
    }
}

fn trust(full: bool) -> TrustReport {
    TrustReport {
        stage: TrustStage::Issuing.into(),
        waiting_for: vec![TrustBlocker { node: "a".to_owned(), reason: "it does not answer".to_owned() }],
        authorities: vec![AuthorityReport { key: "9f86d081".to_owned(), certificate: "PEM".to_owned() }],
        changed_by: full.then(|| "admin".to_owned()),
        changed_at: full.then(|| "2025-11-21T11:20:31.999Z".to_owned()),
        warnings: Vec::new(),
    }
}

fn voters(full: bool) -> VotersReport {
    VotersReport {
        mode: VoterMode::Auto.into(),
        count: full.then_some(3),
        preferred_regions: vec!["eu".to_owned()],
        promoted: vec!["a".to_owned()],
        demoted: vec!["b".to_owned()],
        voters: vec!["a".to_owned()],
        next: full.then(|| vec!["b".to_owned()]),
        plan: "no change is necessary".to_owned(),
        failures_tolerated: 1,
        next_failures_tolerated: full.then_some(1),
        critical_regions: vec!["eu".to_owned()],
    }
}

fn member_change(full: bool) -> MemberChange {
    MemberChange {
        dry_run: full,
        node: member(full),
        voters: voters(full),
        lost_blobs: 1,
        lost_images: vec!["a:t".to_owned()],
        all_lost_named: true,
        warnings: vec!["beware".to_owned()],
    }
}

#[test]
fn every_response_field_is_described() {
    let root = description();
    let change = |full: bool| SettingsChange {
        inherited: [("team".to_owned(), RepoSettings::default())].into(),
        ended_protections: vec![portolan_registry::protections::EndedProtection {
            prefix: "team".to_owned().try_into().unwrap(),
            setting: "never_outside".to_owned(),
            options: "--never-outside eu".to_owned(),
        }],
        prefix: "a".to_owned().try_into().unwrap(),
        before: settings(!full, false),
        settings: settings(full, true),
        warnings: vec!["beware".to_owned()],
    };
    for full in [true, false] {
        let answers = [
            ("Repos", marked(&repos(full, false), full)),
            ("Repos", marked(&repos(full, true), full)),
            ("SettingsChange", serde_json::to_value(change(full)).unwrap()),
            ("Image", marked(&image(full), full)),
            ("TagHistory", marked(&tag_history(full), full)),
            ("Rpo", serde_json::to_value(rpo(full)).unwrap()),
            ("Bandwidth", serde_json::to_value(bandwidth(full)).unwrap()),
            ("Leader", serde_json::to_value(leader(full)).unwrap()),
            ("Upgrade", serde_json::to_value(upgrade(full)).unwrap()),
            ("LeaderChange", json!({"before": "a", "leader": "b"})),
            (
                "Members",
                serde_json::to_value(MembersReport { nodes: vec![member(full)], voters: voters(full) }).unwrap(),
            ),
            ("MemberChange", serde_json::to_value(member_change(full)).unwrap()),
            ("Tokens", serde_json::to_value(TokensReport { tokens: vec![token(full)] }).unwrap()),
            (
                "NewToken",
                serde_json::to_value(CreatedToken {
                    join_token: "ptl1.8ckg".to_owned(),
                    join_options: String::new(),
                    token: token(full),
                })
                .unwrap(),
            ),
            ("Trust", serde_json::to_value(trust(full)).unwrap()),
        ];
        for (schema, answer) in answers {
            assert_eq!(differences_from(&root, schema, &answer), [""; 0], "{answer}");
        }
    }
    let mut answer = marked(&repos(true, false), true);
    answer["prefixes"][0]["settings"]["regions"] = json!({"everywhere": []});
    assert_eq!(differences_from(&root, "Repos", &answer).len(), 2, "one extra field and one missing one");
}

#[test]
fn request_schemas_match_the_request_types() {
    let root = description();
    let wanted = &root["components"]["schemas"]["SettingsWanted"];
    let defaults =
        serde_json::to_value(serde_json::from_value::<RepoSettings>(json!({"blob_checks": "regional"})).unwrap())
            .unwrap();
    let names = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>();
    assert_eq!(names(&wanted["properties"]), names(&defaults));
    assert!(serde_json::from_value::<RepoSettings>(wanted["example"].clone()).is_ok());
    assert!(serde_json::from_value::<RepoSettings>(json!({"region": "all"})).is_err());
    let wanted = &root["components"]["schemas"]["BandwidthWanted"];
    assert!(serde_json::from_value::<BandwidthSettings>(wanted["example"].clone()).is_ok());
    let wanted = &root["components"]["schemas"]["UpgradeWanted"];
    assert!(serde_json::from_value::<UpgradeRequest>(wanted["example"].clone()).is_ok());
    let wanted = &root["components"]["schemas"]["VotersWanted"];
    assert!(serde_json::from_value::<VoterSettings>(wanted["example"].clone()).is_ok());
    let wanted = &root["components"]["schemas"]["TokenWanted"];
    assert_eq!(names(&wanted["properties"]), names(&serde_json::to_value(TokenRequest::default()).unwrap()));
    assert!(serde_json::from_value::<TokenRequest>(wanted["example"].clone()).is_ok());
    let wanted = &root["components"]["schemas"]["LeaderWanted"];
    assert_eq!(names(&wanted["properties"]), names(&serde_json::to_value(LeaderChangeRequest::default()).unwrap()));
    assert!(serde_json::from_value::<LeaderChangeRequest>(wanted["example"].clone()).is_ok());
}

#[test]
fn every_field_of_the_cluster_report_is_described() {
    let root = description();
    for full in [true, false] {
        let answer = serde_json::to_value(report(full)).unwrap();
        assert_eq!(differences(&root, &answer), [""; 0], "{answer}");
    }
}

#[test]
fn missing_extra_and_mistyped_fields_are_detected() {
    let root = description();
    let mut answer = serde_json::to_value(report(true)).unwrap();
    answer["nodes"][0]["load"]["rumours"] = json!(1);
    answer["nodes"][0]["voter"] = json!("yes");
    answer.as_object_mut().unwrap().remove("epoch");
    let found = differences(&root, &answer);
    let expected = [
        "cluster.nodes[0].load.rumours is not described",
        "cluster.nodes[0].voter is \"yes\", described as \"boolean\"",
        "cluster.epoch is described but missing, or not required",
    ];
    assert_eq!(found, expected);
}

/// The names of all variants of an enum, from serde's error message.
fn names<T: DeserializeOwned>(_: &OpenEnum<T>) -> BTreeSet<String> {
    let message = serde_json::from_value::<T>(json!("?")).err().unwrap().to_string();
    let (_, expected) = message.split_once("expected").unwrap();
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn all_roles_and_states_are_described() {
    let (root, report) = (description(), report(true));
    let described = |field: &str| -> BTreeSet<String> {
        serde_json::from_value(root["components"]["schemas"]["Node"]["properties"][field]["enum"].clone()).unwrap()
    };
    assert_eq!(described("role"), names(&report.nodes[0].role));
    assert_eq!(described("state"), names(&report.nodes[0].state));
    let states: BTreeSet<String> =
        serde_json::from_value(root["components"]["schemas"]["Health"]["properties"]["state"]["enum"].clone()).unwrap();
    let known = [
        HealthState::Ok,
        HealthState::Suspect,
        HealthState::Gone,
        HealthState::NotReady,
        HealthState::Returning,
        HealthState::Ejected,
    ];
    let known = known.map(|state| serde_json::to_value(state).unwrap().as_str().unwrap().to_owned());
    assert_eq!(states, known.into());
}

#[test]
fn all_health_and_severity_values_are_described() {
    let root = description();
    let described = |schema: &str, field: &str| -> Vec<Value> {
        let field = &root["components"]["schemas"][schema]["properties"][field];
        field["enum"].as_array().unwrap().clone()
    };
    let health = [ClusterHealth::Ok, ClusterHealth::Warning, ClusterHealth::Critical];
    assert_eq!(json!(health), json!(described("Cluster", "health")));
    assert_eq!(
        json!([PushStatus::Ok, PushStatus::Waiting, PushStatus::Failing]),
        json!(described("Cluster", "pushes"))
    );
    assert_eq!(json!([PullStatus::Ok, PullStatus::Stale]), json!(described("Cluster", "pulls")));
    let severities = [Severity::Notice, Severity::Warning, Severity::Critical];
    assert_eq!(json!(severities), json!(described("Issue", "severity")));
}
