//! The sign-out from the console, and the logout of a command line.

use crate::console::text;
use crate::console_people::Browser;
use crate::support::Server;
use portolan_testing::Setup;
use serde_json::{Value, json};

const MANIFEST: &str = "/v2/team/app/manifests/1";

async fn is_signed_in(browser: &Browser<'_>) -> bool {
    !text(&browser.get("/ui/account").await).contains("You have not signed in")
}

fn token<'b>(browser: &'b Browser<'_>) -> &'b str {
    browser.session.split_once('=').unwrap().1
}

async fn docker_login(server: &Server, name: &str) -> String {
    let issued: Value = server.as_user(1, name).get("/v2/token?offline_token=true").await.json().await.unwrap();
    issued["refresh_token"].as_str().unwrap_or(server.password(name)).to_owned()
}

#[tokio::test]
async fn a_sign_out_revokes_the_sessions_of_the_account_everywhere_but_not_its_docker_logins() {
    let server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let bob = Browser::of(&server, "bob").await;
    let pull = async |token: &str| server.client(2).with_token(token).get(MANIFEST).await.status();

    // The robot signs in with its secret.
    for name in ["alice", "ci"] {
        let login = docker_login(&server, name).await;
        let browser = Browser::of(&server, name).await;
        let other = Browser::of(&server, name).await;
        let issued = server.client(1).with_token(token(&browser)).get("/v2/token?scope=repository:team/app:pull").await;
        let issued: Value = issued.json().await.unwrap();
        let tokens = [token(&browser), token(&other), issued["token"].as_str().unwrap()];
        for token in tokens {
            assert_eq!(pull(token).await, 200, "{name}");
        }

        assert_eq!(browser.post("/ui/logout", &[]).await.header("Location"), Some("/ui/"));
        assert!(!is_signed_in(&browser).await && !is_signed_in(&other).await, "{name}");
        for token in tokens {
            assert_eq!(pull(token).await, 401, "{name}");
        }
        assert_eq!(pull(&login).await, 200, "{name}");
        assert!(is_signed_in(&Browser::of(&server, name).await).await, "{name} signs in again");
    }

    assert!(is_signed_in(&bob).await);
    server.stop().await;
}

#[tokio::test]
async fn the_finish_of_the_upgrade_ends_the_sessions_that_no_sign_out_could_revoke() {
    let server = Server::with_access(Setup { level: 5, ..Setup::default() }).await;
    let mut older = Browser::new(&server);
    older.session = format!("portolan-session={}", docker_login(&server, "alice").await);
    let browser = Browser::of(&server, "alice").await;
    assert!(is_signed_in(&older).await && is_signed_in(&browser).await);

    let out = browser.post("/ui/logout", &[]).await;
    assert!(out.header("Set-Cookie").unwrap().starts_with("portolan-session=;"), "{out:?}");
    let page = Browser::new(&server).get(out.header("Location").unwrap()).await;
    assert!(text(&page).contains("your other sessions may still work"), "{}", text(&page));

    server.cluster.raise_level(6).await;
    assert!(!is_signed_in(&older).await && !is_signed_in(&browser).await);
    assert!(is_signed_in(&Browser::of(&server, "alice").await).await);
    server.stop().await;
}

#[tokio::test]
async fn a_logout_revokes_its_login_and_the_tokens_for_it_everywhere_but_no_other_login() {
    let server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let pull = async |token: &str| server.client(2).with_token(token).get(MANIFEST).await.status();
    let login = docker_login(&server, "alice").await;
    let other = docker_login(&server, "alice").await;

    let client = server.client(1).with_password("alice", &login);
    let issued: Value = client.get("/v2/token?scope=repository:team/app:pull").await.json().await.unwrap();
    let tokens = [login.as_str(), issued["token"].as_str().unwrap()];
    for token in tokens {
        assert_eq!(pull(token).await, 200);
    }

    assert_eq!(client.change("POST", "access/logout", &json!({})).await["unconfirmed"], json!([]));

    for token in tokens {
        assert_eq!(pull(token).await, 401);
    }
    assert_eq!(pull(&other).await, 200);
    assert_eq!(client.send("POST", "/api/v1/access/logout").await.status(), 401);
    assert_eq!(server.as_user(1, "ci").send("POST", "/api/v1/access/logout").await.status(), 400, "a secret");
    server.stop().await;
}

#[tokio::test]
async fn a_logout_is_refused_until_the_upgrade_is_finished() {
    let server = Server::with_access(Setup { level: 5, ..Setup::default() }).await;
    let client = server.client(1).with_token(&docker_login(&server, "alice").await);
    assert_eq!(client.send("POST", "/api/v1/access/logout").await.status(), 409);

    server.cluster.raise_level(6).await;
    client.change("POST", "access/logout", &json!({})).await;
    assert_eq!(client.get(MANIFEST).await.status(), 401);
    server.stop().await;
}
