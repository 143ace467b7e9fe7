//! Policies in the documented forms, with the rules that people use most.

use super::{ImportedRules, import_rules};
use crate::lifecycle::rules::parse_rule;
use serde_json::{Value, json};

fn imported(policy: &Value) -> ImportedRules {
    let mut found = import_rules(&policy.to_string(), None).unwrap();
    if !found.rules.is_empty() {
        assert_eq!(found.rules.remove(0), "keep whole images");
    }
    for rule in &found.rules {
        assert!(parse_rule(rule).is_ok(), "{rule}");
    }
    found
}

/// Checks the rules, and the beginnings of what was skipped.
fn check(policy: &Value, rules: &[&str], skipped: &[&str]) {
    let found = imported(policy);
    assert_eq!(found.rules, rules, "{policy}");
    assert_eq!(found.skipped.len(), skipped.len(), "{found:?}");
    assert!(found.skipped.iter().zip(skipped).all(|(found, start)| found.starts_with(start)), "{found:?}");
}

pub(super) fn ecr_rule(priority: u32, tags: &Value, count: &str, number: u32) -> Value {
    let mut selection = json!({"countType": count, "countNumber": number});
    match tags {
        Value::String(status) => selection["tagStatus"] = json!(status),
        patterns => {
            selection["tagStatus"] = json!("tagged");
            selection["tagPatternList"] = patterns.clone();
        }
    }
    if count != "imageCountMoreThan" {
        selection["countUnit"] = json!("days");
    }
    json!({"rulePriority": priority, "description": "", "selection": selection, "action": {"type": "expire"}})
}

#[test]
fn ecr_policies_are_translated() {
    let rule = ecr_rule;
    let (any, untagged) = (json!("any"), json!("untagged"));
    check(
        &json!({"rules": [
            rule(9, &any, "sinceImagePushed", 30),
            rule(1, &json!(["prod*"]), "imageCountMoreThan", 50),
            rule(2, &json!(["pr-*"]), "sinceImagePulled", 14),
            rule(3, &untagged, "sinceImagePushed", 7),
        ]}),
        &[
            "keep prod* newest 50",
            "expire prod* older 1h",
            "expire pr-* unused 14d",
            "untagged 7d",
            "expire *,!prod*,!pr-* older 30d",
        ],
        &[],
    );
    check(&json!({"rules": [rule(1, &any, "sinceImagePushed", 30)]}), &["expire * older 30d", "untagged 30d"], &[]);
    check(
        &json!({"rules": [rule(1, &any, "imageCountMoreThan", 3)]}),
        &["keep * newest 3", "expire * older 1h"],
        &["rule 1: images without a tag are not counted"],
    );
    check(
        &json!({"rules": [
            rule(1, &json!(["alpha*", "beta*"]), "sinceImagePushed", 1),
            rule(2, &untagged, "imageCountMoreThan", 1),
            rule(3, &json!(["alpha*"]), "sinceImagePushed", 1),
            rule(4, &json!(["*-rc"]), "sinceImageTransitioned", 1),
            rule(5, &json!(["x*"]), "imageCountMoreThan", 100_000),
            rule(6, &json!(["*"]), "sinceImagePushed", 2),
        ]}),
        &[
            "keep alpha* always",
            "keep beta* always",
            "keep *-rc,!alpha*,!beta* always",
            "keep x*,!*-rc always",
            "expire *,!alpha*,!beta*,!*-rc,!x* older 2d",
        ],
        &[
            "rule 1 is skipped: it selects images that have tags of all",
            "rule 2 is skipped: images without a tag are not counted",
            "rule 3 is skipped: an earlier rule decides",
            "rule 4 is skipped: \"sinceImageTransitioned\" has no equivalent",
            "rule 5 is skipped: invalid retention",
        ],
    );
}

#[test]
fn an_ecr_rule_with_unknown_fields_is_skipped_and_still_protects_its_images() {
    let untagged = json!("untagged");
    let mut archived = ecr_rule(1, &untagged, "sinceImagePushed", 1);
    archived["selection"]["storageClass"] = json!("archive");
    let mut hours = ecr_rule(2, &json!(["pr-*"]), "sinceImagePushed", 1);
    hours["selection"]["countUnit"] = json!("hours");
    check(
        &json!({"rules": [
            archived,
            hours,
            ecr_rule(3, &untagged, "sinceImagePushed", 7),
            ecr_rule(4, &json!("any"), "sinceImagePushed", 30),
        ]}),
        &["keep pr-* always", "expire *,!pr-* older 30d"],
        &[
            "rule 1 is skipped: there is no equivalent for \"storageClass\"",
            "rule 2 is skipped: the unit \"hours\" has no equivalent",
            "rule 3 is skipped: an earlier rule decides",
        ],
    );
}

#[test]
fn an_ecr_policy_is_read_from_the_answer_of_the_command_line() {
    let selection =
        json!({"tagStatus": "tagged", "tagPrefixList": ["v"], "countType": "imageCountMoreThan", "countNumber": 10});
    let policy = json!({"rules": [{"rulePriority": 1, "selection": selection, "action": {"type": "expire"}}]});
    let answer = json!({"registryId": "0", "repositoryName": "app", "lifecyclePolicyText": policy.to_string()});
    let rules = ["keep v* newest 10", "expire v* older 1h"];
    check(&answer, &rules, &[]);
    // With `--query lifecyclePolicyText`.
    check(&json!(policy.to_string()), &rules, &[]);
    // As programs on Windows write it.
    let text = format!("\u{feff}{}", serde_json::to_string_pretty(&answer).unwrap().replace('\n', "\r\n"));
    assert_eq!(import_rules(&text, None).unwrap().rules[1..], rules);
}

pub(super) fn harbor_rule(template: &str, number: u64, decoration: &str, pattern: &str) -> Value {
    json!({
        "disabled": false,
        "action": "retain",
        "template": template,
        "params": if template == "always" { json!({}) } else { json!({template: number}) },
        "tag_selectors": [
            {"kind": "doublestar", "decoration": decoration, "pattern": pattern, "extras": "{\"untagged\":true}"}
        ],
        "scope_selectors": {"repository": [{"kind": "doublestar", "decoration": "repoMatches", "pattern": "**"}]}
    })
}

#[test]
fn harbor_policies_are_translated() {
    let rule = harbor_rule;
    let notes = ["Harbor deletes all tags", "images without a tag stay", "Harbor keeps immutable"];
    for (rules, expected) in [
        (vec![rule("latestPushedK", 10, "matches", "**")], &["keep * newest 10", "expire * older 1d"][..]),
        (
            vec![
                rule("always", 0, "matches", "{v*,release-*}"),
                rule("nDaysSinceLastPush", 7, "matches", "pr-*"),
                rule("nDaysSinceLastPull", 90, "matches", "main-?"),
            ],
            &[
                "keep v*,release-* always",
                "expire pr-* older 7d",
                "expire main-* unused 90d",
                "expire *,!pr-*,!main-* older 1d",
            ][..],
        ),
        // Excluding `latest` does not shorten its time.
        (vec![rule("nDaysSinceLastPush", 30, "excludes", "latest")], &["expire * older 30d"][..]),
        // One rule is sufficient to keep a tag, so the longest time counts.
        (
            vec![rule("nDaysSinceLastPush", 30, "matches", "**"), rule("nDaysSinceLastPull", 7, "matches", "v[0-9]*")],
            &["expire * unused 30d"][..],
        ),
    ] {
        check(&json!({"algorithm": "or", "rules": rules, "scope": {"level": "project", "ref": 1}}), expected, &notes);
    }
    let mut of_some = rule("latestPushedK", 10, "matches", "**");
    of_some["scope_selectors"]["repository"][0]["pattern"] = json!("web/**");
    check(&json!({"rules": [rule("always", 0, "matches", "v*"), of_some]}), &[], &["nothing is translated: a rule"]);
    let mut disabled = rule("latestPushedK", 10, "matches", "**");
    disabled["disabled"] = json!(true);
    check(&json!({"rules": [disabled.clone()]}), &[], &["rule 1 is skipped: it is disabled"]);
    check(
        &json!({"rules": [disabled, rule("latestPulledN", 5, "matches", "v*")]}),
        &["keep v* always", "expire * older 1d"],
        &["rule 1 is skipped", "rule 2 keeps all tags of v*, because latestPulledN", notes[0], notes[1], notes[2]],
    );
}

/// A wrong translation would delete what Harbor keeps.
#[test]
fn a_harbor_rule_without_an_exact_equivalent_keeps_all_its_tags() {
    let newest = || harbor_rule("latestPushedK", 5, "matches", "v*");
    let with = |field: &str, value: Value| {
        let mut rule = newest();
        rule[field] = value;
        rule
    };
    let by_label = json!({"kind": "label", "decoration": "withLabels", "pattern": "prod"});
    for (rule, tags, reason) in [
        (harbor_rule("latestPushedK", 5, "matches", "v?"), "v*", "a pattern here cannot"),
        (harbor_rule("latestPushedK", 5, "excludes", "pr-?"), "*", "a pattern here cannot"),
        (harbor_rule("latestPushedK", 0, "matches", "v*"), "v*", "latestPushedK 0 has no"),
        (with("params", json!({"latestPushedK": "50"})), "v*", "latestPushedK \"50\" has no"),
        (with("tag_selectors", json!([by_label])), "*", "a pattern here cannot"),
        (with("colour", json!("red")), "v*", "there is no equivalent for \"colour\""),
    ] {
        let found = imported(&json!({"rules": [rule]}));
        let keep = format!("keep {tags} always");
        assert_eq!(found.rules, [keep.as_str(), "expire * older 1d"], "{reason}");
        let start = format!("rule 1 keeps all tags of {tags}, because {reason}");
        assert!(found.skipped[0].starts_with(&start), "{found:?}");
    }
    let defaults = with("params", Value::Null);
    assert_eq!(imported(&json!({"rules": [defaults]})).rules[0], "keep v* newest 10");
}

#[test]
fn other_texts_are_refused_with_advice() {
    for text in ["", "expire pr-* older 14d", "{}", "{\"rules\": []}", "{\"rules\": [{\"selection\": 1}]}", "[1]"] {
        let error = import_rules(text, None).unwrap_err().to_string();
        assert!(error.starts_with("invalid retention policy: "), "{error}");
        assert!(error.contains("ECR lifecycle policy"), "{error}");
    }
    let rule = ecr_rule(1, &json!("untagged"), "sinceImagePushed", 7);
    let policy = serde_json::to_string_pretty(&json!({"rules": [rule]})).unwrap();
    for (before, after, reason) in [
        ("\"countNumber\": 7", "\"countNumber\": \"7\"", "invalid type: string \"7\", expected u64 at line "),
        ("  ]\n}", "  ],\n}", "trailing comma at line "),
    ] {
        assert!(policy.contains(before), "{policy}");
        let error = import_rules(&policy.replace(before, after), None).unwrap_err().to_string();
        assert!(error.starts_with(&format!("invalid retention policy: {reason}")), "{error}");
    }
}
