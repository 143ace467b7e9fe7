#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{DevicePoll, DirectoryError, OidcIssuer, random_text};
use crate::IssuerTokens;
use crate::test_server::TestServer;
use portolan_meta::row::OidcRow;
use std::collections::BTreeMap;
use url::Url;

const METADATA: &str = "/.well-known/openid-configuration";
const DOCUMENT: &str = r#"{
    "issuer": "http://{address}", "jwks_uri": "http://{address}/keys",
    "authorization_endpoint": "http://{address}/auth?tenant=1",
    "token_endpoint": "http://{address}/token", "device_authorization_endpoint": "http://{address}/device",
    "scopes_supported": ["openid", "groups", "email"]
}"#;

fn row(issuer: &str) -> OidcRow {
    OidcRow {
        issuer: issuer.to_owned(),
        client_id: Some("portolan".to_owned()),
        client_secret: Some("s3cret:+".to_owned()),
        audience: "portolan".to_owned(),
        groups_claim: Some("groups".to_owned()),
        required_claims: [].into(),
        keys: None,
        are_keys_pinned: false,
        ca: None,
    }
}

async fn issuer(answers: &[(&'static str, u16, &str)]) -> (TestServer, OidcIssuer) {
    let mut all = vec![(METADATA, 200, DOCUMENT)];
    all.extend(answers);
    let server = TestServer::start(&all).await;
    let issuer = OidcIssuer::new(&row(&server.base())).unwrap();
    (server, issuer)
}

#[test]
fn an_issuer_needs_https_unless_it_is_on_this_machine() {
    for (url, is_pinned, expected) in [
        ("http://127.0.0.1:5556/dex", false, true),
        ("http://issuer.invalid", false, false),
        ("http://issuer.invalid", true, true),
        ("https://issuer.invalid", true, true),
        ("https://issuer.invalid?a=b", true, false),
        ("ftp://issuer.invalid", true, false),
        ("issuer", true, false),
    ] {
        let client_id = (!is_pinned).then(|| "portolan".to_owned());
        let row = OidcRow { are_keys_pinned: is_pinned, client_id, ..row(url) };
        let result = OidcIssuer::new(&row).map(|_| ());
        assert_eq!(result.is_ok(), expected, "{url} {result:?}");
    }
}

#[tokio::test]
async fn keys_are_a_normalized_text() {
    let (_server, issuer) = issuer(&[("/keys", 200, "{ \"keys\": [ {\"kty\": \"OKP\", \"kid\": \"1\"} ] }")]).await;
    assert_eq!(issuer.keys().await.unwrap(), r#"{"keys":[{"kid":"1","kty":"OKP"}]}"#);
}

#[tokio::test]
async fn unexpected_answers_are_explained() {
    let other = DOCUMENT.replacen("{address}", "{address}/other", 1);
    let secure = DOCUMENT.replace("http://{address}/keys", "https://{address}/keys");
    for (document, status, keys, expected) in [
        (DOCUMENT, 200, (200, "[]"), "has no keys"),
        (DOCUMENT, 200, (200, "<html>"), "has an unexpected content"),
        (DOCUMENT, 200, (403, ""), "responds with 403"),
        (DOCUMENT, 404, (200, ""), "check the issuer"),
        (other.as_str(), 200, (200, ""), "/other\"; set this one"),
        (secure.as_str(), 200, (200, ""), "does not begin with http://"),
    ] {
        let server = TestServer::start(&[(METADATA, status, document), ("/keys", keys.0, keys.1)]).await;
        match OidcIssuer::new(&row(&server.base())).unwrap().keys().await {
            Err(DirectoryError::Refused(reason)) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("{expected}: {other:?}"),
        }
    }
    let (_server, overloaded) = issuer(&[("/keys", 503, "")]).await;
    assert!(matches!(overloaded.keys().await, Err(DirectoryError::Unreachable(_))));
}

#[tokio::test]
async fn a_browser_signs_in_with_pkce() {
    let (server, issuer) =
        issuer(&[("/token", 200, r#"{"id_token": "a.b.c"}"#), ("/token", 400, r#"{"error": "invalid_grant"}"#)]).await;
    // The example of RFC 7636, appendix B.
    let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    let url = issuer.authorization_url("https://eu.reg/login/callback", "st", "no", verifier).await.unwrap();
    let url = Url::parse(&url).unwrap();
    let query: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
    for (key, value) in [
        ("tenant", "1"),
        ("response_type", "code"),
        ("client_id", "portolan"),
        ("redirect_uri", "https://eu.reg/login/callback"),
        ("scope", "openid profile email groups"),
        ("state", "st"),
        ("nonce", "no"),
        ("code_challenge", "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"),
        ("code_challenge_method", "S256"),
    ] {
        assert_eq!(query.get(key).map(String::as_str), Some(value), "{key}");
    }
    assert_eq!(issuer.exchange("code", "https://eu.reg/login/callback", verifier).await.unwrap().id, "a.b.c");
    let again = issuer.exchange("code", "https://eu.reg/login/callback", verifier).await;
    assert_eq!(again, Err(DirectoryError::Refused("invalid_grant".to_owned())));
    let requests = server.requests();
    assert_eq!(requests.len(), 3, "the endpoints are read once");
    // The text portolan:s3cret%3A%2B
    assert!(requests[1].contains("Basic cG9ydG9sYW46czNjcmV0JTNBJTJC"), "{}", requests[1]);
    assert!(requests[1].contains(&format!("code_verifier={verifier}")) && !requests[1].contains("client_secret"));
}

#[tokio::test]
async fn a_sign_in_on_another_device_is_polled() {
    let begun =
        r#"{"device_code": "d", "user_code": "AB-CD", "verification_uri": "http://{address}/x", "expires_in": 300}"#;
    let (server, issuer) = issuer(&[
        ("/device", 200, begun),
        ("/token", 400, r#"{"error": "authorization_pending"}"#),
        ("/token", 400, r#"{"error": "slow_down"}"#),
        ("/token", 200, r#"{"id_token": "a.b.c"}"#),
        ("/token", 400, r#"{"error": "access_denied", "error_description": "no"}"#),
        ("/token", 400, r#"{"error": "expired_token"}"#),
    ])
    .await;
    let begun = issuer.begin_device().await.unwrap();
    assert_eq!((begun.user_code.as_str(), begun.interval, begun.verification_uri_complete), ("AB-CD", 5, None));
    for expected in [
        Ok(DevicePoll::Pending),
        Ok(DevicePoll::SlowDown),
        Ok(DevicePoll::Done(IssuerTokens { id: "a.b.c".to_owned(), access: None })),
        Err(DirectoryError::Refused("access_denied: no".to_owned())),
        Ok(DevicePoll::Expired),
    ] {
        assert_eq!(issuer.poll_device("d").await, expected);
    }
    assert!(
        server.requests()[1]
            .ends_with("client_id=portolan&scope=openid+profile+email+groups&client_secret=s3cret%3A%2B")
    );
}

#[tokio::test]
async fn an_issuer_that_demands_pkce_on_another_device_gets_it() {
    let (server, issuer) = issuer(&[
        ("/device", 400, r#"{"error": "invalid_request", "error_description": "Missing parameter: code_challenge"}"#),
        ("/device", 200, r#"{"device_code": "d", "user_code": "AB", "verification_uri": "x", "expires_in": 300}"#),
        ("/token", 400, r#"{"error": "authorization_pending"}"#),
    ])
    .await;

    let begun = issuer.begin_device().await.unwrap();
    assert_eq!(issuer.poll_device(&begun.device_code).await, Ok(DevicePoll::Pending));

    let requests = server.requests();
    let (_, verifier) = requests[3].split_once("&device_code=d&code_verifier=").unwrap();
    let challenge = format!("code_challenge={}&code_challenge_method=S256", super::challenge_of(verifier));
    assert!(requests[2].contains(&challenge), "{requests:?}");
}

#[test]
fn random_texts_differ() {
    let (one, other) = (random_text(), random_text());
    assert!(one != other && one.len() == 43, "{one} {other}");
}
