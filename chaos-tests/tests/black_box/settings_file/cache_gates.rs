//! The commands and the pages of the console for a gate on a cache.

use super::ManagedCluster;
use crate::scanning::fixtures::push;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use serde_json::Value;

async fn page(managed: &ManagedCluster, address: &str) -> Result<String> {
    Ok(managed.cluster.registry(0).get(&format!("/ui/{address}")).await?.error_for_status()?.text().await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_withheld_image_is_listed_everywhere_until_its_printed_name_is_overridden() -> Result<()> {
    let (managed, origin) = tokio::try_join!(ManagedCluster::start(), ManagedCluster::start())?;
    push(&origin.cluster, "app:v1", &Image::seeded(1, &[100])).await?;
    managed.run(&format!("upstream set hub --url http://{}", origin.address())).await?;
    managed.run("gate set hub --caches all --min-age 3d").await?;
    assert_eq!(managed.run("gate withheld").await?.trim(), "no images are withheld");

    managed.save("images", "app:v1")?;
    assert!(managed.run("upstream import hub --from images --wait").await?.contains("portolan gate withheld"));
    assert!(managed.cluster.registry(0).manifest("hub/app", "v1").await.is_err());

    let listed = managed.run("gate withheld hub").await?;
    let name = listed.lines().next().ok_or("no output")?;
    let json: Value = serde_json::from_str(&managed.run("gate withheld --json").await?)?;
    assert_eq!(name.strip_prefix("hub/app@"), json["images"][0]["digest"].as_str(), "{listed}");
    assert!(listed.contains("minimum age of 3d"), "{listed}");
    for address in ["repos/hub", "repos/hub/app"] {
        let html = page(&managed, address).await?;
        assert!(html.contains(&format!("portolan gate override {name} --reason")), "{address}: {html}");
    }

    let by_tag = managed.output("gate override hub/app:v1 --reason fix").await?;
    assert!(by_tag.code == Some(2) && by_tag.stderr.contains("REPOSITORY@DIGEST"), "{}", by_tag.stderr);
    let tried = managed.run(&format!("gate override {name} --reason fix --dry-run")).await?;
    assert!(tried.contains("would pass the gate of hub"), "{tried}");
    assert!(managed.run("gate withheld").await?.contains(name));

    managed.run(&format!("gate override {}/{name} --reason fix", managed.address())).await?;
    managed.cluster.registry(0).manifest("hub/app", "v1").await?;
    assert!(!managed.run("gate withheld").await?.contains(name));
    assert!(!page(&managed, "repos/hub/app").await?.contains("Withheld images"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_keeps_the_mode_and_the_age_and_the_console_shows_both() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    managed.run("gate set hub --caches moves --min-age 3d").await?;

    for (option, change) in [("--caches all", "--caches: moves -> all"), ("--min-age 7d", "--min-age: 3d -> 7d")] {
        let output = managed.run(&format!("gate set hub --merge {option}")).await?;
        assert_eq!(Vec::from_iter(output.lines().filter(|line| line.contains(" -> "))), [change]);
    }

    let listed = managed.run("gate ls").await?;
    assert!(listed.contains("7d") && listed.contains(" all "), "{listed}");
    let html = page(&managed, "settings/hub").await?;
    assert!(html.contains("first pulls") && html.contains("at least 7d old"), "{html}");

    for (line, advice) in [
        ("gate set hub --replace --caches all", "--min-age"),
        ("gate set hub --caches tags --min-age 3d", "moves, all"),
        ("client-config docker --mirror docker.io=hub --no-fallback", "docker always falls back"),
    ] {
        let output = managed.output(line).await?;
        assert!(output.code == Some(2) && output.stderr.contains(advice), "{line}: {}", output.stderr);
    }
    Ok(())
}
