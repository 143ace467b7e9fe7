//! Lists of tags, repositories and referrers.

use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::encode;
use axum::body::Body;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response};
use portolan_oci::media_type::OCI_INDEX;
use portolan_oci::{Descriptor, Digest, PageRequest, RepoName, Tag};
use portolan_registry::Staleness;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt::Display;

pub const JSON: &str = "application/json";

#[derive(Serialize)]
struct TagList<'a> {
    name: &'a RepoName,
    tags: Vec<Tag>,
}

#[derive(Serialize)]
struct Catalog {
    repositories: Vec<RepoName>,
}

/// A list of referrers is an image index (distribution-spec 1.1, "Listing Referrers").
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReferrersIndex {
    schema_version: u8,
    media_type: &'static str,
    manifests: Vec<Descriptor>,
}

/// `GET /v2/NAME/tags/list`.
pub(crate) async fn tags(call: AuthorizedRequest, repo: RepoName) -> Result<Response<Body>, ApiError> {
    let page = page(&call)?;
    let last: Option<Tag> = page.last.as_deref().map(str::parse).transpose()?;
    let listing = call.registry.repositories.tags(&repo, page.n.get(), last.as_ref()).await?;
    let next = next(listing.more, listing.entries.last(), &link_path(&call, format!("/v2/{repo}/tags/list")), &page);
    let mut response = json(&TagList { name: &repo, tags: listing.entries }, JSON);
    finish(&mut response, next, listing.stale);
    Ok(response)
}

/// `GET /v2/_catalog`.
pub(crate) async fn catalog(call: AuthorizedRequest) -> Result<Response<Body>, ApiError> {
    let page = page(&call)?;
    let last: Option<RepoName> = page.last.as_deref().map(str::parse).transpose()?;
    let readable = call.registry.access.readable(&call.identity)?;
    let listing = call.registry.lists.catalog(Some(page.n.get()), last.as_ref(), &readable).await?;
    let next = next(listing.more, listing.entries.last(), "/v2/_catalog", &page);

    let mut repositories = Vec::with_capacity(listing.entries.len());
    for repo in listing.entries {
        if !call.registry.upstreams.is_excluded(&repo)? {
            repositories.push(repo);
        }
    }

    let mut response = json(&Catalog { repositories }, JSON);
    finish(&mut response, next, listing.stale);
    Ok(response)
}

/// `GET /v2/NAME/referrers/DIGEST`.
pub(crate) async fn referrers(
    call: AuthorizedRequest,
    repo: RepoName,
    subject: Digest,
) -> Result<Response<Body>, ApiError> {
    let artifact_type = call.query.get("artifactType").filter(|wanted| !wanted.is_empty());
    let (page, n) = (page(&call)?, call.query.get("n"));
    let last: Option<Digest> = page.last.as_deref().map(str::parse).transpose()?;
    let limit = n.map(|_| page.n.get());
    let listing = call.registry.repositories.referrers(&repo, subject, artifact_type, limit, last).await?;
    let next = listing.entries.last().filter(|_| listing.more).map(|last| {
        let filter = artifact_type.map(|wanted| format!("&artifactType={}", encode(wanted))).unwrap_or_default();
        let n = n.map(|_| format!("n={}&", page.n.get())).unwrap_or_default();
        let path = link_path(&call, format!("/v2/{repo}/referrers/{subject}"));
        format!("{path}?{n}last={}{filter}", last.digest)
    });
    let manifests = listing
        .entries
        .into_iter()
        .map(|referrer| Descriptor {
            media_type: referrer.media_type,
            digest: referrer.digest,
            size: referrer.size,
            artifact_type: referrer.artifact_type,
            annotations: referrer.annotations,
        })
        .collect();
    let index = ReferrersIndex { schema_version: 2, media_type: OCI_INDEX, manifests };
    let mut response = json(&index, OCI_INDEX);
    if artifact_type.is_some() {
        response.headers_mut().insert(headers::FILTERS_APPLIED, HeaderValue::from_static("artifactType"));
    }
    finish(&mut response, next, listing.stale);
    Ok(response)
}

/// Under the host of a mirror, the next request gets the prefix of the cache again. A link has no `ns`.
fn link_path(call: &AuthorizedRequest, complete: String) -> String {
    if call.query.get("ns").is_some() { complete } else { call.parts.uri.path().to_owned() }
}

/// Parses the `n` and `last` parameters. `limits.page_entries` is the default and the maximum of `n`.
fn page(call: &AuthorizedRequest) -> Result<PageRequest, ApiError> {
    let limit = call.registry.config().limits.page_entries.max(1);
    Ok(PageRequest::parse(call.query.get("n"), call.query.get("last"), limit)?)
}

fn next<T: Display>(more: bool, last: Option<&T>, path: &str, page: &PageRequest) -> Option<String> {
    let last = last.filter(|_| more)?;
    Some(format!("{path}?n={}&last={}", page.n.get(), encode(&last.to_string())))
}

fn finish(response: &mut Response<Body>, next: Option<String>, stale: Option<Staleness>) {
    if let Some(next) = next {
        headers::next_page(response.headers_mut(), &next);
    }
    headers::stale(response.headers_mut(), stale);
}

/// The age of a report. It is in the body as well as in the headers, for programs that store the report.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReportAge {
    /// Maximum age of the response in milliseconds, if no leader confirmed it; `null` if a leader confirmed it.
    pub stale_ms: Option<u64>,
}

// A report with its age. This is no doc comment, because the schema has the name and the description of the report.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "{T}")]
pub(crate) struct ReportWithAge<'a, T> {
    #[serde(flatten)]
    pub(crate) report: &'a T,
    #[serde(flatten)]
    pub(crate) age: ReportAge,
}

pub(crate) fn with_age(report: &impl Serialize, stale: Option<Staleness>) -> Response<Body> {
    let stale_ms = stale.map(|stale| u64::try_from(stale.age.as_millis()).unwrap_or(u64::MAX));
    let mut response = json(&ReportWithAge { report, age: ReportAge { stale_ms } }, JSON);
    headers::stale(response.headers_mut(), stale);
    response
}

/// A JSON response. Serialisation cannot fail, because no response type has a map with keys other than strings.
pub(crate) fn json(value: &impl Serialize, media_type: &'static str) -> Response<Body> {
    let bytes = serde_json::to_vec(value).unwrap_or_default();
    let length = bytes.len();
    let mut response = Response::new(Body::from(bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
    response
}
