//! Reports and the search, with the real Trivy.

use super::fixtures::{
    DATA, DATABASE, WITHIN, artifact, assert_fails, database, debian, empty, findings, get, java, java_database,
    patched, push, report, run, runs, sboms, start, total, trivy_or_skip, vulnerable, wait_for, wait_status,
};
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::image::{self, INDEX};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool, wait};
use reqwest::Method;
use serde_json::{Value, json};

const LAYER_BYTES: &str = "portolan_scan_layer_bytes_total";

fn one_node() -> Options {
    Options { regions: vec!["eu"], ..Options::patient() }
}

/// `REPO:TAGS` of each result.
fn names(found: &Value) -> Vec<String> {
    let name = |image: &Value| format!("{}:{}", image["repo"], image["tags"]).replace(['"', '[', ']'], "");
    let mut names: Vec<String> = found["images"].as_array().into_iter().flatten().map(name).collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_is_read_once_and_a_new_database_reads_no_layer() -> Result<()> {
    let Some(trivy) = trivy_or_skip("an_image_is_read_once_and_a_new_database_reads_no_layer") else { return Ok(()) };
    let (cluster, image) = (start(Options::patient(), &trivy).await?, vulnerable()?);
    let repos = ["a/app", "b/app", "c/app", "d/app", "e/app"];
    for (number, repo) in repos.into_iter().enumerate() {
        cluster.registry(number % 3).push(repo, "v1", &image).await?;
    }
    for repo in repos {
        assert_eq!(findings(&report(&cluster, &format!("{repo}:v1")).await?), "1,2,3");
        assert_eq!(sboms(&cluster, repo, &image).await?.len(), 1, "{repo}");
    }
    let size: usize = image.layers.iter().map(|layer| layer.bytes.len()).sum();
    assert_eq!([runs(&cluster, "sbom").await?, total(&cluster, LAYER_BYTES, "").await?], [1.0, size as f64]);
    assert_eq!(get(&cluster, "scan/find?cve=CVE-2099-0005").await?["images"], json!([]));

    cluster.registry(2).manifest("b/app", "v1").await?;
    run(&cluster, "image hold b/app:v1 --as prod-eu").await?;
    let newer = database(2)?;
    push(&cluster, DATABASE, &newer).await?;
    report(&cluster, "a/app:v1").await?;
    let shown = cluster.portolan(1, &["scan", "show", "a/app:v1", "--wait"]).await?;
    assert_eq!((findings(&shown), &shown["database"]["digest"]), ("1,2,3,5".to_owned(), &json!(newer.manifest.digest)));
    let first = json!({
        "id": "CVE-2099-0001", "severity": "critical", "title": "Test: matched by source package and epoch",
        "package": "libdemo-tls3", "version": "1:3.0.1-1", "fixed_version": "1:3.0.2-1", "platform": "linux/amd64",
        "exception": null,
    });
    assert_eq!(shown["findings"][0], first);
    assert_eq!([runs(&cluster, "sbom").await?, total(&cluster, LAYER_BYTES, "").await?], [1.0, size as f64]);

    let is_pulled = |found: &Value| found["images"][0]["pulled"][0]["region"] == cluster.nodes()[2].region;
    wait_for(&cluster, "scan/find?cve=cve-2099-0005&prefix=b", is_pulled).await?;
    let found = cluster.portolan(0, &["scan", "find", "--cve", "CVE-2099-0005"]).await?;
    assert_eq!(names(&found), repos.map(|repo| format!("{repo}:v1")));
    let [first, second] = [&found["images"][0], &found["images"][1]];
    assert_eq!(json!([first["pulled"], second["holds"], found["not_scanned"]]), json!([[], ["prod-eu"], 0]));
    assert_eq!(second["packages"], json!([{"name": "demo-shell", "version": "5.2-2"}]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_packages_and_a_failure_never_look_like_no_vulnerabilities() -> Result<()> {
    let Some(trivy) = trivy_or_skip("no_packages_and_a_failure_never_look_like_no_vulnerabilities") else {
        return Ok(());
    };
    let cluster = start(one_node(), &trivy).await?;
    for (name, image) in [("team/empty:v1", empty("sh")?), ("team/java:v1", java().await?), ("team/app:v1", patched()?)]
    {
        push(&cluster, name, &image).await?;
    }
    assert_eq!(report(&cluster, "team/empty:v1").await?["state"], "no-packages");
    let text = run(&cluster, "scan show team/empty:v1").await?;
    assert!(text.contains("no packages") && !text.contains("no known vulnerabilities"), "{text}");
    let failed = report(&cluster, "team/java:v1").await?;
    assert!(failed["state"] == "failed" && failed["error"].to_string().contains("--java-database"), "{failed}");
    assert_fails(run(&cluster, "scan show team/java:v1 --wait").await, &["exit status: 1"]);
    assert_eq!(report(&cluster, DATABASE).await?["state"], "unsupported");
    assert_fails(run(&cluster, &format!("scan run {DATABASE}")).await, &["no container image"]);
    report(&cluster, "team/app:v1").await?;
    assert_eq!(get(&cluster, "scan").await?["images"], json!({"failed": 1, "no-packages": 1, "scanned": 1}));
    let incomplete = run(&cluster, "scan find --cve CVE-2099-0006").await;
    assert_fails(incomplete, &["exit status: 1", "in 0 images", "not scanned with the current database: 1 image"]);

    let enable = format!("scan enable --database {DATABASE} --exclude old --java-database tools/java:1");
    assert_fails(run(&cluster, &enable).await, &["tools/java:1 does not exist"]);
    assert_fails(run(&cluster, "scan enable --database team/app:v1").await, &["no layer of the type"]);
    push(&cluster, "tools/java:1", &java_database()?).await?;
    run(&cluster, &enable).await?;
    push(&cluster, "old/app:v1", &vulnerable()?).await?;
    assert_eq!(findings(&report(&cluster, "team/java:v1").await?), "6");
    assert!(report(&cluster, "old/app:v1").await?["error"].to_string().contains("excluded"));
    for (package, expected) in [
        ("demo-log", &["team/java:v1"][..]),
        ("org.example:demo-*@2.0", &["team/java:v1"]),
        ("DEMO-TLS@3.0.2*", &["team/app:v1"]),
        ("demo-tls@3.0.1*", &[]),
        ("@demo/left", &["team/app:v1"]),
        ("@demo/left@2.*", &["team/app:v1"]),
        ("demo", &[]),
        ("*", &["team/app:v1", "team/java:v1"]),
    ] {
        let found = cluster.portolan(0, &["scan", "find", "--package", package, "team"]).await?;
        assert_eq!(names(&found), expected, "{package}");
        assert_eq!([&found["not_scanned"], &found["unchecked"], &found["out_of_scope"]], [1, 1, 0]);
    }

    // The excluded image has this vulnerability, but nothing has looked for it there.
    let excluded = run(&cluster, "scan find --cve CVE-2099-0001").await;
    assert_fails(excluded, &["exit status: 1", "in 0 images", "excluded or unused: 1 image"]);
    let found = get(&cluster, "scan/find?package=*").await?;
    assert_eq!([&found["not_scanned"], &found["unchecked"], &found["out_of_scope"]], [1, 1, 1]);

    run(&cluster, "scan disable").await?;
    assert_eq!(findings(&cluster.portolan(0, &["scan", "show", "team/app:v1", "--wait"]).await?), "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_run_replaces_the_sbom_despite_a_hold_and_a_full_quota() -> Result<()> {
    let Some(trivy) = trivy_or_skip("another_run_replaces_the_sbom_despite_a_hold_and_a_full_quota") else {
        return Ok(());
    };
    let (cluster, images) =
        (start(one_node(), &trivy).await?, [(patched()?, "amd64"), (debian(false, "arm64", &[])?, "arm64")]);
    for (image, _) in &images {
        push(&cluster, &format!("team/app@{}", image.manifest.digest), image).await?;
    }
    cluster.registry(0).push_manifest("team/app", "v1", INDEX, &image::index(&images)).await?;
    push(&cluster, "team/copy:v1", &images[0].0).await?;
    assert_eq!(findings(&report(&cluster, "team/app:v1").await?), "1,2,3");
    assert_eq!(findings(&report(&cluster, "team/app:v1&platform=linux/amd64").await?), "2");
    assert_fails(run(&cluster, "scan show team/app:v1 --platform linux/s390x").await, &["linux/amd64, linux/arm64"]);
    assert_fails(run(&cluster, "scan show team/app:v1 --sbom").await, &["--platform"]);
    assert_eq!(names(&get(&cluster, "scan/find?cve=CVE-2099-0001").await?), ["team/app:v1"]);
    let sbom = async || run(&cluster, "scan show team/app:v1 --sbom --platform linux/amd64").await;
    let before = sbom().await?;
    assert_eq!(serde_json::from_str::<Value>(&before)?["bomFormat"], "CycloneDX");

    run(&cluster, "image hold team/app:v1 --as prod").await?;
    cluster.set_lifecycle(0, "team", &json!({"quota_bytes": 1})).await?;
    run(&cluster, "scan run team/app:v1").await?;
    let current = report(&cluster, "team/app:v1").await?["platforms"][0]["sbom"].take();
    report(&cluster, "team/copy:v1").await?;
    assert_ne!(sbom().await?, before);
    for repo in ["team/app", "team/copy"] {
        assert_eq!(sboms(&cluster, repo, &images[0].0).await?, std::slice::from_ref(&current));
    }
    assert_eq!(runs(&cluster, "sbom").await?, 4.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_keep_their_database_and_their_reports_if_the_next_one_is_broken() -> Result<()> {
    let Some(trivy) = trivy_or_skip("nodes_keep_their_database_and_their_reports_if_the_next_one_is_broken") else {
        return Ok(());
    };
    let (mut cluster, first) = (start(one_node(), &trivy).await?, json!(database(1)?.manifest.digest));
    push(&cluster, "team/app:v1", &vulnerable()?).await?;
    report(&cluster, "team/app:v1").await?;
    assert_fails(run(&cluster, "scan status").await, &["exit status: 1"]);
    wait::until("the metrics of an old database", WITHIN, async || {
        let metrics = cluster.metrics(0).await.map_err(|error| error.to_string())?;
        let (age, problems) =
            (metrics.sum("portolan_scan_database_age_seconds"), metrics.sum("portolan_scan_problems"));
        if age > 3.0 * 86_400.0 && problems == 1.0 { Ok(()) } else { Err(format!("{age} s, {problems} problems")) }
    })
    .await?;

    push(&cluster, DATABASE, &artifact("db", b"no archive".to_vec())).await?;
    let status = wait_status(&cluster, |status| status["warnings"].to_string().contains("cannot unpack")).await?;
    assert_eq!(status["database"]["digest"], first);
    let tag = format!("http://{}/v2/tools/trivy-db/manifests/2", cluster.nodes()[0].registry);
    http_client().delete(tag).send().await?.error_for_status()?;
    cluster.kill(0).await?;
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    wait_status(&cluster, |status| status["warnings"].to_string().contains("does not exist")).await?;
    push(&cluster, "team/app:v2", &patched()?).await?;
    let second = report(&cluster, "team/app:v2").await?;
    assert_eq!((findings(&second), &second["database"]["digest"]), ("2".to_owned(), &first));

    // The archive is valid, and the file in it is not.
    let folder = tempfile::TempDir::new()?;
    let truncate =
        format!("tar -xzf {DATA}/db-2.tar.gz && truncate -s 8192 trivy.db && tar -czf db.tgz trivy.db metadata.json");
    tool::run_in(WITHIN, Some(folder.path()), "sh", &["-c", &truncate]).await?;
    push(&cluster, DATABASE, &artifact("db", std::fs::read(folder.path().join("db.tgz"))?)).await?;
    wait_status(&cluster, |status| status["problems"].to_string().contains("no node can use the new database")).await?;
    let kept = report(&cluster, "team/app:v1").await?;
    assert!(kept["state"] == "scanned" && kept["error"].is_null(), "{kept}");
    assert_eq!((findings(&kept), &kept["database"]["digest"]), ("1,2,3".to_owned(), &first));
    push(&cluster, DATABASE, &database(2)?).await?;
    assert_eq!(findings(&report(&cluster, "team/app:v1").await?), "1,2,3,5");
    let folders = || std::fs::read_dir(cluster.nodes()[0].data.join("scan/databases")).map_or(0, Iterator::count);
    wait::until("one database", WITHIN, async || if folders() == 1 { Ok(()) } else { Err(folders().to_string()) }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_learns_nothing_about_other_repositories_with_the_same_image() -> Result<()> {
    let Some(trivy) = trivy_or_skip("a_reader_learns_nothing_about_other_repositories_with_the_same_image") else {
        return Ok(());
    };
    let cluster = start(Options { access: true, ..one_node() }, &trivy).await?;
    for (name, image) in [("a/app:v1", vulnerable()?), ("b/secret:v1", vulnerable()?), ("b/java:v1", java().await?)] {
        push(&cluster, name, &image).await?;
        report(&cluster, name).await?;
    }
    run(&cluster, "scan exception set b CVE-2099-0001 --for 1d --reason secret").await?;
    // A command sends its credentials only after a refusal.
    for list in ["scan", "scan/find?package=*", "scan/exceptions", "gates", "signers", "quarantine"] {
        assert_eq!(cluster.registry(0).get(&format!("/api/v1/{list}")).await?.status(), 401, "{list}");
    }
    // The scan of the Java image has failed, so the search is incomplete.
    assert_fails(run(&cluster, "scan find --cve CVE-2099-0001").await, &["a/app", "b/secret", "not scanned"]);
    assert_eq!(names(&get(&cluster, "scan/find?cve=CVE-2099-0001").await?), ["a/app:v1", "b/secret:v1"]);
    let mut robots = Vec::new();
    for (name, prefix, role) in [("reader", "a", "reader"), ("owner", "a/app", "maintainer"), ("ops", "", "operator")] {
        let secret = cluster.add_robot(0, name, prefix, role).await?;
        robots.push(Registry::new(&cluster.nodes()[0].registry, WITHIN).with_login(name, &secret));
    }
    let read = async |target: &str| Result::Ok(robots[0].get(&format!("/api/v1/{target}")).await?.text().await?);
    let found: Value = serde_json::from_str(&read("scan/find?cve=CVE-2099-0001").await?)?;
    assert_eq!((names(&found), &found["not_scanned"]), (vec!["a/app:v1".to_owned()], &json!(0)));
    assert_eq!(serde_json::from_str::<Value>(&read("scan").await?)?["images"], json!({"scanned": 1}));
    for target in ["scan", "scan/exceptions", "scan/report?image=a/app:v1", "scan/find?package=*&prefix=b", "events"] {
        let text = read(target).await?;
        assert!(!["secret", "b/java", "trivy-db"].iter().any(|name| text.contains(name)), "{target}: {text}");
    }
    let (exception, settings) = (json!({"for_ms": 60_000, "reason": "INC-42"}), json!({"database": DATABASE}));
    for (method, target, body, expected) in [
        (Method::GET, "scan/report?image=b/secret:v1", None, [403, 403, 403]),
        (Method::GET, "scan/sbom?image=a/app:v1", None, [200, 200, 403]),
        (Method::POST, "scan/run?image=a/app:v1", None, [403, 200, 403]),
        (Method::PUT, "scan/exceptions?prefix=a/app&id=CVE-1", Some(&exception), [403, 200, 403]),
        (Method::PUT, "scan/exceptions?prefix=a&only=a/app&id=CVE-1", Some(&exception), [403, 403, 403]),
        (Method::PUT, "scan", Some(&settings), [403, 403, 200]),
    ] {
        for (robot, expected) in robots.iter().zip(expected) {
            assert_eq!(robot.admin(method.clone(), target, body).await?.status(), expected, "{method} {target}");
        }
    }
    let is_audited = |log: &Value| ["scan/run", "INC-42", DATABASE].iter().all(|text| log.to_string().contains(text));
    wait_for(&cluster, "audit", is_audited).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_its_reports_without_trivy() -> Result<()> {
    let Some(trivy) = trivy_or_skip("a_restored_cluster_has_its_reports_without_trivy") else { return Ok(()) };
    let (mut old, folder) = (start(one_node(), &trivy).await?, tempfile::TempDir::new()?);
    push(&old, "team/app:v1", &vulnerable()?).await?;
    let (before, sbom) = (report(&old, "team/app:v1").await?, run(&old, "scan show team/app:v1 --sbom").await?);
    let backup = folder.path().join("backup").display().to_string();
    old.command(0, &["backup", &backup, "--same-disk"]).await?;
    old.stop().await?;

    let cluster = Cluster::restore(Machines::loopback(&["eu"]), one_node(), &[&backup]).await?;
    wait_status(&cluster, |status| status["nodes"] == json!([])).await?;
    assert_eq!(report(&cluster, "team/app:v1").await?["findings"], before["findings"]);
    assert_eq!(run(&cluster, "scan show team/app:v1 --sbom").await?, sbom);
    let found = get(&cluster, "scan/find?cve=CVE-2099-0001").await?;
    assert_eq!((names(&found), &found["not_scanned"]), (vec!["team/app:v1".to_owned()], &json!(0)));
    Ok(())
}
