//! The cost of a search, and of a new database, for many reports. A script generates them.

use super::fixtures::{DATABASE, WITHIN, archive, database, get, push, runs, script, start, total, wait_status};
use futures::{StreamExt, TryStreamExt, stream};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Environment variable with the number of images.
const IMAGES: &str = "PORTOLAN_CHAOS_IMAGES";
/// As in a Debian image with a compiler.
const PACKAGES: usize = 800;
const FINDINGS: usize = 400;

fn generator() -> String {
    let name = |number: usize| format!("lib{:x}-package{number}", number.wrapping_mul(0x9e37_79b9) & 0xff_ffff);
    let package =
        |number| json!({"type": "library", "name": name(number), "version": format!("1.{number}.3-2+deb12u1")});
    let finding = |number| {
        json!({"VulnerabilityID": format!("CVE-2099-{}", 10_000 + 7 * number), "PkgName": name(number), "Severity": "HIGH",
               "InstalledVersion": format!("1.{number}.3-2+deb12u1"), "PublishedDate": "2026-01-01T00:00:00Z"})
    };
    let sbom = json!({"bomFormat": "CycloneDX", "components": (0..PACKAGES).map(package).collect::<Vec<_>>()});
    let report =
        json!({"SchemaVersion": 2, "Results": [{"Vulnerabilities": (0..FINDINGS).map(finding).collect::<Vec<_>>()}]});
    format!("[ $1 = image ] && echo '{sbom}' && exit\necho '{report}'")
}

/// Waits until all reports are current. Counting them takes a while, so it first watches the queue.
async fn wait_current(cluster: &Cluster, (count, matches): (usize, usize)) -> Result<()> {
    wait::until("an empty queue", WITHIN + Duration::from_secs(count as u64), async || {
        let done = runs(cluster, "match").await.map_err(|error| error.to_string())?;
        if done >= matches as f64 { Ok(()) } else { Err(format!("{done} matches")) }
    })
    .await?;
    wait_status(cluster, |status| status["images"] == json!({"scanned": count}) && status["outdated"] == 0)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_reads_no_blob_and_unchanged_reports_share_log_entries() -> Result<()> {
    let count: usize = std::env::var(IMAGES).map_or(Ok(300), |text| text.parse())?;
    let (folder, layer) = (TempDir::new()?, [archive(&[("file", b"text")])?]);
    let mut options = Options { regions: vec!["eu"], ..Options::patient() };
    options.environment.push(("PORTOLAN_SCAN_JOBS", "8".to_owned()));
    let cluster = start(options, &script(folder.path(), "trivy", &generator())?).await?;
    let push_one = async |number: usize| {
        let image = Image::with_command(&layer, "amd64", &[&number.to_string()]);
        push(&cluster, &format!("team/app{}:v{number}", number / 280), &image).await
    };
    stream::iter(0..count).map(push_one).buffer_unordered(16).try_collect::<()>().await?;
    wait_current(&cluster, (count, count)).await?;

    let opened = total(&cluster, "portolan_blob_open_total", "").await?;
    for (option, text, expected) in
        [("--cve", "CVE-2099-10007", count), ("--cve", "CVE-1", 0), ("--package", "*-package799", count)]
    {
        let began = Instant::now();
        let output = cluster.command(0, &["scan", "find", option, text, "--json"]).await?;
        eprintln!("scan find {option} {text}: {expected} of {count} images in {:.2?}", began.elapsed());
        let found: Value = serde_json::from_str(&output)?;
        assert_eq!((found["images"].as_array().map(Vec::len), &found["not_scanned"]), (Some(expected), &json!(0)));
    }
    let (mut after, mut paged) = (json!(""), 0);
    while let Some(cursor) = after.as_str() {
        let mut page = get(&cluster, &format!("scan/find?package=*&n=70&after={cursor}")).await?;
        (paged, after) = (paged + page["images"].as_array().map_or(0, Vec::len), page["next"].take());
    }
    assert_eq!((paged, total(&cluster, "portolan_blob_open_total", "").await?), (count, opened));

    let applied =
        async || Result::Ok(get(&cluster, "cluster").await?["nodes"][0]["applied"].as_u64().ok_or("no index")?);
    let (before, began) = (applied().await?, Instant::now());
    push(&cluster, DATABASE, &database(2)?).await?;
    wait_current(&cluster, (count, 2 * count)).await?;
    let (entries, seconds) = (applied().await? - before, began.elapsed().as_secs());
    eprintln!("a new database: {entries} log entries for {count} unchanged reports, in {seconds} s");
    assert!(entries < 30 + count as u64 / 100 + seconds / 2, "{entries}");
    assert_eq!(runs(&cluster, "sbom").await?, count as f64);
    Ok(())
}
