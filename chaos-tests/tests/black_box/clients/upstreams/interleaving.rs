//! Whatever both registries do in a migration, a tag keeps the last write that the cluster has acknowledged.

use super::mock::{MockRegistry, plain};
use super::node::{UpstreamNode, digest_of};
use futures::future::try_join_all;
use portolan_test_kit::cluster::Options;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, seed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const REPO: &str = "old/app";
const TAGS: u64 = 24;
const AT_ONCE: u64 = 4;
const STEPS: usize = 8;

/// The steps of one tag. Those of other tags and a repeated import run at the same time.
struct TagRun<'t> {
    node: &'t UpstreamNode,
    mock: &'t MockRegistry,
    images: &'t [Image],
    tag: String,
    /// The last acknowledged write: a digest, or nothing after a deletion.
    written: Option<Option<String>>,
    steps: Vec<&'static str>,
}

impl TagRun<'_> {
    /// Pulls the tag, which also checks it at the old registry.
    async fn check(&self) -> Result<Option<String>> {
        let response = self.node.client.get(&format!("/v2/{REPO}/manifests/{}", self.tag)).await?;
        let found = match response.status().as_u16() {
            404 => None,
            _ => Some(response.error_for_status()?.headers()["docker-content-digest"].to_str()?.to_owned()),
        };
        assert!(self.written.as_ref().is_none_or(|written| *written == found), "{}: {:?}", self.tag, self.steps);
        Ok(found)
    }

    async fn step(&mut self, rng: &mut StdRng) -> Result<()> {
        let (node, tag, current) = (self.node, &self.tag, self.check().await?);
        let other = &self.images[rng.random_range(0..self.images.len())];
        // Most writes repeat the present image, because these move nothing.
        let same = self.images.iter().find(|image| Some(digest_of(image)) == current);
        let image = same.filter(|_| rng.random_bool(0.7)).unwrap_or(other);
        let step = match rng.random_range(0..10) {
            0 | 1 => {
                node.cluster.registry(rng.random_range(0..3)).push(REPO, tag, image).await?;
                self.written = Some(Some(digest_of(image)));
                "push"
            }
            2 => {
                node.run(&format!("image promote staging@{} {REPO}:{tag}", digest_of(image))).await?;
                self.written = Some(Some(digest_of(image)));
                "promotion"
            }
            3 if current.is_some() => {
                assert_eq!(node.delete(&format!("{REPO}/manifests/{tag}")).await?, 202);
                self.written = Some(None);
                "deletion"
            }
            4 => {
                self.mock.state().remove(tag);
                "deletion at the old registry"
            }
            _ => {
                self.mock.state().put("app", tag, other);
                "push to the old registry"
            }
        };
        self.steps.push(step);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_upstream_undoes_an_acknowledged_write() -> Result<()> {
    let (mut node, seed) = (UpstreamNode::with(Options::patient()).await?, seed());
    let mock = node.mock(plain, "old --migrate --check 1ms").await?;
    let images = [1, 2, 3].map(|seed| Image::seeded(seed, &[100]));
    for image in &images {
        node.client.push("staging", &digest_of(image), image).await?;
    }
    node.run("upstream import old --every 1s").await?;
    let play = async |number: u64| {
        let (tag, mut rng) = (format!("t{number}"), StdRng::seed_from_u64(seed ^ number));
        mock.state().put("app", &tag, &images[0]);
        let mut run = TagRun { node: &node, mock: &mock, images: &images, tag, written: None, steps: Vec::new() };
        for _ in 0..rng.random_range(1..=STEPS) {
            run.step(&mut rng).await?;
        }
        Result::Ok(run)
    };
    let mut runs = Vec::new();
    for round in 0..TAGS / AT_ONCE {
        runs.extend(try_join_all((round * AT_ONCE..(round + 1) * AT_ONCE).map(&play)).await?);
    }
    // The last pass would move each tag that still follows.
    let last = Image::seeded(9, &[100]);
    for run in &runs {
        mock.state().put("app", &run.tag, &last);
    }
    let changed = runs.iter().filter(|run| run.written.is_some()).count();
    let counts = format!("equal: {}, changed here: {changed}, missing: 0", runs.len() - changed);
    node.expect("upstream rm old --yes", 0, &[&counts]).await?;
    for run in runs {
        assert_eq!(run.check().await?, run.written.unwrap_or(Some(digest_of(&last))));
    }
    node.cluster.kill_all().await
}
