#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{RouteError, handler_label, registry};
use crate::protocol::query::Query;
use http::Method;
use portolan_auth::Action;
use portolan_oci::ErrorCode;

const HEX: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

fn resolve(method: &str, target: &str) -> Result<(String, &'static str), RouteError> {
    let target = target.replace("HEX", HEX);
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let action = registry(&method, path, &Query::parse(query))?;
    let repo = action.repo().map(|repo| format!(" {repo}")).unwrap_or_default();
    Ok((format!("{}{repo}", action.name()), handler_label(&action)))
}

#[test]
fn every_path_and_method_has_its_action_and_label() {
    let cases = [
        ("GET", "", "base", "base"),
        ("HEAD", "", "base", "base"),
        ("GET", "token?scope=a", "token.issue", "token"),
        ("POST", "token", "token.issue", "token"),
        ("GET", "token/tags/list", "tags.list token", "tags"),
        ("GET", "_catalog", "catalog.list", "catalog"),
        ("GET", "_catalog?n=5&last=a", "catalog.list", "catalog"),
        ("GET", "a/tags/list", "tags.list a", "tags"),
        ("GET", "a/b/c/tags/list?n=1", "tags.list a/b/c", "tags"),
        ("GET", "a/referrers/sha256:HEX", "referrers.list a", "referrers"),
        ("GET", "a/manifests/latest", "manifest.read a", "manifest"),
        ("HEAD", "a/manifests/sha256:HEX", "manifest.read a", "manifest"),
        ("PUT", "a/b/manifests/v1.0_x", "manifest.put a/b", "manifest"),
        ("DELETE", "a/manifests/latest", "tag.delete a", "manifest"),
        ("DELETE", "a/manifests/sha256:HEX", "manifest.delete a", "manifest"),
        ("GET", "a/blobs/sha256:HEX", "blob.read a", "blob"),
        ("HEAD", "a/blobs/sha256:HEX", "blob.read a", "blob"),
        ("DELETE", "a/blobs/sha256:HEX", "blob.delete a", "blob"),
        ("POST", "a/blobs/uploads/", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads/?digest=sha256:HEX", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=sha256:HEX&from=b/c", "blob.mount a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=sha256%3AHEX&from=b%2Fc", "blob.mount a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=sha256:HEX", "blob.mount a", "blob_upload"),
        ("POST", "a/blobs/uploads/?from=b", "upload.start a", "blob_upload"),
        // A mount with an invalid digest or source starts an upload.
        ("POST", "a/blobs/uploads/?mount=sha256:HEX&from=", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=sha256:HEX&from=Org/Model-GGUF", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=sha256:12&from=b", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=blake3:HEX", "upload.start a", "blob_upload"),
        ("POST", "a/blobs/uploads/?mount=&from=", "upload.start a", "blob_upload"),
        ("GET", "a/blobs/uploads/1.x", "upload.read a", "blob_upload_chunk"),
        ("PATCH", "a/blobs/uploads/1.x", "upload.append a", "blob_upload_chunk"),
        ("PUT", "a/blobs/uploads/1.x?digest=sha256:HEX", "upload.finish a", "blob_upload_chunk"),
        ("DELETE", "a/blobs/uploads/1.x", "upload.cancel a", "blob_upload_chunk"),
        // The name of a repository may look like a part of the protocol. The last segments decide.
        ("GET", "blobs/uploads/manifests/latest", "manifest.read blobs/uploads", "manifest"),
        ("GET", "tags/list/tags/list", "tags.list tags/list", "tags"),
        ("GET", "manifests/manifests/manifests", "manifest.read manifests", "manifest"),
        ("POST", "a/manifests/blobs/uploads/", "upload.start a/manifests", "blob_upload"),
        ("GET", "a/blobs/uploads/list", "upload.read a", "blob_upload_chunk"),
        ("GET", "referrers/blobs/sha256:HEX", "blob.read referrers", "blob"),
    ];
    for (method, target, action, label) in cases {
        assert_eq!(resolve(method, target).unwrap(), (action.to_owned(), label), "{method} {target}");
    }
}

#[test]
fn an_escaped_slash_is_a_slash_only_in_repository_names() {
    let routes = [
        ("GET", "tags/list"),
        ("GET", "referrers/sha256:HEX"),
        ("GET", "manifests/latest"),
        ("PUT", "manifests/latest"),
        ("DELETE", "manifests/sha256:HEX"),
        ("HEAD", "blobs/sha256:HEX"),
        ("POST", "blobs/uploads/"),
        ("POST", "blobs/uploads/?mount=sha256:HEX&from=x%2Fy"),
        ("PATCH", "blobs/uploads/1.x"),
    ];
    for (method, rest) in routes {
        let plain = resolve(method, &format!("a/b/c/{rest}")).unwrap();
        for name in ["a%2Fb%2Fc", "a%2fb/c", "a/b%2Fc"] {
            assert_eq!(resolve(method, &format!("{name}/{rest}")).unwrap(), plain, "{method} {name}/{rest}");
        }
    }
    for target in ["a%2Ftags/list", "a/tags%2Flist", "a%2Ftags%2Flist", "a/manifests%2Flatest", "a/blobs%2Fsha256:HEX"]
    {
        assert_eq!(resolve("GET", target).unwrap_err(), RouteError::NoSuchPath, "{target}");
    }
}

#[test]
fn malformed_parts_get_their_error_codes() {
    let long = "a".repeat(256);
    let cases = [
        ("GET", "A/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "a//b/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "../../etc/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "a/../b/manifests/latest".to_owned(), ErrorCode::NameInvalid),
        ("GET", "a\0b/manifests/latest".to_owned(), ErrorCode::NameInvalid),
        ("GET", format!("{long}/manifests/latest"), ErrorCode::NameInvalid),
        ("PUT", "a/manifests/.latest".to_owned(), ErrorCode::TagInvalid),
        ("DELETE", "a/manifests/".to_owned(), ErrorCode::TagInvalid),
        ("PUT", format!("a/manifests/{}", "t".repeat(129)), ErrorCode::TagInvalid),
        ("GET", "a/manifests/sha256:12".to_owned(), ErrorCode::DigestInvalid),
        ("GET", "a/manifests/md5:HEX".to_owned(), ErrorCode::DigestInvalid),
        ("GET", "a/blobs/latest".to_owned(), ErrorCode::DigestInvalid),
        ("GET", "a/blobs/".to_owned(), ErrorCode::DigestInvalid),
        ("GET", "a/blobs/sha256:..%2f".to_owned(), ErrorCode::DigestInvalid),
        ("GET", "a/referrers/latest".to_owned(), ErrorCode::DigestInvalid),
        ("GET", "a%252Fb/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "a%2F/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "%2Fa/tags/list".to_owned(), ErrorCode::NameInvalid),
        ("GET", "a%2F%2e%2e%2Fb/tags/list".to_owned(), ErrorCode::NameInvalid),
    ];
    for (method, target, code) in cases {
        match resolve(method, &target) {
            Err(RouteError::Invalid(invalid)) => assert_eq!(invalid.code(), code, "{method} {target}"),
            other => panic!("{method} {target}: {other:?}"),
        }
    }
}

#[test]
fn reading_an_invalid_tag_finds_no_manifest() {
    for (method, target) in [("GET", "a/manifests/.latest"), ("HEAD", "a/manifests/.latest"), ("GET", "a/manifests/")] {
        assert!(matches!(resolve(method, target), Err(RouteError::NoTag(_))), "{method} {target}");
    }
}

#[test]
fn unknown_paths_and_unsupported_methods_have_different_errors() {
    let cases = [
        ("GET", "_catalog/", None),
        ("GET", "a", None),
        ("GET", "a/tags", None),
        ("GET", "a/tags/list/", None),
        ("GET", "a/b", None),
        ("POST", "", Some("GET, HEAD")),
        ("PUT", "token", Some("GET, HEAD, POST")),
        ("DELETE", "_catalog", Some("GET, HEAD")),
        ("POST", "a/tags/list", Some("GET, HEAD")),
        ("PUT", "a/referrers/sha256:HEX", Some("GET, HEAD")),
        ("POST", "a/manifests/latest", Some("GET, HEAD, PUT, DELETE")),
        ("PUT", "a/blobs/sha256:HEX", Some("GET, HEAD, DELETE")),
        ("GET", "a/blobs/uploads/", Some("POST")),
        ("PUT", "a/blobs/uploads/", Some("POST")),
        ("POST", "a/blobs/uploads/1.x", Some("GET, HEAD, PATCH, PUT, DELETE")),
        ("BREW", "a/manifests/latest", Some("GET, HEAD, PUT, DELETE")),
    ];
    for (method, target, allow) in cases {
        let expected = allow.map_or(RouteError::NoSuchPath, |allow| RouteError::Method { allow });
        assert_eq!(resolve(method, target).unwrap_err(), expected, "{method} {target}");
    }
}

#[test]
fn admin_reads_and_changes_are_separate_actions() {
    let cases = [
        (Method::GET, "cluster", Some("admin.read")),
        (Method::HEAD, "cluster", Some("admin.read")),
        (Method::POST, "cluster", Some("admin.change")),
        (Method::GET, "openapi.json", Some("admin.read")),
        (Method::DELETE, "openapi.json", Some("admin.change")),
        (Method::GET, "repos", Some("admin.read")),
        (Method::PUT, "repos", Some("admin.change")),
        (Method::DELETE, "repos", Some("admin.change")),
        (Method::GET, "replication", Some("admin.read")),
        (Method::GET, "wait", Some("admin.read")),
        (Method::PUT, "wait", Some("admin.change")),
        (Method::GET, "history", Some("admin.read")),
        (Method::DELETE, "history", Some("admin.change")),
        (Method::GET, "rpo", Some("admin.read")),
        (Method::PUT, "bandwidth", Some("admin.change")),
        (Method::GET, "repos/", None),
        (Method::GET, "clusters", None),
        (Method::PUT, "cluster/leader", Some("admin.change")),
        (Method::PUT, "cluster%2Fleader", None),
        (Method::GET, "nodes/eu-1", Some("admin.read")),
        (Method::POST, "nodes/eu-1/drain", Some("admin.change")),
        (Method::POST, "nodes/eu-1/reset-vote", Some("admin.change")),
        (Method::POST, "nodes/eu%2F1/drain", None),
        (Method::POST, "nodes/eu-1/reboot", None),
        (Method::PUT, "voters", Some("admin.change")),
        (Method::POST, "tokens", Some("admin.change")),
        (Method::DELETE, "tokens/8ckg2t4n", Some("admin.change")),
        (Method::GET, "tokens/", None),
        (Method::GET, "trust", Some("admin.read")),
        (Method::POST, "trust/rotate", Some("admin.change")),
        (Method::POST, "trust/replace", None),
        (Method::GET, "access", Some("admin.read")),
        (Method::POST, "access/rotate-keys", Some("admin.change")),
        (Method::PUT, "users/alice%40example.org", Some("admin.change")),
        (Method::DELETE, "robots/a%2Fb", None),
        (Method::GET, "gc/explain", Some("admin.read")),
        (Method::POST, "gc/run", Some("admin.change")),
        (Method::POST, "gc/run/now", None),
        (Method::POST, "holds", Some("admin.change")),
        (Method::GET, "", None),
    ];
    for (method, path, expected) in cases {
        let action = admin(&method, path).ok();
        assert_eq!(action.as_ref().map(portolan_auth::Action::name), expected, "{method} {path}");
    }
}

fn admin(method: &Method, rest: &str) -> Result<Action, RouteError> {
    crate::dispatch::admin::route(method, rest, &Query::default()).map(|(action, _)| action)
}
