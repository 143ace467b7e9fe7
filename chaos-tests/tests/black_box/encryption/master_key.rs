//! The sources of the master key, its replacement, and nodes that lack it.

use super::shared::{REPO, WITHIN, options};
use portolan_test_kit::cluster::{Cluster, KEY_FILE, Machines, MasterKeyFile};
use portolan_test_kit::data_folder::{LogMark, blob_files, is_kept};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use reqwest::Method;
use rustix::process::{Signal, kill_process};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

const KEY_COMMAND: &str = "PORTOLAN_ENCRYPTION_KEY_COMMAND";
const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const OTHER_KEY: &str = "0707070707070707070707070707070707070707070707070707070707070707";
const OTHER_FINGERPRINT: &str = "0c90283f3ade6cca8b8c84bf1fbe05dc";

type Contents = BTreeMap<PathBuf, Vec<u8>>;

/// All files of a data folder, without its logs and its lock.
fn contents(cluster: &Cluster, node: usize) -> Result<Contents> {
    let data = &cluster.nodes()[node].data;
    let (mut found, mut pending) = (Contents::new(), vec![data.clone()]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path)?.flatten().map(|entry| entry.path()));
        } else if path.parent() != Some(data) || !(is_kept(&path) || path.ends_with("lock")) {
            found.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(found)
}

fn blobs(cluster: &Cluster) -> Result<Contents> {
    let files = cluster.nodes().iter().map(|node| blob_files(&node.data)).collect::<std::io::Result<Vec<_>>>()?;
    files.concat().into_iter().map(|file| Ok((file.path.clone(), fs::read(file.path)?))).collect()
}

/// Encrypts the cluster, and gives each node a copy of an image. Also returns the fingerprint of the master key.
async fn encrypt(cluster: &Cluster) -> Result<(Image, String)> {
    cluster.set_encryption("all").await?;
    let image = Image::seeded(1, &[300_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let copies = image.blobs().count() * cluster.nodes().len();
    wait::until("all copies", WITHIN, async || match blobs(cluster).map_or(0, |files| files.len()) {
        found if found == copies => Ok(()),
        found => Err(format!("{found} files")),
    })
    .await?;
    let report = cluster.wait_converted(WITHIN).await?;
    Ok((image, report["master_key"].as_str().ok_or("no master key")?.to_owned()))
}

/// Starts a node that must exit with this code and these texts, and must change no file.
async fn check_refused(cluster: &mut Cluster, node: usize, code: i32, texts: &[&str]) -> Result<()> {
    let (before, mark) = (contents(cluster, node)?, LogMark::now(&cluster.nodes()[node].data)?);
    cluster.restart(node)?;
    let (ended, log) = (cluster.wait_ended(node, WITHIN).await?, mark.since(&cluster.nodes()[node].data)?);
    let last = log.trim().lines().last().unwrap_or_default();
    assert!(ended == Some(code) && texts.iter().all(|text| last.contains(text)), "{ended:?}: {log}");
    assert!(contents(cluster, node)? == before, "the data folder has changed: {log}");
    Ok(())
}

/// Starts a node, waits until its file has all data keys under the committed master key, and pulls.
async fn check_start(cluster: &mut Cluster, node: usize, image: &Image) -> Result<()> {
    cluster.restart(node)?;
    cluster.wait_writable(node).await?;
    let (name, file) = (&cluster.nodes()[node].name, cluster.nodes()[node].data.join("keyring"));
    let is_complete = |report: &serde_json::Value| {
        let (text, mut nodes) =
            (fs::read_to_string(&file).unwrap_or_default(), report["nodes"].as_array().into_iter().flatten());
        nodes.any(|node| node["node"] == *name && node["missing_keys"] == json!([]))
            && text.split_whitespace().all(|line| line.split(':').nth(1) == report["master_key"].as_str())
    };
    cluster.wait_encryption(WITHIN, is_complete).await?;
    Ok(cluster.registry(node).pull_and_compare(REPO, "v1", image).await?)
}

/// Reloads all running nodes, and waits for a text in their logs.
async fn reload(cluster: &Cluster, text: &str) -> Result<()> {
    for node in cluster.running() {
        let data = &cluster.nodes()[node].data;
        let mark = LogMark::now(data)?;
        kill_process(cluster.pid(node)?, Signal::HUP)?;
        wait::until(text, WITHIN, async || {
            let log = mark.since(data).unwrap_or_default();
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_source_starts_a_node_and_a_wrong_or_missing_key_changes_nothing() -> Result<()> {
    let (key, folder) = (MasterKeyFile::create()?, tempfile::tempdir()?);
    let cluster = &mut Cluster::start(options(&["eu"], &key)).await?;
    let (image, fingerprint) = encrypt(cluster).await?;
    let (secret, credential) = (fs::read_to_string(key.path())?, folder.path().join("master-key"));
    cluster.kill(0).await?;
    fs::write(key.path(), OTHER_KEY)?;
    let (keyring, aside) = (cluster.nodes()[0].data.join("keyring"), cluster.nodes()[0].data.join("aside"));
    // The second time, only the state knows the key.
    for (from, to) in [(&keyring, &aside), (&aside, &keyring)] {
        cluster.set_variable(KEY_FILE, Some(key.path()));
        check_refused(cluster, 0, 2, &[key.path(), &fingerprint, OTHER_FINGERPRINT]).await?;
        cluster.set_variable(KEY_FILE, None);
        check_refused(cluster, 0, 2, &["encryption.key_file", &fingerprint]).await?;
        fs::rename(from, to)?;
    }
    fs::write(&credential, format!("\u{feff}{}\r\n\r\n", secret.trim().to_uppercase()))?;
    cluster.set_variable("CREDENTIALS_DIRECTORY", folder.path().to_str());
    check_start(cluster, 0, &image).await?;
    cluster.kill(0).await?;

    let kms =
        format!("cd {}; cat master-key; cat master-key >&2; test -e calls && echo >>calls", folder.path().display());
    cluster.set_variable(KEY_COMMAND, Some(&kms));
    check_refused(cluster, 0, 1, &["key command failed"]).await?;
    let calls = folder.path().join("calls");
    fs::write(&calls, "")?;
    check_start(cluster, 0, &image).await?;
    assert_eq!(fs::read_to_string(&calls)?, "\n", "one call per start");
    fs::remove_file(calls)?;
    reload(cluster, "keeps the master key").await?;
    cluster.command(0, &["cluster", "encryption", "rotate", "--wait"]).await?;
    assert!(!cluster.logs(0)?.to_lowercase().contains(secret.trim()));
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

/// Replaces the master key, as soon as the stopped node is out.
async fn replace(cluster: &Cluster) -> Result<()> {
    let before = cluster.wait_encryption(WITHIN, |_| true).await?;
    wait::until("another master key", WITHIN, async || {
        let answer = cluster.request(0, Method::POST, "encryption/rotate?master=true", None).await;
        let is_new = |node: usize| {
            let text = fs::read_to_string(cluster.nodes()[node].data.join("keyring")).unwrap_or_default();
            !text.contains(before["master_key"].as_str().unwrap_or_default())
        };
        if cluster.running().into_iter().all(is_new) { Ok(()) } else { Err(format!("{answer:?}")) }
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_and_lost_keys_rewrite_no_blob() -> Result<()> {
    let (key, second) = (MasterKeyFile::create()?, MasterKeyFile::create()?);
    let mut options = options(&REGIONS, &key);
    options.environment.push(("PORTOLAN_CLUSTER_OUT_AFTER_MS", "5000".to_owned()));
    let cluster = &mut Cluster::start(options).await?;
    let (image, _) = encrypt(cluster).await?;
    // Only files use the earlier key now.
    cluster.command(0, &["cluster", "encryption", "rotate", "--wait"]).await?;
    let stored = blobs(cluster)?;
    fs::write(key.path(), fs::read_to_string(second.path())? + &fs::read_to_string(key.path())?)?;
    reload(cluster, "read the master key").await?;
    replace(cluster).await?;
    fs::copy(second.path(), key.path())?;
    cluster.kill(1).await?;
    fs::remove_file(cluster.nodes()[1].data.join("keyring"))?;
    check_start(cluster, 1, &image).await?;

    // The operator notices the loss of the key at a restart.
    fs::write(key.path(), OTHER_KEY)?;
    cluster.kill(2).await?;
    check_refused(cluster, 2, 2, &[OTHER_FINGERPRINT]).await?;
    reload(cluster, "keeps the master key").await?;
    replace(cluster).await?;
    cluster.set_variable(KEY_FILE, Some(second.path()));
    cluster.restart(2)?;
    assert_eq!(cluster.wait_ended(2, WITHIN).await?, Some(2), "a replaced key is not enough");
    cluster.set_variable(KEY_FILE, Some(key.path()));
    check_start(cluster, 2, &image).await?;
    for (path, bytes) in stored {
        assert!(fs::read(&path).is_ok_and(|now| now == bytes), "{} has changed", path.display());
    }
    Ok(())
}

/// Waits until the keyring file of a node satisfies a condition, and returns its text.
async fn wait_keyring(cluster: &Cluster, node: usize, holds: impl Fn(&str) -> bool) -> Result<String> {
    wait::until("a change of the keyring", WITHIN, async || {
        let text = fs::read_to_string(cluster.nodes()[node].data.join("keyring")).unwrap_or_default();
        if holds(&text) { Ok(text) } else { Err(text) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_the_encryption_abandons_leaves_no_line_even_if_the_master_key_is_lost() -> Result<()> {
    let (key, folder) = (MasterKeyFile::create()?, tempfile::tempdir()?);
    // The second node cannot store keys, so the first key is not activated.
    let obstacle = folder.path().join("us-1/keyring.pending.new");
    fs::create_dir_all(&obstacle)?;
    let mut options = options(&REGIONS, &key);
    options.folder = Some(folder.path().to_owned());
    options.environment.push(("PORTOLAN_CLUSTER_OUT_AFTER_MS", "5000".to_owned()));
    let cluster = &mut Cluster::start(options).await?;
    if cluster.leader().await? == 1 {
        cluster.command(0, &["cluster", "transfer-leader", "eu-1"]).await?;
    }
    let first: String = wait_keyring(cluster, 2, |text| text.contains(':')).await?.trim().chars().take(32).collect();
    wait_keyring(cluster, 0, |text| text.contains(&first)).await?;

    let [keys_file, pending_file] = ["keyring", "keyring.pending"].map(|name| cluster.nodes()[2].data.join(name));
    let pending = fs::read(&pending_file)?;
    cluster.command(0, &["cluster", "encryption", "set", "all", "--yes"]).await?;
    fs::remove_dir(obstacle)?;
    let (image, fingerprint) = encrypt(cluster).await?;
    for node in cluster.running() {
        wait_keyring(cluster, node, |text| !text.is_empty() && !text.contains(&first)).await?;
    }

    // As if the third node had stopped after it encrypted the line, and before it removed it.
    cluster.kill(2).await?;
    let line = format!("{first}:{fingerprint}:{}:{}\n", "00".repeat(12), "00".repeat(48));
    fs::write(&keys_file, fs::read_to_string(&keys_file)? + &line)?;
    fs::write(&pending_file, pending)?;

    fs::write(key.path(), OTHER_KEY)?;
    reload(cluster, "keeps the master key").await?;
    replace(cluster).await?;
    check_start(cluster, 2, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_node_with_the_key_joins() -> Result<()> {
    let (key, folder) = (MasterKeyFile::create()?, tempfile::tempdir()?);
    let (mut cluster, tokens) =
        Cluster::create_with_tokens(Machines::loopback(&REGIONS), options(&REGIONS, &key)).await?;
    let (image, fingerprint) = encrypt(&cluster).await?;
    let node = cluster.join_with_token("us", &tokens[0], None).await?;
    // From now on, only the configuration that the command has written names the source.
    cluster.set_variable(KEY_FILE, None);
    let check = |result: Result<String>, code: u8, texts: &[&str]| {
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(&format!("exit status: {code}\n")), "{error}");
        assert!(texts.iter().all(|text| error.contains(text)), "{error}");
    };
    let join =
        async |options: &[&str]| cluster.try_join(node, "ap-1", &[&[tokens[1].as_str()], options].concat()).await;
    check(join(&[]).await, 2, &[&fingerprint, "--key-file"]);
    check(join(&["--key-command", &format!("echo {OTHER_KEY}")]).await, 2, &[&fingerprint, OTHER_FINGERPRINT]);
    check(join(&["--key-command", "exit 7"]).await, 1, &["key command failed"]);

    let (machine, path) = (&cluster.nodes()[node], |name: &str| folder.path().join(name).display().to_string());
    fs::write(path("token"), &tokens[1])?;
    let (data, token, peer, ops) = (path("data"), path("token"), &machine.peer, &machine.ops);
    let config = format!(
        "[node]\nname = 'ap-1'\nregion = 'ap'\ndata_dir = '{data}'\n[cluster]\nsecret_file = '{token}'\n\
         [public]\nplain_http = true\n[peer]\nlisten = '{peer}'\nadvertise = '{peer}'\n[ops]\nlisten = '{ops}'\n"
    );
    fs::write(path("config"), config)?;
    let program = format!("/proc/{}/exe", cluster.pid(0)?.as_raw_nonzero());
    check(tool::run(WITHIN, &program, &["serve", "--config", &path("config")]).await, 2, &[&fingerprint]);
    // The token and the name are still free.
    join(&["--key-command", &format!("cat \"{}\"", key.path())]).await?;
    check_start(&mut cluster, node, &image).await?;
    let (_, keys) = cluster.request(node, Method::GET, "encryption/keys", None).await?;
    let keys: Vec<String> = serde_json::from_value(serde_json::from_str::<serde_json::Value>(&keys)?["keys"].take())?;
    assert!(!keys.is_empty() && keys.iter().all(|key| key.contains(&fingerprint)));
    Ok(())
}
