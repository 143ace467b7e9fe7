//! A Kubernetes cluster with one node, for tests of the chart. `kubernetes.sh` runs its programs.

use crate::image::Image;
use crate::installed::folder_or_skip;
use crate::tool::Home;
use crate::{Result, layout, wait};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Child;

/// Address of the node. It has the node ports of services, too.
pub const NODE_ADDRESS: &str = "10.250.0.1";

const SCRIPT: &str = include_str!("kubernetes.sh");
/// Time limit for the start of all programs, on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(120);
/// User of the nodes in the image of Portolan.
const IMAGE_USER: u32 = 65_532;

/// A running cluster. Dropping it kills all processes.
pub struct Kubernetes {
    // The first field, so that the processes end before their files are removed.
    processes: Child,
    home: Home,
    programs: PathBuf,
}

/// The folder with the programs of Kubernetes, if `deploy/test.sh` has installed them and this process may run them. If
/// not, prints that the test is skipped.
#[must_use]
pub fn kubernetes_or_skip(test: &str) -> Option<PathBuf> {
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    if routes.lines().count() > 1 {
        eprintln!("skipped: {test} (it changes the network: run it with chaos-tests/isolate.sh)");
        return None;
    }
    folder_or_skip("PORTOLAN_KUBERNETES", test)
}

/// An image that runs for ever. Images with another `content` have another layer.
///
/// # Errors
/// When this machine has no busybox.
pub fn sleeping_image(content: &str) -> Result<Image> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in [("sleep", fs::read("/bin/busybox")?), ("content", content.as_bytes().to_vec())] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        header.set_mtime(0);
        archive.append_data(&mut header, name, bytes.as_slice())?;
    }
    Ok(Image::with_command(&[archive.into_inner()?], "amd64", &["/sleep", "1000000"]))
}

/// The program from which the kubelet gets credentials for registries.
pub struct CredentialPlugin {
    pub name: &'static str,
    pub script: &'static str,
    /// A `CredentialProviderConfig`.
    pub config: String,
}

impl Kubernetes {
    /// Starts a cluster. `programs` is the folder of [`kubernetes_or_skip`].
    ///
    /// # Errors
    /// With the log of the script, when the cluster is not ready within the time limit.
    pub async fn start(programs: &Path, plugin: &CredentialPlugin) -> Result<Self> {
        let (home, programs) = (Home::new()?, programs.join("bin"));
        fs::write(home.path().join("kubernetes.sh"), SCRIPT)?;
        fs::write(home.path().join("providers.yaml"), &plugin.config)?;
        fs::write(home.path().join(plugin.name), plugin.script)?;
        home.run("chmod", &["+x", plugin.name]).await?;
        // Every pod has a process of this image.
        layout::write_image(&home.path().join("pause"), &sleeping_image("")?, "1")?;
        home.run("tar", &["-C", "pause", "-cf", "pause.tar", "."]).await?;
        let (folder, path) = (home.path().display().to_string(), programs.display().to_string());
        // With the first process, the kernel ends all others, those in containers included.
        let isolated = ["--pid", "--fork", "--kill-child", "--mount", "--mount-proc"];
        let script = ["sh", "kubernetes.sh", &path, &folder];
        let mut processes = home.start("kubernetes.log", "unshare", &[&isolated[..], &script].concat())?;
        let ready = wait::until("Kubernetes", READY_WITHIN, || {
            let ended = processes.try_wait().ok().flatten();
            std::future::ready(match ended {
                _ if home.path().join("ready").exists() => Ok(true),
                Some(_) => Ok(false),
                None => Err("it is starting".to_owned()),
            })
        });
        if ready.await.is_ok_and(|is_ready| is_ready) {
            return Ok(Self { processes, home, programs });
        }
        let log = fs::read_to_string(home.path().join("kubernetes.log"))?;
        Err(format!("Kubernetes does not start: {log}").into())
    }

    /// Folder with the files of the cluster. Relative paths in arguments refer to it.
    #[must_use]
    pub const fn home(&self) -> &Home {
        &self.home
    }

    /// Runs `kubectl` and returns its standard output.
    ///
    /// # Errors
    /// When the command fails.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        self.run("kubectl", arguments).await
    }

    /// Runs `helm` and returns its standard output.
    ///
    /// # Errors
    /// When the command fails.
    pub async fn helm(&self, arguments: &[&str]) -> Result<String> {
        self.run("helm", arguments).await
    }

    /// Runs a script that may call `kubectl`.
    ///
    /// # Errors
    /// One of its commands fails.
    pub async fn shell(&self, script: &str) -> Result<String> {
        let script = format!("export KUBECONFIG=kubeconfig PATH={}:$PATH\n{script}", self.programs.display());
        self.home.run("sh", &["-ec", &script]).await
    }

    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let program = self.programs.join(program).display().to_string();
        self.home.run(&program, &[&["--kubeconfig", "kubeconfig"], arguments].concat()).await
    }

    /// Creates objects.
    ///
    /// # Errors
    /// When the cluster refuses one.
    pub async fn create(&self, objects: &[Value]) -> Result<()> {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        fs::write(self.home.path().join("objects.json"), list.to_string())?;
        self.kubectl(&["create", "--filename", "objects.json"]).await.map(drop)
    }

    /// Gives the node an image, so that it need not pull it.
    ///
    /// # Errors
    /// When the archive is not an image.
    pub async fn import(&self, archive: &Path) -> Result<()> {
        let archive = archive.display().to_string();
        let import = ["--address", "containerd.sock", "--namespace", "k8s.io", "images", "import", &archive];
        self.home.run("ctr", &import).await.map(drop)
    }

    /// Creates empty volumes of 1 GiB for the claims of nodes, because nothing in the cluster does.
    ///
    /// # Errors
    /// When a folder cannot be created.
    pub async fn create_volumes(&self, count: usize) -> Result<()> {
        let mut volumes = Vec::new();
        for number in 0..count {
            let folder = self.home.path().join(format!("volume-{number}"));
            fs::create_dir(&folder)?;
            chown(&folder, Some(IMAGE_USER), Some(IMAGE_USER))?;
            volumes.push(json!({
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": format!("volume-{number}")},
                "spec": {
                    "capacity": {"storage": "1Gi"},
                    "accessModes": ["ReadWriteOnce"],
                    "hostPath": {"path": folder},
                },
            }));
        }
        self.create(&volumes).await
    }

    /// Ends all processes.
    ///
    /// # Errors
    /// When they do not end.
    pub async fn stop(mut self) -> Result<()> {
        Ok(self.processes.kill().await?)
    }
}
