//! A webhook for all moves of a run, and what its receiver gets.

use crate::Result;
use crate::invariants::{Deliveries, FeedEntry};
use crate::receiver::EventReceiver;
use crate::run_content::{Content, RunContent};
use crate::scenario::Scenario;
use parking_lot::Mutex;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::wait;
use reqwest::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TYPES: &str = "image.pushed,image.replicated,tag.deleted,artifact.attached";

pub(super) struct RunWebhook {
    receiver: EventReceiver,
    premature: Arc<Mutex<Vec<String>>>,
}

impl RunWebhook {
    pub(super) async fn set(cluster: &Cluster) -> Result<Self> {
        let receiver = EventReceiver::start().await?;
        // The feed has the images of caches, which a webhook skips by default.
        let types = format!("{TYPES},upstream");
        cluster.command(0, &["webhook", "set", "", "chaos", "--on", &types, "--url", &receiver.url]).await?;
        Ok(Self { receiver, premature: Arc::default() })
    }

    /// From now on, the receiver sometimes fails, and looks for the blobs of replicated images on all disks, if each
    /// of them keeps all blobs.
    pub(super) fn watch(&self, cluster: &Cluster, content: &Arc<RunContent>, scenario: &Scenario) {
        let keeps_all = scenario.nodes_per_region == 1 && !scenario.bucket && scenario.bounds.collection_time == 0;
        let (nodes, content, premature) = (cluster.nodes().to_vec(), Arc::clone(content), Arc::clone(&self.premature));
        let mut requests = 0;
        self.receiver.respond(move |event| {
            let digest =
                event["data"]["digest"].as_str().filter(|_| keeps_all && event["type"] == "portolan.image.replicated");
            let entries = digest.and_then(|digest| content.get_manifest(digest)).map(|image| image.entries());
            for blob in entries
                .iter()
                .flatten()
                .filter(|entry| matches!(content.get(&entry.to_string()), Some(Content::Blob(_))))
            {
                let lacking = nodes.iter().find(|node| files_of(&node.data, blob).is_ok_and(|files| files.is_empty()));
                premature
                    .lock()
                    .extend(lacking.map(|node| format!("{} lacked {blob} of {}", node.name, event["subject"])));
            }
            requests += 1;
            if requests % 500 == 10 { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
        });
    }

    pub(super) async fn collect(self, cluster: &Cluster, within: Duration) -> Result<Deliveries> {
        let mut feeds = BTreeMap::new();
        for node in cluster.running() {
            cluster.wait_writable(node).await?;
            let lines = cluster.command(node, &["events", "--json", "--since", "30d", "--on", TYPES]).await?;
            feeds.insert(node, lines.lines().filter_map(entry).collect::<Vec<_>>());
        }
        let last = feeds.values().flatten().map(|entry| &entry.id).max();
        let has_arrived =
            async || (self.receiver.accepted("/id").iter().max() >= last).then_some(()).ok_or_else(String::new);
        // The invariant reports what is missing.
        let _ = wait::until("the last event", within, has_arrived).await;
        let premature = self.premature.lock().clone();
        Ok(Deliveries { feeds, arrivals: self.receiver.accepted("/id"), premature })
    }
}

fn entry(line: &str) -> Option<FeedEntry> {
    let event: Value = serde_json::from_str(line).ok()?;
    let image = format!("{}@{}", event["subject"].as_str()?, event["data"]["digest"].as_str().unwrap_or_default());
    Some(FeedEntry {
        id: event["id"].as_str()?.to_owned(),
        is_move: event["type"] != "portolan.image.replicated",
        image,
    })
}
