//! The reader, the checks and the order of writes, without a cluster.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::changes::PlannedChanges;
use super::checks::PlanChecks;
use super::entry::{SettingEntries, SettingKind};
use super::export::render;
use super::file::SettingsDocument;
use super::live::LiveSettings;
use super::plan::{SettingsPlan, upwards};
use super::steps::writes;
use super::values::{SecretReading, ValueReader};
use crate::client::NodeClient;
use crate::fake_node::{error_body, serve};
use portolan_registry::RepoPrefix;
use serde_json::{Value, json};
use std::path::Path;

const SAMPLE: &str = r#"access.mode = "enforce"
providers.id.oidc = "https://id.example.org"
robots.ci.identity = ["id:ref=main,repo=1"]
groups.ops.members = ["alice"]
[prefixes.""]
roles.admin = ["ci", "ops"]
[prefixes."a.b/c"]
quota = "2TB"
retention = ["expire pr-* older 14d"]
roles.writer = [{ name = "ci", ends_at = "2999-06-30T18:00:00Z" }]
gate.deny_severity = ["critical", "high=30d"]
upstream = { url = "https://docker.io", credentials = { stored = true }, import.from = ["alpine"] }
"#;

fn parse(text: &str) -> SettingsDocument {
    SettingsDocument::parse(text, ValueReader { folder: Path::new("/nonexistent"), secrets: SecretReading::Read })
}

fn file(text: &str) -> SettingsDocument {
    parse(&format!("version = 1\n{text}"))
}

fn cluster(text: &str) -> LiveSettings {
    let file = file(text);
    file.problems.check(Path::new("cluster")).unwrap();
    LiveSettings { entries: file.entries, users: [("alice".to_owned(), Vec::new())].into(), ..LiveSettings::default() }
}

fn problems(before: &str, after: &str) -> String {
    let (live, mut file) = (cluster(before), file(after));
    let (plan, caller) = (SettingsPlan::new(&file, &live, true), Some("alice".to_owned()));
    PlanChecks { plan: &plan, live: &live, regions: ["eu-west".to_owned()].into(), caller }.run(&mut file.problems);
    file.problems.check(Path::new("file")).err().map(|error| error.message()).unwrap_or_default()
}

fn changes(before: &str, after: &str) -> String {
    assert_eq!(problems(after, after), "");
    PlannedChanges::of(&SettingsPlan::new(&file(after), &cluster(before), false)).lines(false)
}

#[test]
fn a_site_ignores_never_outside_until_its_file_says_otherwise() {
    let site = "[prefixes.prod.upstream]\nurl = 'https://hub.example.org/prod'\nfollow = true\n";
    let stored = format!("{site}ignore_never_outside = true");

    assert_eq!(changes(&stored, site), changes(site, site));
    assert!(changes(&stored, &format!("{site}ignore_never_outside = false")).contains("ignore_never_outside"));
}

#[test]
fn other_spellings_and_defaults_are_no_change() {
    for (usual, other) in [
        ("\n", "\r\n"),
        ("2TB", "2000 GB"),
        ("14d", "336h"),
        ("ref=main,repo=1", "repo=1,ref=main"),
        (r#""2999-06-30T18:00:00Z""#, "2999-06-30T20:00:00+02:00"),
        (r#"["critical", "high=30d"]"#, r#"["high=720h", "critical=0s"]"#),
        (r#"docker.io""#, r#"registry-1.docker.io/v2/", check = "300s""#),
        (r#"prefixes."""#, r#"prefixes."/""#),
        (r#""ops"]"#, r#""ops", { name = "alice", ends_at = "2020-01-01T00:00:00Z" }]"#),
    ] {
        assert!(SAMPLE.contains(usual));
        assert_eq!(changes(SAMPLE, &SAMPLE.replace(usual, other)), "", "{other}");
    }
    assert_eq!(changes(SAMPLE, &SAMPLE.replace("2TB", "2TiB")), "~ prefixes.\"a.b/c\".quota: 2TB -> 2TiB\n");
}

#[test]
fn all_mistakes_are_reported_with_their_lines_and_without_secrets() {
    let lines = [
        ("prefixes.a.qouta = '1GB'", "did you mean \"quota\""),
        ("prefixes.a.restore = '3 apples'", "restore"),
        ("prefixes.a.copies = '2'", "number"),
        ("prefixes.a.regions = ['eu-wets']", "did you mean \"eu-west\""),
        ("prefixes.a.ack_regions = 2", "also give ack_copies"),
        ("prefixes.a.roles.reader = ['alise']", "did you mean \"alice\""),
        ("prefixes.a.roles.auditor = ['alice']", "only on"),
        ("prefixes.a.gate.signed_by = ['nobody']", "unknown signer"),
        ("prefixes.b.gate.min_age = '3d'", "also give caches"),
        ("prefixes.c.gate = { caches = 'tags', min_age = '3d' }", "expected moves or all"),
        ("prefixes.d.gate = { caches = 'all', min_age = '3d', tags = 'v*' }", "a pull by digest has no tag"),
        ("prefixes.e.gate.caches = 'all'", "deny_severity or min_age"),
        ("prefixes.a.upstream.url = 'https://me:s3cret@example.org'", "without a login"),
        ("prefixes.a.upstream.credentials = 'me:s3cret'", "must not be in the file"),
        ("prefixes.a.webhooks.w.url = { stored = true }", "no stored value"),
        ("prefixes.a.webhooks.w.secret = { env = 'NO_SUCH_VARIABLE' }", "missing or empty"),
        ("prefixes.a.webhooks.w.headers = s3cret", "invalid TOML"),
        ("prefixes.f.downstreams.d.tags = 'v*'", "give url"),
        ("prefixes.f.downstreams.'../d'.url = 'https://example.org'", "name"),
        ("prefixes.f.downstreams.e = { url = 'https://example.org', credentials = 'me:s3cret' }", "not be in the file"),
        ("prefixes.'a/b'.downstreams.d.url = 'https://example.org'", "image promote"),
        ("robots.ci.home = 'b'", "cannot change"),
        ("access.mode = 'enforce'", "no admin"),
    ];
    let text = problems("robots.ci.home = 'a'", &lines.map(|(line, _)| line).join("\n"));
    for (number, (_, expected)) in (2..).zip(lines) {
        assert!(
            text.lines().any(|line| line.contains(&format!("line {number}: ")) && line.contains(expected)),
            "{expected}: {text}"
        );
    }
    assert!(!text.contains("s3cret"), "{text}");
    assert!(parse("").problems.check(Path::new("empty")).is_err());
}

#[test]
fn a_file_neither_locks_its_caller_out_nor_passes_a_limit() {
    assert!(problems(SAMPLE, &SAMPLE.replace(r#"["alice"]"#, "[]")).contains("alice would lose"));
    assert!(problems(SAMPLE, &SAMPLE.replace(r#"["ci", "#, "[")).contains("no admin"));
    let many = |count: usize| (0..count).map(|number| format!("prefixes.p{number}.copies = 1\n")).collect::<String>();
    assert_eq!(problems("", &many(4_096)), "");
    assert!(problems("", &many(4_097)).contains("limit of 4096"));
}

#[test]
fn unmanaged_entries_are_no_drift_and_a_nearer_signer_is_a_change() {
    let before = "robots.own.home = 'sandbox/a'\nprefixes.'sandbox/a'.copies = 1\nprefixes.sandboxes.copies = 1";
    assert_eq!(changes(before, "unmanaged = ['sandbox']"), "- prefixes.sandboxes.copies: 1 (stays without --prune)\n");
    let signer =
        |prefix: &str| format!("prefixes.'{prefix}'.signers.ci = {{ issuer = 'https://id', identity = 'ci' }}\n");
    let [bound, named] = [":ci", "ci"].map(|name| format!("{}prefixes.a.gate.signed_by = ['{name}']\n", signer("")));
    assert_eq!(changes(&bound, &named), "");
    assert!(changes(&bound, &(named + &signer("a"))).contains("signed_by: :ci -> ci"));
}

#[test]
fn pruning_spares_what_an_unmanaged_prefix_needs() {
    let before = "robots.ci = {}\nprefixes.''.signers.key = { issuer = 'https://id', identity = 'ci' }\n\
                  prefixes.own = { roles.writer = ['ci'], gate.signed_by = [':key'] }";
    let text = problems(before, "unmanaged = ['own']");
    assert!(text.contains("remove robots.ci") && text.contains("signers.key, which"), "{text}");
    assert_eq!(problems(before, ""), "");
}

#[test]
fn a_role_follows_the_restrictions_and_ends_with_a_past_date() {
    let kinds =
        Vec::from_iter(writes(&SettingsPlan::new(&file(SAMPLE), &cluster(""), false)).iter().map(|one| one.name.kind));
    assert!(
        kinds.iter().take_while(|kind| !matches!(kind, SettingKind::Role(_))).any(|kind| *kind == SettingKind::Gate)
    );
    let plan = SettingsPlan::new(&file(&SAMPLE.replace("2999", "2001")), &cluster(SAMPLE), false);
    assert_eq!(Vec::from_iter(plan.removed().map(|(name, _)| name.name.as_str())), ["ci"]);
}

#[test]
fn no_write_lets_a_downstream_send_what_neither_the_cluster_nor_the_file_permits() {
    let restricted = "prefixes.'a/b'.never_outside = ['eu-west']\n";
    let wide = "prefixes.a.downstreams.d.url = 'https://example.org'\n";
    let narrow = format!("{wide}prefixes.a.downstreams.d.only = ['c']\n");
    let both = format!("{restricted}{wide}");

    for (before, after, expected) in [
        ("", both.as_str(), [SettingKind::Prefix, SettingKind::Downstream]),
        (&narrow, &both, [SettingKind::Prefix, SettingKind::Downstream]),
        (&both, &narrow, [SettingKind::Downstream, SettingKind::Prefix]),
        (&both, "", [SettingKind::Downstream, SettingKind::Prefix]),
    ] {
        let mut kinds = Vec::from_iter(
            writes(&SettingsPlan::new(&file(after), &cluster(before), true)).iter().map(|write| write.name.kind),
        );
        kinds.dedup();
        assert_eq!(kinds, expected, "{before} -> {after}");
    }
}

#[tokio::test]
async fn a_node_without_the_endpoint_has_no_downstreams_and_accepts_none() {
    let client = NodeClient::new(&serve(|_| (404, error_body("UNSUPPORTED", "unknown path")))).unwrap();
    let mut live = cluster("");
    live.read_downstreams(&client).await.unwrap();

    let mut file = file("prefixes.a.downstreams.d.url = 'https://example.org'");
    let plan = SettingsPlan::new(&file, &live, false);
    PlanChecks { plan: &plan, live: &live, regions: [].into(), caller: None }.run(&mut file.problems);
    assert!(file.problems.check(Path::new("file")).unwrap_err().message().contains("upgrade the cluster"));
}

#[test]
fn a_new_gate_gets_the_defaults_and_a_stored_one_keeps_none() {
    let cache = "prefixes.hub.upstream.url = 'https://docker.io'\n";
    let gate = "prefixes.'hub/a'.gate.deny_severity = ['high']\n";
    let both = format!("{cache}{gate}");
    let strict = format!("{both}prefixes.'hub/a'.gate.caches = 'all'\nprefixes.'hub/a'.gate.max_database_age = '7d'");
    let unchecked = strict.replace("'all'", "'none'").replace("'7d'", "'none'");
    let name = SettingKind::Gate.at(&RepoPrefix::parse("hub/a").unwrap(), "");

    for (before, after, expected) in [
        ("", gate, [None, Some("30d")]),
        ("", &both, [Some("moves"), Some("30d")]),
        (&strict, &both, [Some("moves"), Some("30d")]),
        (gate, &both, [Some("moves"), None]),
        (&both, &both, [None, None]),
        (&strict, &unchecked, [None, None]),
    ] {
        let plan = SettingsPlan::new(&file(after), &cluster(before), false);
        let found = ["caches", "max_database_age"].map(|key| plan.wanted[&name].text(key));
        assert_eq!(found, expected.map(|value| value.map(str::to_owned)), "{before} -> {after}");
    }

    let exported = super::gate_defaults::spelled_out(cluster(&both).entries, &cluster(&both));
    assert_eq!(exported[&name].values, file(&unchecked).entries[&name].values);
}

#[test]
fn a_file_makes_a_cache_with_a_login_public_only_with_a_selection() {
    let cache = "[prefixes.hub]\nupstream.url = 'https://docker.io'\nupstream.credential_helper = 'ecr'\n";
    let public = format!("{cache}roles.reader = ['anyone']\n");

    for before in ["", cache] {
        assert!(problems(before, &public).contains("every image of the login"), "{before}");
        assert_eq!(problems(before, &format!("{public}upstream.only = ['library/*']")), "");
    }
    assert_eq!(problems(&public, &public), "", "a stored combination stays");
}

#[test]
fn a_gate_above_a_new_cache_checks_it_unless_the_file_says_none() {
    let gate = "prefixes.hub.gate.deny_severity = ['high']\n";
    let cache = |name: &str| format!("prefixes.'hub/{name}'.upstream.url = 'https://docker.io'\n");
    let one = format!("{gate}{}", cache("a"));
    let two = format!("{one}{}", cache("b"));
    let unchecked = format!("{two}prefixes.hub.gate.caches = 'none'");
    let hub = SettingKind::Gate.at(&RepoPrefix::parse("hub").unwrap(), "");

    for (before, after, expected) in
        [("", &one, Some("moves")), (&one, &one, None), (&one, &two, Some("moves")), (&one, &unchecked, None)]
    {
        let plan = SettingsPlan::new(&file(after), &cluster(before), false);
        assert_eq!(plan.wanted[&hub].text("caches").as_deref(), expected, "{before} -> {after}");
    }

    let added = SettingKind::Upstream.at(&RepoPrefix::parse("hub/a").unwrap(), "");
    for (after, expected) in [(&one, true), (&cache("a"), false)] {
        let plan = SettingsPlan::new(&file(after), &cluster(gate), false);
        assert_eq!(super::gate_defaults::decides_gates(&added, &plan.wanted, &plan.target), expected, "{after}");
    }
}

#[test]
fn only_the_weaker_direction_of_a_change_has_a_warning() {
    let warnings = |before: &str, after: &str| {
        // A cluster stores `none` as an absent key.
        let live = cluster(&before.replace("gate.caches = 'none'", ""));
        let plan = SettingsPlan::new(&file(after), &live, false);
        PlannedChanges::of(&plan).warnings(&plan, &live).len()
    };
    let aged = |line: &str| format!("{SAMPLE}gate.caches = 'moves'\n{line}");
    for (strict, weak) in [
        (SAMPLE.to_owned(), format!("{SAMPLE}gate.rehearse = true")),
        (SAMPLE.to_owned(), format!("{SAMPLE}gate.tags = 'v*'")),
        (SAMPLE.to_owned(), SAMPLE.replace(r#", "high=30d""#, "")),
        (format!("{SAMPLE}gate.caches = 'moves'"), format!("{SAMPLE}gate.caches = 'none'")),
        (format!("{SAMPLE}gate.caches = 'all'"), format!("{SAMPLE}gate.caches = 'moves'")),
        (aged("gate.min_age = '3d'"), aged("")),
        (aged("gate.min_age = '3d'"), aged("gate.min_age = '71h'")),
        (SAMPLE.to_owned(), SAMPLE.replace("quota", "#")),
        (format!("robots.ci.disabled = true\n{SAMPLE}"), SAMPLE.to_owned()),
    ] {
        assert_eq!([warnings(&strict, &weak), warnings(&weak, &strict)], [1, 0], "{weak}");
    }
}

/// For each pair of settings of three nested prefixes.
#[test]
fn after_each_write_a_repository_has_its_old_or_its_new_rules_with_their_window() {
    const PREFIXES: [&str; 3] = ["", "a", "a/b"];
    let settings = |choice: usize, days: usize| {
        let keys = PREFIXES.iter().zip(days..).flat_map(|(prefix, days)| {
            [
                format!("prefixes.'{prefix}'.retention = ['untagged {days}d']\n"),
                format!("prefixes.'{prefix}'.restore = '{days}d'\n"),
            ]
        });
        keys.enumerate().filter(|(bit, _)| choice >> bit & 1 == 1).map(|(_, line)| line).collect::<String>()
    };
    let effective = |entries: &SettingEntries, prefix: &str| {
        [("retention", json!([])), ("restore", json!("7d"))].map(|(key, default)| {
            let own = |prefix: RepoPrefix| entries.get(&SettingKind::Prefix.at(&prefix, ""))?.values.get(key).cloned();
            upwards(&RepoPrefix::parse(prefix).unwrap()).find_map(own).unwrap_or(default)
        })
    };
    let files: Vec<_> = (0..128).map(|choice| file(&settings(choice, 10 + choice / 64))).collect();
    for live in (0..64).map(|choice| cluster(&settings(choice, 10))) {
        for file in &files {
            let mut entries = live.entries.clone();
            for write in writes(&SettingsPlan::new(file, &live, true)) {
                entries.insert(write.name, write.after.unwrap());
                for prefix in PREFIXES {
                    let [now, old, new] =
                        [&entries, &live.entries, &file.entries].map(|entries| effective(entries, prefix));
                    assert!(now == old || now == new, "{prefix}: {now:?} between {old:?} and {new:?}");
                }
            }
            entries.retain(|_, entry| !entry.values.is_empty());
            assert_eq!(render("c", &entries, &file.unmanaged), render("c", &file.entries, &file.unmanaged));
        }
    }
}

#[test]
fn each_damaged_file_is_refused_or_exported_and_read_alike() {
    for at in 0..SAMPLE.len() {
        for inserted in ["", "\"", "\\\\", "\n", "ü", "[", "{", "'", "0"] {
            let read = file(&[&SAMPLE[..at], inserted, &SAMPLE[at + 1..]].concat());
            if read.problems.check(Path::new("")).is_ok() {
                let text = render("c", &read.entries, &read.unmanaged);
                assert_eq!(render("c", &parse(&text).entries, &read.unmanaged), text);
            }
        }
    }
}

#[test]
fn each_field_of_a_request_has_a_key() {
    let api: Value = serde_json::from_str(include_str!("../../../../api/openapi.json")).unwrap();
    for (schema, kind) in [
        ("AccessWanted", SettingKind::Access),
        ("OidcSettings", SettingKind::Provider),
        ("LdapSettings", SettingKind::Provider),
        ("SignerWanted", SettingKind::Signer),
        ("UpstreamWanted", SettingKind::Upstream),
        ("DownstreamWanted", SettingKind::Downstream),
        ("UpstreamImportWanted", SettingKind::Import),
        ("Settings", SettingKind::Prefix),
        ("LifecycleFrom", SettingKind::Prefix),
        ("GateWanted", SettingKind::Gate),
        ("SeveritySettings", SettingKind::Gate),
        ("WebhookWanted", SettingKind::Webhook),
    ] {
        for field in api["components"]["schemas"][schema]["properties"].as_object().unwrap().keys() {
            let name = match field.as_str() {
                "migrate" | "accept_older" => continue,
                "issuer" | "url" if kind == SettingKind::Provider => continue,
                "required_claims" => "require",
                "partition" => "without_leader",
                "bytes_per_second" => "rate",
                "ack" => "ack_regions",
                "requirements" => "signed_by",
                "severity" | "deny" => "deny_severity",
                other => other.trim_end_matches("_ms").trim_end_matches("_bytes"),
            };
            let has_key = kind.keys().iter().any(|key| key.name.trim_end_matches('s') == name.trim_end_matches('s'));
            assert!(has_key, "{schema}.{field} needs a key in the settings file");
        }
    }
}

/// A cluster in which the team `shop` has added one entry of each kind.
const TEAM: &str = r#"groups.leads.members = ["alice"]
groups.guests.members = ["alice"]
robots.shop-ci.home = "shop"
[prefixes.shop]
quota = "500GB"
never_outside = ["eu-west"]
retention = ["untagged 7d"]
roles.maintainer = ["leads"]
roles.writer = ["shop-ci"]
roles.reader = ["guests"]
[prefixes."shop/base"]
retention = []
roles.maintainer = ["alice"]
gate.deny_severity = ["critical"]
upstream = { url = "https://docker.io", import.from = ["alpine"] }
webhooks.ci = { url = { stored = true }, secret = { stored = true } }
"#;

const DELEGATING: &str = r#"delegated = ["shop"]
groups.leads.members = ["alice"]
groups.guests.members = ["alice"]
[prefixes.shop]
quota = "500GB"
roles.maintainer = ["leads"]
"#;

fn pruned(before: &str, after: &str) -> String {
    let plan = SettingsPlan::new(&file(after), &cluster(before), true);
    let lines = PlannedChanges::of(&plan).lines(false);
    assert_eq!(writes(&plan).is_empty(), lines.is_empty(), "{lines}");
    lines
}

#[test]
fn below_a_delegated_prefix_the_file_manages_only_what_it_names() {
    assert_eq!(pruned(TEAM, DELEGATING), "");

    for (old, new, expected) in [
        ("500GB", "1TB", "~ prefixes.shop.quota: 500GB -> 1TB\n"),
        ("quota = \"500GB\"\n", "", ""),
        ("[\"leads\"]", "[]", "- prefixes.shop.roles.maintainer: leads\n"),
        ("quota", "roles.writer = []\nquota", "- prefixes.shop.roles.writer: shop-ci\n"),
        ("quota", "retention = []\nquota", "~ prefixes.shop.retention: untagged 7d -> []\n"),
        (
            "quota",
            "regions = \"all\"\nquota",
            "~ prefixes.shop.regions: (none) -> all\n~ prefixes.shop.never_outside: eu-west -> (none)\n",
        ),
        (
            "[prefixes.shop]",
            "[prefixes.\"shop/base\"]\nupstream.url = \"https://docker.io\"\n[prefixes.shop]",
            "- prefixes.\"shop/base\".upstream.import.from: alpine\n",
        ),
    ] {
        assert_eq!(pruned(TEAM, &DELEGATING.replacen(old, new, 1)), expected, "{new}");
    }
}

#[test]
fn a_delegation_hides_no_downstream() {
    let before = format!("{TEAM}downstreams.copy.url = 'https://example.org'");
    let removal = "- prefixes.\"shop/base\".downstreams.copy.url: https://example.org (its images stay there)\n";
    assert_eq!(pruned(&before, DELEGATING), removal);
    assert_eq!(pruned(&before, &format!("unmanaged = ['shop']\n{DELEGATING}")), "");
}

#[test]
fn a_delegation_covers_whole_components_and_yields_to_unmanaged() {
    let neighbor = format!("{TEAM}[prefixes.shops]\nquota = \"1TB\"");
    assert_eq!(pruned(&neighbor, DELEGATING), "- prefixes.shops.quota: 1TB\n");

    let unmanaged = format!("unmanaged = [\"shop\"]\n{}", DELEGATING.replace("500GB", "1TB"));
    assert_eq!(pruned(TEAM, &unmanaged), "");
}

#[test]
fn pruning_spares_a_group_to_which_a_team_has_granted_a_role() {
    let refusal = problems(TEAM, &DELEGATING.replace("groups.guests.members = [\"alice\"]\n", ""));
    assert!(refusal.contains("would remove groups.guests, which prefixes.shop.roles.reader needs"), "{refusal}");
    assert!(refusal.contains("or run `portolan role revoke shop guests reader`"), "{refusal}");
}

#[test]
fn an_override_that_weakens_a_key_of_the_file_is_a_difference() {
    let limits = "quota = '5GB'\nnever_outside = ['eu-west']\nimmutable = 'v*'\nack_regions = 2\nack_copies = 1\n\
                  retention = ['expire * older 90d', 'keep v* always']\n";
    let stated = format!("delegated = ['shop']\n[prefixes.shop]\n{limits}");

    for (own, overriding) in [
        ("regions = 'all'", &["regions: all"][..]),
        ("immutable = '!*'", &["immutable: !*"]),
        ("ack_regions = 1\nack_copies = 2", &["ack_copies: 2", "ack_regions: 1"]),
        ("retention = ['expire * older 1d']", &["retention: expire * older 1d"]),
        ("quota = '9TB'", &["quota: 9TB"]),
        ("immutable = 'v*,stable'\nnever_outside = ['eu-west']\nack_regions = 2\nack_copies = 2", &[]),
        ("restore = '1d'\nquota = '1GB'\nretention = ['untagged 1d', 'expire pr-* older 1d']", &[]),
    ] {
        let live = format!("[prefixes.shop]\n{limits}[prefixes.'shop/app']\ncopies = 3\n{own}");
        let lines = |note: &str| -> String {
            overriding.iter().map(|text| format!("- prefixes.\"shop/app\".{text} ({note})\n")).collect()
        };
        assert_eq!(changes(&live, &stated), lines("it weakens a key of the file, and stays without --prune"));
        assert_eq!(pruned(&live, &stated), lines("it weakens a key of the file"));

        let target = SettingsPlan::new(&file(&stated), &cluster(&live), true).target;
        let kept = &target[&SettingKind::Prefix.at(&RepoPrefix::parse("shop/app").unwrap(), "")];
        assert_eq!(kept.values.len(), 1 + own.lines().count() - overriding.len(), "{own}");

        assert_eq!(pruned(&live, &format!("{stated}[prefixes.'shop/app']\n{own}")), "", "the file may permit it");
        assert_eq!(pruned(&live, &format!("unmanaged = ['shop/app']\n{stated}")), "");
    }
}

#[test]
fn pruning_an_override_spares_the_keep_rules_of_the_team() {
    let stated = "delegated = ['shop']\nprefixes.''.retention = ['expire * older 90d', 'keep v* always']\n";
    let live = format!("{stated}prefixes.shop.retention = ['expire * older 1d', 'keep prod-* always']");
    assert_eq!(
        pruned(&live, stated),
        "~ prefixes.shop.retention: expire * older 1d; keep prod-* always -> expire * older 90d; keep v* always; keep \
         prod-* always (it weakens a key of the file)\n"
    );

    let after = SettingsPlan::new(&file(stated), &cluster(&live), true).target;
    let live = LiveSettings { entries: after, ..LiveSettings::default() };
    assert!(PlannedChanges::of(&SettingsPlan::new(&file(stated), &live, true)).is_empty());
}

#[test]
fn an_override_is_also_found_on_a_prefix_that_the_file_names() {
    let stated = "prefixes.''.restore = '30d'\nprefixes.shop.quota = '5GB'\n";
    let live = format!("{stated}prefixes.shop.restore = '1d'");
    let removal = "- prefixes.shop.restore: 1d (it weakens a key of the file)\n";
    assert_eq!(pruned(&live, &format!("delegated = ['shop']\n{stated}")), removal);
}

#[test]
fn a_file_ends_only_a_protection_that_applies_now() {
    let protected = "prefixes.a.immutable = 'v*'\n";
    let overridden = format!("{protected}prefixes.'a/b'.immutable = 'stable'");

    for (before, count) in [(protected, 1), (&overridden, 0), ("", 0)] {
        let live = cluster(before);
        let plan = SettingsPlan::new(&file(&overridden), &live, false);
        assert_eq!(plan.ended_protections(&live.entries).len(), count, "{before}");
    }
}

#[test]
fn the_warning_about_maintainers_has_the_whole_line_for_the_file() {
    let live = cluster(&format!("{TEAM}[prefixes.lab]\nroles.maintainer = [\"alice\"]"));
    let warning = |text: &str| file(text).delegation_warning(&live.entries);

    assert!(warning("").unwrap().ends_with(r#"delegated = ["lab", "shop"]"#));
    assert!(warning(r#"delegated = ["web", "shop"]"#).unwrap().ends_with(r#"delegated = ["lab", "shop", "web"]"#));
    assert_eq!(warning("unmanaged = [\"lab\"]\ndelegated = [\"shop\"]"), None);
}
