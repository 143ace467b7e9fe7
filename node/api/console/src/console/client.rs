//! Requests of pages to the API, in the same process. The API identifies the client, checks its roles and records its
//! changes, so the console needs no rules about that.

use super::refusal::PageRefusal;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use data_encoding::BASE64;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, IF_MATCH, USER_AGENT, WARNING};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use portolan_api::authorize::ConsoleClient;
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_api::headers;
use portolan_api::listing::JSON;
use portolan_auth::Identity;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::marker::PhantomData;
use std::sync::Arc;
use tower::ServiceExt;

/// A client of the API with the rights of a person.
#[derive(Clone)]
pub(crate) struct ApiClient {
    api: Router,
    /// `Host`, `User-Agent`, and `Authorization` for another identity.
    headers: HeaderMap,
    /// The identity, and what the middleware knows about the request for the page, such as its id and the address of
    /// its client.
    extensions: Extensions,
    /// The `Warning` headers of the responses so far.
    warnings: Arc<Mutex<Vec<String>>>,
}

/// A successful response.
#[derive(Clone, Debug)]
pub(crate) struct ApiResponse {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// A request to the admin API for the report `T`. It can be awaited once it has its body `B`.
#[must_use = "a request is only sent when it is awaited"]
pub(crate) struct ApiRequest<'a, T, B = ()> {
    client: &'a ApiClient,
    method: Method,
    target: String,
    headers: Vec<(HeaderName, String)>,
    body: Bytes,
    types: PhantomData<fn(B) -> T>,
}

impl ApiClient {
    /// `host` and `extensions`: those of the request for the page.
    pub(crate) fn new(api: Router, host: &str, extensions: Extensions, identity: Arc<Identity>) -> Self {
        // The user agent keeps these requests out of the usage statistics.
        let headers =
            HeaderMap::from_iter([(HOST, headers::text(host)), (USER_AGENT, headers::text("portolan/console"))]);
        Self { api, headers, extensions, warnings: Arc::default() }.with_identity(identity)
    }

    /// A client for another identity, which the caller has verified.
    pub(crate) fn with_identity(&self, identity: Arc<Identity>) -> Self {
        let mut client = self.clone();
        client.extensions.insert(ConsoleClient(identity));
        client
    }

    /// A client with a name and a password or secret, which the API verifies. For the sign-in, and for changes that a
    /// stolen session must not make.
    pub(crate) fn with_password(&self, name: &str, password: &str) -> Self {
        let mut client = self.clone();
        client.extensions.remove::<ConsoleClient>();
        let authorization = format!("Basic {}", BASE64.encode(format!("{name}:{password}").as_bytes()));
        client.headers.insert(AUTHORIZATION, headers::text(authorization));
        client
    }

    /// Creates a request to an operation of the admin API.
    pub(crate) fn call<R: EndpointReply, B, S>(
        &self,
        AdminEndpoint { route, .. }: &AdminEndpoint<R, B, S>,
        parameters: &[(&'static str, &str)],
    ) -> ApiRequest<'_, R::Report, B> {
        let (method, target) = (route.method.clone(), route.target(parameters));
        ApiRequest { client: self, method, target, headers: Vec::new(), body: Bytes::new(), types: PhantomData }
    }

    /// Sends any request. An error response is a refusal.
    pub(crate) async fn send(
        &self,
        method: Method,
        target: &str,
        headers: &[(HeaderName, &str)],
        body: Bytes,
    ) -> Result<ApiResponse, PageRefusal> {
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method;
        *request.uri_mut() =
            target.parse().map_err(|_| PageRefusal::new(StatusCode::BAD_REQUEST, "the address is invalid"))?;
        *request.headers_mut() = self.headers.clone();
        for (name, value) in headers {
            request.headers_mut().insert(name, headers::text(value));
        }
        *request.extensions_mut() = self.extensions.clone();
        let response = match self.api.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        };
        let (parts, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| internal(&error))?.to_bytes();
        self.warnings.lock().extend(parts.headers.get_all(WARNING).iter().filter_map(warning_text));
        if parts.status.is_success() {
            Ok(ApiResponse { headers: parts.headers, body })
        } else {
            Err(PageRefusal::of_response(parts.status, &body))
        }
    }

    /// The warnings of the API about the responses so far, each once.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.warnings.lock().clone();
        warnings.sort();
        warnings.dedup();
        warnings
    }
}

impl<'a, T, B: Serialize> ApiRequest<'a, T, B> {
    /// Sends this body as JSON.
    pub(crate) fn body(self, body: &B) -> ApiRequest<'a, T> {
        let Self { client, method, target, mut headers, .. } = self;
        headers.push((CONTENT_TYPE, JSON.to_owned()));
        let body = serde_json::to_vec(body).expect("all keys in a body of the admin API are texts").into();
        ApiRequest { client, method, target, headers, body, types: PhantomData }
    }

    /// `read`: digest or revision of the settings that the person has seen. If they have changed since, the API responds
    /// with 412.
    pub(crate) fn if_match(mut self, read: &impl Display) -> Self {
        self.headers.push((IF_MATCH, format!("\"{read}\"")));
        self
    }
}

impl<'a, T: DeserializeOwned + 'a> IntoFuture for ApiRequest<'a, T> {
    type Output = Result<T, PageRefusal>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let headers: Vec<_> = self.headers.iter().map(|(name, value)| (name.clone(), value.as_str())).collect();
            let response = self.client.send(self.method, &self.target, &headers, self.body).await?;
            serde_json::from_slice(&response.body).map_err(|error| internal(&error))
        })
    }
}

/// The parameters that have a value. An empty field of a form stands for none.
pub(crate) fn non_empty<'a>(parameters: &[(&'static str, &'a str)]) -> Vec<(&'static str, &'a str)> {
    parameters.iter().copied().filter(|(_, value)| !value.is_empty()).collect()
}

/// The console does not understand the API of its own node: a defect.
fn internal(error: &dyn std::error::Error) -> PageRefusal {
    tracing::error!(%error, "the console cannot read a response of the API");
    PageRefusal::new(StatusCode::INTERNAL_SERVER_ERROR, "internal error; the log of the registry has the cause")
}

/// The text in a `Warning` header, which has the form `299 - "text"`.
fn warning_text(header: &HeaderValue) -> Option<String> {
    let (_, text) = header.to_str().ok()?.split_once('"')?;
    Some(text.trim_end_matches('"').to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ApiClient, Bytes, ConsoleClient, Identity, PageRefusal};
    use axum::Router;
    use axum::body::Body;
    use axum::extract::Request;
    use http::{Extensions, Method, Response, StatusCode};
    use serde_json::{Value, json};

    /// Responds with what it gets, and with the status in the query.
    async fn echo(request: Request) -> Response<Body> {
        let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
        let seen = json!({
            "method": request.method().as_str(), "path": request.uri().path(),
            "host": header("host"), "authorization": header("authorization"),
            "client": request.extensions().get::<u8>(),
            "identity": request.extensions().get::<ConsoleClient>().map(|ConsoleClient(identity)| identity.to_string()),
        });
        let status = request.uri().query().unwrap_or("200");
        let response = Response::builder().status(status).header("warning", "299 - \"beware\"");
        response.body(Body::from(seen.to_string())).unwrap()
    }

    async fn echoed(client: &ApiClient, method: Method, target: &str) -> Result<Value, PageRefusal> {
        Ok(serde_json::from_slice(&client.send(method, target, &[], Bytes::new()).await?.body).unwrap())
    }

    #[tokio::test]
    async fn a_request_has_the_client_and_the_identity_of_the_page() {
        let mut extensions = Extensions::new();
        extensions.insert(7_u8);
        let api = Router::new().fallback(echo);
        let client = ApiClient::new(api, "eu.reg", extensions, Identity::admin_token().into());
        let seen = echoed(&client, Method::GET, "/api/v1/cluster").await.unwrap();
        let expected = json!({
            "method": "GET", "path": "/api/v1/cluster", "host": "eu.reg", "authorization": null, "client": 7,
            "identity": "admin",
        });
        assert_eq!(seen, expected);
        let seen = echoed(&client.with_password("a", "b"), Method::PUT, "/api/v1/access").await.unwrap();
        assert_eq!((seen["method"].as_str(), seen["authorization"].as_str()), (Some("PUT"), Some("Basic YTpi")));
        assert!(seen["identity"].is_null(), "the API verifies the password");
        let refused = echoed(&client, Method::GET, "/api/v1/cluster?403").await;
        assert_eq!(refused, Err(PageRefusal::new(StatusCode::FORBIDDEN, "403 Forbidden")));
        assert_eq!(client.warnings(), ["beware"]);
    }
}
