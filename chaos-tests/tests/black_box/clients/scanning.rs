//! Scans as real clients see them, and the commands of `docs/scanning.md`.

use super::shared::at;
use super::upstreams::origin::DockerRegistry;
use crate::pages::markdown::{Snippet, blocks, commands, read};
use crate::pages::output::wait_until_shown;
use crate::scanning::fixtures::{
    DATA, DATABASE, SBOM_TYPE, WITHIN, database, debian, findings, java_database, patched, report, run, sboms,
    scanning, start, trivy_or_skip, vulnerable, wait_for,
};
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, INDEX};
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout};
use serde_json::Value;
use std::collections::BTreeSet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PAGE: &str = "docs/scanning.md";

/// Each finding with these fields, in upper case.
fn described<'a>(findings: impl Iterator<Item = &'a Value>, fields: [&str; 6]) -> BTreeSet<String> {
    findings.map(|finding| fields.map(|field| finding[field].to_string()).join(" ").to_uppercase()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_findings_equal_those_of_trivy_which_also_finds_the_sbom() -> Result<()> {
    const NAME: &str = "the_findings_equal_those_of_trivy_which_also_finds_the_sbom";
    let Some(trivy) = trivy_or_skip(NAME).filter(|_| tool::installed_or_skip("oras", NAME)) else { return Ok(()) };
    let (cluster, home) = (Cluster::start(scanning(Options::patient(), &trivy)).await?, Home::new()?);
    let (name, database) = (at(&cluster, 0, "team/app"), at(&cluster, 0, DATABASE));
    std::fs::copy(format!("{DATA}/db-2.tar.gz"), home.path().join("db.tar.gz"))?;
    let layer = "db.tar.gz:application/vnd.aquasec.trivy.db.layer.v1.tar+gzip";
    home.run(
        "oras",
        &["push", "--plain-http", &database, "--artifact-type", "application/vnd.aquasec.trivy.config.v1+json", layer],
    )
    .await?;
    run(&cluster, &format!("scan enable --database {DATABASE}")).await?;
    layout::write_image(&home.path().join("image"), &vulnerable()?, "v1")?;
    for (tag, option) in [("oci", "--format=oci"), ("docker", "--format=v2s2"), ("zstd", "--dest-compress-format=zstd")]
    {
        let image = format!("{}:{tag}", if tag == "zstd" { at(&cluster, 0, "team/zstd") } else { name.clone() });
        home.run(
            "skopeo",
            &[
                "--insecure-policy",
                "copy",
                "--dest-tls-verify=false",
                option,
                "oci:image:v1",
                &format!("docker://{image}"),
            ],
        )
        .await?;
        let own = report(&cluster, image.split_once('/').map_or("", |(_, name)| name)).await?;
        let own = own["findings"].as_array().into_iter().flatten();
        let own = described(own, ["id", "package", "version", "fixed_version", "severity", "title"]);
        assert_eq!(own.len(), 4, "{tag}");
        let discovered = home.run("oras", &["discover", "--plain-http", "--format", "json", &image]).await?;
        assert!(discovered.contains(SBOM_TYPE), "{discovered}");
        let common = [
            "--db-repository",
            &database,
            "--insecure",
            "--format=json",
            "--scanners=vuln",
            "--image-src=remote",
            "--offline-scan",
            "--skip-version-check",
            "--disable-telemetry",
            "--cache-backend=memory",
        ];
        for source in [&[][..], &["--sbom-sources=oci"]] {
            let direct: Value =
                serde_json::from_str(&home.run("trivy", &[&["image", &image], &common[..], source].concat()).await?)?;
            assert_eq!(direct["ArtifactType"] == "cyclonedx", !source.is_empty(), "{tag}: {direct}");
            let found =
                direct["Results"].as_array().into_iter().flatten().filter_map(|one| one["Vulnerabilities"].as_array());
            let fields = ["VulnerabilityID", "PkgName", "InstalledVersion", "FixedVersion", "Severity", "Title"];
            assert_eq!(described(found.flatten(), fields), own, "{tag} {source:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_platform_that_a_cache_has_fetched_is_scanned() -> Result<()> {
    const NAME: &str = "the_platform_that_a_cache_has_fetched_is_scanned";
    let Some(trivy) = trivy_or_skip(NAME).filter(|_| tool::installed_or_skip("docker-registry", NAME)) else {
        return Ok(());
    };
    let (cluster, origin) = (start(Options::patient(), &trivy).await?, DockerRegistry::start("").await?);
    let (images, upstream) =
        ([(patched()?, "amd64"), (debian(false, "arm64", &[])?, "arm64")], Registry::new(&origin.address, WITHIN));
    for (image, _) in &images {
        upstream.push("library/app", &image.manifest.digest.to_string(), image).await?;
    }
    upstream.push_manifest("library/app", "v1", INDEX, &image::index(&images)).await?;
    run(&cluster, &format!("upstream set hub --url http://{}", origin.address)).await?;
    for reference in ["v1".to_owned(), images[0].0.manifest.digest.to_string()] {
        cluster.registry(0).manifest("hub/library/app", &reference).await?;
    }
    assert_eq!(findings(&report(&cluster, "hub/library/app:v1").await?), "2");
    assert_eq!(sboms(&cluster, "hub/library/app", &images[0].0).await?.len(), 1);
    // A promotion fetches the other platform, which the gate must not overlook.
    run(&cluster, "gate set prod --deny-severity critical --max-database-age 3650d").await?;
    assert!(run(&cluster, "image promote hub/library/app:v1 prod/app:v1").await.is_err());
    assert_eq!(findings(&report(&cluster, "hub/library/app:v1").await?), "1,2,3");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_leads_from_a_mirrored_database_to_a_gate_and_a_webhook() -> Result<()> {
    const NAME: &str = "the_page_leads_from_a_mirrored_database_to_a_gate_and_a_webhook";
    let has_programs = ["docker-registry", "oras"].iter().all(|program| tool::installed_or_skip(program, NAME));
    let Some(trivy) = trivy_or_skip(NAME).filter(|_| has_programs) else { return Ok(()) };
    let (cluster, origin) =
        (Cluster::start(scanning(Options::patient(), &trivy)).await?, DockerRegistry::start("").await?);
    let (upstream, home, node) = (Registry::new(&origin.address, WITHIN), Home::new()?, &cluster.nodes()[0]);
    for (repo, tag, artifact) in [("trivy-db", "2", database(1)?), ("trivy-java-db", "1", java_database()?)] {
        upstream.push(&format!("aquasec/{repo}"), tag, &artifact).await?;
    }
    cluster.registry(0).push("team/app", "v1", &vulnerable()?).await?;
    let receiver = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let hook =
        format!("webhook set team chat --format chat --on scan.finished --url http://{}", receiver.local_addr()?);
    run(&cluster, &hook).await?;
    let setup = format!(
        "export PORTOLAN_SERVER={} PORTOLAN_ADMIN_TOKEN_FILE={}/admin.token\nportolan() {{ {} \"$@\"; }}",
        node.registry,
        node.data.display(),
        binary().display()
    );
    let local = |name: &str| name.replace("127.0.0.1", "localhost");
    let changes = [
        ("https://docker.io", format!("http://{}", origin.address)),
        ("docker.io", local(&origin.address)),
        ("registry.example.org", local(&node.registry)),
        ("--every 6h", "--every 1m".to_owned()),
    ];
    for block in blocks(PAGE, &read(PAGE)?).into_iter().filter(Snippet::has_commands) {
        let steps = if block.language == "sh" { vec![block] } else { commands(&block) };
        for step in steps {
            let script = changes.iter().fold(step.text.clone(), |text, (from, to)| text.replace(from, to));
            let script = format!("{setup}\n{script}");
            let result = wait_until_shown(&step.shown, async || home.run("bash", &["-ec", &script]).await).await;
            result.map_err(|error| format!("{}: {error}", step.place))?;
        }
    }
    let (mut connection, mut request) = (tokio::time::timeout(WITHIN, receiver.accept()).await??.0, String::new());
    while !request.ends_with('}') {
        request.push(tokio::time::timeout(WITHIN, connection.read_u8()).await??.into());
    }
    connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    assert!(request.contains("has finished: `1 critical, 1 high, 1 medium`"), "{request}");

    // The repeated import fetches the next database.
    upstream.push("aquasec/trivy-db", "2", &database(2)?).await?;
    wait_for(&cluster, "scan/report?image=team/app:v1", |report| findings(report) == "1,2,3,5").await.map(drop)
}
