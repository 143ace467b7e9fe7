//! Purges: images that disappear immediately, from all nodes.

use crate::support::{IMAGE, INDEX, Server, assert_error, descriptor, manifest, random, until, until_holds};
use portolan_oci::Digest;
use portolan_registry::{
    BlobReferenceKind, DeletionError, GcPauseRequest, HoldRequest, PurgeReport, PurgeRequest, Registry, RegistryError,
    RepoPrefix, TrashTarget,
};
use portolan_testing::Setup;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

async fn purge(registry: &Registry, target: &TrashTarget) -> Result<PurgeReport, RegistryError> {
    registry.gc.purge(target, &PurgeRequest { reason: "token in a layer".to_owned(), dry_run: false }, "mona").await
}

fn image(text: &str) -> TrashTarget {
    TrashTarget::Image(text.parse().unwrap())
}

/// The number of files of a blob on both nodes.
fn files(server: &Server, blob: &Digest) -> usize {
    (1..=2).map(|node| server.cluster.layers(node).blobs.files_of(blob).unwrap().len()).sum()
}

#[tokio::test]
async fn a_purged_image_leaves_only_blobs_that_others_need() {
    let server = Server::with(Setup { nodes: 2, ..Setup::default() }).await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (leak, _) = client.push_image("a", "leak", 1).await;
    let (config, layer) = (b"{\"seed\":1}", Digest::sha256_of(&random(1, 3000)));
    client.push_blob("b", config).await;
    let other = manifest(config, &[]).to_string().into_bytes();
    assert_eq!(client.put_manifest("b", "v3", IMAGE, other).await.status(), 201);
    until(async || (files(&server, &layer) == 2).then_some(()).ok_or_else(|| "a copy is missing".to_owned())).await;

    let hold = HoldRequest { name: "legal".into(), images: vec!["leak".into()], for_ms: None, reason: String::new() };
    registry.holds.hold(&"a".parse().unwrap(), &hold, "mona").await.unwrap();
    let held = purge(&registry, &image("a:leak")).await;
    assert!(matches!(held, Err(RegistryError::Deletion(DeletionError::Held { .. }))), "{held:?}");
    assert_error(client.send("DELETE", &format!("/v2/a/manifests/{leak}")).await, 405, "UNSUPPORTED").await;
    registry.holds.release(&"a:leak".parse().unwrap(), "legal").await.unwrap();

    let report = purge(&registry, &image("a:leak")).await.unwrap();
    assert_eq!((report.images, report.freed_blobs, report.done), (1, 1, true), "{report:?}");
    for node in 1..=2 {
        let status = server.cluster.layers(node).consensus.status();
        assert!(status.purged > 0 && status.snapshot >= status.purged, "the log still has the manifest: {status:?}");
    }
    assert_eq!(files(&server, &layer), 0);
    let [shared] = &report.shared[..] else { panic!("{report:?}") };
    assert_eq!(shared.digest, Digest::sha256_of(config));
    // The image, and the upload of the blob.
    assert!(shared.referenced_by.iter().all(|entry| entry.repository == "b"), "{shared:?}");
    let of_image = shared.referenced_by.iter().find(|entry| entry.kind == BlobReferenceKind::Image);
    assert_eq!(of_image.unwrap().images, ["v3"]);
    assert_eq!(client.get(&format!("/v2/b/blobs/{}", shared.digest)).await.status(), 200);
    for reference in ["leak", &leak.to_string()] {
        assert_error(client.get(&format!("/v2/a/manifests/{reference}")).await, 404, "MANIFEST_UNKNOWN").await;
    }
    let again = purge(&registry, &image("a:leak")).await;
    assert!(matches!(again, Err(RegistryError::ManifestUnknown { .. })), "{again:?}");
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_purge_of_the_trash_frees_its_space_unless_the_collection_is_paused() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (deleted, _) = client.push_image("a/b", "deleted", 1).await;
    client.push_image("a/b", "kept", 2).await;
    assert_eq!(client.send("DELETE", &format!("/v2/a/b/manifests/{deleted}")).await.status(), 202);
    let trash = TrashTarget::Below(RepoPrefix::parse("a").unwrap());
    let pause = |for_ms| registry.gc.pause(GcPauseRequest { for_ms, reason: "backup".to_owned() }, "olga");
    let paused = pause(60_000).await.unwrap().pause.unwrap();
    assert_eq!((paused.by.as_str(), paused.reason.as_str()), ("olga", "backup"));
    let refused = purge(&registry, &trash).await;
    assert!(matches!(refused, Err(RegistryError::Deletion(DeletionError::Paused { .. }))), "{refused:?}");
    assert_eq!(pause(0).await.unwrap().pause, None);

    let report = purge(&registry, &trash).await.unwrap();
    assert_eq!((report.images, report.freed_blobs, report.done), (1, 2, true), "{report:?}");
    assert_eq!(client.get("/v2/a/b/manifests/kept").await.status(), 200);
    let report = purge(&registry, &trash).await.unwrap();
    assert_eq!((report.images, report.done), (0, true), "{report:?}");
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_repeated_purge_at_another_node_continues_and_spares_the_new_image_of_the_tag() {
    let server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    let (client, registry) = (server.client(1), server.cluster.registry(2));
    // Without any blob that could show that there was an image.
    let [old, new] = ["old", "new"].map(|name| {
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [], "annotations": {"name": name}});
        index.to_string().into_bytes()
    });
    let purged = image(&format!("a@{}", Digest::sha256_of(&old)));
    assert_eq!(client.put_manifest("a", "empty", INDEX, old).await.status(), 201);
    server.cluster.cut(3);
    for (node, removed) in [(1, 1), (2, 0)] {
        let report = purge(&server.cluster.registry(node), &image("a:empty")).await.unwrap();
        assert_eq!((report.images, report.pending_metadata.len(), report.done), (removed, 1, false), "{report:?}");
    }
    assert_eq!(client.put_manifest("a", "empty", INDEX, new).await.status(), 201);
    let moved = purge(&registry, &image("a:empty")).await;
    assert!(matches!(moved, Err(RegistryError::Deletion(DeletionError::TagMoved { .. }))), "{moved:?}");
    server.cluster.heal(3);
    until(async || {
        let report = purge(&registry, &purged).await.unwrap();
        if report.done { Ok(()) } else { Err(format!("{report:?}")) }
    })
    .await;
    let again = purge(&registry, &purged).await;
    assert!(matches!(again, Err(RegistryError::ManifestUnknown { .. })), "{again:?}");
    assert_eq!(client.get("/v2/a/manifests/empty").await.status(), 200);
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_refused_purge_leaves_no_record_that_concerns_the_next_image_of_the_tag() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let (_, platform) = client.push_image("a", "platform", 1).await;
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &platform)]});
    assert_eq!(client.put_manifest("a", "all", INDEX, index.to_string().into_bytes()).await.status(), 201);
    let refused = purge(&registry, &image("a:platform")).await;
    assert!(matches!(refused, Err(RegistryError::ListedByIndex(_))), "{refused:?}");
    assert_eq!(registry.gc.status().await.unwrap().unfinished_purges, []);
    client.push_image("a", "platform", 2).await;
    let report = purge(&registry, &image("a:platform")).await.unwrap();
    assert_eq!((report.images, report.done), (1, true), "{report:?}");
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn every_node_knows_an_unfinished_purge_and_its_blobs() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.deletes.fence_timeout_ms = 500;
    let server = Server::with(setup).await;
    let (leak, _) = server.client(1).push_image("a", "leak", 1).await;
    let (name, layer) = (format!("a@{leak}"), Digest::sha256_of(&random(1, 3000)));
    let copies = || server.cluster.layers(3).blobs.files_of(&layer).unwrap().len();
    until_holds("node 3 has no copy", || copies() == 1).await;
    server.cluster.cut(3);
    for (node, removed) in [(1, 1), (2, 0)] {
        let registry = server.cluster.registry(node);
        let report = purge(&registry, &image("a:leak")).await.unwrap();
        let pending: Vec<&str> = report.pending_files.iter().map(|pending| pending.node.as_str()).collect();
        assert_eq!((report.images, &pending[..], report.done), (removed, &["n3"][..], false), "{report:?}");
        let status = registry.gc.status().await.unwrap();
        let [unfinished] = &status.unfinished_purges[..] else { panic!("{status:?}") };
        assert_eq!((&unfinished.image, &unfinished.waiting_for[..]), (&name, &["n3".to_owned()][..]));
    }
    server.cluster.heal(3);
    let registry = server.cluster.registry(2);
    until(async || {
        let report = purge(&registry, &image(&name)).await.unwrap();
        if report.done { Ok(()) } else { Err(format!("{report:?}")) }
    })
    .await;
    assert_eq!(copies(), 0);
    until(async || {
        let unfinished = registry.gc.status().await.unwrap().unfinished_purges;
        if unfinished.is_empty() { Ok(()) } else { Err(format!("{unfinished:?}")) }
    })
    .await;
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_purge_that_is_interrupted_after_any_command_leaves_no_layer_when_it_is_repeated() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let mut applied = server.cluster.layers(1).consensus.applied();
    for seed in 0..16 {
        let (commands, has_collection) = (1 + seed / 2, seed % 2 == 1);
        let (_, platform) = client.push_image("a", "leak", seed).await;
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &platform)]});
        assert_eq!(client.put_manifest("a", "leak", INDEX, index.to_string().into_bytes()).await.status(), 201);
        let (leak, last) = (image("a:leak"), *applied.borrow() + commands);
        tokio::select! {
            biased;
            _ = applied.wait_for(|index| *index >= last) => {}
            report = purge(&registry, &leak) => assert!(report.unwrap().done),
        }
        if has_collection {
            registry.gc.run(Instant::now() + Duration::from_secs(60), false).await.unwrap();
        }
        until(async || match purge(&registry, &leak).await {
            Ok(PurgeReport { done: true, .. }) | Err(RegistryError::ManifestUnknown { .. }) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        let left = server.cluster.layers(1).blobs.files_of(&Digest::sha256_of(&random(seed, 3000))).unwrap();
        assert!(left.is_empty(), "after {commands} commands; with a collection: {has_collection}");
    }
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn each_repetition_of_a_purge_names_the_copy_of_a_platform() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.deletes.fence_timeout_ms = 500;
    let server = Server::with(setup).await;
    let client = server.client(1);
    let registry = server.cluster.registry(1);

    let (copy, platform) = client.push_image("a", "leak", 1).await;
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &platform)]});
    assert_eq!(client.put_manifest("a", "leak", INDEX, index.to_string().into_bytes()).await.status(), 201);
    client.push_image("b", "copy", 1).await;

    // This image only shares the layer.
    let config = b"{\"other\":true}";
    let layer = random(1, 3000);
    client.push_blob("b", config).await;
    let other = manifest(config, &[&layer]).to_string().into_bytes();
    assert_eq!(client.put_manifest("b", "other", IMAGE, other).await.status(), 201);

    server.cluster.cut(3);
    let target = image("a:leak");
    let request = PurgeRequest { reason: "token in a layer".to_owned(), dry_run: false };
    for _ in 0..2 {
        let readable = vec![RepoPrefix::default()];
        let report = registry.gc.purge_and_find_copies(&target, &request, "mona", readable).await.unwrap();
        assert!(!report.done, "{report:?}");
        assert_eq!(report.remaining.images, [format!("b@{copy}")]);
    }

    server.cluster.heal(3);
    drop(registry);
    server.stop().await;
}
