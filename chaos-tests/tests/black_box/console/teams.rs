//! The pages of a team that has nothing yet, and of one that has a thousand of everything.

use super::pages::{LAPTOP, PHONE, problems_on};
use super::setup::{WITHIN, change, delete, start, url};
use super::speed::load;
use futures::stream::{self, TryStreamExt};
use portolan_test_kit::Result;
use portolan_test_kit::browser;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image, MANIFEST};
use portolan_test_kit::site::Site;
use reqwest::Method;
use serde_json::{Value, json};

const ROWS: usize = 1_000;
/// A cluster has at most 256.
const WEBHOOKS: usize = 250;
/// Number of rows that are added at the same time.
const AT_ONCE: usize = 16;
/// Maximum number of rows on a page, which has up to two lists.
const LISTED_ROWS: usize = 2 * 101;

/// Pages with a text that each shows.
const EMPTY: [(&str, &str); 5] = [
    ("/ui/members/newcomers", "There are no robots here"),
    ("/ui/events/newcomers", "Nothing has happened"),
    ("/ui/webhooks/newcomers", "Add a webhook"),
    ("/ui/trash/newcomers", "There is nothing to restore"),
    ("/ui/settings/newcomers", "Change the retention rules"),
];
const FULL: [(&str, &str); 5] = [
    ("/ui/members/crowd", "More robots"),
    ("/ui/events/crowd", "crowd/retired-"),
    ("/ui/webhooks/crowd", "hook-0"),
    ("/ui/trash/crowd", "crowd/retired-0"),
    ("/ui/untagged/crowd/app", "sha256:"),
];

/// Adds a robot with a role, an untagged image, and a repository that has nothing but trash.
async fn add_row(cluster: &Cluster, image: &Image, number: usize) -> Result<()> {
    let robot = format!("crowd-ci-{number}");
    change(cluster, Method::POST, "robots", &json!({ "name": robot, "home": "crowd" })).await?;
    change(cluster, Method::PUT, "roles", &json!({ "prefix": "crowd", "principal": robot, "role": "writer" })).await?;

    let registry = cluster.admin_registry(0, WITHIN);
    let mut manifest: Value = serde_json::from_slice(&image.manifest.bytes)?;
    manifest["annotations"] = json!({ "build": number.to_string() });
    registry.push_manifest("crowd/app", "latest", MANIFEST, &Blob::new(manifest.to_string().into_bytes())).await?;

    let retired = format!("crowd/retired-{number}");
    registry.push(&retired, "v1", image).await?;
    delete(cluster, &format!("{retired}/manifests/{}", image.manifest.digest)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pages_of_a_team_fit_without_rows_and_with_a_thousand() -> Result<()> {
    if !browser::installed_or_skip("the_pages_of_a_team_fit_without_rows_and_with_a_thousand") {
        return Ok(());
    }
    let cluster = start(Site::one_node(), "").await?;
    let image = Image::seeded(1, &[1_000]);
    cluster.admin_registry(0, WITHIN).push("crowd/app", "latest", &image).await?;
    stream::iter((0..ROWS).map(Result::Ok))
        .try_for_each_concurrent(AT_ONCE, |number| add_row(&cluster, &image, number))
        .await?;

    // They come last, so they have no event to send.
    let webhook = json!({ "url": url(&cluster, 0, "/hook") });
    for number in 0..WEBHOOKS {
        let target = format!("webhooks?prefix=crowd/part-{number}&name=hook-{number}");
        change(&cluster, Method::PUT, &target, &webhook).await?;
    }

    for (page, _) in FULL {
        let html = load(&cluster, page).await?.text().await?;
        let rows = html.matches("<tr").count().max(html.matches("<li>").count());
        assert!((20..=LISTED_ROWS).contains(&rows), "{page} has {rows} rows");
    }
    for screen in [PHONE, LAPTOP] {
        let problems = problems_on(screen, &cluster, &[EMPTY, FULL].concat(), None).await?;
        assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    }
    Ok(())
}
