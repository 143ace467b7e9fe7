//! The size of repositories, and quotas.

use crate::support::{Client, Server, assert_error, random, until, until_status};
use futures::{StreamExt, stream};
use portolan_oci::Digest;
use portolan_registry::{
    ChunkHeaders, DeletionError, LifecycleSettings, RegistryError, RepoPrefix, RepoUsage, WriteOrigin,
};
use reqwest::{Response, StatusCode};

/// Size of the config and the layer of an image of [`Client::push_image`].
const IMAGE_BYTES: u64 = 10 + 3_000;

async fn begin_upload(client: &Client, repo: &str, query: &str) -> Response {
    client.send("POST", &format!("/v2/{repo}/blobs/uploads/{query}")).await
}

#[tokio::test]
async fn a_repository_uses_only_the_quota_of_its_longest_prefix() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    for (seed, repo) in [(1, "team/app"), (2, "team/app/x"), (3, "team/base")] {
        client.push_image(repo, "v1", seed).await;
    }
    for prefix in ["team", "team/app"] {
        let settings = LifecycleSettings { quota_bytes: Some(1 << 30), ..LifecycleSettings::default() };
        registry.lifecycle.set(&RepoPrefix::parse(prefix).unwrap(), settings, (false, false)).await.unwrap();
    }
    let report = registry.usage.usage(&RepoPrefix::parse("team").unwrap()).await.unwrap();
    let found: Vec<(&str, u64, Option<u64>)> =
        report.repositories.iter().map(|usage| (usage.name.as_str(), usage.bytes, usage.quota_used_bytes)).collect();
    let expected = [
        ("team", 3 * IMAGE_BYTES, Some(IMAGE_BYTES)),
        ("team/app", IMAGE_BYTES, Some(2 * IMAGE_BYTES)),
        ("team/app/x", IMAGE_BYTES, None),
        ("team/base", IMAGE_BYTES, None),
    ];
    assert_eq!(found, expected);
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_full_quota_refuses_uploads_until_images_are_deleted() {
    let server = Server::start().await;
    let (client, registry) = (server.client(1), server.cluster.registry(1));
    let prefix = RepoPrefix::parse("team").unwrap();
    let (image, _) = client.push_image("team/app", "v1", 1).await;
    client.push_image("team/base", "v1", 1).await;
    client.push_image("other", "v1", 2).await;
    let measured = async || -> RepoUsage { registry.usage.usage(&prefix).await.unwrap().repositories.remove(0) };
    let usage = measured().await;
    assert_eq!((usage.name.as_str(), usage.images, usage.bytes), ("team", 2, IMAGE_BYTES), "{usage:?}");
    assert_eq!((usage.unique_bytes, usage.trash_bytes, usage.quota_bytes), (IMAGE_BYTES, 0, None), "{usage:?}");

    let settings = LifecycleSettings { quota_bytes: Some(IMAGE_BYTES), ..LifecycleSettings::default() };
    registry.lifecycle.set(&prefix, settings, (false, false)).await.unwrap();
    // A busy machine may need longer than a second to measure, and permits the uploads until then.
    let response = until_status(StatusCode::FORBIDDEN, || begin_upload(&client, "team/app", "")).await;
    let error = assert_error(response, 403, "DENIED").await;
    assert!(error.errors[0].message.starts_with("the quota of \"team\" is full: 3.0 kB of 3.0 kB"), "{error:?}");
    let layer = Digest::sha256_of(&random(2, 3_000));
    let unknown = Digest::sha256_of(b"unknown");
    for (repo, query, status) in [
        ("team/new", "", 403),
        ("team/app", &*format!("?mount={unknown}&from=other"), 403),
        // A mount costs no disk space.
        ("team/app", &*format!("?mount={layer}&from=other"), 201),
        ("other", "", 202),
    ] {
        assert_eq!(begin_upload(&client, repo, query).await.status(), status, "{repo} {query}");
    }

    let delete = format!("/v2/team/app/manifests/{image}");
    assert_eq!(client.send("DELETE", &delete).await.status(), 202);
    assert_eq!(begin_upload(&client, "team/app", "").await.status(), 403, "another repository has the same layers");
    assert_eq!(client.send("DELETE", &delete.replace("app", "base")).await.status(), 202);
    until_status(StatusCode::ACCEPTED, || begin_upload(&client, "team/app", "")).await;
    until(async || {
        let usage = measured().await;
        let sizes = (usage.images, usage.bytes, usage.trash_bytes, usage.quota_bytes);
        if sizes == (0, 0, IMAGE_BYTES, Some(IMAGE_BYTES)) { Ok(()) } else { Err(format!("{usage:?}")) }
    })
    .await;
    drop(registry);
    server.stop().await;
}

#[tokio::test]
async fn a_full_quota_refuses_a_blob_below_http() {
    let server = Server::start().await;
    let (registry, repo) = (server.cluster.registry(1), "team/app".parse().unwrap());
    server.client(1).push_image("team/app", "v1", 1).await;
    let settings = LifecycleSettings { quota_bytes: Some(IMAGE_BYTES), ..LifecycleSettings::default() };
    registry.lifecycle.set(&RepoPrefix::parse("team").unwrap(), settings, (false, false)).await.unwrap();
    let store = |origin| {
        let body = stream::iter([Ok("more".into())]).boxed();
        registry.uploads.store_blob(origin, &repo, Digest::sha256_of(b"more"), ChunkHeaders::default(), body)
    };
    // Uploads pass until the first measurement is complete.
    until(async || match store(WriteOrigin::Client).await {
        Err(RegistryError::Deletion(DeletionError::QuotaFull { .. })) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    store(WriteOrigin::Rollback).await.unwrap();
    drop(registry);
    server.stop().await;
}
