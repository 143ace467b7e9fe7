//! A registry client of one node. Each probe uses a new connection and signs in anew, like a client that has just
//! started.

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response, StatusCode, header};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::query::encode;
use portolan_cli::client::{ClientError, NodeClient};
use portolan_cli::node_connection::USER_AGENT;
use portolan_cli::node_route::NodeRoute;
use portolan_https::SendError;
use portolan_oci::media_type::{OCI_CONFIG, OCI_MANIFEST};
use portolan_oci::{Digest, ErrorBody, ManifestError, ParsedManifest, manifest};
use portolan_registry::AccessMode;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// Time limit of a request. Common clients give up after this time, too.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of concurrent requests while the images are listed.
const CONCURRENT: usize = 8;
/// Largest body that a probe reads. Manifests have up to 4 MiB.
const MAX_BYTES: usize = 8 << 20;

/// Why a probe failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    /// The node issues no access token.
    #[error("no access token: {}", .0.reason())]
    Access(#[from] ClientError),
    /// There is no response.
    #[error("no response: {}", .0.root_cause())]
    Connection(#[from] SendError),
    /// The response is an error.
    #[error("{status}: {message}")]
    Status {
        status: StatusCode,
        /// The message of the node.
        message: String,
    },
    /// The address of the node is invalid.
    #[error("invalid request: {0}")]
    Request(#[from] http::Error),
    /// The response is not a manifest.
    #[error("{0}")]
    Manifest(#[from] ManifestError),
    /// The response has other bytes than those that were pushed.
    #[error("the bytes differ from those that were pushed")]
    WrongBytes,
}

/// A small image without layers. Each one has different bytes.
pub(super) struct ProbeImage {
    pub(super) tag: String,
    config: Bytes,
    manifest: Bytes,
}

impl ProbeImage {
    /// Creates the image of a tag in the repository of a drill.
    pub(super) fn new(repo: &str, tag: String) -> Self {
        let rootfs = json!({ "type": "layers", "diff_ids": [] });
        let config =
            json!({ "architecture": "amd64", "os": "linux", "author": format!("{repo}:{tag}"), "rootfs": rootfs });
        let config = config.to_string();
        let descriptor = json!({
            "mediaType": OCI_CONFIG,
            "digest": Digest::sha256_of(config.as_bytes()).to_string(),
            "size": config.len(),
        });
        let manifest = json!({ "schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": descriptor, "layers": [] });
        Self { tag, config: config.into(), manifest: manifest.to_string().into() }
    }
}

/// A response with an access token.
#[derive(Deserialize)]
struct ProbeToken {
    token: String,
}

/// A response with the names of repositories or tags.
#[derive(Deserialize)]
struct ProbeNames {
    #[serde(alias = "repositories", alias = "tags")]
    names: Vec<String>,
}

/// A registry client of one node.
pub(super) struct ProbeClient {
    /// Gets the access tokens; `None` if the cluster is open.
    access: Option<NodeClient>,
    route: NodeRoute,
}

impl ProbeClient {
    /// Creates a client of the same server as `client`.
    ///
    /// # Errors
    /// Fails if the node does not answer, or demands credentials that the command does not have.
    pub(super) async fn open(client: NodeClient) -> Result<Self, ClientError> {
        let access = client.call(&READ_ACCESS, &[]).await?.data;
        let is_open = access.mode == AccessMode::Open;
        if !is_open {
            // The client signs in only when a node demands that, and a request for a token never does.
            client.get("/v2/").await?;
        }
        Ok(Self { route: client.route().clone(), access: (!is_open).then_some(client) })
    }

    /// Lists up to `limit` images, as repositories with a tag. The repositories are spread over the alphabet, without
    /// those below `excluded`.
    ///
    /// # Errors
    /// Fails if the node does not list its repositories. Those without a readable list of tags are left out.
    pub(super) async fn images(&self, limit: usize, excluded: &str) -> Result<Vec<(String, String)>, ProbeError> {
        let mut repos = self.connect("registry:catalog:*").await?.names("/v2/_catalog?n=1000").await?;
        repos.retain(|repo| !repo.starts_with(excluded));
        let step = repos.len().div_ceil(limit).max(1);
        let tagged = repos.into_iter().step_by(step).map(|repo| async move {
            let connection = self.connect(&format!("repository:{repo}:pull")).await.ok()?;
            // The last tag in the alphabet is often the newest version.
            let tag = connection.names(&format!("/v2/{repo}/tags/list?n=100")).await.ok()?.pop()?;
            Some((repo, tag))
        });
        let found: Vec<_> = stream::iter(tagged).buffer_unordered(CONCURRENT).collect().await;
        Ok(found.into_iter().flatten().collect())
    }

    /// Pulls an image for one platform: reads its manifest, and the last byte of each blob that it needs.
    ///
    /// # Errors
    /// See [`ProbeError`].
    pub(super) async fn pull(&self, repo: &str, tag: &str) -> Result<(), ProbeError> {
        let connection = self.connect(&format!("repository:{repo}:pull")).await?;
        let mut manifest = connection.manifest(repo, tag).await?;
        while let Some(platform) = manifest.manifests.first() {
            manifest = connection.manifest(repo, &platform.digest.to_string()).await?;
        }
        for blob in &manifest.blobs {
            let request = Request::get(connection.url(&format!("/v2/{repo}/blobs/{}?redirect=false", blob.digest)));
            match connection.send(request.header(header::RANGE, "bytes=-1"), Bytes::new()).await {
                // Such a blob is empty.
                Ok(_) | Err(ProbeError::Status { status: StatusCode::RANGE_NOT_SATISFIABLE, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Pushes an image.
    ///
    /// # Errors
    /// See [`ProbeError`].
    pub(super) async fn push(&self, repo: &str, image: &ProbeImage) -> Result<(), ProbeError> {
        let connection = self.connect(&format!("repository:{repo}:pull,push")).await?;
        let digest = Digest::sha256_of(&image.config);
        let upload = Request::post(connection.url(&format!("/v2/{repo}/blobs/uploads/?digest={digest}")));
        connection.send(upload, image.config.clone()).await?;
        let put = Request::put(connection.url(&format!("/v2/{repo}/manifests/{}", image.tag)));
        connection.send(put.header(header::CONTENT_TYPE, OCI_MANIFEST), image.manifest.clone()).await?;
        Ok(())
    }

    /// Pulls an image, and compares every byte.
    ///
    /// # Errors
    /// See [`ProbeError`].
    pub(super) async fn compare(&self, repo: &str, image: &ProbeImage) -> Result<(), ProbeError> {
        let connection = self.connect(&format!("repository:{repo}:pull")).await?;
        let digest = Digest::sha256_of(&image.config);
        for (target, expected) in [
            (format!("/v2/{repo}/manifests/{}", image.tag), &image.manifest),
            (format!("/v2/{repo}/blobs/{digest}?redirect=false"), &image.config),
        ] {
            let response = connection.send(Request::get(connection.url(&target)), Bytes::new()).await?;
            if response.body() != expected {
                return Err(ProbeError::WrongBytes);
            }
        }
        Ok(())
    }

    /// Deletes an image.
    ///
    /// # Errors
    /// See [`ProbeError`].
    pub(super) async fn delete(&self, repo: &str, image: &ProbeImage) -> Result<(), ProbeError> {
        let connection = self.connect(&format!("repository:{repo}:pull,push,delete")).await?;
        let digest = Digest::sha256_of(&image.manifest);
        let request = Request::delete(connection.url(&format!("/v2/{repo}/manifests/{digest}")));
        connection.send(request, Bytes::new()).await?;
        Ok(())
    }

    /// Prepares a new connection with an access token for this scope.
    async fn connect(&self, scope: &str) -> Result<ProbeConnection, ProbeError> {
        let authorization = match &self.access {
            Some(client) => {
                let target = format!("/v2/token?service=portolan&scope={}", encode(scope));
                let ProbeToken { token } = client.parse(&client.get(&target).await?)?;
                Some(format!("Bearer {token}"))
            }
            None => None,
        };
        Ok(ProbeConnection { route: self.route.reconnected()?, authorization })
    }
}

struct ProbeConnection {
    route: NodeRoute,
    authorization: Option<String>,
}

impl ProbeConnection {
    fn url(&self, target: &str) -> String {
        format!("{}{target}", self.route.origin())
    }

    async fn manifest(&self, repo: &str, reference: &str) -> Result<ParsedManifest, ProbeError> {
        let request = Request::get(self.url(&format!("/v2/{repo}/manifests/{reference}")));
        let response = self.send(request, Bytes::new()).await?;
        let media_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        Ok(manifest::parse(media_type, response.body())?)
    }

    async fn names(&self, target: &str) -> Result<Vec<String>, ProbeError> {
        let response = self.send(Request::get(self.url(target)), Bytes::new()).await?;
        // Another program may have answered.
        Ok(serde_json::from_slice(response.body()).map_or_else(|_| Vec::new(), |ProbeNames { names }| names))
    }

    /// Sends a request, and returns the response if it is a success.
    async fn send(&self, request: http::request::Builder, body: Bytes) -> Result<Response<Bytes>, ProbeError> {
        // The user agent keeps probes out of the usage statistics.
        let request = request.header(header::USER_AGENT, USER_AGENT);
        let request = match &self.authorization {
            Some(authorization) => request.header(header::AUTHORIZATION, authorization),
            None => request,
        };
        let response = self.route.http.send(request.body(body)?, TIMEOUT, MAX_BYTES).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let message = serde_json::from_slice::<ErrorBody>(response.body()).ok().and_then(|mut body| body.errors.pop());
        Err(ProbeError::Status { status, message: message.map(|entry| entry.message).unwrap_or_default() })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{NodeClient, ProbeClient, ProbeError, ProbeImage};
    use portolan_cli::credentials::ClientCredential;
    use portolan_cli::fake_node::{ReceivedRequest, error_body, serve};
    use portolan_oci::manifest;
    use serde_json::json;

    /// Serves one image. `mode` is that of the cluster.
    fn serve_image(mode: &'static str) -> String {
        let image = ProbeImage::new("team/app", "v1".to_owned());
        let [config, manifest] = [image.config, image.manifest].map(|bytes| String::from_utf8(bytes.to_vec()).unwrap());
        serve(move |request: &ReceivedRequest| {
            let authorization = request.authorization.as_deref().unwrap_or_default();
            let is_permitted = mode == "open" || authorization == "Bearer token-of-ci";
            match request.line.as_str() {
                "GET /api/v1/access" => {
                    let access = json!({"mode": mode, "cluster_id": "c", "node": "us-1", "node_id": 2,
                        "cut_off_limit_ms": null, "providers": []});
                    (200, access.to_string())
                }
                "GET /v2/" if authorization.starts_with("Basic ") => (200, "{}".to_owned()),
                line if line.starts_with("GET /v2/token?") && authorization.starts_with("Basic ") => {
                    (200, json!({"token": "token-of-ci"}).to_string())
                }
                "GET /v2/team/app/manifests/v1" if is_permitted => (200, manifest.clone()),
                line if line.starts_with("GET /v2/team/app/blobs/") && is_permitted => (200, config.clone()),
                _ => (401, error_body("UNAUTHORIZED", "sign in")),
            }
        })
    }

    #[tokio::test]
    async fn probes_pull_with_the_rights_of_the_user() {
        for mode in ["open", "enforce"] {
            let client = NodeClient::signed_in(&serve_image(mode), ClientCredential::password("ci", "secret")).unwrap();
            let client = ProbeClient::open(client).await.unwrap();
            client.pull("team/app", "v1").await.unwrap();
            client.compare("team/app", &ProbeImage::new("team/app", "v1".to_owned())).await.unwrap();
            let other = ProbeImage::new("team/web", "v1".to_owned());
            let error = client.compare("team/app", &other).await.unwrap_err();
            assert!(matches!(error, ProbeError::WrongBytes), "{error}");
            let error = client.pull("team/app", "v2").await.unwrap_err().to_string();
            assert_eq!(error, "401 Unauthorized: sign in");
        }
    }

    #[test]
    fn a_node_accepts_the_manifests_of_probes() {
        let image = ProbeImage::new("team/app", "v1".to_owned());
        let parsed = manifest::parse(Some(super::OCI_MANIFEST), &image.manifest).unwrap();
        let sizes: Vec<u64> = parsed.blobs.iter().map(|blob| blob.size).collect();
        assert_eq!(sizes, [image.config.len() as u64]);
    }
}
