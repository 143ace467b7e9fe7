//! Reports have the findings of `trivy image`, and say what Trivy has not checked.

use super::fixtures::{
    DATA, DATABASE, WITHIN, archive, artifact, assert_fails, findings, get, java_database, push, report, run, runs,
    scanning, trivy_or_skip, wait_for,
};
use crate::operator_cli::finish_upgrade;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Blob, INDEX, Image};
use portolan_test_kit::tool::Home;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

type LayerFile = (&'static str, &'static str);

const DPKG: LayerFile =
    ("var/lib/dpkg/status", "Package: demo-tls\nStatus: install ok installed\nVersion: 3.0.1-1\n\n");
const VENDOR: LayerFile =
    (DPKG.0, "Package: demo-tls\nStatus: install ok installed\nVersion: 3.0.1-1\nMaintainer: GitHub\n\n");
const APK: LayerFile = ("lib/apk/db/installed", "P:demo-tls\nV:3.0.1-r0\nA:x86_64\no:demo-tls\n\n");
const RPM: LayerFile = (
    "var/lib/rpmmanifest/container-manifest-2",
    "demo-tls\t3.0.1-1\t0\t0\tFedora Project\t(none)\t1\tx86_64\t0\tdemo-tls-3.0.1-1.src.rpm\n",
);
const NPM: LayerFile = ("app/node_modules/demo-tls/package.json", r#"{"name": "demo-tls", "version": "3.0.1"}"#);
const PIP: LayerFile = ("lib/demo_tls-3.0.1.dist-info/METADATA", "Name: demo-tls\nVersion: 3.0.1\n\n");
const DEBIAN: LayerFile = ("etc/debian_version", "12.5\n");
const FEDORA: LayerFile = ("etc/os-release", "ID=fedora\nVERSION_ID=42\n");
const BIONIC: LayerFile = ("etc/lsb-release", "DISTRIB_ID=Ubuntu\nDISTRIB_RELEASE=18.04\n");
const PRO: LayerFile =
    ("var/lib/ubuntu-advantage/status.json", r#"{"services": [{"name": "esm-infra", "status": "enabled"}]}"#);
const EDGE: [LayerFile; 3] = [
    ("etc/alpine-release", "3.23.0_alpha20250612\n"),
    ("etc/apk/repositories", "https://mirror.example.org/alpine/edge/main\n"),
    APK,
];

/// Each has a tag, one file for each layer, and whether Trivy finds anything.
const KINDS: [(&str, &[LayerFile], bool); 14] = [
    ("debian", &[DEBIAN, DPKG], true),
    ("vendor", &[DEBIAN, VENDOR], false),
    ("ubuntu", &[(BIONIC.0, "DISTRIB_ID=Ubuntu\nDISTRIB_RELEASE=24.04\n"), DPKG], true),
    ("ubuntu-ended", &[BIONIC, DPKG], false),
    ("ubuntu-pro", &[BIONIC, PRO, DPKG], true),
    ("alpine", &[("etc/alpine-release", "3.20.3\n"), APK], true),
    ("alpine-edge", &EDGE, true),
    ("wolfi", &[(FEDORA.0, "ID=wolfi\nVERSION_ID=20230201\n"), APK], true),
    ("fedora", &[FEDORA, RPM], false),
    ("no-release", &[DPKG], false),
    ("npm", &[NPM], true),
    ("python", &[PIP], true),
    ("repeated-layer", &[DEBIAN, NPM, NPM], true),
    ("deleted-package", &[NPM, ("app/.wh.node_modules", "")], false),
];

fn image_of(files: &[LayerFile]) -> Result<Image> {
    let layers = files.iter().map(|(name, text)| archive(&[(name, text.as_bytes())]));
    Ok(Image::of_layers(&layers.collect::<Result<Vec<_>>>()?, "amd64"))
}

async fn push_database(cluster: &Cluster, edition: usize) -> Result<()> {
    push(cluster, DATABASE, &artifact("db", std::fs::read(format!("{DATA}/systems-{edition}.tar.gz"))?)).await
}

async fn start(test: &str) -> Result<Option<Cluster>> {
    start_program(test, None).await
}

async fn start_program(test: &str, program: Option<PathBuf>) -> Result<Option<Cluster>> {
    let Some(trivy) = trivy_or_skip(test) else { return Ok(None) };
    let cluster =
        Cluster::start(scanning(Options { regions: vec!["eu"], program, ..Options::patient() }, &trivy)).await?;
    push_database(&cluster, 1).await?;
    run(&cluster, &format!("scan enable --database {DATABASE}")).await?;
    Ok(Some(cluster))
}

fn described(list: &Value, fields: [&str; 5]) -> BTreeSet<String> {
    let describe = |finding: &Value| fields.map(|field| finding[field].to_string()).join(" ").to_uppercase();
    list.as_array().into_iter().flatten().map(describe).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_equal_those_of_trivy_with_two_databases_and_one_reading() -> Result<()> {
    let Some(cluster) = start("reports_equal_those_of_trivy_with_two_databases_and_one_reading").await? else {
        return Ok(());
    };
    for (tag, files, _) in KINDS {
        push(&cluster, &format!("app:{tag}"), &image_of(files)?).await?;
    }
    for edition in [1, 2] {
        let (home, host) = (Home::new()?, &cluster.nodes()[0].registry);
        push_database(&cluster, edition).await?;
        std::fs::create_dir(home.path().join("db"))?;
        home.run("tar", &["-xzf", &format!("{DATA}/systems-{edition}.tar.gz"), "-C", "db"]).await?;
        for (tag, _, is_vulnerable) in KINDS {
            let line = format!(
                "image {host}/app:{tag} --image-src remote --insecure --cache-dir . --cache-backend memory --scanners vuln \
                 --format json --quiet --offline-scan --skip-db-update --skip-version-check --disable-telemetry"
            );
            let direct: Value = serde_json::from_str(&home.run("trivy", &Vec::from_iter(line.split(' '))).await?)?;
            let fields = ["VulnerabilityID", "PkgName", "InstalledVersion", "FixedVersion", "Severity"];
            let results = direct["Results"].as_array().into_iter().flatten();
            let expected: BTreeSet<String> =
                results.flat_map(|one| described(&one["Vulnerabilities"], fields)).collect();
            assert_eq!(expected.len(), if is_vulnerable { edition } else { 0 }, "{tag}: {direct}");
            let own = report(&cluster, &format!("app:{tag}")).await?;
            assert!(own["error"].is_null(), "{tag}: {own}");
            assert_eq!(
                described(&own["findings"], ["id", "package", "version", "fixed_version", "severity"]),
                expected,
                "{tag}"
            );
        }
    }
    assert_eq!(runs(&cluster, "sbom").await?, KINDS.len() as f64);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unchecked_system_is_clean_nowhere_and_needs_an_exception() -> Result<()> {
    let Some(cluster) = start("an_unchecked_system_is_clean_nowhere_and_needs_an_exception").await? else {
        return Ok(());
    };
    run(&cluster, "gate set prod --deny-severity critical --max-database-age 3650d").await?;
    let cases: [(&[LayerFile], &str, &str); 5] = [
        (&[FEDORA, RPM], "os:fedora", "unsupported"),
        (&[DPKG], "os:none", "unsupported"),
        (&[(DEBIAN.0, "forky/sid\n"), DPKG], "os:debian", "no-advisories"),
        (&[("etc/alpine-release", "3.20.3\n")], "os:alpine", "no-package-list"),
        (&[BIONIC, DPKG], "os:ubuntu", "ended"),
    ];
    for (files, id, cause) in cases {
        push(&cluster, id, &image_of(files)?).await?;
        let unchecked = report(&cluster, id).await?["platforms"][0]["unchecked"].take();
        assert_eq!([&unchecked["id"], &unchecked["cause"]], [id, cause]);
        let reason = unchecked["reason"].as_str().ok_or("no reason")?;
        let shown = run(&cluster, &format!("scan show {id}")).await?;
        assert!(shown.contains(reason) && !shown.contains("no known vulnerabilities"), "{shown}");
        assert!(get(&cluster, "events?on=scan.finished").await?.to_string().contains(reason));
        assert!(run(&cluster, &format!("scan find --cve {id}")).await?.contains("in 1 image"));
        let promote = format!("image promote {id} prod/{id} --json");
        if cause != "ended" {
            assert_fails(run(&cluster, &promote).await, &[reason, &format!("scan exception set prod {id}")]);
            run(&cluster, &format!("scan exception set prod {id} --for 1d --reason known")).await?;
        }
        assert_eq!(run(&cluster, &promote).await?.contains(reason), cause == "ended");
    }
    let found = get(&cluster, "scan/find?cve=CVE-2099-0001&prefix=os").await?;
    assert_fails(run(&cluster, "scan find --package demo-tls@<4").await, &["NAME@VERSION"]);
    assert_eq!([&found["not_scanned"], &found["unchecked"], &get(&cluster, "scan").await?["unchecked"]], [5, 5, 10]);

    let (mut windows, subject) = (image_of(&[NPM])?, image_of(&[DPKG])?.manifest);
    let mut manifest: Value = serde_json::from_slice(&windows.manifest.bytes)?;
    windows.config = Blob::new(String::from_utf8_lossy(&windows.config.bytes).replace("linux", "windows").into());
    manifest["config"]["digest"] = json!(windows.config.digest);
    manifest["config"]["size"] = json!(windows.config.bytes.len());
    // Such a push has another event.
    manifest["subject"] =
        json!({"mediaType": manifest["mediaType"], "digest": subject.digest, "size": subject.bytes.len()});
    windows.manifest = Blob::new(manifest.to_string().into());
    push(&cluster, "os:windows", &windows).await?;
    assert_eq!(report(&cluster, "os:windows").await?["platforms"][0]["unchecked"]["id"], "os:windows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_system_about_which_the_output_of_trivy_is_silent_is_unchecked() -> Result<()> {
    let Some(cluster) = start("a_system_about_which_the_output_of_trivy_is_silent_is_unchecked").await? else {
        return Ok(());
    };
    run(&cluster, "gate set prod --deny-severity critical --max-database-age 3650d").await?;
    let branch = ("etc/apk/repositories", "https://mirror.example.org/alpine/latest-stable/main\n");
    let cases: [(&str, &[LayerFile], Option<&str>); 4] = [
        (
            "os:alpine",
            &[("etc/alpine-release", "3.20.3\n"), branch, APK],
            Some("no advisories for alpine latest-stable"),
        ),
        ("os:ended", &[("etc/alpine-release", "3.8.5\n"), APK], Some("no advisories for alpine 3.8")),
        ("os:arch", &[("usr/lib/os-release", "NAME=\"Arch Linux\"\nID=arch\n")], Some("a system that Trivy knows")),
        ("os:scratch", &[("app/os-release", "ID=arch\n")], None),
    ];
    for (image, files, reason) in cases {
        push(&cluster, image, &image_of(files)?).await?;
        let unchecked = report(&cluster, image).await?["platforms"][0]["unchecked"].take();
        assert!(unchecked["reason"].to_string().contains(reason.unwrap_or("null")), "{image}: {unchecked}");
        assert_eq!(run(&cluster, &format!("image promote {image} prod/{image}")).await.is_err(), reason.is_some());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_id_of_a_vendor_counts_and_no_gate_blocks_other_artifacts() -> Result<()> {
    let Some(cluster) = start("the_id_of_a_vendor_counts_and_no_gate_blocks_other_artifacts").await? else {
        return Ok(());
    };
    let entries = [(image_of(&[DEBIAN, DPKG])?, "amd64"), (artifact("contents", b"a table".to_vec()), "amd64")];
    for (entry, _) in &entries {
        push(&cluster, &format!("app@{}", entry.manifest.digest), entry).await?;
    }
    cluster.admin_registry(0, WITHIN).push_manifest("app", "v1", INDEX, &image::index(&entries)).await?;
    assert_eq!(report(&cluster, "app:v1").await?["findings"][0]["aliases"], json!(["DSA-9999-1"]));
    for wanted in ["cve=dsa-9999-1", "cve=DSA-9999", "package=demo-tls@3.0.1", "package=demo_tls"] {
        assert_eq!(
            get(&cluster, &format!("scan/find?{wanted}")).await?["images"][0]["tags"],
            json!(["v1"]),
            "{wanted}"
        );
    }
    for prefix in ["prod", "tools"] {
        run(&cluster, &format!("gate set {prefix} --deny-severity critical --max-database-age 3650d")).await?;
    }
    assert_fails(run(&cluster, "image promote app:v1 prod:v1").await, &["CVE-2099-0001"]);
    run(&cluster, "scan exception set prod DSA-9999-1 --for 1d --reason known").await?;
    run(&cluster, "image promote app:v1 prod:v1").await?;
    push_database(&cluster, 2).await?;
    assert_fails(push(&cluster, "tools/trivy-db:3", &entries[1].0).await, &["unsupported"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_java_database_reads_only_images_with_archives_and_then_weekly() -> Result<()> {
    let Some(cluster) = start("a_new_java_database_reads_only_images_with_archives_and_then_weekly").await? else {
        return Ok(());
    };
    let home = Home::new()?;
    std::fs::write(home.path().join("Web.class"), "class")?;
    home.run("python3", &["-m", "zipfile", "-c", "web.jar", "Web.class"]).await?;
    home.run("python3", &[&format!("{DATA}/mkjavadb.py"), "java.tar.gz", "web.jar"]).await?;
    let layer = archive(&[("app/web.jar", &std::fs::read(home.path().join("web.jar"))?)])?;
    push(&cluster, "tools/java:1", &java_database()?).await?;
    run(&cluster, "scan enable --merge --java-database tools/java:1").await?;
    for (name, image) in
        [("app:java", Image::of_layers(&[layer], "amd64")), ("app:other", image_of(&[DEBIAN, VENDOR])?)]
    {
        push(&cluster, name, &image).await?;
        assert_eq!(findings(&report(&cluster, name).await?), "");
    }
    for next in [artifact("javadb", std::fs::read(home.path().join("java.tar.gz"))?), java_database()?] {
        push(&cluster, "tools/java:1", &next).await?;
        let status =
            wait_for(&cluster, "scan", |status| status["java_database"]["digest"] == json!(next.manifest.digest))
                .await?;
        assert!(status["warnings"].to_string().contains("the Java database is"), "{status}");
        assert_eq!(findings(&report(&cluster, "app:java").await?), "1");
    }
    let script = std::fs::read_to_string(format!("{DATA}/mkjavadb.py"))?.replace("indices", "other");
    home.run("python3", &["-c", &script, "other.tar.gz"]).await?;
    push(&cluster, "tools/java:1", &artifact("javadb", std::fs::read(home.path().join("other.tar.gz"))?)).await?;
    wait_for(&cluster, "scan", |status| status["warnings"].to_string().contains("lacks its tables")).await?;
    assert_eq!(runs(&cluster, "sbom").await?, 3.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_of_the_release_keeps_its_report_until_it_is_read_once_more() -> Result<()> {
    const NAME: &str = "an_image_of_the_release_keeps_its_report_until_it_is_read_once_more";
    let Some(released) = binary_or_skip("6d68b630") else { return Ok(()) };
    let Some(mut cluster) = start_program(NAME, Some(released)).await? else { return Ok(()) };
    push(&cluster, "app:edge", &image_of(&EDGE)?).await?;
    let earlier = report(&cluster, "app:edge").await?;
    assert_eq!(findings(&earlier), "");
    cluster.terminate(0).await?;
    cluster.replace_program(0, &binary());
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    finish_upgrade(&cluster).await?;
    wait_for(&cluster, "scan/report?image=app:edge", |report| {
        assert_eq!(report["state"], "scanned");
        let is_earlier = report["platforms"][0]["sbom"] == earlier["platforms"][0]["sbom"];
        assert!(findings(report) == "1" || is_earlier || report["in_progress"] == true, "{report}");
        findings(report) == "1"
    })
    .await?;
    assert_eq!(runs(&cluster, "sbom").await?, 1.0);
    Ok(())
}
