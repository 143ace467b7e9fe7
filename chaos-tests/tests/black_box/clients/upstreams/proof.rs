//! A migration ends only if nothing is missing, and says what is.

use super::hosted;
use super::mock::{MockBehaviour, MockCall, MockRegistry, MockReply, MockState, plain};
use super::node::{UpstreamNode, digest_of, edited};
use super::origin::until;
use portolan_test_kit::Result;
use portolan_test_kit::image::{Blob, Image, MANIFEST, descriptor};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_or_unreadable_source_is_a_failure() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "old --migrate").await?;
    let all_fail = async |text: &str| -> Result<()> {
        for line in ["upstream import old --wait", "upstream rm old --dry-run", "upstream rm old --yes"] {
            node.expect(line, 1, &[text]).await?;
        }
        Ok(())
    };
    all_fail("it is empty").await?;
    mock.add("team/app", "gone", 1);
    mock.state().remove("gone");
    all_fail("none of the repositories has a tag").await?;
    for tag in ["v1", "v2", "v3"] {
        mock.add("team/app", tag, 1);
    }
    node.run(&format!("upstream set old --migrate --url http://{}/taem", mock.address)).await?;
    all_fail("excludes all its repositories, such as team/app").await?;
    node.run(&format!("upstream set old --migrate --url http://{}/v2/", mock.address)).await?;
    mock.state().behaviour = |call, state| match call.parameter("last").as_str() {
        "" => plain(call, state),
        _ => MockReply::error(404, "unknown"),
    };
    all_fail("page 2 of a list").await?;
    node.run("upstream import old --cancel").await?;
    mock.state().behaviour = |_, _| MockReply::error(503, "down");
    node.expect("upstream rm old --dry-run", 1, &["ended early", "503"]).await?;
    let metrics = node.cluster.metrics(0).await?;
    assert!(metrics.sum_with("portolan_worker_failures_total", "worker=\"upstream_comparison\"") > 0.0);
    node.expect("upstream rm old --yes --force", 0, &["more may be missing"]).await?;

    let site = MockRegistry::start(|_, _| web_page(200)).await?;
    node.expect(&format!("upstream set web --url http://{}", site.address), 1, &["is a web page"]).await?;
    node.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_pass_copies_what_any_import_has_covered_and_compares_the_rest() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let untagged = Image::seeded(9, &[100]);
    let digests = format!("app@{}", digest_of(&untagged));

    let mock = node.mock(plain, "all --migrate").await?;
    mock.add("app", "v1", 1);
    mock.state().put("app", &digest_of(&untagged), &untagged);
    node.run("upstream import all --wait").await?;
    node.run(&node.import_of("all", &digests)?).await?;
    let late = mock.add("late", "v1", 2);
    node.run("upstream rm all --yes").await?;
    node.client.pull_and_compare("all/late", "v1", &late).await?;

    node.run(&format!("upstream set some --migrate --url http://{}", mock.address)).await?;
    node.expect(&node.import_of("some", "app:v*\napp:1")?, 1, &["some/app:1: the upstream has no such tag"]).await?;
    node.run(&node.import_of("some", &digests)?).await?;
    let next = mock.add("app", "v2", 3);
    node.expect("upstream rm some --yes", 1, &["equal: 3, changed here: 0, missing: 1", "some/late:v1"]).await?;
    let other = mock.address.replace("127.0.0.1", "localhost");
    node.run(&format!("upstream set some --migrate --url http://{} --allow-host {other}", mock.address)).await?;
    mock.state().behaviour = |call, state| match call.kind.as_str() {
        "_catalog" | "tags" => MockReply::error(404, "unknown"),
        _ => plain(call, state),
    };
    node.expect("upstream rm some --yes", 1, &["some/app: the upstream does not have it"]).await?;
    mock.state().behaviour = hosted::kubernetes;
    node.expect("upstream rm some --yes", 0, &["missing: 0", "shows no catalog"]).await?;
    node.client.pull_and_compare("some/app", "v2", &next).await?;
    node.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_stores_nothing_and_counts_beyond_its_lists() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let (mock, image) = (node.mock(plain, "old --migrate").await?, Image::seeded(1, &[100]));
    for number in 0..1_100 {
        mock.state().put("app", &format!("v{number}"), &image);
    }
    node.expect("upstream rm old --dry-run", 1, &["equal: 0, changed here: 0, missing: 1100"]).await?;
    assert_eq!(node.json("_catalog").await?["repositories"], serde_json::json!([]));
    assert_eq!(["manifests", "blobs"].map(|kind| mock.state().count(kind)), [1_100, 0]);
    node.cluster.kill_all().await
}

fn web_page(status: u16) -> MockReply {
    MockReply { body: b"<html></html>".to_vec(), ..MockReply::error(status, "") }.with("content-type", "text/html")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_in_place_of_a_list_is_no_empty_list() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "old --migrate").await?;
    for repo in ["app", "web"] {
        mock.add(repo, "v1", 1);
    }
    let cases: [(MockBehaviour, &str); 3] = [
        (|call, state| if call.repo == "web" { web_page(404) } else { plain(call, state) }, "old/web: a web page"),
        (|call, state| if call.repo == "web" { MockReply::error(200, "") } else { plain(call, state) }, "sends errors"),
        (|call, state| if call.kind == "referrers" { web_page(403) } else { plain(call, state) }, "signatures may be"),
    ];
    for (behaviour, text) in cases {
        mock.state().behaviour = behaviour;
        for line in ["upstream import old --wait", "upstream rm old --dry-run", "upstream rm old --yes"] {
            node.expect(line, 1, &[text]).await?;
        }
    }
    node.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_signature_and_a_failed_digest_of_an_earlier_list_are_missing() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "old --migrate --check 1ms").await?;
    let (tagged, [untagged, mistyped]) = (mock.add("app", "v1", 1), [2, 3].map(|seed| Image::seeded(seed, &[100])));
    let lines = format!("app@{}\napp@{}", digest_of(&untagged), digest_of(&mistyped));
    node.expect(&node.import_of("old", &lines)?, 1, &["failed: 2"]).await?;
    node.run("upstream import old --wait").await?;
    let signature = edited(&tagged, |manifest| manifest["subject"] = descriptor(MANIFEST, &tagged.manifest));
    for image in [&untagged, &signature] {
        mock.state().put("app", &digest_of(image), image);
    }
    node.expect("upstream rm old --dry-run", 1, &["missing: 2", &digest_of(&untagged), &digest_of(&signature)]).await?;
    node.run("upstream rm old --yes").await?;
    for image in [&untagged, &signature] {
        node.client.pull_and_compare("old/app", &digest_of(image), image).await?;
    }
    node.cluster.kill_all().await
}

/// Harbor refuses vulnerable images so.
fn with_policy(call: &MockCall, state: &mut MockState) -> MockReply {
    if call.reference == "vulnerable" { MockReply::error(412, "prevented by a policy") } else { plain(call, state) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permanent_refusals_are_tried_once_and_a_forced_removal_names_them() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(with_policy, "old --migrate").await?;
    for tag in ["v1", "vulnerable", "1.0+build"] {
        mock.add("app", tag, 1);
    }
    let legacy = Blob::new(br#"{"schemaVersion": 1, "name": "app", "fsLayers": []}"#.to_vec());
    mock.state().put_manifest("app", "legacy", &legacy);
    let failures = ["old/app:1.0+build: it is no valid tag", "old/app:legacy: the manifest", "prevented by a policy"];
    node.expect("upstream import old --wait", 1, &failures).await?;
    assert_eq!(mock.state().count("manifests"), 6, "one HEAD and one GET for each valid tag");
    for tag in ["legacy", "vulnerable"] {
        assert_eq!(node.status(&format!("old/app/manifests/{tag}")).await?, 403);
    }
    mock.add("late", "v1", 2);
    node.expect("upstream rm old --yes --force", 0, &[&failures[..], &["left behind: old/late:v1"]].concat()).await?;
    node.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_that_spares_the_last_pulls_says_so() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "old --migrate").await?;
    mock.state().behaviour =
        |call, state| plain(call, state).with("ratelimit-limit", "100").with("ratelimit-remaining", "15");
    mock.add("app", "v1", 1);
    node.run("upstream import old").await?;
    until("the reason", async || Ok(node.run("upstream ls").await?.contains("paused, because only 15 of 100"))).await?;
    node.cluster.kill_all().await
}
