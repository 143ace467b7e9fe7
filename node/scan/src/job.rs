//! The folder of one scan, and the two steps of Trivy in it.

use crate::child::{self, JobLimits, TrivyOutput};
use crate::database::DatabaseKind;
use crate::error::TrivyError;
use crate::output::{MatchOutput, names_a_system};
use crate::sandbox::SANDBOX_COMMAND;
use std::path::{Path, PathBuf};
use tokio::fs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// Trivy opens no socket with these, and writes nothing outside its working folder.
const OFFLINE: &str = "--offline-scan --skip-db-update --skip-java-db-update --skip-vex-repo-update \
                       --skip-version-check --disable-telemetry";
const IN_MEMORY: &str = "--cache-dir cache --cache-backend memory";
const ON_DISK: &str = "--cache-dir cache --cache-backend fs";
/// The same cache, but with the Java database.
const WITH_JAVA: &str = "--cache-dir java --cache-backend fs";
const FINDINGS: &str = "--format json --scanners vuln --list-all-pkgs=false";
/// Trivy ignores the release file of a system that it does not know, but its reader for Debian accepts any text. This
/// finds such a file without a second parser of layers outside the sandbox.
const ANY_SYSTEM: &str = "--pkg-types os --file-patterns debian:^(etc|usr/lib)/os-release$";
/// Makes Trivy open its database, and search it.
const PROBE: &str = r#"{"bomFormat": "CycloneDX", "specVersion": "1.5", "components": [
    {"type": "library", "bom-ref": "probe", "name": "lodash", "version": "1.0.0", "purl": "pkg:npm/lodash@1.0.0"}]}"#;

/// A folder with the plain bytes of an image. It is removed when it is dropped.
#[derive(Debug)]
pub struct JobFolder {
    pub(crate) path: PathBuf,
    databases: Vec<PathBuf>,
    has_java_database: bool,
}

impl JobFolder {
    /// Creates the folder with links to the folders of the databases. All paths are absolute.
    ///
    /// # Errors
    /// `Io`.
    pub async fn create(path: PathBuf, databases: &[(DatabaseKind, &Path)]) -> Result<Self, TrivyError> {
        let failed = TrivyError::io("create the folder of the scan");
        let has_java_database = databases.iter().any(|(kind, _)| *kind == DatabaseKind::Java);
        let folder =
            Self { path, databases: databases.iter().map(|(_, path)| path.to_path_buf()).collect(), has_java_database };
        let [cache, layers, java] = ["cache", "cache/fanal", "java"].map(|name| folder.path.join(name));
        for path in [&layers, &java] {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(path).await.map_err(failed)?;
        }
        fs::symlink(&layers, java.join("fanal")).await.map_err(failed)?;
        for (kind, database) in databases {
            let cache = if *kind == DatabaseKind::Java { &java } else { &cache };
            fs::symlink(database, cache.join(kind.folder())).await.map_err(failed)?;
        }
        Ok(folder)
    }

    /// Creates a file at a relative path.
    ///
    /// # Errors
    /// `Io`.
    pub async fn file(&self, name: &str) -> Result<fs::File, TrivyError> {
        let (path, failed) = (self.path.join(name), TrivyError::io("write the folder of the scan"));
        fs::create_dir_all(path.parent().unwrap_or(&self.path)).await.map_err(failed)?;
        fs::File::create(path).await.map_err(failed)
    }

    /// [`Self::file`] with its content.
    ///
    /// # Errors
    /// `Io`.
    pub async fn write(&self, name: &str, bytes: &[u8]) -> Result<(), TrivyError> {
        let mut file = self.file(name).await?;
        let written = async { file.write_all(bytes).await.and(file.flush().await) };
        written.await.map_err(TrivyError::io("write the folder of the scan"))
    }

    /// Returns up to `limit` bytes of a file.
    ///
    /// # Errors
    /// `Io`.
    pub async fn read(&self, name: &str, limit: u64) -> Result<Vec<u8>, TrivyError> {
        let mut bytes = Vec::new();
        let read = async { fs::File::open(self.path.join(name)).await?.take(limit).read_to_end(&mut bytes).await };
        read.await.map_err(TrivyError::io("read the folder of the scan")).map(|_| bytes)
    }
}

impl Drop for JobFolder {
    fn drop(&mut self) {
        // The next start of the node removes what remains.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// The result of the step "sbom".
#[derive(Debug)]
pub struct ListedPackages {
    /// In CycloneDX.
    pub sbom: Vec<u8>,
    pub has_java: bool,
    /// Whether the image has a release file, although Trivy has recognized no operating system.
    pub has_unknown_system: bool,
}

/// The program, and the limits of its runs.
#[derive(Clone, Debug)]
pub struct Trivy {
    pub program: PathBuf,
    pub limits: JobLimits,
}

impl Trivy {
    /// Lists the packages of the OCI layout `image` in a folder, and leaves a cache there.
    ///
    /// # Errors
    /// Any but `Database` and `Output`.
    pub async fn sbom(&self, folder: &JobFolder, repeats_a_layer: bool) -> Result<ListedPackages, TrivyError> {
        let limit = format!("--max-image-size {}B", self.limits.image_bytes);
        let listed = if repeats_a_layer {
            // With the limit, Trivy empties its copy of a repeated layer. So a first run only checks the size.
            self.list(folder, &format!("{IN_MEMORY} {limit} --skip-files **")).await?;
            self.list(folder, ON_DISK).await
        } else {
            self.list(folder, &format!("{ON_DISK} {limit}")).await
        };
        // An unknown archive leaves no trace in the output, so only this failure shows that there are any. The next run
        // skips the layers before it.
        let has_java = folder.has_java_database && matches!(listed, Err(TrivyError::JavaDatabase));
        let sbom = if has_java { self.list(folder, WITH_JAVA).await } else { listed }?;

        let has_unknown_system =
            !names_a_system(&sbom) && names_a_system(&self.list(folder, &format!("{IN_MEMORY} {ANY_SYSTEM}")).await?);
        Ok(ListedPackages { sbom, has_java, has_unknown_system })
    }

    async fn list(&self, folder: &JobFolder, options: &str) -> Result<Vec<u8>, TrivyError> {
        let limit = self.limits.image_bytes;
        let step = format!("image --input image --format cyclonedx --quiet --parallel 1 {options}");
        self.run(folder, &step).await.map(|output| output.json).map_err(|error| match error {
            TrivyError::Failed { line, .. } if line.contains("'--skip-java-db-update'") => TrivyError::JavaDatabase,
            TrivyError::Failed { line, .. } if line.contains("exceeds maximum allowed size") => {
                TrivyError::TooLarge { what: "the size of the layers (scan.image_bytes)", limit }
            }
            error => error,
        })
    }

    /// Matches `sbom.json` in a folder against the database.
    ///
    /// # Errors
    /// Any but `Database` and `Output`.
    pub async fn matches(&self, folder: &JobFolder) -> Result<TrivyOutput, TrivyError> {
        self.run(folder, &format!("sbom sbom.json {FINDINGS} {IN_MEMORY}")).await
    }

    /// Matches the cache in a folder against the database. The OCI layout `image` needs no layers.
    ///
    /// # Errors
    /// Any but `Database` and `Output`.
    pub async fn matches_cache(&self, folder: &JobFolder) -> Result<TrivyOutput, TrivyError> {
        match self.run(folder, &format!("image --input image {FINDINGS} {ON_DISK}")).await {
            Err(TrivyError::Failed { line, .. }) if line.contains("image/blobs/") => Err(TrivyError::NeedsLayers),
            result => result,
        }
    }

    /// Checks that Trivy starts, knows the options, and can use the database of a folder.
    ///
    /// # Errors
    /// Any but `Database`.
    pub async fn probe(&self, folder: &JobFolder) -> Result<(), TrivyError> {
        folder.write("probe.json", PROBE.as_bytes()).await?;
        MatchOutput::parse(&self.run(folder, &format!("sbom probe.json {FINDINGS} {IN_MEMORY}")).await?.json).map(drop)
    }

    async fn run(&self, folder: &JobFolder, step: &str) -> Result<TrivyOutput, TrivyError> {
        // This path stays valid after a package has replaced the program.
        let mut command = Command::new("/proc/self/exe");
        command.args([SANDBOX_COMMAND, "--parent", &std::process::id().to_string()]);
        for database in &folder.databases {
            command.arg("--read").arg(database);
        }
        // Its own limit of 5 minutes must not come first.
        let timeout = format!("{}s", self.limits.timeout.as_secs() + 60);
        command.arg(&self.program).arg("--").args(step.split(' ')).args(OFFLINE.split_whitespace());
        // Variables and files such as `.trivyignore` could hide findings.
        command.args(["--timeout", &timeout]).env_clear().env("TMPDIR", &folder.path);
        child::run(command, &folder.path, self.limits).await
    }
}
