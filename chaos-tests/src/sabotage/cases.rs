//! The cases of sabotage, each with the load and the faults that reveal it, and the invariants that must detect it.

use crate::Result;
use crate::scenario::{Disk, Faults, Network, Scenario, bounds};
use crate::schedule::Schedule;
use crate::workload::{Kind, LatePushes, Mix};
use portolan_test_kit::cluster::fast_changes;
use serde_json::json;
use std::time::Duration;

/// A removed safeguard, and how the tests detect that.
pub struct SabotageCase {
    /// Name, as in the environment variable of the nodes.
    pub name: &'static str,
    pub scenario: Scenario,
    /// At least one of these invariants must detect it.
    pub detected_by: &'static [&'static str],
}

/// All cases.
///
/// # Errors
/// When the text form of a fault is invalid.
pub fn cases() -> Result<Vec<SabotageCase>> {
    let all = [
        consistency()?,
        early_commits()?,
        leases()?,
        events()?,
        sites()?,
        gates()?,
        downstreams()?,
        durability()?,
        bytes()?,
        cleanup()?,
        members()?,
        access()?,
        deletion()?,
        buckets()?,
        encryption()?,
        status()?,
    ];
    Ok(all.into_iter().flatten().collect())
}

/// Clients that push manifests, and read each one immediately from another node. `by_digest` is the percentage of these
/// reads that use the digest instead of the tag.
fn read_backs(by_digest: u32) -> Mix {
    Mix { turns: vec![(Kind::Tag, 1)], by_digest, read_back: 100, ..Mix::tags() }
}

/// A short run. Upload sessions expire quickly, so that abandoned ones disappear soon, and pushes do not wait long for
/// copies that sabotaged nodes never make.
fn short(name: &'static str, about: &'static str, mix: Mix, faults: &[(u64, u64, &str)]) -> Result<Scenario> {
    let mut scenario = Scenario::loopback(name, about);
    scenario.set("PORTOLAN_UPLOADS_SESSION_TTL_MS", "6000".to_owned());
    scenario.set("PORTOLAN_UPLOADS_ACK_TIMEOUT_MS", "4000".to_owned());
    scenario.plan.mix = mix;
    scenario.plan.pause = Duration::from_millis(20);
    scenario.plan.stale_repos = 0;
    scenario.plan.ack_repos = 2;
    scenario.faults = if faults.is_empty() { Faults::Listed(Schedule::default()) } else { Faults::listed(faults)? };
    // Until the end of the last fault, or long enough for many calls of each kind.
    let last = faults.iter().map(|(_, end, _)| *end).max().unwrap_or(7);
    scenario.length = Duration::from_secs(last + 1);
    scenario.settle_timeout = Duration::from_secs(20);
    scenario.bounds = bounds(Duration::from_secs(15));
    Ok(scenario)
}

/// Pause of the clients in runs that do not depend on their calls.
const CALM: Duration = Duration::from_millis(200);

/// Nodes that violate consistency.
fn consistency() -> Result<Vec<SabotageCase>> {
    let leaders = [(1, 3, "hang-leader"), (5, 7, "hang-leader"), (9, 11, "hang-leader")];
    let early = short("sabotage-quorum", "writes are acknowledged before a majority has them", Mix::tags(), &leaders)?;
    // The reads that wait for the paused node get their responses before it has received the writes of the meantime.
    let behind = [(1, 3, "pause ap-south-1"), (4, 6, "pause us-east-1")];
    let barrier =
        short("sabotage-barrier", "tags are read without a confirmation by the leader", read_backs(0), &behind)?;
    // So few tags that each node has read all of them before they move.
    let mut kept = short("sabotage-kept", "nodes keep the old targets of tags in memory", read_backs(0), &[])?;
    (kept.plan.repos, kept.plan.tags_per_repo) = (2, 2);
    let unknown =
        short("sabotage-unknown", "nodes return 404 for objects that they do not know yet", read_backs(100), &behind)?;
    let mut dedupe = short("sabotage-dedupe", "commands are applied twice", Mix::tags(), &[])?;
    (dedupe.plan.repos, dedupe.plan.tags_per_repo) = (2, 2);
    let slow = [
        (1, 9, "slow-fsync us-east-1 80ms"),
        (1, 9, "slow-fsync ap-south-1 80ms"),
        (1, 9, "slow-fsync eu-west-1 80ms"),
    ];
    let mut sequence = short("sabotage-sequence", "retries are proposed as new commands", Mix::tags(), &slow)?;
    (sequence.plan.repos, sequence.plan.tags_per_repo) = (2, 2);
    sequence.disk = Disk::Forgetting;
    // The remaining node knows the only tag, and the clients of its region read it all the time.
    let minority = [(1, 7, "pause us-east-1"), (1, 7, "pause ap-south-1")];
    let reads = Mix { turns: vec![(Kind::Tag, 1), (Kind::Pull, 19)], by_digest: 0, ..Mix::tags() };
    let mut stale = short("sabotage-stale", "stale responses are not marked", reads, &minority)?;
    (stale.plan.repos, stale.plan.tags_per_repo, stale.plan.ack_repos) = (1, 1, 0);
    stale.plan.request_timeout = Duration::from_secs(3);
    stale.settings.push(("PORTOLAN_READS_LINEARIZABLE_TIMEOUT_MS", "200".to_owned()));
    let mut snapshot =
        short("sabotage-snapshot", "snapshots lack their applied index", Mix::tags(), &[(2, 9, "kill ap-south-1")])?;
    snapshot.set("PORTOLAN_CLUSTER_SNAPSHOT_LOG_BYTES", "32768".to_owned());
    snapshot.length = Duration::from_secs(16);
    const ORDER: &[&str] = &["tags_linearizable", "read_your_push", "history_order", "acknowledged_is_pullable"];
    Ok(vec![
        SabotageCase { name: "ack-before-quorum", scenario: early, detected_by: ORDER },
        SabotageCase {
            name: "tag-read-without-barrier",
            scenario: barrier,
            detected_by: &["read_your_push", "tags_linearizable"],
        },
        SabotageCase {
            name: "forget-kept-rows",
            scenario: kept,
            detected_by: &["read_your_push", "tags_linearizable"],
        },
        SabotageCase { name: "guess-unknown", scenario: unknown, detected_by: &["no_false_404"] },
        SabotageCase { name: "no-dedupe", scenario: dedupe, detected_by: &["history_order", "tags_linearizable"] },
        SabotageCase {
            name: "retry-under-new-sequence",
            scenario: sequence,
            detected_by: &["history_order", "tags_linearizable"],
        },
        SabotageCase {
            name: "stale-unmarked",
            scenario: stale,
            detected_by: &["stale_is_marked", "tags_linearizable", "read_your_push"],
        },
        SabotageCase {
            name: "snapshot-without-applied",
            scenario: snapshot,
            detected_by: &["no_node_errors", "replicas_agree"],
        },
    ])
}

/// Nodes that commit entries before the leader does, and read without these entries.
fn early_commits() -> Result<Vec<SabotageCase>> {
    let about = "the leader reads without entries that others have committed";
    let mut scenario = short("sabotage-early-commits", about, read_backs(0), &[])?;
    scenario.commit_early();
    let detected_by = &["read_your_push", "tags_linearizable"];
    Ok(vec![SabotageCase { name: "read-index-without-announced", scenario, detected_by }])
}

/// Nodes that lose data.
fn durability() -> Result<Vec<SabotageCase>> {
    let mut fsync =
        short("sabotage-fsync", "writes are acknowledged without fsync", Mix::writes(), &[(4, 6, "kill-all")])?;
    fsync.disk = Disk::Forgetting;
    // The other regions get no copy before the region with the pushes is lost.
    let wiped = [
        (1, 12, "failing-fsync eu-west-1 fetches/*"),
        (1, 12, "failing-fsync us-east-1 fetches/*"),
        (9, 12, "wipe ap-south"),
    ];
    let mut copies = short("sabotage-copies", "pushes do not wait for their copies", Mix::writes(), &wiped)?;
    (copies.plan.ack_repos, copies.disk) = (6, Disk::Forgetting);
    (copies.plan.scale, copies.plan.request_timeout) = (1.0 / 8.0, Duration::from_secs(4));
    let mut edges = short("sabotage-edges", "manifests are stored without their references", Mix::writes(), &[])?;
    edges.set("PORTOLAN_UPLOADS_PIN_MS", "4000".to_owned());
    (edges.bounds.unreferenced_lifetime, edges.bounds.reserve) = (0, 0);
    let old = [(4, 8, "old-copy us-east-1")];
    let mut copy = short("sabotage-old-copy", "nodes accept an older copy of their data folder", Mix::writes(), &old)?;
    copy.plan.pause = CALM;
    let wakes = short("sabotage-wakes", "nodes lose wake-ups for missing copies", Mix::writes(), &[])?;
    Ok(vec![
        SabotageCase {
            name: "skip-fsync",
            scenario: fsync,
            detected_by: &["acknowledged_is_pullable", "tags_linearizable"],
        },
        SabotageCase { name: "ack-before-copies", scenario: copies, detected_by: &["acked_by_policy"] },
        SabotageCase {
            name: "forget-edges",
            scenario: edges,
            detected_by: &["acknowledged_is_pullable", "no_false_404"],
        },
        SabotageCase { name: "take-old-copies", scenario: copy, detected_by: &["no_node_errors"] },
        SabotageCase { name: "drop-wake-ups", scenario: wakes, detected_by: &["copies_made"] },
    ])
}

/// Lets the nodes keep no blobs in memory, because those would hide damaged and missing files.
fn read_from_disk(scenario: &mut Scenario) {
    scenario.set("PORTOLAN_READS_CACHE_BYTES", "0".to_owned());
}

/// Nodes that return wrong bytes.
fn bytes() -> Result<Vec<SabotageCase>> {
    let rot = [(2, 5, "rot eu-west-1"), (5, 8, "rot eu-west-1"), (8, 11, "rot eu-west-1")];
    let scenario = |name, about| -> Result<Scenario> {
        let mut scenario = short(name, about, Mix::study(), &rot)?;
        scenario.settings.push(("PORTOLAN_STORAGE_VERIFY_READS", "always".to_owned()));
        read_from_disk(&mut scenario);
        // Two regions store the blobs, and the third one requests them each time. Few clients push few blobs, so that
        // the damaged ones are read.
        scenario.policies = vec![("plain", json!({"regions": {"never_outside": ["eu-west", "us-east"]}}))];
        (scenario.plan.repos, scenario.plan.tags_per_repo, scenario.plan.ack_repos) = (1, 2, 0);
        scenario.plan.pause = Duration::from_millis(5);
        scenario.plan.clients_per_region = 2;
        Ok(scenario)
    };
    const BYTES: &[&str] = &["right_bytes"];
    // Every region reads its own copies.
    let mut own = scenario("sabotage-rot", "nodes do not verify their own files")?;
    own.policies.clear();
    let chunks = short("sabotage-offset", "uploads resume one byte off", Mix::uploads(), &[])?;
    Ok(vec![
        SabotageCase {
            name: "trust-peer-bytes",
            scenario: scenario("sabotage-peers", "bytes from peers are not verified")?,
            detected_by: BYTES,
        },
        SabotageCase {
            name: "complete-unproven",
            scenario: scenario("sabotage-ends", "responses end before their digest is verified")?,
            detected_by: BYTES,
        },
        SabotageCase { name: "serve-rot", scenario: own, detected_by: BYTES },
        SabotageCase {
            name: "resume-off-by-one",
            scenario: chunks,
            detected_by: &["acknowledged_is_pullable", "right_bytes"],
        },
    ])
}

/// Nodes that leave unneeded data.
fn cleanup() -> Result<Vec<SabotageCase>> {
    let scenario = short("sabotage-sessions", "upload sessions are never removed", Mix::uploads(), &[])?;
    Ok(vec![SabotageCase { name: "leave-uploads", scenario, detected_by: &["no_leftovers"] }])
}

/// Nodes that lose data, votes or access control while nodes leave and join.
fn members() -> Result<Vec<SabotageCase>> {
    let changing = |name, about, mix, faults: &[(u64, u64, &str)]| -> Result<Scenario> {
        let mut scenario = short(name, about, mix, faults)?;
        scenario.settings.extend(fast_changes());
        Ok(scenario)
    };
    // The other regions get no copies meanwhile.
    let [eu_west, us_east] = ["failing-fsync eu-west-1 fetches/*", "failing-fsync us-east-1 fetches/*"];
    let drained = [(1, 11, eu_west), (1, 11, us_east), (4, 10, "drain ap-south-1")];
    let mut last = changing("sabotage-last-copies", "nodes drop the last copies", Mix::writes(), &drained)?;
    last.disk = Disk::Forgetting;
    // By default, the mirror of each upload would be a second copy.
    last.policies = vec![("plain", json!({"ack": {"regions": 1, "copies": 1}}))];
    let voter = [(3, 10, "drain eu-west-1")];
    let mut votes = changing("sabotage-votes", "votes are dropped before they move", Mix::tags(), &voter)?;
    (votes.nodes_per_region, votes.bounds.voters, votes.plan.pause) = (2, 3, CALM);
    let removal = [(2, 8, "remove ap-south-1")];
    let mut removed = changing("sabotage-removed", "removed nodes are accepted", Mix::writes(), &removal)?;
    let mut tokens = changing("sabotage-tokens", "join tokens are never used up", Mix::writes(), &removal)?;
    for joined in [&mut removed, &mut tokens] {
        (joined.joins, joined.plan.pause) = (true, CALM);
    }
    Ok(vec![
        SabotageCase { name: "drop-last-copies", scenario: last, detected_by: &["acknowledged_is_pullable"] },
        SabotageCase { name: "drop-votes-first", scenario: votes, detected_by: &["votes_kept"] },
        SabotageCase { name: "accept-removed", scenario: removed, detected_by: &["no_node_errors"] },
        SabotageCase { name: "reuse-tokens", scenario: tokens, detected_by: &["no_node_errors"] },
    ])
}

/// Nodes that permit what nobody may do.
fn access() -> Result<Vec<SabotageCase>> {
    let enforced = |name, about, faults: &[(u64, u64, &str)]| -> Result<Scenario> {
        let mut scenario = short(name, about, Mix::tags(), faults)?;
        scenario.access = true;
        Ok(scenario)
    };
    // At least one of these nodes follows, and lags behind.
    let slow = [(1, 8, "revoke"), (1, 5, "slow-fsync us-east-1 150ms"), (4, 8, "slow-fsync ap-south-1 150ms")];
    let mut fence = enforced("sabotage-fence", "changes of rights do not wait for all nodes", &slow)?;
    fence.disk = Disk::Forgetting;
    let revoked = [(1, 7, "revoke")];
    let mounts =
        enforced("sabotage-mounts", "blobs are mounted from repositories that a client may not read", &revoked)?;
    let scopes =
        enforced("sabotage-scopes", "tokens permit what they were issued for, whatever was revoked", &revoked)?;
    const REFUSED: &[&str] = &["revoked_is_refused"];
    Ok(vec![
        SabotageCase { name: "revoke-without-fence", scenario: fence, detected_by: REFUSED },
        SabotageCase { name: "mount-without-right", scenario: mounts, detected_by: REFUSED },
        SabotageCase { name: "trust-token-scopes", scenario: scopes, detected_by: REFUSED },
    ])
}

/// A short run with many deletes, in which blobs are collected a few seconds after their last use. Few images exist at
/// the same time, so most blobs lose their last image soon, and are often pushed again.
fn collecting(name: &'static str, about: &'static str, mix: Mix) -> Result<Scenario> {
    let mut scenario = short(name, about, mix, &[])?;
    scenario.length = Duration::from_secs(10);
    (scenario.plan.repos, scenario.plan.ack_repos) = (4, 0);
    scenario.collect_after(Duration::from_secs(4), Duration::from_secs(1));
    Ok(scenario)
}

/// Nodes that delete what is needed, or keep what is not.
fn deletion() -> Result<Vec<SabotageCase>> {
    let deletes = || {
        let turns = vec![(Kind::Push, 5), (Kind::Delete, 5), (Kind::Pull, 2)];
        Mix { turns, indexes: 0, manifests: 100, ..Mix::deletes() }
    };
    let restores = Mix { turns: vec![(Kind::Restore, 3), (Kind::Pull, 1)], by_digest: 100, ..Mix::deletes() };
    let renewals = Mix { turns: vec![(Kind::Renew, 1)], ..Mix::deletes() };
    let mut moved = collecting("sabotage-moved-tags", "rules delete images that were pushed again", renewals)?;
    moved.collect_after(Duration::from_secs(10), Duration::from_secs(4));
    (moved.plan.repos, moved.plan.ruled_repos, moved.plan.clients_per_region) = (1, 1, 8);
    // An image expires two seconds after its push, and a sabotaged leader deletes it three seconds after it has noticed
    // that. On a busy machine, it looks for such images only every six seconds. The clients start together, so their
    // second pushes are spread over a longer time, and some are always in between.
    moved.plan.late_pushes =
        LatePushes { after: Duration::from_secs(3)..Duration::from_secs(11), last_wait: Duration::from_millis(4_500) };
    moved.length = Duration::from_secs(16);
    let mut referenced = collecting("sabotage-referenced", "blobs of existing images are collected", Mix::writes())?;
    // Several collections, also if a busy machine delays the first one.
    referenced.length = Duration::from_secs(20);
    let late = || Mix { turns: vec![(Kind::PushLate, 1)], ..Mix::deletes() };
    let mut pinned = collecting("sabotage-pinned", "blobs are collected during a push", late())?;
    // The pins last much longer than each push.
    pinned.collect_after(Duration::from_secs(20), Duration::from_secs(1));
    pinned.plan.late_pushes.after = Duration::from_secs(1)..Duration::from_secs(2);
    let mut expiring = collecting("sabotage-promises", "HEAD finds blobs whose pins have ended", late())?;
    expiring.collect_after(Duration::from_secs(8), Duration::from_secs(1));
    // No blob is collected during the run, so HEAD of a sabotaged node finds each layer after the end of its pin.
    expiring.set("PORTOLAN_DELETES_GC_INTERVAL_MS", "600000".to_owned());
    expiring.bounds.collection_time = 0;
    expiring.plan.late_pushes =
        LatePushes { after: Duration::from_millis(8_500)..Duration::from_millis(9_500), last_wait: Duration::ZERO };
    expiring.plan.clients_per_region = 8;
    expiring.length = Duration::from_secs(14);
    let mut unlinked = collecting("sabotage-unlink", "new files of collected blobs are deleted too", late())?;
    // The layers are collected after a bit more than four seconds, and sabotaged nodes delete the old files another
    // four seconds later. In between, the layers are uploaded again, and every node gets a copy.
    unlinked.plan.late_pushes.after = Duration::from_millis(5_500)..Duration::from_millis(6_500);
    unlinked.plan.clients_per_region = 8;
    read_from_disk(&mut unlinked);
    unlinked.length = Duration::from_secs(18);
    let mut unapplied = collecting("sabotage-unapplied", "files are deleted before the blobs are collected", late())?;
    // No blob is collected during the run. So each layer is pushed again while the cluster still has its old files.
    unapplied.set("PORTOLAN_DELETES_GC_INTERVAL_MS", "600000".to_owned());
    unapplied.bounds.collection_time = 0;
    // The pins last for four seconds. Sabotaged nodes have three more to delete the files.
    unapplied.plan.late_pushes =
        LatePushes { after: Duration::from_secs(7)..Duration::from_secs(8), last_wait: Duration::ZERO };
    read_from_disk(&mut unapplied);
    unapplied.length = Duration::from_secs(14);
    let reclaims = collecting("sabotage-reclaims", "files of collected blobs remain", deletes())?;
    let trash = collecting("sabotage-trash", "blobs of deleted images are collected too early", restores)?;
    const MISSING: &[&str] = &["acknowledged_is_pullable", "no_false_404"];
    const REFUSED: &[&str] = &["promised_blobs_are_accepted", "no_false_404"];
    Ok(vec![
        SabotageCase { name: "collect-referenced", scenario: referenced, detected_by: MISSING },
        SabotageCase { name: "collect-pinned", scenario: pinned, detected_by: REFUSED },
        SabotageCase {
            name: "promise-expiring-pins",
            scenario: expiring,
            detected_by: &["promised_blobs_are_accepted"],
        },
        SabotageCase { name: "unlink-by-digest", scenario: unlinked, detected_by: MISSING },
        SabotageCase { name: "unlink-unapplied", scenario: unapplied, detected_by: MISSING },
        SabotageCase { name: "skip-reclaims", scenario: reclaims, detected_by: &["garbage_is_collected"] },
        SabotageCase { name: "expire-moved-tags", scenario: moved, detected_by: &["kept_is_pullable"] },
        SabotageCase { name: "trash-without-edges", scenario: trash, detected_by: &["restored_is_complete"] },
    ])
}

/// The leader begins in eu-west. Writers pause, so that most repositories have no intent when a node is cut off.
fn leases() -> Result<Vec<SabotageCase>> {
    let case = |name, scenario, about, faults: &[(u64, u64, &str)]| -> Result<SabotageCase> {
        let mix = Mix { read_back: 0, races: 0, ..read_backs(0) };
        let mut scenario = short(scenario, about, mix, faults)?;
        scenario.network = Network::Wan(include_str!("../../topologies/three-continents.toml"));
        scenario.set("PORTOLAN_CLUSTER_PROFILE", "wan".to_owned());
        (scenario.plan.repos, scenario.plan.leased_repos, scenario.plan.ack_repos, scenario.plan.tags_per_repo) =
            (8, 5, 0, 1);
        (scenario.plan.clients_per_region, scenario.plan.watchers_per_region) = (13, 8);
        (scenario.plan.pause, scenario.plan.request_timeout) = (Duration::from_secs(2), Duration::from_secs(20));
        (scenario.bounds, scenario.settle_timeout) = (bounds(Duration::from_secs(40)), Duration::from_secs(60));
        Ok(SabotageCase { name, scenario, detected_by: &["tags_linearizable"] })
    };
    let cut = (10, 16, "isolate ap-south");
    let paused = [(10, 21, "pause ap-south-1"), (11, 26, "isolate ap-south")];
    let mut late = case("lease-from-reply", "sabotage-lease", "a late answer gives a new lease", &paused)?;
    // Reads that began during the pause wait for a barrier. They have to end while the wrong lease lasts.
    late.scenario.plan.request_timeout = Duration::from_secs(12);
    for timeout in [
        "PORTOLAN_READS_LINEARIZABLE_TIMEOUT_MS",
        "PORTOLAN_CLUSTER_READ_ROUND_MS",
        "PORTOLAN_PEER_KEEPALIVE_TIMEOUT_MS",
    ] {
        late.scenario.set(timeout, "30000".to_owned());
    }
    let mut votes = case(
        "barrier-without-votes",
        "sabotage-read-votes",
        "a deposed leader confirms reads",
        &[(10, 24, "isolate-leader")],
    )?;
    votes.scenario.plan.leased_repos = 0;
    // An entry that others might commit early would keep the old leader from reading.
    votes.scenario.set("PORTOLAN_CLUSTER_EARLY_COMMIT_RTT_MS", "10000".to_owned());
    Ok(vec![
        case("move-without-wait", "sabotage-move", "leased tags move immediately", &[cut])?,
        case(
            "read-ignores-intent",
            "sabotage-intent",
            "leases cover tags that move",
            &[(8, 20, "slow eu-west ap-south 600ms")],
        )?,
        case(
            "setting-without-intent",
            "sabotage-setting",
            "leases outlast their setting",
            &[cut, (10, 16, "end-leases")],
        )?,
        late,
        votes,
    ])
}

fn buckets() -> Result<Vec<SabotageCase>> {
    let outage = [(2, 6, "bucket-outage")];
    let scenario = short("sabotage-object", "objects are recorded before they exist", Mix::writes(), &outage)?;
    let scenario = Scenario { bucket: true, ..scenario };
    Ok(vec![SabotageCase { name: "record-before-put", scenario, detected_by: &["copies_made"] }])
}

fn encryption() -> Result<Vec<SabotageCase>> {
    let mut scenario = short("sabotage-state", "uploads keep plain bytes", Mix::writes(), &[(0, 1, "encrypt")])?;
    (scenario.encryption, scenario.plan.pause) = (true, CALM);
    Ok(vec![SabotageCase { name: "plain-state", scenario, detected_by: &["no_plain_text"] }])
}

/// A node with a full disk refuses uploads for over a minute, and a prefix needs a copy on this node.
pub(crate) fn lasting_refusals(name: &'static str, about: &'static str) -> Result<Scenario> {
    // Each image has new blobs, so that no push to the prefix succeeds with old copies.
    let mix = Mix { turns: vec![(Kind::Push, 1), (Kind::Pull, 1)], ..Mix::writes() };
    let mut scenario = short(name, about, mix, &[(1, 86, "full-disk us-east-1")])?;
    scenario.disk = Disk::Small(512);
    scenario.policies = vec![("acked", json!({"ack": {"regions": 3, "copies": 1}}))];
    scenario.plan.pause = CALM;
    scenario.settle_timeout = Duration::from_secs(90);
    Ok(scenario)
}

fn status() -> Result<Vec<SabotageCase>> {
    let scenario = lasting_refusals("sabotage-status", "the status hides sick nodes and blocked prefixes")?;
    Ok(vec![SabotageCase { name: "silent-status", scenario, detected_by: &["status_is_truthful"] }])
}

fn events() -> Result<Vec<SabotageCase>> {
    let case = |name, scenario, about, faults: &[(u64, u64, &str)]| -> Result<SabotageCase> {
        let scenario = Scenario { webhook: true, ..short(scenario, about, Mix::writes(), faults)? };
        Ok(SabotageCase { name, scenario, detected_by: &["events_delivered"] })
    };
    let kills = [(2, 9, "kill ap-south-1"), (12, 19, "kill us-east-1")];
    Ok(vec![
        case("cursor-before-delivery", "sabotage-cursor", "a webhook skips failed events", &[])?,
        case("replicated-without-check", "sabotage-replicated", "images are announced too early", &kills)?,
    ])
}

fn gates() -> Result<Vec<SabotageCase>> {
    let mut scenario = short("sabotage-gate", "a cache serves images that stay withheld", Mix::writes(), &[])?;
    (scenario.gated_cache, scenario.plan.pause) = (true, CALM);
    Ok(vec![SabotageCase { name: "serve-before-commit", scenario, detected_by: &["served_stays_pullable"] }])
}

fn downstreams() -> Result<Vec<SabotageCase>> {
    let mut scenario = short("sabotage-downstream", "tags count as sent after a failed PUT", Mix::writes(), &[])?;
    scenario.downstream = true;
    scenario.plan.pause = CALM;
    Ok(vec![SabotageCase { name: "done-before-put", scenario, detected_by: &["downstreams_converge"] }])
}

fn sites() -> Result<Vec<SabotageCase>> {
    let case = |name, scenario, about| -> Result<SabotageCase> {
        let mut scenario = Scenario { site: true, ..short(scenario, about, Mix::writes(), &[])? };
        scenario.plan.pause = CALM;
        Ok(SabotageCase { name, scenario, detected_by: &["sites_converge"] })
    };
    Ok(vec![
        case("move-before-complete", "sabotage-incomplete", "a site moves tags without their blobs")?,
        case("skip-revision", "sabotage-revision", "a hub does not list deleted tags")?,
    ])
}
