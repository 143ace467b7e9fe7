#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{GrantReport, RepoPrefix, Role, RoleDifference, check, parse};
use crate::client::NodeClient;
use crate::fake_node::{error_body, serve};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

/// A time before and one after the ends in the tests.
const NOW_MS: u64 = 1_800_000_000_000;
const PAST: &str = "2026-01-01T00:00:00.000Z";
const FUTURE: &str = "2030-01-01T00:00:00.000Z";

fn report(prefix: &str, principal: &str, role: Role, ends_at: Option<&str>) -> GrantReport {
    GrantReport {
        prefix: prefix.to_owned(),
        principal: principal.to_owned(),
        role: role.into(),
        ends_at: ends_at.map(str::to_owned),
        granted_by: "alice".to_owned(),
        granted_at: PAST.to_owned(),
    }
}

/// A file with these roles, one on each line after the first.
fn file(roles: &[Value]) -> String {
    let roles: Vec<String> = roles.iter().map(ToString::to_string).collect();
    format!("{{\"grants\": [\r\n{}\r\n]}}\r\n", roles.join(",\r\n"))
}

fn role(prefix: &str, principal: &str, role: &str) -> Value {
    json!({ "prefix": prefix, "principal": principal, "role": role })
}

#[test]
fn the_output_of_the_list_is_a_file() {
    let list = json!({ "grants": [report("team", "ci", Role::Writer, Some(FUTURE))], "next": null }).to_string();
    let [found] = &parse(&list).unwrap()[..] else { panic!("{list}") };
    let request = &found.request;
    assert_eq!((found.line, request.prefix.as_str(), request.principal.as_str()), (1, "team", "ci"));
    assert_eq!(
        (request.role, request.ttl_ms, request.ends_at.as_deref()),
        (Role::Writer, portolan_registry::Lifetime::Unlimited, Some(FUTURE))
    );
    let lines: Vec<usize> = parse(&file(&[role("a", "ci", "reader"), role("b", "ci", "reader")]))
        .unwrap()
        .iter()
        .map(|role| role.line)
        .collect();
    assert_eq!(lines, [2, 3]);
}

#[test]
fn a_mistake_is_named_with_its_line() {
    let good = || role("team", "ci", "reader");
    for (text, expected) in [
        (file(&[good(), role("team", "ci", "king")]), &["unknown variant `king`", "line 3"][..]),
        (file(&[good(), role("Team", "ci", "reader")]), &["line 3"]),
        (file(&[good(), json!({"prefix": "team", "role": "reader"})]), &["missing field `principal`", "line 3"]),
        (file(&[good(), json!({"prefix": "a", "ends": PAST})]), &["unknown field `ends`", "line 3"]),
        (file(&[good(), role("a", "ci", "reader"), good()]), &["line 4: line 2 has the same role"]),
        ("team ci writer".to_owned(), &["line 1", "`portolan role ls --json` prints the format"]),
        (json!({"grants": [], "next": "412:team"}).to_string(), &["only a part of a list"]),
    ] {
        let problems = parse(&text).unwrap_err().join("\n");
        assert!(expected.iter().all(|words| problems.contains(words)), "{text}: {problems}");
    }
}

#[test]
fn only_differences_are_changed_and_only_below_a_prefix_roles_are_revoked() {
    let mut ending = role("team", "bob", "reader");
    ending["ends_at"] = json!(FUTURE);
    let mut ended = role("team", "ann", "reader");
    ended["ends_at"] = json!(PAST);
    let wanted = parse(&file(&[role("team/app", "ci", "writer"), role("pub", "anyone", "reader"), ending, ended]));
    let wanted = wanted.unwrap();
    let known = [
        report("team/app", "ci", Role::Writer, None),
        report("team", "bob", Role::Reader, None),
        report("team", "eve", Role::Reader, None),
        report("team", "old", Role::Reader, Some(PAST)),
        report("teams", "eve", Role::Reader, None),
        report("", "alice", Role::Admin, None),
    ];
    let changes = |prune: Option<&str>| {
        let prune = prune.map(|prefix| RepoPrefix::parse(prefix).unwrap());
        RoleDifference::new(&wanted, known.to_vec(), prune.as_ref(), NOW_MS).render(true)
    };
    let granted = "+ anyone is reader of pub\n+ bob is reader of team until 2030-01-01 00:00 UTC\n";
    for (prune, expected) in [
        (None, "would grant 2 and revoke 0"),
        (Some("team"), "- eve is reader of team\nwould grant 2 and revoke 1"),
        (Some(""), "- alice is admin\n- eve is reader of team\n- eve is reader of teams\nwould grant 2 and revoke 3"),
    ] {
        assert_eq!(changes(prune), format!("{granted}{expected}; nothing was changed"));
    }
    let same = parse(&file(&[role("team/app", "ci", "writer")])).unwrap();
    let same = RoleDifference::new(&same, known.to_vec(), None, NOW_MS);
    assert_eq!(same.render(false), "nothing to change: the cluster has these roles");
    assert_eq!(same.to_json(false, &[])["granted"], json!([]));
}

#[tokio::test]
async fn the_node_checks_all_roles_before_the_first_change() {
    let log = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&log);
    let address = serve(move |request| {
        seen.lock().push(request.line.clone());
        if request.body.contains("nobody") {
            return (404, error_body("ACCESS_UNFIT", "there is no user, robot or group named nobody"));
        }
        (200, json!({ "grants": [], "unconfirmed": ["us-1"] }).to_string())
    });
    let client = NodeClient::new(&address).unwrap();
    let wanted = parse(&file(&[role("team", "ci", "reader"), role("team", "nobody", "reader")])).unwrap();
    let known = vec![report("team/app", "eve", Role::Writer, None)];
    let mut difference = RoleDifference::new(&wanted, known, Some(&RepoPrefix::default()), NOW_MS);
    let problems = check(&client, &difference.granted).await.unwrap();
    assert_eq!(problems, ["line 3: there is no user, robot or group named nobody"]);
    assert_eq!(*log.lock(), ["PUT /api/v1/roles?dry_run=true"; 2]);

    log.lock().clear();
    difference.granted.pop();
    let silent = difference.apply(&client).await.unwrap();
    assert_eq!(silent.into_iter().collect::<Vec<_>>(), ["us-1"]);
    let revocation = "DELETE /api/v1/roles?prefix=team/app&principal=eve&role=writer";
    assert_eq!(*log.lock(), ["PUT /api/v1/roles", revocation]);
}
