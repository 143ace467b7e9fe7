//! A task that sends the requests of a site, with a robot and connections of its own.

use flate2::read::GzDecoder;
use futures::future::try_join_all;
use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_builder;
use portolan_test_kit::site::FLEET;
use reqwest::{Client, RequestBuilder, Response};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;

pub(super) const WAIT_S: u64 = 50;

/// The counts of all such sites.
#[derive(Default)]
pub(super) struct SiteCounts {
    pub(super) refused: AtomicU64,
    pub(super) blobs: AtomicU64,
    pub(super) quarantines: AtomicU64,
    /// Number of first responses, also after a lost connection.
    pub(super) contacts: AtomicU64,
}

pub(super) struct SimulatedSite {
    http: Client,
    origin: String,
    name: String,
    secret: String,
    counts: Arc<SiteCounts>,
    done: Value,
    stored: HashSet<String>,
}

impl SimulatedSite {
    pub(super) fn new(hub: &str, name: String, secret: String, counts: &Arc<SiteCounts>) -> Result<Self> {
        let http = http_builder().user_agent("portolan/0 (site)").pool_idle_timeout(Duration::from_secs(15)).build()?;
        let (origin, counts) = (format!("http://{hub}"), Arc::clone(counts));
        Ok(Self { http, origin, name, secret, counts, done: Value::Null, stored: HashSet::new() })
    }

    pub(super) async fn run(mut self) {
        let (mut wait, mut failures) = (0, 0);
        loop {
            if self.follow(wait).await.is_ok() {
                self.counts.contacts.fetch_add((wait == 0).into(), Ordering::Relaxed);
                (wait, failures) = (WAIT_S, 0);
            } else {
                sleep(Duration::from_millis(500 << failures.min(5)).mul_f64(rand::random_range(1.0..1.5))).await;
                (wait, failures) = (0, failures + 1);
            }
        }
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response> {
        let response = request.send().await?;
        self.counts.refused.fetch_add((!response.status().is_success()).into(), Ordering::Relaxed);
        Ok(response.error_for_status()?)
    }

    async fn inventory(&self, after: &Value, wait: u64) -> Result<Value> {
        let cluster = format!("{:0>26}", self.name);
        let report = json!({"cluster": cluster, "version": "0.0.0", "done": self.done, "lag_ms": 0, "follower": 1});
        let body = json!({"prefix": FLEET, "partial": true, "after": after, "wait": wait, "report": report});
        let request = self.http.post(format!("{}/api/v1/inventory", self.origin)).header("accept-encoding", "gzip");
        let request = request.json(&body);
        let body = self.send(request.basic_auth(&self.name, Some(&self.secret))).await?.bytes().await?;
        Ok(serde_json::from_reader(GzDecoder::new(&body[..]))?)
    }

    async fn follow(&mut self, wait: u64) -> Result<()> {
        let inventory = self.inventory(&self.done, wait).await?;
        self.counts.quarantines.fetch_add(entries(&inventory["quarantines"]).len() as u64, Ordering::Relaxed);
        for repo in entries(&inventory["repositories"]) {
            for digest in entries(&repo["tags"]).iter().map(|tag| text(&tag["digest"])) {
                if !self.stored.contains(digest) {
                    // Like a real site, it keeps a request open meanwhile, and replaces that by its next report.
                    tokio::select! {
                        fetched = self.fetch(text(&repo["name"]), digest) => fetched?,
                        Err(error) = self.inventory(&inventory["cursor"], WAIT_S) => return Err(error),
                    }
                    self.stored.insert(digest.to_owned());
                }
            }
        }
        self.done = inventory["cursor"].clone();
        Ok(())
    }

    async fn fetch(&self, repo: &str, digest: &str) -> Result<()> {
        let request = self.http.get(format!("{}/v2/token?scope=repository:{repo}:pull", self.origin));
        let token: Value = self.send(request.basic_auth(&self.name, Some(&self.secret))).await?.json().await?;
        let get = |kind: &str, digest: &str| {
            self.send(
                self.http.get(format!("{}/v2/{repo}/{kind}/{digest}", self.origin)).bearer_auth(text(&token["token"])),
            )
        };
        let manifest: Value = get("manifests", digest).await?.json().await?;
        let mut downloads = Vec::new();
        for blob in entries(&manifest["layers"]).iter().chain([&manifest["config"]]) {
            let response = get("blobs", text(&blob["digest"]));
            downloads.push(async move { self.discard(response.await?).await });
        }
        try_join_all(downloads).await.map(drop)
    }

    async fn discard(&self, mut blob: Response) -> Result<()> {
        while blob.chunk().await?.is_some() {}
        self.counts.blobs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

fn entries(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
