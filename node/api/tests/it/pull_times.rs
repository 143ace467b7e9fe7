//! The times of pulls: they cost no write, and protect images from rules.

use crate::support::{Client, IMAGE, INDEX, Server, until};
use portolan_registry::{LifecycleSettings, Registry, RepoPrefix};
use portolan_testing::{Setup, TIMEOUT};
use serde_json::Value;
use tokio::time::Instant;

async fn set_rule(registry: &Registry, prefix: &str, rule: &str) {
    let settings = LifecycleSettings { retention: Some(vec![rule.to_owned()]), ..LifecycleSettings::default() };
    registry.lifecycle.set(&RepoPrefix::parse(prefix).unwrap(), settings, (false, false)).await.unwrap();
}

async fn pull(client: &Client, image: &str) {
    assert_eq!(client.get(&format!("/v2/a/manifests/{image}")).await.status(), 200);
}

#[tokio::test]
async fn pulls_write_nothing_and_keep_images_that_are_in_use() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (digest, _) = client.push_image("a", "used", 1).await;
    client.push_image("a", "unused", 2).await;
    until(async || {
        let before = registry.state_hash().await.unwrap();
        for image in ["used", &digest.to_string()] {
            pull(&client, image).await;
        }
        let after = registry.state_hash().await.unwrap();
        // A background task may write at the same time, but not each time.
        if before == after { Ok(()) } else { Err(format!("{before:?} became {after:?}")) }
    })
    .await;
    let prefix = RepoPrefix::parse("a").unwrap();
    let pulled_at = async || registry.usage.usage(&prefix).await.unwrap().repositories.remove(0).pulled_at;

    set_rule(&registry, "a", "expire * unused 1s").await;
    until(async || {
        registry.gc.run(Instant::now() + TIMEOUT, false).await.unwrap();
        let tags: Value = client.get("/v2/a/tags/list").await.json().await.unwrap();
        if tags["tags"].as_array().is_some_and(|tags| tags.len() < 2) { Ok(tags) } else { Err(tags.to_string()) }
    })
    .await;
    pull(&client, "used").await;
    assert!(pulled_at().await.is_some());
    drop(registry);
    server.stop().await;
}

/// containerd asks whether the image exists, and then pushes nothing.
#[tokio::test]
async fn a_push_of_an_existing_image_counts_although_the_client_only_asks_for_it() {
    let server = Server::with_access(Setup::default()).await;
    let registry = server.cluster.registry(1);
    let prefix = RepoPrefix::parse("team").unwrap();
    let expires_at = async || {
        let rules =
            LifecycleSettings { retention: Some(vec!["expire * older 1d".to_owned()]), ..LifecycleSettings::default() };
        let plan =
            registry.lifecycle.set(&prefix, rules, (true, false)).await.unwrap().plan.expect("the rules are new");
        plan.tags[0].expires_at.clone().unwrap()
    };
    let before = expires_at().await;
    // The node reports soon, because it is about a short time. No image of the prefix lacks a tag.
    set_rule(&registry, "team", "untagged 1s").await;
    let token = server.token(1, "alice", "repository:team/app:pull,push").await;
    let client = server.client(1).with_token(&token);
    assert_eq!(client.send("HEAD", "/v2/team/app/manifests/1").await.status(), 200);
    until(async || {
        let now = expires_at().await;
        if now > before { Ok(()) } else { Err(format!("{now} is not after {before}")) }
    })
    .await;
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn without_tokens_the_lookup_before_a_push_resets_the_age_but_that_before_a_pull_does_not() {
    let server = Server::start().await;
    let client = server.client(1);
    let registry = server.cluster.registry(1);
    client.push_image("a", "pulled", 1).await;
    client.push_image("a", "rebuilt", 2).await;

    let prefix = RepoPrefix::parse("a").unwrap();
    let expiries = async || {
        let rules =
            LifecycleSettings { retention: Some(vec!["expire * older 1d".to_owned()]), ..LifecycleSettings::default() };
        let plan = registry.lifecycle.set(&prefix, rules, (true, false)).await.unwrap().plan.unwrap();
        ["pulled", "rebuilt"].map(|name| plan.tags.iter().find(|tag| tag.tag == name).unwrap().expires_at.clone())
    };
    let look_up = async |tag: &str, accept: String| {
        let request = client.request("HEAD", &format!("/v2/a/manifests/{tag}")).header("Accept", accept);
        assert_eq!(request.send().await.unwrap().status(), 200);
    };
    let [pulled, rebuilt] = expiries().await;
    // With a rule about a short time, the node reports soon.
    set_rule(&registry, "other", "untagged 1s").await;

    look_up("pulled", format!("{IMAGE}, {INDEX}, */*")).await;
    until(async || {
        look_up("rebuilt", format!("{IMAGE}, */*")).await;
        if expiries().await[1] > rebuilt { Ok(()) } else { Err("the age is the same".to_owned()) }
    })
    .await;
    assert_eq!(expiries().await[0], pulled);

    drop(registry);
    server.stop().await;
}
