//! docker, containerd and podman pull through a cache. If a mirror failed, they would turn to a server of the test.

use super::origin::{OriginFault, OriginProxy, run, with_upstream, words};
use crate::clients::containerd::start_containerd;
use crate::clients::docker::start_engine_with;
use futures::future::try_join_all;
use portolan_test_kit::image::{self, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_engines_pull_one_platform_of_an_index_under_its_original_name() -> Result<()> {
    if !tool::root_or_skip("mirror clients") {
        return Ok(());
    }
    let Some((mut cluster, origin, proxy)) = with_upstream("", &["dockerd", "ctr", "podman"]).await? else {
        return Ok(());
    };
    let dead = OriginProxy::start(&origin.address).await?;
    dead.fail("", OriginFault::Status(403));
    let (host, images) = (
        &dead.address,
        [(crate::clients::shared::busybox("amd64").await?, "amd64"), (Image::seeded(2, &[100]), "s390x")],
    );
    run(
        &cluster,
        &format!("upstream set hub --url http://{} --mirror-of {host} --mirror-host localhost", proxy.address),
    )
    .await?;
    let index = image::index(&images);
    for repo in ["library/docker", "library/ctr", "library/podman"] {
        try_join_all(images.iter().map(|(image, tag)| origin.client.push(repo, tag, image))).await?;
        origin.client.push_manifest(repo, "v1", image::INDEX, &index).await?;
    }
    let mirror = format!("http://{}", cluster.nodes()[1].registry.replace("127.0.0.1", "localhost"));
    let page = http_client().get(format!("{mirror}/v2/library/docker/tags/list?n=1")).send().await?;
    assert!(page.headers()["link"].to_str()?.starts_with("</v2/library/docker/tags/list?"));
    let settings = json!({"registry-mirrors": [mirror]});
    let docker = start_engine_with(&settings.to_string(), &[&format!("HTTPS_PROXY=http://{host}")]).await?;
    let pull = format!("--host unix://{}/socket pull --platform linux/amd64 docker:v1", docker.home().path().display());
    assert!(docker.home().run("docker", &words(&pull)).await?.contains(&index.digest.to_string()));
    docker.stop().await?;

    let containerd = start_containerd().await?;
    let (home, podman) = (containerd.home(), portolan_test_kit::podman::Podman::new()?);
    for (tool, folder) in
        [("containerd", home.path().join("hosts")), ("podman", podman.home().path().join(".config/containers"))]
    {
        run(
            &cluster,
            &format!("client-config {tool} --region ap-south --mirror {host}=hub --output {}", folder.display()),
        )
        .await?;
    }
    home.run("ctr", &words(&format!("--address=socket images pull --platform=linux/amd64 --snapshotter=native --hosts-dir=hosts {host}/library/ctr:v1"))).await?;
    containerd.stop().await?;
    podman.command(&words(&format!("pull --arch amd64 {host}/library/podman:v1"))).await?;
    assert_eq!(
        [&images[0], &images[1]].map(|(image, _)| proxy.count(&format!("GET {}", image.layers[0].digest))),
        [1, 0]
    );
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_fallback_a_quarantine_stops_containerd_and_podman() -> Result<()> {
    if !tool::root_or_skip("a quarantine in a mirror") {
        return Ok(());
    }
    let Some((mut cluster, origin, proxy)) = with_upstream("", &["ctr", "podman"]).await? else { return Ok(()) };
    let host = &origin.address;
    run(&cluster, &format!("upstream set hub --url http://{} --mirror-of {host}", proxy.address)).await?;
    let image = crate::clients::shared::busybox("amd64").await?;
    for repo in ["good", "bad"] {
        origin.client.push(repo, "v1", &image).await?;
    }
    // No client has pulled the tag yet.
    let ordered =
        cluster.portolan(0, &words("image quarantine hub/bad:v1 --prefix hub/bad --reason malware --yes")).await?;
    assert_eq!(ordered["covers_cache"], true);

    let containerd = start_containerd().await?;
    let podman = portolan_test_kit::podman::Podman::new()?;
    let folders = [containerd.home().path().join("hosts"), podman.home().path().join(".config/containers")];
    for (option, repo, is_pulled) in [
        (" --no-fallback", "bad", false),
        (" --no-fallback", "good", true),
        ("", "bad", false),
        (" --fallback", "bad", true),
    ] {
        for (tool, folder) in ["containerd", "podman"].iter().zip(&folders) {
            let mirror = format!("--region ap-south --mirror {host}=hub{option}");
            run(&cluster, &format!("client-config {tool} {mirror} --output {}", folder.display())).await?;
        }
        let fetch = format!("--address=socket content fetch --plain-http --hosts-dir=hosts {host}/{repo}:v1");
        let by_containerd = containerd.home().run("ctr", &words(&fetch)).await.map(drop);
        let by_podman = podman.command(&words(&format!("pull --tls-verify=false {host}/{repo}:v1"))).await.map(drop);
        assert_eq!(
            [by_containerd.is_ok(), by_podman.is_ok()],
            [is_pulled; 2],
            "{repo}{option}: {by_containerd:?} {by_podman:?}"
        );
    }
    containerd.stop().await?;
    cluster.kill_all().await
}
