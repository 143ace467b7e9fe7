//! Signs in to a registry like common clients: with a token for the scope that the registry asks for.

use parking_lot::Mutex;
use reqwest::header::WWW_AUTHENTICATE;
use reqwest::{RequestBuilder, Response, StatusCode};
use serde_json::Value;
use std::fmt;

/// A user or robot with its password or secret, and its latest access token.
pub(crate) struct Login {
    name: String,
    password: String,
    token: Mutex<Option<String>>,
}

/// Hides the password and the token.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Login {
    pub(crate) fn new(name: &str, password: &str) -> Self {
        Self { name: name.to_owned(), password: password.to_owned(), token: Mutex::default() }
    }

    /// Sends a request with the latest token. If the registry asks for another one, gets it and repeats the request.
    /// The admin API, and a registry that asks for them, get the name and the password instead.
    pub(crate) async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let (http, request) = request.build_split();
        let request = request?;
        let (is_admin_api, again) = (request.url().path().starts_with("/api/"), request.try_clone());
        let request = RequestBuilder::from_parts(http.clone(), request);
        if is_admin_api {
            return request.basic_auth(&self.name, Some(&self.password)).send().await;
        }
        let token = self.token.lock().clone();
        let request = if let Some(token) = token { request.bearer_auth(token) } else { request };
        let response = request.send().await?;
        let Some(again) = again else { return Ok(response) };
        let challenge = response.headers().get("www-authenticate").filter(|_| response.status() == 401);
        if challenge.is_some_and(|value| value.as_bytes().starts_with(b"Basic")) {
            return RequestBuilder::from_parts(http, again).basic_auth(&self.name, Some(&self.password)).send().await;
        }
        let Some(url) = token_url(&response) else { return Ok(response) };
        let response = http.get(url).basic_auth(&self.name, Some(&self.password)).send().await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let body: Value = response.json().await?;
        let token = body["token"].as_str().unwrap_or_default().to_owned();
        *self.token.lock() = Some(token.clone());
        RequestBuilder::from_parts(http, again).bearer_auth(token).send().await
    }
}

/// The URL of the token that a response asks for.
fn token_url(response: &Response) -> Option<String> {
    if response.status() != StatusCode::UNAUTHORIZED {
        return None;
    }
    url_in(response.headers().get(WWW_AUTHENTICATE)?.to_str().ok()?)
}

fn url_in(challenge: &str) -> Option<String> {
    let value = |name: &str| challenge.split_once(&format!("{name}=\""))?.1.split('"').next();
    let realm = value("realm").filter(|realm| realm.starts_with("http"))?;
    let service = value("service").unwrap_or_default();
    // Scopes have no characters that a query would have to encode.
    let scope = value("scope").map(|scope| format!("&scope={scope}")).unwrap_or_default();
    Some(format!("{realm}?service={service}{scope}"))
}

#[cfg(test)]
mod tests {
    use super::url_in;

    #[test]
    fn the_token_has_the_scope_of_the_challenge() {
        let url = "http://h:1/v2/token?service=portolan";
        for (challenge, expected) in [
            (r#"Bearer realm="http://h:1/v2/token",service="portolan""#, Some(url.to_owned())),
            (
                r#"Bearer realm="http://h:1/v2/token",service="portolan",scope="repository:a/b:pull,push",error="x""#,
                Some(format!("{url}&scope=repository:a/b:pull,push")),
            ),
            (r#"Bearer realm="portolan""#, None),
            ("Basic", None),
        ] {
            assert_eq!(url_in(challenge), expected, "{challenge}");
        }
    }
}
