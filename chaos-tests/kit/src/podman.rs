//! Runs containers with podman. Each test has its own images and containers, in a temporary folder.

use crate::Result;
use crate::tool::{Home, is_installed};

/// Options of `podman run` for machines on which root may not raise limits. Without them, the container does not start.
const LIMITS: [&str; 4] = ["--ulimit", "nofile=16384:16384", "--ulimit", "nproc=4096:4096"];

/// podman with an empty store. Dropping it removes the containers. Requires root.
pub struct Podman {
    home: Home,
    /// Options before each command.
    store: Vec<String>,
}

impl Podman {
    /// Creates an empty store.
    ///
    /// # Errors
    /// When its folder cannot be created.
    pub fn new() -> Result<Self> {
        let home = Home::new()?;
        let folder = |name: &str| home.path().join(name).display().to_string();
        let [storage, run, tmp] = ["storage", "run", "tmp"].map(folder);
        // This driver works on any file system.
        let store = ["--storage-driver", "vfs", "--root", &storage, "--runroot", &run, "--tmpdir", &tmp];
        let mut store = store.map(str::to_owned).to_vec();
        // podman prefers crun, which does not support machines with both versions of cgroups.
        if is_installed("runc") {
            store.push("--runtime=runc".to_owned());
        }
        Ok(Self { home, store })
    }

    /// The home folder of podman. Relative paths in arguments refer to it.
    #[must_use]
    pub const fn home(&self) -> &Home {
        &self.home
    }

    /// Runs a command and returns its standard output.
    ///
    /// # Errors
    /// When the command fails.
    pub async fn command(&self, arguments: &[&str]) -> Result<String> {
        let store = self.store.iter().map(String::as_str);
        self.home.run("podman", &store.chain(arguments.iter().copied()).collect::<Vec<_>>()).await
    }

    /// Starts a container in the background. `arguments` are options, the image and its command.
    ///
    /// # Errors
    /// When the container does not start.
    pub async fn start(&self, name: &str, arguments: &[&str]) -> Result<()> {
        self.run(&[&["--detach", "--name", name, "--hostname", name], arguments].concat()).await.map(drop)
    }

    /// Runs a container in the network of this test until it ends, and returns its standard output.
    ///
    /// # Errors
    /// When it fails. The message has its standard error.
    pub async fn run(&self, arguments: &[&str]) -> Result<String> {
        self.command(&[&["run", "--network", "host"], &LIMITS[..], arguments].concat()).await
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        let remove = ["rm", "--all", "--force", "--time", "0", "--volumes"];
        let removed = std::process::Command::new("podman").args(&self.store).args(remove).output();
        if !removed.as_ref().is_ok_and(|output| output.status.success()) {
            eprintln!("podman cannot remove the containers of a test: {removed:?}");
        }
    }
}
