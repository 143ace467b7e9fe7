//! The cursor of a filtered list names only entries that the client may see.

use crate::admin::accepted;
use crate::support::{Client, Server};
use futures::{StreamExt, stream};
use portolan_testing::Setup;
use serde_json::{Value, json};

/// More rows than a list reads at a time.
const HIDDEN: u32 = 1_001;

async fn page(client: &Client, target: &str) -> Value {
    accepted(client.get(&format!("/api/v1/{target}")).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_quarantines_neither_fill_a_page_nor_end_it() {
    let server = Server::with_access(Setup::default()).await;
    let [root, mona] = ["root", "mona"].map(|name| server.as_user(1, name));
    let order = async |repo: &str, number: u32| {
        root.change("PUT", &format!("quarantine?image={repo}@sha256:{number:064x}"), &json!({"reason": "x"})).await;
    };
    order("team/app", HIDDEN).await;
    stream::iter(0..HIDDEN).for_each_concurrent(16, |number| order("secret/x", number)).await;
    let length = |page: &Value| page["quarantines"].as_array().unwrap().len();
    let own = page(&mona, "quarantine").await;
    assert_eq!((length(&own), &own["next"]), (1, &Value::Null));
    let first = page(&root, "quarantine").await;
    let second = page(&root, &format!("quarantine?after={}", first["next"].as_str().unwrap())).await;
    assert_eq!((length(&first), length(&second)), (1_000, 2));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_robots_and_roles_do_not_move_a_cursor() {
    let server = Server::with_access(Setup::default()).await;
    let [root, mona] = ["root", "mona"].map(|name| server.as_user(1, name));
    let add = async |home: &str, number: u32| {
        let name = format!("{home}-{number}");
        let request = root.request("POST", "/api/v1/robots").body(json!({"name": name, "home": home}).to_string());
        request.send().await.unwrap().error_for_status().unwrap();
        root.change("PUT", "roles", &json!({"prefix": home, "principal": name, "role": "reader"})).await;
    };
    add("team", 1).await;
    stream::iter(0..HIDDEN).for_each_concurrent(16, |number| add("secret", number)).await;
    add("team", 2).await;
    let mut cursors = Vec::new();
    for (list, field) in [("robots", "principals"), ("roles", "grants")] {
        let n = page(&mona, list).await[field].as_array().unwrap().len() - 1;
        cursors.push(page(&mona, &format!("{list}?n={n}")).await["next"].as_str().unwrap().to_owned());
    }
    assert_eq!(cursors[1], format!("{}:team", cursors[0]), "both must name the first robot");
    server.stop().await;
}
