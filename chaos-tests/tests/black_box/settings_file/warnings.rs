//! Commands, the file and the console give the same warnings for each key, in both directions.

use super::ManagedCluster;
use portolan_signing_fixtures::notation::NotationKey;
use portolan_signing_fixtures::{CosignKey, SigstoreInstance};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::plain_http::http_builder;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use tempfile::TempDir;

const CASES: &str = include_str!("warnings.txt");
/// Keys that cannot change, and those that the test of other commands changes.
const WITHOUT_ROWS: [&str; 9] =
    ["home", "certificate", "provider", "group", "name", "members", "ends_at", "from", "every"];
/// Keys whose options end in `-file`, and further ones that name a file.
const SECRETS: [&str; 6] = ["client_secret", "bind_password", "credentials", "secret", "headers", "ca"];
const FILES: [&str; 5] = ["key", "keys", "trusted_root", "certificates", "timestamp_ca"];
const INHERITED: &str = "regions copies ack tag-reads without-leader blob-checks retention immutable quota restore";
const IN_CONSOLE: [&str; 4] = ["retention", "immutable", "quota", "restore"];
const PASSWORD: &str = "a long password";

/// The keys of an entry with their values.
type State<'t> = BTreeMap<&'t str, &'t str>;

struct Section<'t> {
    table: &'t str,
    command: &'t str,
    /// The schema of the table.
    schema: &'t Value,
}

impl Section<'_> {
    fn file(&self, state: &State<'_>) -> String {
        let lines = state.iter().map(|(key, text)| {
            let kind = self.schema["properties"][key]["type"].as_str();
            let value = match kind {
                _ if SECRETS.contains(key) || FILES.contains(key) => format!("{{ file = '{text}' }}"),
                Some("boolean" | "integer") => (*text).to_owned(),
                _ if kind == Some("array") || *key == "regions" => json!(Vec::from_iter(text.split(';'))).to_string(),
                _ => json!(text).to_string(),
            };
            format!("{key} = {value}").replace('~', " ")
        });
        format!("version = 1\n[{}]\n{}", self.table, lines.collect::<Vec<_>>().join("\n"))
    }

    fn command(&self, state: &State<'_>) -> String {
        let mut words = vec![self.command.to_owned()];
        for (key, text) in state {
            let option = format!("--{}{}", key.replace('_', "-"), if SECRETS.contains(key) { "-file" } else { "" });
            match (*key, *text) {
                ("mode", mode) => words.insert(1, mode.to_owned()),
                ("disabled", "true") => words.push("--disable".to_owned()),
                ("disabled", _) => words.push("--enable".to_owned()),
                ("ignore_never_outside", "false") => words.push("--respect-never-outside".to_owned()),
                (_, "true") => words.push(option),
                _ => words.extend(text.split(';').map(|item| format!("{option} {item}"))),
            }
        }

        let line = words.join(" ").replace("--never-outside", "--regions");
        let omitted =
            INHERITED.split(' ').filter(|name| line.starts_with("repo") && !line.contains(&format!("--{name}")));
        words.extend(omitted.map(|name| format!("--inherit {name}")));
        if !["repo", "robot", "access"].iter().any(|noun| line.starts_with(noun)) {
            words.push("--replace".to_owned());
        }
        words.extend((line.starts_with("gate") || line.starts_with("repo")).then(|| "--yes".to_owned()));
        words.join(" ")
    }
}

/// The warnings about weakened keys, each with the name of the key in the file.
fn weakenings<'t>(warnings: impl Iterator<Item = &'t str>) -> BTreeSet<String> {
    let relevant = warnings.filter(|text| text.contains(" -> ") || text.contains(" no longer applies"));
    let named = relevant.filter_map(|text| text.split_once(' ')).map(|(option, rest)| {
        format!("{} {rest}", option.trim_start_matches("--").trim_end_matches("-file").replace('-', "_"))
    });
    named.collect()
}

async fn warnings_of(managed: &ManagedCluster, line: &str) -> Result<BTreeSet<String>> {
    let output = managed.output(line).await?;
    assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
    let warnings = output.stderr.lines().filter_map(|line| line.strip_prefix("warning: "));
    // The warnings about a file begin with the entry.
    let is_file = line.starts_with("settings");
    Ok(weakenings(warnings.map(|text| text.split_once(": ").filter(|_| is_file).map_or(text, |(_, rest)| rest))))
}

/// Makes a change by command, and checks that the file would have given the same warnings.
async fn change(managed: &ManagedCluster, file: &str, command: &str) -> Result<BTreeSet<String>> {
    managed.save("file", file)?;
    let by_file = warnings_of(managed, "settings apply file --dry-run").await?;
    if command.starts_with("downstream") {
        assert_eq!(warnings_of(managed, &format!("{command} --dry-run")).await?, by_file, "{command} --dry-run");
    }
    assert_eq!(warnings_of(managed, command).await?, by_file, "{command}");
    Ok(by_file)
}

/// A browser of an admin.
struct Browser {
    origin: String,
    cookie: String,
}

impl Browser {
    async fn sign_in(managed: &ManagedCluster) -> Result<Self> {
        let user = json!({ "name": "root", "password": PASSWORD });
        managed.cluster.request(0, reqwest::Method::POST, "users", Some(&user)).await?;
        managed.run("role grant / root admin").await?;
        let mut browser = Self { origin: format!("http://{}", managed.address()), cookie: String::new() };
        let response = browser.post("/ui/login", &format!("name=root&password={PASSWORD}")).await?;
        let cookie = response.headers().get("set-cookie").ok_or("no session")?.to_str()?;
        browser.cookie.extend(cookie.split(';').next());
        Ok(browser)
    }

    async fn post(&self, page: &str, form: &str) -> Result<reqwest::Response> {
        let client = http_builder().redirect(reqwest::redirect::Policy::none()).build()?;
        let request = client.post(format!("{}{page}", self.origin)).body(form.to_owned());
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        Ok(request.header("origin", &self.origin).header("cookie", &self.cookie).send().await?)
    }

    async fn warnings_of(&self, page: &str, form: &str) -> Result<BTreeSet<String>> {
        let page = self.post(page, form).await?.error_for_status()?.text().await?.replace("&gt;", ">");
        Ok(weakenings(page.split("<p>").filter_map(|rest| rest.split('<').next())))
    }

    /// The warnings of the preview, if the console has a form for all keys that change.
    async fn preview(
        &self,
        section: &Section<'_>,
        old: &State<'_>,
        new: &State<'_>,
    ) -> Result<Option<BTreeSet<String>>> {
        let has_fields =
            old.keys().chain(new.keys()).all(|key| IN_CONSOLE.contains(key) || old.get(key) == new.get(key));
        let Some(prefix) = section.command.strip_prefix("repo set ").filter(|_| has_fields) else { return Ok(None) };
        let fields = IN_CONSOLE.map(|key| format!("{key}={}", new.get(key).unwrap_or(&"")));
        let form = fields.join("&").replace('~', "+").replace(';', "%0A");
        self.warnings_of(&format!("/ui/settings/{prefix}"), &form).await.map(Some)
    }
}

/// Starts a cluster, and saves the files that the rows name.
async fn start() -> Result<ManagedCluster> {
    let files = TempDir::new()?;
    let mut options = Options { regions: vec!["eu"], ..Options::patient() };
    options.environment.push(("PATH", format!("{}:{}", files.path().display(), std::env::var("PATH")?)));
    options.environment.push(("PORTOLAN_UPSTREAMS_CREDENTIAL_HELPERS", r#"["own"]"#.to_owned()));
    let managed = ManagedCluster { cluster: Cluster::start(options).await?, files };

    let [one, other] = ["one", "other"].map(|name| NotationKey::authority(name).self_signed().certificate().pem());
    let key = json!({ "kty": "RSA", "kid": "a", "e": "AQAB", "n": "x".repeat(344) });
    for (name, text) in [
        ("two-cas", format!("{one}{other}")),
        ("ca", one),
        ("key", CosignKey::generate().public()),
        ("other-key", CosignKey::generate().public()),
        ("root", SigstoreInstance::new("own").trusted_root()),
        ("jwks", json!({ "keys": [key] }).to_string()),
        ("login", "Name:value".to_owned()),
        ("secret", format!("whsec_{}", "a".repeat(32))),
        ("other-secret", format!("whsec_{}", "b".repeat(32))),
        ("images", "app".to_owned()),
        (
            "docker-credential-own",
            "#!/bin/sh\ncat >/dev/null; echo '{\"Username\": \"a\", \"Secret\": \"b\"}'".to_owned(),
        ),
    ] {
        managed.save(name, &text)?;
    }
    std::fs::set_permissions(managed.files.path().join("docker-credential-own"), PermissionsExt::from_mode(0o755))?;
    managed.run("robot add ci").await?;
    Ok(managed)
}

fn sections() -> impl Iterator<Item = &'static str> {
    CASES.split("\n[").skip(1)
}

/// Returns each key below a table of the schema that has no row.
fn keys_without_rows(schema: &Value, path: &str) -> Vec<String> {
    let Some(properties) =
        schema["properties"].as_object().or(schema["additionalProperties"]["properties"].as_object())
    else {
        return Vec::new();
    };
    let mut missing = Vec::new();
    for (key, inner) in properties.iter().filter(|(key, _)| !WITHOUT_ROWS.contains(&key.as_str())) {
        let own = sections().filter(|section| section.split(']').next().is_some_and(|table| table.contains(path)));
        let has_row = own.flat_map(str::split_whitespace).any(|word| word.starts_with(&format!("{key}=")));
        // Only the file disables a group.
        let needs_row = inner["description"].is_string() && path != "groups";
        missing.extend((needs_row && !has_row).then(|| format!("{path}.{key}")));
        missing.extend(keys_without_rows(inner, key));
    }
    missing
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_key_has_the_same_warnings_in_each_way() -> Result<()> {
    let (managed, other) = tokio::try_join!(start(), ManagedCluster::start())?;
    let browser = Browser::sign_in(&managed).await?;
    let schema: Value = serde_json::from_str(&managed.run("settings schema").await?)?;
    assert_eq!(keys_without_rows(&schema, ""), [""; 0]);
    let rules = "--retention expire~pr-*~older~9d --retention keep~pr-1~always";
    managed
        .run(&format!("repo set legal --never-outside eu --immutable v*,stable --restore 9d --quota 1GB {rules}"))
        .await?;

    for text in sections() {
        let text =
            text.replace("OTHER", other.address()).replace("ALIAS", &other.address().replace("127.0.0.1", "localhost"));
        let text = text.replace("PROFILE", "arn:aws:signer:eu-west-1:123456789012:/signing-profiles");
        let (table, rest) = text.split_once("] ").ok_or("no table")?;
        let (command, rest) = rest.split_once(" :").ok_or("no command")?;
        let (shared, rows) = rest.split_once('\n').ok_or("no rows")?;
        let schema = table
            .split('.')
            .fold(&schema, |above, key| above["properties"].get(key).unwrap_or(&above["additionalProperties"]));
        let section = Section { table, command, schema };

        for row in rows.lines() {
            let words: Vec<&str> = row.split(' ').collect();
            let sign = words.iter().position(|word| [">", "<>", "="].contains(word)).ok_or("no sign")?;
            let [left, right] = [&words[..sign], &words[sign + 1..]].map(|own| {
                shared
                    .split(' ')
                    .chain(own.iter().copied())
                    .filter_map(|word| word.split_once('='))
                    .collect::<State<'_>>()
            });
            managed.run(&section.command(&right)).await?;
            for (old, new, direction) in [(&right, &left, '<'), (&left, &right, '>')] {
                let by_console = browser.preview(&section, old, new).await?;
                // A prefix without keys is no entry of a file.
                let file = section.file(new) + if new.is_empty() { "\ntag_reads = 'linearizable'" } else { "" };
                let warnings = change(&managed, &file, &section.command(new)).await?;
                assert_eq!(!warnings.is_empty(), words[sign].contains(direction), "{table}: {row}: {warnings:?}");
                assert_eq!(by_console.as_ref().unwrap_or(&warnings), &warnings, "{table}: {row}");
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_roles_and_imports_have_the_same_warnings_in_each_way() -> Result<()> {
    let (managed, other) = tokio::try_join!(start(), ManagedCluster::start())?;
    let browser = Browser::sign_in(&managed).await?;
    managed.run("group add ops").await?;
    managed.run(&format!("upstream set hub --url http://{}", other.address())).await?;
    let import = format!("[prefixes.hub.upstream]\nurl = 'http://{}'\nimport.from = ['app']", other.address());
    let repeated = format!("{import}\nimport.every = '1d'");
    let limited = "prefixes.team.roles.reader = [{ name = 'ci', ends_at = '2999-01-01T00:00:00Z' }]";

    for (lines, command, count) in [
        ("groups.ops.members = ['root']", "group set ops --add root", 0),
        ("groups.ops.members = []", "group set ops --remove root", 0),
        (&repeated, "upstream import hub --from images --every 1d", 0),
        (&import, "upstream import hub --from images --replace", 1),
        (limited, "role grant team ci reader --ttl 1d", 0),
        ("prefixes.team.roles.reader = ['ci']", "role grant team ci reader --ttl none", 1),
        (limited, "role grant team ci reader --ttl 1d", 0),
    ] {
        assert_eq!(change(&managed, &format!("version = 1\n{lines}"), command).await?.len(), count, "{command}");
    }

    for (lines, page, form, count) in [
        ("prefixes.team.roles.reader = ['ci']", "/ui/roles", "prefix=team&principal=ci&role=reader&ttl=none", 1),
        ("robots.ci.disabled = true", "/ui/robots/ci", "change=disable", 0),
        ("robots.ci.disabled = false", "/ui/robots/ci", "change=enable", 1),
    ] {
        managed.save("file", &format!("version = 1\n{lines}"))?;
        let by_file = warnings_of(&managed, "settings apply file --dry-run").await?;
        assert_eq!(by_file.len(), count, "{lines}");
        assert_eq!(browser.warnings_of(page, form).await?, by_file);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fewer_acknowledging_regions_and_an_enabled_group_have_a_warning() -> Result<()> {
    let options = Options { regions: vec!["eu", "us", "ap"], ..Options::patient() };
    let managed = ManagedCluster { cluster: Cluster::start(options).await?, files: TempDir::new()? };

    for (regions, is_weaker) in [(2, false), (1, true)] {
        let file = format!("version = 1\n[prefixes.team]\nack_regions = {regions}\nack_copies = 1");
        let warnings =
            change(&managed, &file, &format!("repo set team --ack-regions {regions} --ack-copies 1")).await?;
        assert_eq!(warnings.iter().any(|text| text.starts_with("ack_regions")), is_weaker, "{warnings:?}");
    }

    managed.run("group add ops").await?;
    for (is_disabled, count) in [(true, 0), (false, 1)] {
        managed.save("file", &format!("version = 1\ngroups.ops.disabled = {is_disabled}"))?;
        assert_eq!(warnings_of(&managed, "settings apply file").await?.len(), count);
    }
    Ok(())
}
