//! The command line.

mod access;
mod aliases;
mod arguments;
mod audit;
mod bandwidth;
mod client_config;
mod cluster;
mod deletion;
mod dev;
mod downstream;
mod encryption;
mod events;
mod gates;
mod help;
mod image;
mod joining;
mod login;
mod machine;
mod principals;
mod recovery;
mod repo;
mod scan;
mod settings;
mod site;
mod storage;
mod trust;
mod upstream;

use crate::known_servers::GivenOptions;
pub use access::{
    AccessArgs, ProviderCommand, ProviderRemoveArgs, ProviderSetArgs, RoleApplyArgs, RoleCommand, RoleExplainArgs,
    RoleGrantArgs, RoleListArgs, RoleRevokeArgs,
};
pub(crate) use access::{AccessModeArgs, AccessSubcommand, CutOffLimit, RotateKeysArgs, claim};
use arguments::interval;
pub(crate) use arguments::repo_prefix;
pub use arguments::{CredentialArgs, MergeArgs, QueryArgs, ServerArgs};
pub use audit::AuditArgs;
pub(crate) use audit::{AccessReportArgs, AuditCommand, AuditShowArgs, AuditVerifyArgs};
pub(crate) use bandwidth::BandwidthRate;
pub use bandwidth::{BandwidthCommand, BandwidthSetArgs};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
pub use client_config::ClientConfigArgs;
pub(crate) use client_config::ContainerTool;
pub use cluster::{
    ClusterCommand, DrainArgs, RemoveArgs, RoutingArgs, StatusArgs, TransferLeaderArgs, UpgradeCommand, VoteArgs,
    VotersArgs,
};
pub use deletion::{
    GcCommand, GcExplainArgs, GcPauseArgs, GcRestoreArgs, GcRunArgs, HoldArgs, HoldListArgs, PurgeArgs, ReleaseArgs,
    UsageArgs,
};
pub(crate) use deletion::{LifecycleArgs, quota, restore_window};
pub use dev::DevArgs;
pub(crate) use downstream::downstream_name;
pub use downstream::{DownstreamAction, DownstreamArgs, DownstreamListArgs, DownstreamSetArgs};
pub use encryption::EncryptionCommand;
pub use events::{BelowPrefixArgs, EventsArgs, RedeliverArgs, WebhookArgs, WebhookCommand, WebhookSetArgs};
pub use gates::{
    GateAction, GateArgs, GateOverrideArgs, GateSetArgs, PromoteArgs, QuarantineArgs, SignerArgs, SignerCommand,
    SignerSetArgs,
};
pub(crate) use gates::{attested, denied, signed_by};
pub(crate) use image::RefQueryArgs;
pub use image::{
    DeleteArgs, ImageCommand, ImageListArgs, ImageStatusArgs, ImageWaitArgs, TagCommand, TagHistoryArgs, VerifyArgs,
};
pub use joining::{
    ClusterSecretArgs, CreateArgs, InitArgs, JoinArgs, MasterKeyArgs, NewNodeArgs, ReplaceArgs, TokenArgs,
};
pub(crate) use joining::{CreateTokenArgs, RemoveTokenArgs, TokenCommand};
use login::CONSOLE_HELP;
pub use login::{BrowserLoginArgs, LogoutArgs};
pub use machine::{
    CompletionArgs, ConfigCheckArgs, ConfigCommand, ConfigShowArgs, HealthArgs, MachineCommand, ManualArgs,
};
use portolan_config::data_dir::DEFAULT_CONFIG;
use portolan_process::sabotage::version;
pub use principals::{
    GroupAddArgs, GroupCommand, GroupSetArgs, PrincipalArgs, RobotAddArgs, RobotCommand, RobotRotateArgs, RobotSetArgs,
    SecretAddArgs, SecretCommand, SecretListArgs, SecretRemoveArgs, UserAddArgs, UserCommand, UserImportArgs,
    UserSetArgs,
};
pub(crate) use principals::{identity, principal, principal_or_everybody};
pub use recovery::{
    BackupArgs, BackupTargetArgs, DrCommand, DrillArgs, RecoverArgs, RestoreArgs, ScrubArgs, TagListArgs,
    TagRollbackArgs,
};
pub(crate) use repo::{InheritableSetting, blob_checks, partition, tag_reads};
pub use repo::{RepoCommand, RepoSetArgs, RepoShowArgs, RepoStatsArgs};
pub use scan::{
    ExceptionArgs, ExceptionCommand, ExceptionSetArgs, SandboxArgs, ScanAction, ScanEnableArgs, ScanFindArgs,
    ScanShowArgs, ScannedImageArgs,
};
pub use settings::{SettingsApplyArgs, SettingsCommand, SettingsExportArgs, SettingsFileArgs};
pub use site::{SiteCommand, SiteListArgs};
use std::path::PathBuf;
use std::time::Duration;
pub use storage::{BucketArgs, StorageAction, StorageSetArgs};
pub use trust::{TrustChangeArgs, TrustCommand, TrustRotateArgs};
pub(crate) use upstream::fetch_rate;
pub use upstream::{UpstreamCommand, UpstreamImportArgs, UpstreamRemoveArgs, UpstreamSetArgs};

/// A geo-replicated container registry.
#[derive(Debug, Parser)]
#[command(name = "portolan", version = version(), propagate_version = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: CliCommand,
}

impl Cli {
    /// Parses the arguments of this process. Exits after wrong usage, and after the help, which groups the commands.
    #[must_use]
    pub fn from_process() -> Self {
        let build = || help::with_groups(aliases::with_aliases(Self::command()));
        let mut command = build();
        let mut matches = command.get_matches_mut();

        let given = GivenOptions::of(&matches);
        given.record();
        if given.has_token_file {
            // An admin token changes the default of `--server`, which is part of the parser.
            matches = build().get_matches();
        }
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit())
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Run one node of a cluster
    Serve(ServeArgs),
    /// Run a whole cluster on this machine, one process per node
    Dev(DevArgs),
    /// Create or join a cluster, show its status, and manage its nodes
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show the status of the cluster, like `portolan cluster status`
    #[command(hide = true)]
    Status(StatusArgs),
    /// Export the settings of the cluster to a file, or compare and apply such a file
    #[command(subcommand)]
    Settings(SettingsCommand),
    /// Show a live view of nodes, regions, lag, request rates and links
    Top(TopArgs),
    /// Show pulls and sizes of repositories, and manage their placement, retention and quotas
    #[command(subcommand)]
    Repo(RepoCommand),
    /// List images and their copies; verify, promote, hold, quarantine, delete or purge one
    #[command(subcommand)]
    Image(ImageCommand),
    /// List tags, show their history, delete them, and roll them back
    #[command(subcommand)]
    Tag(TagCommand),
    /// Store the blobs of a region in a bucket or on its disks
    #[command(subcommand)]
    Storage(StorageAction),
    /// Cache another registry, migrate from another registry, or follow another Portolan cluster
    #[command(subcommand)]
    Upstream(UpstreamCommand),
    /// Push repositories to other registries
    #[command(subcommand)]
    Downstream(DownstreamAction),
    /// Show the sites (clusters that follow this cluster), and which sites have a given image
    #[command(subcommand)]
    Site(SiteCommand),
    /// List events such as pushes, replications and deletions, in the order in which they happened
    Events(EventsArgs),
    /// Send events to HTTP endpoints, such as CI pipelines and chat services
    #[command(subcommand)]
    Webhook(WebhookCommand),
    /// Manage the keys and identities whose signatures are trusted
    #[command(subcommand)]
    Signer(SignerCommand),
    /// Scan images for vulnerabilities, and find the images that have a given vulnerability
    #[command(subcommand)]
    Scan(ScanAction),
    /// Require signatures or a clean scan before an image gets a tag
    #[command(subcommand)]
    Gate(GateAction),
    /// Restore deleted images, and manage the garbage collection
    #[command(subcommand)]
    Gc(GcCommand),
    /// Show for each region which blobs and images would be lost if that region were destroyed now
    Rpo(QueryArgs),
    /// Back up the cluster to a folder or a bucket
    Backup(BackupArgs),
    /// Create a cluster from a backup, with this machine as its first node
    Restore(Box<RestoreArgs>),
    /// Show the progress of the scrub, which checks stored blobs for damage, or start a scrub
    Scrub(ScrubArgs),
    /// Rehearse the failure of a region
    #[command(subcommand)]
    Dr(DrCommand),
    /// Manage bandwidth limits between regions
    #[command(subcommand)]
    Bandwidth(BandwidthCommand),
    /// Show or change whether clients need credentials
    Access(AccessArgs),
    /// Manage the roles of users, robots and groups
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage users
    #[command(subcommand)]
    User(UserCommand),
    /// Manage robots, which are the accounts of programs
    #[command(subcommand)]
    Robot(RobotCommand),
    /// Manage groups of users
    #[command(subcommand)]
    Group(GroupCommand),
    /// Manage secrets, which are generated passwords of users and robots
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Manage identity providers: OpenID Connect issuers and LDAP directories
    #[command(subcommand)]
    Provider(ProviderCommand),
    /// Sign in with a browser or a password, and store the login for portolan and docker
    Login(BrowserLoginArgs),
    /// Revoke and remove the stored login of portolan and docker
    Logout(LogoutArgs),
    /// Show your account and your roles
    Whoami(QueryArgs),
    /// Print the address of the web console; on a node's machine, also print a link that creates an admin
    #[command(after_help = CONSOLE_HELP)]
    Console(QueryArgs),
    /// Show or verify the audit log
    Audit(AuditArgs),
    /// Configure container tools to trust a cluster and pull from the nearest region
    ClientConfig(ClientConfigArgs),
    #[command(flatten)]
    Machine(MachineCommand),
}

/// Arguments of `portolan serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Configuration file (TOML); environment variables override its keys, such as PORTOLAN_PUBLIC_LISTEN for `listen`
    /// in `[public]`
    #[arg(long, value_name = "FILE", env = "PORTOLAN_CONFIG", default_value = DEFAULT_CONFIG)]
    pub config: PathBuf,
    /// Stop at the end of standard input (a pipe), so that nodes of `portolan dev` exit with their parent process
    #[arg(long, hide = true)]
    pub stop_on_stdin_eof: bool,
    /// Time that the node waits before it starts, because it takes part in a drill
    #[arg(long, hide = true, value_name = "MS", default_value_t = 0)]
    pub silence_ms: u64,
}

/// Arguments of `portolan top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    #[command(flatten)]
    pub server: ServerArgs,
    /// Interval between samples, such as 500ms, 1s or 1m
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = interval)]
    pub interval: Duration,
    /// Print one sample as text and exit; works without a terminal
    #[arg(long)]
    pub once: bool,
    /// Print one line of JSON per sample
    #[arg(long)]
    pub json: bool,
}

#[cfg(test)]
mod tests;
