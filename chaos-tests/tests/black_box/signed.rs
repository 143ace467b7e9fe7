//! Signatures without cosign, and gates under faults.

pub(crate) use portolan_chaos_tests::release_content::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(60);

async fn add_gate(cluster: &Cluster) -> Result<CosignKey> {
    let key = CosignKey::generate();
    change(cluster, 0, (Method::PUT, "signers?prefix=prod&name=release"), &json!({"key": key.public()})).await?;
    change(cluster, 0, (Method::PUT, "gates?prefix=prod"), &json!({"requirements": [{"signers": ["release"]}]}))
        .await?;
    Ok(key)
}

/// A request with the admin token, which does not borrow the cluster.
pub(crate) fn request(cluster: &Cluster, node: usize, method: Method, target: &str) -> Result<RequestBuilder> {
    let node = &cluster.nodes()[node];
    let token = std::fs::read_to_string(node.data.join("admin.token"))?;
    Ok(http_client().request(method, format!("http://{}/api/v1/{target}", node.registry)).bearer_auth(token.trim()))
}

/// Without the command line, which a sabotaged program does not have.
async fn change(cluster: &Cluster, node: usize, (method, target): (Method, &str), body: &Value) -> Result<()> {
    let response = request(cluster, node, method, target)?.json(body).send().await?;
    if response.status().is_success() { Ok(()) } else { Err(format!("{target}: {}", response.text().await?).into()) }
}

/// Removes the signer while a push that has passed its gate waits for copies. Returns whether the tag has moved.
pub(crate) async fn race_with_a_removed_signer(mut options: Options) -> Result<bool> {
    options.environment.push(("PORTOLAN_UPLOADS_ACK_TIMEOUT_MS", WITHIN.as_millis().to_string()));
    let mut cluster = Cluster::start(options).await?;
    let (key, image, leader) = (add_gate(&cluster).await?, Image::seeded(1, &[1_000]), cluster.leader().await?);
    let (registry, stopped) = (Registry::new(&cluster.nodes()[leader].registry, WITHIN), (leader + 1) % 3);
    attach(&registry, "prod/app", &image.manifest.digest, &key.bundle(&image.manifest.digest, SIGNATURE)).await?;
    cluster.pause(stopped)?;
    for blob in image.blobs() {
        registry.push_blob("prod/app", blob).await?;
    }
    change(&cluster, leader, (Method::PUT, "repos?prefix=prod"), &json!({"ack": {"regions": 3, "copies": 1}})).await?;
    let refused = async || {
        Result::Ok(cluster.metrics(leader).await?.sum_with("portolan_propose_seconds_count", "result=\"refused\""))
    };
    let before = refused().await?;
    let remove = async {
        let is_waiting = async || match refused().await {
            Ok(count) if count > before => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait::until("the push to wait for copies", WITHIN, is_waiting).await?;
        change(&cluster, leader, (Method::DELETE, "signers?prefix=prod&name=release"), &Value::Null).await?;
        cluster.resume(stopped)
    };
    let (pushed, removed) =
        tokio::join!(registry.push_manifest("prod/app", "v1", image::MANIFEST, &image.manifest), remove);
    removed?;
    if let Err(error) = &pushed {
        assert!(error.to_string().contains("which has been removed"), "{error}");
    }
    cluster.stop().await?;
    Ok(pushed.is_ok())
}

/// The digests of all tags below `prod`, in one view of a node.
async fn released(cluster: &Cluster, node: usize) -> Result<Vec<Value>> {
    let read = async || cluster.portolan(node, &["tag", "ls", "prod"]).await.map_err(|error| error.to_string());
    let report = wait::until("a view with a leader", WITHIN, read).await?;
    Ok(report["tags"].as_array().into_iter().flatten().map(|tag| tag["digest"].clone()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_tags_of_a_release_move_or_none_when_the_leader_is_killed() -> Result<()> {
    const KILLS: u32 = 8;
    let mut cluster = Cluster::start(Options::patient()).await?;
    let key = add_gate(&cluster).await?;
    let images: Vec<Value> = (0..4)
        .map(|number| json!({"source": "staging/app:next", "destination": format!("prod/{number}:v1")}))
        .collect();
    let (release, mut took) = (json!({"images": images}), Duration::ZERO);
    for round in 0..=KILLS {
        let (leader, image) = (cluster.leader().await?, Image::seeded(round.into(), &[1_000]));
        let (other, digest) = ((leader + 1) % 3, image.manifest.digest);
        cluster.registry(leader).push("staging/app", "next", &image).await?;
        attach(&cluster.registry(leader), "staging/app", &digest, &key.bundle(&digest, SIGNATURE)).await?;
        cluster.command(leader, &["image", "wait", "staging/app:next"]).await?;
        // The first round measures a release, and the others kill the leader at each eighth of that time.
        if round > 0 {
            let runner = if round % 2 == 0 { leader } else { other };
            let running = tokio::spawn(request(&cluster, runner, Method::POST, "promote")?.json(&release).send());
            tokio::time::sleep(took * round / KILLS).await;
            cluster.kill(leader).await?;
            let tags = released(&cluster, other).await?;
            assert!(tags.len() == 4 && tags.iter().all(|tag| *tag == tags[0]), "round {round}: {tags:?}");
            drop(running.await?);
            cluster.restart(leader)?;
            cluster.wait_writable(leader).await?;
        }
        let began = Instant::now();
        change(&cluster, other, (Method::POST, "promote"), &release).await?;
        took = if round == 0 { began.elapsed() } else { took };
        assert_eq!(released(&cluster, leader).await?, vec![json!(digest); 4]);
    }
    cluster.stop().await?;
    Ok(())
}
