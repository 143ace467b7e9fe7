//! Tests the commands for operators and CI jobs with a cluster of three regions: `portolan repo`, `portolan image`,
//! `portolan tag` and `portolan rpo`.

use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

/// Time limit for one command.
const WITHIN: Duration = Duration::from_secs(90);
const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;

/// The result of a command.
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    /// The output of a successful command.
    pub(crate) fn success_output(self) -> Result<String> {
        if self.code == Some(0) {
            Ok(self.stdout)
        } else {
            Err(format!("{:?}: {}{}", self.code, self.stdout, self.stderr).into())
        }
    }

    /// The JSON of a successful command.
    pub(crate) fn json(self) -> Result<Value> {
        Ok(serde_json::from_str(&self.success_output()?)?)
    }

    /// The JSON of a command that has printed its result, and has then exited with 1.
    pub(crate) fn json_of_failure(self) -> Result<Value> {
        assert_eq!(self.code, Some(1), "{}{}", self.stdout, self.stderr);
        Ok(serde_json::from_str(&self.stdout)?)
    }
}

/// Variables that would change the behavior of the program.
const VARIABLES: [&str; 7] = [
    "PORTOLAN_SERVER",
    "PORTOLAN_CA",
    "PORTOLAN_CONFIG",
    "PORTOLAN_USER",
    "PORTOLAN_PASSWORD",
    "PORTOLAN_ADMIN_TOKEN_FILE",
    "PORTOLAN_NODE_DATA_DIR",
];

/// The program, without the settings and the docker logins of the developer.
pub(crate) fn program(arguments: &[&str]) -> Command {
    isolated(&binary(), arguments)
}

/// The same for a program that calls `portolan`.
pub(crate) fn isolated(program: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true).env("DOCKER_CONFIG", "/nonexistent");
    for variable in VARIABLES {
        command.env_remove(variable);
    }
    command
}

pub(crate) async fn portolan(arguments: &[&str]) -> Result<CommandOutput> {
    run(program(arguments)).await
}

/// Runs a command until it ends.
pub(crate) async fn run(mut command: Command) -> Result<CommandOutput> {
    let output = tokio::time::timeout(WITHIN, command.output()).await??;
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok(CommandOutput { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) })
}

/// Runs a command with a node as its `--server`.
async fn at(cluster: &Cluster, node: usize, arguments: &[&str]) -> Result<CommandOutput> {
    let server = cluster.nodes()[node].registry.as_str();
    portolan(&[arguments, &["--server", server]].concat()).await
}

/// Runs `repo set` with the admin token of the node.
async fn set(cluster: &Cluster, node: usize, arguments: &[&str]) -> Result<CommandOutput> {
    let token = cluster.nodes()[node].data.join("admin.token");
    let token = token.to_str().ok_or("a path that is not UTF-8")?;
    at(cluster, node, &[&["repo", "set"], arguments, &["--token-file", token]].concat()).await
}

fn region<'a>(report: &'a Value, name: &str) -> &'a Value {
    let regions = report["regions"].as_array().into_iter().flatten();
    regions.into_iter().find(|region| region["region"] == name).unwrap_or(&Value::Null)
}

/// Waits until the status of an image meets a condition.
async fn status_until(cluster: &Cluster, image: &str, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until("the status of the image", WITHIN, async || {
        let result = at(cluster, AP, &["image", "status", image, "--json"]).await.map_err(|error| error.to_string())?;
        let report = result.json().map_err(|error| error.to_string())?;
        if wanted(&report) { Ok(report) } else { Err(report.to_string()) }
    })
    .await
}

/// Options for a cluster that removes surplus copies as soon as possible.
fn fast_cleanup() -> Options {
    let environment = vec![
        ("PORTOLAN_REPLICATION_SURPLUS_KEEP_MS", "1000".to_owned()),
        ("PORTOLAN_REPLICATION_RECLAIM_MS", "500".to_owned()),
    ];
    Options { environment, ..Options::default() }
}

/// Time limit for the nodes to learn the versions of all others.
const FINISHED_WITHIN: Duration = Duration::from_secs(30);

/// Finishes the upgrade of the cluster. The cluster refuses until heartbeats have reported the version of the last
/// node.
pub(crate) async fn finish_upgrade(cluster: &Cluster) -> Result<()> {
    let node = &cluster.nodes()[0];
    let token = node.data.join("admin.token").display().to_string();
    let line = ["cluster", "upgrade", "finish", "--server", &node.registry, "--token-file", &token];
    wait::until("the upgrade to be finished", FINISHED_WITHIN, async || {
        let result = portolan(&line).await.map_err(|error| error.to_string())?;
        if result.code == Some(0) {
            Ok(())
        } else {
            Err(format!("{:?}: {}{}", result.code, result.stdout, result.stderr))
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_changes_remove_and_create_copies_in_regions() -> Result<()> {
    let mut cluster = Cluster::start(fast_cleanup()).await?;
    let output = set(&cluster, EU, &["team/prod", "--regions", "eu-west,us-east"]).await?.success_output()?;
    assert!(output.contains("team/prod") && output.contains("inherited -> eu-west,us-east"), "{output}");
    let output = set(&cluster, US, &["team/prod", "--tag-reads", "bounded:2s"]).await?.success_output()?;
    assert!(output.contains("inherited -> bounded:2s") && !output.contains("eu-west,us-east ->"), "{output}");
    let output = at(&cluster, AP, &["repo", "show", "team/prod/app"]).await?.success_output()?;
    for line in ["regions", "eu-west,us-east", "bounded:2s", "team/prod"] {
        assert!(output.contains(line), "{output}");
    }

    let image = Image::seeded(1, &[300_000]);
    cluster.registry(EU).push("team/prod/app", "v1", &image).await?;
    let name = "team/prod/app:v1";
    at(&cluster, AP, &["image", "wait", name, "--regions", "us-east", "--timeout", "60s"]).await?.success_output()?;
    let report = at(&cluster, US, &["image", "status", name, "--json"]).await?.json()?;
    let south = region(&report, "ap-south");
    assert_eq!((&south["copies"], &south["blobs"], &report["done"]), (&json!(0), &json!(0), &json!(true)), "{report}");
    let refused = at(&cluster, AP, &["image", "wait", name, "--regions", "ap-south", "--timeout", "60s"]).await?;
    assert!(
        refused.code == Some(1) && refused.stderr.contains("REGION_UNWANTED"),
        "{:?} {}",
        refused.code,
        refused.stderr
    );

    // More regions: the nodes copy existing images without another push.
    set(&cluster, EU, &["team/prod", "--inherit", "regions"]).await?.success_output()?;
    let output = at(&cluster, US, &["image", "wait", name, "--regions", "ap-south", "--timeout", "60s"])
        .await?
        .success_output()?;
    assert!(output.contains("is durable in ap-south"), "{output}");

    // Fewer regions: the other ones remove their copies.
    set(&cluster, AP, &["team/prod", "--never-outside", "eu-west"]).await?.success_output()?;
    let is_removed = |report: &Value| ["us-east", "ap-south"].iter().all(|name| region(report, name)["blobs"] == 0);
    let report = status_until(&cluster, name, is_removed).await?;
    assert_eq!(region(&report, "eu-west")["done"], json!(true), "{report}");
    cluster.registry(AP).pull_and_compare("team/prod/app", "v1", &image).await?;
    let all = at(&cluster, EU, &["repo", "ls"]).await?.success_output()?;
    assert!(all.contains("never outside eu-west") && all.contains("team/prod/app"), "{all}");
    let all = at(&cluster, EU, &["repo", "ls", "--json"]).await?.json()?;
    assert_eq!(all["prefixes"][0]["settings"]["regions"], json!({"never_outside": ["eu-west"]}), "{all}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_settings_are_refused_with_a_message_and_an_exit_code() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    for (arguments, code, message) in [
        (&["a", "--regions", "eu-west,mars"][..], 1, "known regions: ap-south, eu-west, us-east"),
        (&["a", "--copies", "0"], 1, "give 1 to"),
        (&["a", "--ack-regions", "1", "--ack-copies", "3"], 1, "raise copies"),
        (&["a", "--ack-regions", "4", "--ack-copies", "1"], 1, "lower ack.regions"),
        (&["a", "--ack-regions", "2"], 2, "give --ack-regions and --ack-copies together"),
        (&["a"], 2, "give at least one setting"),
        (&["a", "--tag-reads", "bounded:2h"], 1, "7200000 ms"),
        (&["A", "--copies", "1"], 1, "uppercase"),
    ] {
        let result = set(&cluster, EU, arguments).await?;
        assert!(
            result.code == Some(code) && result.stderr.contains(message),
            "{arguments:?}: {:?} {}",
            result.code,
            result.stderr
        );
    }
    // The token of another node, and no token: the working directory of the test has no `portolan-dev` folder.
    let other = cluster.nodes()[US].data.join("admin.token");
    let other = other.to_str().ok_or("a path that is not UTF-8")?;
    for more in [&["--token-file", other][..], &[]] {
        let result = at(&cluster, EU, &[&["repo", "set", "a", "--copies", "1"], more].concat()).await?;
        assert!(
            result.code == Some(1) && result.stderr.contains("admin token"),
            "{more:?}: {:?} {}",
            result.code,
            result.stderr
        );
    }
    let all = at(&cluster, EU, &["repo", "ls", "--json"]).await?.json()?;
    assert_eq!(all["prefixes"], json!([]));
    // A region may get the missing nodes later, so this is only a warning.
    let output = set(&cluster, EU, &["b", "--copies", "2"]).await?;
    let warning = "warning: fewer than 2 full nodes in ap-south, eu-west, us-east";
    assert!(output.code == Some(0) && output.stderr.contains(warning), "{}", output.stderr);
    let nothing = set(&cluster, EU, &["a", "--inherit", "copies", "--json"]).await?.json()?;
    assert_eq!((&nothing["prefix"], &nothing["before"]["copies"]), (&json!("a"), &Value::Null), "{nothing}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_admin_token_is_sent_only_to_its_own_node() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let server = cluster.nodes()[EU].registry.clone();
    for (node, code, message) in [(US, Some(1), "the folder belongs to another node"), (EU, Some(0), "")] {
        let mut command = program(&["repo", "set", "a", "--copies", "1", "--server", &server]);
        command.env("PORTOLAN_NODE_DATA_DIR", &cluster.nodes()[node].data);
        let result = run(command).await?;
        assert!(result.code == code && result.stderr.contains(message), "{:?} {}", result.code, result.stderr);
    }
    cluster.stop().await?;
    Ok(())
}

/// Reads the output of a watch until it has this number of lines, or until its end.
async fn read_samples(lines: &mut Lines<BufReader<ChildStdout>>, wanted: usize) -> Result<Vec<Value>> {
    let mut samples = Vec::new();
    while samples.len() < wanted
        && let Some(line) = tokio::time::timeout(WITHIN, lines.next_line()).await??
    {
        samples.push(serde_json::from_str(&line)?);
    }
    Ok(samples)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_output_is_marked_as_stale_and_a_watch_continues() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let image = Image::seeded(6, &[200_000]);
    cluster.registry(EU).push("cut/app", "v1", &image).await?;
    at(&cluster, US, &["image", "wait", "cut/app:v1", "--timeout", "60s"]).await?.success_output()?;
    wait::until("a response that is not stale", WITHIN, async || {
        let output = at(&cluster, US, &["repo", "show", "cut/app"]).await.and_then(CommandOutput::success_output);
        let output = output.map_err(|error| error.to_string())?;
        if output.contains("warning") { Err(output) } else { Ok(()) }
    })
    .await?;
    for away in [EU, AP] {
        cluster.kill(away).await?;
    }
    let by_digest = format!("cut/app@{}", image.manifest.digest);
    for arguments in [
        &["image", "status", "cut/app:v1"][..],
        &["image", "status", &by_digest],
        &["tag", "history", "cut/app:v1"],
        &["repo", "show", "cut/app"],
    ] {
        let text = at(&cluster, US, arguments).await?.success_output()?;
        assert!(text.contains("warning:") && text.contains("out of date (confirmed "), "{arguments:?}: {text}");
        let json = at(&cluster, US, &[arguments, &["--json"]].concat()).await?.json()?;
        assert!(json["stale_ms"].is_u64(), "{arguments:?}: {json}");
    }
    let listed = at(&cluster, US, &["repo", "ls"]).await?;
    assert!(listed.stdout.contains("out of date (confirmed "), "{}", listed.stdout);
    assert!(listed.code == Some(1) && listed.stderr.contains("lacks retention rules"), "{}", listed.stderr);
    let result = at(&cluster, US, &["image", "wait", &by_digest, "--timeout", "2s"]).await?;
    assert!(
        result.code == Some(1) && result.stderr.contains("no leader has confirmed it"),
        "{:?} {}",
        result.code,
        result.stderr
    );

    let server = cluster.nodes()[US].registry.clone();
    let mut command = program(&["image", "status", "cut/app:v1", "--watch", "--json", "--server", &server]);
    let mut watch = command.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(watch.stdout.take().ok_or("no output")?).lines();
    for sample in read_samples(&mut lines, 3).await? {
        assert!(sample["stale_ms"].is_u64(), "{sample}");
    }
    for away in [EU, AP] {
        cluster.restart(away)?;
    }
    let rest = read_samples(&mut lines, usize::MAX).await?;
    let last = rest.last().ok_or("the watch ended without a leader")?;
    assert_eq!((&last["done"], last.get("stale_ms")), (&json!(true), Some(&Value::Null)), "{rest:?}");
    assert_eq!(watch.wait().await?.code(), Some(0));
    cluster.stop().await?;
    Ok(())
}

/// Signs an image: pushes a manifest that refers to it, with its own blob.
async fn sign(registry: &Registry, repo: &str, image: &Image) -> Result<()> {
    let (empty, signature) = (Blob::new(b"{}".to_vec()), Blob::new(vec![7; 50_000]));
    for blob in [&empty, &signature] {
        registry.push_blob(repo, blob).await?;
    }
    let entry = |blob: &Blob, kind: &str| json!({"mediaType": kind, "digest": blob.digest, "size": blob.bytes.len()});
    let kind = portolan_test_kit::image::MANIFEST;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": kind,
        "artifactType": "application/vnd.test.signature",
        "config": entry(&empty, "application/vnd.oci.empty.v1+json"),
        "layers": [entry(&signature, "application/octet-stream")],
        "subject": entry(&image.manifest, kind),
    });
    let manifest = Blob::new(manifest.to_string().into_bytes());
    registry.push_manifest(repo, &manifest.digest.to_string(), kind, &manifest).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn image_wait_returns_when_the_image_and_its_signature_are_durable() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.kill(AP).await?;
    let image = Image::seeded(2, &[4_000_000, 200_000]);
    let registry = cluster.registry(EU);
    // The killed node may have been the leader.
    wait::until("a push", WITHIN, async || {
        registry.push("ci/app", "v1", &image).await.map_err(|error| error.to_string())
    })
    .await?;
    sign(&registry, "ci/app", &image).await?;
    let reference = format!("{}/ci/app:v1", cluster.nodes()[US].registry);

    // The command uses the host in the reference. It prints the missing copies and exits with 1.
    let result = portolan(&["image", "wait", &reference, "--regions", "us-east,ap-south", "--timeout", "2s"]).await?;
    assert_eq!(result.code, Some(1), "{}{}", result.stdout, result.stderr);
    assert!(result.stderr.contains("ci/app:v1 is not durable in ap-south"), "{}", result.stderr);
    assert!(result.stdout.contains("0 of 5") && result.stdout.contains("2 manifests"), "{}", result.stdout);
    let status = portolan(&["image", "status", &reference]).await?.success_output()?;
    assert!(status.contains("ap-south") && status.contains(&image.manifest.digest.to_string()), "{status}");

    // One command waits and another one watches during the transfer.
    let wait = ["image", "wait", &reference, "--regions", "us-east,ap-south", "--timeout", "80s"];
    let watch = ["image", "status", &reference, "--watch", "--json"];
    let (waited, watched, started) = tokio::join!(portolan(&wait), portolan(&watch), async {
        cluster.restart(AP)?;
        cluster.wait_ready(AP).await
    });
    started?;
    let waited = waited?.success_output()?;
    assert!(waited.contains("is durable in ap-south, us-east"), "{waited}");
    let samples = watched?.success_output()?;
    let samples: Vec<Value> = samples.lines().map(serde_json::from_str).collect::<std::result::Result<_, _>>()?;
    let (first, last) = (&samples[0], samples.last().ok_or("no sample")?);
    assert_eq!((&first["done"], &last["done"]), (&json!(false), &json!(true)), "{samples:?}");
    assert_eq!(region(last, "ap-south")["blobs"], json!(5), "{last}");
    let lines = portolan(&["image", "status", &reference, "--watch"]).await?.success_output()?;
    assert!(lines.contains("ap-south: 5 of 5 blobs") && lines.contains("all required copies exist"), "{lines}");

    // The first component of a name may look like a host. It belongs to the repository if there is such a repository.
    registry.push("ghcr.io/ci/app", "v1", &Image::seeded(7, &[1_000])).await?;
    for (name, want) in [("ghcr.io/ci/app:v1", "ghcr.io/ci/app"), ("quay.io/ci/app:v1", "ci/app")] {
        let report = at(&cluster, EU, &["image", "status", name, "--json"]).await?.json()?;
        assert_eq!(report["repository"], want, "{name}: {report}");
    }
    for (arguments, code, message) in [
        (&["image", "wait", "ci/app:v2"][..], 1, "MANIFEST_UNKNOWN"),
        (&["image", "status", "ci/none"], 1, "NAME_UNKNOWN"),
        (&["image", "wait", "ci/app:v1", "--regions", "mars"], 1, "known regions: ap-south, eu-west, us-east"),
        (&["image", "status", "CI/app"], 2, "invalid image reference"),
        (&["image", "wait", "ci/app:v1", "--regions", ""], 2, "separate region names with commas"),
    ] {
        let result = at(&cluster, EU, arguments).await?;
        assert!(
            result.code == Some(code) && result.stderr.contains(message),
            "{arguments:?}: {:?} {}",
            result.code,
            result.stderr
        );
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_of_a_tag_includes_its_deletion() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let (old, new) = (Image::seeded(8, &[1_000]), Image::seeded(9, &[1_000]));
    for image in [&old, &new] {
        cluster.registry(EU).push("team/app", "v1", image).await?;
    }
    let reference = format!("{}/team/app:v1", cluster.nodes()[US].registry);
    let text = portolan(&["tag", "history", &reference]).await?.success_output()?;
    let lines: Vec<&str> = text.lines().map(str::trim).skip_while(|line| !line.starts_with("REVISION")).collect();
    for (line, begin, image, end) in [(1, "2 ", &new, "current"), (2, "1 ", &old, "anonymous")] {
        let line = lines.get(line).copied().unwrap_or_default();
        let digest = image.manifest.digest.to_string();
        assert!(line.starts_with(begin) && line.contains(&digest) && line.ends_with(end), "{text}");
    }
    let manifest = format!("http://{}/v2/team/app/manifests/v1", cluster.nodes()[EU].registry);
    http_client().delete(manifest).timeout(WITHIN).send().await?.error_for_status()?;
    let text = at(&cluster, AP, &["tag", "history", "team/app:v1"]).await?.success_output()?;
    assert!(text.starts_with("team/app:v1   deleted") && !text.contains("current"), "{text}");
    let history = at(&cluster, AP, &["tag", "history", "team/app:v1", "--json"]).await?.json()?;
    let digests: Vec<&Value> = history["moves"].as_array().into_iter().flatten().map(|one| &one["digest"]).collect();
    let want = [Value::Null, json!(new.manifest.digest), json!(old.manifest.digest)];
    assert_eq!(digests, want.iter().collect::<Vec<_>>(), "{history}");
    let by_digest = format!("team/app@{}", old.manifest.digest);
    for (image, code, message) in [
        ("team/app:v2", 1, "team/app has never had a tag v2"),
        ("team/none", 1, "NAME_UNKNOWN"),
        (&by_digest, 2, "only tags have a history"),
    ] {
        let result = at(&cluster, EU, &["tag", "history", image]).await?;
        assert!(
            result.code == Some(code) && result.stderr.contains(message),
            "{image}: {:?} {}",
            result.code,
            result.stderr
        );
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rpo_lists_images_that_are_in_one_region_only() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    set(&cluster, EU, &["alone", "--regions", "eu-west"]).await?.success_output()?;
    let image = Image::seeded(3, &[500_000]);
    cluster.registry(EU).push("alone/app", "v1", &image).await?;
    cluster.registry(EU).push("shared/app", "v1", &Image::seeded(4, &[1_000])).await?;
    let rpo = async |node: usize, wanted: &(dyn Fn(&Value) -> bool + Sync)| {
        wait::until("the expected rpo", WITHIN, async || {
            let result = at(&cluster, node, &["rpo", "--json"]).await.map_err(|error| error.to_string())?;
            let report = result.json().map_err(|error| error.to_string())?;
            if wanted(&report) { Ok(report) } else { Err(report.to_string()) }
        })
        .await
    };
    let alone = |report: &Value| {
        report["incomplete"] == false && region(report, "eu-west")["images"] == json!(["alone/app:v1"])
    };
    for node in [EU, US, AP] {
        let report = rpo(node, &alone).await?;
        let west = region(&report, "eu-west");
        assert_eq!((&west["blobs"], &region(&report, "us-east")["blobs"]), (&json!(2), &json!(0)), "{report}");
        assert!(west["bytes"].as_u64() > Some(500_000) && west["oldest_ms"].is_u64(), "{report}");
    }
    let text = at(&cluster, AP, &["rpo"]).await?.success_output()?;
    assert!(text.contains("only in eu-west:\n  alone/app:v1") && !text.contains("shared"), "{text}");
    set(&cluster, US, &["alone", "--inherit", "regions"]).await?.success_output()?;
    rpo(AP, &|report: &Value| region(report, "eu-west")["blobs"] == 0).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn image_status_shows_the_rate_and_the_sources_of_a_transfer() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let token = cluster.nodes()[EU].data.join("admin.token");
    let token = token.to_str().ok_or("a path that is not UTF-8")?;
    let limit = |rate: &'static str| ["bandwidth", "set", rate, "--token-file", token];
    let output = at(&cluster, EU, &limit("2MB")).await?.success_output()?;
    assert!(output.contains("2.0 MB/s"), "{output}");

    // A push that waits for a second region would return only after the transfer.
    let one_region = ["repo", "set", "slow", "--ack-regions", "1", "--ack-copies", "1", "--token-file", token];
    at(&cluster, EU, &one_region).await?.success_output()?;
    cluster.registry(EU).push("slow/app", "v1", &Image::seeded(5, &[30_000_000])).await?;
    let number = |value: &Value| value.as_u64().unwrap_or_default();
    let is_in_progress = |report: &Value| {
        let south = region(report, "ap-south");
        number(&south["received_bytes"]) > 0 && number(&south["bytes_per_second"]) > 0 && number(&south["eta_ms"]) > 0
    };
    let report = status_until(&cluster, "slow/app:v1", is_in_progress).await?;
    let south = region(&report, "ap-south");
    assert!(number(&south["bytes_per_second"]) < 6_000_000, "{south}");
    assert!(number(&south["received_bytes"]) <= number(&south["missing_bytes"]), "{south}");
    let sources = south["sources"].as_array().ok_or("no sources")?;
    assert!(!sources.is_empty() && !sources.contains(&json!("ap-south-1")), "{south}");
    // After the removal of the limit, the active transfer continues at full speed.
    at(&cluster, US, &["bandwidth", "ls"]).await?.success_output()?;
    at(&cluster, EU, &limit("none")).await?.success_output()?;
    at(&cluster, AP, &["image", "wait", "slow/app:v1", "--timeout", "60s"]).await?.success_output()?;
    cluster.stop().await?;
    Ok(())
}
