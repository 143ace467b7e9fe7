//! The cost of pages: with ten thousand tags, and over a thin link. Times depend on the machine, so the tests only print
//! them, and check the sizes and requests that cause them.

use super::setup::{PAGES, REPO, WITHIN, sign_in_admin, start, url};
use futures::stream::{self, TryStreamExt};
use portolan_test_kit::Result;
use portolan_test_kit::browser::{self, Browser, Screen};
use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image, MANIFEST};
use portolan_test_kit::plain_http::http_client;
use reqwest::Response;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const TAGS: usize = 10_000;
/// Maximum number of tags in one push.
const TAGS_PER_PUSH: usize = 16;
/// Number of pushes at the same time.
const PUSHES: usize = 16;
/// Number of loads of each page. The median counts.
const LOADS: usize = 11;
/// Maximum number of tags on a page.
const LISTED_TAGS: usize = 100;

/// A link with 256 kbit/s, and 300 ms until the first byte of each response.
const THIN_LINK: [(&str, u32); 3] = [("latency", 300), ("downloadThroughput", 32_000), ("uploadThroughput", 32_000)];
/// With these limits, a page needs at most 2 s of that link, even if each request waits for the previous one.
const PAGE_BYTES: u64 = 24_000;
const PAGE_REQUESTS: u64 = 4;

/// The transferred bytes, the number of requests, and the time from the click to the largest text.
const LOADED: &str = r#"
    const sizes = performance.getEntries().map((entry) => entry.transferSize).filter((size) => size > 0);
    const cost = [sizes.reduce((sum, size) => sum + size, 0), sizes.length];
    return new Promise((resolve) => {
        const observer = new PerformanceObserver((list) => resolve([...cost, list.getEntries().at(-1).startTime]));
        observer.observe({ type: "largest-contentful-paint", buffered: true });
    });
"#;

pub(super) async fn load(cluster: &Cluster, page: &str) -> Result<Response> {
    let admin = cluster.admin().ok_or("the cluster has no admin")?;
    let request = http_client().get(url(cluster, 0, page)).basic_auth(&admin.name, Some(&admin.secret));
    Ok(request.timeout(WITHIN).send().await?.error_for_status()?)
}

/// The time that the node needed for a page, in milliseconds.
fn server_ms(response: &Response) -> Result<f64> {
    let timing = response.headers().get("server-timing").ok_or("the page has no Server-Timing")?.to_str()?;
    Ok(timing.strip_prefix("page;dur=").ok_or_else(|| format!("Server-Timing: {timing}"))?.parse()?)
}

/// Pushes builds of an image, each with several tags.
async fn push_tags(cluster: &Cluster) -> Result<()> {
    let registry = cluster.admin_registry(0, WITHIN);
    let image = Image::seeded(1, &[10_000]);
    registry.push(REPO, "latest", &image).await?;
    let tags: Vec<String> = (0..TAGS).map(|number| format!("tag=v1.{number}")).collect();
    let mut pushes = Vec::new();
    for group in tags.chunks(TAGS_PER_PUSH) {
        let mut manifest: Value = serde_json::from_slice(&image.manifest.bytes)?;
        manifest["annotations"] = json!({ "build": group[0] });
        let manifest = Blob::new(manifest.to_string().into_bytes());
        pushes.push((format!("{}?{}", manifest.digest, group.join("&")), manifest));
    }
    stream::iter(pushes.iter().map(Ok::<_, Failure>))
        .try_for_each_concurrent(PUSHES, |(reference, manifest)| {
            registry.push_manifest(REPO, reference, MANIFEST, manifest)
        })
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_lists_few_of_ten_thousand_tags() -> Result<()> {
    let options = Options { regions: vec!["solo"], access: true, ..Options::patient() };
    let cluster = Cluster::start(options).await?;
    push_tags(&cluster).await?;
    for (page, tag) in
        [("repos/team/shop", "v1.9999"), ("repos/team/shop?q=v1.77", "v1.7799"), ("?q=v1.777", "v1.7779")]
    {
        let page = &format!("/ui/{page}");
        let text = load(&cluster, page).await?.text().await?;
        assert!(text.contains(&format!("{REPO}:{tag}")), "{page}: {text}");
        let numbers = text.split(":v1.").skip(1).filter_map(|rest| rest.split(|one: char| !one.is_numeric()).next());
        let listed = numbers.collect::<BTreeSet<_>>().len();
        assert!(listed <= LISTED_TAGS, "{page} lists {listed} tags");
        let mut times = Vec::new();
        for _ in 0..LOADS {
            times.push(server_ms(&load(&cluster, page).await?)?);
        }
        times.sort_by(f64::total_cmp);
        let median = times[LOADS / 2];
        eprintln!("{page}: {median} ms of server time");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_are_small_enough_for_a_thin_link() -> Result<()> {
    if !browser::installed_or_skip("pages_are_small_enough_for_a_thin_link") {
        return Ok(());
    }
    let cluster = start(Options::patient(), "").await?;
    let browser = Browser::start(Screen { width: 1280, height: 800, is_dark: false, has_scripts: true }).await?;
    sign_in_admin(&browser, &cluster).await?;
    browser.devtools("Network.enable", &json!({})).await?;
    browser.devtools("Network.setCacheDisabled", &json!({ "cacheDisabled": true })).await?;
    let mut conditions = json!({ "offline": false });
    for (key, value) in THIN_LINK {
        conditions[key] = value.into();
    }
    browser.devtools("Network.emulateNetworkConditions", &conditions).await?;
    for (page, _) in PAGES {
        browser.open(&url(&cluster, 0, page)).await?;
        let (bytes, requests, ms): (u64, u64, f64) = serde_json::from_value(browser.run(LOADED, &[]).await?)?;
        let result = format!("{page}: {bytes} bytes in {requests} requests, readable after {ms:.0} ms");
        eprintln!("{result}");
        assert!(bytes <= PAGE_BYTES && (1..=PAGE_REQUESTS).contains(&requests), "{result}");
    }
    Ok(())
}
