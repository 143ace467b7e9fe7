//! The pictures of the documentation.

use super::setup::{WITHIN, sign_in_admin, start, url};
use portolan_test_kit::Result;
use portolan_test_kit::browser::{self, Browser, Screen};
use portolan_test_kit::cluster::Options;
use std::path::Path;

/// Environment variable that replaces the pictures.
const RECORD: &str = "PORTOLAN_RECORD_PICTURES";

/// Whether the tests write pictures, which takes longer than their checks.
pub(super) fn is_recording() -> bool {
    std::env::var_os(RECORD).is_some()
}

/// Name of the file, page, whether it is dark, and texts that the page has to have as long as the picture is right.
const PICTURES: [(&str, &str, bool, &[&str]); 3] = [
    ("repository", "/ui/repos/team/shop", false, &["docker pull", "v1.10", "signed by release", "ap-south"]),
    ("regions", "/ui/regions", true, &["eu-west", "us-east", "ap-south", "leader"]),
    ("image", "/ui/images/team/shop:v1.10", false, &["docker pull", "Copies", "linux/arm64"]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pictures_of_the_documentation() -> Result<()> {
    if !browser::installed_or_skip("pictures_of_the_documentation") {
        return Ok(());
    }
    let cluster = start(Options::patient(), "orders and payments").await?;
    cluster.wait_settled(0..cluster.nodes().len(), WITHIN).await?;
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/pictures");
    for (name, page, is_dark, texts) in PICTURES {
        let browser = Browser::start(Screen { width: 1280, height: 800, is_dark, has_scripts: true }).await?;
        sign_in_admin(&browser, &cluster).await?;
        browser.open(&url(&cluster, 0, page)).await?;
        let shown = browser.text("main").await?;
        for text in texts {
            assert!(shown.contains(text), "{page} has no {text:?}, so record {name}.png again: {shown}");
        }
        let file = folder.join(format!("{name}.png"));
        if is_recording() {
            browser.picture(&file).await?;
        }
        assert!(file.is_file(), "run this test with {RECORD}=1 to write {}", file.display());
    }
    Ok(())
}
