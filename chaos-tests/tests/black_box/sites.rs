//! Sites and their hub, each a real cluster.

mod deltas;
mod downloads;
mod failures;
mod filter;
mod following;
mod orders;
mod poor_links;
mod reports;
mod residency;
mod room;
mod selection;
mod versions;

use crate::operator_cli;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::Image;
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, Site, eventually, served_tags};
use serde_json::Value;

const APP: &str = "fleet/app";
const WEB: &str = "fleet/web";

/// A hub that enforces roles, and its site `ship`.
struct Fleet {
    hub: Cluster,
    admin: Registry,
    site: Site,
}

impl Fleet {
    async fn start(arguments: &[&str]) -> Result<Self> {
        Self::of(Cluster::start(Options { access: true, ..Site::one_node() }).await?, Site::one_node(), arguments).await
    }

    async fn of(hub: Cluster, site: Options, arguments: &[&str]) -> Result<Self> {
        let site = Site::start(&hub, "ship", site, arguments).await?;
        Ok(Self { admin: hub.admin_registry(0, CAUGHT_UP_WITHIN), hub, site })
    }

    /// A hub that keeps the blobs of a collected image for seconds, instead of a day.
    async fn with_short_pins(access: bool) -> Result<Self> {
        Self::of(Self::hub_with_short_pins(access).await?, Site::one_node(), &[]).await
    }

    async fn hub_with_short_pins(access: bool) -> Result<Cluster> {
        let mut options = Options { access, ..Site::one_node() };
        let times = [("PORTOLAN_UPLOADS_PIN_MS", "10s"), ("PORTOLAN_DELETES_GRACE_MS", "1s")];
        options.environment.extend(times.map(|(name, time)| (name, time.to_owned())));
        Cluster::start(options).await
    }

    /// Makes the hub forget images without a tag, as it does a week after their deletion.
    async fn collect_at_hub(&self, repo: &str, images: &[&Image]) -> Result<()> {
        self.at_hub("repo set fleet --restore 0s").await?;
        for image in images {
            self.admin.delete_manifest(repo, &image.manifest.digest.to_string()).await?;
        }

        let last = images.last().ok_or("no image")?;
        eventually("the collection of the blobs", async || {
            self.at_hub("gc run --wait").await?;
            let files = files_of(&self.hub.nodes()[0].data, &last.layers.last().ok_or("no layer")?.digest)?;
            if files.is_empty() { Ok(()) } else { Err(format!("{files:?}").into()) }
        })
        .await
    }

    async fn at_hub(&self, line: &str) -> Result<String> {
        run(&self.hub, line).await
    }

    async fn at_site(&self, line: &str) -> Result<String> {
        run(&self.site.cluster, line).await
    }

    /// Runs a command at the site, and returns its standard error.
    async fn warnings_at_site(&self, line: &str) -> Result<String> {
        let output = output_of(&self.site.cluster, line).await?;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
        Ok(output.stderr)
    }

    async fn push(&self, repo: &str, tag: &str, bytes: usize) -> Result<Image> {
        let image = Image::seeded(rand::random(), &[bytes]);
        self.admin.push(repo, tag, &image).await?;
        Ok(image)
    }

    /// Pushes a small image to [`APP`], and waits until the site serves it.
    async fn deliver(&self, tag: &str) -> Result<Image> {
        let image = self.push(APP, tag, 1_000).await?;
        self.wait_listed(&format!("?image={APP}:{tag}"), |site| site["has_image"] == true).await?;
        Ok(image)
    }

    async fn wait_listed(&self, query: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<()> {
        eventually("a state in the list of sites", async || {
            let list: Value = self.admin.get(&format!("/api/v1/sites{query}")).await?.json().await?;
            if is_wanted(&list["sites"][0]) { Ok(()) } else { Err(list.to_string().into()) }
        })
        .await
    }

    async fn wait_current(&self) -> Result<()> {
        self.wait_listed("", |site| site["state"] == "current").await
    }

    async fn tags(&self, repo: &str) -> Result<Vec<String>> {
        Ok(served_tags(&self.site.client, repo).await?.into_keys().collect())
    }

    /// The bytes of blobs that the site has received since its start.
    async fn fetched(&self) -> Result<f64> {
        Ok(self.site.cluster.metrics(0).await?.sum("portolan_upstream_bytes_total"))
    }

    async fn wait_fetched(&self, bytes: f64) -> Result<()> {
        eventually("a download", async || Ok((self.fetched().await? >= bytes).then_some(()).ok_or("too few bytes")?))
            .await
    }
}

async fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(0, &Vec::from_iter(line.split(' '))).await
}

/// Runs a command that may fail.
async fn output_of(cluster: &Cluster, line: &str) -> Result<operator_cli::CommandOutput> {
    let node = &cluster.nodes()[0];
    let mut command = operator_cli::program(&Vec::from_iter(line.split(' ')));
    command.env("PORTOLAN_SERVER", &node.registry);
    command.env("PORTOLAN_ADMIN_TOKEN_FILE", node.data.join("admin.token"));
    operator_cli::run(command).await
}

fn has_error(report: &Value, words: &str) -> bool {
    report["error"].as_str().is_some_and(|error| error.contains(words))
}

/// Waits for the status of a digest of [`APP`].
async fn wait_status(site: &Site, image: &Image, wanted: u16) -> Result<()> {
    eventually("the status of a manifest", async || {
        let status = site.client.get(&format!("/v2/{APP}/manifests/{}", image.manifest.digest)).await?.status();
        if status == wanted { Ok(()) } else { Err(format!("{status} instead of {wanted}").into()) }
    })
    .await
}

/// Whether the site has stored a manifest of [`APP`]. Unlike a pull, this fetches nothing.
async fn is_stored(site: &Site, image: &Image) -> Result<bool> {
    let response = site.client.get(&format!("/api/v1/images?image={}", pinned(image))).await?;
    Ok(response.status() != 404)
}

/// The name of an image of [`APP`] with its digest.
fn pinned(image: &Image) -> String {
    format!("{APP}@{}", image.manifest.digest)
}

/// Pulls an image of [`APP`] by its digest.
async fn pull_pinned(site: &Site, image: &Image) -> Result<()> {
    Ok(site.client.pull_and_compare(APP, &image.manifest.digest.to_string(), image).await?)
}
