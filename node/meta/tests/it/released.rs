//! Tests that this version reads and writes the data of released versions. During an upgrade, nodes of both versions
//! apply the same entries and must store the same bytes. Until the upgrade is finished, a node may also return to the
//! previous version.
//!
//! `chaos-tests/released/COMMIT/stored.txt` has the data of a released version. Each line has the type of a value and
//! its bytes in the format of `[u8]::escape_ascii`. This version must decode each value and encode it to the same
//! bytes. So a new field of a released type needs `#[serde(default, skip_serializing_if = "…")]`.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use portolan_meta::codec::{decode_outcome, decode_proposal, encode, encode_outcome, encode_proposal};
use portolan_meta::command::Command;
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, PrincipalId, RepoId, StoreId};
use portolan_meta::policy::{PolicyRow, RepoPrefix};
use portolan_meta::row::{
    self, BandwidthRow, BlobRow, ChildKind, ClusterRow, DedupeRow, LocationRow, ManifestRow, NodeRow, PinRow,
    ReclaimRow, ReferrerRow, RepoRow, StagedRow, StoreRow, TagHistoryRow, TagRow,
};
use portolan_meta::{
    cache_gate, continuation, deletion, downstream, events, gate, key, keyring, lease, scan, site, stats, storage,
    time_lead, upstream, webhook,
};
use portolan_oci::Digest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// One file for each released version, with what it adds to the earlier ones.
const RELEASED: [&str; 5] = [
    include_str!("../../../../chaos-tests/released/e2c0929/stored.txt"),
    include_str!("../../../../chaos-tests/released/c9531511/stored.txt"),
    include_str!("../../../../chaos-tests/released/6d68b630/stored.txt"),
    include_str!("../../../../chaos-tests/released/2084bf5c/stored.txt"),
    include_str!("../../../../chaos-tests/released/71aaf1b1/stored.txt"),
];

/// Decodes a value and encodes it again.
type Rewrite = fn(&[u8]) -> Result<Vec<u8>, String>;

const TYPES: &[(&str, Rewrite)] = &[
    ("Proposal", |bytes| {
        decode_proposal(bytes).map(|value| encode_proposal(&value)).map_err(|error| error.to_string())
    }),
    ("Outcome", |bytes| decode_outcome(bytes).map(|value| encode_outcome(&value)).map_err(|error| error.to_string())),
    ("NodeRow", rewrite::<NodeRow>),
    ("StoreRow", rewrite::<StoreRow>),
    ("RepoRow", rewrite::<RepoRow>),
    ("ClusterRow", rewrite::<ClusterRow>),
    ("BandwidthRow", rewrite::<BandwidthRow>),
    ("PolicyRow", rewrite::<PolicyRow>),
    ("StagedRow", rewrite::<StagedRow>),
    ("ManifestRow", rewrite::<ManifestRow>),
    ("TagRow", rewrite::<TagRow>),
    ("TagHistoryRow", rewrite::<TagHistoryRow>),
    ("ReferrerRow", rewrite::<ReferrerRow>),
    ("BlobRow", rewrite::<BlobRow>),
    ("PinRow", rewrite::<PinRow>),
    ("LocationRow", rewrite::<LocationRow>),
    ("ReclaimRow", rewrite::<ReclaimRow>),
    ("DedupeRow", rewrite::<DedupeRow>),
    ("AccessCountRow", rewrite::<row::AccessCountRow>),
    ("AccessMode", rewrite::<row::AccessMode>),
    ("AccessRow", rewrite::<row::AccessRow>),
    ("AuditHeadRow", rewrite::<row::AuditHeadRow>),
    ("AwaitedRow", rewrite::<row::AwaitedRow>),
    ("Children", rewrite::<Vec<row::Child>>),
    ("Digests", rewrite::<Vec<Digest>>),
    ("DrillRow", rewrite::<row::DrillRow>),
    ("EdgeRepairRow", rewrite::<row::EdgeRepairRow>),
    ("GcRow", rewrite::<row::GcRow>),
    ("GrantRow", rewrite::<row::GrantRow>),
    ("HoldRow", rewrite::<row::HoldRow>),
    ("LifecycleRow", rewrite::<row::LifecycleRow>),
    ("MaintenanceRow", rewrite::<row::MaintenanceRow>),
    ("ManifestUseRow", rewrite::<row::ManifestUseRow>),
    ("MemberRow", rewrite::<row::MemberRow>),
    ("NodeId", rewrite::<NodeId>),
    ("NodeKeyRow", rewrite::<row::NodeKeyRow>),
    ("PartialManifestRow", rewrite::<row::PartialManifestRow>),
    ("PrincipalActivityRow", rewrite::<row::PrincipalActivityRow>),
    ("PrincipalId", rewrite::<PrincipalId>),
    ("PrincipalKind", rewrite::<row::PrincipalKind>),
    ("PrincipalRow", rewrite::<row::PrincipalRow>),
    ("ProviderRow", rewrite::<row::ProviderRow>),
    ("PurgeRow", rewrite::<row::PurgeRow>),
    ("RecoveryRow", rewrite::<row::RecoveryRow>),
    ("RemovedNodeRow", rewrite::<row::RemovedNodeRow>),
    ("ReplacementRow", rewrite::<row::ReplacementRow>),
    ("Role", rewrite::<row::Role>),
    ("ScrubRow", rewrite::<row::ScrubRow>),
    ("SizedDigests", rewrite::<Vec<(Digest, u64)>>),
    ("StartRow", rewrite::<row::StartRow>),
    ("TokenKeysRow", rewrite::<row::TokenKeysRow>),
    ("TokenRow", rewrite::<row::TokenRow>),
    ("TrashRow", rewrite::<row::TrashRow>),
    ("TrustRow", rewrite::<row::TrustRow>),
    ("VoterSettingsRow", rewrite::<row::VoterSettingsRow>),
    ("AttemptRow", rewrite::<webhook::AttemptRow>),
    ("BackupRow", rewrite::<row::BackupRow>),
    ("BucketDetailsRow", rewrite::<storage::BucketDetailsRow>),
    ("CountBatchId", rewrite::<(u64, u64)>),
    ("CountsRow", rewrite::<stats::CountsRow>),
    ("DecisionRow", rewrite::<row::DecisionRow>),
    ("DeliveryRow", rewrite::<webhook::DeliveryRow>),
    ("EventRow", rewrite::<events::EventRow>),
    ("ExceptionRow", rewrite::<scan::ExceptionRow>),
    ("FeedRange", rewrite::<events::FeedRange>),
    ("GateRow", rewrite::<gate::GateRow>),
    ("ImportList", rewrite::<Vec<String>>),
    ("ImportRow", rewrite::<upstream::ImportRow>),
    ("IntentsRow", rewrite::<lease::IntentsRow>),
    ("KeyringRow", rewrite::<keyring::KeyringRow>),
    ("PendingManifest", rewrite::<upstream::PendingManifest>),
    ("PullDays", rewrite::<BTreeMap<String, u64>>),
    ("Quarantines", rewrite::<Vec<gate::QuarantineRow>>),
    ("ScanRow", rewrite::<scan::ScanRow>),
    ("ScanSettingsRow", rewrite::<scan::ScanSettingsRow>),
    ("ScanTarget", rewrite::<scan::ScanTarget>),
    ("ScannerRow", rewrite::<scan::ScannerRow>),
    ("Sealed", rewrite::<keyring::Sealed>),
    ("SeverityRule", rewrite::<scan::SeverityRule>),
    ("SignerRow", rewrite::<gate::SignerRow>),
    ("SizeHistory", rewrite::<stats::SizeHistory>),
    ("UpstreamRow", rewrite::<upstream::UpstreamRow>),
    ("WebhookRow", rewrite::<webhook::WebhookRow>),
    ("FinishedMigrations", rewrite::<Vec<upstream::FinishedMigration>>),
    ("FollowProgress", rewrite::<site::FollowProgress>),
    ("NodeIds", rewrite::<Vec<NodeId>>),
    ("OwnerRow", rewrite::<storage::OwnerRow>),
    ("PrefixRevisions", rewrite::<site::PrefixRevisions>),
    ("PulledImage", rewrite::<site::PulledImage>),
    ("PurgedRow", rewrite::<site::PurgedRow>),
    ("Revision", rewrite::<site::Revision>),
    ("SiteRow", rewrite::<site::SiteRow>),
    ("CachedImageRow", rewrite::<cache_gate::CachedImageRow>),
    ("ChangeRow", rewrite::<site::ChangeRow>),
    ("Continuation", rewrite::<continuation::Continuation>),
    ("DownstreamProgress", rewrite::<downstream::DownstreamProgress>),
    ("DownstreamRow", rewrite::<downstream::DownstreamRow>),
    ("DowntimeRow", rewrite::<deletion::DowntimeRow>),
    ("OpenItem", rewrite::<downstream::OpenItem>),
    ("PurgedBlobRow", rewrite::<site::PurgedBlobRow>),
    ("Regions", rewrite::<BTreeSet<String>>),
    ("SentTagRow", rewrite::<downstream::SentTagRow>),
    ("TimeLead", rewrite::<time_lead::TimeLead>),
    ("WaitingTag", rewrite::<cache_gate::WaitingTag>),
];

fn rewrite<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Vec<u8>, String> {
    rmp_serde::from_slice::<T>(bytes).map(|value| encode(&value)).map_err(|error| error.to_string())
}

/// The keys of fixed examples, as this version encodes them.
fn keys() -> Vec<(&'static str, Vec<u8>)> {
    let (node, store, repo, file) =
        (NodeId(3), StoreId(3), RepoId(5), FileId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef));
    let (name, tag, prefix) = ("team/app".parse().unwrap(), "v1".parse().unwrap(), RepoPrefix::parse("team").unwrap());
    let (short, long) = (Digest::sha256_of(b"a"), format!("sha512:{}", "ab".repeat(64)).parse().unwrap());
    vec![
        ("node", key::node(node)),
        ("store", key::store(store)),
        ("repo", key::repo(&name)),
        ("repo_listed", key::repo_listed(&name)),
        ("repo_by_id", key::repo_by_id(repo)),
        ("policy", key::policy(&prefix)),
        ("manifest", key::manifest(repo, &short)),
        ("manifest_part", key::manifest_part(repo, &short, 1)),
        ("manifest_staged", key::manifest_staged(repo, &short)),
        ("tag", key::tag(repo, &tag)),
        ("tag_of_manifest", key::tag_of_manifest(repo, &short, &tag)),
        ("tag_move", key::tag_move(repo, &tag, 2)),
        ("referrer", key::referrer(repo, &short, &short)),
        ("blob", key::blob(&long)),
        ("blob_edge", key::edge(ChildKind::Blob, &short, repo, &short)),
        ("manifest_edge", key::edge(ChildKind::Manifest, &short, repo, &short)),
        ("pin", key::pin(&short, repo)),
        ("location", key::location(&short, store, file)),
        ("location_by_store", key::location_by_store(store, &short, file)),
        ("reclaim", key::reclaim(store, file)),
        ("dedupe_window", key::dedupe_window(node)),
        ("dedupe_outcome", key::dedupe_outcome(node, 2, 41)),
        ("clock", key::CLOCK.to_vec()),
        ("cluster", key::CLUSTER.to_vec()),
        ("bandwidth", key::BANDWIDTH.to_vec()),
    ]
}

/// The same for the keys of level 2.
fn keys_of_level_2() -> Vec<(&'static str, Vec<u8>)> {
    let (node, repo, principal) = (NodeId(3), RepoId(5), PrincipalId(7));
    let (tag, prefix) = ("v1".parse().unwrap(), RepoPrefix::parse("team").unwrap());
    let (digest, blob) = (Digest::sha256_of(b"a"), Digest::sha256_of(b"b"));
    let place = row::ManifestPlace { repo, digest };
    let external = row::ExternalId { provider: "corp".to_owned(), subject: "s".to_owned() };
    vec![
        ("level", key::LEVEL.to_vec()),
        ("edge_repair", key::EDGE_REPAIR.to_vec()),
        ("replica_digest", key::REPLICA_DIGEST.to_vec()),
        ("voters", key::VOTERS.to_vec()),
        ("next_node", key::NEXT_NODE.to_vec()),
        ("maintenance", key::MAINTENANCE.to_vec()),
        ("trust", key::TRUST.to_vec()),
        ("recovery", key::RECOVERY.to_vec()),
        ("drill", key::DRILL.to_vec()),
        ("scrub", key::SCRUB.to_vec()),
        ("access.settings", key::access::SETTINGS.to_vec()),
        ("access.counts", key::access::COUNTS.to_vec()),
        ("deletion.gc", key::deletion::GC.to_vec()),
        ("start", key::start(node)),
        ("member", key::member(node)),
        ("removed", key::removed(node)),
        ("token", key::token("t")),
        ("node_key", key::node_key(node)),
        ("key_owner", key::key_owner(&[7; 32])),
        ("replacement", key::replacement(node)),
        ("manifest_group", key::manifest_group(repo, &digest, 1)),
        ("manifest_awaited", key::manifest_awaited(&place, Some(1))),
        ("awaited", key::awaited(&blob, repo, &digest)),
        ("arrived", key::arrived(repo, &blob)),
        ("partial_manifest", key::partial_manifest(repo, &digest)),
        ("access.principal", key::access::principal(principal)),
        ("access.name", key::access::name("ci")),
        ("access.external", key::access::external(row::PrincipalKind::User, &external)),
        ("access.grant", key::access::grant(principal, &prefix)),
        ("access.admin", key::access::admin(principal)),
        ("access.provider", key::access::provider("corp")),
        ("access.token_keys", key::access::token_keys(node)),
        ("access.activity", key::access::activity(principal)),
        ("access.audit_head", key::access::audit_head(node)),
        ("deletion.freed", key::deletion::freed(9)),
        ("deletion.pull_report", key::deletion::pull_report(node)),
        ("deletion.trash", key::deletion::trash(&place)),
        ("deletion.trashed_tag", key::deletion::trashed_tag(&place, &tag)),
        ("deletion.purge", key::deletion::purge(&place)),
        ("deletion.purged_blobs_part", key::deletion::purged_blobs_part(&place, 1)),
        ("deletion.trashed_manifest", key::deletion::trashed_manifest(&place)),
        ("deletion.uses", key::deletion::uses(&place)),
        ("deletion.hold", key::deletion::hold(&place, "release")),
        ("deletion.lifecycle", key::deletion::lifecycle(&prefix)),
    ]
}

/// The same for the keys of level 3.
fn keys_of_level_3() -> Vec<(&'static str, Vec<u8>)> {
    let (node, repo, digest) = (NodeId(3), RepoId(5), Digest::sha256_of(b"a"));
    let (name, tag, prefix) = ("team/app".parse().unwrap(), "v1".parse().unwrap(), RepoPrefix::parse("team").unwrap());
    let signer = gate::SignerName { prefix: prefix.clone(), name: "release".to_owned() };
    let hook = webhook::WebhookName { prefix: prefix.clone(), name: "ci".to_owned() };
    let only = RepoPrefix::parse("team/app").unwrap();
    let exception = scan::ExceptionName { prefix: prefix.clone(), id: "cve-2099-0001".to_owned(), only };
    let decision = row::Decision::Removal(PrincipalId(7));
    vec![
        ("decision", decision.key(key::DECISIONS)),
        ("undone", decision.key(key::UNDONE)),
        ("backups", key::BACKUPS.to_vec()),
        ("deletion.pull_days", key::deletion::pull_days(&row::ManifestPlace { repo, digest })),
        ("events.range", events::RANGE.to_vec()),
        ("events.event", events::event_key(9)),
        ("events.pending", events::pending_key(&name, &tag)),
        ("gate.signer", gate::signer_key(&signer)),
        ("gate.root", gate::root_key(&signer)),
        ("gate.gate", gate::gate_key(&prefix)),
        ("gate.quarantine", gate::quarantine_key(&digest)),
        ("gate.quarantine_count", gate::QUARANTINE_COUNT.to_vec()),
        ("keyring", keyring::KEYRING.to_vec()),
        ("keyring.sealed", keyring::sealed_key("provider/corp/client_secret")),
        ("lease.intents", lease::intents_key(repo)),
        ("lease.departure", lease::DEPARTURE.to_vec()),
        ("scan.settings", scan::SETTINGS.to_vec()),
        ("scan.scanner", scan::scanner_key(node)),
        ("scan.image", scan::image_key(scan::IMAGE, &digest)),
        ("scan.packages", scan::image_key(scan::PACKAGES, &digest)),
        ("scan.findings", scan::image_key(scan::FINDINGS, &digest)),
        ("scan.request", scan::image_key(scan::REQUEST, &digest)),
        ("scan.title", scan::title_key("CVE-2099-0001")),
        ("scan.exception", scan::exception_key(&exception)),
        ("stats.day", stats::counts_key(stats::DAYS, 9, repo, "")),
        ("stats.tag", stats::counts_key(stats::TAGS, 9, repo, "v1")),
        ("stats.month", stats::counts_key(stats::MONTHS, 9, repo, "")),
        ("stats.batch", stats::batch_key(node)),
        ("stats.repository_size", stats::size_key(stats::SizeKind::Repository, "team/app")),
        ("stats.quota_size", stats::size_key(stats::SizeKind::Quota, "team")),
        ("stats.region_size", stats::size_key(stats::SizeKind::Region, "eu")),
        ("storage.details", storage::details_key(StoreId(9))),
        ("upstream.revision", upstream::REVISION.to_vec()),
        ("upstream.settings", upstream::settings_key(&prefix)),
        ("upstream.pending", upstream::pending_key(&prefix, &name, &digest)),
        ("upstream.gone", upstream::gone_key(repo, &tag)),
        ("upstream.deleted", upstream::deleted_key(repo, &digest)),
        ("upstream.import", upstream::import_key(&prefix)),
        ("upstream.list", upstream::list_keys(&prefix)),
        ("webhook.settings", webhook::settings_key(&hook)),
        ("webhook.progress", webhook::progress_key(9)),
        ("webhook.attempts", webhook::attempt_keys(9)),
    ]
}

/// The same for the keys of level 4.
fn keys_of_level_4() -> Vec<(&'static str, Vec<u8>)> {
    let name = "team/app".parse().unwrap();
    let tag = "v1".parse().unwrap();
    let prefix = RepoPrefix::parse("team").unwrap();
    let digest = Digest::sha256_of(b"a");
    vec![
        ("unwritable", key::UNWRITABLE.to_vec()),
        ("site.count", site::COUNT.to_vec()),
        ("site.lineage", site::LINEAGE.to_vec()),
        ("site.revisions", site::revisions_key(&prefix)),
        ("site.move", site::move_key(&name, &tag)),
        ("site.purged", site::purged_key(&name, &digest)),
        ("site.report", site::report_key(&site::SiteName { principal: PrincipalId(7), prefix: prefix.clone() })),
        ("site.progress", site::progress_key(&prefix)),
        ("site.pulled", site::pulled_key(&prefix, &site::PulledImage { repo: name, digest })),
        ("storage.owner", storage::owner_key("eu", "s3://bucket/prefix")),
        ("upstream.finished", upstream::FINISHED.to_vec()),
        ("upstream.local", upstream::local_key(RepoId(5), &tag)),
        ("upstream.scope", upstream::scope_key(&prefix, "app:v*")),
    ]
}

/// The same for the keys of level 5.
fn keys_of_level_5() -> Vec<(&'static str, Vec<u8>)> {
    use downstream::OpenKind::{Failed, Quarantined, Withdrawn};

    let name = "team/app".parse().unwrap();
    let tag = "v1".parse().unwrap();
    let digest = Digest::sha256_of(b"a");
    let place = row::ManifestPlace { repo: RepoId(5), digest };
    let copy = downstream::DownstreamName { prefix: RepoPrefix::parse("team").unwrap(), name: "copy".to_owned() };
    vec![
        ("time_lead", key::TIME_LEAD.to_vec()),
        ("continuation", continuation::continuation_key(9)),
        ("unrouted", key::UNROUTED.to_vec()),
        ("stolen_authority", key::stolen_authority(&[7; 32])),
        ("recent_image", key::recent_image(&place, 9)),
        ("access.disabled_by_file", key::access::disabled_by_file(PrincipalId(7))),
        ("deletion.downtime", key::deletion::DOWNTIME.to_vec()),
        ("deletion.lifecycle_count", key::deletion::LIFECYCLE_COUNT.to_vec()),
        ("deletion.written", key::deletion::written(&place)),
        ("site.change", site::change_key(rmp_serde::from_slice(&encode(&9)).unwrap())),
        ("site.purged_blob", site::purged_blob_key(&digest)),
        ("cache_gate.revision", cache_gate::REVISION.to_vec()),
        ("cache_gate.image", cache_gate::image_key(&name, &digest)),
        ("cache_gate.mark", cache_gate::mark_key(&name, &digest)),
        ("cache_gate.tag", cache_gate::tag_key(&name, &tag)),
        ("downstream.settings", downstream::settings_key(&copy)),
        ("downstream.credential", keyring::sealed_key(&downstream::credential_name(&copy))),
        ("downstream.progress", downstream::progress_key(9)),
        ("downstream.failed", downstream::open_key(9, Failed, "team/app:v1")),
        ("downstream.quarantined", downstream::open_key(9, Quarantined, "team/app:v1")),
        ("downstream.withdrawn", downstream::open_key(9, Withdrawn, &format!("team/app@{digest}"))),
        ("downstream.sent", downstream::sent_key(9, &name, &tag)),
        ("downstream.ended", downstream::ended_key(9)),
    ]
}

/// The lines of a file, each as type and bytes.
fn lines(file: &str) -> impl Iterator<Item = (&str, &str)> {
    file.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_once(' ').unwrap())
}

/// Inverse of `[u8]::escape_ascii`.
fn unescape(text: &str) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some((&byte, after)) = rest.split_first() {
        let (value, length) = match (byte, after.first()) {
            (b'\\', Some(b'x')) => (u8::from_str_radix(std::str::from_utf8(&after[1..3]).unwrap(), 16).unwrap(), 4),
            (b'\\', Some(b't')) => (b'\t', 2),
            (b'\\', Some(b'r')) => (b'\r', 2),
            (b'\\', Some(b'n')) => (b'\n', 2),
            (b'\\', Some(quoted)) => (*quoted, 2),
            _ => (byte, 1),
        };
        bytes.push(value);
        rest = &rest[length..];
    }
    bytes
}

#[test]
fn data_of_released_versions_is_decoded_and_encoded_unchanged() {
    let mut seen = BTreeSet::new();
    for file in RELEASED {
        for (name, text) in lines(file).filter(|(name, _)| !name.starts_with("key.")) {
            let (_, rewrite) =
                TYPES.iter().find(|(known, _)| *known == name).unwrap_or_else(|| panic!("unknown type {name}"));
            let written = rewrite(&unescape(text)).unwrap_or_else(|error| panic!("{name} {text}: {error}"));
            assert_eq!(written.escape_ascii().to_string(), text, "the stored form of {name} has changed");
            seen.insert(name);
        }
    }
    let missing: Vec<_> = TYPES.iter().filter(|(name, _)| !seen.contains(name)).collect();
    assert!(missing.is_empty(), "the files have no value of {missing:?}");
}

#[test]
fn later_fields_of_released_types_are_encoded_only_with_a_value() {
    let digest = Digest::sha256_of(b"a");
    for (value, is_encoded) in [(0, false), (5, true)] {
        let row = encode(&ReclaimRow { digest, size: value }).escape_ascii().to_string();
        assert_eq!(row.contains("size"), is_encoded, "{row}");
        let command = Command::DeleteBlob { repo: "app".parse().unwrap(), digest, pin_ms: value };
        let command = encode(&command).escape_ascii().to_string();
        assert_eq!(command.contains("pin_ms"), is_encoded, "{command}");
    }
}

#[test]
fn keys_and_column_families_match_released_versions() {
    let keys = [keys(), keys_of_level_2(), keys_of_level_3(), keys_of_level_4(), keys_of_level_5()];
    for (file, keys) in RELEASED.into_iter().zip(keys) {
        let released: Vec<_> =
            lines(file).filter_map(|(name, text)| Some((name.strip_prefix("key.")?, text))).collect();
        assert_eq!(released.len(), keys.len(), "each key of a level has a line in its file");
        for (name, text) in released {
            let (_, key) =
                keys.iter().find(|(known, _)| *known == name).unwrap_or_else(|| panic!("unknown key {name}"));
            assert_eq!(key.escape_ascii().to_string(), text, "{name}");
        }
    }
    // A released version cannot open a database with a column family that it does not know.
    let families = Family::ALL.map(Family::name).join(" ");
    assert_eq!(
        families,
        "sys nodes stores repos manifests tags tags_by_manifest tag_history referrers blobs edges pins loc loc_by_store \
         reclaim dedupe"
    );
}
