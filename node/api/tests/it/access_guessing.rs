//! Guesses of secrets are limited by their source, and never keep out the owner of an account.

use crate::support::{ADMIN_TOKEN, Server, assert_error, header};
use futures::StreamExt;
use portolan_auth::{SecretRandom, SecretText};
use portolan_registry::PrincipalId;
use portolan_testing::Setup;
use portolan_testing::plain_http::http_builder;
use reqwest::StatusCode;
use serde_json::json;
use std::net::IpAddr;
use std::time::{Duration, Instant};

#[tokio::test]
async fn the_time_of_a_refusal_does_not_reveal_which_names_exist() {
    let server = Server::with_access(Setup::default()).await;
    for name in ["alice", "nobody"] {
        let begun = Instant::now();
        assert_eq!(server.client(1).with_password(name, "a wrong password").get("/v2/").await.status(), 401);
        assert!(begun.elapsed() >= Duration::from_secs(1), "{name}: {:?}", begun.elapsed());
    }
    server.stop().await;
}

#[tokio::test]
async fn a_password_that_changes_during_its_check_is_not_remembered() {
    let server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let (old, admin) = (server.as_user(1, "bob"), server.client(2).with_token(ADMIN_TOKEN));
    // They keep the first node busy, so that the check of bob's password ends after the change at the second one.
    let others = (0..20).map(|number| server.client(1).with_password(&format!("user-{number}"), "a wrong password"));
    let others: Vec<_> = others.collect();
    let checks = futures::future::join_all(others.iter().map(|client| client.get("/v2/")));
    let password = json!({"password": "another password"});
    tokio::join!(checks, old.get("/v2/"), admin.change("PUT", "users/bob", &password));
    assert_eq!(old.get("/v2/").await.status(), 401, "the old password is valid again");
    server.stop().await;
}

#[tokio::test]
async fn only_different_wrong_credentials_are_guesses() {
    let server = Server::with_access(Setup::default()).await;
    let client = server.client(1);
    // A program that repeats a wrong password for ever.
    let kubelet = client.with_password("alice", "an old password");
    let responses = futures::stream::iter((0..200).map(|_| kubelet.get("/v2/"))).buffered(16).collect::<Vec<_>>().await;
    assert!(responses.iter().all(|response| response.status() == 401));
    let unknown = client.with_password("nobody", "an old password");
    assert_eq!(unknown.get("/v2/").await.status(), 401, "the response does not reveal which names exist");

    let guess = || SecretText::new(PrincipalId(1 << 40), 1, &SecretRandom::generate()).to_string();
    let mut guesses = 0;
    let refused = loop {
        let response = client.with_password("", &guess()).get("/v2/").await;
        if response.status() != StatusCode::UNAUTHORIZED {
            break response;
        }
        guesses += 1;
        assert!(guesses < 30, "the node permits any number of guesses");
    };
    assert!(guesses > 20, "only {guesses} guesses were possible");
    let wait_s: u64 = header(&refused, "Retry-After").parse().unwrap();
    assert!((1..=60).contains(&wait_s), "{wait_s}");
    assert_error(refused, 429, "TOOMANYREQUESTS").await;

    let elsewhere = http_builder().local_address(IpAddr::from([127, 0, 0, 2])).build().unwrap();
    let bob_elsewhere = elsewhere.get(client.url("/v2/")).basic_auth("bob", Some(server.password("bob")));
    for (who, response, status) in [
        ("bob, who has not signed in from here", server.as_user(1, "bob").get("/v2/").await, 429),
        ("bob from another network", bob_elsewhere.send().await.unwrap(), 200),
        ("alice, who has signed in from here", server.as_user(1, "alice").get("/v2/").await, 200),
        ("a right secret", server.as_user(1, "ci").get("/v2/").await, 200),
    ] {
        assert_eq!(response.status(), status, "{who}");
    }
    server.stop().await;
}
