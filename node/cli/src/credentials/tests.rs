#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{ClientCredential, CredentialPlaces, GivenCredentials, SignIn, admin_tokens, name_in, password_in};
use crate::cli::CredentialArgs;
use crate::fake_node::{error_body, serve};
use crate::node_connection::NodeConnection;
use crate::request::NodeRequest;
use data_encoding::BASE64URL_NOPAD;
use serde_json::json;
use std::path::{Path, PathBuf};
use tokio::sync::OnceCell;

/// The chosen credentials as a text.
fn choice(user: Option<&str>, password_stdin: bool, token_file: Option<&str>, variables: &[(&str, &str)]) -> String {
    let args = CredentialArgs { user: user.map(str::to_owned), password_stdin };
    let variable = |name: &str| Some(variables.iter().find(|(known, _)| *known == name)?.1.to_owned());
    match GivenCredentials::read(&args, token_file.map(Path::new), variable) {
        Ok(GivenCredentials::User { name, password }) => format!("{name} {}", password.as_deref().unwrap_or("stdin")),
        Ok(GivenCredentials::TokenFile(file)) => file.display().to_string(),
        Ok(GivenCredentials::Nothing) => "nothing".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn options_come_before_variables_and_a_user_before_a_token() {
    let bob = &[("PORTOLAN_USER", "bob"), ("PORTOLAN_PASSWORD", "b0b")][..];
    for (user, password_stdin, token_file, variables, expected) in [
        (None, false, None, &[][..], "nothing"),
        (None, false, Some("token"), &[], "token"),
        (None, false, Some("token"), bob, "token"),
        (None, false, None, bob, "bob b0b"),
        (None, true, Some("token"), bob, "bob stdin"),
        (Some("alice"), true, Some("token"), bob, "alice stdin"),
        (Some("alice"), false, None, bob, "alice b0b"),
        (Some("alice"), false, None, &[], "give the password or secret of alice with --password-stdin"),
        (None, true, None, &[], "--password-stdin reads the password of a user"),
    ] {
        let found = choice(user, password_stdin, token_file, variables);
        assert!(found.starts_with(expected), "{user:?} {password_stdin} {token_file:?} {variables:?}: {found}");
    }
    let from_file = [("PORTOLAN_USER", "bob"), ("PORTOLAN_PASSWORD", "b0b\n")];
    assert_eq!(choice(None, false, None, &from_file), "bob b0b");
}

#[test]
fn the_name_of_a_user_is_read_from_a_sign_in_token() {
    let token = |claims: &str| format!("e30.{}.c2ln", BASE64URL_NOPAD.encode(claims.as_bytes()));
    for (token, expected) in [
        (token(r#"{"sub":"alice"}"#), Some("alice")),
        (token(r#"{"sub":""}"#), None),
        (token("{}"), None),
        ("9f3a01bc".to_owned(), None),
        ("a.%.b".to_owned(), None),
    ] {
        assert_eq!(name_in(&token).as_deref(), expected, "{token}");
    }
}

#[test]
fn only_line_breaks_and_marks_do_not_belong_to_a_password() {
    for (line, expected) in [
        ("correct horse\n", "correct horse"),
        ("correct horse\r\n", "correct horse"),
        ("\u{feff}correct horse", "correct horse"),
        (" correct horse \n", " correct horse "),
        ("\u{feff}\r\n", ""),
    ] {
        assert_eq!(password_in(line), expected, "{line:?}");
    }
}

#[test]
fn a_damaged_token_file_is_not_sent() {
    for (text, is_token) in [("9f3a01bc\n", true), ("", false), ("two words", false), ("a\nb", false), ("grün", false)]
    {
        assert_eq!(ClientCredential::token(text, "a file".to_owned()).is_ok(), is_token, "{text:?}");
    }
}

/// Signs in at the named node or at another one, with a token file.
fn with_token_file(file: &Path, is_named: bool) -> SignIn {
    let places = CredentialPlaces::new(None, Some(file.to_owned()), Vec::new());
    let stored = OnceCell::new_with(Some(Vec::new()));
    SignIn::at(CredentialPlaces { stored, ..places }.into(), is_named)
}

#[tokio::test]
async fn a_token_file_belongs_to_the_named_node_only() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("admin.token");
    std::fs::write(&file, "t0ken\n").unwrap();
    let address = serve(|request| match (request.line.as_str(), request.authorization.as_deref()) {
        ("GET /api/v1/access", None) => {
            let report = json!({"mode": "enforce", "cluster_id": "none", "node": "eu-1", "node_id": 1,
                "cut_off_limit_ms": null, "providers": []});
            (200, report.to_string())
        }
        (_, Some("Bearer t0ken")) => (200, String::new()),
        _ => (401, error_body("UNAUTHORIZED", "sign in first")),
    });
    let connection = NodeConnection::open(&address, None).unwrap();
    for (is_named, expected) in [(true, true), (false, false)] {
        let sign_in = with_token_file(&file, is_named);
        let response = sign_in.send(&connection, &NodeRequest::get("/a")).await;
        assert_eq!((response.is_ok(), sign_in.is_signed_in()), (expected, expected));
    }
}

#[tokio::test]
async fn an_older_node_is_identified_by_its_status() {
    let address = serve(|request| match request.line.as_str() {
        "GET /api/v1/cluster" => {
            let node = json!({"id": 2, "name": "no-folder-has-this-name", "region": "eu", "role": "full", "voter": true,
                "state": "up", "version": "1"});
            let report = json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": 1, "asked": 2, "nodes": [node]});
            (200, report.to_string())
        }
        _ => (404, error_body("UNSUPPORTED", "unknown path")),
    });
    let found = admin_tokens(&NodeConnection::open(&address, None).unwrap()).await.unwrap();
    let folder = PathBuf::from("portolan-dev/no-folder-has-this-name").display().to_string();
    let reasons: Vec<String> = found.into_iter().filter_map(Result::err).collect();
    assert!(reasons.iter().any(|reason| reason.contains(&folder)), "{reasons:?}");
}
