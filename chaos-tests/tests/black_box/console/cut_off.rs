//! Pages that stay open while their region loses the connection to the others, and while it returns.

use super::setup::{REPO, WITHIN, sign_in_admin, start, url};
use portolan_test_kit::browser::{self, Browser, Screen};
use portolan_test_kit::cluster::Options;
use portolan_test_kit::{Result, wait};
use serde_json::json;

const NOTICE: &str = "No leader answers since";
/// The buttons that change something.
const CHANGES: &str = "return document.querySelectorAll('main form[method=post] button, main .danger').length";
/// A field on a page of which nothing else changes.
const FIELD: &str = "form[action='/ui/users'] [name=name]";
const VALUE: &str = "return document.querySelector(arguments[0]).value";

/// Waits until the open page has no notice about the connection. After a failed request, a page refreshes less often.
async fn wait_connected(browser: &Browser) -> Result<()> {
    wait::until("a page without the notice", 2 * WITHIN, async || match browser.text("#connection").await {
        Ok(text) if text.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_says_that_its_region_is_cut_off() -> Result<()> {
    if !browser::installed_or_skip("a_page_says_that_its_region_is_cut_off") {
        return Ok(());
    }
    let cluster = start(Options::default(), "").await?;
    let browser = Browser::start(Screen { width: 1280, height: 800, is_dark: false, has_scripts: true }).await?;
    sign_in_admin(&browser, &cluster).await?;
    let repo = url(&cluster, 0, &format!("/ui/repos/{REPO}"));
    browser.open(&repo).await?;
    assert_ne!(browser.run(CHANGES, &[]).await?, 0);
    browser.open(&url(&cluster, 0, "/ui/users")).await?;
    wait_connected(&browser).await?;
    browser.fill(FIELD, "zoe").await?;

    for node in [1, 2] {
        cluster.pause(node)?;
    }
    // Also for people who do not see the top of the page. This message disappears after a while.
    browser.wait_for("#message", NOTICE).await?;
    browser.wait_for("#connection", NOTICE).await?;
    assert_eq!(browser.run(VALUE, &[json!(FIELD)]).await?, "zoe", "the page has lost what somebody entered");
    browser.open(&repo).await?;
    let shown = browser.text("main").await?;
    assert!(shown.contains(NOTICE) && shown.contains("v1.10"), "{shown}");
    assert_eq!(browser.run(CHANGES, &[]).await?, 0, "{shown}");

    for page in ["members/team", "webhooks/team", "settings/team", "untagged/team/web", "images/team/shop:v1.9"] {
        browser.open(&url(&cluster, 0, &format!("/ui/{page}"))).await?;
        browser.wait_for("main", NOTICE).await?;
        assert_eq!(browser.run(CHANGES, &[]).await?, 0, "{page}: {}", browser.text("main").await?);
    }

    browser.open(&url(&cluster, 0, "/ui/regions")).await?;
    browser.wait_for("#connection", NOTICE).await?;
    for node in [1, 2] {
        cluster.resume(node)?;
    }
    wait_connected(&browser).await
}
