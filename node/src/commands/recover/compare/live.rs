//! The recovered cluster: what it has, and pushes to it.

use super::error::CompareError;
use super::folder::{FolderImage, FolderManifest, LostFolder};
use super::objects::FolderBuckets;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{Method, Request, Response};
use portolan_api::endpoints::history::READ_HISTORY;
use portolan_api::endpoints::recovery::READ_RECOVERY;
use portolan_cipher::{Decryptor, KeyLookup};
use portolan_cli::client::NodeClient;
use portolan_cli::node_connection::NodeConnection;
use portolan_oci::{Digest, RepoName};
use portolan_process::error::CommandError;
use portolan_registry::TagMove;
use portolan_units::time::parse_moment;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use url::Url;

/// Number of requests that are sent at the same time.
const CONCURRENT: usize = 32;
/// Size of the pieces in which blobs are pushed.
const PIECE_BYTES: u64 = 16 << 20;
/// Time limit of a request for images. A push may wait for copies in other regions.
const WITHIN: Duration = Duration::from_secs(120);

/// An image or a tag that the cluster lacks.
pub(super) struct LostImage {
    pub(super) image: FolderImage,
    /// Whether somebody has moved the tag since, so that it must stay.
    pub(super) is_replaced: bool,
}

/// A client for the images of a cluster.
pub(super) struct LiveRegistry {
    pub(super) cluster_id: String,
    /// Since when images may be missing, by the clock of the cluster; 0 if it was never recovered.
    pub(super) recovered_ms: u64,
    /// The data keys of the blob files that are pushed.
    pub(super) folder_keys: KeyLookup,
    connection: NodeConnection,
    client: NodeClient,
    authorization: Option<String>,
}

impl LiveRegistry {
    /// # Errors
    /// The node does not answer, or the credentials cannot read images.
    pub(super) async fn open(client: &NodeClient) -> Result<Self, CommandError> {
        client.require_account("a comparison reads and pushes images").await?;

        let (connection, authorization) = client.for_images().await?;
        let cluster = client.cluster().await?.data;
        let recovery = client.call(&READ_RECOVERY, &[]).await?.data;
        let recovered_ms = recovery.recovered_at.as_deref().and_then(parse_moment).unwrap_or(0);
        let cluster_id = cluster.cluster_id;
        let client = client.clone();
        Ok(Self { cluster_id, recovered_ms, folder_keys: Arc::new(|_| None), connection, client, authorization })
    }

    /// Returns those of the images and tags that the cluster lacks. A manifest with such a tag is not repeated.
    ///
    /// # Errors
    /// The node does not answer, or refuses to.
    pub(super) async fn lacking(&self, images: Vec<FolderImage>) -> Result<Vec<LostImage>, CommandError> {
        let checks = stream::iter(images).map(|image| self.check(image)).buffered(CONCURRENT);
        let checked: Vec<Option<LostImage>> = checks.try_collect().await?;
        let mut lost: Vec<LostImage> = checked.into_iter().flatten().collect();
        let tagged: BTreeSet<(RepoName, Digest)> = lost
            .iter()
            .filter(|lost| lost.image.tag.is_some())
            .map(|lost| (lost.image.repo.clone(), lost.image.digest))
            .collect();
        lost.retain(|LostImage { image, .. }| {
            image.tag.is_some() || !tagged.contains(&(image.repo.clone(), image.digest))
        });
        lost.sort_by_key(|lost| lost.image.at_ms);
        Ok(lost)
    }

    async fn check(&self, image: FolderImage) -> Result<Option<LostImage>, CommandError> {
        let Some(tag) = &image.tag else {
            let is_known = self.has(&format!("/v2/{}/manifests/{}", image.repo, image.digest)).await?;
            return Ok((!is_known).then_some(LostImage { image, is_replaced: false }));
        };
        let moves = match self.client.call(&READ_HISTORY, &[("image", &format!("{}:{tag}", image.repo))]).await {
            Ok(history) => history.data.moves,
            Err(error) if error.is_not_found() => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let is_known = is_known(&moves, &image);
        let is_replaced = moves.iter().any(|change| parse_moment(&change.at).is_some_and(|at_ms| at_ms > image.at_ms));
        Ok((!is_known).then_some(LostImage { image, is_replaced }))
    }

    /// Whether the cluster has `purged` or `deleted` an image, by the error that any client gets.
    pub(super) async fn removal(&self, image: &FolderImage) -> Result<Option<&'static str>, CommandError> {
        let path = format!("/v2/{}/manifests/{}", image.repo, image.digest);
        if self.has(&path).await? {
            return Ok(None);
        }
        let response = self.request(Request::get(self.connection.url(&path)?.as_str()), Bytes::new()).await?;
        if !matches!(response.status().as_u16(), 200 | 404) {
            return Err(refused(&format!("look up {path}"), &response).into());
        }
        let error: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        Ok(["purged", "deleted"].into_iter().find(|way| error["errors"][0]["detail"][format!("{way}_at")].is_string()))
    }

    /// Pushes a manifest under a tag or its digest, and first the blobs that the repository lacks.
    ///
    /// # Errors
    /// The folder lacks a blob, or the node refuses a request.
    pub(super) async fn push_manifest(
        &self,
        (folder, buckets): (&LostFolder, &FolderBuckets),
        repo: &RepoName,
        manifest: &FolderManifest,
        reference: &str,
    ) -> Result<(), CommandError> {
        for digest in &manifest.blobs {
            if !self.has(&format!("/v2/{repo}/blobs/{digest}")).await? {
                match folder.blob(digest) {
                    Some(file) => self.push_blob(repo, digest, &file).await?,
                    None => self.push_object(repo, digest, buckets).await?,
                }
            }
        }
        let url = self.connection.url(&format!("/v2/{repo}/manifests/{reference}"))?;
        let request = Request::put(url.as_str()).header(CONTENT_TYPE, &manifest.media_type);
        self.send(&format!("push {repo}:{reference}"), request, manifest.bytes.clone()).await?;
        Ok(())
    }

    async fn push_object(&self, repo: &RepoName, digest: &Digest, buckets: &FolderBuckets) -> Result<(), CommandError> {
        let (mut pieces, mut buffer) = (buckets.read(*digest).await?, Vec::new());
        let mut url = self.begin_upload(repo, digest).await?;
        while let Some(piece) = pieces.next().await {
            buffer.extend(piece.map_err(|error| CompareError::Bucket { digest: *digest, reason: error.to_string() })?);
            if buffer.len() as u64 >= PIECE_BYTES {
                url = self.append(&url, digest, std::mem::take(&mut buffer)).await?;
            }
        }
        self.finish_upload(url, digest, buffer).await
    }

    /// This and the next one return the address with which the upload continues.
    async fn begin_upload(&self, repo: &RepoName, digest: &Digest) -> Result<Url, CommandError> {
        let uploads = format!("/v2/{repo}/blobs/uploads/?digest-algorithm={}", digest.algorithm().name());
        let url = self.connection.url(&uploads)?;
        let started = self.send(&format!("push {digest}"), Request::post(url.as_str()), Bytes::new()).await?;
        Ok(next(&url, &started).ok_or_else(|| self.connection.invalid_address())?)
    }

    async fn append(&self, url: &Url, digest: &Digest, piece: Vec<u8>) -> Result<Url, CommandError> {
        let appended = self.send(&format!("push {digest}"), Request::patch(url.as_str()), piece.into()).await?;
        Ok(next(url, &appended).ok_or_else(|| self.connection.invalid_address())?)
    }

    async fn finish_upload(&self, mut url: Url, digest: &Digest, rest: Vec<u8>) -> Result<(), CommandError> {
        url.query_pairs_mut().append_pair("digest", &digest.to_string());
        self.send(&format!("push {digest}"), Request::put(url.as_str()), rest.into()).await.map(drop)
    }

    pub(super) async fn push_blob(&self, repo: &RepoName, digest: &Digest, path: &Path) -> Result<(), CommandError> {
        let mut url = self.begin_upload(repo, digest).await?;
        let mut file = File::open(path).await.map_err(CommandError::file(path))?;
        let is_encrypted = path.extension().is_some_and(|ending| ending == "enc");
        let mut decryptor = is_encrypted.then(|| Decryptor::new(&digest.to_string(), Arc::clone(&self.folder_keys)));
        let unreadable = |error| CommandError::file(path)(std::io::Error::other(error));
        loop {
            let mut piece = Vec::new();
            (&mut file).take(PIECE_BYTES).read_to_end(&mut piece).await.map_err(CommandError::file(path))?;
            let is_last = (piece.len() as u64) < PIECE_BYTES;
            if let Some(decryptor) = &mut decryptor {
                piece = decryptor.update(&piece).map_err(unreadable)?;
            }
            if let Some(decryptor) = decryptor.take_if(|_| is_last) {
                piece.extend(decryptor.finish().map_err(unreadable)?);
            }
            if piece.is_empty() {
                break;
            }
            url = self.append(&url, digest, piece).await?;
        }
        self.finish_upload(url, digest, Vec::new()).await
    }

    /// Whether the cluster has a manifest or a blob.
    async fn has(&self, path: &str) -> Result<bool, CommandError> {
        let request = Request::builder().method(Method::HEAD).uri(self.connection.url(path)?.as_str());
        let response = self.request(request, Bytes::new()).await?;
        match response.status().as_u16() {
            200 => Ok(true),
            404 => Ok(false),
            403 if self.is_quarantined(path).await? => Ok(true),
            _ => Err(refused(&format!("look up {path}"), &response).into()),
        }
    }

    /// The response to `HEAD` has no body that would tell a quarantine from a missing role.
    async fn is_quarantined(&self, path: &str) -> Result<bool, CommandError> {
        let response = self.request(Request::get(self.connection.url(path)?.as_str()), Bytes::new()).await?;
        let error: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        Ok(error["errors"][0]["detail"]["quarantined"].is_string())
    }

    /// Sends a request that must succeed.
    async fn send(
        &self,
        action: &str,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<Response<Bytes>, CommandError> {
        let response = self.request(request, body).await?;
        if response.status().is_success() { Ok(response) } else { Err(refused(action, &response).into()) }
    }

    async fn request(&self, mut request: http::request::Builder, body: Bytes) -> Result<Response<Bytes>, CommandError> {
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        Ok(self.connection.exchange(request, body, WITHIN).await?)
    }
}

/// Whether the cluster has the last change that the folder has of a tag, or the same one from a later push. An earlier
/// one is not enough: the lost part may have returned the tag to an older image.
fn is_known(moves: &[TagMove], image: &FolderImage) -> bool {
    let is_same = |change: &TagMove| change.digest == Some(image.digest);
    // The latest change comes first, and then the tag points to the image anyway.
    moves.first().is_some_and(is_same)
        || moves.iter().any(|change| is_same(change) && parse_moment(&change.at) >= Some(image.at_ms))
}

/// The address with which an upload continues.
fn next(url: &Url, response: &Response<Bytes>) -> Option<Url> {
    url.join(response.headers().get(LOCATION)?.to_str().ok()?).ok()
}

fn refused(action: &str, response: &Response<Bytes>) -> CompareError {
    let body = String::from_utf8_lossy(response.body()).chars().take(300).collect();
    CompareError::Refused { action: action.to_owned(), status: response.status().as_u16(), body }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Digest, FolderImage, TagMove, is_known};
    use portolan_units::time::rfc3339;

    #[test]
    fn a_tag_that_the_lost_part_has_returned_to_an_older_image_is_missing() {
        let image = FolderImage {
            repo: "team/app".parse().unwrap(),
            tag: Some("v1".parse().unwrap()),
            digest: Digest::sha256_of(b"a"),
            at_ms: 5_000,
            by: String::new(),
        };
        for (moves, expected) in [
            (&[("a", 1_000)][..], true),
            (&[], false),
            (&[("b", 2_000), ("a", 1_000)], false),
            (&[("b", 6_000), ("a", 5_000)], true),
            (&[("b", 6_000), ("c", 5_000)], false),
        ] {
            let moves: Vec<TagMove> = (1..)
                .zip(moves)
                .map(|(revision, (content, at_ms))| TagMove {
                    revision,
                    digest: Some(Digest::sha256_of(content.as_bytes())),
                    by: String::new(),
                    at: rfc3339(*at_ms),
                })
                .collect();
            assert_eq!(is_known(&moves, &image), expected, "{moves:?}");
        }
    }
}
