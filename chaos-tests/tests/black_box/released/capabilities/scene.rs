//! What the recording and the tests share: names, the servers around the cluster, and commands.

use crate::operator_cli::portolan;
use crate::released::recording::RecordedCommand;
use crate::s3::BucketServer;
use portolan_chaos_tests::receiver::EventReceiver;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::wan::proxy::{Faults, Proxy};
use reqwest::StatusCode;
use serde_json::Value;
use std::path::Path;

/// Paths in the recorded folder.
pub(super) const MASTER_KEY: &str = "master.key";
pub(super) const BACKUP: &str = "backup";
const BUCKETS: &str = "buckets";

/// The node of `us-east`, the region with the bucket.
pub(super) const BUCKET_NODE: usize = 1;
/// The tags whose events the receiver of the webhook has refused.
pub(super) const BACKLOG: [&str; 3] = ["b2", "b3", "b4"];
/// A header of the webhook, which the cluster stores encrypted.
pub(super) const RECEIVER_LOGIN: &str = "Bearer recorded";

/// The state names these addresses, so they are the same in each run. Only these tests use their IP address.
pub(super) const BUCKET_ADDRESS: &str = "127.3.0.1:9000";
pub(super) const RECEIVER_ADDRESS: &str = "127.3.0.1:9001";
pub(crate) const ORIGIN_ADDRESS: &str = "127.3.0.1:9002";

/// Commands that work on the finished recording. ROOT stands for its folder.
const COMMANDS: [&str; 15] = [
    "upstream set hub --url http://127.3.0.1:9002 --check 1h",
    "upstream ls",
    "upstream set former --url http://127.3.0.1:9002",
    "upstream rm former --yes",
    "webhook test builds ci",
    "webhook redeliver builds ci --since 1h",
    "gate check prod",
    "scan show staging/app:patched",
    "scan find --cve CVE-2099-0001",
    "scan find --package demo-zip",
    "repo stats counted --by tag",
    "storage status",
    "cluster encryption rotate --wait",
    "cluster encryption status",
    "backup ROOT/backup --same-disk --key-file ROOT/master.key --verify",
];

/// The bucket, and the receiver of the webhook, which refuses events at first.
pub(super) struct Servers {
    pub(super) bucket: BucketServer,
    pub(super) receiver: EventReceiver,
    _proxies: [Proxy; 2],
}

/// The registry behind the cache.
pub(crate) struct Origin {
    pub(crate) cluster: Cluster,
    _proxy: Proxy,
}

impl Servers {
    pub(super) async fn start(root: &Path) -> Result<Self> {
        let (bucket, receiver) = (BucketServer::start(&root.join(BUCKETS)).await?, EventReceiver::start().await?);
        receiver.respond(|_| StatusCode::SERVICE_UNAVAILABLE);
        let receives_at = receiver.url.split('/').nth(2).ok_or("the receiver has no address")?;
        let proxies = [
            forward(BUCKET_ADDRESS, &bucket.http.address().to_string()).await?,
            forward(RECEIVER_ADDRESS, receives_at).await?,
        ];
        Ok(Self { bucket, receiver, _proxies: proxies })
    }
}

impl Origin {
    pub(crate) async fn start() -> Result<Self> {
        let cluster = Cluster::start(Options { regions: vec!["origin"], ..Options::patient() }).await?;
        let proxy = forward(ORIGIN_ADDRESS, &cluster.nodes()[0].registry).await?;
        Ok(Self { cluster, _proxy: proxy })
    }
}

pub(crate) async fn forward(fixed: &str, target: &str) -> Result<Proxy> {
    let proxy = Proxy::bind(fixed.parse()?, target.parse()?, Faults::default()).await;
    Ok(proxy.map_err(|error| format!("cannot listen at {fixed}: {error}"))?)
}

/// Runs [`COMMANDS`] while the origin runs and the receiver accepts events.
pub(super) async fn run_commands(cluster: &Cluster, root: &Path) -> Result<Vec<RecordedCommand>> {
    let mut calls = Vec::new();
    for line in COMMANDS {
        let arguments: Vec<String> =
            line.split(' ').map(|word| word.replace("ROOT", &root.to_string_lossy())).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let output = if line.starts_with("scan find") {
            search(cluster, &arguments).await?
        } else {
            cluster.portolan(0, &arguments).await?
        };
        calls.push(RecordedCommand::of(line, &output));
    }
    Ok(calls)
}

/// Runs `scan find`, which exits with 1 while an image awaits its scan. The reopened cluster has no scanner.
async fn search(cluster: &Cluster, arguments: &[&str]) -> Result<Value> {
    let node = &cluster.nodes()[0];
    let token = node.data.join("admin.token").display().to_string();
    let options = ["--json", "--server", node.registry.as_str(), "--token-file", token.as_str()];

    let output = portolan(&[arguments, options.as_slice()].concat()).await?;
    if output.code == Some(0) { output.json() } else { output.json_of_failure() }
}
