//! The bind password is encrypted, and its key reaches every node that has to sign people in.

use super::ldap::{Directory, PASSWORD};
use super::shared::{WITHIN, begin_push};
use crate::backup::Place;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Machines, Options, fast_changes};
use portolan_test_kit::{Result, tool, wait};
use reqwest::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::process::Command;

const ROTATE: [&str; 4] = ["cluster", "encryption", "rotate", "--wait"];

fn options() -> Options {
    Options {
        nodes_per_region: 1,
        environment: [Options::patient().environment, fast_changes()].concat(),
        ..Options::default()
    }
}

/// Three voters that sign people in at a directory.
async fn start(options: Options) -> Result<Option<(Directory, Cluster)>> {
    if !tool::installed_or_skip("slapd", "encrypted credentials") {
        return Ok(None);
    }
    let (directory, cluster) =
        (Directory::start().await?, Cluster::create(Machines::loopback(&["eu", "us", "ap"]), options).await?);
    cluster.wait_voters(&[0], WITHIN, |voters| voters.len() == 3).await?;
    directory.set_provider(&cluster).await?;
    for command in ["robot add root", "role grant  root admin", "role grant team signed-in writer", "access enforce"] {
        cluster.command(0, &command.split(' ').collect::<Vec<_>>()).await?;
    }
    Ok(Some((directory, cluster)))
}

/// Signs a new person in, for which the node needs the bind password.
async fn sign_in(directory: &Directory, cluster: &Cluster, node: usize) -> Result<u16> {
    static PEOPLE: AtomicU32 = AtomicU32::new(0);
    let name = format!("u{}", PEOPLE.fetch_add(1, Ordering::Relaxed));
    let classes = "objectClass: account\nobjectClass: extensibleObject";
    directory.modify(&format!("dn: uid={name},ou=people,dc=example,dc=org\n{classes}\nuserPassword: pw\n")).await?;
    Ok(begin_push(cluster, node, &name, "pw").await?.as_u16())
}

async fn wait_for(cluster: &Cluster, node: usize, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until(path, 2 * WITHIN, async || {
        let (_, text) = cluster.request(node, Method::GET, path, None).await.map_err(|error| error.to_string())?;
        serde_json::from_str(&text).ok().filter(&is_wanted).ok_or(text)
    })
    .await
}

/// Waits until no rotation runs, signs in at each node, and returns the active key.
async fn check_all(directory: &Directory, cluster: &Cluster) -> Result<Value> {
    let mut report = Value::Null;
    for node in cluster.running() {
        cluster.wait_writable(node).await?;
        let complete = json!([cluster.nodes()[node].name, [], false]);
        let is_complete = |own: &Value| json!([own["node"], own["missing_keys"], own["erasing"]]) == complete;
        let has_keys = |report: &Value| report["nodes"].as_array().is_some_and(|nodes| nodes.iter().any(is_complete));
        report =
            wait_for(cluster, node, "encryption", |report| report["rotating"] == false && has_keys(report)).await?;
        assert_eq!((sign_in(directory, cluster, node).await?, &report["sealed"]), (202, &json!(1)), "{node}");
    }
    Ok(report["active_key"].take())
}

/// The files, decoded states and decoded logs that contain the password.
async fn places_of_password(cluster: &Cluster) -> Result<Vec<String>> {
    let mut places = Vec::new();
    for node in cluster.running() {
        let found = Command::new("grep").args(["-rlaF", PASSWORD]).arg(&cluster.nodes()[node].data).output().await?;
        places.extend(String::from_utf8(found.stdout)?.lines().map(str::to_owned));
        // The node refuses positions before the beginning of its log.
        for path in ["backup".to_owned()].into_iter().chain((0..100).map(|after| format!("backup?after={after}"))) {
            let (status, text) = cluster.request(node, Method::GET, &path, None).await?;
            places.extend(text.contains(PASSWORD).then(|| path.clone()));
            if status.is_success() && path.contains('?') {
                break;
            }
        }
    }
    Ok(places)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_rotate_under_load_and_survive_kills_a_lost_file_and_a_recovery() -> Result<()> {
    let Some((directory, mut cluster)) = start(options()).await? else { return Ok(()) };
    let mut keys = vec![check_all(&directory, &cluster).await?];
    let is_done = Cell::new(false);
    let load = async {
        for node in (0..3).cycle().take_while(|_| !is_done.get()) {
            assert_eq!(sign_in(&directory, &cluster, node).await?, 202);
        }
        Result::Ok(())
    };
    let rotations = async {
        for node in 0..3 {
            keys.push(cluster.portolan(node, &ROTATE).await?["active_key"].take());
        }
        is_done.set(true);
        Ok(())
    };
    tokio::try_join!(load, rotations)?;
    // After the request, after the leader has listed the key, and after its activation.
    for step in 0..3 {
        let leader = step;
        cluster.command(leader, &["cluster", "transfer-leader", &cluster.nodes()[leader].name]).await?;
        let listed = wait_for(&cluster, leader, "encryption/keys", |_| true).await?;
        cluster.command(leader, &ROTATE[..3]).await?;
        wait_for(&cluster, leader, "encryption/keys", |now| step < 1 || *now != listed).await?;
        wait_for(&cluster, leader, "encryption", |now| step < 2 || !keys.contains(&now["active_key"])).await?;
        cluster.kill(leader).await?;
        std::fs::remove_file(cluster.nodes()[leader].data.join("keyring"))?;
        cluster.restart(leader)?;
        keys.push(check_all(&directory, &cluster).await?);
    }
    cluster.kill(1).await?;
    cluster.kill(2).await?;
    wait_for(&cluster, 0, "recovery", |report| report["refusal"].is_null() && report["node"].is_string()).await?;
    cluster.command(0, &["cluster", "recover", "--force-new-cluster", "--yes"]).await?;
    assert_eq!(sign_in(&directory, &cluster, 0).await?, 202);
    cluster.restart(1)?;
    keys.push(check_all(&directory, &cluster).await?);
    cluster.wait_down(0, 2, WITHIN).await?;
    let stolen = &cluster.nodes()[2].name;
    let advice =
        cluster.command(0, &["cluster", "remove", stolen, "--lost", "--compromised", "--yes", "--wait"]).await?;
    assert!(advice.contains("provider/corp/bind_password"), "{advice}");
    keys.push(check_all(&directory, &cluster).await?);
    assert!(keys.windows(2).all(|pair| pair[0] != pair[1]), "{keys:?}");
    assert_eq!(places_of_password(&cluster).await?, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_erases_the_plain_password() -> Result<()> {
    let Some(released) = binary_or_skip("c9531511") else { return Ok(()) };
    let Some((directory, mut cluster)) = start(Options { program: Some(released), ..options() }).await? else {
        return Ok(());
    };
    for node in 0..3 {
        cluster.terminate(node).await?;
        cluster.replace_program(node, &binary());
        cluster.restart(node)?;
        cluster.wait_writable(node).await?;
        assert_eq!(sign_in(&directory, &cluster, node).await?, 202);
    }
    let places = places_of_password(&cluster).await?;
    assert!(places.len() >= 12, "the log and the state of each node contain it: {places:?}");
    let (status, text) = cluster.request(0, Method::POST, "encryption/rotate", None).await?;
    assert!(status == 409 && text.contains("upgrade finish"), "{text}");
    let finish =
        async || cluster.command(0, &["cluster", "upgrade", "finish"]).await.map_err(|error| error.to_string());
    wait::until("the end of the upgrade", WITHIN, finish).await?;
    check_all(&directory, &cluster).await?;
    assert_eq!(places_of_password(&cluster).await?, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_has_the_keys_of_later_rotations_or_names_the_credentials_to_set() -> Result<()> {
    let Some((directory, mut old)) = start(options()).await? else { return Ok(()) };
    let home = tool::Home::new()?;
    let node = &old.nodes()[0];
    let [whole, keyless] = ["whole", "keyless"].map(|name| home.path().join(name).display().to_string());
    Place::folder(&home.path().join("whole")).describe_as_released(&old).await?;

    // The cluster is closed, so the admin token reads no images.
    old.command(0, &["backup", &keyless, "--same-disk", "--metadata-only", "--without-keys"]).await?;
    let token = node.data.join("admin.token").display().to_string();
    let backup = [
        "backup",
        &whole,
        "--same-disk",
        "--metadata-only",
        "--every",
        "60s",
        "--server",
        &node.registry,
        "--token-file",
        &token,
    ];
    let mut following = home.start("backup.log", &binary().display().to_string(), &backup)?;
    let stored = async |script: &str| {
        wait::until(script, WITHIN, async || home.run("sh", &["-c", script]).await.map_err(|error| error.to_string()))
            .await
    };
    stored("ls whole/backups/*/backup.json").await?;
    let rotated = old.portolan(0, &ROTATE).await?["active_key"].take();
    stored("for file in whole/logs/*.json; do zcat ${file%json}gz; done | grep -ac ReplaceSealed").await?;
    following.kill().await?;
    old.stop().await?;

    let mut cluster = Cluster::restore(Machines::loopback(&["eu"]), options(), &[&whole]).await?;
    cluster.join(&["eu"]).await?;
    assert_ne!(check_all(&directory, &cluster).await?, rotated);
    cluster.stop().await?;

    let cluster = Cluster::restore(Machines::loopback(&["eu"]), options(), &[&keyless]).await?;
    assert_eq!(sign_in(&directory, &cluster, 0).await?, 503);
    wait_for(&cluster, 0, "cluster", |status| status.to_string().contains("no key for provider/corp/bind_password"))
        .await?;
    assert!(cluster.command(0, &["cluster", "encryption", "status"]).await.is_err());
    directory.set_provider(&cluster).await?;
    check_all(&directory, &cluster).await.map(drop)
}
