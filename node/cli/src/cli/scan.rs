//! Arguments of the commands about vulnerability scans.

use super::arguments::{MergeArgs, QueryArgs, duration, explicit_prefix, repo_prefix};
use super::events::BelowPrefixArgs;
use clap::{ArgGroup, Args, Subcommand};
use portolan_registry::RepoPrefix;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The subcommands of `portolan scan`.
#[derive(Debug, Subcommand)]
pub enum ScanAction {
    /// Turn on the vulnerability scans of all images, or change the scan settings; failed scans are retried
    Enable(ScanEnableArgs),
    /// Stop scanning, and keep the reports
    Disable(QueryArgs),
    /// Show the vulnerability database, the nodes that scan, and the scan states of images; exit with 1 if there is a
    /// problem
    Status(QueryArgs),
    /// Show the vulnerabilities that the scan of an image has found; exit with 1 if the image has no scan report
    Show(ScanShowArgs),
    /// Scan the layers of an image again, for example after an upgrade of Trivy
    Run(ScannedImageArgs),
    /// List the images with a vulnerability or a package, and the regions that pull them
    Find(ScanFindArgs),
    /// Let gates tolerate a vulnerability for a while
    #[command(subcommand)]
    Exception(ExceptionCommand),
}

/// Arguments of `portolan scan enable`.
#[derive(Debug, Args)]
pub struct ScanEnableArgs {
    /// Tag of Trivy's database in this registry, such as tools/trivy-db:2
    #[arg(long, value_name = "REF")]
    pub(crate) database: Option<String>,
    /// Tag of Trivy's Java database; without it, the scan of an image with a Java archive fails
    #[arg(long, value_name = "REF")]
    pub(crate) java_database: Option<String>,
    /// Do not scan the images below this prefix; repeatable
    #[arg(long, value_name = "PREFIX", value_parser = repo_prefix)]
    pub(crate) exclude: Vec<RepoPrefix>,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// An image.
#[derive(Debug, Args)]
pub struct ScannedImageArgs {
    /// REPOSITORY:TAG or REPOSITORY@DIGEST
    #[arg(value_name = "REF")]
    pub(crate) image: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan scan show`.
#[derive(Debug, Args)]
pub struct ScanShowArgs {
    #[command(flatten)]
    pub(crate) image: ScannedImageArgs,
    /// Wait until the image has been scanned with the current vulnerability database, or until the scan has failed
    #[arg(long)]
    pub(crate) wait: bool,
    /// Maximum time that --wait waits for the scan
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Print the image's software bill of materials (SBOM, in CycloneDX format) instead of its vulnerabilities
    #[arg(long)]
    pub(crate) sbom: bool,
    /// Show only this platform of a multi-platform image, such as linux/amd64 [default: all platforms]
    #[arg(long, value_name = "OS/ARCH")]
    pub(crate) platform: Option<String>,
}

/// Arguments of `portolan scan find`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("wanted").required(true))]
pub struct ScanFindArgs {
    /// Vulnerability, such as CVE-2021-44228
    #[arg(long, value_name = "ID", group = "wanted")]
    pub(crate) cve: Option<String>,
    /// Package or source package; * stands for any text
    #[arg(long, value_name = "NAME[@VERSION]", group = "wanted")]
    pub(crate) package: Option<String>,
    #[command(flatten)]
    pub(crate) below: BelowPrefixArgs,
}

/// The subcommands of `portolan scan exception`.
#[derive(Debug, Subcommand)]
pub enum ExceptionCommand {
    /// Let the gates at and below a prefix tolerate a vulnerability
    Set(ExceptionSetArgs),
    /// List the exceptions
    Ls(BelowPrefixArgs),
    /// Remove an exception
    Rm(ExceptionArgs),
}

/// An exception.
#[derive(Debug, Args)]
pub struct ExceptionArgs {
    /// Repository prefix of the gate, or a shorter prefix that covers it; / for all repositories
    #[arg(value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// Vulnerability, such as CVE-2021-44228, or an unchecked operating system, such as os:fedora
    pub(crate) id: String,
    /// Limit the exception to the repositories of this longer prefix
    #[arg(long, value_name = "SUBPREFIX", value_parser = repo_prefix)]
    pub(crate) only: Option<RepoPrefix>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan scan exception set`.
#[derive(Debug, Args)]
pub struct ExceptionSetArgs {
    #[command(flatten)]
    pub(crate) exception: ExceptionArgs,
    /// Time after which the exception expires, from 1s to 365d
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    pub(crate) time: Duration,
    /// Reason for the exception, which scan reports show
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

/// Arguments of the hidden command with which a node confines Trivy.
#[derive(Debug, Args)]
pub struct SandboxArgs {
    /// Process id of the node
    #[arg(long, value_name = "PID")]
    pub parent: i32,
    /// Folder that the program may read; repeatable
    #[arg(long, value_name = "FOLDER")]
    pub read: Vec<PathBuf>,
    /// Path of the program
    pub program: PathBuf,
    /// Its arguments
    #[arg(last = true)]
    pub arguments: Vec<OsString>,
}
