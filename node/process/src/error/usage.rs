//! Errors in the command line.

use std::path::PathBuf;

/// Invalid arguments.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// A new or replaced setting lacks an option, or an option lacks another one.
    #[error("the setting is incomplete; give {0}")]
    IncompleteSetting(&'static str),
    /// The options do not fit the stored provider.
    #[error("the options are for another kind of provider; add --replace, and give all options of the new kind")]
    OtherProviderKind,
    /// The command does not say whether a gate that rehearses begins to refuse images.
    #[error("the gate of {0} only rehearses; add --enforce so that it refuses images, or --rehearse to keep it so")]
    RehearsingGate(String),
    /// A region has an invalid name.
    #[error("--regions: invalid name {0:?}; use 1 to 58 lower-case letters, digits and inner hyphens")]
    RegionName(String),
    /// A backup has to be encrypted, and this target is plain.
    #[error("{0} has unencrypted backups, and this backup must be encrypted; use a new folder or prefix")]
    PlainTarget(String),
    #[error("{0} is encrypted; give its master key with --key-file or --key-command")]
    EncryptedTarget(String),
    #[error("--without-keys: an encrypted backup needs its data keys, which the master key protects; omit the option")]
    EncryptionWithoutKeys,
    /// A region is given twice.
    #[error("--regions: duplicate region {0}")]
    DuplicateRegion(String),
    /// A region with a role is not in the list of regions, or has two roles.
    #[error("--witness and --edge: {0} is not in --regions, or has a role already")]
    RoleRegion(String),
    /// The first node would store no blobs.
    #[error("--witness and --edge: the first region of --regions must store blobs")]
    FirstRegionRole,
    /// There are no nodes, or too many.
    #[error("invalid cluster size of {nodes} nodes; --regions times --nodes-per-region must be from 1 to {max}")]
    NodeCount {
        /// The requested number.
        nodes: usize,
        /// The limit.
        max: usize,
    },
    /// The ports are outside of the valid range.
    #[error("invalid --base-port {base}: the nodes would use ports {base} to {last}, outside of 1 to 65535")]
    PortRange {
        /// The requested base port.
        base: u16,
        /// The last port that a node would use.
        last: u32,
    },
    /// The template does not result in an IP address.
    #[error("--address {template:?} results in {address:?}, which is not an IP address")]
    Address {
        template: String,
        /// The result.
        address: String,
    },
    /// The folder contains another cluster.
    #[error(
        "{} contains a cluster with {found}, not {requested}; use the same options, or another --data", folder.display()
    )]
    OtherLayout {
        folder: PathBuf,
        /// Options of the cluster in the folder.
        found: String,
        /// The given options.
        requested: String,
    },
    /// The demo kills a region, and there are too few.
    #[error("--demo kills the first region and therefore requires at least three regions")]
    DemoRegions,
    /// No setting is given.
    #[error("give at least one setting, such as --regions all; `portolan repo show` shows the current settings")]
    NothingToSet,
    /// The target of a new backup looks like a subcommand.
    #[error("to list backups, run `portolan backup TARGET --list`; to back up into a new folder {0}, write ./{0}")]
    CommandAsTarget(String),
    /// A file with settings is invalid, or has settings that the cluster refuses.
    #[error("{}:\n  {}\nNothing was changed.", file.display(), problems.join("\n  "))]
    SettingsFile { file: PathBuf, problems: Vec<String> },
    /// The retention rules of another registry cannot be translated.
    #[error("--retention-from {}: {reason}", file.display())]
    RetentionFile { file: PathBuf, reason: String },
    /// A file with roles is invalid, or has roles that the cluster refuses.
    #[error("{}: {}\nNo role was changed.", file.display(), problems.join("\n"))]
    RoleFile {
        file: PathBuf,
        /// What is wrong, with the lines.
        problems: Vec<String>,
    },
    /// A setting is both set and inherited.
    #[error("the setting {0} cannot be both set and inherited")]
    SetAndInherited(&'static str),
    /// A new restore window has an ambiguous unit.
    #[error("--restore {time}: {advice}")]
    RestoreWindow { time: String, advice: &'static str },
    /// Only one half of the ack policy is known.
    #[error("give --ack-regions and --ack-copies together: this prefix has no value for the other one yet")]
    IncompleteAck,
    /// An image reference is invalid.
    #[error("invalid image reference {reference:?}: {reason}")]
    ImageRef {
        /// The given reference.
        reference: String,
        reason: String,
    },
    /// Tables abbreviate digests, but requests need the whole one.
    #[error("{0:?} is only the beginning of a digest; with --json, commands print whole digests")]
    ShortDigest(String),
    /// A purge needs a confirmation, and standard input is not a terminal.
    #[error("nobody can undo a purge; without a terminal, confirm it with --yes")]
    UnconfirmedPurge,
    /// A change needs a confirmation, and standard input is not a terminal.
    #[error("without a terminal, confirm this with --yes")]
    NeedsYes,
    /// `client-config --mirror` has no effect for the tool.
    #[error("--mirror is for containerd and podman; docker needs registry-mirrors in its daemon.json")]
    DockerMirror,
    /// There is no script or no CA for the store of the system.
    #[error("--system-trust needs the CA in --ca, and one of the tools containerd, docker, podman or all")]
    SystemTrust,
    /// A prefix of repository names is invalid.
    #[error("invalid prefix {prefix:?}: {reason}")]
    Prefix {
        /// The given prefix.
        prefix: String,
        reason: String,
    },
    /// A reference contains a digest instead of a tag.
    #[error("{reference:?} is a digest, and only tags have a history; give REPOSITORY:TAG")]
    TagRef {
        /// The given reference.
        reference: String,
    },
    /// The removal of a lost node needs a confirmation, and standard input is not a terminal.
    #[error("--lost gives up the copies of the node; without a terminal, confirm that with --yes")]
    YesMissing,
    /// All nodes of a region leave, and with them the one that the command asks for the progress.
    #[error("{node} leaves too, and then does not answer; to wait, give --server an address in another region")]
    AskedNodeLeaves {
        /// Name of the asked node.
        node: String,
    },
    /// The cluster does not select the voters, so the settings for that have no effect.
    #[error(
        "{option} has no effect while an operator selects the voters; to let the cluster select them, run `portolan \
         cluster voters auto`"
    )]
    ManualVoters {
        /// The option without effect.
        option: &'static str,
    },
    /// Standard output is not a terminal.
    #[error("standard output is not a terminal; give --once for text or --json for lines of JSON")]
    NotATerminal,
    /// The password of a user is missing.
    #[error("give the password or secret of {name} with --password-stdin, or in PORTOLAN_PASSWORD")]
    PasswordMissing {
        /// The user or robot.
        name: String,
    },
    /// There is a password, but no user.
    #[error("--password-stdin reads the password of a user: give the name with --user")]
    PasswordOfNobody,
    /// Standard input has no password.
    #[error("standard input has no password; it needs a line for --user, if that is given, and one for a new password")]
    EmptyPassword,
    /// The credentials do not say whose secrets to list.
    #[error("the credentials have no user: give the name of a user or robot")]
    NameMissing,
    /// A role does not fit the new robot.
    #[error("--role {role}: {reason}")]
    RobotRole {
        /// Name of the role.
        role: &'static str,
        /// What is wrong, and what to write instead.
        reason: String,
    },
    /// No argument changes anything.
    #[error("nothing to change; give an option, such as {example}")]
    NothingToChange {
        /// One of the options.
        example: &'static str,
    },
    /// The cluster has several identity providers, or none that opens a browser.
    #[error("{}", describe_providers(known))]
    ProviderMissing {
        /// Names of the providers that can sign people in with a browser.
        known: Vec<String>,
    },
    /// The cluster has no such region.
    #[error("unknown region {region:?}; known regions: {}", known.join(", "))]
    UnknownRegion {
        /// The given region.
        region: String,
        /// The regions of the cluster.
        known: Vec<String>,
    },
    /// All nodes listen only for clients on their own machines.
    #[error(
        "no node serves clients on other machines; set public.listen and auth.mode in the configuration of the nodes"
    )]
    NoMirrors,
    /// There are no credentials that machines could use for their pulls.
    #[error(
        "--with-login writes the credentials of this command; give a robot with --user, and its secret with \
         --password-stdin or in PORTOLAN_PASSWORD"
    )]
    LoginMissing,
    /// The output for Kubernetes is not a set of files.
    #[error("the output for Kubernetes is for `kubectl apply`; --output and --every do not apply to it")]
    KubernetesOutput,
    /// The build does not match its environment.
    #[error("{0}")]
    Sabotage(crate::sabotage::SabotageMismatch),
    /// Standard input is not a pipe.
    #[error("--stop-on-stdin-eof requires a pipe as standard input")]
    StdinNotAPipe,
}

fn describe_providers(known: &[String]) -> String {
    if known.is_empty() {
        return "the cluster has no identity provider with a browser; give --user, or sign in with `docker login`"
            .to_owned();
    }
    format!("choose an identity provider with --provider: {}", known.join(", "))
}
