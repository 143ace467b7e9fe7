//! Pulls all acknowledged objects that were not deleted at every node, and compares every byte.

use crate::Result;
use crate::invariants::FinalPull;
use crate::run_content::{Content, RunContent};
use futures::{StreamExt, stream};
use portolan_test_kit::cluster::{AdminLogin, Cluster};
use portolan_test_kit::plain_http::http_builder;
use reqwest::Client;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Number of concurrent pulls.
const CONCURRENCY: usize = 16;

/// Time limit for one pull.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Total time for retries when a node is busy or does not respond.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// After this many failed retries, no further pull is retried: the reason is not a busy node.
const MAX_FAILED_RETRIES: usize = 16;

/// Pause before a retry.
const PAUSE: Duration = Duration::from_millis(250);

/// Pulls objects, given by repository and digest, at these nodes.
pub(super) async fn pull(
    cluster: &Cluster,
    nodes: &[usize],
    run_content: &Arc<RunContent>,
    objects: &BTreeSet<(String, String)>,
) -> Result<Vec<FinalPull>> {
    let http = http_builder().timeout(TIMEOUT).no_proxy().build()?;
    let addresses: Vec<String> = cluster.nodes().iter().map(|node| node.registry.clone()).collect();
    let all: Vec<_> = objects.iter().flat_map(|object| nodes.iter().map(move |node| (object.clone(), *node))).collect();
    let failed_retries = AtomicUsize::new(0);
    let pulls = stream::iter(all.into_iter().map(|((repo, digest), node)| {
        let (http, run_content, address) = (http.clone(), Arc::clone(run_content), addresses[node].clone());
        let (failed_retries, admin) = (&failed_retries, cluster.admin());
        async move {
            let started = Instant::now();
            loop {
                let (status, correct) = pull_one((&http, admin), &address, &run_content, &repo, &digest).await;
                let is_final =
                    matches!(status, Some(200 | 404)) || failed_retries.load(Ordering::Relaxed) >= MAX_FAILED_RETRIES;
                if !is_final && started.elapsed() > RETRY_TIMEOUT {
                    failed_retries.fetch_add(1, Ordering::Relaxed);
                }
                if is_final || started.elapsed() > RETRY_TIMEOUT {
                    return FinalPull { node, repo, digest, status, correct };
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }));
    Ok(pulls.buffer_unordered(CONCURRENCY).collect().await)
}

/// Returns the status, and whether the content was complete and correct.
async fn pull_one(
    (http, admin): (&Client, Option<&AdminLogin>),
    address: &str,
    run_content: &RunContent,
    repo: &str,
    digest: &str,
) -> (Option<u16>, bool) {
    let Some(content) = run_content.get(digest) else { return (None, false) };
    let kind = if matches!(content, Content::Manifest(_)) { "manifests" } else { "blobs" };
    let mut request = http.get(format!("http://{address}/v2/{repo}/{kind}/{digest}"));
    if let Some(AdminLogin { name, secret }) = admin {
        request = request.basic_auth(name, Some(secret));
    }
    let Ok(mut response) = request.send().await else { return (None, false) };
    let status = response.status().as_u16();
    if status != 200 {
        return (Some(status), false);
    }
    let correct = match content {
        Content::Manifest(manifest) => response.bytes().await.is_ok_and(|bytes| bytes == manifest.bytes()),
        Content::Blob(blob) => {
            let (mut comparison, mut length) = (blob.compare(0), 0);
            loop {
                match response.chunk().await {
                    Ok(Some(chunk)) => {
                        comparison.update(&chunk);
                        length += chunk.len() as u64;
                    }
                    Ok(None) => break,
                    // The connection was cut, so there is no complete response.
                    Err(_) => return (None, false),
                }
            }
            comparison.first_difference().is_none() && length == blob.size
        }
    };
    (Some(status), correct)
}
