//! Access tokens.

use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_client;
use serde_json::Value;

/// Gets a token with which a user or robot may pull from a repository.
///
/// # Errors
/// The registry does not issue the token.
pub async fn for_pulls(address: &str, repo: &str, (name, password): (&str, &str)) -> Result<String> {
    let url = format!("http://{address}/v2/token?service=portolan&scope=repository:{repo}:pull");
    let request = http_client().get(url).basic_auth(name, Some(password));
    let response: Value = request.send().await?.error_for_status()?.json().await?;
    Ok(response["token"].as_str().ok_or("a response without a token")?.to_owned())
}
