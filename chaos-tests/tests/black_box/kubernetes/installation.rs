//! The chart in a Kubernetes cluster, with an admin and clients.

use super::pod_tokens::plugin;
use crate::packages::image_archive;
use portolan_test_kit::image::Image;
use portolan_test_kit::installed::packages_or_skip;
use portolan_test_kit::kubernetes::{Kubernetes, NODE_ADDRESS, kubernetes_or_skip};
use portolan_test_kit::{Result, layout, tool, wait};
use serde_json::{Value, json};
use std::time::Duration;

/// Time limit for each step, on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(120);
pub(super) const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/chart");
/// Port of the registry on the node.
const PORT: u16 = 30_500;
const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-south"];

/// Starts a cluster with the image of Portolan, or prints that the test is skipped.
pub(super) async fn start_cluster(test: &str) -> Result<Option<Kubernetes>> {
    let programs = ["ctr", "runc", "skopeo", "iptables", "busybox"];
    if !programs.iter().all(|program| tool::installed_or_skip(program, test)) || !tool::root_or_skip(test) {
        return Ok(None);
    }
    let Some((packages, programs)) = packages_or_skip(test).zip(kubernetes_or_skip(test)) else { return Ok(None) };
    let kubernetes = Kubernetes::start(&programs, &plugin(&registry())?).await?;
    kubernetes.import(&packages.join(image_archive())).await?;
    Ok(Some(kubernetes))
}

/// Values for a node in each region, on a machine without much space. Changes of the members take seconds.
fn values() -> Value {
    json!({
        "regions": REGIONS.map(|name| json!({"name": name, "replicas": 1})),
        "storage": {"size": "1Gi"},
        "resources": null,
        "service": {"type": "NodePort", "nodePort": PORT},
        "tls": {"names": [NODE_ADDRESS]},
        "settings": {
            "cluster.promote_after_ms": "1s",
            "cluster.down_after_ms": "3s",
            "limits.leave_ms": "2s",
            "reads.linearizable_timeout_ms": "4s",
        },
    })
}

/// The address of the registry for all clients.
pub(super) fn registry() -> String {
    format!("{NODE_ADDRESS}:{PORT}")
}

/// The installed chart, with the login of its admin.
pub(super) struct Installation {
    pub(super) kubernetes: Kubernetes,
    /// Name and secret of the admin.
    pub(super) login: String,
}

impl Installation {
    /// Installs the chart, as its notes describe.
    pub(super) async fn new(kubernetes: Kubernetes) -> Result<Self> {
        std::fs::write(kubernetes.home().path().join("values.json"), values().to_string())?;
        kubernetes.create_volumes(REGIONS.len() + 1).await?;
        let install = ["install", "portolan", CHART, "--values", "values.json", "--wait", "--timeout", "3m"];
        let notes = kubernetes.helm(&install).await?;
        // The notes have the command for the first admin.
        let command = notes.lines().find_map(|line| line.trim().strip_prefix("kubectl ")?.split_once(" exec "));
        let (_, command) = command.ok_or_else(|| format!("no command in {notes}"))?;
        wait::until("a node that accepts changes", WITHIN, async || {
            let health = ["exec", "statefulset/portolan-eu-west", "--", "portolan", "health", "--write"];
            kubernetes.kubectl(&health).await.map_err(|error| error.to_string())
        })
        .await?;
        let words: Vec<&str> = ["exec"].into_iter().chain(command.split(' ')).chain(["--json"]).collect();
        let admin: Value = serde_json::from_str(&kubernetes.kubectl(&words).await?)?;
        let login = format!("admin:{}", admin["secret"].as_str().ok_or("the admin has no secret")?);
        Ok(Self { kubernetes, login })
    }

    /// Lets containerd and skopeo trust the CA of the Portolan cluster, with the script for such machines.
    pub(super) async fn trust_registry(&self) -> Result<()> {
        let script = self.portolan(&["client-config", "containerd", "--name", &registry()]).await?;
        let home = self.kubernetes.home();
        // The folder that `kubernetes.sh` gives containerd.
        let script = script.replace("/etc/containerd/certs.d", &home.path().join("hosts").display().to_string());
        assert!(!script.contains("\"/etc/"), "it would change this machine: {script}");
        std::fs::write(home.path().join("trust.sh"), script)?;
        home.run("sh", &["trust.sh"]).await.map(drop)
    }

    /// Runs a command in the pod of the first region.
    pub(super) async fn portolan(&self, arguments: &[&str]) -> Result<String> {
        self.kubernetes
            .kubectl(&[&["exec", "statefulset/portolan-eu-west", "--", "portolan"], arguments].concat())
            .await
    }

    /// Pushes an image.
    pub(super) async fn push(&self, name: &str, image: &Image) -> Result<()> {
        let home = self.kubernetes.home();
        layout::write_image(&home.path().join("pushed"), image, "v1")?;
        let (certificates, target) = (format!("hosts/{}", registry()), format!("docker://{}/{name}", registry()));
        let login = ["--dest-cert-dir", &certificates, "--dest-creds", &self.login];
        home.run("skopeo", &[&["copy"], &login[..], &["oci:pushed:v1", &target]].concat()).await.map(drop)
    }

    /// Pulls an image with all its layers. Like a container engine, the client repeats failed requests.
    pub(super) async fn pull(&self, name: &str) -> Result<()> {
        let home = self.kubernetes.home();
        let _ = std::fs::remove_dir_all(home.path().join("pulled"));
        let (certificates, source) = (format!("hosts/{}", registry()), format!("docker://{}/{name}", registry()));
        let login = ["--src-cert-dir", &certificates, "--src-creds", &self.login];
        home.run("skopeo", &[&["copy", "--retry-times", "3"], &login[..], &[&source, "dir:pulled"]].concat())
            .await
            .map(drop)
    }
}
