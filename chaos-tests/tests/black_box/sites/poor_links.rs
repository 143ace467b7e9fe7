//! A site pays for each byte once, also behind proxies that fail or take their time.

use super::filter::{FilterAction, WebFilter};
use super::{APP, Fleet};
use crate::deltas::version;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use portolan_test_kit::site::eventually;
use portolan_test_kit::wan::proxy::Faults;
use std::time::Duration;

impl Fleet {
    /// Breaks a download once the site has this many bytes in total, and lets its next request fail too.
    async fn interrupt_at(&self, bytes: f64, filter: &WebFilter, action: FilterAction) -> Result<()> {
        self.wait_fetched(bytes).await?;
        filter.set("/blobs/", action);
        self.site.set_offline(true);
        self.site.wait_report(|report| report["error"].is_string()).await?;

        self.site.set_offline(false);
        eventually("a request for a blob", async || Ok((filter.matches() > 0).then_some(()).ok_or("none")?)).await?;
        filter.clear();
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_page_of_a_proxy_discards_no_received_byte() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let filter = WebFilter::insert(&fleet).await?;
    fleet.site.link.set(Faults { rate: 4_000_000, ..Faults::default() });

    for status in [403, 404] {
        let repo = format!("fleet/app{status}");
        let before = fleet.fetched().await?;
        fleet.push(&repo, "v1", 4_000_000).await?;
        fleet.interrupt_at(before + 1.5e6, &filter, FilterAction::Page(status)).await?;
        fleet.site.wait_equal(&fleet.admin, &repo).await?;

        let fetched = fleet.fetched().await? - before;
        assert!(fetched < 5e6, "{fetched} bytes after {status}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_ahead_waits_for_a_proxy_that_scans_the_layer() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let filter = WebFilter::insert(&fleet).await?;
    let image = Image::seeded(1, &[100_000]);
    filter.set(&image.layers[0].digest.to_string(), FilterAction::Delay(Duration::from_secs(25)));

    // The site has connections that do not pass the filter.
    fleet.site.set_offline(true);
    fleet.site.wait_report(|report| report["error"].is_string()).await?;
    fleet.admin.push(APP, "v1", &image).await?;
    fleet.site.set_offline(false);

    fleet.site.wait_equal(&fleet.admin, APP).await?;
    assert_eq!(filter.matches(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delta_that_makes_progress_survives_repeated_failures() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let filter = WebFilter::insert(&fleet).await?;
    fleet.cost_of("v1", &version(1, 40)).await?;
    fleet.site.link.set(Faults { rate: 400_000, ..Faults::default() });

    let image = version(2, 40);
    let size = image.layers[0].bytes.len() as f64;
    let before = fleet.fetched().await?;
    fleet.admin.push(APP, "v2", &image).await?;
    for part in [0.05, 0.15] {
        fleet.interrupt_at(before + part * size, &filter, FilterAction::Close).await?;
    }

    fleet.site.link.set(Faults::default());
    fleet.site.wait_equal(&fleet.admin, APP).await?;
    let cost = (fleet.fetched().await? - before) / size;
    assert!(cost < 0.6, "{cost}");
    Ok(())
}
