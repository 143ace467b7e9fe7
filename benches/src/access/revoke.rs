//! Measures how fast a revocation reaches another region.

use super::plan::AccessPlan;
use crate::compare::bench::Bench;
use crate::compare::outcome::Better;
use crate::compare::wan::unavailable;
use crate::geo::site::TOPOLOGY;
use crate::token;
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::{Method, StatusCode};
use std::time::{Duration, Instant};

const REPO: &str = "bench/revoke";
const WITHIN: Duration = Duration::from_secs(30);
/// Pause between two pulls of the robot.
const PAUSE: Duration = Duration::from_millis(2);
/// Time for which the robot pulls before the revocation.
const BEFORE: Duration = Duration::from_millis(300);

/// Revokes robots in the leader's region, while they pull in another one.
///
/// # Errors
/// The WAN or the cluster fails.
pub async fn run(bench: &mut Bench<AccessPlan>) -> Result<()> {
    if let Some(reason) = unavailable() {
        return Err(reason.into());
    }
    let note = "A robot pulls a manifest in a region at a distance of 100 ms, with a token. The secret that the token \
                comes from is revoked in the leader's region. The command returns when every node has applied the \
                change.";
    let chart = bench.chart("wan-revoke", "Revocation of a robot", ("ms", Better::Lower), note);
    bench.prepare("a cluster across regions");
    let environment = vec![("RUST_LOG", "warn".to_owned())];
    let geo = Geo::start(TOPOLOGY, Plan { access: true, environment, ..Plan::default() }).await?;
    let regions = geo.regions().await?;
    let [near, far] = [regions.first(), regions.last()].map(|region| region.cloned().unwrap_or_default());
    let first_of = |region: &str| geo.nodes_of(region).first().copied().ok_or("a region without nodes");
    let (near, at) = (first_of(&near)?, first_of(&far)?);
    let image = Image::seeded(3, &[1_000]);
    let admin = geo.cluster.admin_registry(near, WITHIN);
    admin.push(REPO, "v1", &image).await?;
    let path = format!("/v2/{REPO}/manifests/{}", image.manifest.digest);
    for repetition in 0..bench.plan.repetitions {
        if !bench.enter("a revocation", Duration::from_secs(10)) {
            continue;
        }
        let robot = format!("robot-{repetition}");
        let secret = geo.cluster.add_robot(near, &robot, REPO, "reader").await?;
        let address = geo.node(at).registry.clone();
        let url = format!("http://{address}{path}");
        let pulls = geo::run_in_region(far.clone(), async move || {
            let token = token::for_pulls(&address, REPO, (&robot, &secret)).await?;
            pull_until_refused(&url, &token).await
        });
        let robot = format!("secrets?principal=robot-{repetition}");
        let revocation = async {
            tokio::time::sleep(BEFORE).await;
            let started = Instant::now();
            admin.admin(Method::DELETE, &robot, None).await?.error_for_status()?;
            Ok::<_, portolan_test_kit::Error>((started, Instant::now()))
        };
        let (refused, (started, returned)) = tokio::try_join!(pulls, revocation)?;
        for (case, end) in [("first refusal in the other region", refused), ("end of the command", returned)] {
            bench.add_value(chart, case, "3 regions", end.saturating_duration_since(started).as_secs_f64() * 1e3);
        }
    }
    geo.down().await
}

/// Pulls until the node refuses the token, and returns that time.
async fn pull_until_refused(url: &str, token: &str) -> Result<Instant> {
    let http = http_client();
    let get = || http.get(url).bearer_auth(token).send();
    wait::until("the first pull", WITHIN, async || match get().await {
        Ok(response) if response.status().is_success() => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    let deadline = Instant::now() + WITHIN;
    while get().await?.status() != StatusCode::UNAUTHORIZED {
        if Instant::now() > deadline {
            return Err("the node never refused the revoked robot".into());
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(Instant::now())
}
