//! Measures the decision about a user with many groups. A node remembers decisions until somebody changes a role, so
//! the first request after each change shows the cost.

use super::plan::AccessPlan;
use crate::compare::bench::Bench;
use crate::compare::http::{Check, Connection};
use crate::compare::load::Meter;
use crate::compare::outcome::Better;
use crate::token;
use futures::stream::{self, StreamExt, TryStreamExt};
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::report::stats;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const REPO: &str = "bench/groups/app";
const PASSWORD: &str = "correct horse battery";
/// Requests to the admin API that are sent at the same time.
const CONCURRENT: usize = 32;
const WITHIN: Duration = Duration::from_secs(60);

/// Compares a user with many groups, one of which may read the repository, with a user who may read it directly.
///
/// # Errors
/// The cluster fails.
pub async fn run(bench: &mut Bench<AccessPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let note = format!(
        "Latency of GET of a manifest by digest over one connection, median of {} requests. Before each first request, \
         a role of somebody else changes.",
        plan.changes
    );
    let chart = bench.chart("groups", "Decision about a user with groups", ("ms", Better::Lower), note);
    bench.prepare(&format!("{} groups", plan.groups));
    let mut cluster = Cluster::start(Options { regions: vec!["solo"], access: true, ..Options::default() }).await?;
    let admin = cluster.admin_registry(0, WITHIN);
    let image = Image::seeded(2, &[1_000]);
    admin.push(REPO, "v1", &image).await?;
    create(&admin, plan.groups).await?;
    let path = format!("/v2/{REPO}/manifests/{}", image.manifest.digest);
    let address = cluster.nodes()[0].registry.clone();
    for (user, label) in [("few", "no group".to_owned()), ("many", format!("{} groups", plan.groups))] {
        let token = token::for_pulls(&address, REPO, (user, PASSWORD)).await?;
        let mut connection = Connection::new(&address).with_token(&token)?;
        for _ in 0..plan.repetitions {
            if !bench.enter(&format!("a user with {label}"), Duration::from_secs(10)) {
                continue;
            }
            let (mut first, mut next) = (Vec::new(), Vec::new());
            for change in 0..plan.changes {
                let role = if change % 2 == 0 { "reader" } else { "writer" };
                grant(&admin, "bench/other", "few", role).await?;
                first.push(latency(&mut connection, &path).await?);
                next.push(latency(&mut connection, &path).await?);
            }
            bench.add_value(chart, "first request after a change", &label, stats::median(&first));
            bench.add_value(chart, "next request", &label, stats::median(&next));
        }
    }
    cluster.stop().await?;
    Ok(())
}

async fn latency(connection: &mut Connection, path: &str) -> Result<f64> {
    let started = Instant::now();
    connection.read(Method::GET, path, Check::default(), &Meter::default()).await?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

/// Creates both users and the groups.
async fn create(admin: &Registry, groups: usize) -> Result<()> {
    for user in ["few", "many"] {
        change(admin, Method::POST, "users", &json!({"name": user, "password": PASSWORD})).await?;
    }
    let group = |number: usize| async move {
        let name = format!("group-{number}");
        change(admin, Method::POST, "groups", &json!({"name": name})).await?;
        change(admin, Method::PUT, &format!("groups/{name}"), &json!({"add_members": ["many"]})).await
    };
    stream::iter((0..groups).map(group)).buffer_unordered(CONCURRENT).try_collect::<Vec<()>>().await?;
    grant(admin, REPO, "few", "reader").await?;
    grant(admin, REPO, &format!("group-{}", groups / 2), "reader").await
}

async fn grant(admin: &Registry, prefix: &str, principal: &str, role: &str) -> Result<()> {
    let wanted = json!({"prefix": prefix, "principal": principal, "role": role});
    change(admin, Method::PUT, "roles", &wanted).await
}

async fn change(admin: &Registry, method: Method, path: &str, body: &Value) -> Result<()> {
    let response = admin.admin(method, path, Some(body)).await?;
    let status = response.status();
    if status.is_success() { Ok(()) } else { Err(format!("{path}: {status}: {}", response.text().await?).into()) }
}
