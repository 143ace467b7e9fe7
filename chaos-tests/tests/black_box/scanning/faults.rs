//! A script in Trivy's place hangs, crashes, prints nonsense, and looks around.

use super::fixtures::{
    DATABASE, WITHIN, assert_fails, database, empty, enable, findings, get, push, report, run, runs, sboms, scanning,
    script, start, total, wait_for, wait_status,
};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Prints one package, or one finding.
const WORKS: &str = r#"
if [ "$1" = image ]; then
    echo '{"bomFormat":"CycloneDX","serialNumber":"'$$'","components":[{"type":"library","name":"a","version":"1"}]}'
else
    echo '{"SchemaVersion":2,"Results":[{"Vulnerabilities":[{"VulnerabilityID":"CVE-2099-0001","PkgName":"a"}]}]}'
fi"#;
/// Leaves its process id in the folder of the job.
const HANGS: &str = "echo $$ >new && mv new pid; exec sleep 1000";

/// The word in the image, what the script does, and a part of the error.
const FAULTS: [(&str, &str, &str); 8] = [
    ("crash", "echo first >&2; printf 'out of\\033 luck\\n' >&2; kill -SEGV $$", "out of  luck"),
    ("nonsense", "echo '<html>'; exit", "invalid output"),
    ("silent", "exit", "invalid output"),
    ("other", "echo '{}'; exit", "invalid output"),
    ("endless", "exec cat /dev/zero", "the output of Trivy exceeds the limit of 64 MiB"),
    ("nested", "head -c 2000000 /dev/zero | tr '\\0' '['; exit", "objects and lists"),
    ("greedy", "head -c 150000000 /dev/zero | tail -c 150000000 | sleep 1000", "more than 100 MiB of memory"),
    (
        "crowded",
        "echo '{\"bomFormat\":\"CycloneDX\",\"components\":['; od -An -vtx8 -w8 -N400000 /dev/urandom | \
         sed 's/.*/{\"type\":\"library\",\"name\":\"&\"},/'; echo '{\"type\":\"library\",\"name\":\"a\"}]}'; exit",
        "list of packages exceeds the limit of 192 KiB",
    ),
];

fn one_node(variables: &[(&'static str, &str)]) -> Options {
    let mut options = Options { regions: vec!["eu"], ..Options::patient() };
    options.environment.extend(variables.iter().map(|(name, value)| (*name, (*value).to_owned())));
    options
}

fn jobs(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cluster.nodes()[node].data.join("scan/jobs"));
    entries.into_iter().flatten().flatten().map(|entry| entry.path()).filter(|path| !path.ends_with("probe")).collect()
}

/// Returns the node at which a script hangs, and the folder of that process in `/proc`.
async fn hanging(cluster: &Cluster) -> Result<(usize, PathBuf)> {
    let at = |node| Some((node, std::fs::read_to_string(jobs(cluster, node).first()?.join("pid")).ok()?));
    let find = async || cluster.running().into_iter().find_map(at).ok_or_else(String::new);
    let (node, pid) = wait::until("a job", WITHIN, find).await?;
    Ok((node, Path::new("/proc").join(pid.trim())))
}

async fn wait_ended(process: &Path) -> Result<()> {
    wait::until("the end of the script", WITHIN, async || match std::fs::read_to_string(process.join("stat")) {
        Ok(stat) if !stat.contains(") Z ") => Err(stat),
        _ => Ok(()),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_output_fails_the_image_with_its_reason_and_a_retry_follows() -> Result<()> {
    let folder = TempDir::new()?;
    let faults: String =
        FAULTS.map(|(word, act, _)| format!("if grep -qsr '\"{word}\"' image; then {act}; fi\n")).concat();
    let trivy = script(folder.path(), "trivy", &(faults + WORKS))?;
    let cluster =
        start(one_node(&[("PORTOLAN_SCAN_MEMORY_BYTES", "100MiB"), ("PORTOLAN_SCAN_JOBS", "2")]), &trivy).await?;
    for (word, _, error) in FAULTS {
        let image = empty(word)?;
        push(&cluster, &format!("team/app:{word}"), &image).await?;
        let failed = report(&cluster, &format!("team/app:{word}")).await?;
        assert!(failed["state"] == "failed" && failed["error"].to_string().contains(error), "{word}: {failed}");
        cluster.registry(0).pull_and_compare("team/app", word, &image).await?;
    }
    assert_eq!(get(&cluster, "scan/find?package=*").await?["not_scanned"], FAULTS.len());
    wait_status(&cluster, |status| status["problems"].to_string().contains("have all failed")).await?;
    let events = get(&cluster, "events?on=scan.finished").await?;
    assert!(events["events"][0]["data"]["state"] == "failed" && events["events"][FAULTS.len()].is_null(), "{events}");

    script(folder.path(), "trivy", WORKS)?;
    wait_for(&cluster, &format!("scan/report?image=team/app:{}", FAULTS[7].0), |report| report["state"] == "scanned")
        .await?;
    // An empty object is no report without findings.
    script(folder.path(), "trivy", &format!("[ $1 = image ] || exec echo '{{}}'\n{WORKS}"))?;
    push(&cluster, "team/app:match", &empty("match")?).await?;
    assert_eq!(report(&cluster, "team/app:match").await?["state"], "failed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_ends_at_its_time_limit_or_at_the_size_of_the_image() -> Result<()> {
    let folder = TempDir::new()?;
    let limits = one_node(&[("PORTOLAN_SCAN_TIMEOUT_MS", "2s"), ("PORTOLAN_SCAN_IMAGE_BYTES", "10KiB")]);
    let cluster = start(limits, &script(folder.path(), "trivy", "sleep 1000 & wait")?).await?;
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    assert!(report(&cluster, "team/app:v1").await?["error"].to_string().contains("has not finished within 2s"));
    push(&cluster, "team/app:large", &Image::seeded(1, &[20_000])).await?;
    assert!(report(&cluster, "team/app:large").await?["error"].to_string().contains("scan.image_bytes"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_script_reaches_only_its_own_folder() -> Result<()> {
    let folder = TempDir::new()?;
    let trivy = script(folder.path(), "trivy", WORKS)?;
    let cluster = start(one_node(&[]), &trivy).await?;
    let (node, listener) = (&cluster.nodes()[0], std::net::TcpListener::bind("127.0.0.1:0")?);
    std::fs::write(folder.path().join("beside"), "secret")?;
    let attempts = [
        ("own", "echo x >own && cat cache/db/metadata.json".to_owned()),
        ("token", format!("cat {}/admin.token", node.data.display())),
        ("beside", format!("cat {}/beside", folder.path().display())),
        ("jobs", "ls ..".to_owned()),
        ("database", "echo x >>cache/db/metadata.json".to_owned()),
        ("network", format!("bash -c 'echo >/dev/tcp/127.0.0.1/{}'", listener.local_addr()?.port())),
        ("variables", "env | grep -v -e ^TMPDIR= -e ^PWD=".to_owned()),
    ];
    let tries = attempts.map(|(name, attempt)| format!("({attempt}) >/dev/null 2>&1 && printf '{name} ' >&2\n"));
    script(folder.path(), "trivy", &format!("{}echo nice $(nice) >&2; exit 1", tries.concat()))?;
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    let error = report(&cluster, "team/app:v1").await?["error"].to_string();
    let (reached, nice) =
        error.split_once("): ").and_then(|(_, line)| line.split_once(" nice ")).ok_or(error.clone())?;
    assert!(nice.trim_end_matches('"').parse::<i32>()? >= 10, "{error}");
    if get(&cluster, "scan").await?["nodes"][0]["sandbox"] == true {
        assert_eq!(reached, "own");
    } else {
        eprintln!("skipped: the_script_reaches_only_its_own_folder (the kernel has no Landlock)");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_takes_over_if_the_owner_dies() -> Result<()> {
    let (folder, image) = (TempDir::new()?, empty("sh")?);
    let mut cluster = start(Options::patient(), &script(folder.path(), "trivy", HANGS)?).await?;
    push(&cluster, "team/app:v1", &image).await?;
    run(&cluster, "image wait team/app:v1").await?;
    let (owner, process) = hanging(&cluster).await?;
    assert_eq!(std::fs::read_to_string(process.join("oom_score_adj"))?, "1000\n");
    assert_fails(run(&cluster, "scan show team/app:v1 --wait --timeout 200ms").await, &["has not finished"]);
    script(folder.path(), "trivy", WORKS)?;
    cluster.kill(owner).await?;
    wait_ended(&process).await?;
    assert_eq!(findings(&report(&cluster, "team/app:v1").await?), "1");

    cluster.restart(owner)?;
    cluster.wait_writable(owner).await?;
    wait_status(&cluster, |status| status["warnings"] == json!([])).await?;
    push(&cluster, "team/copy:v1", &image).await?;
    report(&cluster, "team/copy:v1").await?;
    assert_eq!((sboms(&cluster, "team/app", &image).await?.len(), runs(&cluster, "sbom").await?), (1, 1.0));
    assert_eq!(jobs(&cluster, owner), [] as [PathBuf; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_leaves_no_report_no_sbom_and_no_job() -> Result<()> {
    let (folder, image) = (TempDir::new()?, empty("sh")?);
    let cluster = start(one_node(&[]), &script(folder.path(), "trivy", WORKS)?).await?;
    push(&cluster, "team/app:v1", &image).await?;
    report(&cluster, "team/app:v1").await?;
    let blobs = cluster.nodes()[0].data.join("blobs").display().to_string();
    let find_sbom = async || tool::run(WITHIN, "grep", &["-r", "CycloneDX", &blobs]).await;
    find_sbom().await?;
    script(folder.path(), "trivy", HANGS)?;
    run(&cluster, "scan run team/app:v1").await?;
    let (_, process) = hanging(&cluster).await?;
    run(&cluster, "image purge team/app:v1 --yes --reason test").await?;
    wait_ended(&process).await?;
    wait::until("no job", WITHIN, async || jobs(&cluster, 0).pop().map_or(Ok(()), |job| Err(format!("{job:?}"))))
        .await?;
    assert_fails(find_sbom().await, &["exit status: 1"]);
    push(&cluster, "team/other:v1", &image).await?;
    assert_eq!(get(&cluster, "scan/report?image=team/other:v1").await?["state"], "pending");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_waits_for_a_scanner_in_its_own_region() -> Result<()> {
    let folder = TempDir::new()?;
    let cluster = Cluster::start(scanning(Options::patient(), &folder.path().join("{name}"))).await?;
    enable(&cluster).await?;
    let status = wait_status(&cluster, |status| status["problems"].to_string().contains("no node can scan")).await?;
    assert!(status["warnings"][0].to_string().contains("correct scan.trivy"), "{status}");
    for node in &cluster.nodes()[..2] {
        script(folder.path(), &node.name, WORKS)?;
    }
    run(&cluster, &format!("repo set eu --never-outside {}", cluster.nodes()[2].region)).await?;
    push(&cluster, "eu/app:v1", &empty("sh")?).await?;
    wait_for(&cluster, "scan/report?image=eu/app:v1", |report| report["error"].to_string().contains("in a region"))
        .await?;
    script(folder.path(), &cluster.nodes()[2].name, WORKS)?;
    assert_eq!(report(&cluster, "eu/app:v1").await?["state"], "scanned");
    let bytes = "portolan_scan_layer_bytes_total";
    assert_eq!(total(&cluster, bytes, "").await?, cluster.metrics(2).await?.sum(bytes));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_layer_is_no_failed_attempt() -> Result<()> {
    let folder = TempDir::new()?;
    let mut cluster = Cluster::start(scanning(Options::patient(), &folder.path().join("{name}"))).await?;
    enable(&cluster).await?;
    run(&cluster, &format!("image wait {DATABASE}")).await?;
    run(&cluster, &format!("repo set far --regions {}", cluster.nodes()[2].region)).await?;
    cluster.registry(2).push("far/app", "v1", &empty("sh")?).await?;
    cluster.kill(2).await?;
    script(folder.path(), &cluster.nodes()[0].name, WORKS)?;
    wait::until("a failed read", WITHIN, async || match total(&cluster, "portolan_blob_open_total", "failed").await {
        Ok(count) if count > 0.0 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    assert_eq!(get(&cluster, "scan/report?image=far/app:v1").await?["state"], "pending");
    cluster.restart(2)?;
    assert_eq!(report(&cluster, "far/app:v1").await?["state"], "scanned");
    assert!(!get(&cluster, "events?on=scan.finished").await?.to_string().contains("failed"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_ends_when_it_takes_the_reserve_of_the_data_folder() -> Result<()> {
    if !tool::root_or_skip("a_scan_ends_when_it_takes_the_reserve_of_the_data_folder") {
        return Ok(());
    }
    let (folder, disk) = (TempDir::new()?, Tmpfs::mount(1_024).await?);
    let limits = one_node(&[("PORTOLAN_STORAGE_RESERVE_BYTES", "640MiB"), ("PORTOLAN_SCAN_TIMEOUT_MS", "60s")]);
    let trivy = script(folder.path(), "trivy", "fallocate -l 400MiB layer && exec sleep 1000")?;
    let cluster = start(Options { folder: Some(disk.path().join("data")), ..limits }, &trivy).await?;
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    let failed = report(&cluster, "team/app:v1").await?;
    assert!(failed["state"] == "failed" && failed["error"].to_string().contains("almost full"), "{failed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_reports_are_stale_and_scans_wait() -> Result<()> {
    let folder = TempDir::new()?;
    let mut cluster = start(Options::patient(), &script(folder.path(), "trivy", WORKS)?).await?;
    push(&cluster, "team/app:v1", &empty("one")?).await?;
    report(&cluster, "team/app:v1").await?;
    std::fs::remove_file(folder.path().join("trivy"))?;
    wait_status(&cluster, |status| status["problems"].to_string().contains("no node can scan")).await?;
    push(&cluster, "team/app:v2", &empty("two")?).await?;
    cluster.kill(1).await?;
    cluster.kill(2).await?;
    script(folder.path(), "trivy", WORKS)?;
    for (target, expected) in [
        ("find?cve=CVE-2099-0001", "team/app"),
        ("report?image=team/app:v1", "CVE-2099-0001"),
        ("report?image=team/app:v2", "pending"),
    ] {
        let response = cluster.registry(0).get(&format!("/api/v1/scan/{target}")).await?;
        assert!(response.headers().contains_key("warning") && response.text().await?.contains(expected), "{target}");
    }
    assert_fails(run(&cluster, "scan show team/app:v1 --wait --timeout 200ms").await, &["has not finished"]);
    cluster.restart(1)?;
    cluster.restart(2)?;
    assert_eq!(findings(&report(&cluster, "team/app:v2").await?), "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_and_an_edge_node_have_the_reports_and_never_scan() -> Result<()> {
    let folder = TempDir::new()?;
    let arguments = ["--witness", "ap", "--edge", "office"].map(str::to_owned).into();
    let options = Options { regions: vec!["eu", "us", "ap", "office"], arguments, ..Options::patient() };
    let cluster = Cluster::start(scanning(options, &script(folder.path(), "trivy", WORKS)?)).await?;
    push(&cluster, DATABASE, &database(1)?).await?;
    run(&cluster, &format!("scan enable --database {DATABASE}")).await?;
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    report(&cluster, "team/app:v1").await?;
    for node in [2, 3] {
        assert_eq!(findings(&cluster.portolan(node, &["scan", "show", "team/app:v1", "--wait"]).await?), "1");
        assert!(!cluster.nodes()[node].data.join("scan").exists());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_image_leaves_the_search_and_returns_without_another_scan() -> Result<()> {
    let (folder, image) = (TempDir::new()?, empty("sh")?);
    let cluster = start(one_node(&[]), &script(folder.path(), "trivy", WORKS)?).await?;
    push(&cluster, "team/app:v1", &image).await?;
    let before = report(&cluster, "team/app:v1").await?;
    let url = format!("http://{}/v2/team/app/manifests/{}", cluster.nodes()[0].registry, image.manifest.digest);
    http_client().delete(url).send().await?.error_for_status()?;
    let found = get(&cluster, "scan/find?cve=CVE-2099-0001").await?;
    assert_eq!(json!([found["images"], found["not_scanned"]]), json!([[], 0]));
    run(&cluster, "gc restore team/app:v1").await?;
    assert_eq!(report(&cluster, "team/app:v1").await?, before);
    assert_eq!((sboms(&cluster, "team/app", &image).await?.len(), runs(&cluster, "sbom").await?), (1, 1.0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trivy_that_cannot_start_is_a_problem_and_fails_no_image() -> Result<()> {
    let folder = TempDir::new()?;
    let trivy = script(folder.path(), "trivy", WORKS)?;
    let cluster = start(one_node(&[]), &trivy).await?;
    wait_status(&cluster, |status| !status["database"].is_null()).await?;
    let older = script(folder.path(), "older", "")?;
    std::fs::write(&older, "#!/bin/sh\necho 'unknown flag: --disable-telemetry' >&2; exit 1")?;
    std::fs::rename(older, trivy)?;
    let status = wait_status(&cluster, |status| status["problems"].to_string().contains("no node can scan")).await?;
    assert!(status["warnings"].to_string().contains("unknown flag"), "{status}");
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    script(folder.path(), "trivy", WORKS)?;
    assert_eq!(findings(&report(&cluster, "team/app:v1").await?), "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_publishes_no_file_to_which_the_cache_links() -> Result<()> {
    let folder = TempDir::new()?;
    let hidden = script(folder.path(), "hidden", "")?;
    let links = format!("ln -s {} cache/fanal/fanal.db\n{WORKS}", hidden.display());
    let cluster = start(one_node(&[]), &script(folder.path(), "trivy", &links)?).await?;
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    assert!(report(&cluster, "team/app:v1").await?["error"].to_string().contains("cannot read the cache of Trivy"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trivy_that_rejects_its_cache_reads_the_layers_once_more() -> Result<()> {
    let version = |number: u8| {
        format!(
            "if [ $5 = cyclonedx ]; then echo {number} >cache/fanal/fanal.db\n\
             elif grep -q {number} cache/fanal/fanal.db; then set sbom\n\
             else echo 'open image/blobs/sha256/0: no such file' >&2; exit 1; fi\n{WORKS}"
        )
    };
    let folder = TempDir::new()?;
    let cluster = start(one_node(&[]), &script(folder.path(), "trivy", &version(1))?).await?;
    push(&cluster, "team/app:v1", &empty("sh")?).await?;
    report(&cluster, "team/app:v1").await?;
    script(folder.path(), "trivy", &version(2))?;
    push(&cluster, DATABASE, &database(2)?).await?;
    assert!(report(&cluster, "team/app:v1").await?["error"].is_null());
    assert_eq!(runs(&cluster, "sbom").await?, 2.0);
    Ok(())
}
