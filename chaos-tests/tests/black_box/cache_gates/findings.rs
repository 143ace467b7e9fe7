//! Gates that refuse the findings of Trivy.

use super::setup::{GatedCache, ManifestResponse, one_node, three_nodes};
use crate::clients::skopeo::pull_and_compare;
use crate::scanning::fixtures::{
    DATABASE, WITHIN, assert_fails, database, debian, enable, get, patched, push, scanning, trivy_or_skip, vulnerable,
};
use futures::future::try_join_all;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::json;
use std::os::unix::fs::symlink;
use tempfile::TempDir;

const GATE: &str = "gate set hub --caches all --deny-severity critical --max-database-age 3650d";
/// The critical finding of the vulnerable image.
const OLD_CVE: &str = "CVE-2099-0001";
/// The critical finding that the second database adds to each image.
const NEW_CVE: &str = "CVE-2099-0005";

/// Pulls `v1` of each repository with skopeo, by its tag and by its digest.
async fn assert_pulls_continue(cache: &GatedCache, served: &[(&str, Image)]) -> Result<()> {
    for (repo, image) in served {
        pull_and_compare(&cache.cluster, 0, &format!("hub/{repo}:v1"), image).await?;
        pull_and_compare(&cache.cluster, 0, &format!("hub/{repo}@{}", image.manifest.digest), image).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_first_pull_gets_a_vulnerable_image_or_platform() -> Result<()> {
    let Some(trivy) = trivy_or_skip("no_first_pull_gets_a_vulnerable_image_or_platform") else { return Ok(()) };
    let Some(mut cache) = GatedCache::start(scanning(three_nodes(), &trivy), &[]).await? else { return Ok(()) };
    enable(&cache.cluster).await?;
    cache.run(GATE).await?;

    // All nodes get their first requests before the scan.
    let bad = cache.publish("bad:v1", &vulnerable()?).await?;
    let names = ["hub/bad:v1".to_owned(), format!("hub/bad@{bad}")];
    let requests = (0..3).flat_map(|node| names.iter().map(move |name| (node, name)));
    for response in try_join_all(requests.map(|(node, name)| cache.pull_at(node, name))).await? {
        assert!([403, 503].contains(&response.status), "{response:?}");
    }
    for name in &names {
        cache.verdict(name).await?.assert_refuses(&[OLD_CVE]);
        cache.head_and_pull(2, name).await?.assert_refuses(&[OLD_CVE]);
    }

    let platforms = [(patched()?, "amd64"), (debian(false, "arm64", &[])?, "arm64")];
    let [amd64, arm64] = platforms.each_ref().map(|(image, _)| image.manifest.digest);
    let index = cache.publish_index("app:v1", &platforms).await?;
    cache.verdict("hub/app:v1").await?.assert_serves(index);
    cache.verdict(&format!("hub/app@{amd64}")).await?.assert_serves(amd64);
    cache.verdict(&format!("hub/app@{arm64}")).await?.assert_refuses(&[OLD_CVE]);
    assert_fails(cache.run("image promote hub/app:v1 prod/app:v1").await, &["is withheld", OLD_CVE]);

    // The platform that clients use becomes vulnerable, so the tag stays.
    let next = cache.publish_index("app:v1", &[(vulnerable()?, "amd64")]).await?;
    let row = wait::until("the reason", WITHIN, async || {
        cache.pull("hub/app:v1").await.map_err(|error| error.to_string())?.assert_serves(index);
        let row = cache.withheld(next).await.map_err(|error| error.to_string())?;
        if row["reason"].to_string().contains(OLD_CVE) { Ok(row) } else { Err(row.to_string()) }
    })
    .await?;
    assert_eq!([&row["tag"], &row["served_digest"]], [&json!("v1"), &json!(index)]);
    cache.wait_held("hub/app:v1", index, next).await?;
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn served_images_outlast_their_exception_the_scanner_and_a_new_vulnerability() -> Result<()> {
    const EXCEPTION: &str = "scan exception set hub CVE-2099-0001 --only hub/excused --reason INC-42 --for";
    let Some(trivy) = trivy_or_skip("served images and findings") else { return Ok(()) };
    let folder = TempDir::new()?;
    let link = folder.path().join("trivy");
    symlink(&trivy, &link)?;
    let Some(mut cache) = GatedCache::start(scanning(one_node(), &link), &["skopeo"]).await? else { return Ok(()) };
    enable(&cache.cluster).await?;
    cache.run(GATE).await?;

    cache.run(&format!("{EXCEPTION} 1d")).await?;
    let served = [("app", patched()?), ("excused", vulnerable()?)];
    for (repo, image) in &served {
        let digest = cache.publish(&format!("{repo}:v1"), image).await?;
        cache.verdict(&format!("hub/{repo}:v1")).await?.assert_serves(digest);
    }
    cache.run(&format!("{EXCEPTION} 1s")).await?;
    cache.wait_listed_by_check("hub/excused", OLD_CVE).await?;
    assert_pulls_continue(&cache, &served).await?;

    // Without Trivy, the rescans for the new database stay pending.
    std::fs::remove_file(&link)?;
    cache.restart().await?;
    push(&cache.cluster, DATABASE, &database(2)?).await?;
    cache.run("scan run hub/app:v1").await?;
    assert_pulls_continue(&cache, &served).await?;
    assert_eq!(get(&cache.cluster, "scan/report?image=hub/app:v1").await?["in_progress"], true);

    let new = cache.publish("app:v1", &debian(true, "amd64", &["demo-extra".to_owned()])?).await?;
    let by_digest = format!("hub/app@{new}");
    let address = &cache.cluster.nodes()[0].registry;
    let (head, get, ()) = tokio::try_join!(
        ManifestResponse::request(Method::HEAD, address, &by_digest),
        cache.pull(&by_digest),
        assert_pulls_continue(&cache, &served),
    )?;
    for response in [head, get] {
        assert!(response.status == 503 && response.has_retry_after, "{response:?}");
    }

    symlink(&trivy, &link)?;
    cache.restart().await?;
    cache.wait_listed_by_check("hub/app", NEW_CVE).await?;
    cache.verdict(&by_digest).await?.assert_refuses(&[NEW_CVE]);
    assert_pulls_continue(&cache, &served).await?;
    cache.cluster.kill_all().await
}
