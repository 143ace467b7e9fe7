//! Measures pushes of images. The sizes of the layers follow a study; see [`super::study`].

use super::bench::{Bench, ChartId, flush_disks};
use super::load::{self, Client, Kind, Meter, Until};
use super::outcome::Better;
use super::package::Package;
use super::push::next_seed;
use super::study::{self, LAYERS};
use super::target::{Target, Targets, rotated};
use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_client;
use std::sync::Arc;
use std::time::Duration;

const REPO: &str = "compare/images";
const CLIENTS: usize = 4;
const WITHIN: Duration = Duration::from_secs(120);

struct ImagePusher {
    http: reqwest::Client,
    address: String,
    packages: Arc<Vec<Package>>,
    first: usize,
}

impl Client for ImagePusher {
    async fn send(&mut self, number: usize, meter: &Meter) -> Result<Kind> {
        let at = self.first + number;
        let package = self.packages.get(at).ok_or("all images are used")?;
        package.push(&self.http, &self.address, REPO, &package.tag()).await?;
        meter.add(usize::try_from(package.size())?);
        Ok(Kind::Write)
    }
}

/// Measures pushes of new images by four clients, with the same number of images each.
pub async fn images(bench: &mut Bench, targets: &Targets) {
    let each = (bench.plan.images / CLIENTS).max(1);
    let note = format!(
        "{CLIENTS} clients push {each} images each, as docker does: layers in parallel, then the config and the \
         manifest. All content is new. Layer sizes have a log-normal distribution with a median of 4 MiB and a \
         shortened tail: 1 GiB becomes 64 MiB."
    );
    let title = format!("Push of images of {LAYERS} layers");
    let chart = bench.chart("images", title, ("MiB/s", Better::Higher), note);
    for repetition in 0..bench.plan.repetitions {
        bench.prepare("new images");
        let seeds: Vec<u64> = (0..each * CLIENTS).map(|_| next_seed()).collect();
        let packages = seeds.iter().map(|seed| Package::seeded(*seed, &study::layer_sizes(*seed, LAYERS)));
        let packages = Arc::new(packages.collect::<Vec<_>>());
        for target in rotated(&targets.registries(), repetition) {
            if !bench.begin("push of images", target, Duration::from_secs(10)) {
                continue;
            }
            if let Err(error) = push_images(bench, chart, target, &packages, each).await {
                bench.add_error(chart, &clients(), target.name, &error);
            }
        }
    }
}

fn clients() -> String {
    format!("{CLIENTS} clients")
}

async fn push_images(
    bench: &mut Bench,
    chart: ChartId,
    target: &Target,
    packages: &Arc<Vec<Package>>,
    each: usize,
) -> Result<()> {
    flush_disks().await?;
    let pusher = |client| ImagePusher {
        http: http_client(),
        address: target.address.clone(),
        packages: Arc::clone(packages),
        first: client * each,
    };
    let usage_at_start = target.start_usage()?;
    let until = Until::Requests { each, within: WITHIN.min(bench.time_limit.remaining()) };
    let mut sample = load::run(target, (0..CLIENTS).map(pusher).collect(), until).await?;
    target.settle().await?;
    sample.usage = target.usage_since(&usage_at_start)?;
    let case = clients();
    bench.add(chart, &case, target.name, sample.mib_per_second(), &sample);
    for package in packages.iter() {
        if let Err(error) = package.verify(&target.address, REPO, &package.tag()).await {
            bench.add_error(chart, &case, target.name, &error);
        }
    }
    Ok(())
}
