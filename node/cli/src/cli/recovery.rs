//! Arguments of the commands for backups, past tags, the check of blobs, drills and recoveries.

use super::arguments::{ADMIN_TOKEN_HELP, QueryArgs, duration, region};
use super::joining::{MasterKeyArgs, NewNodeArgs};
use super::storage::BucketArgs;
use clap::{Args, Subcommand};
use portolan_backup::BucketAccess;
use portolan_meta::limits::DRILL_MS;
use portolan_units::time::parse_moment;
use std::path::PathBuf;
use std::time::Duration;

/// How commands reach a bucket.
const TARGET_HELP: &str = "\
If TARGET is a bucket, set the environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and usually
AWS_REGION. If the server is not Amazon S3, also set AWS_ENDPOINT_URL.";

/// Where backups are.
#[derive(Clone, Debug, Args)]
pub struct BackupTargetArgs {
    /// Location of the backups: a folder, or s3://BUCKET/PREFIX
    #[arg(value_name = "TARGET")]
    pub target: String,
    /// CA certificates (PEM) that verify the S3 server of TARGET [default: system store]
    #[arg(long, value_name = "FILE")]
    pub target_ca: Option<PathBuf>,
    /// Use the cloud credentials of this machine or pod if the environment contains no access keys
    #[arg(long)]
    pub machine_credentials: bool,
}

impl BackupTargetArgs {
    /// The options for a bucket.
    #[must_use]
    pub fn access(&self) -> BucketAccess<'_> {
        BucketAccess { ca: self.target_ca.as_deref(), machine_credentials: self.machine_credentials }
    }
}

/// Arguments of `portolan backup`.
#[derive(Debug, Args)]
#[command(after_help = TARGET_HELP)]
pub struct BackupArgs {
    #[command(flatten)]
    pub target: BackupTargetArgs,
    /// Keep running, and make a backup at this interval, such as 6h. Between backups, write each change of the cluster
    /// to the target within a minute
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub every: Option<Duration>,
    /// Remove backups that are older than this time, such as 30d; the latest backup is always kept [default: keep all
    /// backups]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub keep: Option<Duration>,
    /// Back up only the metadata, without the blobs (layers and configs). A restore then needs another source of the
    /// blobs, such as a bucket with `restore --take-over`
    #[arg(long)]
    pub metadata_only: bool,
    /// Omit the keys that decrypt stored credentials, such as the logins of upstreams; after a restore, you must set
    /// these credentials again [default: a new target gets these keys only if a master key encrypts them]
    #[arg(long)]
    pub without_keys: bool,
    /// Permit creating the target folder on the disk that holds the node's data; such a backup does not survive the
    /// loss of that disk
    #[arg(long)]
    pub same_disk: bool,
    /// After making the backup, read all of it from the target, and replace damaged blobs. If the cluster does not
    /// answer, verify the latest existing backup, and exit with 1
    #[arg(long)]
    pub verify: bool,
    /// With --verify, also test a restore: create a cluster from the backup in a temporary folder, and pull up to three
    /// images from that cluster
    #[arg(long, requires = "verify", conflicts_with = "metadata_only")]
    pub restore: bool,
    /// List the backups in the target instead of making a backup; works without a running cluster
    #[arg(long, conflicts_with_all = ["every", "keep", "metadata_only", "same_disk", "verify"])]
    pub list: bool,
    /// Make no backup, and mark the target as no longer used, so that the cluster stops warning that backups to it are
    /// overdue
    #[arg(long, conflicts_with_all = ["every", "keep", "metadata_only", "verify", "list"])]
    pub retire: bool,
    #[command(flatten)]
    pub master_key: MasterKeyArgs,
    #[command(flatten)]
    pub query: QueryArgs,
}

/// Arguments of `portolan restore`.
#[derive(Debug, Args)]
#[command(after_help = TARGET_HELP)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub target: BackupTargetArgs,
    /// Restore the state that the cluster had at this time, such as 2026-12-18T09:30Z [default: the latest state in the
    /// target]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub at: Option<u64>,
    /// Id of the backup to start from, as `portolan backup TARGET --list` shows it. The command then applies the
    /// changes that were stored after this backup [default: the latest backup that is not later than --at]
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Keep the protective decisions, such as revoked secrets and purged images, that were made after the restored time;
    /// this is the default
    #[arg(long)]
    pub keep_decisions: bool,
    /// Undo the protective decisions that were made after the restored time: revoked secrets work again, and purged
    /// images return
    #[arg(long, conflicts_with = "keep_decisions")]
    pub undo_decisions: bool,
    /// Restore images even if their setting `repo set --never-outside` forbids storing them in the region of this node
    #[arg(long)]
    pub ignore_never_outside: bool,
    /// Region of this node
    #[arg(long, value_name = "REGION", default_value = "main", value_parser = region)]
    pub region: String,
    /// Regions of the nodes that you will add next; the command prints a join command for each region
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = region)]
    pub expect: Vec<String>,
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// Use the blobs that the old cluster left in --bucket, without copying them. Stop all old nodes first; the old
    /// cluster can no longer use the bucket afterwards
    #[arg(long, requires = "bucket")]
    pub take_over: bool,
    /// With --take-over, do not ask you to confirm that the old nodes are stopped
    #[arg(long, requires = "take_over")]
    pub yes: bool,
    #[command(flatten)]
    pub node: NewNodeArgs,
}

/// Arguments of `portolan cluster recover`.
#[derive(Debug, Args)]
#[command(after_help = RECOVER_HELP)]
pub struct RecoverArgs {
    /// Perform the recovery: continue without the missing nodes, from the metadata of this node. Changes that this node
    /// has not received are lost
    #[arg(long, conflicts_with_all = ["compare", "rejoin"])]
    pub force_new_cluster: bool,
    /// Compare the data folder of a lost node with the cluster. List the images, blobs and protective decisions (such
    /// as revocations and purges) that exist only in the folder, and offer to bring them back
    #[arg(long, value_name = "FOLDER", conflicts_with = "rejoin")]
    pub compare: Option<PathBuf>,
    /// Move this node into the recovered cluster. Run it on each node that a recovery has left out, if those nodes were
    /// only cut off, and still run with a leader of their own
    #[arg(long)]
    pub rejoin: bool,
    /// Let the nodes delete unneeded files again. After a recovery, they otherwise delete no files until one day after
    /// every missing node has returned or been removed, nor while the status asks for --compare
    #[arg(long, conflicts_with_all = ["force_new_cluster", "compare", "rejoin", "decisions"])]
    pub finish: bool,
    /// List the protective decisions, such as revocations and purges, that a restore from a backup has undone, and
    /// offer to repeat them
    #[arg(long, conflicts_with_all = ["force_new_cluster", "compare", "rejoin"])]
    pub decisions: bool,
    /// With --decisions, discard the listed decisions instead of repeating them
    #[arg(long, requires = "decisions")]
    pub dismiss: bool,
    /// List the names of the images that cannot be pulled until a missing node or its disk is back
    #[arg(long)]
    pub images: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub master_key: MasterKeyArgs,
    #[command(flatten)]
    pub query: QueryArgs,
}

/// Explanation of the steps of a recovery.
const RECOVER_HELP: &str = "\
Without options, the command only shows what a recovery would keep. Run the command on the machine of a surviving node,
as a system user who can read the file admin.token in that node's data folder.";

/// Commands to prepare for disasters.
#[derive(Debug, Subcommand)]
pub enum DrCommand {
    /// Stop the nodes of a region for a while, and report the effect on clients
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Drill(DrillArgs),
}

/// Arguments of `portolan dr drill`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// Region whose nodes the drill stops
    #[arg(long, value_name = "REGION", value_parser = region)]
    pub region: String,
    /// Time for which the nodes are stopped, up to 1h
    #[arg(long = "for", value_name = "TIME", default_value = "5m", value_parser = drill_duration)]
    pub lasting: Duration,
    /// Write the report (Markdown) to this file [default: only print the report]
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub query: QueryArgs,
}

/// Arguments of `portolan scrub`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct ScrubArgs {
    /// Check all blobs now, and show the progress until the scrub has finished; exit with 1 if a blob has no copy
    /// left. After Ctrl-C, the scrub continues in the background
    #[arg(long)]
    pub(crate) now: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan tag ls`.
#[derive(Debug, Args)]
pub struct TagListArgs {
    /// Repository or prefix of repositories [default: all]
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Show the tags as of this time, such as 2026-12-18T09:30Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) at: Option<u64>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan tag rollback`.
#[derive(Debug, Args)]
pub struct TagRollbackArgs {
    /// Tag to roll back, as REPOSITORY:TAG; give only REPOSITORY to roll back all tags of that repository
    #[arg(value_name = "REF")]
    pub(crate) target: String,
    /// Time to roll back to, in UTC, such as 2026-12-18T09:30Z
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) to: u64,
    /// Proceed even if a gate refuses the image, and record this reason in the audit log; requires the role maintainer
    #[arg(long = "override", value_name = "REASON")]
    pub(crate) override_reason: Option<String>,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Parses a moment, in milliseconds since the Unix epoch.
fn moment(text: &str) -> Result<u64, String> {
    parse_moment(text).ok_or_else(|| "expected a time with Z or an offset, such as 2026-12-18T09:30Z".to_owned())
}

fn drill_duration(text: &str) -> Result<Duration, String> {
    let lasting = duration(text).map_err(|error| error.to_string())?;
    if (Duration::from_secs(1)..=Duration::from_millis(DRILL_MS)).contains(&lasting) {
        Ok(lasting)
    } else {
        Err("expected a duration from 1s to 1h".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, drill_duration, moment};

    #[test]
    fn moments_and_durations_have_limits() {
        assert_eq!(moment("1970-01-01T00:01Z"), Ok(60_000));
        assert!(moment("yesterday").is_err());
        assert_eq!(drill_duration("5m"), Ok(Duration::from_secs(300)));
        assert!(drill_duration("61m").is_err() && drill_duration("0s").is_err());
    }
}
