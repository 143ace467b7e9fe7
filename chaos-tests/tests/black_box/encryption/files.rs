//! Encrypted files are served, repaired and deleted like plain ones.

use super::shared::{REPO, WITHIN, check_encrypted, options};
use crate::clients::skopeo;
use crate::clients::upstreams::origin::{run, until};
use portolan_test_kit::cluster::{Cluster, MasterKeyFile};
use portolan_test_kit::data_folder::{blob_files, files_of};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::samples::Samples;
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout};
use reqwest::{RequestBuilder, StatusCode};
use std::fs;

const HEADER: usize = 84;
const CHUNK: usize = 256 << 10;
/// The nonce and the tag of a chunk.
const OVERHEAD: usize = 28;
const STORED: usize = CHUNK + OVERHEAD;

/// Changes a file. The second argument is the file of another blob with the same size.
type Damage = fn(&mut Vec<u8>, &[u8]);

const DAMAGES: [(&str, usize, Damage); 12] = [
    ("a flipped key id", 1_000, |file, _| file[10] ^= 1),
    ("a flipped salt", 1_000, |file, _| file[30] ^= 1),
    ("a flipped bit in a small file", 1_000, |file, _| file[500] ^= 1),
    ("a flipped tag", CHUNK - 1, |file, _| file[HEADER + STORED - 2] ^= 1),
    ("a flipped bit in the last chunk", CHUNK + 1, |file, _| file[HEADER + STORED + 12] ^= 1),
    ("swapped chunks", 3 * CHUNK + 9, |file, _| file[HEADER + STORED..][..2 * STORED].rotate_left(STORED)),
    ("a chunk of another file", CHUNK + 9, |file, other| {
        file[HEADER..][..STORED].copy_from_slice(&other[HEADER..][..STORED]);
    }),
    ("another file", 1_000, |file, other| file.copy_from_slice(other)),
    ("a cut chunk", CHUNK + 900, |file, _| file.truncate(HEADER + STORED + 500)),
    ("no empty last chunk", CHUNK, |file, _| file.truncate(HEADER + STORED)),
    ("no chunk", 1_000, |file, _| file.truncate(HEADER)),
    ("no header", 1_000, |file, _| file.clear()),
];

fn random_blob(seed: u64, size: usize) -> Blob {
    let bytes = Image::seeded(seed, &[size + 500]).layers.remove(0).bytes;
    Blob::new(bytes[400..][..size].to_vec())
}

fn pull(cluster: &Cluster, blob: &Blob) -> RequestBuilder {
    http_client().get(format!("http://{}/v2/{REPO}/blobs/{}", cluster.nodes()[0].registry, blob.digest)).timeout(WITHIN)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn digests_deduplication_ranges_and_a_real_client_work_unchanged() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let cluster = Cluster::start(options(&["eu"], &key)).await?;
    cluster.set_encryption("disks").await?;
    let (registry, data) = (cluster.registry(0), &cluster.nodes()[0].data);
    for size in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 5 * CHUNK + 7] {
        let blob = random_blob(size as u64, size);
        for repo in [REPO, "team/other"] {
            registry.push_blob(repo, &blob).await?;
            registry.blob(repo, &blob.digest.to_string()).await?;
        }
        until("a single file", async || Ok(files_of(data, &blob.digest)?.len() == 1)).await?;
        let stored = fs::read(&files_of(data, &blob.digest)?[0])?;
        assert_eq!(stored.len(), HEADER + size + (size / CHUNK + 1) * OVERHEAD);
        let edges = [0, CHUNK - 1, CHUNK, 2 * CHUNK + 3, size.saturating_sub(1)];
        let ranges = edges.into_iter().flat_map(|first| edges.map(|last| (first, last)));
        for (first, last) in ranges.filter(|(first, last)| first <= last && *last < size) {
            let response = pull(&cluster, &blob).header("range", format!("bytes={first}-{last}")).send().await?;
            assert_eq!(response.headers()["content-range"], format!("bytes {first}-{last}/{size}"));
            assert!(response.bytes().await? == blob.bytes[first..=last], "{first}-{last} of {size}");
        }
        // A client may push bytes that look like an encrypted file.
        let lookalike = Blob::new(stored);
        registry.push_blob(REPO, &lookalike).await?;
        registry.blob(REPO, &lookalike.digest.to_string()).await?;
    }
    let wrong = Blob { bytes: vec![1; 99], ..random_blob(1, 99) };
    assert!(registry.push_blob(REPO, &wrong).await.is_err_and(|error| error.to_string().contains("DIGEST_INVALID")));

    if tool::installed_or_skip("skopeo", "a real client with encrypted disks") {
        let (home, image, name) = (Home::new()?, Image::seeded(1, &[3_000_000, 100]), format!("{REPO}:v1"));
        layout::write_image(&home.path().join("one"), &image, "v1")?;
        let target = skopeo::reference(&cluster, 0, &name);
        home.run("skopeo", &["copy", "--dest-tls-verify=false", "oci:one:v1", &target]).await?;
        skopeo::pull_and_compare(&cluster, 0, &name, &image).await?;
        check_encrypted(&cluster, &Samples::of([&image]))?;
    }
    let files = blob_files(data)?;
    cluster.set_encryption("none").await?;
    for file in files {
        registry.blob(REPO, &file.digest).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_chunks_and_swapped_files_are_never_sent_and_are_repaired() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let mut cluster = Cluster::start(options(&["eu", "us"], &key)).await?;
    cluster.set_encryption("disks").await?;
    let (data, mut samples, mut cases) = (cluster.nodes()[0].data.clone(), Samples::default(), Vec::new());
    for (seed, (name, size, damage)) in (0..).zip(DAMAGES) {
        // A pull finds the damage of the first blob, and the scrub that of the second.
        let blobs = [seed, seed + 100].map(|seed| random_blob(seed, size));
        for blob in &blobs {
            cluster.registry(0).push_blob(REPO, blob).await?;
            samples.add(name, &blob.bytes);
        }
        cases.push((name, blobs, damage));
    }
    until("all copies", async || Ok(blob_files(&cluster.nodes()[1].data)?.len() == 2 * DAMAGES.len())).await?;
    cluster.wait_settled(0..2, WITHIN).await?;
    // The node has small blobs in its memory.
    cluster.kill(0).await?;
    let mut damaged = Vec::new();
    for (name, blobs, damage) in &cases {
        let paths = [files_of(&data, &blobs[0].digest)?.remove(0), files_of(&data, &blobs[1].digest)?.remove(0)];
        let intact = [fs::read(&paths[0])?, fs::read(&paths[1])?];
        for (at, path) in paths.into_iter().enumerate() {
            let mut file = intact[at].clone();
            damage(&mut file, &intact[1 - at]);
            fs::write(&path, file)?;
            damaged.push((name, &blobs[at], path));
        }
    }
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;

    for (name, [blob, _], _) in &cases {
        // The response may end early, or continue with the bytes of the other node.
        let Ok(mut response) = pull(&cluster, blob).send().await else { continue };
        let (status, mut received) = (response.status(), Vec::new());
        while let Ok(Some(piece)) = response.chunk().await {
            received.extend_from_slice(&piece);
        }
        assert!(status == StatusCode::SERVICE_UNAVAILABLE || blob.bytes.starts_with(&received), "{name}: {status}");
    }
    for first in 0..2 {
        for (name, blob, path) in damaged.iter().skip(first).step_by(2) {
            until(name, async || Ok(!path.exists() && files_of(&data, &blob.digest)?.len() == 1)).await?;
            cluster.registry(0).blob(REPO, &blob.digest.to_string()).await?;
        }
        run(&cluster, "scrub --now").await?;
    }
    check_encrypted(&cluster, &samples)?;
    // The files in the quarantine cannot be decrypted, and must not keep a conversion from its end.
    cluster.set_encryption("none").await?;
    samples.check_present(&data)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_and_a_collection_delete_encrypted_files() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let mut options = options(&["eu"], &key);
    let settings = [("PORTOLAN_UPLOADS_PIN_MS", "15000"), ("PORTOLAN_DELETES_GC_INTERVAL_MS", "500")];
    options.environment.extend(settings.map(|(name, value)| (name, value.to_owned())));
    let cluster = Cluster::start(options).await?;
    let (registry, data) = (cluster.registry(0), &cluster.nodes()[0].data);
    let image = Image::seeded(1, &[600_000]);
    registry.push(REPO, "v1", &image).await?;
    cluster.set_encryption("disks").await?;
    registry.push_blob(REPO, &random_blob(2, 600_000)).await?;
    check_encrypted(&cluster, &Samples::of([&image]))?;

    run(&cluster, &format!("image purge {REPO}:v1 --reason test --yes")).await?;
    for blob in image.blobs() {
        assert!(files_of(data, &blob.digest)?.is_empty(), "{}", blob.digest);
    }
    until("the deletion of all blobs and checksum files", async || {
        Ok(tool::run_in(WITHIN, Some(data), "find", &["blobs", "-type", "f"]).await?.is_empty())
    })
    .await
}
