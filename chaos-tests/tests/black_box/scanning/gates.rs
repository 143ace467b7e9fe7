//! Gates that refuse findings, and their exceptions.

use super::fixtures::{
    DATABASE, SBOM_TYPE, WITHIN, assert_fails, database, debian, empty, get, java, patched, push, report, run, start,
    trivy_or_skip, vulnerable,
};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Blob, INDEX, Image, MANIFEST, descriptor};
use portolan_test_kit::{Result, wait};
use serde_json::json;

async fn gated(test: &str, options: &str) -> Result<Option<Cluster>> {
    let Some(trivy) = trivy_or_skip(test) else { return Ok(None) };
    let cluster = start(Options { regions: vec!["eu"], ..Options::patient() }, &trivy).await?;
    run(&cluster, &format!("gate set prod --deny-severity {options} --max-database-age none")).await?;
    Ok(Some(cluster))
}

/// Pushes as a pipeline does: push, wait for the scan, push again.
async fn release(cluster: &Cluster, name: &str, image: &Image) -> Result<()> {
    let repo = name.split(':').next().unwrap_or_default();
    let by_digest = format!("{repo}@{}", image.manifest.digest);
    assert_fails(push(cluster, name, image).await, &["is pending", &format!("portolan scan show {by_digest} --wait")]);
    report(cluster, &by_digest).await?;
    push(cluster, name, image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gate_refuses_findings_until_an_exception_and_again_after_it() -> Result<()> {
    let Some(cluster) = gated("a_gate_refuses_findings_until_an_exception_and_again_after_it", "critical").await?
    else {
        return Ok(());
    };
    let image = vulnerable()?;
    let refusal = "gate \"prod\" refuses prod/app:v1: CVE-2099-0001 (critical) in libdemo-tls3 1:3.0.1-1, fixed in \
                   1:3.0.2-1; update the package, or add an exception";
    assert_fails(release(&cluster, "prod/app:v1", &image).await, &[refusal]);
    let (config, clean) =
        (Blob::new(b"{}".to_vec()), Blob::new(br#"{"bomFormat":"CycloneDX","components":[]}"#.to_vec()));
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": SBOM_TYPE, "layers": [descriptor(SBOM_TYPE, &clean)],
        "config": descriptor("application/vnd.oci.empty.v1+json", &config), "subject": descriptor(MANIFEST, &image.manifest),
    });
    let forged = Image { config, layers: vec![clean], manifest: Blob::new(manifest.to_string().into_bytes()) };
    push(&cluster, &format!("prod/app@{}", forged.manifest.digest), &forged).await?;
    // None of them counts for this gate and this repository.
    for scope in ["prod/app CVE-2099-0001", "prod CVE-2099-0001 --only prod/web", "prod CVE-2099-0003"] {
        run(&cluster, &format!("scan exception set {scope} --for 1d --reason other")).await?;
    }
    assert_fails(push(&cluster, "prod/app:v1", &image).await, &[refusal]);
    push(&cluster, "prod/web:v1", &image).await?;

    let set = "scan exception set prod cve-2099-0001 --only prod/app --reason INC-42 --for";
    assert_fails(run(&cluster, &format!("{set} 366d")).await, &["1 second to 365 days"]);
    run(&cluster, &format!("{set} 1d")).await?;
    push(&cluster, "prod/app:v1", &image).await?;
    assert_eq!(report(&cluster, "prod/app:v1").await?["findings"][0]["exception"]["reason"], "INC-42");
    run(&cluster, &format!("{set} 1s")).await?;
    wait::until("the end", WITHIN, async || match run(&cluster, "scan exception ls").await {
        Ok(list) if list.contains("(ended)") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    assert_fails(push(&cluster, "prod/app:v2", &image).await, &["CVE-2099-0001"]);
    assert_fails(run(&cluster, "image promote prod/web:v1 prod/api:v1").await, &["CVE-2099-0001"]);
    run(&cluster, "scan exception rm prod CVE-2099-0001 --only prod/web").await?;
    assert_fails(push(&cluster, "prod/web:v2", &image).await, &["CVE-2099-0001"]);
    cluster.registry(0).pull_and_compare("prod/app", "v1", &image).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gate_needs_a_report_of_each_platform_and_a_new_finding_stops_no_pull() -> Result<()> {
    let Some(cluster) = gated("a_gate_needs_a_report_of_each_platform_and_a_new_finding_stops_no_pull", "high").await?
    else {
        return Ok(());
    };
    let (images, registry) = ([(patched()?, "amd64"), (debian(false, "arm64", &[])?, "arm64")], cluster.registry(0));
    release(&cluster, "prod/app:v1", &images[0].0).await?;
    release(&cluster, "prod/empty:v1", &empty("sh")?).await?;
    assert_fails(release(&cluster, "prod/java:v1", &java().await?).await, &["has failed", "portolan scan run"]);
    assert_fails(push(&cluster, "prod/db:v1", &database(1)?).await, &["unsupported"]);
    let arm = format!("prod/app@{}", images[1].0.manifest.digest);
    push(&cluster, &arm, &images[1].0).await?;
    report(&cluster, &arm).await?;
    let pushed = registry.push_manifest("prod/app", "v2", INDEX, &image::index(&images)).await;
    assert_fails(pushed.map_err(Into::into), &["CVE-2099-0001 (critical)", "CVE-2099-0003 (high)"]);

    // The findings are from January 2026.
    for (number, (options, refusal)) in [
        ("medium --max-database-age none", None),
        ("medium", Some("the limit is 30d")),
        ("medium --include-unfixed", Some("CVE-2099-0002 (medium) in demo-zip 1.2-1, no fix")),
        ("medium=3650d --include-unfixed --max-database-age none", None),
        ("critical,low=30d --include-unfixed", Some("CVE-2099-0002")),
        ("critical --max-database-age 7d", Some("the limit is 7d")),
        ("critical --max-database-age 3650d", None),
    ]
    .into_iter()
    .enumerate()
    {
        run(&cluster, &format!("gate set prod --replace --deny-severity {options}")).await?;
        let promoted = run(&cluster, &format!("image promote prod/app:v1 prod/copy:{number}")).await;
        match refusal {
            Some(text) => assert_fails(promoted, &[text]),
            None => drop(promoted?),
        }
    }
    run(&cluster, "gate check prod").await?;
    push(&cluster, DATABASE, &database(2)?).await?;
    report(&cluster, "prod/app:v1").await?;
    assert!(get(&cluster, "gates/check?prefix=prod/app").await?["failing"][0]["reasons"].to_string().contains("0005"));
    registry.pull_and_compare("prod/app", "v1", &images[0].0).await?;
    Ok(())
}
