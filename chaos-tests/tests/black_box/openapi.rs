//! Compares the admin API with its description: some tests compare real responses field by field, and schemathesis
//! (Python, pinned in `chaos-tests/schemathesis.txt`) sends valid and invalid requests.

use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::plain_http::http_builder;
use portolan_test_kit::{Result, wait};
use reqwest::{Client, Method, Response};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const WITHIN: Duration = Duration::from_secs(30);
/// Time limit for schemathesis.
const SCHEMATHESIS_WITHIN: Duration = Duration::from_secs(840);
/// Seed for its examples.
const SEED: &str = "20";
/// Number of examples for each operation.
const EXAMPLES: usize = 5;
/// Configuration of schemathesis. By default, it does not expect that a valid `If-Match` can fail with 412.
const SETTINGS: &str = r#"
[phases.coverage]
unexpected-methods = ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"]
[checks.positive_data_acceptance]
expected-statuses = ["2xx", "3xx", "401", "403", "404", "409", "412", "429", "5xx"]
# A failed condition is reported before an invalid body.
[checks.negative_data_rejection]
expected-statuses = ["400", "401", "403", "404", "405", "406", "409", "412", "415", "422", "428", "429", "5xx"]
# A schema cannot say that a text is a key or a cursor, or that one value has to fit another.
[[operations]]
include-path-regex = "^/api/v1/(gates|promote|quarantine|scan|signers|sites|stats)"
checks.positive_data_acceptance.expected-statuses = ["2xx", "3xx", "400", "401", "403", "404", "409", "412", "429", "5xx"]
"#;
const CLUSTER: &str = "/api/v1/cluster";
const DESCRIPTION: &str = "/api/v1/openapi.json";
/// Paths that support reads, and no change unless they are [`DELETABLE`].
const READ_ONLY: [&str; 20] = [
    "/api/v1/documents",
    CLUSTER,
    "/api/v1/trust",
    "/api/v1/nodes",
    "/api/v1/nodes/{name}",
    "/api/v1/replication",
    "/api/v1/wait",
    "/api/v1/history",
    "/api/v1/rpo",
    "/api/v1/search",
    "/api/v1/highlights",
    "/api/v1/stats",
    "/api/v1/stats/trend",
    "/api/v1/stats/sizes",
    "/api/v1/folders",
    "/api/v1/untagged",
    "/api/v1/sites",
    "/api/v1/tags",
    "/api/v1/images",
    DESCRIPTION,
];
const DELETABLE: [&str; 3] = ["/api/v1/tags", "/api/v1/images", "/api/v1/sites/{name}"];
const REPOS: &str = "/api/v1/repos";
const BANDWIDTH: &str = "/api/v1/bandwidth";
const LEADER: &str = "/api/v1/cluster/leader";
const ROUTING: &str = "/api/v1/cluster/routing";
const UPGRADE: &str = "/api/v1/cluster/upgrade";
const TOKENS: &str = "/api/v1/tokens";
const TOKEN: &str = "/api/v1/tokens/{id}";
/// Paths that also support changes: `TOKENS` supports POST, `TOKEN` supports DELETE, and the others support PUT.
/// `REPOS` also supports DELETE.
const CHANGEABLE: [&str; 8] = [REPOS, BANDWIDTH, LEADER, ROUTING, UPGRADE, "/api/v1/voters", TOKENS, TOKEN];
const REMOVE: &str = "/api/v1/nodes/{name}/remove";
/// Paths that only support POST.
const ACTIONS: [&str; 10] = [
    "/api/v1/nodes/{name}/drain",
    "/api/v1/nodes/{name}/undrain",
    REMOVE,
    "/api/v1/nodes/{name}/promote",
    "/api/v1/nodes/{name}/demote",
    "/api/v1/nodes/{name}/reset-vote",
    "/api/v1/trust/rotate",
    "/api/v1/trust/import",
    "/api/v1/trust/adopt",
    "/api/v1/trust/cancel",
];
const BACKUP: &str = "/api/v1/backup";
/// Paths about recoveries. They also support POST.
const RECOVERIES: [&str; 5] = [BACKUP, "/api/v1/recovery", "/api/v1/drill", "/api/v1/scrub", "/api/v1/past-tags"];
const DOWNSTREAM: &str = "/api/v1/downstreams/{name}";
/// Paths about downstreams that support POST.
const DOWNSTREAM_ACTIONS: [&str; 2] = ["/api/v1/downstreams/{name}/sync", "/api/v1/downstreams/{name}/compare"];

/// A cluster whose nodes know each other completely, and a client of one node.
struct Api {
    cluster: Cluster,
    base: String,
    http: Client,
    description: Value,
}

impl Api {
    async fn start() -> Result<Self> {
        let cluster = Cluster::start(Options::patient()).await?;
        let base = format!("http://{}", cluster.nodes()[0].registry);
        let http = http_builder().timeout(WITHIN).build()?;
        let response = http.get(format!("{base}{DESCRIPTION}")).send().await?;
        assert_eq!(response.headers()["content-type"], "application/json");
        let description = response.error_for_status()?.json().await?;
        Ok(Self { cluster, base, http, description })
    }

    async fn request(&self, method: Method, path: &str, token: Option<&str>) -> Result<Response> {
        let request = self.http.request(method, format!("{}{path}", self.base));
        Ok(match token {
            Some(token) => request.bearer_auth(token).send().await?,
            None => request.send().await?,
        })
    }

    fn token(&self) -> Result<String> {
        let file = self.cluster.nodes()[0].data.join("admin.token");
        Ok(std::fs::read_to_string(file)?.trim().to_owned())
    }

    /// Resolves a reference in the description.
    fn described<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value["$ref"].as_str() {
            Some(path) => self.description.pointer(path.trim_start_matches('#')).unwrap_or(&Value::Null),
            None => value,
        }
    }

    /// All fields of a schema, as `nodes[].load.queue`.
    fn schema_fields(&self, schema: &Value, at: &str, found: &mut BTreeSet<String>) {
        let schema = self.described(schema);
        for choice in schema["anyOf"].as_array().into_iter().flatten() {
            self.schema_fields(choice, at, found);
        }
        if !schema["items"].is_null() {
            self.schema_fields(&schema["items"], &format!("{at}[]"), found);
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let at = format!("{at}.{name}");
            self.schema_fields(field, &at, found);
            found.insert(at);
        }
    }
}

/// All fields of a response, over all entries of its lists.
pub(crate) fn response_fields(value: &Value, at: &str, found: &mut BTreeSet<String>) {
    for entry in value.as_array().into_iter().flatten() {
        response_fields(entry, &format!("{at}[]"), found);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let at = format!("{at}.{name}");
        response_fields(field, &at, found);
        found.insert(at);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_response_has_exactly_the_described_fields() -> Result<()> {
    // The tests of the API crate compare the fields of images and settings.
    let mut api = Api::start().await?;
    let schema = &api.description["paths"][CLUSTER]["get"]["responses"]["200"]["content"]["application/json"]["schema"];
    let mut described = BTreeSet::new();
    api.schema_fields(schema, "cluster", &mut described);
    // Nothing is in progress.
    described.retain(|field| !field.starts_with("cluster.operations[]."));
    for path in ["cluster.nodes[].load.queue_bytes", "cluster.lags[].age_ms", "cluster.links[].rtt_ms"] {
        assert!(described.contains(path), "{described:?}");
    }
    for node in 0..api.cluster.nodes().len() {
        let registry = api.cluster.registry(node);
        wait::until("all fields, and no other", WITHIN, async || {
            let response = registry.get(CLUSTER).await.map_err(|error| error.to_string())?;
            let response: Value = response.json().await.map_err(|error| error.to_string())?;
            let mut actual = BTreeSet::new();
            response_fields(&response, "cluster", &mut actual);
            let differences: Vec<_> = described.symmetric_difference(&actual).collect();
            if differences.is_empty() { Ok(()) } else { Err(format!("{differences:?} of {response}")) }
        })
        .await?;
    }
    api.cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_match_the_description() -> Result<()> {
    let mut api = Api::start().await?;
    let token = api.token()?;
    let others = ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "BREW"];
    let downstreams = ["/api/v1/downstreams", DOWNSTREAM].into_iter().chain(DOWNSTREAM_ACTIONS);
    for path in READ_ONLY.into_iter().chain(CHANGEABLE).chain(ACTIONS).chain(RECOVERIES).chain(downstreams) {
        for method in others {
            let is_supported = match method {
                "PUT" | "DELETE" if path == DOWNSTREAM => true,
                "POST" if DOWNSTREAM_ACTIONS.contains(&path) => true,
                "DELETE" => [REPOS, TOKEN, BACKUP].contains(&path) || DELETABLE.contains(&path),
                "PUT" => CHANGEABLE.contains(&path) && path != TOKENS && path != TOKEN,
                "POST" => ACTIONS.contains(&path) || path == TOKENS || RECOVERIES.contains(&path),
                _ => false,
            };
            if is_supported {
                continue;
            }
            for (status, token) in [("401", None), ("401", Some("a guess")), ("405", Some(token.as_str()))] {
                let described = &api.description["paths"][path]["x-other-methods"][status];
                let response = api.request(Method::from_bytes(method.as_bytes())?, path, token).await?;
                check_refusal(&api, described, status, response, &format!("{method} {path}")).await?;
            }
        }
    }
    // Changes require the admin token.
    for method in [Method::PUT, Method::DELETE] {
        let described = &api.description["paths"][REPOS][method.as_str().to_lowercase()]["responses"]["401"];
        let response = api.request(method.clone(), &format!("{REPOS}?prefix=a"), None).await?;
        check_refusal(&api, described, "401", response, &format!("{method} {REPOS}")).await?;
    }
    for path in
        ["/api/v1/", "/api/v1/clusters", "/api/v1/cluster/", "/api/v1/cluster/leaders", "/api/v1/openapi.json/x"]
    {
        for method in ["GET", "DELETE"] {
            let described = &api.description["x-other-paths"]["404"];
            let response = api.request(Method::from_bytes(method.as_bytes())?, path, None).await?;
            check_refusal(&api, described, "404", response, &format!("{method} {path}")).await?;
        }
    }
    api.cluster.stop().await?;
    Ok(())
}

/// Compares status, headers and body of a refusal with the description.
async fn check_refusal(api: &Api, described: &Value, status: &str, response: Response, what: &str) -> Result<()> {
    assert_eq!(response.status().as_str(), status, "{what}");
    let described = api.described(described);
    for (name, header) in described["headers"].as_object().ok_or("no headers are described")? {
        let found = response.headers().get(name).ok_or_else(|| format!("{what}: no {name}"))?.to_str()?;
        let expected = &api.described(header)["schema"]["const"];
        assert!(expected.is_null() || expected == found, "{what}: {name} is {found}, described as {expected}");
    }
    assert_eq!(response.headers()["content-type"], "application/json", "{what}");
    let body: Value = response.json().await?;
    let first = &body["errors"][0];
    let code = first["code"].as_str().ok_or_else(|| format!("{what}: {body}"))?;
    let description = described["description"].as_str().unwrap_or_default();
    assert!(description.contains(&format!("The code is {code}.")), "{what}: {body}, described as {description:?}");
    assert!(first["message"].as_str().is_some_and(|message| !message.is_empty()), "{what}: {body}");
    Ok(())
}

/// The program that `deploy/test.sh` has installed. If it is missing, prints that the test is skipped, in the format
/// that the script counts.
fn schemathesis(test: &str) -> Option<PathBuf> {
    let installed = || {
        let home = std::env::var_os("HOME").unwrap_or_default();
        Path::new(&home).join(".cache/portolan/tools/schemathesis/bin/schemathesis")
    };
    let program = std::env::var_os("PORTOLAN_SCHEMATHESIS").map_or_else(installed, PathBuf::from);
    if !program.is_file() {
        eprintln!("skipped: {test} (schemathesis is not installed)");
        return None;
    }
    Some(program)
}

/// Runs schemathesis with additional arguments and returns its report.
async fn report(program: &Path, api: &Api, arguments: &[&str]) -> Result<Value> {
    let folder = tempfile::tempdir()?;
    let [settings, report, description] =
        ["settings.toml", "report.json", "openapi.json"].map(|name| folder.path().join(name));
    std::fs::write(&settings, SETTINGS)?;
    let mut described = api.description.clone();
    // It also learns the names of the nodes from responses, and would remove the one that it tests.
    let paths = described["paths"].as_object_mut().ok_or("no paths are described")?;
    paths.remove(REMOVE);
    // It waits for changes, and needs no credentials in the mode `open`. The tests `sites` send it.
    paths.remove("/api/v1/inventory");
    for (_, item) in paths.iter_mut().filter(|(path, _)| path.starts_with("/api/v1/nodes/")) {
        item["parameters"][1]["schema"] = json!({"enum": ["us-east-2", "us-east-3"]});
    }
    // After a change of the mode or of the keys, the other requests would be refused. Recoveries and drills restart
    // nodes. The tests of the API crate send requests about deletion and about tags of the past.
    // A node would connect to the random URL of an upstream, a downstream, a webhook or a bucket, and wait for events.
    let is_excluded = |tag: &Value| {
        ["access", "deletion", "recovery", "upstreams", "downstreams", "webhooks", "events", "storage"]
            .iter()
            .any(|name| tag == name)
    };
    paths.retain(|_, item| !["get", "post", "put"].iter().any(|method| is_excluded(&item[*method]["tags"][0])));
    // From a file, because schemathesis does not test the address that it reads the description from.
    std::fs::write(&description, serde_json::to_vec(&described)?)?;
    let mut command = Command::new(program);
    command.arg("--config-file").arg(&settings).arg("run").arg(&description).args(["--url", &api.base]);
    command.args(["--seed", SEED, "--max-examples", &EXAMPLES.to_string(), "--checks", "all"]);
    command.args(["--workers", "1", "--generation-database", "none", "--no-color", "--report", "json"]);
    command.arg("--report-json-path").arg(&report).args(arguments);
    command.current_dir(folder.path()).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(SCHEMATHESIS_WITHIN, command.output()).await??;
    let log = [output.stdout, output.stderr].concat();
    let log = String::from_utf8_lossy(&log);
    assert!(output.status.success(), "schemathesis, seed {SEED}: {}\n{log}", output.status);
    Ok(serde_json::from_slice(&std::fs::read(&report)?)?)
}

/// Number of operations that require the admin token.
const CHANGES: usize = CHANGEABLE.len() + 1 + ACTIONS.len() + DELETABLE.len();
/// Numbers of the other operations, which concern signatures, gates and scans.
const GATE_READS: usize = 11;
const GATE_CHANGES: usize = 13;

/// Asserts that schemathesis found no error and tested this number of operations. At most `unchecked` requests have no
/// checks of their own: schemathesis uses them to compare a change with and without credentials.
fn check_report(report: &Value, user: &str, phases: &[&str], expected: usize, unchecked: u64) {
    let (operations, cases) = (&report["operations"], &report["test_cases"]);
    eprintln!("schemathesis, {user}, seed {SEED}: operations {operations}, examples {cases}");
    let expected = Value::from(expected);
    assert_eq!((&operations["selected"], &operations["tested"]), (&expected, &expected), "{report}");
    for count in ["errored", "skipped"] {
        assert_eq!(operations[count], 0, "{report}");
    }
    assert!(cases["generated"].as_u64().is_some_and(|examples| examples > 2 * EXAMPLES as u64), "{report}");
    for (count, most) in [("with_failures", 0), ("without_checks", unchecked), ("errored", 0)] {
        assert!(cases[count].as_u64().is_some_and(|found| found <= most), "{count} in {report}");
    }
    for phase in phases {
        assert_eq!(report["phases"][*phase]["status"], "success", "{report}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemathesis_finds_no_difference_from_the_description() -> Result<()> {
    let Some(program) = schemathesis("schemathesis_finds_no_difference_from_the_description") else { return Ok(()) };
    let mut api = Api::start().await?;
    let admin = format!("Authorization: Bearer {}", api.token()?);
    // Changes of unknown nodes are not compared.
    let of_nodes = ACTIONS.iter().filter(|path| path.starts_with("/api/v1/nodes/")).count();
    // All except the removal of a node.
    let (reads, changes) = (2 * (READ_ONLY.len() + CHANGEABLE.len() + GATE_READS), CHANGES - 1 + GATE_CHANGES);
    // Reads need no token. Without it, every other method gets 401, but this check of schemathesis expects 405.
    // The coverage phase sends every kind of valid and invalid request. All get 401, so random ones would add nothing.
    let anonymous = ["--exclude-method", "GET", "--exclude-method", "HEAD", "--exclude-checks", "unsupported_method"];
    let anonymous = [&anonymous[..], &["--phases", "examples,coverage"]].concat();
    // At the same time, because refused requests change nothing.
    let with_token = ["--header", &admin];
    let reports = tokio::try_join!(report(&program, &api, &with_token), report(&program, &api, &anonymous))?;
    check_report(
        &reports.0,
        "admin",
        &["examples", "coverage", "fuzzing"],
        reads + changes,
        // Without credentials, with a wrong token, and with a wrong password.
        3 * (CHANGES + GATE_CHANGES - of_nodes) as u64,
    );
    check_report(&reports.1, "anonymous", &["examples", "coverage"], changes, 0);
    api.cluster.stop().await?;
    Ok(())
}
