//! What a site fetches ahead, what that costs, and what a change of it removes.

use super::{APP, Fleet, WEB, has_error, is_stored, pull_pinned};
use portolan_chaos_tests::release_content::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::Result;
use portolan_test_kit::image::{Blob, INDEX, Image, MANIFEST, descriptor, index};
use portolan_test_kit::site::{FLEET, eventually};
use reqwest::Method;
use serde_json::{Value, json};

impl Fleet {
    /// Pushes an index with a signed image for each architecture.
    async fn push_index(&self, tag: &str, architectures: &[&str]) -> Result<(Blob, Vec<Image>)> {
        let mut platforms = Vec::new();
        for architecture in architectures {
            let image = Image::seeded(rand::random(), &[100_000]);
            let digest = &image.manifest.digest;
            self.admin.push(APP, &digest.to_string(), &image).await?;
            attach(&self.admin, APP, digest, &CosignKey::generate().bundle(digest, SIGNATURE)).await?;
            platforms.push((image, *architecture));
        }

        let index = index(&platforms);
        self.admin.push_manifest(APP, tag, INDEX, &index).await?;
        Ok((index, platforms.into_iter().map(|(image, _)| image).collect()))
    }

    /// The response to a site that selects the tags `v*`, without compression.
    async fn inventory_after(&self, cursor: &Value) -> Result<Value> {
        let request = json!({"prefix": FLEET, "tags": "v*", "partial": true, "after": cursor});
        Ok(self.admin.admin(Method::POST, "inventory", Some(&request)).await?.error_for_status()?.json().await?)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_fetches_ahead_only_its_platforms_and_the_others_at_their_pull() -> Result<()> {
    let fleet = Fleet::start(&["--platforms", "linux/arm64"]).await?;
    let (index, images) = fleet.push_index("v1", &["arm64", "amd64", "s390x"]).await?;
    let single = fleet.deliver("single").await?;
    fleet.wait_current().await?;
    fleet.at_hub("site ls --image fleet/app:v1").await?;
    assert!(fleet.fetched().await? < 150_000.0);

    pull_pinned(&fleet.site, &images[1]).await?;
    fleet.site.set_offline(true);
    assert_eq!(fleet.site.client.manifest(APP, "v1").await?.digest, index.digest.to_string());
    pull_pinned(&fleet.site, &images[0]).await?;
    pull_pinned(&fleet.site, &single).await?;
    assert!(!is_stored(&fleet.site, &images[2]).await?);

    let path = format!("/v2/{APP}/referrers/{}", images[0].manifest.digest);
    let referrers: Value = fleet.site.client.get(&path).await?.json().await?;
    assert_eq!(referrers["manifests"].as_array().map(Vec::len), Some(1));

    fleet.site.set_offline(false);
    fleet.site.wait_report(|report| report["current"] == true).await?;
    let warnings = fleet.warnings_at_site("upstream set fleet --merge --platforms linux/arm46").await?;
    assert!(warnings.contains("linux/arm46 is no common platform"), "{warnings}");

    fleet.at_site("upstream set fleet --merge --platforms all").await?;
    eventually("the last platform", async || {
        if is_stored(&fleet.site, &images[2]).await? { Ok(()) } else { Err("it is missing".into()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_without_a_selected_platform_is_reported_until_the_settings_file_selects_one() -> Result<()> {
    let fleet = Fleet::start(&["--platforms", "linux/arm64"]).await?;
    let (inner, images) = fleet.push_index("v1", &["amd64"]).await?;
    let outer = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(INDEX, &inner)]});
    fleet.admin.push_manifest(APP, "v1-nested", INDEX, &Blob::new(outer.to_string().into())).await?;

    fleet.wait_listed("", |site| site["state"] == "current" && site["without_platform"] == 2).await?;
    for tag in ["v1", "v1-nested"] {
        assert!(fleet.at_hub(&format!("site ls --image {APP}:{tag}")).await.is_err(), "{tag}");
    }
    assert!(fleet.at_site("upstream ls").await?.contains("without an image for these platforms: fleet/app:v1"));

    let exported = fleet.at_site("settings export").await?;
    assert!(exported.contains(r#"platforms = ["linux/arm64"]"#), "{exported}");
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, exported.replace(r#""linux/arm64""#, r#""linux/arm64", "linux/x86_64""#))?;
    fleet.at_site(&format!("settings apply {} --yes", file.path().display())).await?;

    fleet.wait_listed("?image=fleet/app:v1", |site| site["has_image"] == true).await?;
    fleet.site.set_offline(true);
    pull_pinned(&fleet.site, &images[0]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_in_a_repository_of_its_own_and_a_foreign_layer_are_served_offline() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let mut image = Image::seeded(1, &[1_000]);
    let mut manifest: Value = serde_json::from_slice(&image.manifest.bytes)?;
    manifest["layers"][0]["mediaType"] = json!("application/vnd.oci.image.layer.nondistributable.v1.tar+gzip");
    manifest["layers"][0]["urls"] = json!(["https://layers.invalid/base"]);
    image.manifest = Blob::new(manifest.to_string().into());
    fleet.admin.push(APP, "v1", &image).await?;

    let tag = format!("sha256-{}.sig", image.manifest.digest.hex());
    let signature = fleet.push("fleet/signatures", &tag, 100).await?;
    fleet.wait_current().await?;

    fleet.site.set_offline(true);
    fleet.site.client.pull_and_compare(APP, "v1", &image).await?;
    Ok(fleet.site.client.pull_and_compare("fleet/signatures", &tag, &signature).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_typo_in_only_is_named_and_deletes_nothing_and_an_exclusion_is_obeyed() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.push(WEB, "v1", 100).await?;
    let image = fleet.deliver("v1").await?;
    fleet.wait_current().await?;

    fleet.at_site("upstream set fleet --merge --only fleet/web").await?;
    fleet.site.wait_report(|report| has_error(report, "--only")).await?;
    fleet.at_site("upstream set fleet --merge --only *").await?;

    let warnings = fleet.warnings_at_site("upstream set fleet --merge --only ap,web").await?;
    assert!(warnings.contains("no longer selects 1 stored tag") && warnings.contains("fleet/app:v1"), "{warnings}");
    fleet.site.wait_report(|report| report["unmatched"] == json!(["--only ap"])).await?;
    fleet.at_site("gc run --wait").await?;
    fleet.site.client.pull_and_compare(APP, "v1", &image).await?;

    fleet.at_site("upstream set fleet --merge --only *,!models/*").await?;
    fleet.push("fleet/models/large", "v1", 100).await?;
    fleet.deliver("v2").await?;
    fleet.wait_current().await?;
    assert!(fleet.tags("fleet/models/large").await?.is_empty());
    assert!(fleet.at_hub("site ls fleet").await.is_ok() && fleet.at_hub("site ls flete").await.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_counts_from_the_end_of_a_selection() -> Result<()> {
    let fleet = Fleet::start(&["--tags", "v*", "--keep", "20s"]).await?;
    let old = fleet.deliver("v1").await?;

    // An image without a tag shows when `v1` is older than `--keep`.
    let replaced = fleet.deliver("v2").await?;
    fleet.deliver("v2").await?;
    let wait_evicted = async |image: &Image| {
        eventually("the eviction", async || {
            fleet.at_site("gc run --wait").await?;
            if is_stored(&fleet.site, image).await? { Err("it is stored".into()) } else { Ok(()) }
        })
        .await
    };
    wait_evicted(&replaced).await?;

    let changed = std::time::Instant::now();
    fleet.at_site("upstream set fleet --merge --tags v2").await?;
    wait_evicted(&old).await?;
    assert!(changed.elapsed().as_secs() >= 19, "evicted after {:?}", changed.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_inventory_of_a_large_repository_has_only_the_selected_tag_that_has_moved() -> Result<()> {
    let fleet = Fleet::start(&["--only", "none"]).await?;
    let image = fleet.push(APP, "v0", 100).await?;
    for number in 1..200 {
        fleet.admin.push_manifest(APP, &format!("v{number}"), MANIFEST, &image.manifest).await?;
    }
    let all = fleet.inventory_after(&Value::Null).await?;
    assert!(all.to_string().len() > 20_000);

    fleet.push(APP, "ci-1", 100).await?;
    let unselected = fleet.inventory_after(&all["cursor"]).await?;
    assert_eq!(unselected["repositories"], json!([]));

    fleet.push(APP, "v7", 100).await?;
    let moved = fleet.inventory_after(&unselected["cursor"]).await?;
    assert_eq!(moved["repositories"][0]["tags"][0]["tag"], "v7");
    assert!(moved.to_string().len() < 2_000, "{moved}");
    Ok(())
}
