//! Deltas from a hub to its sites.

use super::{APP, Fleet, output_of};
use crate::deltas::{OUTCOMES, version};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::site::{Site, eventually};
use portolan_test_kit::wan::proxy::Faults;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const DELTA: &str = "application/vnd.portolan.delta.v1";

impl Fleet {
    /// Returns the bytes on the link per byte of the layer.
    pub(super) async fn cost_of(&self, tag: &str, image: &Image) -> Result<f64> {
        let before = self.site.link.forwarded();
        self.admin.push(APP, tag, image).await?;
        self.site.wait_equal(&self.admin, APP).await?;
        self.site.client.pull_and_compare(APP, tag, image).await?;
        Ok((self.site.link.forwarded() - before) as f64 / image.layers[0].bytes.len() as f64)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_sites_get_a_rebuild_from_one_encoding_and_report_the_saved_bytes() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let other = Site::start(&fleet.hub, "shop", Site::one_node(), &[]).await?;
    for (number, limit) in [(1, 1.1), (2, 0.1)] {
        let cost = fleet.cost_of(&format!("v{number}"), &version(number, 1)).await?;
        assert!(cost < limit, "{cost}");
        other.wait_equal(&fleet.admin, APP).await?;
    }
    assert_eq!(fleet.hub.metrics(0).await?.sum("portolan_replication_deltas_encoded_total"), 1.0);
    other.wait_report(|report| report["delta_saved_bytes"].as_u64() > Some(1 << 20)).await?;
    fleet.wait_listed("", |site| site["delta_saved_bytes"].as_u64() > Some(1 << 20)).await?;
    assert!(fleet.at_site("upstream ls").await?.contains("deltas have saved"));
    let admin = fleet.hub.admin().ok_or("the hub has no admin")?;
    let request = http_client().get(format!("http://{}/ui/sites", fleet.hub.nodes()[0].registry));
    let page = request.basic_auth(&admin.name, Some(&admin.secret)).send().await?.text().await?;
    assert!(page.contains("Saved by deltas") && page.contains("MB<"), "{page}");
    let unrelated = fleet.cost_of("other", &Image::seeded(1, &[3_000_000])).await?;
    assert!(unrelated < 1.01, "{unrelated}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_delta_resumes_after_a_crash_of_both_sides() -> Result<()> {
    let (mut fleet, image) = (Fleet::start(&[]).await?, version(2, 40));
    fleet.cost_of("v1", &version(1, 40)).await?;
    fleet.site.link.set(Faults { rate: 400_000, ..Faults::default() });
    let (before, size) = (fleet.fetched().await?, image.layers[0].bytes.len() as f64);
    fleet.admin.push(APP, "v2", &image).await?;
    fleet.wait_fetched(before + 0.2 * size).await?;
    fleet.site.set_offline(true);
    fleet.site.wait_report(|report| report["error"].is_string()).await?;
    fleet.site.crash().await?;
    fleet.hub.kill(0).await?;
    fleet.hub.restart(0)?;
    fleet.site.link.set(Faults::default());
    fleet.site.wait_equal(&fleet.admin, APP).await?;
    fleet.site.client.pull_and_compare(APP, "v2", &image).await?;
    let rest = fleet.fetched().await? / size;
    assert!(rest > 0.0 && rest < 0.3, "{rest}");
    assert_eq!(std::fs::read_dir(fleet.site.cluster.nodes()[0].data.join("fetches"))?.count(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_with_a_damaged_base_fetches_the_blob_and_the_base() -> Result<()> {
    let mut options = Site::one_node();
    options.environment.push(("PORTOLAN_STORAGE_VERIFY_READS", "never".to_owned()));
    let (fleet, base) = (Fleet::of(Cluster::start(Site::one_node()).await?, options, &[]).await?, version(1, 1));
    fleet.cost_of("v1", &base).await?;
    let mut damaged = base.layers[0].bytes.clone();
    damaged[1_500_000..1_500_100].fill(0);
    std::fs::write(&files_of(&fleet.site.cluster.nodes()[0].data, &base.layers[0].digest)?[0], damaged)?;
    fleet.cost_of("v2", &version(2, 1)).await?;
    assert_eq!(fleet.site.cluster.metrics(0).await?.sum_with(OUTCOMES, "outcome=\"wrong\""), 1.0);
    // Without a pull, because the site may be offline by then.
    eventually("an intact base", async || {
        let files = files_of(&fleet.site.cluster.nodes()[0].data, &base.layers[0].digest)?;
        let is_intact = std::fs::read(files.first().ok_or("no file")?)? == base.layers[0].bytes;
        if is_intact { Ok(()) } else { Err("it is damaged".into()) }
    })
    .await?;
    fleet.site.set_offline(true);
    eventually("the image", async || Ok(fleet.site.client.pull_and_compare(APP, "v1", &base).await?)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_proposed_base_that_the_repository_shows_gives_a_delta() -> Result<()> {
    let (hub, old, new) = (Cluster::start(Site::one_node()).await?, version(1, 1), version(2, 1));
    let url = format!("http://{}/v2/{APP}/blobs/{}", hub.nodes()[0].registry, new.layers[0].digest);
    let (client, base) = (http_client(), old.layers[0].digest.to_string());
    let get = async |bases: &str, tag: &str| {
        eventually("a response", async || {
            let request = client.get(&url).header("portolan-delta-bases", bases);
            let response = request.header("range", "bytes=10-").header("if-range", tag).send().await?;
            if response.status() == 202 { Err("the hub encodes".into()) } else { Ok(response) }
        })
        .await
    };
    let is_delta = async |bases| get(bases, "\"x\"").await.map(|response| response.headers()["content-type"] == DELTA);
    hub.registry(0).push("secret/app", "v1", &old).await?;
    hub.registry(0).push(APP, "v2", &new).await?;
    assert!(!is_delta(&*base).await?, "the base of another repository");
    hub.registry(0).push(APP, "v1", &old).await?;
    assert!(is_delta(&base).await? && !is_delta("").await? && !is_delta("sha256:1,,x").await?);

    let whole = get(&base, "\"another\"").await?;
    let rest = get(&base, whole.headers()["etag"].to_str()?).await?;
    assert!(whole.status() == 200 && rest.status() == 206 && whole.headers()["cache-control"] == "private, no-store");
    assert!(whole.bytes().await?[10..] == rest.bytes().await?);

    let purge = output_of(&hub, "image purge fleet/app:v1 --reason leak --yes").await?;
    assert!(purge.code == Some(1) && purge.stderr.contains("other repositories"), "{}", purge.stderr);
    assert!(!is_delta(&base).await?, "a purged base");
    Ok(())
}

/// A layer with one file of random bytes for each seed and size in MB.
fn layer_of(files: &[(u64, usize)]) -> Result<Image> {
    let mut archive = tar::Builder::new(Vec::new());
    for (seed, megabytes) in files {
        let mut content = vec![0; megabytes * 1_000_000];
        StdRng::seed_from_u64(*seed).fill_bytes(&mut content);

        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, format!("app/{seed}"), content.as_slice())?;
    }
    Ok(Image::of_layers(&[archive.into_inner()?], "amd64"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_beginning_or_a_large_new_file_does_not_end_a_delta() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.cost_of("v1", &layer_of(&[(1, 3), (2, 18)])?).await?;

    let cost = fleet.cost_of("v2", &layer_of(&[(3, 3), (2, 18)])?).await?;
    assert!(cost < 0.2, "a new beginning took {cost} of the layer");

    let cost = fleet.cost_of("v3", &layer_of(&[(3, 3), (4, 18), (2, 18)])?).await?;
    assert!(cost < 0.55, "a new file took {cost} of the layer");
    Ok(())
}
