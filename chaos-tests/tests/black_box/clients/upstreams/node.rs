//! One node with the commands and requests that tests of upstreams need.

use super::mock::{LOGIN, MockBehaviour, MockRegistry, parsed};
use super::origin::{WITHIN, status, words};
use crate::operator_cli::{CommandOutput, portolan};
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::tool::Home;
use serde_json::Value;

pub(super) struct UpstreamNode {
    pub(super) cluster: Cluster,
    pub(super) client: Registry,
    files: Home,
}

impl UpstreamNode {
    pub(super) async fn start() -> Result<Self> {
        Self::with(Options { regions: vec!["eu"], ..Options::patient() }).await
    }

    pub(super) async fn with(options: Options) -> Result<Self> {
        let cluster = Cluster::start(options).await?;
        Ok(Self { client: cluster.admin_registry(0, WITHIN), cluster, files: Home::new()? })
    }

    /// Starts a mock as the upstream of a prefix. `arguments` are the prefix and further options.
    pub(super) async fn mock(&self, behaviour: MockBehaviour, arguments: &str) -> Result<MockRegistry> {
        let mock = MockRegistry::start(behaviour).await?;
        let other = mock.address.replace("127.0.0.1", "localhost");
        self.run(&format!("upstream set {arguments} --url http://{} --allow-host {other}", mock.address)).await?;
        Ok(mock)
    }

    fn file(&self, name: &str, text: &str) -> Result<String> {
        let path = self.files.path().join(name);
        std::fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// The option for the valid login.
    pub(super) fn login(&self) -> Result<String> {
        Ok(format!("--credentials-file {}", self.file("login", LOGIN)?))
    }

    /// The command that imports these lines.
    pub(super) fn import_of(&self, prefix: &str, lines: &str) -> Result<String> {
        Ok(format!("upstream import {prefix} --from {} --wait", self.file("list", lines)?))
    }

    async fn output(&self, line: &str) -> Result<CommandOutput> {
        let node = &self.cluster.nodes()[0];
        let token = node.data.join("admin.token").display().to_string();
        portolan(&[words(line), vec!["--server", &node.registry, "--token-file", &token]].concat()).await
    }

    pub(super) async fn run(&self, line: &str) -> Result<String> {
        self.output(line).await?.success_output().map_err(|error| format!("{line}: {error}").into())
    }

    /// Checks the exit code of a command, and that it prints each of these texts.
    pub(super) async fn expect(&self, line: &str, code: i32, texts: &[&str]) -> Result<()> {
        let output = self.output(line).await?;
        let printed = output.stdout + &output.stderr;
        if output.code == Some(code) && texts.iter().all(|text| printed.contains(text)) {
            return Ok(());
        }
        Err(format!("{line}: expected {code} with {texts:?}, found {:?} with {printed}", output.code).into())
    }

    /// `path` follows `/v2/`, here and below.
    pub(super) async fn status(&self, path: &str) -> Result<u16> {
        status(&self.cluster, path).await
    }

    pub(super) async fn json(&self, path: &str) -> Result<Value> {
        Ok(self.client.get(&format!("/v2/{path}")).await?.json().await?)
    }

    pub(super) async fn delete(&self, path: &str) -> Result<u16> {
        let url = format!("http://{}/v2/{path}", self.cluster.nodes()[0].registry);
        Ok(http_client().delete(url).send().await?.status().as_u16())
    }
}

/// The same blobs with a changed manifest.
pub(super) fn edited(image: &Image, change: impl FnOnce(&mut Value)) -> Image {
    let mut manifest = parsed(&image.manifest);
    change(&mut manifest);
    Image { manifest: Blob::new(manifest.to_string().into_bytes()), ..image.clone() }
}

pub(super) fn digest_of(image: &Image) -> String {
    image.manifest.digest.to_string()
}
