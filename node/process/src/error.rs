//! The errors that end a command, and its exit code.

mod deletion;
mod recovery;
mod setup;
mod usage;

use crate::client_error::ClientError;
use crate::docker_config::DockerConfigError;
pub use deletion::UnfinishedDeletion;
use portolan_config::config::ConfigProblems;
use portolan_config::master_key::MasterKeyError;
use portolan_registry::NodeRestart;
use portolan_store::StoreError;
pub use recovery::NodeRecovery;
use recovery::listed_replacement_steps;
pub use setup::SetupError;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fmt, io};
pub use usage::UsageError;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The configuration file cannot be read.
    #[error("cannot read the configuration {}: {source}", path.display())]
    ConfigUnreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The configuration is invalid.
    #[error("{}: {problems}", path.display())]
    Config {
        /// The file.
        path: PathBuf,
        /// All problems of the file.
        problems: ConfigProblems,
    },
    /// The master key is missing or wrong.
    #[error(transparent)]
    MasterKey(#[from] MasterKeyError),
    /// The data folder is empty, but the cluster knows this node: its data are lost.
    #[error(
        "{} is empty, but the cluster knows the node {name} with storage {storage_uuid}.\n\
         A node that has lost the record of its votes must not rejoin under its old id. If the data folder was moved, \
         set node.data_dir to its new path. Otherwise {}", data_dir.display(), listed_replacement_steps(name, config)
    )]
    Rejoin {
        /// The node's name.
        name: String,
        /// The empty folder.
        data_dir: PathBuf,
        /// Storage id that the cluster knows for the node.
        storage_uuid: String,
        /// The configuration file.
        config: PathBuf,
    },
    /// The other nodes know a newer history of this node than its data folder.
    #[error(
        "the data folder {} must not be used any more: {reason}.\n\
         With this folder, the cluster could lose acknowledged pushes. If the node has used another folder since, set \
         node.data_dir to it; never restore a backup. Otherwise {}", data_dir.display(), node.replacement_steps()
    )]
    FolderRefused {
        /// The folder.
        data_dir: PathBuf,
        node: NodeRecovery,
        /// Why the other nodes refuse the folder.
        reason: String,
    },
    /// An operator has removed the node from the cluster.
    #[error(
        "{} has left the cluster: {reason}. Its data folder {} has its audit log, and maybe images that the cluster \
         lacks: check that with `portolan cluster recover --compare FOLDER` before you delete it.\n\
         To use the machine again, {}", node.name(), data_dir.display(), node.rejoin_steps()
    )]
    Removed {
        node: NodeRecovery,
        /// By whom and when the node was removed.
        reason: String,
        /// Its data folder.
        data_dir: PathBuf,
    },
    /// The data folder belongs to another cluster than the other members.
    #[error(
        "the data folder {} belongs to cluster {own}, but the member {peer} belongs to cluster {other}. Correct \
         node.data_dir, or cluster.members if the configuration has such a list", data_dir.display()
    )]
    OtherCluster {
        /// The folder.
        data_dir: PathBuf,
        /// Cluster id in the data folder.
        own: String,
        /// One of the other members.
        peer: String,
        /// Cluster id of this member.
        other: String,
    },
    /// The data folder belongs to another node than the configuration.
    #[error(
        "the data folder {} belongs to the node with id {found}, but {name} has id {expected} in cluster.members. \
         Correct node.data_dir, or the order of the list: append new members, never move or remove \
         one", data_dir.display()
    )]
    OtherNode {
        /// The folder.
        data_dir: PathBuf,
        /// Node id in the data folder.
        found: u64,
        /// Node name in the configuration.
        name: String,
        /// Node id according to the configuration.
        expected: u64,
    },
    /// The position of a member in the list differs from its committed id.
    #[error(
        "{name} is number {position} in cluster.members, but has id {committed} in the cluster. Restore the order of \
         the list: append new members with new names, never move or remove one"
    )]
    MemberMoved {
        /// Name of the member.
        name: String,
        /// Its position in the configuration, from 1.
        position: u64,
        /// Its committed id.
        committed: u64,
    },
    /// The data folder belongs to no cluster, and the configuration lists no members.
    #[error(
        "the data folder {} belongs to no cluster yet. To create a cluster, run `portolan cluster create`. To join one, \
         run the command that `portolan cluster token` prints on one of its nodes", data_dir.display()
    )]
    NoCluster {
        /// The folder.
        data_dir: PathBuf,
    },
    /// The data folder contains data, but no identity.
    #[error(
        "the data folder {} contains data, but no identity.json. Restore identity.json, or empty the folder and rejoin \
         under a new name", data_dir.display()
    )]
    IdentityMissing {
        /// The folder.
        data_dir: PathBuf,
    },
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(UsageError),
    /// A new node was not set up.
    #[error("{0}")]
    Setup(#[from] SetupError),
    /// One or several ports are in use.
    #[error("{}", Lines(.0))]
    PortsTaken(Vec<String>),
    /// The node cannot listen on an address.
    #[error("cannot listen on {address}: {source}; {}", listen_advice(source, key))]
    Listen {
        /// The setting that contains the address.
        key: &'static str,
        address: std::net::SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The data folder cannot be created or accessed.
    #[error("cannot use node.data_dir {}: {source}", path.display())]
    DataDir {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The certificates cannot be used.
    #[error("cannot use the certificates of [{table}]: {reason}")]
    Tls {
        /// The table of the configuration that names them.
        table: &'static str,
        /// The cause.
        reason: String,
    },
    /// A step of the start failed.
    #[error("cannot start: {step}: {source}")]
    Start {
        step: &'static str,
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
    /// A step of the start failed because of damage in the data folder.
    #[error(
        "cannot start: {step}: {}\nIf you cannot repair the data folder {}, do not use it again. It may lack votes and \
         acknowledged writes, so the node must not rejoin under its old id. Instead, {}\nThe new member copies all data \
         from the other nodes.", chain(source.as_ref()), data_dir.display(), node.replacement_steps()
    )]
    FolderDamaged {
        step: &'static str,
        /// The folder.
        data_dir: PathBuf,
        node: NodeRecovery,
        /// The damage.
        source: Box<dyn Error + Send + Sync>,
    },
    /// A step of the start failed, because the disk is full.
    #[error(
        "cannot start: {step}: {}. Free space on the disk with the data folder {}",
        chain(source.as_ref()), data_dir.display()
    )]
    FolderFull {
        step: &'static str,
        /// The folder.
        data_dir: PathBuf,
        /// The amount of free space.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The shutdown did not finish in time.
    #[error("the node did not stop within {} s", .0.as_secs_f32())]
    ShutdownTimeout(Duration),
    /// Raft stopped, which only a failing disk causes.
    #[error(
        "consensus failed: {0}\nThe node exits, because its metadata would become outdated. Check its disk, then \
         restart it. If the data folder is damaged, the error at the restart describes the recovery."
    )]
    Consensus(portolan_consensus::ConsensusError),
    /// A part of a serving node ended unexpectedly.
    #[error("{0} ended unexpectedly")]
    PartEnded(&'static str),
    /// A node of `portolan dev` exited before the cluster was ready.
    #[error("{name} exited before the cluster was ready ({status}); last lines of its log {}:\n{tail}", log.display())]
    ChildExited {
        /// The node.
        name: String,
        /// Its exit status.
        status: String,
        /// Its log file.
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// The cluster was not ready in time.
    #[error("the cluster was not ready after {} s: {waiting}", .after.as_secs())]
    NotReady {
        /// The time limit.
        after: Duration,
        /// The first missing condition.
        waiting: String,
    },
    /// An error that is in the log already. It is not printed again, because the output of a service contains only log
    /// lines.
    #[error("{0}")]
    Logged(Box<CommandError>),
    /// The node has to start again, for a recovery or a drill.
    #[error("the node starts again")]
    Restart(NodeRestart),
    /// A stop was requested before the command had finished.
    #[error("interrupted")]
    Interrupted,
    /// A file or folder cannot be used.
    #[error("{}: {source}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A process cannot be started.
    #[error("cannot run {command}: {source}")]
    Process {
        /// The program.
        command: String,
        /// The cause.
        source: io::Error,
    },
    /// Certificates cannot be created.
    #[error("cannot create certificates: {0}")]
    Certificates(#[from] rcgen::Error),
    /// A request to a node failed.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// An image is not durable in the requested regions.
    #[error("{image} is not durable in {} after {:.1} s", .regions.join(", "), .after.as_secs_f32())]
    NotDurable {
        image: String,
        /// The regions with missing blobs.
        regions: Vec<String>,
        /// Duration of the wait.
        after: Duration,
    },
    /// An image appears to be durable, but no leader has confirmed it.
    #[error("{image} appears to be durable, but no leader has confirmed it after {:.1} s", .after.as_secs_f32())]
    NotConfirmed {
        image: String,
        /// Duration of the wait.
        after: Duration,
    },
    /// An image cannot be completed, because some of its blobs have no copy left.
    #[error("{image} cannot be completed: {lost} of its blobs have no copy left; push the image again")]
    Damaged {
        image: String,
        /// Number of blobs without a copy.
        lost: u64,
    },
    /// A new robot has no identity, because the node refuses it.
    #[error("{cause}\nThe robot exists without an identity; add it with `portolan robot set {name} --identity …`")]
    NoIdentity {
        /// Name of the robot.
        name: String,
        /// The error about the identity.
        cause: Box<CommandError>,
    },
    /// Some lines of a file were not imported.
    #[error("{failed} of {lines} lines were not imported")]
    NotImported {
        /// Number of these lines.
        failed: usize,
        /// Number of all lines with a user.
        lines: usize,
    },
    /// Nobody has finished a sign-in in the browser in time.
    #[error("nobody has signed in at {provider} in time; run the command again")]
    SignInExpired {
        /// Name of the identity provider.
        provider: String,
    },
    /// The login for docker cannot be stored.
    #[error("cannot store the login for docker: {0}")]
    DockerLogin(#[from] DockerConfigError),
    /// The user has stopped waiting for a drain or a removal.
    #[error(
        "stopped waiting, but {node} continues to {action}; to cancel that, run `portolan cluster {command} {node} \
         --cancel`"
    )]
    StoppedWaiting {
        /// Name of the node.
        node: String,
        /// What the node does.
        action: &'static str,
        /// The command that cancels it.
        command: &'static str,
    },
    /// The command asks the node that leaves, and that node has stopped before the end was certain.
    #[error(
        "{node} does not answer any more, and may have left the cluster. Another node knows that: run \
         `portolan cluster status --server ADDRESS`"
    )]
    LeavingNodeSilent {
        /// Name of the node.
        node: String,
    },
    /// Another client has cancelled a drain or a removal.
    #[error(
        "{node} does not {action} any more, because another client has changed that; see `portolan cluster status`"
    )]
    ActionChanged {
        /// Name of the node.
        node: String,
        /// What the node did.
        action: &'static str,
    },
    /// The user has not confirmed a removal.
    #[error("not confirmed; nothing has changed")]
    NotApproved,
    /// A command about deletion has not done everything. The output names the rest.
    #[error("{0}")]
    Unfinished(#[from] UnfinishedDeletion),
    /// The status of the cluster was printed, and the cluster needs attention.
    #[error("the cluster needs attention")]
    NeedsAttention,
    /// The output cannot be written.
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
    /// A backup, a restoration, a recovery, a drill or a check of the blobs failed.
    #[error("{0}")]
    Recovery(Box<dyn Error + Send + Sync>),
    /// A step of the demo failed.
    #[error("the demo failed at \"{step}\": {reason}")]
    Demo { step: &'static str, reason: String },
}

impl CommandError {
    /// Creates the error of a failed step of the start.
    pub fn start<E>(step: &'static str) -> impl FnOnce(E) -> Self
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        move |source| Self::Start { step, source: source.into() }
    }

    /// Adds what to do, if damage in the data folder or a full disk caused a failed start.
    pub fn with_recovery_steps(self, data_dir: &Path, node: &NodeRecovery) -> Self {
        match self {
            Self::Start { step, source }
                if has_cause(source.as_ref(), |cause| matches!(cause, StoreError::Full { .. })) =>
            {
                Self::FolderFull { step, data_dir: data_dir.to_owned(), source }
            }
            Self::Start { step, source }
                if has_cause(source.as_ref(), |cause| matches!(cause, StoreError::Corrupt { .. })) =>
            {
                Self::FolderDamaged { step, data_dir: data_dir.to_owned(), node: node.clone(), source }
            }
            other => other,
        }
    }

    /// Creates the error of a failed file operation.
    pub fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.into(), source }
    }

    /// The whole message for the user, with the causes that `Display` omits.
    pub fn message(&self) -> String {
        match self {
            Self::Start { .. } | Self::Setup(_) => chain(self),
            Self::Recovery(error) => chain(error.as_ref()),
            other => other.to_string(),
        }
    }

    /// Whether there is nothing left to print: the log or the output contains the error already, or the reader of the
    /// output is gone.
    pub fn is_reported(&self) -> bool {
        match self {
            Self::Logged(_) | Self::NeedsAttention => true,
            Self::Output(error) => error.kind() == io::ErrorKind::BrokenPipe,
            _ => false,
        }
    }

    /// The exit code: 2 for wrong usage or configuration, 1 for everything else.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::ConfigUnreadable { .. }
            | Self::Config { .. }
            | Self::Rejoin { .. }
            | Self::FolderRefused { .. }
            | Self::Removed { .. }
            | Self::OtherCluster { .. }
            | Self::OtherNode { .. }
            | Self::MemberMoved { .. }
            | Self::NoCluster { .. }
            | Self::IdentityMissing { .. }
            | Self::Usage(_)
            | Self::PortsTaken(_)
            | Self::Tls { .. } => ExitCode::from(2),
            Self::Client(error) if error.is_usage_error() => ExitCode::from(2),
            Self::Setup(error) if error.is_usage_error() => ExitCode::from(2),
            Self::MasterKey(error) if error.is_usage_error() => ExitCode::from(2),
            Self::Logged(failure) => failure.exit_code(),
            Self::Listen { .. }
            | Self::DataDir { .. }
            | Self::Start { .. }
            | Self::FolderDamaged { .. }
            | Self::FolderFull { .. }
            | Self::ShutdownTimeout(_)
            | Self::Consensus(_)
            | Self::PartEnded(_)
            | Self::ChildExited { .. }
            | Self::NotReady { .. }
            | Self::Restart(_)
            | Self::Interrupted
            | Self::File { .. }
            | Self::Process { .. }
            | Self::Certificates(_)
            | Self::Client(_)
            | Self::Setup(_)
            | Self::MasterKey(_)
            | Self::NotDurable { .. }
            | Self::NotConfirmed { .. }
            | Self::Damaged { .. }
            | Self::NoIdentity { .. }
            | Self::NotImported { .. }
            | Self::SignInExpired { .. }
            | Self::DockerLogin(_)
            | Self::StoppedWaiting { .. }
            | Self::LeavingNodeSilent { .. }
            | Self::ActionChanged { .. }
            | Self::NotApproved
            | Self::Unfinished(_)
            | Self::NeedsAttention
            | Self::Output(_)
            | Self::Recovery(_)
            | Self::Demo { .. } => ExitCode::FAILURE,
        }
    }
}

/// Whether such an error of the store caused this one.
fn has_cause(error: &(dyn Error + 'static), is_wanted: fn(&StoreError) -> bool) -> bool {
    // Consensus wraps store errors in `io::Error`, whose `source` skips the wrapped error itself.
    let wrapped = error.downcast_ref().and_then(io::Error::get_ref);
    error.downcast_ref().is_some_and(is_wanted)
        || wrapped.is_some_and(|wrapped| has_cause(wrapped, is_wanted))
        || error.source().is_some_and(|source| has_cause(source, is_wanted))
}

/// The message of an error, with those of its causes that it does not contain already.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(source) = cause {
        let message = source.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = source.source();
    }
    text
}

/// Advice for an address on which the node cannot listen.
fn listen_advice(source: &io::Error, key: &str) -> String {
    match source.kind() {
        io::ErrorKind::AddrNotAvailable => {
            format!("set {key} to an address of this machine, or to 0.0.0.0:PORT for all of them")
        }
        io::ErrorKind::PermissionDenied => {
            format!("ports below 1024 require CAP_NET_BIND_SERVICE; grant it, or set {key} to a higher port")
        }
        _ => format!("free the port, or set {key} to another address"),
    }
}

struct Lines<'a>(&'a [String]);

impl fmt::Display for Lines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CommandError, NodeRecovery};
    use portolan_consensus::ConsensusError;
    use portolan_store::{RaftLog, StoreConfig, StoreError};
    use std::error::Error;
    use std::io;
    use std::path::Path;

    fn start_error(source: impl Into<Box<dyn Error + Send + Sync>>) -> String {
        let node = NodeRecovery::new("eu-1", Path::new("/etc/eu-1.toml"), true);
        CommandError::start("a step")(source).with_recovery_steps(Path::new("/data/eu-1"), &node).message()
    }

    #[test]
    fn the_recovery_steps_depend_on_how_the_node_has_joined() {
        for (is_listed, rejoin, replace) in [
            (true, "append a member with a new name", "portolan cluster remove eu-1 --lost"),
            (false, "a token from `portolan cluster token`", "`portolan cluster replace eu-1`"),
        ] {
            let node = NodeRecovery::new("eu-1", Path::new("/etc/eu-1.toml"), is_listed);
            assert!(node.rejoin_steps().contains(rejoin), "{}", node.rejoin_steps());
            assert!(node.replacement_steps().contains(replace), "{}", node.replacement_steps());
        }
    }

    #[test]
    fn a_start_error_caused_by_damage_has_recovery_steps() {
        let damage = || StoreError::Corrupt { what: "the raft database".to_owned(), reason: "a hole".to_owned() };
        let direct = start_error(damage());
        let wrapped = start_error(ConsensusError::Store(io::Error::other(damage())));
        for message in [&direct, &wrapped] {
            assert!(message.starts_with("cannot start: a step: "), "{message}");
            assert!(
                message
                    .contains("the raft database is corrupt: a hole\nIf you cannot repair the data folder /data/eu-1"),
                "{message}"
            );
            assert!(message.contains("append a member with a new name"), "{message}");
        }
    }

    #[test]
    fn a_full_disk_causes_no_advice_to_abandon_the_data() {
        let message = start_error(StoreError::Full { free_bytes: 7, reserve_bytes: 0 });
        assert!(message.contains("7 bytes free") && message.ends_with("the data folder /data/eu-1"), "{message}");
    }

    #[test]
    fn a_locked_database_causes_no_advice_to_abandon_the_data() {
        let folder = tempfile::tempdir().unwrap();
        let open = || RaftLog::open(folder.path(), &StoreConfig::default());
        let _held = open().unwrap();
        let message = start_error(open().unwrap_err());
        assert!(message.contains("lock") && !message.contains("new name"), "{message}");
    }
}
