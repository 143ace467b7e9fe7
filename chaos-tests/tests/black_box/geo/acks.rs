//! The guarantees of an acknowledged push when regions are lost or cut off.

use super::{MIB, WITHIN, seed};
use portolan_test_kit::client::Failure;
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use serde_json::{Value, json};
use std::time::Instant;

const REPO: &str = "geo/acks";
const LAYER: usize = 8 * MIB as usize;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_is_acknowledged_only_with_copies_in_enough_regions() -> Result<()> {
    if !tool::root_or_skip("a_push_is_acknowledged_only_with_copies_in_enough_regions") {
        return Ok(());
    }
    let environment = vec![("PORTOLAN_UPLOADS_ACK_TIMEOUT_MS", "5000".to_owned())];
    let mut geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, environment, ..Plan::default() }).await?;
    let regions = geo.regions().await?;
    let leader = geo.cluster.leader().await?;
    let (second, third) = (geo.nodes_of(&regions[1])[0], geo.nodes_of(&regions[2])[0]);

    // The push waits for three regions, and one is cut off. It lacks a copy there, not a majority.
    geo.set_repos(leader, REPO, &json!({"ack": {"regions": 3, "copies": 1}})).await?;
    let image = Image::seeded(seed(), &[LAYER]);
    geo.wan.cut(&regions[2])?;
    let started = Instant::now();
    // On a busy machine, the copy in the second region may take longer than the node waits.
    let body = wait::until("a response that lists two regions", WITHIN, async || {
        match geo.cluster.registry(leader).push(REPO, "v1", &image).await {
            Err(Failure::Status { status, retry_after, body }) => {
                assert_eq!(status, 429, "{body}");
                assert!(retry_after.is_some(), "no Retry-After");
                if lacks_copy(&body, &regions[1]) { Err(body) } else { Ok(body) }
            }
            other => panic!("a push that cannot be acknowledged got {other:?}"),
        }
    })
    .await?;
    check_pending(&body, &image, &regions[..2])?;
    eprintln!("ACK_PENDING after {:.1} s", started.elapsed().as_secs_f64());
    let unknown = geo.cluster.registry(leader).manifest(REPO, "v1").await;
    assert!(matches!(&unknown, Err(Failure::Status { status, .. }) if *status == 404), "{unknown:?}");
    geo.wan.heal();
    wait::until("the acknowledgement of the same push", WITHIN, async || {
        geo.cluster.registry(leader).push(REPO, "v1", &image).await.map_err(|error| error.to_string())
    })
    .await?;

    // The push waits for two regions, and the first one is lost directly after the acknowledgement.
    geo.set_repos(leader, REPO, &json!({"ack": {"regions": 2, "copies": 1}})).await?;
    // The copy takes longer than all other steps.
    geo.set_all("rate=40mbit")?;
    let image = Image::seeded(seed() + 1, &[LAYER]);
    // On a busy machine, the copy may take longer than the node waits for it. The client then repeats the push.
    wait::until("the acknowledgement of a slow push", WITHIN, async || {
        geo.cluster.registry(second).push(REPO, "v2", &image).await.map_err(|error| error.to_string())
    })
    .await?;
    geo.cluster.kill(second).await?;
    geo.cluster.lose_disk(second)?;
    for at in [leader, third] {
        wait::until(&format!("the whole image at {}", geo.node(at).name), WITHIN, async || {
            match geo.cluster.registry(at).pull_and_compare(REPO, "v2", &image).await {
                Err(error @ Failure::WrongBytes(_)) => panic!("{error}"),
                other => other.map_err(|error| error.to_string()),
            }
        })
        .await?;
    }
    geo.down().await
}

/// Whether the response lists a blob that is not yet durable in this region.
fn lacks_copy(body: &str, region: &str) -> bool {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let mut lists = body["errors"].as_array().into_iter().flatten().map(|error| &error["detail"]["durable_on"]);
    lists.any(|nodes| !nodes.is_null() && !nodes.to_string().contains(region))
}

/// The response lists each blob of the image with the regions in which it is durable.
fn check_pending(body: &str, image: &Image, regions: &[String]) -> Result<()> {
    let body: Value = serde_json::from_str(body)?;
    let errors = body["errors"].as_array().ok_or("no errors")?;
    assert!(!errors.is_empty() && errors.iter().all(|error| error["code"] == "ACK_PENDING"), "{body}");
    for blob in image.blobs() {
        let digest = blob.digest.to_string();
        let detail = errors.iter().map(|error| &error["detail"]).find(|detail| detail["digest"] == digest.as_str());
        let durable = detail.ok_or_else(|| format!("{digest} is missing in {body}"))?["durable_on"].to_string();
        for region in regions {
            assert!(
                durable.contains(region.as_str()),
                "{digest} is durable in {region}, but the response lists {durable}"
            );
        }
    }
    Ok(())
}
