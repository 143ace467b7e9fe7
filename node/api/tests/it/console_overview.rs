//! The overview of the console: each person sees only their repositories, also without a leader and during an upgrade.

use crate::console_cluster::{page_with, three_regions};
use crate::support::{ADMIN_TOKEN, IMAGE, IMAGES, Server, until_holds};
use portolan_testing::Setup;
use serde_json::json;

const OVERVIEW: &str = "/ui/";

#[tokio::test]
async fn each_person_sees_the_pulls_sizes_and_problems_of_their_repositories() {
    let server = Server::with_access(Setup::default()).await;
    let root = server.as_user(1, "root");
    // The registry refuses the events.
    let receiver = json!({"url": root.url("/api/v1/cluster")});
    root.change("PUT", "webhooks?prefix=team&name=deploy", &receiver).await;
    root.change("PUT", "lifecycle?prefix=secret", &json!({"quota_bytes": 1})).await;
    root.push_image("team/app", "2", 7).await;
    for repo in ["pub/base", "team/app", "team/app", "secret/x"] {
        assert_eq!(root.get(&format!("/v2/{repo}/manifests/1")).await.status(), 200);
    }
    let problems = [">deploy of team<", " quota</span>", "knows no backup"];
    page_with(&root, OVERVIEW, &[&problems[..], &[">4 pulls in 30 days<", "<h2>Storage</h2>"]].concat()).await;
    for (name, pulls, repos, expected) in [
        ("root", "4 pulls", [true; 3], [true; 3]),
        ("mona", "3 pulls", [true, true, false], [true, false, false]),
        ("bob", "3 pulls", [true, true, false], [false; 3]),
        ("eve", "1 pull", [true, false, false], [false; 3]),
    ] {
        let client = server.as_user(1, name);
        let (total, webhook) = (format!(">{pulls} in 30 days<"), if expected[0] { problems[0] } else { "" });
        let page = page_with(&client, OVERVIEW, &[&total, webhook, "aria-current=\"true\">Overview<"]).await;
        assert_eq!(IMAGES.map(|repo| page.contains(repo)), repos, "{name}: {page}");
        assert_eq!(problems.map(|text| page.contains(text)), expected, "{name}: {page}");
        for text in ["secret", "<h2>Regions</h2>", "<h2>Storage</h2>"] {
            assert_eq!(page.contains(text), name == "root", "{name} {text}: {page}");
        }
    }
    let page = page_with(&server.client(1), OVERVIEW, &["pub/base:1<"]).await;
    assert_eq!(["team", "secret", "Pulls", "Not available"].map(|text| page.contains(text)), [false; 4], "{page}");
    let (bob, trend) = (server.as_user(1, "bob"), ">2 pulls in 30 days<");
    page_with(&bob, "/ui/repos/team", &[trend, "\"Pulls\"><div>2<"]).await;
    let page = page_with(&bob, "/ui/repos/team/app", &[trend]).await;
    let tags = page.split("<tr id=\"tag-").skip(1);
    let pulls: Vec<_> = tags.map(|row| (&row[..1], &row.split_once("\"Pulls\"><div>").unwrap().1[..1])).collect();
    assert_eq!(pulls, [("2", "0"), ("1", "2")]);
    server.stop().await;
}

#[tokio::test]
async fn a_region_without_a_leader_has_an_overview() {
    let server = three_regions().await;
    let root = server.as_user(3, "root");
    page_with(&root, OVERVIEW, &["Pushes and pulls work", "Map of the regions", "r3: there"]).await;
    server.cluster.cut(3);
    until_holds("the node did not notice its isolation", || server.cluster.registry(3).access.is_cut_off()).await;
    let facts = ["No leader answers since ", "Pushes fail", ">0 of 1 nodes answer<", "Needs attention", "team/app:1<"];
    let page = page_with(&root, OVERVIEW, &facts).await;
    assert!(!page.contains("Not available"), "{page}");
    server.stop().await;
}

#[tokio::test]
async fn an_unfinished_upgrade_lacks_only_the_statistics() {
    let server = Server::with(Setup { level: 2, ..Setup::default() }).await;
    let client = server.client(1);
    client.push_image("team/app", "v1", 1).await;
    let page = page_with(&client, OVERVIEW, &["Pushes and pulls work", "team/app:v1<", "upgrade finish"]).await;
    assert_eq!(page.matches("Not available").count(), 1, "{page}");
    page_with(&client, "/ui/repos/team/app", &["\"Pulls\"><div>–<"]).await;
    server.stop().await;
}

#[tokio::test]
async fn recent_pushes_are_the_latest_tags_and_earlier_addresses_stay() {
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    for number in (1..=7).rev() {
        client.push_image("web", &format!("v{number}"), number).await;
    }
    client.push_image("web", "v1", 8).await;
    let (digest, bytes) = client.push_image("app", "z", 9).await;
    let signature = format!("sha256-{}.sig", digest.hex());
    assert_eq!(client.put_manifest("app", &signature, IMAGE, bytes).await.status(), 201);
    assert_eq!(client.send("DELETE", "/v2/web/manifests/v2").await.status(), 202);
    let report = client.report_until("highlights", |_| true).await;
    let tags: Vec<_> = report["pushes"].as_array().unwrap().iter().map(|push| &push["tag"]).collect();
    assert_eq!(tags, ["z", "v1", "v3", "v4", "v5", "v6"]);
    assert_eq!([&report["repositories"], &report["tags"]], [2, 7]);

    for (address, has_first) in [("/ui/repos/", true), ("/ui/?q=", true), ("/ui/?after=app", false)] {
        let page = page_with(&client, address, &["aria-current=\"true\">Images<", "\"/ui/repos/web\""]).await;
        assert_eq!((page.contains("\"/ui/repos/app\""), page.matches("aria-current=\"true").count()), (has_first, 1));
    }
    server.stop().await;
}
