//! Measures pushes of images whose layers are so small that only the requests and the syncs cost time.

use super::bench::Bench;
use super::load::{Client, Kind, Meter};
use super::package::Package;
use super::push::next_seed;
use super::row::{self, Row};
use super::target::{Target, Targets};
use crate::transfer::PushMethod;
use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_client;

const CLIENTS: usize = 8;
/// Sizes of the layers in bytes.
const LAYERS: [u64; 3] = [4 << 10; 3];
/// The methods for blobs, with their requests.
pub(super) const METHODS: [(PushMethod, &str); 2] =
    [(PushMethod::Monolithic, "POST and PUT"), (PushMethod::Streamed, "POST, PATCH and PUT")];

struct SmallImagePusher {
    http: reqwest::Client,
    address: String,
    repo: String,
    method: PushMethod,
}

impl Client for SmallImagePusher {
    async fn send(&mut self, number: usize, meter: &Meter) -> Result<Kind> {
        let package = Package::seeded(next_seed(), &LAYERS);
        let tag = package.tag();
        package.push_by(self.method, &self.http, &self.address, &self.repo, &tag).await?;
        meter.add(usize::try_from(package.size())?);
        // During the warm-up.
        if number == 0 {
            package.verify(&self.address, &self.repo, &tag).await?;
        }
        Ok(Kind::Write)
    }
}

/// Measures pushes by eight clients, with two methods for the blobs.
pub async fn small_images(bench: &mut Bench, targets: &Targets) {
    let mut note = "Each client pushes new images with three layers of 4 KiB to a repository of its own: the layers in \
        parallel, then the config and the manifest. Portolan responds to each upload after its fsyncs and a commit. \
        distribution and docker-registry fsync files, but no folders; zot by default fsyncs nothing.";
    for (method, requests) in METHODS {
        let title = format!("Push of small images, {requests}");
        let row = Row { scenario: "small-images", title: &title, load: "8 clients", unit: "images/s", note };
        let pusher = |target: &Target| SmallImagePusher {
            http: http_client(),
            address: target.address.clone(),
            repo: format!("compare/small-{}", next_seed()),
            method,
        };
        let clients = |target: &Target| -> Vec<SmallImagePusher> { (0..CLIENTS).map(|_| pusher(target)).collect() };
        row::measure(bench, &row, &targets.registries(), clients).await;
        note = "";
    }
}
