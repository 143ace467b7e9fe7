//! The pages of the console about the cluster: regions, activity and the audit log.

use crate::support::{Client, LEADERLESS_READ_MS, Server, until, until_holds};
use portolan_testing::Setup;
use serde_json::{Value, json};

const REGIONS: &str = "/ui/regions";
const ACTIVITY: &str = "/ui/activity";
const AUDIT: &str = "/ui/audit";
/// The notice that open pages ask for.
const CONNECTION: &str = "/ui/connection";
/// Where a command works that changes the cluster.
const ELSEWHERE: &str = "<small>at a node with a leader</small>";

/// Loads a page until it has these texts.
pub(crate) async fn page_with(client: &Client, address: &str, expected: &[&str]) -> String {
    until(async || {
        let response = client.get(address).await;
        let (status, text) = (response.status(), response.text().await.unwrap());
        let missing = expected.iter().find(|words| !text.contains(**words));
        if status == 200 && missing.is_none() { Ok(text) } else { Err(format!("{status}, no {missing:?} in {text}")) }
    })
    .await
}

/// Starts three regions with users, in which a node notices soon that it has no leader.
pub(crate) async fn three_regions() -> Server {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.reads.linearizable_timeout_ms = LEADERLESS_READ_MS;
    Server::with_access(setup).await
}

/// Creates the token with which another node replaces this one. The activity has the command that revokes it.
async fn expect_replacement(root: &Client, node: &str) {
    root.report_until("nodes", |report| report["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3)).await;
    root.change("POST", "tokens", &json!({"replaces": node, "live": true})).await;
}

#[tokio::test]
async fn operators_see_the_regions_and_what_the_cluster_is_doing() {
    let server = three_regions().await;
    let (root, olga) = (server.as_user(1, "root"), server.as_user(1, "olga"));
    root.change("PUT", "repos?prefix=team/only", &json!({"regions": {"only": ["r1"]}})).await;
    server.as_user(1, "alice").push_image("team/only", "v1", 9).await;

    let image = "<code>team/only:v1</code>";
    let facts = [
        "<h3>r1</h3>",
        "<h3>r3</h3>",
        "1 of 1 nodes answers",
        "<strong>leader</strong>",
        " ms</div></td>",
        " ms</text>",
        image,
        "Survives: any one region",
    ];
    let page = page_with(&olga, REGIONS, &facts).await;
    assert!(!page.contains("/ui/images/"), "an operator may not open images: {page}");
    page_with(&root, REGIONS, &["href=\"/ui/images/team/only:v1\""]).await;

    expect_replacement(&root, "n3").await;
    olga.change("POST", "gc/pause", &json!({"for_ms": 7_200_000, "reason": "<backup>"})).await;
    let facts = ["Replacement of n3", "Copy portolan cluster token rm ", "paused</span> by olga", "&lt;backup&gt;"];
    page_with(&olga, ACTIVITY, &facts).await;
    server.stop().await;
}

#[tokio::test]
async fn each_role_sees_its_sections() {
    let server = Server::with_access(Setup::default()).await;
    for (name, permitted) in
        [("alice", &[] as &[&str]), ("olga", &[REGIONS, ACTIVITY]), ("ada", &[REGIONS, ACTIVITY, AUDIT])]
    {
        let client = server.as_user(1, name);
        let start = page_with(&client, "/ui/account", &[]).await;
        for address in [REGIONS, ACTIVITY, AUDIT] {
            let may = permitted.contains(&address);
            assert_eq!(start.contains(&format!("href=\"{address}\"")), may, "{name}: {start}");
            let response = client.get(address).await;
            assert_eq!(response.status(), if may { 200 } else { 403 }, "{name} {address}");
            assert_eq!(response.text().await.unwrap().contains("<h1>Not permitted</h1>"), !may, "{name} {address}");
        }
    }
    let anonymous = server.client(1).get(REGIONS).await;
    assert_eq!((anonymous.url().path(), anonymous.url().query()), ("/ui/login", Some("next=/ui/regions")));
    server.stop().await;
}

#[tokio::test]
async fn the_pages_of_a_region_without_a_leader_say_what_its_node_knows() {
    let server = three_regions().await;
    let (olga, ada) = (server.as_user(3, "olga"), server.as_user(3, "ada"));
    let (anybody, no_notice) = (server.client(3), format!("data-source=\"{CONNECTION}\"></div>"));
    for client in [&olga, &ada] {
        page_with(client, REGIONS, &["Pushes and pulls work", &no_notice]).await;
    }
    let connected = page_with(&anybody, CONNECTION, &[&no_notice]).await;
    assert!(!connected.contains("<nav"), "only the notice: {connected}");
    expect_replacement(&server.as_user(1, "root"), "n2").await;
    page_with(&olga, ACTIVITY, &["Copy portolan cluster token rm "]).await;
    server.cluster.cut(3);
    until_holds("the node did not notice its isolation", || server.cluster.registry(3).access.is_cut_off()).await;
    let facts =
        ["No leader answers since ", "Pushes fail: 1 of 3 voters", "silent</span>", ">0 of 1 nodes answer</text>"];
    let page = page_with(&olga, REGIONS, &facts).await;
    assert!(page.contains("As the node n3 knows it"), "{page}");
    page_with(&anybody, CONNECTION, &["No leader answers since "]).await;
    page_with(&olga, ACTIVITY, &["No leader answers since ", "critical</span>", ELSEWHERE]).await;
    page_with(&ada, AUDIT, &["No leader answers since ", "n3 (this page)", "The lines of n1, n2 are missing"]).await;
    server.cluster.heal(3);
    page_with(&olga, REGIONS, &["Pushes and pulls work", "Survives: any one region, or any one node"]).await;
    server.stop().await;
}

#[tokio::test]
async fn auditors_find_each_request_to_any_node_once_on_the_pages_of_the_log() {
    const REQUESTS: usize = 120;
    let server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let (clients, ada) = ([1, 2, 3].map(|node| server.as_user(node, "ci")), server.as_user(1, "ada"));
    // The second node has more than a page of lines.
    for (number, ci) in (0..REQUESTS).zip([0, 1, 2, 1].map(|at| &clients[at]).into_iter().cycle()) {
        let request = ci.request("GET", &format!("/v2/team/app/manifests/missing-{number}"));
        let pulled = request.header("User-Agent", "<img src=x onerror=alert(1)>").send().await.unwrap();
        assert_eq!(pulled.status(), 404);
    }
    for (node, count) in [("n1", 30), ("n2", 60), ("n3", 30)] {
        let is_complete = |report: &Value| report["lines"].as_array().is_some_and(|lines| lines.len() == count);
        ada.report_until(&format!("audit?principal=ci&node={node}"), is_complete).await;
    }
    let of_one = page_with(&ada, &format!("{AUDIT}?principal=ci&node=n3"), &[]).await;
    assert_eq!(of_one.matches("<code>missing-").count(), 30, "{of_one}");
    assert_eq!(ada.get(&format!("{AUDIT}?node=n9")).await.status(), 404);

    let (mut address, mut text, mut pages) = (format!("{AUDIT}?principal=ci&repo=team&since=24h"), String::new(), 0);
    loop {
        let page = page_with(&ada, &address, &["<h1>Audit log</h1>", "value=\"ci\"", "value=\"24h\" selected"]).await;
        (text, pages) = (text + &page, pages + 1);
        let next = page.split_once("rel=\"next\" href=\"").and_then(|(_, rest)| rest.split_once('"'));
        let Some((next, _)) = next else { break };
        address = next.replace("&amp;", "&");
    }
    for number in 0..REQUESTS {
        assert_eq!(text.matches(&format!("<code>missing-{number}</code>")).count(), 1, "{number} on {pages} pages");
    }
    assert!(pages > 1 && text.contains("&lt;img src=x") && !text.contains("<img"), "{pages} pages: {text}");

    let refused = ada.get(&format!("{AUDIT}?repo=Team")).await;
    assert_eq!(refused.status(), 400);
    let text = refused.text().await.unwrap();
    assert!(text.contains("role=\"alert\"") && text.contains("value=\"Team\""), "{text}");
    let denied = format!("{AUDIT}?principal=ci&decision=denied");
    page_with(&ada, &denied, &["No such requests"]).await;
    server.stop().await;
}
