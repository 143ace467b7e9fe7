//! A list that follows the cluster while somebody looks at it.

use super::setup::{REPO, WITHIN, sign_in_admin, start, url};
use portolan_test_kit::Result;
use portolan_test_kit::browser::{self, Browser, Screen};
use portolan_test_kit::cluster::Options;
use portolan_test_kit::image::Image;

/// Length of the beginning of a digest that pages show.
const SHOWN: usize = "sha256:".len() + 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_list_shows_new_images_except_in_selected_rows() -> Result<()> {
    if !browser::installed_or_skip("an_open_list_shows_new_images_except_in_selected_rows") {
        return Ok(());
    }
    let cluster = start(Options { regions: vec!["solo"], ..Options::patient() }, "").await?;
    let browser = Browser::start(Screen { width: 1280, height: 800, is_dark: false, has_scripts: true }).await?;
    sign_in_admin(&browser, &cluster).await?;
    browser.open(&url(&cluster, 0, &format!("/ui/repos/{REPO}"))).await?;
    browser.click("[data-copy^='docker pull']").await?;
    browser.wait_for("#message", "Copied").await?;
    browser.click(&format!("[value='{REPO}:latest']")).await?;

    let image = Image::seeded(20, &[10_000]);
    let registry = cluster.admin_registry(0, WITHIN);
    // The selected one first: when the page shows the other one, it has seen both.
    for tag in ["latest", "v1.9"] {
        registry.push(REPO, tag, &image).await?;
    }
    let digest = image.manifest.digest.to_string();
    browser.wait_for("#tag-v1\\.9", &digest[..SHOWN]).await?;
    let selected = browser.text("#tag-latest").await?;
    assert!(!selected.contains(&digest[..SHOWN]), "nobody deletes another image than the one they see: {selected}");

    registry.push(REPO, "v99", &image).await?;
    browser.wait_for("#message", "Rows were added or removed").await?;
    browser.click("#message a").await?;
    browser.wait_for("#tag-v99", &digest[..SHOWN]).await?;
    Ok(())
}
