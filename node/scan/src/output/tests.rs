//! Tests of the output of Trivy, and of the rows that are made from it.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{MatchOutput, SbomOutput};
use crate::rows::{Package, RowText};
use portolan_meta::scan::FindingSeverity;
use serde_json::{Value, json};

fn stored(row: &RowText) -> RowText {
    RowText::inflate(&row.deflate("the row").unwrap()).unwrap()
}

fn matched(findings: &[Value]) -> MatchOutput {
    let report = json!({"SchemaVersion": 2, "Results": [{"Vulnerabilities": findings}, {"Vulnerabilities": null}]});
    MatchOutput::parse(report.to_string().as_bytes()).unwrap()
}

#[test]
fn packages_have_the_names_of_their_findings_and_stay_one_line() {
    let source = |name: &str| json!([{"name": "aquasecurity:trivy:SrcName", "value": name}]);
    let components = json!([
        {"type": "operating-system", "name": "debian", "version": "12.5"},
        {"type": "application", "name": "usr/bin/app"},
        {"type": "library", "name": "libtls3", "version": "1:3", "properties": source("tls")},
        {"type": "library", "name": "zip", "version": "1", "properties": source("zip")},
        {"type": "library", "name": "zip", "version": "1"},
        {"type": "library", "group": "org.example", "name": "log", "version": "2", "purl": "pkg:maven/org.example/log@2"},
        {"type": "library", "group": "@demo", "name": "a\tb\nc\u{1b}", "purl": "pkg:npm/x"},
    ]);
    let output = SbomOutput::parse(json!({"bomFormat": "CycloneDX", "components": components}).to_string().as_bytes());
    let SbomOutput { os, packages, .. } = output.unwrap();
    let expected =
        [("@demo/a b c ", "", ""), ("libtls3", "1:3", "tls"), ("org.example:log", "2", ""), ("zip", "1", "")];
    let expected = expected.map(|(name, version, source)| Package { name, version, source });
    assert_eq!(
        (os.as_deref(), stored(&packages).packages().collect::<Vec<_>>()),
        (Some("debian 12.5"), expected.into())
    );
    assert_eq!(packages.lines_with("l").packages().collect::<Vec<_>>(), expected[1..3]);
    assert_eq!(packages.lines_with(""), packages);
}

#[test]
fn equal_findings_give_the_same_row_in_any_order() {
    let findings = [
        json!({"VulnerabilityID": "CVE-2", "PkgName": "a", "Severity": "HIGH", "PublishedDate": "1970-01-03T01:00:00+02:00"}),
        json!({"VulnerabilityID": "CVE-1", "PkgName": "a", "Severity": "new", "Title": "é".repeat(150), "FixedVersion": "2"}),
    ];
    let output = matched(&findings);
    assert_eq!(matched(&[&findings[1], &findings[0], &findings[1]].map(Value::clone)).findings, output.findings);
    assert_eq!((output.counts, output.titles["CVE-1"].len()), ([0, 1, 0, 0, 1], 200));
    let row = stored(&output.findings);
    let read: Vec<_> = row.findings().map(|one| (one.id, one.severity, one.fixed_version, one.published_day)).collect();
    assert_eq!(read, [("CVE-1", FindingSeverity::Unknown, "2", None), ("CVE-2", FindingSeverity::High, "", Some(1))]);
    assert_eq!(row.lines_with("cve-2").findings().count(), 1);
}

#[test]
fn anything_else_is_no_empty_result() {
    for text in
        ["", "{}", "[]", "null", r#"{"SchemaVersion":3,"bomFormat":"SPDX"}"#, r#"{"SchemaVersion":2,"Results":1}"#]
    {
        assert!(MatchOutput::parse(text.as_bytes()).is_err() && SbomOutput::parse(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn an_empty_result_means_nothing_for_a_system_that_trivy_only_lists() {
    for (family, release, is_unsupported) in
        [("redhat", "10.1", true), ("coreos", "42", true), ("redhat", "9.6", false)]
    {
        let system = json!({"OS": {"Family": family, "Name": release}});
        let report = json!({"SchemaVersion": 2, "Metadata": system, "Results": [{"Class": "os-pkgs"}]}).to_string();
        let unchecked =
            MatchOutput::parse(report.as_bytes()).unwrap().unchecked(&crate::AdvisorySources::default(), true);
        assert_eq!(unchecked.unwrap().to_string().contains("does not check"), is_unsupported, "{family} {release}");
    }
}
