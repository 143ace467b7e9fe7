//! The command that solves the problem of a warning, or its first step.

use super::{EndingSecret, JoinMethod, NamedNode, NodeCertificate, SilentNode, Warning};
use portolan_meta::placement::AckShortfall;
use portolan_meta::row::AckPolicy;

/// Starts a stopped node on its machine.
const START: &str = "sudo systemctl start portolan";
/// Shows what is left after the loss of a majority, and how to continue without it.
const RECOVER: &str = "portolan cluster recover";
/// Restarts a node on its machine, so that it reads its configuration.
const RESTART: &str = "sudo systemctl restart portolan";
/// Lists images with blobs that are lost or cannot be read.
const LIST_IMAGES: &str = "portolan rpo";
const ADD_WITNESS: &str = "portolan cluster token --role witness";
/// Shows the voters, and why they do not change.
const SHOW_VOTERS: &str = "portolan cluster voters";
/// Shows the round trips between the regions, and the load of the nodes.
const SHOW_LOAD: &str = "portolan top";
/// Shows the log of a node on its machine.
const SHOW_LOG: &str = "sudo journalctl -u portolan";
const SHOW_STORAGE: &str = "portolan storage status";
/// Turns on the time synchronization of a machine.
const SYNCHRONIZE: &str = "sudo timedatectl set-ntp true";

impl Warning {
    /// The command that solves the problem, or its first step. The text of the warning contains it, and says where to
    /// run it. `None` if there is nothing to do, or no single command for it.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        let command = match self {
            Self::StatesDiffer { .. } => "curl http://127.0.0.1:9100/statehash",
            Self::NoMajority { .. } => RECOVER,
            Self::NoLeader { .. } | Self::IntentsExpiring(_) | Self::CopiesMissing(_) => SHOW_LOAD,
            Self::LeaderUnreached(leader) => return connection_test(&leader.node),
            // The other nodes know why the leader does not add this one.
            Self::NotAdmitted { joins: JoinMethod::Token, .. } => "portolan cluster status --server ADDRESS",
            Self::Unlisted { joins: JoinMethod::Token, .. } => "portolan cluster token",
            Self::NotAdmitted { joins: JoinMethod::MemberList, .. }
            | Self::Unlisted { joins: JoinMethod::MemberList, .. }
            | Self::NotInGroup { joins: JoinMethod::MemberList, .. }
            | Self::ProfileDiffers { .. }
            | Self::MemberListOutdated { .. } => RESTART,
            Self::LaterEpoch { .. } | Self::EarlierEpoch { .. } => "portolan cluster recover --rejoin",
            Self::DecisionsUndone => "portolan cluster recover --decisions",
            Self::BackupOverdue { .. } | Self::NoBackup => "portolan backup TARGET",
            Self::DeletionWaits { .. } => "portolan gc status",
            Self::BlobsLost(_) | Self::BlobsUnreachable(_) => LIST_IMAGES,
            Self::DiskFull { node, stores_blobs: true, .. } => return Some(about_node("drain", node)),
            Self::CertificateEnded(certificate) | Self::CertificateEnds(certificate) => return renewal(certificate),
            Self::UsersMissing(_) => "portolan provider ls --json",
            Self::BucketDown { .. } | Self::BucketUnreached { .. } | Self::BucketFailing(_) => SHOW_STORAGE,
            Self::WebhookFailing(_) => "portolan webhook ls",
            Self::UpstreamFailing(_) => "portolan upstream ls",
            Self::TagsWithheld(_) => "portolan gate withheld",
            Self::GateSuspended(_) => "portolan gate ls",
            Self::SiteFailing(_) => "portolan site ls",
            Self::DownstreamFailing(_) | Self::DownstreamWithdrawn(_) => "portolan downstream ls",
            Self::CredentialsUnreadable(_) | Self::EncryptionFailing(_) => "portolan cluster encryption status",
            Self::AuditFailing { .. } | Self::WorkerFailing { .. } | Self::RequestsFailing(_) => SHOW_LOG,
            Self::CertificateRefused(_) => "sudo portolan config check",
            Self::NodeNotReady(_) | Self::DiskFailing(_) => "sudo journalctl -k",
            Self::NodeStale(fault) => return connection_test(&fault.node),
            Self::PushesBlocked { prefix, shortfall, .. } => return Some(weaker_ack(prefix, shortfall)),
            Self::SecretsEnd(secrets) => return secrets.first().map(new_secret),
            Self::OpenAccess(_) => "portolan access enforce",
            Self::UnboundCertificates => "portolan cluster trust adopt",
            Self::OneMoreFailure { missing, joins, .. } => {
                let lost = missing.iter().find(|silent| silent.is_out);
                return Some(lost.map_or_else(|| START.to_owned(), |silent| replacement(silent, *joins)));
            }
            Self::ClockOff { .. } | Self::ClocksLeapt { .. } => SYNCHRONIZE,
            Self::FewVoters { .. }
            | Self::EvenVoters(_)
            | Self::NotInGroup { joins: JoinMethod::Token, .. }
            | Self::CriticalRegion { is_avoidable: true, .. } => SHOW_VOTERS,
            Self::ProfileTooTight(voters) => voters.fitting.map_or(SHOW_VOTERS, |_| RESTART),
            Self::RegionUnrouted(region) => return Some(format!("portolan cluster routing {region} on")),
            Self::NodeDown(_) => START,
            Self::NodeOut { silent, joins, .. } => return Some(replacement(silent, *joins)),
            Self::NodeDraining(drain) => return drain.is_complete().then(|| about_node("remove", &drain.node)),
            Self::RecoveryUnsettled { awaited, .. } => return awaited.first().map(write_off),
            Self::RecoveryUncompared { epoch, .. } => return Some(comparison(*epoch)),
            Self::NoSpareVoter { joins: JoinMethod::Token, .. }
            | Self::CriticalRegion { is_avoidable: false, joins: JoinMethod::Token, .. } => ADD_WITNESS,
            Self::OneFullNode { regions, joins: JoinMethod::Token } | Self::OutsideRegions { regions, .. } => {
                return regions.first().map(|region| format!("portolan cluster token --region {region}"));
            }
            Self::DiskFull { stores_blobs: false, .. }
            | Self::NodeLeaving(_)
            | Self::NodeInMaintenance { .. }
            | Self::NoSpareVoter { joins: JoinMethod::MemberList, .. }
            | Self::CriticalRegion { is_avoidable: false, joins: JoinMethod::MemberList, .. }
            | Self::OneFullNode { joins: JoinMethod::MemberList, .. }
            | Self::TimeAhead(_)
            | Self::OneFullNodeLeft(_) => return None,
        };
        Some(command.to_owned())
    }
}

/// The nodes renew their own certificates, but not that of the CA. An operator replaces all others.
fn renewal(certificate: &NodeCertificate) -> Option<String> {
    let command = if certificate.purpose == "peer_ca" { "portolan cluster trust rotate" } else { SHOW_LOG };
    certificate.is_of_cluster.then(|| command.to_owned())
}

/// Lets pushes to a prefix succeed with the nodes that are left. If none is, only other regions would help.
fn weaker_ack(prefix: &str, shortfall: &AckShortfall) -> String {
    let Some(AckPolicy { regions, copies }) = shortfall.possible else { return "portolan repo ls".to_owned() };
    let prefix = if prefix.is_empty() { "/" } else { prefix };
    format!("portolan repo set {prefix} --ack-regions {regions} --ack-copies {copies}")
}

/// Gives the owner of a secret another one, while the old one still works.
fn new_secret(secret: &EndingSecret) -> String {
    let owner = &secret.owner;
    if secret.is_of_robot {
        format!("portolan robot rotate {owner} --overlap 7d")
    } else {
        format!("portolan secret add {owner}")
    }
}

/// Replaces a node whose data folder is lost, or writes it off.
fn replacement(silent: &SilentNode, joins: JoinMethod) -> String {
    match joins {
        JoinMethod::Token => format!("portolan cluster replace {}", silent.node.name),
        JoinMethod::MemberList => write_off(&silent.node),
    }
}

fn comparison(epoch: u64) -> String {
    format!("sudo {RECOVER} --compare /var/lib/portolan/before-{epoch}")
}

fn write_off(node: &NamedNode) -> String {
    format!("portolan cluster remove {} --lost", node.name)
}

fn about_node(verb: &str, node: &NamedNode) -> String {
    format!("portolan cluster {verb} {}", node.name)
}

/// Tests whether the peer port of a node can be reached.
fn connection_test(node: &NamedNode) -> Option<String> {
    let (host, port) = node.address.rsplit_once(':')?;
    Some(format!("nc -vz {} {port}", host.trim_matches(['[', ']'])))
}
