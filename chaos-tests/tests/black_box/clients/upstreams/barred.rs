//! A purge or a quarantine of a cached image holds under each of its names, and nothing else bars it.

use super::mock::{MockRegistry, MockReply, plain};
use super::node::{UpstreamNode, digest_of};
use super::origin::{WITHIN, run, until};
use crate::operator_cli::finish_upgrade;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{self, Image};
use portolan_test_kit::plain_http::http_client;
use serde_json::{Value, json};

const HUB: &str = "hub --mirror-of docker.io";

async fn statuses(node: &UpstreamNode, path: &str) -> Result<[u16; 2]> {
    Ok([node.status(&format!("hub/{path}")).await?, node.status(&format!("hub/library/{path}")).await?])
}

fn layer_path(repo: &str, image: &Image) -> String {
    format!("{repo}/blobs/{}", image.layers[0].digest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_name_is_the_long_one_for_clients_and_commands() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, HUB).await?;
    let [purged, blocked, sound, unfetched] =
        [1, 2, 3, 4].map(|seed| mock.add("library/app", &format!("v{seed}"), seed));
    mock.state().put_manifest("library/app", "multi", &image::index(&[(unfetched.clone(), "arm64")]));
    node.client.pull_and_compare("hub/app", "v1", &purged).await?;
    node.client.pull_and_compare("hub/app", "v2", &blocked).await?;
    node.client.manifest("hub/app", "multi").await?;
    assert_eq!(node.json("_catalog").await?["repositories"], json!(["hub/library/app"]));
    for command in ["purge hub/app:v1", "quarantine hub/app:v2", "quarantine hub/library/app:multi"] {
        node.run(&format!("image {command} --reason test --yes")).await?;
    }
    for (path, expected) in [
        ("app/manifests/v1".to_owned(), 404),
        ("app/manifests/v2".to_owned(), 403),
        (layer_path("app", &purged), 404),
        (layer_path("app", &unfetched), 404),
        (layer_path("app", &sound), 200),
        (format!("app/manifests/{}", digest_of(&unfetched)), 403),
    ] {
        assert_eq!(statuses(&node, &path).await?, [expected; 2], "{path}");
    }
    assert!(node.json("hub/app/manifests/v1").await?.to_string().contains("was purged here"));
    node.run("image promote hub/app:v3 prod/app:v3").await?;

    assert_eq!(node.delete(&format!("hub/app/manifests/{}", digest_of(&sound))).await?, 202);
    node.run("image purge --trash hub --reason space --yes").await?;
    node.run(&node.import_of("hub", "docker.io/library/app:v3")?).await?;
    mock.state().behaviour = |_, _| MockReply::error(503, "down");
    node.client.pull_and_compare("hub/app", "v3", &sound).await?;
    node.cluster.kill_all().await
}

/// docker asks for one token, with the name that it pulls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_roles_of_the_long_name_decide_about_a_token_for_the_short_one() -> Result<()> {
    let mut cluster = Cluster::start(Options { regions: vec!["eu"], access: true, ..Options::patient() }).await?;
    let (mock, base) = (MockRegistry::start(plain).await?, format!("http://{}/v2", cluster.nodes()[0].registry));
    mock.add("library/app", "v1", 1);
    run(&cluster, &format!("upstream set {HUB} --url http://{}", mock.address)).await?;
    for (robot, prefix, may_pull) in [("long", "hub/library", true), ("short", "hub/app", false)] {
        let secret = cluster.add_robot(0, robot, prefix, "reader").await?;
        let token = http_client().get(format!("{base}/token?scope=repository:hub/app:pull"));
        let token: Value = token.basic_auth(robot, Some(secret)).send().await?.json().await?;
        let pull = http_client().get(format!("{base}/hub/app/manifests/v1")).timeout(WITHIN);
        let response = pull.bearer_auth(token["token"].as_str().ok_or("no token")?).send().await?;
        assert_eq!(response.status().is_success(), may_pull, "{robot}");
    }
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_that_a_release_has_stored_under_short_names_stay_unless_they_are_barred() -> Result<()> {
    let Some(released) = binary_or_skip("6d68b630") else { return Ok(()) };
    let options = Options { regions: vec!["eu"], program: Some(released), ..Options::patient() };
    let mut node = UpstreamNode::with(options).await?;
    let mock = node.mock(plain, HUB).await?;
    let images = [0, 1, 2, 3].map(|seed| mock.add("library/app", &format!("v{seed}"), seed));
    for (number, image) in images.iter().enumerate() {
        for repo in ["hub/app", "hub/library/app"].into_iter().take(number + 1) {
            node.client.pull_and_compare(repo, &format!("v{number}"), image).await?;
        }
    }
    node.run("image purge hub/library/app:v1 --reason test --yes").await?;
    node.expect("upstream rm hub --dry-run", 1, &[]).await?;
    mock.state().behaviour =
        |call, state| if call.kind.is_empty() { plain(call, state) } else { MockReply::error(404, "") };
    node.cluster.terminate(0).await?;
    node.cluster.replace_program(0, &binary());
    node.cluster.restart(0)?;
    node.cluster.wait_writable(0).await?;

    node.client.pull_and_compare("hub/app", "v0", &images[0]).await?;
    node.run("image quarantine hub/library/app:v2 --reason test --yes").await?;
    node.expect("image promote hub/app:v2 prod/app:v2", 1, &["quarantine"]).await?;
    let helper = format!("upstream set {HUB} --url http://{} --credential-helper a", mock.address);
    node.expect(&helper, 1, &["upgrade"]).await?;
    finish_upgrade(&node.cluster).await?;
    node.run("image purge hub/library/app:v3 --reason test --yes").await?;
    for (tag, expected) in [("v1", 404), ("v2", 403), ("v3", 404)] {
        assert_eq!(statuses(&node, &format!("app/manifests/{tag}")).await?, [expected; 2], "{tag}");
    }
    let data = &node.cluster.nodes()[0].data;
    until("the purge", async || Ok(files_of(data, &images[3].layers[0].digest)?.is_empty())).await?;
    node.cluster.kill_all().await
}
