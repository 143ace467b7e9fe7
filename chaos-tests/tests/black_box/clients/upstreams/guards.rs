//! An upstream gets no private blob, and cannot lead requests or credentials to other servers.

use super::origin::{OriginFault, OriginProxy, WITHIN, assert_fails, run, status, with_upstream};
use futures::future::try_join_all;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Blob, Image};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_manifest_opens_no_private_blob() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("", &[]).await? else { return Ok(()) };
    let secret = Image::seeded(1, &[1_000]);
    cluster.registry(0).push("private/app", "v1", &secret).await?;
    origin.client.push("app", "v1", &secret).await?;
    let path = format!("app/blobs/{}", secret.layers[0].digest);
    proxy.fail(format!("GET /v2/{path}"), OriginFault::Status(404));
    for node in 0..3 {
        cluster.registry(node).manifest("hub/app", "v1").await?;
        assert_eq!(cluster.registry(node).get(&format!("/v2/hub/{path}")).await?.status(), 404);
    }
    assert_fails(run(&cluster, &format!("upstream set private --url http://{}", proxy.address)).await, "has images");
    assert_fails(
        run(&cluster, &format!("upstream set own --url http://{}", cluster.nodes()[1].registry)).await,
        "leads back",
    );
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redirects_and_realms_stay_within_what_the_admin_has_allowed() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("", &[]).await? else { return Ok(()) };
    let (other, image, login) = (
        OriginProxy::start(&origin.address).await?,
        Image::seeded(1, &[1_000]),
        origin.daemon.home().path().join("login"),
    );
    std::fs::write(&login, "\u{feff}robot:upstream-password\r\n")?;
    let set = async |options: &str| {
        run(&cluster, &format!("upstream set hub --replace --url http://{} {options}", proxy.address)).await
    };
    set(&format!("--credentials-file {}", login.display())).await?;
    origin.client.push("app", "v1", &image).await?;
    let (path, client) = (format!("/v2/app/blobs/{}", image.layers[0].digest), cluster.registry(0));
    for target in
        [format!("https://{}", other.address.replace("127.0.0.1", "localhost")), format!("http://{}", other.address)]
    {
        set("").await?;
        proxy.fail(&path, OriginFault::Header(307, "location", format!("{target}{path}")));
        assert_fails(client.pull_and_compare("hub/app", "v1", &image).await, "--allow-host");
    }
    assert_eq!(other.count(""), 0);
    let allowed = format!("--allow-host {}", other.address);
    set(&allowed).await?;
    client.pull_and_compare("hub/app", "v1", &image).await?;
    proxy.fail("tags/list", OriginFault::Header(307, "location", "/v2/none/tags/list".to_owned()));
    assert_eq!((status(&cluster, "hub/none/tags/list").await?, proxy.count("tags/list")), (503, 6));
    proxy.fail(
        "/v2/",
        OriginFault::Header(401, "www-authenticate", format!("Bearer realm=\"http://{}/token\"", other.address)),
    );
    assert_fails(client.manifest("hub/app", "v2").await, "token service has moved");
    assert_fails(set(&allowed).await, "give them again");
    assert_eq!([other.count(&path), other.count("/token"), other.count("authorization")], [1, 0, 0]);
    assert!(proxy.count("/blobs/ cm9ib3Q6dXBzdHJlYW0tcGFzc3dvcmQ=") > 0);
    for node in cluster.nodes() {
        let found = origin
            .daemon
            .home()
            .run("sh", &["-c", &format!("grep -rls upstream-password {} || true", node.data.display())])
            .await?;
        assert_eq!(found.trim(), "");
    }
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_shared_and_only_readers_cause_a_fetch() -> Result<()> {
    let mut origin = Cluster::start(Options { regions: vec!["far"], access: true, ..Options::patient() }).await?;
    let mut cluster = Cluster::start(Options { access: true, ..Options::patient() }).await?;
    let (proxy, image, login) = (
        OriginProxy::start(&origin.nodes()[0].registry).await?,
        Image::seeded(1, &[1_000; 4]),
        tempfile::NamedTempFile::new()?,
    );
    let mut note: Value = serde_json::from_slice(&image.manifest.bytes)?;
    note["subject"] = image::descriptor(image::MANIFEST, &image.manifest);
    let (note, pusher) = (Blob::new(note.to_string().into_bytes()), origin.admin_registry(0, WITHIN));
    pusher.push("team/app", "v1", &image).await?;
    pusher.push_manifest("team/app", &note.digest.to_string(), image::MANIFEST, &note).await?;
    let set = format!(
        "upstream set hub --url http://{}/team --mirror-of far --credentials-file {}",
        proxy.address,
        login.path().display()
    );
    std::fs::write(&login, "cache:wrong")?;
    assert_fails(run(&cluster, &set).await, "refuses the login");
    std::fs::write(&login, format!("cache:{}", origin.add_robot(0, "cache", "team", "reader").await?))?;
    assert!(run(&cluster, &set).await?.contains("token service: http://127.0.0.1"));

    let stranger = Registry::new(&cluster.nodes()[0].registry, WITHIN)
        .with_login("other", &cluster.add_robot(0, "other", "app", "reader").await?);
    assert!(stranger.manifest("hub/app", "v1").await.is_err() && stranger.manifest("app", "v1?ns=far").await.is_err());
    assert_eq!(proxy.count("/team/"), 0);
    let nodes = [0, 1, 2].map(|node| cluster.admin_registry(node, WITHIN));
    try_join_all(nodes.iter().cycle().take(20).map(|node| node.pull_and_compare("hub/app", "v1", &image))).await?;
    assert!((1..=3).contains(&proxy.count("/token scope=")));
    let referrers = format!("/v2/hub/app/referrers/{}", image.manifest.digest);
    assert!(nodes[1].get(&referrers).await?.text().await?.contains(&note.digest.to_string()));

    std::fs::write(&login, "# for the next release\r\nteam/app:v*\r\n")?;
    run(&cluster, &format!("upstream import hub --from {} --wait", login.path().display())).await?;
    origin.kill_all().await?;
    nodes[2].manifest("hub/app", &note.digest.to_string()).await?;
    cluster.kill_all().await
}
