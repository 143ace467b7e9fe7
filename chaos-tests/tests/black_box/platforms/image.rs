//! The image for both architectures.

use super::{EMULATOR, image_archive};
use crate::packages::{PUBLIC, VERSION, push_when_ready};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::installed::packages_or_skip;
use portolan_test_kit::podman::Podman;
use portolan_test_kit::{Result, tool};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_name_gives_a_node_on_arm64_and_a_client_on_amd64() -> Result<()> {
    const NAME: &str = "one_name_gives_a_node_on_arm64_and_a_client_on_amd64";
    if !tool::installed_or_skip("podman", NAME) || !tool::root_or_skip(NAME) {
        return Ok(());
    }
    let Some(packages) = packages_or_skip(NAME) else { return Ok(()) };
    let options = Options { regions: vec!["eu"], access: true, ..Options::patient() };
    let cluster = Cluster::start(options).await?;
    let admin = cluster.admin().ok_or("the cluster has no admin")?;
    let credentials = format!("{}:{}", admin.name, admin.secret);
    let registry = &cluster.nodes()[0].registry;
    let image = format!("{registry}/portolan:{VERSION}");

    let [server, laptop] = [Podman::new()?, Podman::new()?];
    let source = format!("oci-archive:{}", packages.join(image_archive()).display());
    let copy = ["copy", "--all", "--preserve-digests", "--dest-tls-verify=false", "--dest-creds", &credentials];
    laptop.home().run("skopeo", &[&copy[..], &[&source, &format!("docker://{image}")]].concat()).await?;
    let pull = ["pull", "--quiet", "--tls-verify=false", "--creds", &credentials];

    let inspect = ["inspect", "--raw", "--tls-verify=false", "--creds", &credentials, &format!("docker://{image}")];
    let index: Value = serde_json::from_str(&laptop.home().run("skopeo", &inspect).await?)?;
    assert_eq!(index["manifests"][1]["platform"], json!({ "architecture": "arm64", "os": "linux", "variant": "v8" }));

    // The emulator is a static program, so the node uses only the libraries of its image.
    server.command(&[&pull[..], &["--arch", "arm64", &image]].concat()).await?;
    let emulated = ["--volume", &format!("{EMULATOR}:/emulator:ro"), "--entrypoint", "/emulator", "--pull=never"];
    let open = ["--env", "PORTOLAN_PUBLIC_PLAIN_HTTP=true", "--env", "PORTOLAN_AUTH_MODE=open"];
    server.start("node", &[&emulated[..], &open, &[&image, "/usr/bin/portolan", "serve"]].concat()).await?;
    push_when_ready(PUBLIC).await?;

    laptop.command(&[&pull[..], &[&image]].concat()).await?;
    let variables = [
        format!("--env=PORTOLAN_SERVER=http://{registry}"),
        format!("--env=PORTOLAN_USER={}", admin.name),
        format!("--env=PORTOLAN_PASSWORD={}", admin.secret),
    ];
    let variables = variables.each_ref().map(String::as_str);
    let status = laptop.run(&[&variables[..], &["--rm", &image, "cluster", "status"]].concat()).await?;
    assert!(status.contains(&cluster.nodes()[0].name), "{status}");
    Ok(())
}
