//! Nodes keep what clients have pulled in memory. Each response must be what the state of the node says at that moment.

use crate::support::{ADMIN_TOKEN, Client, Server, random, until, until_holds};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_testing::Setup;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Response;
use serde_json::json;

const NODES: usize = 3;
const STEPS: usize = 30;
const REPOS: [&str; 2] = ["team/a", "team/b"];
const TAGS: [&str; 2] = ["v1", "v2"];
/// Number of images. Each has its own config and layer.
const IMAGES: u64 = 3;

/// Changes something at a random node. A change may be refused, such as the deletion of a missing tag.
async fn change(server: &Server, rng: &mut StdRng, images: &[Digest]) -> String {
    let client = server.client(rng.random_range(1..=NODES));
    let (repo, tag) = (REPOS[rng.random_range(0..REPOS.len())], TAGS[rng.random_range(0..TAGS.len())]);
    let seed = rng.random_range(0..IMAGES);
    let image = images[usize::try_from(seed).unwrap()];
    let reads = if rng.random_bool(0.5) { json!("linearizable") } else { json!({"bounded_ms": 3_600_000}) };
    let (method, target, body) = match rng.random_range(0..10) {
        0..=3 => {
            client.push_image(repo, tag, seed).await;
            return format!("push of image {seed} to {repo}:{tag}");
        }
        4 => ("DELETE", format!("/v2/{repo}/manifests/{tag}"), None),
        5 => ("DELETE", format!("/v2/{repo}/manifests/{image}"), None),
        6 => ("DELETE", format!("/v2/{repo}/blobs/{}", Digest::sha256_of(&random(seed, 3000))), None),
        7 => ("POST", format!("/api/v1/gc/restore?image={repo}:{tag}"), Some(json!({}))),
        8 => ("POST", format!("/api/v1/purge?image={repo}:{tag}"), Some(json!({"reason": "a test"}))),
        _ => ("PUT", format!("/api/v1/repos?prefix={repo}"), Some(json!({"tag_reads": reads}))),
    };
    // Only the admin API has bodies here.
    let request = match body {
        Some(body) => client.with_token(ADMIN_TOKEN).request(method, &target).body(body.to_string()),
        None => client.request(method, &target),
    };
    let response = request.send().await.unwrap();
    assert!(!response.status().is_server_error(), "{method} {target}: {response:?}");
    format!("{method} {target}: {}", response.status())
}

/// The digest of the content of a response; `None` for a 404. Clients would repeat a request after another error.
async fn found(response: Response) -> Result<Option<Digest>, String> {
    match response.status().as_u16() {
        200 => Ok(Some(Digest::sha256_of(&response.bytes().await.map_err(|error| error.to_string())?))),
        404 => Ok(None),
        status => Err(format!("status {status}")),
    }
}

/// Compares a response with the state of the node, unless the state changes meanwhile.
async fn check(
    what: &str,
    stored: impl Fn() -> Option<Digest>,
    mut pull: impl AsyncFnMut() -> Result<Option<Digest>, String>,
) {
    until(async || {
        let before = stored();
        let pulled = pull().await.map_err(|error| format!("{what}: {error}"))?;
        if stored() != before {
            return Err(format!("{what}: the state changes all the time"));
        }
        assert_eq!(pulled, before, "{what}");
        Ok(())
    })
    .await;
}

/// Pulls everything that may exist through one node.
async fn check_node(server: &Server, client: &Client, node: u64, images: &[Digest], after: &str) {
    for name in REPOS {
        let repo: RepoName = name.parse().unwrap();
        let tags = TAGS.iter().map(|tag| tag.parse::<Reference>().unwrap());
        for reference in tags.chain(images.iter().copied().map(Reference::from)) {
            let target = format!("/v2/{name}/manifests/{reference}");
            let stored = || server.cluster.manifest(node, &repo, &reference);
            let pull = async || found(client.get(&target).await).await;
            check(&format!("{target} at node {node} after {after}"), stored, pull).await;
        }
        for bytes in (0..IMAGES).flat_map(|seed| [format!("{{\"seed\":{seed}}}").into_bytes(), random(seed, 3000)]) {
            let digest = Digest::sha256_of(&bytes);
            let target = format!("/v2/{name}/blobs/{digest}");
            let stored = || server.cluster.has_blob(node, &repo, &digest).then_some(digest);
            let pull = async || found(client.get(&target).await).await;
            check(&format!("{target} at node {node} after {after}"), stored, pull).await;
            let head = async || found(client.send("HEAD", &target).await).await.map(|empty| empty.map(|_| digest));
            check(&format!("HEAD {target} at node {node} after {after}"), stored, head).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_from_memory_return_what_the_state_says() {
    let seed = std::env::var("PORTOLAN_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20_260_101);
    eprintln!("seed {seed} (replay with PORTOLAN_SEED={seed})");
    let mut rng = StdRng::seed_from_u64(seed);
    let server = Server::with(Setup { nodes: NODES as u64, ..Setup::default() }).await;
    let clients: Vec<Client> = (1..=NODES).map(|node| server.client(node)).collect();
    let mut images = Vec::new();
    for seed in 0..IMAGES {
        images.push(clients[0].push_image(REPOS[0], TAGS[0], seed).await.0);
    }
    for step in 1..=STEPS {
        let changed = change(&server, &mut rng, &images).await;
        for (node, client) in (1..).zip(&clients) {
            check_node(&server, client, node, &images, &format!("step {step}, {changed}")).await;
        }
    }
    // Otherwise the test has proved nothing.
    let (_, metrics) = server.ops(1, "/metrics").await;
    for kind in ["manifest", "blob", "content"] {
        let series = format!("portolan_kept_reads_total{{kind=\"{kind}\",result=\"hit\"}} ");
        let hits = metrics.lines().find_map(|line| line.strip_prefix(&series)).expect("the counter exists");
        assert!(hits.parse::<u64>().unwrap() > 100, "{series}{hits}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_damaged_small_blob_is_never_sent_completely_and_is_replaced() {
    let server = Server::with(Setup { nodes: 2, ..Setup::default() }).await;
    let (client, bytes) = (server.client(1), random(7, 3000));
    let digest = client.push_blob("a", &bytes).await;
    let other = server.cluster.layers(2).blobs;
    until_holds("no copy at the second node", || !other.files_of(&digest).unwrap().is_empty()).await;
    let hex = digest.hex();
    let folder = server.cluster.folder(1).join("blobs/sha256").join(&hex[..2]);
    for file in std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()) {
        if file.file_name().unwrap().to_string_lossy().starts_with(&hex) {
            std::fs::write(file, random(8, 3000)).unwrap();
        }
    }
    // The file has just been verified, so its next check is due in a day.
    until(async || {
        // The node ends the connection if it notices the damage.
        let request = client.request("GET", &format!("/v2/a/blobs/{digest}"));
        let response = request.send().await.map_err(|error| error.to_string())?;
        let status = response.status();
        let received = response.bytes().await.map_err(|error| error.to_string())?;
        assert!(status != 200 || received == bytes, "a complete response with damaged bytes");
        if status == 200 { Ok(()) } else { Err(format!("status {status}")) }
    })
    .await;
    drop(other);
    server.stop().await;
}
