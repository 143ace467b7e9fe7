//! Real clients at a site that is offline.

use super::containerd::start_containerd;
use super::cosign::{SIGN, VERIFY, cosign, home_with_keys};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Image, source_tree};
use portolan_test_kit::site::Site;
use portolan_test_kit::{Result, layout, tool};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skopeo_copies_and_cosign_verifies_both_kinds_of_signatures_offline() -> Result<()> {
    if !["skopeo", "cosign"].iter().all(|program| tool::installed_or_skip(program, "clients::sites")) {
        return Ok(());
    }
    let (hub, home) = (Cluster::start(Site::one_node()).await?, home_with_keys().await?);
    let mut site = Site::start(&hub, "ship", Site::one_node(), &["--tags", "v*"]).await?;
    let [at_hub, at_site] = [&hub, &site.cluster].map(|cluster| format!("{}/fleet/app", cluster.nodes()[0].registry));
    let copy = ["--insecure-policy", "copy", "--all", "--src-tls-verify=false", "--dest-tls-verify=false"];
    let legacy = ["--new-bundle-format=false", "--allow-http-registry"];
    let legacy_sign =
        [&["--key=cosign.key", "--use-signing-config=false", "--tlog-upload=false", "--yes"], &legacy[..]];
    for (seed, tag, options) in [(1, "v1", SIGN.to_vec()), (3, "v2", legacy_sign.concat())] {
        let images = [(Image::seeded(seed, &[10_000]), "amd64"), (Image::seeded(seed + 1, &[10_000]), "arm64")];
        let index = layout::write_index(&home.path().join(tag), &images, tag)?;
        home.run("skopeo", &[&copy[..], &[&format!("oci:{tag}"), &format!("docker://{at_hub}:{tag}")]].concat())
            .await?;
        cosign(&home, &[&["sign", "--recursive"], &options[..]].concat(), &format!("{at_hub}@{}", index.digest))
            .await?;
        hub.command(0, &["site", "ls", "--image", &format!("fleet/app:{tag}"), "--wait", "1m"]).await?;
    }
    site.set_offline(true);
    site.crash().await?;
    let legacy_verify = [&["--key=cosign.pub", "--insecure-ignore-tlog"], &legacy[..]].concat();
    for (tag, options) in [("v1", VERIFY.to_vec()), ("v2", legacy_verify)] {
        home.run("skopeo", &[&copy[..], &[&format!("docker://{at_site}:{tag}"), "oci:pulled"]].concat()).await?;
        cosign(&home, &[&["verify"], &options[..]].concat(), &format!("{at_site}:{tag}")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_pulls_and_cosign_verifies_at_an_offline_site_with_one_platform() -> Result<()> {
    const NAME: &str = "clients::sites";
    let programs = ["skopeo", "cosign", "containerd", "ctr"];
    if !programs.iter().all(|program| tool::installed_or_skip(program, NAME)) || !tool::root_or_skip(NAME) {
        return Ok(());
    }
    let hub = Cluster::start(Site::one_node()).await?;
    let site = Site::start(&hub, "ship", Site::one_node(), &["--platforms", "linux/arm64"]).await?;
    let [at_hub, at_site] = [&hub, &site.cluster].map(|cluster| format!("{}/fleet/app", cluster.nodes()[0].registry));

    let home = home_with_keys().await?;
    let images = [(1, "amd64"), (2, "arm64")]
        .map(|(version, architecture)| (Image::of_layers(&[source_tree(version, 100)], architecture), architecture));
    let index = layout::write_index(&home.path().join("layout"), &images, "v1")?;
    let copy = ["--insecure-policy", "copy", "--all", "--dest-tls-verify=false"];
    home.run("skopeo", &[&copy[..], &["oci:layout", &format!("docker://{at_hub}:v1")]].concat()).await?;
    cosign(&home, &[&["sign", "--recursive"], &SIGN[..]].concat(), &format!("{at_hub}@{}", index.digest)).await?;
    hub.command(0, &["site", "ls", "--image", "fleet/app:v1", "--wait", "1m"]).await?;
    site.set_offline(true);

    let containerd = start_containerd().await?;
    let name = format!("{at_site}:v1");
    let pull = async |platform: &str| {
        let command = ["--address", "socket", "images", "pull", "--plain-http", "--snapshotter=native"];
        containerd.home().run("ctr", &[&command[..], &["--platform", platform, &name]].concat()).await
    };
    pull("linux/arm64").await?;
    assert!(pull("linux/amd64").await.is_err());

    for image in [name.clone(), format!("{at_site}@{}", images[1].0.manifest.digest)] {
        cosign(&home, &[&["verify"], &VERIFY[..]].concat(), &image).await?;
    }
    Ok(())
}
