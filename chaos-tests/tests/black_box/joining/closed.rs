//! `portolan cluster create` and its join commands give a closed cluster.

use super::{Node, WITHIN, join_commands};
use crate::operator_cli::{program, run};
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout, wait};
use std::path::Path;

/// Returns the running node, and the output of the command.
async fn start(root: &Path, name: &str, command: &[&str]) -> Result<(Node, String)> {
    let mut node = Node::new(root, name)?;
    let output = node.run(&[command, &["--public", &node.public]].concat()).await?.success_output()?;
    node.start_until_ready().await?;
    Ok((node, output))
}

/// The configuration leads the command to the address, the CA and the admin token.
async fn on_machine(node: &Node, line: &str) -> Result<String> {
    let mut command = program(&Vec::from_iter(line.split(' ')));
    command.env("PORTOLAN_CONFIG", node.folder.join("node.toml"));
    let output = run(command).await?;
    Ok(output.stdout + &output.stderr)
}

async fn wait_for(node: &Node, line: &str, holds: impl Fn(&str) -> bool) -> Result<()> {
    wait::until(line, WITHIN, async || {
        let text = on_machine(node, line).await.map_err(|error| error.to_string())?;
        if holds(&text) { Ok(()) } else { Err(text) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_needs_a_login_and_pushes_wait_for_two_regions_once_three_have_joined() -> Result<()> {
    if !tool::installed_or_skip("skopeo", "joining::closed") {
        return Ok(());
    }
    let (root, home) = (tempfile::tempdir()?, Home::new()?);
    let create = ["cluster", "create", "--region", "eu", "--expect", "us,ap", "--https-names", "registry.test"];
    let (mut first, output) = start(root.path(), "eu1", &create).await?;
    let password = output.split_whitespace().last().ok_or("no output")?;
    std::fs::copy(first.trust("ca.pem"), home.path().join("ca.crt"))?;
    layout::write_image(&home.path().join("image"), &Image::seeded(1, &[1_000]), "v1")?;
    let check_pushes = async |node: &Node| {
        let target = format!("docker://{}/{}:v1", node.public, node.name);
        let copy = ["--insecure-policy", "copy", "--dest-cert-dir=.", "oci:image:v1", &target];
        let refusal = format!("{:?}", home.run("skopeo", &copy).await);
        assert!(["denied", "unauthorized", "authentication"].iter().any(|word| refusal.contains(word)), "{refusal}");
        home.run("skopeo", &[&copy[..], &["--dest-creds", &format!("admin:{password}")]].concat()).await
    };
    check_pushes(&first).await?;
    wait_for(&first, "audit", |log| log.contains("manifest.put")).await?;
    on_machine(&first, "repo set near --regions eu").await?;
    first.kill().await?;
    first.start_until_ready().await?;
    wait_for(&first, "status --json", |status| status.contains("a push waits for only one region")).await?;
    let mut others = Vec::new();
    for (command, name) in join_commands(&output).iter().zip(["us1", "ap1"]) {
        others.push(start(root.path(), name, command).await?.0);
    }
    assert_eq!(others.len(), 2, "{output}");
    for node in &others {
        wait_for(node, "settings export", |file| file.contains("enforce")).await?;
        check_pushes(node).await?;
        let token = on_machine(node, "cluster token --region eu").await?;
        assert!(token.contains("--https --https-names registry.test --auth enforce --public "), "{token}");
    }
    assert!(!first.log()?.contains(password));
    let is_quiet = |status: &str| !status.contains("a push waits for only") && !status.contains("open_access");
    wait_for(&first, "status --json", |status| status.contains("ap1") && is_quiet(status)).await?;
    let settings = on_machine(&first, "settings export").await?;
    assert!(!settings.contains("ack_regions"), "the default needs no setting: {settings}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_names_a_node_that_admits_clients_without_a_role() -> Result<()> {
    let root = tempfile::tempdir()?;
    let (first, output) =
        start(root.path(), "eu1", &["cluster", "init", "--expect", "us", "--auth", "enforce"]).await?;
    assert!(on_machine(&first, "access").await?.contains("mode:    enforce"), "the first node creates it closed");
    on_machine(&first, "access open").await?;
    let _open = start(root.path(), "us1", &join_commands(&output)[0][..3]).await?;
    let is_notice = |line: &str| line.contains("without a role") && line.contains("us1") && !line.contains("eu1");
    wait_for(&first, "status", |status| status.lines().any(is_notice)).await?;
    assert_eq!(on_machine(&first, "status --json").await?.matches("without a role").count(), 1, "only in `issues`");
    wait_for(&first, "access", |access| access.contains("eu1")).await?;
    on_machine(&first, "user add alice --role admin").await?;
    on_machine(&first, "access enforce").await?;
    wait_for(&first, "status", |status| status.contains("us1") && !status.lines().any(is_notice)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_gets_the_mode_enforce_once_all_of_its_nodes_enforce_roles() -> Result<()> {
    let root = tempfile::tempdir()?;
    let (mut first, output) = start(root.path(), "eu1", &["cluster", "init", "--expect", "us"]).await?;
    let join = [&join_commands(&output)[0][..3], &["--auth", "enforce"]].concat();
    let (second, _) = start(root.path(), "us1", &join).await?;
    wait_for(&first, "access", |access| access.contains("mode:    open") && access.contains("at us1")).await?;

    first.kill().await?;
    let config = first.folder.join("node.toml");
    std::fs::write(&config, std::fs::read_to_string(&config)?.replace("# [auth]", "[auth]\nmode = 'enforce'"))?;
    first.start_until_ready().await?;
    wait_for(&second, "access", |access| access.contains("mode:    enforce")).await
}
