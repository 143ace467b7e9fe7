//! Access control on bad days: a region that is cut off, new keys under load, a wrong clock, and a stolen node.

use portolan_chaos_tests::fault::Fault;
use portolan_chaos_tests::faults::{World, clock};
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options, fast_changes};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Error, Result, seed, tool, wait};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

const REPO: &str = "team/app";
const TAGS: &str = "/v2/team/app/tags/list";
/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);

/// What the robot `ci` shows to a node.
#[derive(Clone, Copy)]
enum Proof<'a> {
    Secret(&'a str),
    Token(&'a str),
}

/// The status of the response to the robot `ci`.
async fn status(cluster: &Cluster, node: usize, path: &str, proof: Proof<'_>) -> Result<u16> {
    let request = http_client().get(format!("http://{}{path}", cluster.nodes()[node].registry)).timeout(WITHIN);
    let request = match proof {
        Proof::Secret(secret) => request.basic_auth("ci", Some(secret)),
        Proof::Token(token) => request.bearer_auth(token),
    };
    Ok(request.send().await?.status().as_u16())
}

/// Waits until a node responds to the robot `ci` with this status.
async fn wait_status(cluster: &Cluster, node: usize, path: &str, proof: Proof<'_>, expected: u16) -> Result<()> {
    wait::until(&format!("{expected} for {path}"), WITHIN, async || match status(cluster, node, path, proof).await {
        Ok(found) if found == expected => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
}

/// Gets an access token that a node signs.
async fn token(cluster: &Cluster, node: usize, secret: &str) -> Result<String> {
    let address = &cluster.nodes()[node].registry;
    let url = format!("http://{address}/v2/token?service=portolan&scope=repository:{REPO}:pull,push");
    wait::until("a token", WITHIN, async || {
        let response = http_client().get(&url).basic_auth("ci", Some(secret)).timeout(WITHIN).send().await;
        let response = response.and_then(reqwest::Response::error_for_status).map_err(|error| error.to_string())?;
        let body: Value = response.json().await.map_err(|error| error.to_string())?;
        body["token"].as_str().map(str::to_owned).ok_or_else(|| "the response has no token".to_owned())
    })
    .await
}

/// Sends a request to the admin API that must succeed.
async fn admin(cluster: &Cluster, at: usize, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
    let (status, text) = cluster.request(at, method, path, body).await?;
    if status.is_success() { Ok(serde_json::from_str(&text)?) } else { Err(format!("{path}: {status}: {text}").into()) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_is_cut_off_accepts_known_secrets_until_it_is_connected() -> Result<()> {
    if !tool::root_or_skip("a_region_that_is_cut_off_accepts_known_secrets_until_it_is_connected") {
        return Ok(());
    }
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, access: true, ..Plan::default() }).await?;
    let (regions, cluster) = (geo.regions().await?, &geo.cluster);
    let (here, away) = (cluster.leader().await?, geo.nodes_of(&regions[2])[0]);
    let old = cluster.add_robot(here, "ci", "team", "writer").await?;
    let image = Image::seeded(seed(), &[10_000]);
    cluster.registry(here).with_login("ci", &old).push(REPO, "v1", &image).await?;
    geo.get_admin(here, &format!("wait?image={REPO}:v1&regions={}&timeout=60s", regions[2])).await?;
    let manifest = format!("/v2/{REPO}/manifests/{}", image.manifest.digest);

    geo.wan.cut(&regions[2])?;
    let first_secret = "secrets?principal=ci&number=1";
    let revoked = admin(cluster, here, Method::DELETE, first_secret, None).await?;
    assert_eq!(revoked["unconfirmed"], json!([geo.node(away).name]), "{revoked}");
    let added = admin(cluster, here, Method::POST, "secrets", Some(&json!({ "principal": "ci" }))).await?;
    let new = added["secret"].as_str().ok_or("the response has no secret")?;
    assert_eq!(status(cluster, here, &manifest, Proof::Secret(&old)).await?, 401);
    assert_eq!(status(cluster, away, &manifest, Proof::Secret(&old)).await?, 200, "programs there must restart");
    assert_eq!(status(cluster, away, "/v2/", Proof::Secret(new)).await?, 503, "an unknown secret may be valid");

    // Taking a right away needs no majority.
    let blocked = admin(cluster, away, Method::DELETE, first_secret, None).await?;
    assert_eq!(blocked["pending"], true, "{blocked}");
    assert_eq!(status(cluster, away, &manifest, Proof::Secret(&old)).await?, 401);
    geo.wan.heal();
    wait_status(cluster, away, "/v2/", Proof::Secret(new), 200).await?;
    assert_eq!(status(cluster, away, &manifest, Proof::Secret(&old)).await?, 401);
    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_outlive_new_keys_and_wrong_clocks_but_not_their_node() -> Result<()> {
    let clocks = tempfile::tempdir()?;
    let mut environment = fast_changes();
    environment.extend(clock::environment(clocks.path()));
    let options =
        Options { regions: vec!["solo"], nodes_per_region: 4, access: true, environment, ..Options::default() };
    let mut cluster = Cluster::start(options).await?;
    let secret = cluster.add_robot(0, "ci", "team", "writer").await?;
    let registry = cluster.registry(0).with_login("ci", &secret);
    registry.push(REPO, "v1", &Image::seeded(1, &[10_000])).await?;
    if clock::settable_or_skip("a wrong clock") {
        check_wrong_clock(&mut cluster, &secret).await?;
    }
    check_new_keys(&cluster, &registry, &secret).await?;
    check_stolen_node(&mut cluster, &secret).await?;
    cluster.stop().await?;
    Ok(())
}

/// A node whose clock is a day ahead accepts the tokens of others, and others accept its tokens.
async fn check_wrong_clock(cluster: &mut Cluster, secret: &str) -> Result<()> {
    let mut world = World::new(cluster, None, seed()).await?;
    let mut ahead = "clock solo-2 +1day".parse::<Fault>()?.inject(&mut world).await?;
    for issuer in [0, 1] {
        let token = token(world.cluster, issuer, secret).await?;
        for node in 0..4 {
            let found = status(world.cluster, node, TAGS, Proof::Token(&token)).await?;
            assert_eq!(found, 200, "a token of node {issuer} at node {node}");
        }
    }
    ahead.heal(&mut world).await
}

/// Clients do not notice new keys, unless the old ones end immediately.
async fn check_new_keys(cluster: &Cluster, registry: &Registry, secret: &str) -> Result<()> {
    let old = token(cluster, 0, secret).await?;
    let pushes = async {
        for number in 0..10 {
            registry.push(REPO, &format!("k{number}"), &Image::seeded(number, &[10_000])).await?;
        }
        Ok::<(), Error>(())
    };
    tokio::try_join!(pushes, cluster.portolan(1, &["access", "rotate-keys"]))?;
    assert_eq!(status(cluster, 2, TAGS, Proof::Token(&old)).await?, 200, "its key is only retired");

    let ended = admin(cluster, 1, Method::POST, "access/rotate-keys?now=true", None).await?;
    assert_eq!(ended["unconfirmed"], json!([]), "{ended}");
    for node in 0..4 {
        assert_eq!(status(cluster, node, TAGS, Proof::Token(&old)).await?, 401, "node {node}");
    }
    let new = token(cluster, 0, secret).await?;
    wait_status(cluster, 2, TAGS, Proof::Token(&new), 200).await
}

/// A thief can sign tokens with the key of a stolen node, until the node is removed.
async fn check_stolen_node(cluster: &mut Cluster, secret: &str) -> Result<()> {
    let other = cluster.leader().await?;
    let stolen = (0..4).find(|node| *node != other).ok_or("no other node")?;
    let token = token(cluster, stolen, secret).await?;
    assert_eq!(status(cluster, other, TAGS, Proof::Token(&token)).await?, 200);
    cluster.kill(stolen).await?;
    let cluster = &*cluster;
    let remove = format!("nodes/{}/remove?lost=true", cluster.nodes()[stolen].name);
    wait::until("the node to be down", WITHIN, async || match cluster.change(&[other], &remove, None, WITHIN).await {
        Ok(Ok(_)) => Ok(()),
        refused => Err(format!("{refused:?}")),
    })
    .await?;
    cluster.wait_removed(other, stolen, WITHIN).await?;
    assert_eq!(status(cluster, other, TAGS, Proof::Token(&token)).await?, 401);
    Ok(())
}
