//! Arguments of `portolan upstream`.

use super::arguments::{MergeArgs, QueryArgs, duration, explicit_prefix, region};
use clap::{Args, Subcommand};
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::{InvalidPlatform, Platform};
use portolan_registry::RepoPrefix;
use portolan_units::parse;
use std::path::PathBuf;
use std::time::Duration;

/// `None` stands for all platforms.
type PlatformChoice = Option<Platform>;

/// The subcommands of `portolan upstream`.
#[derive(Debug, Subcommand)]
pub enum UpstreamCommand {
    /// Fetch the images of a prefix from another registry: as a cache (the default), as a migration (--migrate), or as
    /// a site that follows another Portolan cluster (--follow)
    Set(Box<UpstreamSetArgs>),
    /// List the upstreams; exit with 1 unless all upstreams have the state ok
    Ls(QueryArgs),
    /// Copy the images of an upstream in the background
    Import(UpstreamImportArgs),
    /// Remove an upstream. A migration is removed only if the cluster has all tags of the old registry. Removing a
    /// cache moves its images to the trash
    Rm(UpstreamRemoveArgs),
}

/// Address and login of an upstream or a downstream.
#[derive(Debug, Args)]
pub(crate) struct RemoteRegistryArgs {
    /// URL of the other registry. In repository names there, NAMESPACE replaces PREFIX: PREFIX/app in this cluster is
    /// NAMESPACE/app in the other registry
    #[arg(long, value_name = "URL[/NAMESPACE]")]
    pub(crate) url: Option<String>,
    /// File with the USER:PASSWORD for the other registry; an empty file removes the stored credentials
    #[arg(long, value_name = "FILE")]
    pub(crate) credentials_file: Option<PathBuf>,
    /// Let the nodes run the program docker-credential-NAME to get the login for the other registry, and to renew an
    /// expired login
    #[arg(long, value_name = "NAME", conflicts_with = "credentials_file")]
    pub(crate) credential_helper: Option<String>,
    /// CA certificates that verify the other registry [default: system store]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Let the nodes contact this server when the other registry refers them to it for tokens or blobs, even if the
    /// server has a private address or uses plain HTTP; repeatable
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) allow_host: Vec<String>,
}

/// Arguments of `portolan upstream set`.
#[derive(Debug, Args)]
#[command(after_help = "Omitted options keep their stored values.
If you change the host in --url, give the credentials or the credential helper again.

Examples:
  portolan upstream set hub --url https://docker.io --mirror-of docker.io
  portolan upstream set prod --url https://hub.example.org/prod --credentials-file login --follow
  portolan upstream set old --url https://old.example.org --credentials-file login --migrate")]
pub struct UpstreamSetArgs {
    /// Repository prefix, such as team, or / for all repositories
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    #[command(flatten)]
    pub(crate) remote: RemoteRegistryArgs,
    /// Interval at which the cluster asks the other registry whether a tag that clients pull has moved [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) check: Option<Duration>,
    /// Evict a cached image when nobody has pulled it for this time [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "migrate")]
    pub(crate) keep: Option<Duration>,
    /// Migrate from the other registry instead of caching it: the prefix accepts pushes, and no image is evicted
    #[arg(long)]
    pub(crate) migrate: bool,
    /// Make this cluster a site of another Portolan cluster: download that cluster's images before clients pull them,
    /// and repeat its deletions here
    #[arg(long, conflicts_with = "migrate")]
    pub(crate) follow: bool,
    /// With --follow, tags to download before clients pull them, such as 'v*,!v*-rc*'; ! excludes tags [default: all]
    #[arg(long, value_name = "GLOBS", value_parser = TagPattern::parse)]
    pub(crate) tags: Option<TagPattern>,
    /// With --follow, platforms to download before clients pull them, such as linux/arm64, or all [default: all]
    #[arg(long, value_name = "PLATFORMS", value_delimiter = ',', value_parser = platform_or_all)]
    pub(crate) platforms: Vec<PlatformChoice>,
    /// With --follow, also store the images that `repo set --never-outside` at the hub forbids in the regions of this
    /// cluster [default: skip these images]
    #[arg(long)]
    pub(crate) ignore_never_outside: bool,
    /// Turn off --ignore-never-outside
    #[arg(long, conflicts_with = "ignore_never_outside")]
    pub(crate) respect_never_outside: bool,
    /// Let a site follow a cluster that has an older state, or selects fewer tags, than the cluster that it followed
    /// before, such as a restored hub. This may lift quarantines, bring back purged images, and delete tags at the site
    #[arg(long)]
    pub(crate) accept_older: bool,
    /// Maximum rate per second at which each node of a site downloads images before clients pull them, such as 2MB or
    /// 10Mbit [default: no limit]
    #[arg(long, value_name = "RATE", value_parser = fetch_rate)]
    pub(crate) rate: Option<u64>,
    /// Let only the nodes of these regions connect to the other registry [default: all regions]
    #[arg(long, value_name = "REGIONS", value_delimiter = ',', value_parser = region)]
    pub(crate) via: Vec<String>,
    /// Fetch only repositories whose names after the prefix match these patterns, such as '*,!models/*'; ! excludes
    /// names. A cache also stops serving the other repositories [default: all]
    #[arg(long, value_name = "GLOBS", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Create the cache even if a gate of its repositories has --caches none, and so does not check it
    #[arg(long, conflicts_with_all = ["migrate", "follow"])]
    pub(crate) ungated: bool,
    /// Registry for which containerd uses this cache as a mirror, as image names spell it, such as docker.io
    #[arg(long, value_name = "HOST")]
    pub(crate) mirror_of: Option<String>,
    /// Additional DNS name of this cluster, at which docker uses this cache as a mirror; put the same name into
    /// registry-mirrors in docker's daemon.json
    #[arg(long, value_name = "HOST")]
    pub(crate) mirror_host: Option<String>,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan upstream import`.
#[derive(Debug, Args)]
pub struct UpstreamImportArgs {
    /// Repository prefix, such as team, or / for all repositories
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// File that lists the images to import, with one REPO, REPO:GLOB or REPO@DIGEST on each line; REPO may begin with
    /// a host [default: all repositories in the catalog of the upstream]
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// Repeat the import at this interval. For a cache, later commands keep the interval and the list, unless you give
    /// --replace
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) every: Option<Duration>,
    /// Show the progress until the import has finished; exit with 1 if an image could not be imported
    #[arg(long)]
    pub(crate) wait: bool,
    /// Cancel the import
    #[arg(long, conflicts_with_all = ["from", "every", "wait"])]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan upstream rm`.
#[derive(Debug, Args)]
pub struct UpstreamRemoveArgs {
    /// Repository prefix, such as team, or / for all repositories
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// Remove the upstream immediately, without comparing tags, and keep its images, even incomplete images
    #[arg(long)]
    pub(crate) force: bool,
    /// Compare the tags of a migration with the old registry, and change nothing; exit with 1 if the cluster lacks a
    /// tag
    #[arg(long, conflicts_with = "force")]
    pub(crate) dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

fn platform_or_all(text: &str) -> Result<PlatformChoice, InvalidPlatform> {
    (text != "all").then(|| text.parse()).transpose()
}

/// Parses a rate as bytes per second.
pub(crate) fn fetch_rate(text: &str) -> Result<u64, String> {
    parse::rate(text).map(|bits| bits / 8).map_err(|error| error.to_string())
}
