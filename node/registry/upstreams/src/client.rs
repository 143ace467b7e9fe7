//! HTTP requests to another registry: sign-in, redirects and pages. Errors never show the query of a URL.

use crate::backoff::UpstreamBackoff;
use crate::telemetry;
use bytes::{Bytes, BytesMut};
use data_encoding::BASE64;
use http::header::{ACCEPT, AUTHORIZATION, RANGE, USER_AGENT, VIA};
use http::{Method, Request, Response};
use lru::LruCache;
use parking_lot::Mutex;
use portolan_https::{HttpsClient, NetworkReach, ResponseBody};
use portolan_meta::upstream::UpstreamRow;
use portolan_oci::media_type::{DOCKER_LIST, DOCKER_MANIFEST, OCI_INDEX, OCI_MANIFEST};
use portolan_registry_base::error::UpstreamError::{self, Down};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use url::Url;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_REDIRECTS: usize = 5;
const MAX_TOKEN_BYTES: usize = 64 << 10;
const MAX_TOKENS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");
/// For all pages of a list together. Each page counts as at least 1 KiB, so that endless empty ones end too.
const MAX_LIST_BYTES: usize = 16 << 20;

pub(crate) type UpstreamResponse = Response<ResponseBody>;
/// Locked while a token is fetched, so that concurrent requests share it.
type TokenSlot = tokio::sync::Mutex<Option<(String, Instant)>>;

#[derive(Deserialize)]
struct UpstreamToken {
    token: Option<String>,
    access_token: Option<String>,
    expires_in: Option<u64>,
}

pub(crate) struct UpstreamClient {
    origin: Url,
    /// The recorded token service. A challenge may change its path and service, but not its origin.
    realm: Mutex<Option<Url>>,
    basic: Option<String>,
    allow_hosts: Vec<String>,
    private: HttpsClient,
    public: HttpsClient,
    via: String,
    tokens: Mutex<LruCache<String, Arc<TokenSlot>>>,
    pub(crate) backoff: Mutex<UpstreamBackoff>,
}

impl UpstreamClient {
    pub(crate) fn new(row: &UpstreamRow, credentials: Option<&[u8]>, cluster_id: &str) -> Result<Self, UpstreamError> {
        let client =
            |reach| HttpsClient::guarded(row.ca.as_deref(), reach).map_err(|error| UpstreamError::invalid("ca", error));
        Ok(Self {
            origin: row.origin.parse().map_err(|error| UpstreamError::invalid("url", error))?,
            realm: Mutex::new(row.realm.as_ref().and_then(|realm| realm.parse().ok())),
            basic: credentials.map(|login| format!("Basic {}", BASE64.encode(login))),
            allow_hosts: row.allow_hosts.clone(),
            private: client(NetworkReach::Private)?,
            public: client(NetworkReach::Public)?,
            via: format!("1.1 portolan-{cluster_id}"),
            tokens: Mutex::new(LruCache::sparse(MAX_TOKENS)),
            backoff: Mutex::default(),
        })
    }

    fn url(&self, path: &str) -> Result<Url, UpstreamError> {
        self.origin.join(&format!("/v2/{path}")).map_err(UpstreamError::failed)
    }

    /// Asks for the token service, without credentials.
    pub(crate) async fn find_realm(&self) -> Result<Option<Url>, UpstreamError> {
        Ok(challenged_realm(&self.send(&Method::GET, self.url("")?, None, None).await?))
    }

    /// Checks that the upstream is a registry, and accepts the credentials.
    pub(crate) async fn sign_in(&self) -> Result<(), UpstreamError> {
        match self.request(&Method::GET, self.url("")?, "", None).await {
            Err(UpstreamError::NotFound) => Err(Down(format!("{}v2/ does not exist", self.origin))),
            // Some registries accept no token without a scope.
            Ok(_) | Err(UpstreamError::Hidden) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Requests a path below a repository. `offset` is given for blobs.
    pub(crate) async fn get(
        &self,
        method: &Method,
        repo: &str,
        path: &str,
        offset: Option<u64>,
    ) -> Result<UpstreamResponse, UpstreamError> {
        self.request(method, self.url(&format!("{repo}/{path}"))?, &scope(Some(repo)), offset).await
    }

    /// Reads all pages of a list of a repository, or of the catalog.
    pub(crate) async fn pages<T: DeserializeOwned>(
        &self,
        repo: Option<&str>,
        path: &str,
    ) -> Result<Vec<T>, UpstreamError> {
        let mut url = self.url(&repo.map_or_else(|| path.to_owned(), |repo| format!("{repo}/{path}")))?;
        let (mut pages, mut left) = (Vec::new(), MAX_LIST_BYTES);
        loop {
            let response = self.request(&Method::GET, url.clone(), &scope(repo), None).await?;
            let links = response.headers().get_all("link").iter().filter_map(|value| value.to_str().ok());
            let next = links.filter_map(next_link).map(|link| url.join(link)).next();
            let page = read_body(response, left).await?;
            left = left.saturating_sub(page.len().max(1 << 10));
            pages.push(
                serde_json::from_slice(&page)
                    .map_err(|error| UpstreamError::failed(format_args!("invalid list: {error}")))?,
            );
            match next {
                None => return Ok(pages),
                Some(Ok(next)) if next.origin() == self.origin.origin() => url = next,
                Some(_) => return Err(UpstreamError::failed("the next page of a list is on another server")),
            }
        }
    }

    async fn request(
        &self,
        method: &Method,
        url: Url,
        scope: &str,
        offset: Option<u64>,
    ) -> Result<UpstreamResponse, UpstreamError> {
        self.backoff.lock().admit(offset.is_some(), Instant::now())?;
        let result = Box::pin(self.authorized(method, url, scope, offset)).await;
        let mut backoff = self.backoff.lock();
        backoff.record(result.as_ref().err(), Instant::now());
        let number = |name| header(result.as_ref().ok()?, name)?.split(';').next()?.parse().ok();
        backoff.pulls = number("ratelimit-remaining").zip(number("ratelimit-limit")).or(backoff.pulls);
        result
    }

    async fn authorized(
        &self,
        method: &Method,
        url: Url,
        scope: &str,
        offset: Option<u64>,
    ) -> Result<UpstreamResponse, UpstreamError> {
        let first = self.authorization(scope, None).await?;
        let response = self.send(method, url.clone(), first.as_deref(), offset).await?;
        let Some(realm) = challenged_realm(&response) else {
            let is_login_refused = response.status() == 401 && self.realm.lock().is_none();
            return if is_login_refused { Err(refused_login()) } else { checked(response) };
        };
        if realm.origin() != self.realm.lock().as_ref().unwrap_or(&self.origin).origin() {
            let origin = realm.origin().ascii_serialization();
            return Err(Down(format!(
                "its token service has moved to {origin}; to accept that, repeat `portolan upstream set`"
            )));
        }
        *self.realm.lock() = Some(realm);
        let fresh = self.authorization(scope, first.as_deref()).await?;
        checked(self.send(method, url, fresh.as_deref(), offset).await?)
    }

    /// Returns the value of `Authorization`, but no token that has been `refused`.
    async fn authorization(&self, scope: &str, refused: Option<&str>) -> Result<Option<String>, UpstreamError> {
        let Some(mut realm) = self.realm.lock().clone() else { return Ok(self.basic.clone()) };
        let slot = Arc::clone(self.tokens.lock().get_or_insert_ref(scope, Arc::default));
        let mut slot = slot.lock().await;
        if let Some((token, _)) =
            slot.as_ref().filter(|(token, until)| Some(token.as_str()) != refused && Instant::now() < *until)
        {
            return Ok(Some(token.clone()));
        }
        realm.query_pairs_mut().extend_pairs((!scope.is_empty()).then_some(("scope", scope)));
        let response = self.send(&Method::GET, realm, self.basic.as_deref(), None).await?;
        if response.status() == 401 && self.basic.is_some() {
            return Err(refused_login());
        }
        let no_token = || Down("its token service has sent no token".to_owned());
        let response =
            checked(response).map_err(|error| if error == UpstreamError::NotFound { no_token() } else { error })?;
        let issued: UpstreamToken =
            serde_json::from_slice(&read_body(response, MAX_TOKEN_BYTES).await?).map_err(|_| no_token())?;
        let token = format!("Bearer {}", issued.token.or(issued.access_token).ok_or_else(no_token)?);
        *slot = Some((
            token.clone(),
            Instant::now() + Duration::from_secs(issued.expires_in.unwrap_or(60).min(3_600) * 9 / 10),
        ));
        Ok(Some(token))
    }

    /// Follows redirects. `authorization` goes only to the origin of the first URL.
    async fn send(
        &self,
        method: &Method,
        mut url: Url,
        authorization: Option<&str>,
        offset: Option<u64>,
    ) -> Result<UpstreamResponse, UpstreamError> {
        let first = url.origin();
        for _ in 0..=MAX_REDIRECTS {
            let is_first = url.origin() == first;
            let mut request = Request::builder()
                .method(method)
                .uri(url.as_str())
                .header(VIA, &self.via)
                .header(USER_AGENT, concat!("portolan/", env!("CARGO_PKG_VERSION")))
                .header(ACCEPT, [OCI_INDEX, OCI_MANIFEST, DOCKER_LIST, DOCKER_MANIFEST, "*/*"].join(", "));
            if let Some(authorization) = authorization.filter(|_| is_first) {
                request = request.header(AUTHORIZATION, authorization);
            }
            if let Some(offset @ 1..) = offset {
                request = request.header(RANGE, format!("bytes={offset}-"));
            }
            let host = host_and_port(&url);
            let http = if url.origin() == self.origin.origin() || self.allow_hosts.contains(&host) {
                &self.private
            } else {
                &self.public
            };
            telemetry::requests().increment(1);
            let sent = http.open(request.body(Bytes::new()).map_err(UpstreamError::failed)?, RESPONSE_TIMEOUT).await;
            // A storage service that fails says nothing about other objects.
            let failure = if is_first { Down } else { UpstreamError::Failed };
            let response = sent.map_err(|error| match error.root_cause() {
                cause if cause.is::<portolan_https::RefusedAddress>() => {
                    failure(format!("{cause} (--allow-host {host})"))
                }
                cause => failure(format!("{host}: {cause}")),
            })?;
            match header(&response, "location").filter(|_| response.status().is_redirection()) {
                Some(location) => url = url.join(location).map_err(UpstreamError::failed)?,
                None if is_first || response.status().is_success() => return Ok(response),
                None => return Err(failure(format!("{host} answers {}", response.status()))),
            }
        }
        Err(UpstreamError::failed(format_args!("more than {MAX_REDIRECTS} redirects")))
    }
}

pub(crate) fn host_and_port(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default())
}

fn scope(repo: Option<&str>) -> String {
    repo.map_or_else(|| "registry:catalog:*".to_owned(), |repo| format!("repository:{repo}:pull"))
}

fn refused_login() -> UpstreamError {
    Down("it refuses the login; give `portolan upstream set` valid credentials".to_owned())
}

pub(crate) fn header<'r>(response: &'r UpstreamResponse, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}

fn checked(response: UpstreamResponse) -> Result<UpstreamResponse, UpstreamError> {
    let retry_s = header(&response, "retry-after").and_then(|seconds| seconds.parse().ok()).unwrap_or(60_u64);
    Err(match response.status().as_u16() {
        200 | 206 => return Ok(response),
        401 | 403 => UpstreamError::Hidden,
        404 => UpstreamError::NotFound,
        429 => UpstreamError::RateLimited { retry_s: retry_s.clamp(1, 3_600) },
        508 => Down(UpstreamError::Loop.to_string()),
        500.. => Down(format!("it answers {}", response.status())),
        _ => UpstreamError::Failed(format!("it answers {}", response.status())),
    })
}

fn challenged_realm(response: &UpstreamResponse) -> Option<Url> {
    let values = response.headers().get_all("www-authenticate").iter().filter(|_| response.status() == 401);
    let mut challenges = values.filter_map(|value| http_auth::parse_challenges(value.to_str().ok()?).ok()).flatten();
    let bearer = challenges.find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
    let parameter = |wanted| {
        bearer.params.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.to_unescaped())
    };
    let mut realm: Url = parameter("realm")?.parse().ok()?;
    realm.query_pairs_mut().extend_pairs(parameter("service").map(|service| ("service", service)));
    Some(realm)
}

/// The target of `rel="next"` in a `Link` header.
fn next_link(value: &str) -> Option<&str> {
    let mut links = value.split('<').filter_map(|link| link.split_once('>'));
    links.find(|(_, parameters)| parameters.replace(['"', ' '], "").contains("rel=next")).map(|(target, _)| target)
}

pub(crate) async fn read_body(mut response: UpstreamResponse, limit: usize) -> Result<Bytes, UpstreamError> {
    let reading = async {
        let mut body = BytesMut::new();
        while let Some(piece) = response.body_mut().next().await {
            body.extend_from_slice(&piece.map_err(UpstreamError::failed)?);
            if body.len() > limit {
                return Err(UpstreamError::failed("a manifest, list or token exceeds its size limit"));
            }
        }
        Ok(body.freeze())
    };
    timeout(RESPONSE_TIMEOUT, reading).await.map_err(|_| UpstreamError::failed("a response took too long"))?
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_next_page_is_found_among_other_links_and_no_part_of_a_header_yields_another() {
        let header = "</ä?a=1,2>; rel=\"prev\", </v2/_catalog?last=b&n=2>; type=x; rel = next";
        assert_eq!(super::next_link(header), Some("/v2/_catalog?last=b&n=2"));
        for part in (0..header.len()).flat_map(|from| (from..header.len()).filter_map(move |to| header.get(from..to))) {
            assert_eq!(super::next_link(part), None, "{part}");
        }
    }
}
