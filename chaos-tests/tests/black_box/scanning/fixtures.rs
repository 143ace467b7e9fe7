//! Images with invented packages, the databases of `chaos-tests/scanning/`, and clusters that scan.

pub(crate) use portolan_chaos_tests::release_content::{archive, artifact, debian};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::{Result, layout, tool, wait};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// Trivy has a low priority, and other tests keep the machine busy.
pub(crate) const WITHIN: Duration = Duration::from_secs(300);
pub(crate) const DATABASE: &str = "tools/trivy-db:2";
pub(crate) const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scanning");
pub(crate) const TRIVY_IMAGE: &str = "localhost/trivy:test";
pub(crate) const SBOM_TYPE: &str = "application/vnd.cyclonedx+json";
const PASSES_PROBE: &str = r#"[ "$2" = probe.json ] && exec echo '{"SchemaVersion":2}'"#;

pub(crate) fn vulnerable() -> Result<Image> {
    debian(false, "amd64", &[])
}

pub(crate) fn patched() -> Result<Image> {
    debian(true, "amd64", &[])
}

/// An image without packages. A script in Trivy's place finds the word in its configuration.
pub(crate) fn empty(word: &str) -> Result<Image> {
    Ok(Image::with_command(&[archive(&[("hello.txt", b"hello\n")])?], "amd64", &[word]))
}

pub(crate) async fn java() -> Result<Image> {
    let folder = TempDir::new()?;
    let maven = folder.path().join("META-INF/maven/org.example/demo-log");
    std::fs::create_dir_all(&maven)?;
    std::fs::write(maven.join("pom.properties"), "groupId=org.example\nartifactId=demo-log\nversion=2.0\n")?;
    tool::run_in(WITHIN, Some(folder.path()), "python3", &["-m", "zipfile", "-c", "log.jar", "META-INF"]).await?;
    let jar = std::fs::read(folder.path().join("log.jar"))?;
    Ok(Image::of_layers(&[archive(&[("app/demo-log-2.0.jar", &jar)])?], "amd64"))
}

pub(crate) fn database(edition: u8) -> Result<Image> {
    Ok(artifact("db", std::fs::read(format!("{DATA}/db-{edition}.tar.gz"))?))
}

pub(crate) fn java_database() -> Result<Image> {
    Ok(artifact("javadb", std::fs::read(format!("{DATA}/java-db.tar.gz"))?))
}

/// Returns the path of the real Trivy, or prints that the test is skipped.
pub(crate) fn trivy_or_skip(test: &str) -> Option<PathBuf> {
    tool::installed_or_skip("trivy", test).then(|| tool::find("trivy"))?
}

/// Writes an image like the official one of Trivy as an archive, with the name [`TRIVY_IMAGE`].
pub(crate) async fn write_trivy_image(trivy: &Path, folder: &Path) -> Result<PathBuf> {
    let (program, busybox) = (std::fs::read(trivy)?, std::fs::read("/bin/busybox")?);
    let root = folder.join("trivy-root");
    std::fs::create_dir_all(&root)?;
    std::fs::write(root.join("layer.tar"), archive(&[("usr/local/bin/trivy", &program), ("bin/cp", &busybox)])?)?;
    let layer = Blob::new(std::fs::read(root.join("layer.tar"))?);
    let config = json!({
        "architecture": "amd64", "os": "linux", "config": {"Entrypoint": ["trivy"], "Env": ["PATH=/usr/local/bin:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [layer.digest]},
    });
    std::fs::write(root.join("config.json"), config.to_string())?;
    let manifest = json!([{"Config": "config.json", "RepoTags": [TRIVY_IMAGE], "Layers": ["layer.tar"]}]);
    std::fs::write(root.join("manifest.json"), manifest.to_string())?;
    tool::run_in(WITHIN, Some(&root), "tar", &["-cf", "../trivy.tar", "manifest.json", "config.json", "layer.tar"])
        .await?;
    Ok(folder.join("trivy.tar"))
}

/// Writes the first database and the vulnerable image as the OCI layouts `database` and `vulnerable`, with the tag `v1`.
pub(crate) fn write_layouts(folder: &Path) -> Result<()> {
    layout::write_image(&folder.join("database"), &database(1)?, "v1")?;
    layout::write_image(&folder.join("vulnerable"), &vulnerable()?, "v1")
}

/// Enables scanning in an installation that has both, and checks that Trivy finds the vulnerabilities in its sandbox.
pub(crate) async fn check_installation(portolan: impl AsyncFn(&[&str]) -> Result<String>) -> Result<()> {
    portolan(&["scan", "enable", "--database", DATABASE]).await?;
    let report = portolan(&["scan", "show", "team/scanned:v1", "--wait", "--json"]).await?;
    assert_eq!(findings(&serde_json::from_str(&report)?), "1,2,3", "{report}");
    // The test database is old, so the status fails until scanning is disabled.
    portolan(&["scan", "disable"]).await?;
    let status: Value = serde_json::from_str(&portolan(&["scan", "status", "--json"]).await?)?;
    assert!(status["nodes"][0]["sandbox"] == true && status["warnings"] == json!([]), "{status}");
    Ok(())
}

/// A shell script in Trivy's place. It gets `image` or `sbom` as `$1`, and passes the test scan of a node.
pub(crate) fn script(folder: &Path, name: &str, body: &str) -> Result<PathBuf> {
    let (path, new) = (folder.join(name), folder.join("new"));
    std::fs::write(&new, format!("#!/bin/sh\n{PASSES_PROBE}\n{body}\n"))?;
    std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755))?;
    std::fs::rename(new, &path)?;
    Ok(path)
}

pub(crate) fn scanning(mut options: Options, trivy: &Path) -> Options {
    options.environment.push(("PORTOLAN_SCAN_TRIVY", trivy.display().to_string()));
    options
}

/// Starts a cluster that scans with the first database.
pub(crate) async fn start(options: Options, trivy: &Path) -> Result<Cluster> {
    let cluster = Cluster::start(scanning(options, trivy)).await?;
    enable(&cluster).await?;
    Ok(cluster)
}

pub(crate) async fn enable(cluster: &Cluster) -> Result<()> {
    push(cluster, DATABASE, &database(1)?).await?;
    // An image would change its owner with each further node.
    wait_status(cluster, |status| status["nodes"].as_array().is_some_and(|nodes| nodes.len() == cluster.nodes().len()))
        .await?;
    run(cluster, &format!("scan enable --database {DATABASE}")).await.map(drop)
}

pub(crate) async fn push(cluster: &Cluster, name: &str, image: &Image) -> Result<()> {
    let (repo, tag) = name.split_once(['@', ':']).ok_or("no tag")?;
    Ok(cluster.admin_registry(cluster.running()[0], WITHIN).push(repo, tag, image).await?)
}

/// Runs a command at the first node that runs.
pub(crate) async fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(cluster.running()[0], &line.split_whitespace().collect::<Vec<_>>()).await
}

pub(crate) async fn get(cluster: &Cluster, target: &str) -> Result<Value> {
    let (status, text) = cluster.request(cluster.running()[0], reqwest::Method::GET, target, None).await?;
    if status.is_success() { Ok(serde_json::from_str(&text)?) } else { Err(format!("{target}: {text}").into()) }
}

/// Waits for a response of the admin API that satisfies a condition.
pub(crate) async fn wait_for(cluster: &Cluster, target: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until(target, WITHIN, async || match get(cluster, target).await {
        Ok(value) if holds(&value) => Ok(value),
        other => Err(other.map_or_else(|error| error.to_string(), |value| format!("{:.2000}", value.to_string()))),
    })
    .await
}

pub(crate) async fn wait_status(cluster: &Cluster, holds: impl Fn(&Value) -> bool) -> Result<Value> {
    wait_for(cluster, "scan", holds).await
}

/// The report of an image once the cluster has nothing more to do for it.
pub(crate) async fn report(cluster: &Cluster, image: &str) -> Result<Value> {
    wait_for(cluster, &format!("scan/report?image={image}"), |report| report["in_progress"] == false).await
}

/// The last digits of the vulnerabilities in a report: `1,2,3`.
pub(crate) fn findings(report: &Value) -> String {
    let ids =
        report["findings"].as_array().into_iter().flatten().filter_map(|finding| finding["id"].as_str()?.get(12..));
    ids.collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(",")
}

/// The sum of a metric over the nodes that run.
pub(crate) async fn total(cluster: &Cluster, metric: &str, label: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in cluster.running() {
        sum += cluster.metrics(node).await?.sum_with(metric, label);
    }
    Ok(sum)
}

pub(crate) async fn runs(cluster: &Cluster, step: &str) -> Result<f64> {
    total(cluster, "portolan_scan_runs_total", &format!("step=\"{step}\"")).await
}

/// The digests of the SBOMs that are attached to an image.
pub(crate) async fn sboms(cluster: &Cluster, repo: &str, image: &Image) -> Result<Vec<Value>> {
    let path = format!("/v2/{repo}/referrers/{}", image.manifest.digest);
    let list: Value = cluster.admin_registry(cluster.running()[0], WITHIN).get(&path).await?.json().await?;
    let all = list["manifests"].as_array().into_iter().flatten();
    Ok(all.filter(|one| one["artifactType"] == SBOM_TYPE).map(|one| one["digest"].clone()).collect())
}

#[track_caller]
pub(crate) fn assert_fails<T: std::fmt::Debug>(result: Result<T>, texts: &[&str]) {
    let error = result.map_err(|error| error.to_string().replace("\\\"", "\""));
    assert!(error.as_ref().is_err_and(|error| texts.iter().all(|text| error.contains(text))), "{texts:?}: {error:?}");
}
