//! Pages that follow the cluster while somebody looks at them.

use super::pages::{LAPTOP, PHONE, axe_or_skip, problems_on};
use super::setup::{REPO, WITHIN, sign_in_admin, start, url};
use portolan_test_kit::Result;
use portolan_test_kit::browser::{self, Browser, Screen};
use portolan_test_kit::cluster::{Cluster, Options};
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_push_and_pull_fill_an_open_overview() -> Result<()> {
    if !browser::installed_or_skip("the_first_push_and_pull_fill_an_open_overview") {
        return Ok(());
    }
    let cluster = Cluster::start(Options { regions: vec!["solo"], access: true, ..Options::patient() }).await?;
    let browser = Browser::start(LAPTOP).await?;
    sign_in_admin(&browser, &cluster).await?;
    browser.open(&url(&cluster, 0, "/ui/")).await?;
    browser.wait_for("main", "docker push").await?;
    let (registry, image) = (cluster.admin_registry(0, WITHIN), Image::seeded(1, &[10_000]));
    registry.push(REPO, "v1", &image).await?;
    registry.get(&format!("/v2/{REPO}/manifests/v1")).await?.error_for_status()?;
    browser.wait_for("#pulls", "1 pull in 30 days").await?;

    browser.click("#pulls summary").await?;
    registry.push(REPO, "v2", &image).await?;
    browser.wait_for("#pushes", "team/shop:v2").await?;
    assert!(browser.text("#pulls").await?.contains("solo: 1"), "a refresh has closed the numbers");
    drop(browser);
    let (pages, axe) = (["/ui/", "/ui/repos/team/shop"].map(|page| (page, "1 pull in 30 days")), axe_or_skip()?);
    assert_eq!(problems_on(PHONE, &cluster, &pages, axe.as_deref()).await?, [""; 0]);
    Ok(())
}
