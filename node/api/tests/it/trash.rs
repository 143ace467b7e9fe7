//! Deleted images and tags, and their way back.

use crate::support::{Client, IMAGE, INDEX, Server, assert_error, descriptor};
use portolan_oci::Digest;
use portolan_registry::{
    DeletionError, ExplainSubject, LifecycleSettings, Registry, RegistryError, RepoPrefix, RestoreReport,
    RestoreRequest, TrashTarget,
};
use portolan_testing::TIMEOUT;
use serde_json::json;
use tokio::time::Instant;

async fn restore(registry: &Registry, image: &str, dry_run: bool) -> Result<RestoreReport, RegistryError> {
    let request = RestoreRequest { dry_run, ..RestoreRequest::default() };
    registry.gc.restore(&TrashTarget::Image(image.parse().unwrap()), &request, "mona").await
}

async fn statuses(client: &Client, references: &[&str]) -> Vec<u16> {
    let mut found = Vec::new();
    for reference in references {
        found.push(client.get(&format!("/v2/a/manifests/{reference}")).await.status().as_u16());
    }
    found
}

/// Pushes an index of one image under the tags `v1` and `latest`. Returns the digests of the index and of the image.
async fn push_index(client: &Client) -> (String, String) {
    let (image, bytes) = client.push_image("a", "platform", 1).await;
    let index = |number: u32| {
        let (manifests, annotations) = ([descriptor(IMAGE, &bytes)], json!({"number": number.to_string()}));
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests, "annotations": annotations});
        index.to_string().into_bytes()
    };
    // Its digest is lower than that of the image, so a restore of both begins with the index.
    let index = (0..).map(index).find(|index| Digest::sha256_of(index) < image).unwrap();
    for tag in ["v1", "latest"] {
        assert_eq!(client.put_manifest("a", tag, INDEX, index.clone()).await.status(), 201);
    }
    (Digest::sha256_of(&index).to_string(), image.to_string())
}

#[tokio::test]
async fn a_deleted_image_comes_back_with_its_platforms_and_tags() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (index, image) = push_index(&client).await;
    let all = ["v1", "latest", &index, &image];
    // The trash does not protect the platform, so it can be deleted as well.
    for digest in [&index, &image] {
        assert_eq!(client.send("DELETE", &format!("/v2/a/manifests/{digest}")).await.status(), 202);
    }
    assert_eq!(statuses(&client, &all).await, [404; 4]);

    let planned = restore(&registry, "a:v1", true).await.unwrap();
    assert_eq!(statuses(&client, &all).await, [404; 4], "a dry run changes nothing");
    let done = restore(&registry, "a:v1", false).await.unwrap();
    assert_eq!((planned.dry_run, &planned.restored), (true, &done.restored));
    let restored = &done.restored[0];
    assert_eq!((restored.image.as_str(), restored.attached), (format!("a@{index}").as_str(), 1));
    assert_eq!(restored.tags, ["v1"]);
    assert_eq!(restored.moved_tags, [""; 0]);
    assert_eq!(restored.deleted_tags, ["latest"]);
    assert_eq!(statuses(&client, &all).await, [200, 404, 200, 200]);

    let rest = restore(&registry, &format!("a@{index}"), false).await.unwrap();
    assert_eq!(rest.restored[0].tags, ["latest"]);
    assert_eq!(rest.restored[0].deleted_tags, [""; 0]);
    assert_eq!(statuses(&client, &all).await, [200; 4]);
    for digest in [&index, &image] {
        assert_eq!(client.send("DELETE", &format!("/v2/a/manifests/{digest}")).await.status(), 202);
    }
    let below = TrashTarget::Below(RepoPrefix::parse("a").unwrap());
    let both = registry.gc.restore(&below, &RestoreRequest::default(), "mona").await.unwrap();
    assert_eq!((both.restored.len(), both.failed.len()), (2, 0), "{both:?}");
    assert_eq!(statuses(&client, &all).await, [200; 4]);
    let again = restore(&registry, &format!("a@{index}"), false).await;
    assert!(matches!(again, Err(RegistryError::Deletion(DeletionError::NotInTrash(_)))), "{again:?}");
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_tag_that_was_pushed_again_is_not_moved_back() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (old, _) = client.push_image("a", "t", 1).await;
    assert_eq!(client.send("DELETE", &format!("/v2/a/manifests/{old}")).await.status(), 202);
    let (new, bytes) = client.push_image("a", "t", 2).await;
    let explanation = registry.gc.explain(&ExplainSubject::Repository("a".parse().unwrap())).await.unwrap();
    let restorable: Vec<String> = explanation.trash.into_iter().map(|entry| entry.image).collect();
    assert_eq!(restorable, [format!("a@{old}")], "the tag has another image");
    let report = restore(&registry, &format!("a@{old}"), false).await.unwrap();
    assert_eq!(report.restored[0].tags, [""; 0]);
    assert_eq!(report.restored[0].moved_tags, ["t"]);
    assert_eq!(client.get("/v2/a/manifests/t").await.bytes().await.unwrap(), bytes);
    assert_eq!(statuses(&client, &[&old.to_string(), &new.to_string()]).await, [200, 200]);
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn what_a_rule_deleted_comes_back_by_a_request_or_by_the_push_of_an_index() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (_, platform) = client.push_image("a", "platform", 1).await;
    client.push_image("a", "pr-1", 2).await;
    client.push_image("a", "by-hand", 3).await;
    assert_eq!(client.send("DELETE", "/v2/a/manifests/by-hand").await.status(), 202);
    let prefix = RepoPrefix::parse("a").unwrap();
    let rules = vec!["expire * older 1ms".to_owned()];
    let settings = LifecycleSettings { retention: Some(rules), ..LifecycleSettings::default() };
    registry.lifecycle.set(&prefix, settings, (false, false)).await.unwrap();
    let round = registry.gc.run(Instant::now() + TIMEOUT, false).await.unwrap();
    assert_eq!((round.expired_tags, round.expired_images, round.done), (2, 2, true), "{round:?}");
    registry.lifecycle.set(&prefix, LifecycleSettings::default(), (false, false)).await.unwrap();
    assert_error(client.get("/v2/a/manifests/pr-1").await, 404, "MANIFEST_UNKNOWN").await;

    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &platform)]});
    assert_eq!(client.put_manifest("a", "v1", INDEX, index.to_string().into_bytes()).await.status(), 201);
    assert_eq!(statuses(&client, &["platform", "pr-1", "by-hand"]).await, [200, 404, 404]);

    let request = RestoreRequest { by_rule: true, ..RestoreRequest::default() };
    let report = registry.gc.restore(&TrashTarget::Below(prefix), &request, "mona").await.unwrap();
    assert_eq!((report.restored.len(), report.failed.len()), (1, 0), "{report:?}");
    assert_eq!(statuses(&client, &["platform", "pr-1", "by-hand"]).await, [200, 200, 404]);
    drop(registry);
    server.stop().await;
}
