//! Machines with Debian and systemd, on which tests install the packages of Portolan. They are containers.

use crate::podman::Podman;
use crate::{Result, wait};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time limit for the boot of a machine.
const BOOTED_WITHIN: Duration = Duration::from_secs(60);

/// Folder of the packages on each machine.
pub const PACKAGES: &str = "/packages";

/// The packages that `deploy/test.sh packages` has built, if there are any. If not, prints that the test is skipped.
#[must_use]
pub fn packages_or_skip(test: &str) -> Option<PathBuf> {
    folder_or_skip("PORTOLAN_PACKAGES", test)
}

/// The files of the Debian system that `deploy/test.sh` has prepared, if there is one. If not, prints that the test is
/// skipped.
#[must_use]
pub fn debian_or_skip(test: &str) -> Option<PathBuf> {
    folder_or_skip("PORTOLAN_DEBIAN_ROOT", test)
}

/// The folder that a variable names. Without it, reports that the test is skipped.
#[must_use]
pub fn folder_or_skip(variable: &str, test: &str) -> Option<PathBuf> {
    let folder = std::env::var_os(variable).map(PathBuf::from);
    if folder.is_none() {
        eprintln!("skipped: {test} ({variable} is not set)");
    }
    folder
}

/// A running machine. It shares the network of the test. Dropping it stops the machine and removes its files.
pub struct DebianMachine {
    podman: Podman,
    name: String,
}

impl DebianMachine {
    /// Boots a machine with a copy of the files in `root`, and with the folder `packages` as [`PACKAGES`].
    ///
    /// # Errors
    /// When it does not boot within the time limit.
    pub async fn boot(name: &str, root: &Path, packages: &Path) -> Result<Self> {
        let podman = Podman::new()?;
        let files = format!("{}:O", root.display());
        let volume = format!("{}:{PACKAGES}:ro", packages.display());
        let options = ["--privileged", "--systemd", "always", "--volume", &volume, "--rootfs", &files];
        // The settings of the kernel are those of the whole machine.
        let init = ["/sbin/init", "systemd.mask=systemd-sysctl.service"];
        podman.start(name, &[&options[..], &init].concat()).await?;
        let machine = Self { podman, name: name.to_owned() };
        wait::until("systemd to boot", BOOTED_WITHIN, async || {
            let state =
                machine.shell("systemctl is-system-running || true").await.map_err(|error| error.to_string())?;
            // Some units of Debian fail in a container.
            if ["running", "degraded"].contains(&state.trim()) { Ok(()) } else { Err(state) }
        })
        .await?;
        Ok(machine)
    }

    /// Runs a command as root and returns its standard output.
    ///
    /// # Errors
    /// When it fails. The message has its standard error.
    pub async fn run(&self, command: &[&str]) -> Result<String> {
        self.podman.command(&[&["exec", &self.name], command].concat()).await
    }

    /// [`Self::run`] for a line of shell.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn shell(&self, line: &str) -> Result<String> {
        self.run(&["sh", "-c", line]).await
    }

    /// The log of a unit.
    ///
    /// # Errors
    /// When the journal cannot be read.
    pub async fn log(&self, unit: &str) -> Result<String> {
        self.run(&["journalctl", "--no-pager", "--output=cat", "--unit", unit]).await
    }
}
