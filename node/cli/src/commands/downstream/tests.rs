//! The commands against a node with prepared responses.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{compare_all_pages, copy_warnings, follow_pass, parameters, render, residency_warnings, run, settings};
use crate::cli::{Cli, CliCommand, DownstreamAction, DownstreamArgs};
use crate::client::NodeClient;
use crate::commands::replacement::SettingReplacement;
use crate::fake_node::{error_body, serve};
use clap::Parser;
use portolan_api::endpoints::downstreams::LIST_DOWNSTREAMS;
use portolan_oci::Digest;
use portolan_registry::DownstreamsReport;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

fn parse(line: &str) -> Result<DownstreamAction, clap::Error> {
    match Cli::try_parse_from(format!("portolan downstream {line}").split(' '))?.command {
        CliCommand::Downstream(action) => Ok(action),
        other => panic!("not downstream: {other:?}"),
    }
}

fn lambda() -> DownstreamArgs {
    let Ok(DownstreamAction::Rm(args)) = parse("rm prod lambda") else { panic!("not downstream rm") };
    args
}

/// A report with one current downstream for each object, whose fields replace the usual ones.
fn body(downstreams: &[Value]) -> Value {
    let complete = |own: &Value| {
        let mut one = json!({
            "prefix": "prod", "name": "lambda", "revision": 3, "url": "https://ecr.example.org/prod",
            "has_credentials": false, "allow_hosts": [], "via": [], "only": [], "overwrite": false,
            "no_attachments": false, "ignore_never_outside": false, "state": "current", "failed": 0, "failures": [],
            "withdrawn": [], "selects_tags": true,
        });
        one.as_object_mut().unwrap().extend(own.as_object().unwrap().clone());
        one
    };
    json!({ "downstreams": Vec::from_iter(downstreams.iter().map(complete)) })
}

fn report(downstreams: &[Value]) -> DownstreamsReport {
    serde_json::from_value(body(downstreams)).unwrap()
}

/// Serves the responses about downstreams in their order, and then repeats the last one.
fn node(responses: Vec<(u16, String)>) -> String {
    let served = AtomicUsize::new(0);
    serve(move |request| {
        if !request.line.contains("/downstreams") {
            return (404, error_body("UNSUPPORTED", "unknown path"));
        }
        responses[served.fetch_add(1, Ordering::Relaxed).min(responses.len() - 1)].clone()
    })
}

fn listing(downstreams: &[Value]) -> (u16, String) {
    (200, body(downstreams).to_string())
}

fn no_leader() -> (u16, String) {
    (503, error_body("UNAVAILABLE", "no leader"))
}

#[test]
fn wrong_usage_is_refused_without_a_request() {
    for (line, is_valid) in [
        ("set / all --url https://a --overwrite --no-attachments --ignore-never-outside --dry-run", true),
        ("set prod a --merge", true),
        ("set prod a", true),
        ("set prod a --merge --replace", false),
        ("set prod a --merge --overwrite --no-overwrite", false),
        ("set prod a --url https://a --credentials-file login --credential-helper own", false),
        ("set prod a --url https://a --tags v[0-9]", false),
        ("ls prod --image prod/app:v1", false),
        ("sync prod", false),
        ("rm prod ../nodes", false),
    ] {
        assert_eq!(parse(line).is_ok(), is_valid, "{line}");
    }
}

#[test]
fn only_a_replacement_resets_the_omitted_options() {
    let own = json!({
        "ca": "PEM", "allow_hosts": ["a:443"], "via": ["eu"], "only": ["app"], "tags": "v*", "bytes_per_second": 5_000,
        "overwrite": true, "no_attachments": true, "ignore_never_outside": true,
    });
    let wanted = |options: &str| {
        let Ok(DownstreamAction::Set(args)) = parse(&format!("set prod lambda {options}")) else { panic!("{options}") };
        let old = report(std::slice::from_ref(&own)).downstreams.pop();
        json!(settings(&args, &SettingReplacement::new(&args.merging, old)).unwrap())
    };

    let merged = wanted("--dry-run");
    let replaced = wanted("--replace --url https://other");
    assert_eq!(wanted("--merge"), merged);
    for (key, value) in own.as_object().unwrap() {
        assert_eq!(merged[key], *value, "{key}");
        assert_ne!(replaced[key], *value, "{key}");
    }
    assert_eq!(merged["url"], "https://ecr.example.org/prod");

    for (option, key) in [
        ("--no-overwrite", "overwrite"),
        ("--attachments", "no_attachments"),
        ("--respect-never-outside", "ignore_never_outside"),
    ] {
        let mut expected = merged.clone();
        expected[key] = json!(false);
        assert_eq!(wanted(option), expected, "{option}");
    }
}

#[tokio::test]
async fn a_list_succeeds_only_if_the_requested_downstreams_exist_and_are_current() {
    let failing = || listing(&[json!({ "state": "failing", "error": "refused" })]);
    for (line, responses, is_ok) in [
        ("ls", vec![listing(&[])], true),
        ("ls prdo", vec![listing(&[])], false),
        ("ls --wait 0s", vec![listing(&[])], false),
        ("ls", vec![listing(&[json!({ "selects_tags": false })])], true),
        ("ls prod", vec![listing(&[json!({ "selects_tags": false })])], false),
        ("ls", vec![failing()], false),
        ("ls", vec![no_leader(), listing(&[json!({})])], false),
        ("ls prod --wait 1m", vec![failing(), no_leader(), listing(&[json!({})])], true),
    ] {
        let command = parse(&format!("{line} --server http://{}", node(responses))).unwrap();
        assert_eq!(run(&command).await.is_ok(), is_ok, "{line}");
    }
}

#[tokio::test]
async fn a_sync_waits_through_an_old_error_and_an_election() {
    let pass = json!({ "done": 1, "total": 2 });
    let responses = vec![
        listing(&[json!({ "pass": pass, "error": "refused" })]),
        no_leader(),
        listing(&[json!({ "name": "other" }), json!({ "pass": pass })]),
        listing(&[json!({ "failed": 7 })]),
    ];
    let client = NodeClient::new(&node(responses)).unwrap();

    let started = client.call(&LIST_DOWNSTREAMS, &parameters(&lambda())[..1]).await.unwrap();
    let ended = follow_pass(&client, &lambda(), started).await.unwrap();
    assert_eq!(ended.data.downstreams[0].failed, 7);
}

#[tokio::test]
async fn a_comparison_adds_up_its_pages() {
    let address = serve(|request| {
        let missing = |image: &str| json!([{ "image": image, "error": "absent" }]);
        let page = if request.line.contains("after=b") {
            json!({ "compared": 1, "missing": missing("prod/c:v1"), "quarantined": 1 })
        } else {
            json!({ "compared": 2, "missing": missing("prod/a:v1"), "quarantined": 1, "untagged": 4, "next": "b" })
        };
        (200, page.to_string())
    });

    let whole = compare_all_pages(&NodeClient::new(&address).unwrap(), &lambda()).await.unwrap();
    let expected = [
        "missing: prod/a:v1: absent",
        "missing: prod/c:v1: absent",
        "not sent: 2 quarantined tags",
        "not sent: 4 images without a tag",
        "compared 3 tags; 2 missing",
    ];
    assert_eq!(render::comparison(&whole), expected);
}

#[test]
fn the_list_names_each_problem_and_counts_only_downstreams_that_select_the_image() {
    let failures = json!([{ "image": "prod/app:v1", "error": "conflict" }]);
    let mut listed = report(&[
        json!({ "state": "paused", "has_image": false, "failed": 3, "failures": failures, "withdrawn": ["prod/a@x"] }),
        json!({ "name": "customer", "has_image": true, "tags": "v*", "overwrite": true }),
        json!({ "name": "other" }),
    ]);
    listed.digest = Some(Digest::sha256_of(b"image"));

    let lines = render::list(&listed);
    assert!(lines[0].contains("not selected") && lines[0].lines().last().unwrap().contains("lambda"), "{lines:?}");
    let expected = [
        "customer of prod: tags v*; overwrites tags",
        "lambda of prod: paused after a restore or a recovery; `portolan downstream sync prod lambda` resumes it",
        "lambda of prod: failed: prod/app:v1: conflict",
        "lambda of prod: failed: 2 further tags",
        "lambda of prod: quarantined or purged, but still there: prod/a@x",
        "downstreams with the image: 1 of 2",
    ];
    assert_eq!(lines[2..], expected);
    assert!(render::waiting(&listed).contains("1 of 2; lambda of prod: paused"));
}

#[tokio::test]
async fn a_purge_names_the_downstreams_of_its_repository_or_says_that_they_are_unknown() {
    let both = || listing(&[json!({}), json!({ "prefix": "prod/app/debug", "name": "lab" })]);
    for (response, repositories, expected) in [
        (both(), &["prod/app"][..], &["lambda of prod (https://ecr.example.org/prod)"][..]),
        (both(), &[], &["lambda of prod", "lab of prod/app/debug"]),
        ((404, error_body("UNSUPPORTED", "unknown path")), &[], &[]),
        (no_leader(), &[], &["no leader"]),
    ] {
        let client = NodeClient::new(&node(vec![response])).unwrap();
        let listed = client.call(&LIST_DOWNSTREAMS, &[]).await.map(|listed| listed.data);

        let warnings = copy_warnings(listed, repositories, "purge");
        assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
        assert!(warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)), "{warnings:?}");
    }
}

#[tokio::test]
async fn a_restriction_to_regions_names_the_downstreams_or_says_that_they_are_unknown() {
    let both = listing(&[json!({}), json!({ "name": "lab", "ignore_never_outside": true })]);
    for (response, expected) in [
        (both, &["delete their copies there", "keeps sending"][..]),
        ((404, error_body("UNSUPPORTED", "unknown path")), &[]),
        (no_leader(), &["no leader"]),
    ] {
        let client = NodeClient::new(&node(vec![response])).unwrap();
        let listed = client.call(&LIST_DOWNSTREAMS, &[]).await.map(|listed| listed.data);

        let warnings = residency_warnings(listed);
        assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
        assert!(warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)), "{warnings:?}");
    }
}
