//! The content of the recorded data folders: one object of each kind that a registry can store.

use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{self, Blob, Image};
use portolan_test_kit::plain_http::http_client;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The repository with most of the content.
pub(super) const REPO: &str = "team/app";
/// Larger than a log entry may be, so that it is stored in parts.
const LARGE_ANNOTATION: usize = 300_000;
/// Number of sent bytes of the blob whose upload remains incomplete.
const UPLOADED: usize = 2_000;
const FOREIGN_LAYER: &str = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";
const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// An incomplete upload.
#[derive(Serialize, Deserialize)]
pub(super) struct OpenUpload {
    /// Path of its session.
    pub(super) session: String,
    /// The received range.
    pub(super) range: String,
}

/// The blob of the incomplete upload. Its content does not depend on any library, because the tests of later versions
/// send the rest.
pub(super) fn upload() -> Blob {
    Blob::new((0..3_000_u32).map(|at| (at * at % 251) as u8).collect())
}

/// The configuration of the artifacts that refer to an image.
pub(super) fn empty() -> Blob {
    Blob::new(b"{}".to_vec())
}

/// Fills a cluster, and returns the paths to read. A repetition makes all changes again, with the same result.
pub(crate) async fn fill(cluster: &Cluster) -> Result<Vec<String>> {
    let registry = cluster.registry(0);
    let images: Vec<Image> = (0..4).map(|seed| Image::seeded(seed, &[3_000, 500])).collect();
    let mut paths = Vec::new();
    for (tag, image) in [("v1", 0), ("latest", 0), ("latest", 1), ("v2", 1), ("gone", 2), ("latest", 2)] {
        registry.push(REPO, tag, &images[image]).await?;
    }
    delete(cluster, &format!("/v2/{REPO}/manifests/gone")).await?;
    registry.push("team/deleted", "v1", &images[3]).await?;
    delete(cluster, &format!("/v2/team/deleted/manifests/{}", images[3].manifest.digest)).await?;
    for image in &images[..3] {
        paths.push(format!("/v2/{REPO}/manifests/{}", image.manifest.digest));
        paths.extend(image.blobs().map(|blob| format!("/v2/{REPO}/blobs/{}", blob.digest)));
    }

    let platforms = [(images[0].clone(), "amd64"), (images[1].clone(), "arm64")];
    let index = image::index(&platforms);
    registry.push_manifest(REPO, "all", image::INDEX, &index).await?;
    for (name, size) in [("signature", 10), ("sbom", LARGE_ANNOTATION)] {
        let referrer = referrer(&registry, &images[0], name, size).await?;
        paths.push(format!("/v2/{REPO}/manifests/{}", referrer.digest));
    }
    paths.push(format!("/v2/{REPO}/referrers/{}", images[0].manifest.digest));

    let foreign = foreign(&images[1]);
    for blob in images[1].blobs() {
        registry.push_blob("team/windows", blob).await?;
    }
    registry.push_manifest("team/windows", "v1", DOCKER_MANIFEST, &foreign).await?;
    paths.extend(images[1].blobs().map(|blob| format!("/v2/team/windows/blobs/{}", blob.digest)));
    registry.push("legal/contracts", "v1", &images[0]).await?;

    for (repo, tag) in [(REPO, "v1"), (REPO, "v2"), (REPO, "latest"), (REPO, "all"), (REPO, "gone")]
        .into_iter()
        .chain([("team/windows", "v1"), ("legal/contracts", "v1"), ("team/deleted", "v1")])
    {
        paths.push(format!("/v2/{repo}/manifests/{tag}"));
        paths.push(format!("/api/v1/history?image={repo}:{tag}"));
    }
    paths.extend([REPO, "team/deleted"].map(|repo| format!("/v2/{repo}/tags/list")));
    paths.extend(["/v2/_catalog", "/api/v1/repos", "/api/v1/bandwidth"].map(str::to_owned));
    Ok(paths)
}

/// Starts the upload of [`upload`] without finishing it.
pub(super) async fn begin_upload(cluster: &Cluster) -> Result<OpenUpload> {
    let base = format!("http://{}", cluster.nodes()[0].registry);
    let http = http_client();
    let response = http.post(format!("{base}/v2/{REPO}/blobs/uploads/")).send().await?;
    let location = response.headers()["location"].to_str()?.to_owned();
    let part = http.patch(format!("{base}{location}")).body(upload().bytes[..UPLOADED].to_vec()).send().await?;
    assert_eq!(part.status(), StatusCode::ACCEPTED);
    let header = |name: &str| Ok::<_, portolan_test_kit::Error>(part.headers()[name].to_str()?.to_owned());
    Ok(OpenUpload { session: header("location")?, range: header("range")? })
}

async fn delete(cluster: &Cluster, path: &str) -> Result<()> {
    let url = format!("http://{}{path}", cluster.nodes()[0].registry);
    let status = http_client().delete(url).send().await?.status();
    if status == StatusCode::ACCEPTED { Ok(()) } else { Err(format!("DELETE {path}: {status}").into()) }
}

fn descriptor(media_type: &str, blob: &Blob) -> Value {
    json!({"mediaType": media_type, "digest": blob.digest.to_string(), "size": blob.bytes.len()})
}

/// Attaches an artifact to an image, with an annotation of `size` bytes.
async fn referrer(registry: &Registry, subject: &Image, name: &str, size: usize) -> Result<Blob> {
    let empty = empty();
    registry.push_blob(REPO, &empty).await?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": image::MANIFEST,
        "artifactType": format!("application/vnd.example.{name}"),
        "config": descriptor("application/vnd.oci.empty.v1+json", &empty),
        "layers": [descriptor("application/vnd.oci.empty.v1+json", &empty)],
        "subject": descriptor(image::MANIFEST, &subject.manifest),
        "annotations": {"org.example.note": "x".repeat(size)},
    });
    let manifest = Blob::new(manifest.to_string().into_bytes());
    registry.push_manifest(REPO, &manifest.digest.to_string(), image::MANIFEST, &manifest).await?;
    Ok(manifest)
}

/// A Windows image. Its lowest layer may be in another registry, but its clients pushed it anyway.
fn foreign(image: &Image) -> Blob {
    let mut layers: Vec<Value> = image.layers.iter().map(|layer| descriptor(FOREIGN_LAYER, layer)).collect();
    layers[0]["urls"] = json!(["https://example.org/layer"]);
    let config = descriptor("application/vnd.docker.container.image.v1+json", &image.config);
    let manifest = json!({"schemaVersion": 2, "mediaType": DOCKER_MANIFEST, "config": config, "layers": layers});
    Blob::new(manifest.to_string().into_bytes())
}
