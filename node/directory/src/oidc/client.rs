//! Requests to an issuer.

use super::device::{DeviceAuthorization, IssuerTokens};
use super::metadata::IssuerMetadata;
use crate::address::{describe_cause, parse_url};
use crate::error::DirectoryError;
use bytes::Bytes;
use data_encoding::BASE64;
use form_urlencoded::{Serializer, byte_serialize};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::request::Builder;
use http::{Request, Response, StatusCode};
use portolan_https::{HttpsClient, SendError, TrustStore};
use portolan_meta::row::OidcRow;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use url::Url;

/// Time limit for a request.
const WITHIN: Duration = Duration::from_secs(5);
/// Maximum size of a response in bytes.
const RESPONSE_BYTES: usize = 1 << 20;
/// Longest reason that is repeated, in characters.
const REASON: usize = 300;

/// A client of one issuer. All endpoints have the scheme of the issuer, and redirects are not followed.
pub(super) struct IssuerClient {
    http: HttpsClient,
    /// The issuer as in the settings, because identity tokens contain the same text.
    name: String,
    scheme: String,
    id: Option<String>,
    secret: Option<String>,
}

/// The response of the token endpoint.
pub(super) enum TokenAnswer {
    /// An ID token.
    Issued(IssuerTokens),
    /// None.
    Refused {
        /// The code, such as `invalid_grant` (RFC 6749, section 5.2).
        error: String,
        /// The code with its description.
        reason: String,
    },
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenReply {
    id_token: Option<String>,
    access_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

impl IssuerClient {
    pub(super) fn new(row: &OidcRow, issuer: &Url, trust: TrustStore) -> Result<Self, DirectoryError> {
        let http = HttpsClient::new(trust, None).map_err(|error| DirectoryError::Settings(error.to_string()))?;
        let (id, secret) = (row.client_id.clone(), row.client_secret.clone());
        Ok(Self { http, name: row.issuer.clone(), scheme: issuer.scheme().to_owned(), id, secret })
    }

    /// The id of this cluster at the issuer.
    pub(super) fn id(&self) -> Result<&str, DirectoryError> {
        let missing =
            || DirectoryError::Refused("people cannot sign in there: the provider has no client_id".to_owned());
        self.id.as_deref().ok_or_else(missing)
    }

    pub(super) async fn metadata(&self) -> Result<IssuerMetadata, DirectoryError> {
        let url = format!("{}/.well-known/openid-configuration", self.name.trim_end_matches('/'));
        let metadata: IssuerMetadata = parse(&url, &self.get(&url).await?)?;
        if metadata.issuer != self.name {
            let reason = format!("{url} describes the issuer {:?}; set this one", metadata.issuer);
            return Err(DirectoryError::Refused(reason));
        }
        Ok(metadata)
    }

    /// The JWKS without white space and with sorted fields, so that only new keys change the text.
    pub(super) async fn keys(&self, metadata: &IssuerMetadata) -> Result<String, DirectoryError> {
        let url = self.endpoint(Some(&metadata.jwks_uri), "keys")?;
        let keys: Value = parse(url.as_str(), &self.get(url.as_str()).await?)?;
        if !keys["keys"].is_array() {
            return Err(DirectoryError::Refused(format!("{url} has no keys")));
        }
        Ok(keys.to_string())
    }

    /// An endpoint of the issuer. `what` names its purpose in messages.
    pub(super) fn endpoint(&self, url: Option<&str>, what: &str) -> Result<Url, DirectoryError> {
        let url = url.ok_or_else(|| DirectoryError::Refused(format!("the issuer does not support {what}")))?;
        let url = parse_url("endpoint", url).map_err(|error| DirectoryError::Refused(error.to_string()))?;
        if url.scheme() == self.scheme {
            Ok(url)
        } else {
            Err(DirectoryError::Refused(format!("the endpoint {url} does not begin with {}://", self.scheme)))
        }
    }

    /// Asks the token endpoint for an ID token.
    pub(super) async fn token(
        &self,
        metadata: &IssuerMetadata,
        fields: &[(&str, &str)],
    ) -> Result<TokenAnswer, DirectoryError> {
        let url = self.endpoint(metadata.token_endpoint.as_deref(), "sign-in")?;
        let (id, request) = (self.id()?, Request::post(url.as_str()));
        let (request, body) = match &self.secret {
            None => (request, form(fields, &[("client_id", id)])),
            Some(secret) if metadata.wants_secret_in_form() => {
                (request, form(fields, &[("client_id", id), ("client_secret", secret)]))
            }
            Some(secret) => (request.header(AUTHORIZATION, basic(id, secret)), form(fields, &[])),
        };
        let response = self.post(request, body).await?;
        let status = response.status();
        let reply: TokenReply = serde_json::from_slice(response.body()).unwrap_or_default();
        match reply.id_token {
            Some(token) if status.is_success() => {
                Ok(TokenAnswer::Issued(IssuerTokens { id: token, access: reply.access_token }))
            }
            _ if status.is_success() => {
                Err(DirectoryError::Refused(format!("{url} returns no ID token; permit the scope openid")))
            }
            _ => Ok(TokenAnswer::Refused {
                reason: reason(&url, status, reply.error.as_deref(), reply.error_description.as_deref()),
                error: reply.error.unwrap_or_default(),
            }),
        }
    }

    /// Begins a sign-in on another device. Dex reads the secret from the form only, and the others accept it there.
    pub(super) async fn begin_device(
        &self,
        metadata: &IssuerMetadata,
        fields: &[(&str, &str)],
    ) -> Result<DeviceAuthorization, DirectoryError> {
        let url = metadata.device_authorization_endpoint.as_deref();
        let url = self.endpoint(url, "sign-in on another device; use the browser")?;
        let secret = self.secret.as_deref().map(|secret| ("client_secret", secret));
        let body = form(&[("client_id", self.id()?)], &[fields, secret.as_slice()].concat());
        let response = self.post(Request::post(url.as_str()), body).await?;
        if response.status().is_success() {
            return parse(url.as_str(), response.body());
        }
        let reply: TokenReply = serde_json::from_slice(response.body()).unwrap_or_default();
        let (error, description) = (reply.error.as_deref(), reply.error_description.as_deref());
        Err(DirectoryError::Refused(reason(&url, response.status(), error, description)))
    }

    pub(super) async fn user_info(&self, url: &str, token: &str) -> Result<Bytes, DirectoryError> {
        let url = self.endpoint(Some(url), "UserInfo")?;
        let request = Request::get(url.as_str()).header(AUTHORIZATION, format!("Bearer {token}"));
        let response = self.send(request, String::new()).await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(DirectoryError::Refused(reason(&url, status, None, None))),
        }
    }

    async fn get(&self, url: &str) -> Result<Bytes, DirectoryError> {
        let response = self.send(Request::get(url), String::new()).await?;
        if response.status() == StatusCode::OK {
            return Ok(response.into_body());
        }
        let reason = format!("{url} responds with {}; check the issuer, or set its keys", response.status());
        Err(DirectoryError::Refused(reason))
    }

    async fn post(&self, request: Builder, body: String) -> Result<Response<Bytes>, DirectoryError> {
        self.send(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded"), body).await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Response<Bytes>, DirectoryError> {
        let request = request.header(ACCEPT, "application/json").body(Bytes::from(body));
        let request = request.map_err(|error| DirectoryError::Settings(format!("cannot ask the issuer: {error}")))?;
        let url = request.uri().to_string();
        let response = self.http.send(request, WITHIN, RESPONSE_BYTES).await;
        let response = response.map_err(|error| DirectoryError::Unreachable(format!("{url}: {}", cause(&error))))?;
        let status = response.status();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(DirectoryError::Unreachable(format!("{url} responds with {status}")));
        }
        Ok(response)
    }
}

fn parse<T: DeserializeOwned>(url: &str, body: &Bytes) -> Result<T, DirectoryError> {
    serde_json::from_slice(body)
        .map_err(|error| DirectoryError::Refused(format!("{url} has an unexpected content: {error}")))
}

fn form(fields: &[(&str, &str)], more: &[(&str, &str)]) -> String {
    Serializer::new(String::new()).extend_pairs(fields).extend_pairs(more).finish()
}

/// Both parts are encoded as in a form (RFC 6749, section 2.3.1).
fn basic(id: &str, secret: &str) -> String {
    let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
    format!("Basic {}", BASE64.encode(format!("{}:{}", encoded(id), encoded(secret)).as_bytes()))
}

/// Why an endpoint refuses a request.
fn reason(url: &Url, status: StatusCode, error: Option<&str>, description: Option<&str>) -> String {
    let reason = match (error, description) {
        (Some(error), Some(description)) => format!("{error}: {description}"),
        (Some(text), None) | (None, Some(text)) => text.to_owned(),
        (None, None) => format!("{url} responds with {status}"),
    };
    reason.chars().take(REASON).collect()
}

/// The error with its innermost cause.
fn cause(error: &SendError) -> String {
    let (text, root) = (error.to_string(), error.root_cause().to_string());
    if text == root { text } else { format!("{text}: {}", describe_cause(root)) }
}
