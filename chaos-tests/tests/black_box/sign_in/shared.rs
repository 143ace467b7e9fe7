//! Functions for the tests of all providers.

use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::plain_http::http_client;
use reqwest::StatusCode;
use serde_json::Value;
use std::net::TcpListener;
use std::time::Duration;

/// Time limit for a provider to start, and for a command.
pub(super) const WITHIN: Duration = Duration::from_secs(60);

/// `127.0.0.1` with a port that was free a moment ago.
pub(super) fn free_address() -> Result<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Begins a push to `team/app` as docker does: asks for a token with name and password, and uses it. Returns the status
/// of the first refused request, or that of the last one.
pub(super) async fn begin_push(cluster: &Cluster, node: usize, name: &str, password: &str) -> Result<StatusCode> {
    let (http, base) = (http_client(), format!("http://{}/v2", cluster.nodes()[node].registry));
    let url = format!("{base}/token?service=portolan&scope=repository:team/app:pull,push");
    let response = http.get(url).basic_auth(name, Some(password)).timeout(WITHIN).send().await?;
    if !response.status().is_success() {
        return Ok(response.status());
    }
    let answer: Value = response.json().await?;
    let token = answer["token"].as_str().ok_or("the response has no token")?;
    let begun = http.post(format!("{base}/team/app/blobs/uploads/")).bearer_auth(token).timeout(WITHIN).send().await?;
    Ok(begun.status())
}
