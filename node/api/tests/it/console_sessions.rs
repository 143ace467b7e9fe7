//! The sign-out from the console.

use crate::console::text;
use crate::console_people::Browser;
use crate::support::Server;
use portolan_testing::Setup;
use serde_json::Value;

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
