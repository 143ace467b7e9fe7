//! A cluster whose prefix `hub` is a cache of docker-registry, and the pulls that the tests compare.

use crate::clients::upstreams::origin::{DockerRegistry, OriginProxy, words};
use crate::operator_cli::portolan;
use crate::scanning::fixtures::{WITHIN, run};
use portolan_oci::Digest;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, INDEX, Image, MANIFEST};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool, wait};
use reqwest::Method;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Time limit for a change that needs no scan.
pub(super) const CHANGE_WITHIN: Duration = Duration::from_secs(90);

/// The response to a request for a manifest.
#[derive(Debug)]
pub(super) struct ManifestResponse {
    pub(super) status: u16,
    pub(super) digest: Option<Digest>,
    pub(super) warning: String,
    pub(super) has_retry_after: bool,
    /// The message of an error.
    pub(super) message: String,
}

impl ManifestResponse {
    /// `name` is `REPO:TAG` or `REPO@DIGEST`.
    pub(super) async fn request(method: Method, address: &str, name: &str) -> Result<Self> {
        let (repo, reference) = name.split_once(['@', ':']).ok_or("no tag or digest")?;
        let request = http_client().request(method, format!("http://{address}/v2/{repo}/manifests/{reference}"));
        let response = request.header("accept", format!("{MANIFEST}, {INDEX}")).timeout(CHANGE_WITHIN).send().await?;

        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let body: Value = serde_json::from_slice(&response.bytes().await?).unwrap_or_default();
        let header = |name| headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect::<String>();
        Ok(Self {
            status,
            digest: header("docker-content-digest").parse().ok(),
            warning: header("warning"),
            has_retry_after: headers.contains_key("retry-after"),
            message: body["errors"][0]["message"].as_str().unwrap_or_default().to_owned(),
        })
    }

    pub(super) fn serves(&self, digest: Digest) -> bool {
        self.status == 200 && self.digest == Some(digest)
    }

    #[track_caller]
    pub(super) fn assert_serves(&self, digest: Digest) {
        assert!(self.serves(digest), "expected {digest}: {self:?}");
    }

    #[track_caller]
    pub(super) fn assert_refuses(&self, texts: &[&str]) {
        let has_texts = texts.iter().all(|text| self.message.contains(text));
        assert!(self.status == 403 && has_texts, "expected 403 with {texts:?}: {self:?}");
    }
}

pub(super) struct GatedCache {
    pub(super) cluster: Cluster,
    pub(super) origin: DockerRegistry,
    pub(super) proxy: Arc<OriginProxy>,
}

impl GatedCache {
    /// Starts a cache without a gate, unless a program is missing. Each pull of a tag asks the upstream.
    pub(super) async fn start(options: Options, programs: &[&str]) -> Result<Option<Self>> {
        if !programs.iter().chain(&["docker-registry"]).all(|program| tool::installed_or_skip(program, "cache gates")) {
            return Ok(None);
        }

        let (cluster, origin) = tokio::try_join!(Box::pin(Cluster::start(options)), DockerRegistry::start(""))?;
        let proxy = OriginProxy::start(&origin.address).await?;
        run(&cluster, &format!("upstream set hub --url http://{} --check 1ms", proxy.address)).await?;
        Ok(Some(Self { cluster, origin, proxy }))
    }

    pub(super) async fn run(&self, line: &str) -> Result<String> {
        run(&self.cluster, line).await
    }

    /// Pushes an image to the upstream as `REPO:TAG`, and returns its digest.
    pub(super) async fn publish(&self, name: &str, image: &Image) -> Result<Digest> {
        let (repo, tag) = name.split_once(':').ok_or("no tag")?;
        self.origin.client.push(repo, tag, image).await?;
        Ok(image.manifest.digest)
    }

    /// The same for an index of these platforms.
    pub(super) async fn publish_index(&self, name: &str, platforms: &[(Image, &str)]) -> Result<Digest> {
        let (repo, tag) = name.split_once(':').ok_or("no tag")?;
        for (image, _) in platforms {
            self.origin.client.push(repo, &image.manifest.digest.to_string(), image).await?;
        }

        let index = image::index(platforms);
        self.origin.client.push_manifest(repo, tag, INDEX, &index).await?;
        Ok(index.digest)
    }

    /// Deletes an image at the upstream, with its tags.
    pub(super) async fn withdraw(&self, repo: &str, digest: Digest) -> Result<()> {
        Ok(self.origin.client.delete_manifest(repo, &digest.to_string()).await?)
    }

    /// Requests a manifest at the first node.
    pub(super) async fn pull(&self, name: &str) -> Result<ManifestResponse> {
        self.pull_at(0, name).await
    }

    pub(super) async fn pull_at(&self, node: usize, name: &str) -> Result<ManifestResponse> {
        ManifestResponse::request(Method::GET, &self.cluster.nodes()[node].registry, name).await
    }

    /// Sends `HEAD` and then `GET`, checks that they agree, and returns the response to `GET`.
    pub(super) async fn head_and_pull(&self, node: usize, name: &str) -> Result<ManifestResponse> {
        let head = ManifestResponse::request(Method::HEAD, &self.cluster.nodes()[node].registry, name).await?;
        let get = self.pull_at(node, name).await?;
        assert_eq!((head.status, head.digest), (get.status, get.digest), "HEAD and GET of {name}: {get:?}");
        Ok(get)
    }

    /// Repeats a pull until its response is the wanted one. An earlier response that is not permitted fails the test.
    pub(super) async fn pull_until(
        &self,
        name: &str,
        is_permitted: impl Fn(&ManifestResponse) -> bool,
        is_wanted: impl Fn(&ManifestResponse) -> bool,
    ) -> Result<ManifestResponse> {
        wait::until(name, WITHIN, async || {
            let response = self.pull(name).await.map_err(|error| error.to_string())?;
            if is_wanted(&response) {
                return Ok(response);
            }
            assert!(is_permitted(&response), "{name}: {response:?}");
            Err(format!("{response:?}"))
        })
        .await
    }

    /// Repeats a pull while a scan or a signature is outstanding, as a client would.
    pub(super) async fn verdict(&self, name: &str) -> Result<ManifestResponse> {
        self.pull_until(name, |response| response.has_retry_after, |response| response.status != 503).await
    }

    /// Repeats a pull until a withheld image has passed.
    pub(super) async fn wait_passed(&self, name: &str, digest: Digest) -> Result<()> {
        let is_withheld = |response: &ManifestResponse| [403, 503].contains(&response.status);
        self.pull_until(name, is_withheld, |response| response.serves(digest)).await.map(drop)
    }

    /// Pulls a tag until its warning names the newer image. Each pull must return the old one.
    pub(super) async fn wait_held(&self, name: &str, old: Digest, new: Digest) -> Result<()> {
        let text = format!("a gate withholds the newer image {new}");
        let is_held = |response: &ManifestResponse| response.serves(old) && response.warning.contains(&text);
        self.pull_until(name, |response| response.serves(old), is_held).await.map(drop)
    }

    /// Pulls a tag until it has the new image. Each pull before that must return the old one.
    pub(super) async fn wait_moved(&self, name: &str, old: Digest, new: Digest) -> Result<()> {
        self.pull_until(name, |response| response.serves(old), |response| response.serves(new)).await.map(drop)
    }

    /// The row of an image in `gate withheld`, or `null`.
    pub(super) async fn withheld(&self, digest: Digest) -> Result<Value> {
        let report: Value = serde_json::from_str(&self.run("gate withheld hub --json").await?)?;
        let images = report["images"].as_array().ok_or_else(|| format!("no images in {report}"))?;
        Ok(images.iter().find(|image| image["digest"] == digest.to_string()).cloned().unwrap_or_default())
    }

    /// Waits until `gate check` fails, and lists a tag of this repository with this text among its reasons.
    pub(super) async fn wait_listed_by_check(&self, repo: &str, text: &str) -> Result<()> {
        let node = &self.cluster.nodes()[0];
        let token = node.data.join("admin.token");
        let line = format!("gate check hub --json --server {} --token-file {}", node.registry, token.display());

        wait::until(&format!("{repo} in `gate check`"), WITHIN, async || {
            let output = portolan(&words(&line)).await.map_err(|error| error.to_string())?;
            let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
            let mut failing = report["failing"].as_array().into_iter().flatten();
            let is_listed = failing.any(|tag| tag["repository"] == repo && tag["reasons"].to_string().contains(text));
            if is_listed && output.code == Some(1) { Ok(()) } else { Err(output.stdout + &output.stderr) }
        })
        .await
    }

    /// The number of requests that a node has sent to the upstream.
    pub(super) async fn requests_of(&self, node: usize) -> Result<f64> {
        Ok(self.cluster.metrics(node).await?.sum("portolan_upstream_requests_total"))
    }

    /// Kills all nodes, and starts them again.
    pub(super) async fn restart(&mut self) -> Result<()> {
        let nodes = 0..self.cluster.nodes().len();
        self.cluster.kill_all().await?;

        for node in nodes.clone() {
            self.cluster.restart(node)?;
        }
        for node in nodes {
            self.cluster.wait_writable(node).await?;
        }
        Ok(())
    }
}

pub(super) fn one_node() -> Options {
    Options { regions: vec!["eu"], ..Options::patient_with_changes() }
}

pub(super) fn three_nodes() -> Options {
    Options::patient_with_changes()
}

/// A small image. Each number gives another one.
pub(super) fn build(number: u64) -> Image {
    Image::seeded(number, &[1_000])
}
