//! Encrypted backups and their restore.

use super::shared::{REPO, WITHIN, options};
use crate::backup::{Place, small_cluster};
use crate::operator_cli::{CommandOutput, run};
use crate::restore::{Machine, administer};
use crate::s3::BucketServer;
use crate::upgrade::binary_or_skip;
use flate2::read::GzDecoder;
use portolan_test_kit::cluster::{Cluster, KEY_FILE, MasterKeyFile};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::samples::Samples;
use portolan_test_kit::{Result, tool, wait};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tokio::process::Command;

const CHUNK: usize = 256 << 10;

fn files(path: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    if path.is_file() {
        return Ok([(path.to_owned(), fs::read(path)?)].into());
    }
    let entries = fs::read_dir(path)?.map(|entry| files(&entry?.path()));
    Ok(entries.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
}

/// Whether a file has the name of the repository, also after decompression.
fn reveals_name(place: &Place) -> Result<bool> {
    Ok(files(&place.files)?.into_values().any(|mut content| {
        let _ = GzDecoder::new(&content.clone()[..]).read_to_end(&mut content);
        String::from_utf8_lossy(&content).contains(REPO)
    }))
}

/// The fingerprint of the master key that wraps all keys in a file or folder.
fn master_of(path: &Path) -> Result<String> {
    let text = String::from_utf8(files(path)?.into_values().collect::<Vec<_>>().join(&b'\n'))?;
    let keys: Vec<Vec<&str>> = text.split_whitespace().map(|line| line.split(':').collect()).collect();
    assert!(keys.iter().all(|key| key.len() == 4), "{text}");
    let masters: BTreeSet<&str> = keys.iter().map(|key| key[1]).collect();
    assert_eq!(masters.len(), 1, "{text}");
    Ok(masters.into_iter().collect())
}

fn layer_file(place: &Place, image: &Image) -> PathBuf {
    let hex = image.layers[0].digest.hex();
    place.files.join(format!("blobs/sha256/{}/{hex}", &hex[..2]))
}

#[track_caller]
fn assert_refused(output: &CommandOutput, reason: &str) {
    let CommandOutput { code, stderr, .. } = output;
    assert!(*code == Some(2) && stderr.contains(reason) && !stderr.contains("damaged"), "{code:?}: {stderr}");
}

async fn status(machine: &Machine) -> Result<Value> {
    administer(&machine.addresses[0], &machine.folder, &["cluster", "encryption", "status"]).await
}

/// Runs the script in the manual.
async fn decrypt(place: &Place, key: &MasterKeyFile, name: &str) -> Result<Vec<u8>> {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/encryption-format.md"))?;
    let script = page.split("```").find_map(|block| block.strip_prefix("python\n")).ok_or("no script")?;
    tool::Home::new()?.bytes("/usr/bin/python3", &["-c", script, &place.target, key.path(), name]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_the_scope_a_backup_reveals_nothing_and_its_restore_stays_encrypted() -> Result<()> {
    let (key, wrong, root) = (MasterKeyFile::create()?, MasterKeyFile::create()?, tempfile::tempdir()?);
    let (mut old, with_key) = (Cluster::start(options(&["eu"], &key)).await?, ["--key-file", key.path()]);
    let server = BucketServer::start(&root.path().join("buckets")).await?;
    let (plain, place) = (Place::folder(&root.path().join("plain")), Place::bucket(&server));
    let image = Image::seeded(1, &[50_000, 17 << 20]);
    let samples = Samples::of([&image]);
    old.registry(0).push(REPO, "v1", &image).await?;
    plain.back_up(&old, &[]).await?.success_output()?;
    samples.check_present(&plain.files)?;
    assert!(reveals_name(&plain)?);

    old.command(0, &["cluster", "encryption", "set", "all", "--yes"]).await?;
    let report = place.back_up(&old, &["--key-file", key.path(), "--verify", "--restore", "--json"]).await?.json()?;
    assert_eq!((&report["encrypted"], &report["restored"]["pulled"]), (&json!(true), &json!([format!("{REPO}:v1")])));
    samples.check_absent(&place.files)?;
    assert!(!reveals_name(&place)? && !place.files.join("own-key.json").exists());
    let (master, before) = (master_of(&place.files.join("keys"))?, files(root.path())?);

    let mut machine = Machine::new(root.path(), "new")?;
    assert_refused(&plain.back_up(&old, &[]).await?, "new folder or prefix");
    assert_refused(&place.back_up(&old, &["--key-file", key.path(), "--without-keys"]).await?, "--without-keys");
    for options in [&[][..], &["--key-file", wrong.path()]] {
        assert_refused(&place.back_up(&old, options).await?, &master);
        assert_refused(&machine.restore(&place, options).await?, &master);
    }
    assert!(files(root.path())? == before && !machine.folder.exists());
    for export in ["backup", "backup?after=1"] {
        assert_eq!(old.request(0, Method::GET, export, None).await?.0, 409);
    }
    assert!(place.back_up(&old, &["--list"]).await?.success_output()?.contains(&place.backups()[0]));
    old.stop().await?;

    assert_eq!(machine.restore(&place, &with_key).await?.json()?["missing"], json!([]));
    samples.check_absent(&machine.folder)?;
    assert_eq!(master_of(&machine.folder.join("keyring"))?, master);
    machine.start().await?;
    machine.registry().pull_and_compare(REPO, "v1", &image).await?;
    assert_eq!(status(&machine).await?["scopes"], json!(["disks", "buckets", "backups"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_new_master_key_restores_moments_before_its_replacement() -> Result<()> {
    let (key, new, root) = (MasterKeyFile::create()?, MasterKeyFile::create()?, tempfile::tempdir()?);
    let mut old = Cluster::start(options(&["eu"], &key)).await?;
    let [plain, mut place] = ["plain", "encrypted"].map(|name| Place::folder(&root.path().join(name)));
    let images = [1, 2].map(|seed| Image::seeded(seed, &[50_000]));
    old.registry(0).push(REPO, "v1", &images[0]).await?;
    plain.back_up(&old, &[]).await?.success_output()?;
    old.set_encryption("disks").await?;
    plain.back_up(&old, &["--verify", "--restore"]).await?.success_output()?;
    let first = master_of(&plain.files.join("keys"))?;

    old.set_encryption("all").await?;
    place.environment.push((KEY_FILE, key.path().to_owned()));
    let mut follower = place.command(&old, &["--every", "10s"]).kill_on_drop(true).spawn()?;
    wait::until("the first backup", WITHIN, async || place.backups().pop().ok_or_else(|| "none".to_owned())).await?;
    old.command(0, &["cluster", "encryption", "rotate", "--wait"]).await?;
    old.registry(0).push(REPO, "v2", &images[1]).await?;
    place.wait_logged(&images[1]).await?;
    let (moment, layer) =
        (humantime::format_rfc3339_millis(SystemTime::now()), fs::read(layer_file(&place, &images[0]))?);
    fs::write(key.path(), [fs::read(new.path())?, fs::read(key.path())?].concat())?;
    old.terminate(0).await?;
    old.restart(0)?;
    old.wait_writable(0).await?;
    old.command(0, &["cluster", "encryption", "rotate", "--master", "--wait"]).await?;
    let last = Image::seeded(3, &[1_000]);
    old.registry(0).push(REPO, "v3", &last).await?;
    place.wait_logged(&last).await?;
    follower.kill().await?;
    let second = master_of(&place.files.join("keys"))?;
    assert!(second != first && !reveals_name(&place)?);
    assert!(fs::read(layer_file(&place, &images[0]))? == layer);
    old.set_encryption("disks").await?;
    plain.back_up(&old, &[]).await?.success_output()?;
    old.stop().await?;

    let (command, moment) = (format!("cat {}", new.path()), moment.to_string());
    for (name, place, tag, image) in [("a", &plain, "v1", &images[0]), ("b", &place, "v2", &images[1])] {
        let mut machine = Machine::new(root.path(), name)?;
        machine.restore(place, &["--key-command", &command, "--at", &moment]).await?.success_output()?;
        Samples::of(&images).check_absent(&machine.folder)?;
        machine.start().await?;
        machine.registry().pull_and_compare(REPO, tag, image).await?;
        assert_eq!(status(&machine).await?["master_key"], second);
    }

    // The images of a plain target outlive its master key.
    let (mut machine, other) = (Machine::new(root.path(), "c")?, MasterKeyFile::create()?);
    assert_refused(&machine.restore(&plain, &["--key-file", other.path()]).await?, &second);
    fs::remove_dir_all(plain.files.join("keys"))?;
    assert_refused(&machine.restore(&plain, &[]).await?, &second);
    machine.restore(&plain, &["--key-file", other.path()]).await?.success_output()?;
    machine.start().await?;
    machine.registry().pull_and_compare(REPO, "v3", &last).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_option_encrypts_the_backups_of_a_plain_cluster() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let new = MasterKeyFile::create()?;
    let root = tempfile::tempdir()?;
    let mut old = small_cluster().await?;
    let place = Place::folder(&root.path().join("backup"));
    let image = Image::seeded(1, &[2 * CHUNK]);
    let whole_chunks = [0, CHUNK, 8 << 20].map(|size| Blob::new(vec![7; size]));
    for blob in &whole_chunks {
        old.registry(0).push_blob(REPO, blob).await?;
    }
    old.registry(0).push(REPO, "v1", &image).await?;
    place.back_up(&old, &["--key-file", key.path(), "--verify", "--restore"]).await?.success_output()?;
    Samples::of([&image]).check_absent(&place.files)?;
    let first = master_of(&place.files.join("keys"))?;
    assert_refused(&place.back_up(&old, &[]).await?, &first);
    assert_refused(&place.back_up(&old, &["--key-file", new.path()]).await?, &first);

    // The second round begins as after a crash in the middle of the first one.
    let own: String = serde_json::from_slice(&fs::read(place.files.join("own-key.json"))?)?;
    let own_file = place.files.join("keys").join(&own);
    let both = format!("cat {} {}", new.path(), key.path());
    let wrapped = fs::read(&own_file)?;
    for option in ["--metadata-only", "--keep=1s"] {
        fs::write(&own_file, &wrapped)?;
        assert_eq!(place.back_up(&old, &["--key-command", &both, option, "--json"]).await?.json()?["new_blobs"], 0);
        assert_ne!(master_of(&place.files.join("keys"))?, first);
    }
    for blob in image.blobs().chain(&whole_chunks) {
        assert!(decrypt(&place, &new, &blob.digest.to_string()).await? == blob.bytes);
    }
    let state = format!("backups/{}/state.gz", place.backups()[0]);
    assert!(decrypt(&place, &new, &state).await?.starts_with(&[0x1f, 0x8b]));
    assert!(decrypt(&place, &key, &state).await.is_err());

    let mut machine = Machine::new(root.path(), "new")?;
    if let Some(released) = binary_or_skip("c9531511") {
        // The first one reads the format of the target, and the second one that of a backup of level 6.
        let backup = place.command(&old, &[]);
        let restore = machine.set_up(&["restore", &place.target], &[]);
        for (current, refusal) in [(backup, "has the format 2"), (restore, "has the format 5")] {
            let output = Command::new(&released).args(current.as_std().get_args()).output().await?;
            assert!(String::from_utf8_lossy(&output.stderr).contains(refusal), "{output:?}");
        }
    }
    machine.restore(&place, &["--key-file", new.path()]).await?.success_output()?;
    assert!(!fs::read_to_string(machine.folder.join("keyring"))?.contains(&own), "this keyring is plain");
    machine.start().await?;
    machine.registry().pull_and_compare(REPO, "v1", &image).await?;

    fs::remove_file(own_file)?;
    let output = place.back_up(&old, &["--key-file", new.path()]).await?;
    assert!(output.code == Some(1) && output.stderr.contains(&own), "{}", output.stderr);
    old.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_swapped_and_cut_files_are_named_and_replaced() -> Result<()> {
    let (key, root, mut old) = (MasterKeyFile::create()?, tempfile::tempdir()?, small_cluster().await?);
    let (place, with_key) = (Place::folder(&root.path().join("backup")), ["--key-file", key.path()]);
    let images = [0, 1, 2, 3].map(|seed| Image::seeded(seed, &[4 * CHUNK]));
    for (tag, image) in ["cut", "flipped", "swapped", "intact"].into_iter().zip(&images) {
        old.registry(0).push(REPO, tag, image).await?;
    }
    place.back_up(&old, &with_key).await?.success_output()?;
    let change = |path: &Path, edit: fn(&mut Vec<u8>)| {
        let mut content = fs::read(path)?;
        edit(&mut content);
        fs::write(path, content)
    };
    let [cut, flipped, swapped, _] = images.each_ref().map(|image| layer_file(&place, image));
    change(&cut, |content| content.truncate(content.len() - 28))?;
    change(&flipped, |content| content[CHUNK] ^= 1)?;
    change(&swapped, |content| content[84..][..2 * (CHUNK + 28)].rotate_left(CHUNK + 28))?;
    let summary = Machine::new(root.path(), "partial")?.restore(&place, &with_key).await?.json_of_failure()?;
    assert_eq!(summary["missing"], json!(["cut", "flipped", "swapped"].map(|tag| format!("{REPO}:{tag}"))));

    // The size of the cut file is wrong, so the backup copies it before the verification.
    let verify = ["--key-file", key.path(), "--verify"];
    let output = place.back_up(&old, &verify).await?;
    assert!(output.code == Some(1) && output.stdout.matches("replaced").count() == 2, "{}", output.stdout);
    place.back_up(&old, &verify).await?.success_output()?;

    // Only the output names the image of a blob that the cluster has lost.
    let lost = Image::seeded(4, &[1_000]);
    old.registry(0).push(REPO, "lost", &lost).await?;
    let file =
        blob_files(&old.nodes()[0].data)?.into_iter().find(|file| file.digest == lost.layers[0].digest.to_string());
    change(&file.ok_or("no file")?.path, |content| content[0] ^= 1)?;
    assert!(place.back_up(&old, &with_key).await?.stdout.contains(":lost") && !reveals_name(&place)?);
    let [offline, keyless] = [&verify[..], &["--verify"]].map(|options| place.command(&old, options));
    old.kill(0).await?;
    assert!(run(offline).await?.stdout.contains("are intact"));
    assert_refused(&run(keyless).await?, "master key");

    let ids = place.backups();
    change(&place.files.join(format!("backups/{}/state.gz", ids[3])), |content| content[100] ^= 1)?;
    let output = Machine::new(root.path(), "none")?.restore(&place, &with_key).await?;
    assert!(output.code == Some(1) && output.stderr.contains(&format!("--backup {}", ids[2])), "{}", output.stderr);
    Ok(())
}
