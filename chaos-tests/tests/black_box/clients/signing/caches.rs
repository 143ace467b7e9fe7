//! Gates and quarantines with another registry.

use super::oracle::SIGN_LEGACY;
use crate::clients::cosign::{SIGN, cosign, home_with_keys};
use crate::clients::upstreams::origin::{assert_fails, run, status, with_upstream, words};
use crate::signed::request;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use reqwest::Method;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gate_applies_to_imports_and_promotions_but_not_to_pulls() -> Result<()> {
    let Some((mut cluster, origin, _proxy)) = with_upstream("", &["cosign"]).await? else { return Ok(()) };
    let (home, images) = (home_with_keys().await?, [1, 2, 3, 4].map(|seed| Image::seeded(seed, &[1_000])));
    for (tag, image) in ["bundle", "legacy", "unsigned", "bad"].into_iter().zip(&images) {
        origin.client.push("app", tag, image).await?;
    }
    cosign(&home, &[&["sign"], &SIGN[..]].concat(), &format!("{}/app:bundle", origin.address)).await?;
    cosign(&home, &words(&format!("{SIGN_LEGACY} --key=cosign.key")), &format!("{}/app:legacy", origin.address))
        .await?;
    run(&cluster, &format!("upstream set mirror --url http://{}", origin.address)).await?;
    for prefix in ["hub", "mirror", "prod"] {
        run(&cluster, &format!("signer set {prefix} release --key {}", home.path().join("cosign.pub").display()))
            .await?;
        run(&cluster, &format!("gate set {prefix} --signed-by release --caches none")).await?;
    }

    for tag in ["bundle", "legacy"] {
        run(&cluster, &format!("image verify hub/app:{tag}")).await?;
    }
    cluster.registry(1).pull_and_compare("hub/app", "unsigned", &images[2]).await?;
    assert_fails(run(&cluster, "image promote hub/app:unsigned prod/app:v0").await, "has no signature");
    run(&cluster, "image promote hub/app:bundle prod/app:v1 hub/app:legacy prod/app:v2").await?;
    cluster.registry(2).pull_and_compare("prod/app", "v2", &images[1]).await?;
    run(&cluster, &format!("image quarantine hub/app@{} --reason malware --yes", images[3].manifest.digest)).await?;
    assert_eq!(status(&cluster, "hub/app/manifests/bad").await?, 403);

    let list = home.path().join("images.txt");
    std::fs::write(&list, "app")?;
    assert_fails(run(&cluster, &format!("upstream import mirror --wait --from {}", list.display())).await, "status: 1");
    let report = request(&cluster, 0, Method::GET, "upstreams")?.send().await?.text().await?;
    assert!(report.contains("refuses mirror/app:unsigned"), "{report}");
    let tags = run(&cluster, "tag ls mirror").await?;
    assert_eq!(["bundle", "legacy", "unsigned"].map(|tag| tags.contains(&format!("app:{tag}"))), [true, true, false]);
    cosign(&home, &[&["sign"], &SIGN[..]].concat(), &format!("{}/app:unsigned", origin.address)).await?;
    run(&cluster, "image promote hub/app:unsigned prod/app:v0").await?;

    let migrate = |prefix| format!("upstream set {prefix} --url http://{} --migrate", origin.address);
    assert_fails(run(&cluster, &migrate("prod/old")).await, "with --rehearse");
    run(&cluster, "gate set prod --signed-by release --rehearse --yes").await?;
    run(&cluster, &migrate("prod/old")).await?;
    assert_fails(run(&cluster, "gate set prod --enforce").await, "during the migration");
    cluster.stop().await?;
    Ok(())
}
