//! Errors of backups.

use portolan_backup::BackupTargetError;
use portolan_bucket::BucketError;
use portolan_cli::client::ClientError;
use portolan_config::master_key::MasterKeyError;
use portolan_meta::codec::CodecError;
use portolan_meta::view::ViewError;
use portolan_meta_archive::ArchiveError;
use portolan_process::error::{CommandError, UsageError};
use portolan_store::StoreError;
use portolan_units::rounded::size;
use std::io;
use std::path::PathBuf;
use thiserror::Error;
use tokio::task::JoinError;

/// Why a backup failed, or what it lacks.
#[derive(Debug, Error)]
pub(crate) enum BackupError {
    /// The region of a restore may not store some images.
    #[error(
        "the backup has images that must not be stored in {region}: {prefixes}. Restore in a permitted region, or add \
         --ignore-never-outside to store them here until a node in their regions joins"
    )]
    ForbiddenRegion { region: String, prefixes: String },
    /// The node refused a request, or does not answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The target failed, or a file in it is damaged.
    #[error(transparent)]
    Target(#[from] BackupTargetError),
    /// The master key is missing or wrong, or its source failed.
    #[error(transparent)]
    MasterKey(#[from] MasterKeyError),
    /// The options do not fit the encryption of the target.
    #[error(transparent)]
    Usage(#[from] UsageError),
    /// The bucket of a restored region failed, or its options are invalid.
    #[error("cannot use the bucket")]
    Bucket(#[from] BucketError),
    /// The URL of a bucket, and why a restore must not use it.
    #[error("cannot restore into {0}: {1}")]
    BucketRefused(String, String),
    #[error("--take-over takes the bucket away from the old cluster; stop all its nodes, then add --yes")]
    TakeoverUnconfirmed,
    /// The target belongs to another cluster.
    #[error("{place} has backups of the cluster {found}, and this is {cluster}; use another folder or prefix")]
    OtherCluster {
        /// The target.
        place: String,
        /// Id of the cluster in the target.
        found: String,
        /// Id of the cluster that answers.
        cluster: String,
    },
    /// The folder cannot be used.
    #[error("{}: {source}; mount or create the folder above a new target first", folder.display())]
    Folder {
        folder: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The disk of a node would take the backup with it.
    #[error("{} is in the data folder of a node; use another disk", .0.display())]
    InDataFolder(PathBuf),
    /// A new folder is on the disk of a node, perhaps because its own disk is not mounted.
    #[error(
        "{} is on the disk with the data of the node ({}), and would be lost with it. Mount the disk for the backups, \
         or add --same-disk",
        folder.display(), data.display()
    )]
    OnDataDisk {
        /// The folder.
        folder: PathBuf,
        /// The data folder.
        data: PathBuf,
    },
    /// The target has no backup.
    #[error("{0} has no complete backup")]
    NoBackup(String),
    /// The target has no backup up to the requested moment.
    #[error("{place} has no backup from before this time; the oldest one is from {oldest}")]
    NoBackupBefore {
        /// The target.
        place: String,
        /// Time of the oldest backup.
        oldest: String,
    },
    /// The target has no backup with the requested id up to the requested moment.
    #[error("{place} has no backup {id:?} from before the time to restore; see `portolan backup {place} --list`")]
    UnknownBackup {
        /// The target.
        place: String,
        id: String,
    },
    /// A file that a restoration needs is damaged.
    #[error("{source}\n{}", advice(intact.as_ref()))]
    DamagedBackup {
        /// The damage.
        source: BackupTargetError,
        /// Options that restore the latest intact state.
        intact: Option<String>,
    },
    /// The disk has not enough space for the blobs.
    #[error(
        "the blobs need {}, and only {} are free in {}",
        size(*needed_bytes as f64), size(*free_bytes as f64), folder.display()
    )]
    DiskTooSmall {
        /// The folder for the blobs.
        folder: PathBuf,
        /// Size of all blobs.
        needed_bytes: u64,
        /// Free space, without the reserve of a node.
        free_bytes: u64,
    },
    /// The new data folder cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state of the new cluster cannot be created.
    #[error("cannot restore the metadata: {0}")]
    Replay(io::Error),
    /// A trial failed before the first pull.
    #[error("the restored cluster does not work: {0}")]
    Trial(Box<CommandError>),
    /// A trial could not pull all images.
    #[error("{0} images cannot be pulled from the restored cluster")]
    TrialPulls(usize),
    /// An archive has no end.
    #[error("the state or the log is incomplete; run the command again")]
    Truncated,
    /// An archive cannot be read.
    #[error("cannot read the state or the log")]
    Archive(#[from] ArchiveError),
    /// A log entry cannot be read.
    #[error("cannot read a log entry; use the portolan command of the version that the nodes run")]
    Entry(#[from] CodecError),
    /// A row of the state cannot be read.
    #[error(transparent)]
    Row(#[from] ViewError),
    /// Compressed data is invalid.
    #[error("cannot read compressed data")]
    Compression(#[from] io::Error),
    /// A list of blobs has an invalid line.
    #[error("a list of blobs has an invalid line")]
    BlobList,
    /// A blocking task failed.
    #[error(transparent)]
    Task(#[from] JoinError),
    /// The cluster could not return all blobs.
    #[error("the backup lacks {0} blobs that the cluster could not return")]
    Incomplete(usize),
    /// A restore has created the cluster, but this number of images lacks blobs.
    #[error("the cluster is restored, but the backup lacks blobs of {0}; push the images that the output lists again")]
    IncompleteRestore(String),
    /// A restore has created the cluster, but could not repeat this number of decisions.
    #[error("the cluster is restored, but without {0}; run the commands that the output lists before clients use it")]
    UndoneDecisions(String),
    /// A restore has created the cluster, but this damage in the target hides later decisions.
    #[error(
        "the cluster is restored, but may lack later revocations, purges and other protective decisions, because {0}; \
         look them up in an exported audit log, and repeat them before clients use the cluster"
    )]
    UnknownDecisions(String),
    /// Files of the backup are damaged.
    #[error("damaged files in the backup: {0}")]
    DamageFound(usize),
    /// Others could take the removal of old backups for dead.
    #[error("{0} responds too slowly to remove old backups; the next backup continues")]
    SlowRemoval(String),
    /// The command has to stop.
    #[error("interrupted")]
    Interrupted,
    /// The output cannot be written.
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

impl BackupError {
    /// Whether the disk of the target is full.
    pub(crate) fn is_target_full(&self) -> bool {
        matches!(self, Self::Target(error) if error.is_full())
    }

    /// Whether the cluster or the target may respond later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Client(error) => error.is_temporary(),
            Self::MasterKey(error) => !error.is_usage_error(),
            other => matches!(other, Self::Target(BackupTargetError::Store { .. })),
        }
    }
}

impl From<BackupError> for CommandError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Client(error) => Self::Client(error),
            BackupError::MasterKey(error) => error.into(),
            BackupError::Usage(error) => Self::Usage(error),
            BackupError::Interrupted => Self::Interrupted,
            BackupError::Output(error) => Self::Output(error),
            other => Self::Recovery(Box::new(other)),
        }
    }
}

/// What to restore instead of a damaged backup.
fn advice(intact: Option<&String>) -> String {
    match intact {
        Some(options) => format!("Nothing was changed. To restore the latest intact state, add {options}"),
        None => "Nothing was changed. There is no older backup that is intact.".to_owned(),
    }
}
