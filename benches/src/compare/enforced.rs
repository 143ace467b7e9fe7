//! Measures small reads at a node that enforces access control, beside nginx.

use super::bench::Bench;
use super::http::Check;
use super::read::{self, REPO, Reference, TAG};
use super::row::{self, Row};
use super::target::{ANSWER_WITHIN, PORTOLAN_1, Target, Targets};
use crate::token;
use bytes::Bytes;
use hyper::Method;
use hyper::header::HeaderValue;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::metrics::Metrics;
use std::time::Duration;

const ROBOT: &str = "reader";
const CLIENTS: usize = 64;
pub(super) const ROWS: usize = 3;

/// Measures GET of a manifest by tag and by digest, and of a small blob.
///
/// # Errors
/// Portolan does not start or stop, or refuses the image or the robot.
pub async fn reads(bench: &mut Bench) -> Result<()> {
    bench.prepare("a node that enforces access control");
    let targets = Targets::start_enforcing(bench.plan.baseline.clone()).await?;
    bench.skip_all(&targets.failures);
    let image = Image::seeded(1, &[4_000, 10_000]);
    let mut secrets = Vec::new();
    for cluster in targets.clusters() {
        cluster.admin_registry(0, Duration::from_secs(30)).push(REPO, TAG, &image).await?;
        secrets.push(cluster.add_robot(0, ROBOT, REPO, "reader").await?);
    }
    let rows: [(&str, String, &Blob); ROWS] = [
        ("Manifest GET by tag", read::manifest_path(Reference::Tag, &image), &image.manifest),
        ("Manifest GET by digest", read::manifest_path(Reference::Digest, &image), &image.manifest),
        ("Small blob GET", format!("/v2/{REPO}/blobs/{}", image.layers[0].digest), &image.layers[0]),
    ];
    let mut note = "Each request has the token of a robot. Portolan checks it, counts the pull, and writes its log and \
        its audit log. nginx gets the same requests, and does none of this.";
    for (title, path, content) in rows {
        targets.put_static(&path, &[Bytes::copy_from_slice(&content.bytes)])?;
        // For each row, because tokens expire.
        let signed_in = sign_in(&targets, &secrets).await?;
        let (title, load) = (format!("{title} with a token"), format!("{CLIENTS} clients"));
        let row = Row { scenario: "enforced", title: &title, load: &load, unit: "requests/s", note };
        let check = Check { length: Some(content.bytes.len() as u64), digest: Some(content.digest) };
        row::measure(bench, &row, &signed_in, |target| read::readers(CLIENTS, target, &Method::GET, &path, check))
            .await;
        note = "";
    }
    for target in targets.all().iter().filter(|target| target.name == PORTOLAN_1) {
        let lost = Metrics::of(&target.ops[0], ANSWER_WITHIN).await?.sum("portolan_audit_lost_events_total");
        if lost > 0.0 {
            bench.skip(format!("enforced: {lost} lines of the audit log, which the node could not write in time"));
        }
    }
    targets.stop().await
}

/// Returns all targets with a token. The clusters come first, and nginx gets the token of the first one.
async fn sign_in(targets: &Targets, secrets: &[String]) -> Result<Vec<Target>> {
    let mut headers = Vec::new();
    for (nodes, secret) in targets.clusters().iter().map(Cluster::nodes).zip(secrets) {
        let token = token::for_pulls(&nodes[0].registry, REPO, (ROBOT, secret)).await?;
        headers.push(HeaderValue::try_from(format!("Bearer {token}"))?);
    }
    let pairs = targets.all().into_iter().zip(headers.into_iter().cycle());
    Ok(pairs.map(|(target, header)| Target { authorization: Some(header), ..target }).collect())
}
