//! The texts of warnings: what is wrong, with which node, and what to do.

mod faults;
mod membership;
mod recovery;

use self::faults::no_pushes;
use self::recovery::overdue;
use super::{DistantVoters, EndingSecret, NamedNode, NodeCertificate, NodeDeparture, SilentNode, Warning};
use portolan_registry_base::error::DeletionError;
use portolan_units::{exact, time};
use std::fmt::{self, Display};
use std::time::{Duration, SystemTime};

/// Number of secrets that a warning names.
const NAMED_SECRETS: usize = 5;

/// The remedy if only two regions have nodes that can vote.
const ONE_REGION_MORE: &str = "a node in a third region, such as a witness, would get a vote and prevent that";

impl Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(self))
    }
}

fn text(warning: &Warning) -> String {
    let command = warning.command().unwrap_or_default();
    match warning {
        Warning::NoMajority { answering, voters, missing } => no_majority(*answering, *voters, missing, &command),
        Warning::NoLeader { answering, voters } => no_leader(*answering, *voters, &command),
        Warning::LeaderUnreached(leader) => leader_unreached(leader, &command),
        Warning::LaterEpoch { node } => recovery::later_epoch(node, &command),
        Warning::EarlierEpoch { node } => recovery::earlier_epoch(node, &command),
        Warning::DecisionsUndone => recovery::decisions_undone(&command),
        Warning::OutsideRegions { prefix, regions } => recovery::outside_regions(prefix, regions, &command),
        Warning::BackupOverdue { target, last_ms, every_ms } => overdue(target, *last_ms, *every_ms, &command),
        Warning::NoBackup => format!("the cluster knows no backup from the last 8 days; make one with `{command}`"),
        Warning::RecoveryUnsettled { awaited, until } => recovery::unsettled(awaited, *until, &command),
        Warning::RecoveryUncompared { node, .. } => recovery::uncompared(node, &command),
        Warning::OneMoreFailure { answering, voters, missing, .. } => no_margin(*answering, *voters, missing, &command),
        Warning::StatesDiffer { nodes, index } => states_differ(nodes, *index, &command),
        Warning::ClockOff { node, offset_ms } => clock_off(node, *offset_ms, &command),
        Warning::ClocksLeapt { ahead_ms } => clocks_leapt(*ahead_ms, &command),
        Warning::TimeAhead(ahead_ms) => time_ahead(*ahead_ms),
        Warning::DeletionWaits { since_ms, until_ms } => deletion_waits(*since_ms, *until_ms),
        Warning::ProfileDiffers { node, profile, expected } => profile_differs(node, profile, expected, &command),
        Warning::ProfileTooTight(voters) => profile_too_tight(voters, &command),
        Warning::RegionUnrouted(region) => region_unrouted(region, &command),
        Warning::FewVoters { voters, nodes } => few_voters(*voters, *nodes, &command),
        Warning::NoSpareVoter { voters, .. } => no_spare_voter(*voters, &command),
        Warning::EvenVoters(voters) => even_voters(*voters, &command),
        Warning::NodeDown(silent) => node_down(silent, &command),
        Warning::NodeNotReady(fault) => faults::not_ready(fault, &command),
        Warning::NodeStale(fault) => faults::stale(fault, &command),
        Warning::DiskFailing(fault) => faults::disk_failing(fault, &command),
        Warning::RequestsFailing(fault) => faults::requests_failing(fault, &command),
        Warning::CopiesMissing(fault) => faults::copies_missing(fault, &command),
        Warning::CertificateRefused(fault) => faults::certificate_refused(fault, &command),
        Warning::PushesBlocked { prefix, shortfall, small_fit } => no_pushes(prefix, shortfall, *small_fit, &command),
        Warning::NodeOut { silent, stores_blobs, .. } => node_out(silent, *stores_blobs, &command),
        Warning::NodeDraining(departure) => draining(departure, &command),
        Warning::NodeLeaving(departure) => leaving(departure),
        Warning::NodeInMaintenance { node, until, waiting } => in_maintenance(node, *until, waiting.as_ref()),
        Warning::CriticalRegion { region, votes, voters, is_avoidable, .. } => {
            critical_region(region, *votes, *voters, *is_avoidable, &command)
        }
        Warning::NotAdmitted { node, joins } => membership::not_admitted(node, *joins, &command),
        Warning::Unlisted { node, joins } => membership::unlisted(node, *joins, &command),
        Warning::NotInGroup { node, leader, joins } => membership::not_in_group(node, leader, *joins, &command),
        Warning::MemberListOutdated { node, listed } => membership::list_outdated(node, listed, &command),
        Warning::DiskFull { node, free_bytes: free, reserve_bytes: min, .. } => disk_full(node, *free, *min, &command),
        Warning::AuditFailing { node, reason } => audit_failing(node, reason, &command),
        Warning::WorkerFailing { node, reason } => worker_failing(node, reason, &command),
        Warning::UsersMissing(users) => users_missing(users, &command),
        Warning::BucketDown { reason, .. } => format!("{reason}. New blobs stay on the disks; see `{command}`"),
        Warning::BucketUnreached { reason, .. } | Warning::BucketFailing(reason) => with_command(reason, &command),
        Warning::OpenAccess(nodes) => open_access(nodes, &command),
        Warning::WebhookFailing(text) => format!("webhook {text}; see `{command}`"),
        Warning::UpstreamFailing(text) => format!("upstream of {text}; see `{command}`"),
        Warning::TagsWithheld(text) => format!("a gate has held back {text}; see `{command}`"),
        Warning::GateSuspended(text) => gate_suspended(text, &command),
        Warning::SiteFailing(text) => format!("site {text}; see `{command}`"),
        Warning::DownstreamFailing(text) => format!("downstream {text}; see `{command}`"),
        Warning::DownstreamWithdrawn(text) => downstream_withdrawn(text, &command),
        Warning::IntentsExpiring(text) => format!("moves of local tags wait 4.4 s for {text}; check with `{command}`"),
        Warning::CredentialsUnreadable(text) => format!("no key for {text}; `{command}` shows the remedy"),
        Warning::EncryptionFailing(text) => format!("encryption at rest fails: {text}; `{command}` names the nodes"),
        Warning::SecretsEnd(secrets) => secrets_end(secrets, &command),
        Warning::CertificateEnded(ending) | Warning::CertificateEnds(ending) => expiry(warning, ending, &command),
        Warning::BlobsLost(text) | Warning::BlobsUnreachable(text) => text.clone(),
        Warning::OneFullNode { regions, .. } => one_full_node(regions, &command),
        Warning::UnboundCertificates => unbound_certificates(&command),
        Warning::OneFullNodeLeft(regions) => one_full_node_left(regions),
    }
}

fn with_command(reason: &str, command: &str) -> String {
    format!("{reason}; see `{command}`")
}

fn downstream_withdrawn(images: &str, command: &str) -> String {
    format!("downstream {images}. Portolan deletes nothing there, so delete the images that `{command}` lists")
}

fn gate_suspended(prefixes: &str, command: &str) -> String {
    format!("gate {prefixes} refuses no first pull until it is set again; see `{command}`")
}

fn open_access(nodes: &[String], command: &str) -> String {
    const NAMED: usize = 12;
    let names = nodes[..nodes.len().min(NAMED)].join(", ");
    let more = if nodes.len() > NAMED { format!(" and {} more", nodes.len() - NAMED) } else { String::new() };
    format!("clients without a role may push, pull and delete at {names}{more}; create an admin, then run `{command}`")
}

fn few_voters(voters: usize, nodes: usize, command: &str) -> String {
    format!("one more failure may stop all pushes: {voters} of {nodes} nodes vote; `{command}` shows the reason")
}

fn even_voters(voters: usize, command: &str) -> String {
    format!(
        "{voters} voters: an even number tolerates no more failures than one voter fewer; `{command}` shows the reason"
    )
}

fn node_down(silent: &SilentNode, command: &str) -> String {
    format!(
        "{} is down: no answer{}. If it runs, check the network to its peer port. Otherwise start it, with systemd by \
         `{command}`",
        silent.node,
        silent.details()
    )
}

fn unbound_certificates(command: &str) -> String {
    format!(
        "the certificates of the nodes are not bound to them, so a machine with one of them can speak for every \
         node; `{command}` replaces them"
    )
}

fn one_full_node_left(regions: &[String]) -> String {
    format!(
        "only one full node is up in {} and can store: a push there is acknowledged with one copy, unless its \
         repository requires more",
        regions.join(", ")
    )
}

fn audit_failing(node: &NamedNode, reason: &str, command: &str) -> String {
    format!(
        "{node} cannot record who does what: {reason}. Solve the problem; no restart is needed. The log of the \
         node has the details, with systemd in `{command}`"
    )
}

/// For example `1 of 3 voters answers`.
pub(crate) fn answers(answering: usize, voters: usize) -> String {
    format!("{answering} of {voters} voters answer{}", if answering == 1 { "s" } else { "" })
}

fn leader_unreached(leader: &SilentNode, command: &str) -> String {
    let test =
        if command.is_empty() { String::new() } else { format!(", on the machine of this node with `{command}`") };
    format!(
        "pushes through this node wait: it cannot reach the leader {leader}. Check the network between the two{test}; \
         pushes through nodes that reach the leader work"
    )
}

fn no_margin(answering: usize, voters: usize, missing: &[SilentNode], command: &str) -> String {
    let remedy = if missing.iter().any(|silent| silent.is_out) {
        format!(". If the data folder of a voter is lost, run `{command}`")
    } else {
        format!(", with systemd by `{command}`")
    };
    format!(
        "one more failure stops all pushes: {}; missing: {}. Restore the missing voters before you restart another \
         node{remedy}",
        answers(answering, voters),
        listed(missing)
    )
}

fn node_out(silent: &SilentNode, stores_blobs: bool, command: &str) -> String {
    let copies = if stores_blobs { "; other nodes create its copies again" } else { "" };
    format!("{} is out: no answer{}{copies}. If it is lost, run `{command}`", silent.node, silent.details())
}

fn one_full_node(regions: &[String], command: &str) -> String {
    let remedy = if command.is_empty() { String::new() } else { format!("; to add a node, run `{command}`") };
    format!(
        "only one full node in {}: a push there is acknowledged with one copy, unless its repository requires \
         more{remedy}",
        regions.join(", ")
    )
}

fn draining(departure: &NodeDeparture, command: &str) -> String {
    let node = &departure.node;
    match remaining(departure) {
        Some(remaining) => format!("{node} is draining: {remaining}"),
        None => format!(
            "{node} is drained: remove it with `{command}`, or keep it with `portolan cluster drain {} --cancel`",
            node.name
        ),
    }
}

fn leaving(departure: &NodeDeparture) -> String {
    let remaining = remaining(departure).unwrap_or_else(|| "it is drained".to_owned());
    format!("{} leaves the cluster: {remaining}", departure.node)
}

fn in_maintenance(node: &NamedNode, until: SystemTime, waiting: Option<&NamedNode>) -> String {
    let until = time::moment(until, SystemTime::now());
    let effect = match waiting {
        Some(waiting) => format!("{waiting} has received SIGTERM, and stops after that"),
        None => "other nodes that receive SIGTERM stop after that".to_owned(),
    };
    format!("{node} is in maintenance until it has restarted and is ready, but not after {until}; {effect}")
}

/// What a node still has to give away; `None` if there is nothing.
pub(crate) fn remaining(departure: &NodeDeparture) -> Option<String> {
    match (departure.copies_left, departure.is_voter) {
        (Some(0), false) => None,
        (Some(0), true) => Some("its vote has not moved yet".to_owned()),
        (Some(1), _) => Some("1 copy left".to_owned()),
        (Some(copies), _) => Some(format!("{copies} copies left")),
        (None, _) => Some("counting its copies".to_owned()),
    }
}

fn listed(nodes: &[SilentNode]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

fn critical_region(region: &str, votes: usize, voters: usize, is_avoidable: bool, command: &str) -> String {
    let remedy = match (is_avoidable, command) {
        (true, command) => format!("`{command}` shows why they stay there"),
        (false, "") => ONE_REGION_MORE.to_owned(),
        (false, command) => format!("{ONE_REGION_MORE}: create a join token for it with `{command}`"),
    };
    format!("the loss of {region} would stop pushes: {votes} of {voters} voters are there; {remedy}")
}

fn no_majority(answering: usize, voters: usize, missing: &[SilentNode], command: &str) -> String {
    let (answer, missing) = (answers(answering, voters), listed(missing));
    let lacking = (voters / 2 + 1).saturating_sub(answering);
    format!(
        "pushes fail: {answer}; missing: {missing}. Restore {lacking} of them with the existing data folder. If these \
         folders are lost, `{command}` shows what the cluster has without them"
    )
}

fn no_leader(answering: usize, voters: usize, command: &str) -> String {
    format!(
        "pushes wait: no leader is elected, although {}. An election takes seconds; if this lasts, check the network \
         between the voters, whose round trips `{command}` shows, and the load of their disks",
        answers(answering, voters)
    )
}

fn states_differ(nodes: &[NamedNode], index: u64, command: &str) -> String {
    let names = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    format!(
        "the metadata of this node and of {names} differ, although both have applied log entry {index}: one of them \
         serves wrong data. A node that differs from the majority stops itself. If none stops, compare the \
         output of `{command}` on their machines, stop the node whose hash differs from the others, and add it again \
         with a new name and an empty data folder"
    )
}

fn clock_off(node: &NamedNode, offset_ms: i64, command: &str) -> String {
    let by = exact::duration(Duration::from_secs(offset_ms.unsigned_abs() / 1_000));
    let direction = if offset_ms < 0 { "behind" } else { "ahead" };
    format!(
        "the clock of {node} is {by} {direction}: check its time synchronization, with systemd by `{command}`. The \
         cluster's own time is not affected"
    )
}

fn clocks_leapt(ahead_ms: u64, command: &str) -> String {
    format!(
        "the clocks of most nodes are {} ahead of the cluster time, which catches up at no more than twice its normal \
         speed so that no grace period ends early. Check the time synchronization of all machines, with systemd by \
         `{command}`",
        exact::duration(Duration::from_secs(ahead_ms / 1_000))
    )
}

fn time_ahead(ahead_ms: u64) -> String {
    format!(
        "the cluster time is {} ahead of the clocks, which are wrong now or were wrong earlier. It never goes back, so \
         new history has later dates, and roles and secrets from before then expire early. Check the clocks; if they \
         are right, renew what has expired",
        exact::duration(Duration::from_secs(ahead_ms / 1_000))
    )
}

fn deletion_waits(since_ms: u64, until_ms: u64) -> String {
    let wait = DeletionError::AfterDowntime { since: time::rfc3339(since_ms), until: time::rfc3339(until_ms) };
    format!("{wait}; `portolan gc status` shows it")
}

fn profile_differs(node: &NamedNode, profile: &str, expected: &str, command: &str) -> String {
    format!(
        "{node} has the timing profile {profile:?}, and the leader has {expected:?}, which causes needless or late \
         elections. Set the same cluster.profile on all nodes, then run `{command}` where it has changed"
    )
}

fn profile_too_tight(voters: &DistantVoters, command: &str) -> String {
    let DistantVoters { names: [first, second], round_trip, profile, fitting } = voters;
    let remedy = match fitting {
        Some(fitting) => {
            format!("Set cluster.profile = {:?} on each node in turn, and run `{command}`", fitting.name())
        }
        None => format!("No profile fits: give the votes to nearer regions with `{command}`"),
    };
    format!(
        "a round trip between the voters {first} and {second} takes {} ms, but the timing profile {:?} is meant for up \
         to {} ms, which can cause needless elections. {remedy}",
        round_trip.as_millis(),
        profile.name(),
        profile.round_trip_limit().as_millis()
    )
}

fn region_unrouted(region: &str, command: &str) -> String {
    format!(
        "{region} is out of the routing, and takes clients only if all regions in the routing are down; to return it, \
         run `{command}`"
    )
}

fn no_spare_voter(voters: usize, command: &str) -> String {
    let (count, down) = if voters == 1 { ("1 voter".to_owned(), "it") } else { (format!("{voters} voters"), "one") };
    let remedy = if command.is_empty() { String::new() } else { format!("; to add a witness, run `{command}`") };
    format!(
        "{count}: pushes stop while {down} is down; a cluster of 3 nodes, one of which may be a witness, survives a \
         failure{remedy}"
    )
}

/// `command` is empty if the node stores no blobs.
fn disk_full(node: &NamedNode, free_bytes: Option<u64>, reserve_bytes: Option<u64>, command: &str) -> String {
    // Decimal megabytes, as on the labels of disks.
    let megabytes = |bytes: u64| format!("{} MB", bytes / 1_000_000);
    let numbers = free_bytes.zip(reserve_bytes).map_or_else(String::new, |(free, reserve)| {
        format!(" ({} free, {} reserved for metadata)", megabytes(free), megabytes(reserve))
    });
    let (problem, remedy) = if command.is_empty() {
        ("has little disk space left for metadata", String::new())
    } else {
        ("refuses uploads: the disk is full", format!(". `{command}` moves its copies to other nodes"))
    };
    format!("{node} {problem}{numbers}. Free space or enlarge the disk; no restart is needed{remedy}")
}

fn secrets_end(secrets: &[EndingSecret], command: &str) -> String {
    let named: Vec<String> = secrets.iter().take(NAMED_SECRETS).map(ending_secret).collect();
    let others = match secrets.len().saturating_sub(NAMED_SECRETS) {
        0 => String::new(),
        1 => " and 1 other".to_owned(),
        more => format!(" and {more} others"),
    };
    let (secret, end) = if secrets.len() == 1 { ("secret", "ends") } else { ("secrets", "end") };
    format!(
        "the {secret} of {}{others} {end} soon, and programs still use {}. Create another one with `{command}`, \
         and give it to these programs",
        named.join(", "),
        if secrets.len() == 1 { "it" } else { "them" }
    )
}

/// For example `ci (2025-11-21)`.
fn ending_secret(secret: &EndingSecret) -> String {
    let ends_s = i64::try_from(secret.ends_ms / 1_000).unwrap_or(i64::MAX);
    format!("{} ({})", secret.owner, time::iso_date(ends_s))
}

/// `command` is empty if an operator has to replace the file of the certificate.
fn expiry(warning: &Warning, certificate: &NodeCertificate, command: &str) -> String {
    let ends = if matches!(warning, Warning::CertificateEnded(_)) { "expired" } else { "expires" };
    let (which, remedy) = match (certificate.purpose.as_str(), certificate.is_of_cluster) {
        ("peer_ca", true) => {
            ("peer CA", format!("Replace the CA with `{command}`; for a CA of your own, add --ca-cert and --ca-key"))
        }
        (_, true) => (
            "peer",
            format!(
                "The node should have renewed it; the log on its machine has the reason why it has not, with systemd in \
                 `{command}`"
            ),
        ),
        ("public", false) => {
            ("public", "Replace public.tls_cert and public.tls_key; the node reloads them automatically".to_owned())
        }
        ("peer_ca", false) => (
            "peer CA",
            "Add the new CA certificate to peer.ca of every node before this one expires; the nodes reload it \
             automatically"
                .to_owned(),
        ),
        (_, false) => ("peer", "Replace peer.cert and peer.key; the node reloads them automatically".to_owned()),
    };
    if let Some(date) = certificate.begins.map(time::date) {
        let node = &certificate.node;
        return format!(
            "the {which} certificate of {node} is not valid before {date}, so check the clocks first. {remedy}"
        );
    }

    let date = time::date(certificate.ends);
    format!("the {which} certificate of {} {ends} on {date}. {remedy}", certificate.node)
}

fn worker_failing(node: &NamedNode, reason: &str, command: &str) -> String {
    format!(
        "background work fails on {node}: {reason}. Solve the problem; after a panic, restart the node. Its log has \
         the details, with systemd in `{command}`"
    )
}

fn users_missing(users: &str, command: &str) -> String {
    format!(
        "the directory {users}. They keep their access, because the search may be wrong: check it with `{command}`. \
         If they have left, run `portolan user set NAME --disable`"
    )
}
