//! `/v2/NAME/manifests/REFERENCE`.

use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::limits::request_body::{RequestBodyError, read_request_body};
use crate::protocol::headers;
use axum::body::Body;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Response, StatusCode};
use portolan_auth::Scope;
use portolan_oci::media_type::is_unknown_manifest;
use portolan_oci::{Reference, RepoName, Tag};
use portolan_registry::config::TAGS_PER_PUSH;
use portolan_registry::stats::ManifestRequest;
use portolan_registry::{AccessMode, AuditValues, BodyError, DeletionError, ManifestPush, RegistryError, Role};
use serde_json::json;
use std::collections::BTreeSet;

pub(crate) async fn read(
    call: &mut AuthorizedRequest,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Response<Body>, ApiError> {
    let found = call.registry.repositories.manifest(repo, reference).await;
    let used = match &found {
        Ok(manifest) => Some(&manifest.digest),
        // Somebody still uses the image, which can be restored.
        Err(RegistryError::Deletion(DeletionError::InTrash { digest, .. })) => Some(digest),
        Err(_) => None,
    };
    if let Some(digest) = used.filter(|_| !call.is_from_site()) {
        call.registry.pull_times.record(repo, digest, is_part_of_push(call, repo));
    }
    if let Err(RegistryError::Gate(error)) = &found {
        call.detail.add(&[("gate", &error.to_string())]);
    }
    let manifest = found?;
    if !call.is_head() {
        call.registry.pulls.note_manifest(repo, manifest.digest);
    }

    let is_unchanged = headers::is_not_modified(&call.parts.headers, &manifest.digest);
    if let Some(counter) = call.counter() {
        let bytes = if is_unchanged { 0 } else { manifest.bytes.len() as u64 };
        let request = if call.is_head() { ManifestRequest::Head } else { ManifestRequest::Get { bytes } };
        counter.count_manifest(repo, &manifest.digest, tag_of(reference), request);
    }
    let mut response = if is_unchanged {
        headers::empty(StatusCode::NOT_MODIFIED)
    } else {
        let length = manifest.bytes.len();
        let body = if call.is_head() { Body::empty() } else { Body::from(manifest.bytes) };
        let mut response = headers::reply(&mut call.parts.headers, body);
        response.headers_mut().insert(CONTENT_TYPE, headers::text(&manifest.media_type));
        // A client may push a manifest as a web page. It must not use the session of a browser that opens it.
        if is_unknown_manifest(&manifest.media_type) {
            response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        }
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
        response
    };
    headers::content(response.headers_mut(), &manifest.digest);
    headers::stale(response.headers_mut(), manifest.stale);
    if let Some(warning) = &manifest.warning {
        call.detail.add(&[("gate", warning)]);
        headers::warn(response.headers_mut(), warning);
    }
    Ok(response)
}

const fn tag_of(reference: &Reference) -> Option<&Tag> {
    match reference {
        Reference::Tag(tag) => Some(tag),
        Reference::Digest(_) => None,
    }
}

/// Whether the client asks for the manifest because it wants to push it. containerd does that with an access token for
/// a push, and does not push an image that exists.
fn is_part_of_push(call: &AuthorizedRequest, repo: &RepoName) -> bool {
    let is_for_push = |scope: &Scope| scope.permits(repo, Role::Writer);
    let scopes = call.identity.scopes.as_deref().filter(|_| call.identity.defect.is_none());

    // Unless roles are enforced, clients push without a token.
    let is_open_push = || call.registry.access.mode() != AccessMode::Enforce && accepts_one_type(call);
    call.is_head() && scopes.map_or_else(is_open_push, |scopes| scopes.iter().any(is_for_push))
}

/// Before a push, containerd accepts the type of its own manifest and `*/*`. Before a pull, it lists all types.
fn accepts_one_type(call: &AuthorizedRequest) -> bool {
    let types = call.header(&ACCEPT).and_then(|accept| accept.strip_suffix(", */*"));
    types.is_some_and(|types| !types.contains(','))
}

pub(crate) async fn put(
    call: AuthorizedRequest,
    repo: RepoName,
    reference: Reference,
) -> Result<Response<Body>, ApiError> {
    let tags = call.query.all("tag").map(str::parse).collect::<Result<Vec<Tag>, _>>()?;
    let moved = tags.len() + usize::from(matches!(reference, Reference::Tag(_)));
    if moved > TAGS_PER_PUSH {
        return Err(ApiError::TooManyTags { limit: TAGS_PER_PUSH });
    }
    let content_type = call.header(&CONTENT_TYPE).map(str::to_owned);
    let by = call.identity.to_string();
    let counter = call.counter().cloned();
    let config = call.registry.config();
    let limit = config.limits.manifest_bytes;
    let idle_ms = config.uploads.idle_timeout_ms;
    let bytes = read_request_body(call.body, limit, idle_ms).await.map_err(|error| match error {
        RequestBodyError::TooLong => RegistryError::ManifestTooLarge { limit },
        RequestBodyError::Idle => RegistryError::Idle { idle_ms },
        RequestBodyError::Broken(error) => BodyError(error).into(),
    })?;
    let condition = headers::push_condition(&call.parts.headers);
    let push = ManifestPush { reference: reference.clone(), content_type, bytes, tags: tags.clone(), by, condition };
    let answer = call.registry.repositories.put_manifest(&repo, push).await;
    let gates = match &answer {
        Ok(answer) => answer.warnings.join(". "),
        Err(RegistryError::Gate(error)) => error.to_string(),
        Err(_) => String::new(),
    };
    call.detail.add(&[("gate", &gates)]);
    let answer = answer?;
    let mut values = AuditValues::from_iter([("digest".to_owned(), json!(answer.digest.to_string()))]);
    values.extend((!tags.is_empty()).then(|| ("tags".to_owned(), json!(tags))));
    call.detail.set_values(values);
    if let Some(counter) = counter {
        for tag in tags.iter().chain(tag_of(&reference)).collect::<BTreeSet<_>>() {
            counter.count_manifest(&repo, &answer.digest, Some(tag), ManifestRequest::Put);
        }
    }
    let mut response = headers::empty(StatusCode::CREATED);
    let out = response.headers_mut();
    answer.warnings.iter().for_each(|warning| headers::warn(out, warning));
    if answer.has_late_objects {
        headers::warn(out, "the image is on the disks, but not in the bucket yet; `portolan image wait` waits for it");
    }
    out.insert(LOCATION, headers::text(format!("/v2/{repo}/manifests/{reference}")));
    out.insert(headers::CONTENT_DIGEST, headers::text(answer.digest.to_string()));
    out.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    if let Some(subject) = answer.subject {
        out.insert(headers::SUBJECT, headers::text(subject.to_string()));
    }
    for tag in tags {
        out.append(headers::TAG, headers::text(tag.as_str()));
    }
    Ok(response)
}

pub(crate) async fn delete(
    call: AuthorizedRequest,
    repo: RepoName,
    reference: Reference,
) -> Result<Response<Body>, ApiError> {
    let deleted = call.registry.repositories.delete_manifest(&repo, &reference, &call.identity.to_string()).await?;
    call.detail.add(&[("digest", &deleted.untagged.map(|digest| digest.to_string()).unwrap_or_default())]);
    Ok(deleted_response(&deleted.silent))
}

/// 202, with a warning that names the nodes that did not confirm the delete in time.
pub(crate) fn deleted_response(silent: &[String]) -> Response<Body> {
    let mut response = headers::empty(StatusCode::ACCEPTED);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    if !silent.is_empty() {
        let message = format!("these nodes may serve it a little longer: {}", silent.join(", "));
        headers::warn(response.headers_mut(), &message);
    }
    response
}
