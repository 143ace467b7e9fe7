#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{ApiError, respond};
use crate::protocol::route::RouteError;
use http_body_util::BodyExt;
use portolan_auth::AccessDenied;
use portolan_consensus::{IncompatibleNode, UpgradeError};
use portolan_oci::{ByteRanges, ContentRange, Digest, ErrorBody, Reference, RepoName, Tag};
use portolan_registry::{
    AccessChangeError, AckSetting, DeletionError, LeaderChangeError, MemberChangeError, MemberObjection, PendingBlob,
    PolicyError, ProviderError, RegistryError, Role, TokenRequestError, TrustChangeError,
};
use serde_json::json;

/// An error with its expected status, code and header.
type Case = (ApiError, u16, &'static str, Option<(&'static str, &'static str)>);

async fn parse_response(error: ApiError) -> (u16, ErrorBody, http::HeaderMap) {
    let response = respond(&error, "the-id");
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    (parts.status.as_u16(), serde_json::from_slice(&bytes).unwrap(), parts.headers)
}

fn name() -> RepoName {
    "a".parse().unwrap()
}

fn policy(error: PolicyError) -> ApiError {
    RegistryError::Policy(error).into()
}

fn leader(error: LeaderChangeError) -> ApiError {
    RegistryError::Leader(error).into()
}

fn members(error: MemberChangeError) -> ApiError {
    RegistryError::Members(error).into()
}

fn tokens(error: TokenRequestError) -> ApiError {
    RegistryError::Tokens(error).into()
}

fn member_cases() -> Vec<Case> {
    let objections = vec![MemberObjection::NoSuccessor];
    let invalid = TokenRequestError::Invalid { key: "region", value: "x y".into(), expected: "a name" };
    vec![
        (tokens(TokenRequestError::Unknown("x".into())), 404, "TOKEN_UNFIT", None),
        (tokens(invalid), 400, "REQUEST_INVALID", None),
        (tokens(TokenRequestError::Unrestricted), 409, "TOKEN_UNFIT", None),
        (tokens(TokenRequestError::NoAuthority), 409, "TOKEN_UNFIT", None),
        (RegistryError::Trust(TrustChangeError::UpgradeFirst).into(), 409, "TRUST_UNFIT", None),
        (members(MemberChangeError::Unknown { node: "x".into(), known: Vec::new() }), 404, "NODE_UNFIT", None),
        (members(MemberChangeError::Removed { node: "x".into(), by: "y".into(), at_ms: 0 }), 404, "NODE_UNFIT", None),
        (members(MemberChangeError::UpgradeFirst), 409, "NODE_UNFIT", None),
        (
            members(MemberChangeError::Objections { action: "drain", node: "x".into(), objections }),
            409,
            "NODE_UNFIT",
            None,
        ),
        (members(MemberChangeError::VoterCount { count: 2, max: 9 }), 400, "POLICY_INVALID", None),
        (members(MemberChangeError::RegionCount { count: 2, max: 1 }), 400, "POLICY_INVALID", None),
        (members(MemberChangeError::SettingsChanged), 412, "PRECONDITION_FAILED", None),
        (
            members(MemberChangeError::UnknownRegion { region: "x".into(), known: Vec::new() }),
            409,
            "POLICY_INVALID",
            None,
        ),
    ]
}

fn access_cases() -> Vec<Case> {
    let access = |error| RegistryError::Access(error).into();
    let denied = |denied| ApiError::Denied { denied, realm: Some("https://a/v2/token".to_owned()) };
    let (provider, reason) = (|| "corp".to_owned(), || "x".to_owned());
    vec![
        (
            RegistryError::Denied(AccessDenied::NeedsAdminToken).into(),
            401,
            "UNAUTHORIZED",
            Some(("www-authenticate", "Bearer realm=\"portolan admin\"")),
        ),
        (
            denied(AccessDenied::InvalidToken { scope: None }),
            401,
            "UNAUTHORIZED",
            Some((
                "www-authenticate",
                "Bearer realm=\"https://a/v2/token\",service=\"portolan\",error=\"invalid_token\"",
            )),
        ),
        (denied(AccessDenied::Forbidden { needed: Role::Writer }), 403, "DENIED", None),
        (denied(AccessDenied::Guessing { retry_after_s: 7 }), 429, "TOOMANYREQUESTS", Some(("retry-after", "7"))),
        (denied(AccessDenied::Undecided), 503, "UNAVAILABLE", Some(("retry-after", "2"))),
        (access(AccessChangeError::Unknown { kind: "robot", name: "x".into() }), 404, "ACCESS_UNFIT", None),
        (access(AccessChangeError::Invalid { what: "name", reason: "x".into() }), 400, "REQUEST_INVALID", None),
        (access(AccessChangeError::SecretNotEnough), 403, "DENIED", None),
        (access(AccessChangeError::UpgradeFirst), 409, "ACCESS_UNFIT", None),
        (ProviderError::Unknown("x".into()).into(), 404, "ACCESS_UNFIT", None),
        (ProviderError::Refused { provider: provider(), reason: reason() }.into(), 403, "DENIED", None),
        (ProviderError::WrongClaims { provider: provider(), reason: reason() }.into(), 403, "DENIED", None),
        (
            ProviderError::Unreachable { provider: provider(), reason: reason() }.into(),
            503,
            "UNAVAILABLE",
            Some(("retry-after", "2")),
        ),
        (ApiError::BadHost, 400, "REQUEST_INVALID", None),
        (ApiError::TwoCredentials, 400, "REQUEST_INVALID", None),
        (ApiError::TooFast { limit: 1 }, 429, "TOOMANYREQUESTS", Some(("retry-after", "1"))),
        (ApiError::NotAudited, 503, "UNAVAILABLE", Some(("retry-after", "2"))),
    ]
}

fn admin_cases() -> Vec<Case> {
    vec![
        (
            RegistryError::RegionUnknown { region: "x".into(), known: vec!["eu".into()] }.into(),
            400,
            "REQUEST_INVALID",
            None,
        ),
        (
            RegistryError::NotWanted { repo: name(), regions: vec!["us".into()], wanted: Vec::new() }.into(),
            409,
            "REGION_UNWANTED",
            None,
        ),
        (RegistryError::PolicyUnknown(String::new().try_into().unwrap()).into(), 404, "NAME_UNKNOWN", None),
        (policy(PolicyError::RegionCount { count: 0 }), 400, "POLICY_INVALID", None),
        (policy(PolicyError::AckOfNothing { regions: 0, copies: 1 }), 400, "POLICY_INVALID", None),
        (policy(PolicyError::Bound { ms: 0 }), 400, "POLICY_INVALID", None),
        (policy(PolicyError::Copies { copies: 17 }), 400, "POLICY_INVALID", None),
        (
            policy(PolicyError::UnknownRegion { setting: "regions", region: "x".into(), known: Vec::new() }),
            409,
            "POLICY_INVALID",
            None,
        ),
        (ApiError::Query { key: "image", reason: "is missing".into() }, 400, "REQUEST_INVALID", None),
        (serde_json::from_str::<u8>("{").unwrap_err().into(), 400, "REQUEST_INVALID", None),
        (policy(PolicyError::Prefixes { limit: 1 }), 409, "POLICY_INVALID", None),
        (policy(PolicyError::Limits { count: 2, limit: 1 }), 400, "POLICY_INVALID", None),
        (RegistryError::ImageTooLarge { limit: 1 }.into(), 400, "REQUEST_INVALID", None),
        (leader(LeaderChangeError::Unknown { node: "x".into(), known: vec!["a".into()] }), 404, "NODE_UNFIT", None),
        (leader(LeaderChangeError::NotUnderstood { leader: "x".into() }), 409, "NODE_UNFIT", None),
        (leader(LeaderChangeError::NoCandidate), 409, "NODE_UNFIT", None),
        (leader(LeaderChangeError::NoLeader), 503, "UNAVAILABLE", Some(("retry-after", "2"))),
        (leader(LeaderChangeError::NotTaken), 503, "UNAVAILABLE", Some(("retry-after", "2"))),
        (ApiError::BodyTooLong { limit: 1 }, 413, "REQUEST_INVALID", None),
        (ApiError::BodyBroken("x".into()), 400, "REQUEST_INVALID", None),
        (ApiError::BodySilent { idle_ms: 1 }, 408, "REQUEST_INVALID", None),
    ]
}

fn deletion_cases() -> Vec<Case> {
    let deletion = |error| RegistryError::Deletion(error).into();
    let (digest, image, time) = (Digest::sha256_of(b"x"), || "a:t".to_owned(), || "2026-12-18".to_owned());
    let in_trash = DeletionError::InTrash { image: image(), digest, rule: None, at: time(), until: time() };
    let quota_full =
        DeletionError::QuotaFull { prefix: "a".to_owned().try_into().unwrap(), used_bytes: 2, quota_bytes: 1 };
    let tag_moved =
        DeletionError::TagMoved { image: image(), repo: "a".parse().unwrap(), purged: digest, current: digest };
    vec![
        (deletion(in_trash), 404, "MANIFEST_UNKNOWN", None),
        (deletion(tag_moved), 409, "UNSUPPORTED", None),
        (deletion(DeletionError::NotInTrash(image())), 404, "MANIFEST_UNKNOWN", None),
        (deletion(DeletionError::UnknownBlob(digest)), 404, "BLOB_UNKNOWN", None),
        (
            deletion(DeletionError::Held { name: "prod".into(), until: None }),
            405,
            "UNSUPPORTED",
            Some(("allow", "GET, HEAD")),
        ),
        (deletion(DeletionError::Immutable { tag: "t".parse().unwrap(), digest }), 403, "DENIED", None),
        (deletion(quota_full), 403, "DENIED", None),
        (deletion(DeletionError::RestoreExpired(image())), 409, "MANIFEST_UNKNOWN", None),
        (
            deletion(DeletionError::Incomplete { image: image(), lacks: vec![digest] }),
            409,
            "MANIFEST_BLOB_UNKNOWN",
            None,
        ),
        (deletion(DeletionError::Paused { until: time() }), 409, "UNSUPPORTED", None),
        (deletion(DeletionError::NotReady), 409, "UNSUPPORTED", None),
        (deletion(DeletionError::Invalid { what: "retention", reason: "x".into() }), 400, "REQUEST_INVALID", None),
        (deletion(DeletionError::SettingsChanged), 412, "PRECONDITION_FAILED", None),
    ]
}

#[tokio::test]
async fn each_failure_has_its_status_code_and_header() {
    let repo: RepoName = "a".parse().unwrap();
    let digest = Digest::sha256_of(b"x");
    let unknown = RegistryError::ManifestUnknown { repo: repo.clone(), reference: Reference::Digest(digest) };
    let cases: Vec<Case> = vec![
        (RegistryError::RepoUnknown(repo.clone()).into(), 404, "NAME_UNKNOWN", None),
        (unknown.into(), 404, "MANIFEST_UNKNOWN", None),
        (
            RegistryError::TagNeverExisted { repo: repo.clone(), tag: "t".parse().unwrap() }.into(),
            404,
            "MANIFEST_UNKNOWN",
            None,
        ),
        (RegistryError::BlobUnknown { repo, digest }.into(), 404, "BLOB_UNKNOWN", None),
        (RegistryError::UploadUnknown("x".into()).into(), 404, "BLOB_UPLOAD_UNKNOWN", None),
        (RegistryError::ManifestTooLarge { limit: 4 }.into(), 413, "SIZE_INVALID", None),
        (RegistryError::BlobTooLarge { limit: 4 }.into(), 413, "SIZE_INVALID", None),
        (RegistryError::UpgradeFirst { what: "x", limit: 1 }.into(), 400, "MANIFEST_INVALID", None),
        (RegistryError::ConditionFailed { now: Some(digest) }.into(), 412, "PRECONDITION_FAILED", None),
        (RegistryError::ChildrenUnknown(vec![digest]).into(), 404, "MANIFEST_BLOB_UNKNOWN", None),
        (RegistryError::DigestMismatch { expected: digest }.into(), 400, "DIGEST_INVALID", None),
        (RegistryError::SizeMismatch { expected: 1, found: 2 }.into(), 400, "SIZE_INVALID", None),
        (RegistryError::OutOfOrder { start: 9, length: 5 }.into(), 416, "RANGE_INVALID", Some(("range", "0-4"))),
        (
            RegistryError::RangeUnsatisfiable { size: 5 }.into(),
            416,
            "RANGE_INVALID",
            Some(("content-range", "bytes */5")),
        ),
        (RegistryError::ReferredTo(vec![digest]).into(), 405, "UNSUPPORTED", Some(("allow", "GET, HEAD"))),
        (RegistryError::TooManySessions { limit: 1 }.into(), 429, "TOOMANYREQUESTS", Some(("retry-after", "1"))),
        (ApiError::TooManyTags { limit: 1 }, 414, "TAG_INVALID", None),
        (ApiError::Busy { what: "x", limit: 1 }, 429, "TOOMANYREQUESTS", Some(("retry-after", "1"))),
        (RegistryError::NoQuorum.into(), 503, "UNAVAILABLE", Some(("retry-after", "2"))),
        (RegistryError::NotConfirmed.into(), 503, "UNAVAILABLE", Some(("retry-after", "2"))),
        (RegistryError::Unreachable(digest).into(), 503, "UNAVAILABLE", Some(("retry-after", "2"))),
        (RegistryError::AckPending(Vec::new()).into(), 429, "ACK_PENDING", Some(("retry-after", "5"))),
        (RegistryError::StorageFull.into(), 507, "STORAGE_FULL", None),
        (RegistryError::Outcome("X").into(), 500, "UNKNOWN", None),
        (RouteError::NoSuchPath.into(), 404, "UNSUPPORTED", None),
        (RouteError::Method { allow: "GET" }.into(), 405, "UNSUPPORTED", Some(("allow", "GET"))),
        (RouteError::Missing("digest").into(), 400, "DIGEST_INVALID", None),
        (RouteError::NoTag("-".parse::<Tag>().unwrap_err()).into(), 404, "MANIFEST_UNKNOWN", None),
        (ByteRanges::parse("x", 1).unwrap_err().into(), 416, "RANGE_INVALID", None),
        (ByteRanges::parse("bytes=0-0,2-2", 1).unwrap_err().into(), 400, "RANGE_INVALID", None),
        (ContentRange::parse("x").unwrap_err().into(), 400, "BLOB_UPLOAD_INVALID", None),
    ];
    let others = [access_cases(), admin_cases(), member_cases(), deletion_cases()];
    for (error, status, code, header) in cases.into_iter().chain(others.into_iter().flatten()) {
        let name = format!("{error:?}");
        let (actual, body, headers) = parse_response(error).await;
        assert_eq!((actual, body.errors[0].code.as_str()), (status, code), "{name}");
        assert_eq!(headers["content-type"], "application/json");
        if let Some((key, value)) = header {
            assert_eq!(headers[key], value, "{name}");
        }
    }
}

#[tokio::test]
async fn every_unknown_child_is_named() {
    let digests = vec![Digest::sha256_of(b"x"), Digest::sha256_of(b"y")];
    let (_, body, _) = parse_response(RegistryError::ChildrenUnknown(digests.clone()).into()).await;
    let named: Vec<_> = body.errors.iter().map(|entry| entry.detail.as_ref().unwrap()["digest"].clone()).collect();
    assert_eq!(named, digests.iter().map(|digest| json!(digest)).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_refusal_has_a_short_message_and_lists_its_reasons() {
    let last = MemberObjection::LastCopies {
        node: "eu-2".into(),
        blobs: 3,
        images: vec!["team/app:v1".into()],
        all_named: true,
    };
    let reasons = [MemberObjection::NoSuccessor.to_string(), last.to_string()];
    let objections = vec![MemberObjection::NoSuccessor, last];
    let change = members(MemberChangeError::Objections { action: "remove", node: "eu-2".into(), objections });
    let change_detail = json!({
        "node": "eu-2",
        "reasons": reasons,
        "lost_blobs": 3,
        "lost_images": ["team/app:v1"],
        "all_lost_named": true,
    });
    let blocker = |node: &str, version: Option<&str>| IncompatibleNode {
        node: node.to_owned(),
        version: version.map(str::to_owned),
    };
    let blockers = vec![blocker("eu-1", Some("0.1.0")), blocker("us-1", None)];
    let upgrade_detail = json!({
        "reasons": [
            "eu-1 runs version 0.1.0: upgrade it first",
            "us-1 does not answer: start it with the new version",
        ],
        "nodes": [{ "node": "eu-1", "version": "0.1.0" }, { "node": "us-1", "version": null }],
    });
    for (error, message, detail) in [
        (change, "cannot remove eu-2", change_detail),
        (
            RegistryError::Upgrade(UpgradeError::Blocked(blockers)).into(),
            "cannot finish the upgrade yet",
            upgrade_detail,
        ),
    ] {
        let (status, body, _) = parse_response(error).await;
        assert_eq!((status, body.errors.len()), (409, 1), "{body:?}");
        assert_eq!((body.errors[0].message.as_str(), &body.errors[0].detail), (message, &Some(detail)));
    }
}

#[tokio::test]
async fn an_internal_error_shows_only_its_code_and_the_request_id() {
    let (status, body, _) = parse_response(RegistryError::Outcome("SecretCommand").into()).await;
    let text = serde_json::to_string(&body).unwrap();
    assert_eq!(status, 500);
    assert!(text.contains("the-id") && !text.contains("SecretCommand"), "{text}");
}

#[tokio::test]
async fn a_server_error_of_access_control_says_what_to_do() {
    for (error, expected) in [
        (RegistryError::Denied(AccessDenied::Undecided).into(), "cannot verify these credentials now; retry later"),
        (
            ProviderError::Unreachable { provider: "corp".into(), reason: "10.0.0.7 refused".into() }.into(),
            "cannot reach identity provider corp; retry later",
        ),
        (ApiError::NotAudited, "the audit log cannot be written, so this node accepts no changes (audit.required)"),
    ] {
        let (status, body, _) = parse_response(error).await;
        assert_eq!((status, body.errors[0].message.as_str()), (503, expected));
    }
}

#[tokio::test]
async fn a_pending_push_lists_the_nodes_with_durable_copies() {
    let durable_in =
        [("eu".to_owned(), vec!["eu-1".to_owned(), "eu-2".to_owned()]), ("us".to_owned(), vec!["us-1".to_owned()])];
    let needed = AckSetting { regions: 2, copies: 2 }.into();
    let pending = PendingBlob {
        shortfall: None,
        digest: Digest::sha256_of(b"x"),
        durable_in: durable_in.into(),
        needed,
        awaited_buckets: Vec::new(),
    };
    let (_, body, _) = parse_response(RegistryError::AckPending(vec![pending]).into()).await;
    let expected = json!({
        "digest": Digest::sha256_of(b"x"),
        "durable_on": ["eu-1", "eu-2", "us-1"],
        "durable_in": {"eu": ["eu-1", "eu-2"], "us": ["us-1"]},
        "needed": {"regions": 2, "copies": 2},
    });
    assert_eq!(body.errors[0].detail.as_ref().unwrap(), &expected);
    let message = &body.errors[0].message;
    let expected_start = format!(
        "blob {} is on eu-1, eu-2, us-1, but the push requires it on 2 nodes in 2 regions",
        Digest::sha256_of(b"x")
    );
    assert!(message.starts_with(&expected_start) && message.ends_with("push again"), "{message}");
}
