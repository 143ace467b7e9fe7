use super::{
    DistantVoters, Duration, EndingSecret, JoinMethod, KINDS, NamedNode, NodeCertificate, NodeDeparture, NodeFault,
    Severity, SilentNode, TimingProfile, Warning,
};
use portolan_meta::placement::AckShortfall;
use portolan_meta::row::AckPolicy;
use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

fn node() -> NamedNode {
    NamedNode { name: "us-1".to_owned(), address: "10.0.2.10:7000".to_owned() }
}

fn departure(copies_left: Option<u64>, is_voter: bool) -> NodeDeparture {
    NodeDeparture { node: node(), copies_left, is_voter }
}

fn fault() -> NodeFault {
    NodeFault { node: node(), reason: "3".to_owned() }
}

fn shortfall() -> AckShortfall {
    let (needed, possible) = (AckPolicy { regions: 2, copies: 1 }, Some(AckPolicy { regions: 1, copies: 1 }));
    AckShortfall { needed, capable: 1, possible, causes: vec!["us-1 is down".to_owned()] }
}

fn silent() -> SilentNode {
    SilentNode { node: node(), since: None, reason: Some("refused".to_owned()), is_out: false }
}

fn peer_certificate(is_of_cluster: bool) -> NodeCertificate {
    NodeCertificate { node: node(), purpose: "peer".to_owned(), ends: 0, begins: None, is_of_cluster }
}

fn distant_voters() -> DistantVoters {
    DistantVoters {
        names: ["eu-1".to_owned(), "us-1".to_owned()],
        round_trip: Duration::from_millis(200),
        profile: TimingProfile::Wan,
        fitting: Some(TimingProfile::Global),
    }
}

fn all(joins: JoinMethod) -> Vec<Warning> {
    vec![
        Warning::StatesDiffer { nodes: vec![node()], index: 7 },
        Warning::NoMajority { answering: 1, voters: 3, missing: vec![silent(), silent()] },
        Warning::NoLeader { answering: 3, voters: 3 },
        Warning::LeaderUnreached(silent()),
        Warning::NotAdmitted { node: node(), joins },
        Warning::LaterEpoch { node: node() },
        Warning::BlobsLost("2 blobs have no copy left; `portolan rpo` lists their images".to_owned()),
        Warning::BlobsUnreachable("2 blobs cannot be read; `portolan rpo` lists their images".to_owned()),
        Warning::DiskFull { node: node(), free_bytes: Some(1), reserve_bytes: Some(2), stores_blobs: true },
        Warning::CertificateEnded(peer_certificate(joins == JoinMethod::Token)),
        Warning::AuditFailing { node: node(), reason: "cannot write /data/audit: disk full".to_owned() },
        Warning::WorkerFailing { node: node(), reason: "gc: panic: bad row".to_owned() },
        Warning::BucketDown { url: "s3://b".to_owned(), reason: "no node of eu can use it: 403".to_owned() },
        Warning::BucketUnreached { url: "s3://b".to_owned(), reason: "eu-1 cannot use it: 403".to_owned() },
        Warning::BucketFailing("cannot read objects in s3://b: 403".to_owned()),
        Warning::CertificateEnds(peer_certificate(joins == JoinMethod::Token)),
        Warning::UsersMissing("corp does not find 6 of its users, among them u1".to_owned()),
        Warning::WebhookFailing("team ci has lost 3 events".to_owned()),
        Warning::UpstreamFailing("hub: it answers 503".to_owned()),
        Warning::TagsWithheld("hub/app:latest for 15 d".to_owned()),
        Warning::GateSuspended("\"hub\"".to_owned()),
        Warning::SiteFailing("ship-7: the disk is full".to_owned()),
        Warning::DownstreamFailing("\"lambda\" of \"prod\": it answers 503".to_owned()),
        Warning::DownstreamWithdrawn("\"lambda\" of \"prod\": it has 1 quarantined or purged image".to_owned()),
        Warning::IntentsExpiring("ap-south-1".to_owned()),
        Warning::CredentialsUnreadable("provider/corp/bind_password".to_owned()),
        Warning::EncryptionFailing("the disk is full".to_owned()),
        Warning::SecretsEnd(vec![EndingSecret { owner: "ci".to_owned(), is_of_robot: true, ends_ms: 86_400_000 }]),
        Warning::OneMoreFailure { answering: 2, voters: 3, missing: vec![silent()], joins },
        Warning::ClockOff { node: node(), offset_ms: -90_000 },
        Warning::ClocksLeapt { ahead_ms: 3_600_000 },
        Warning::TimeAhead(3_600_000),
        Warning::DeletionWaits { since_ms: 1, until_ms: 2 },
        Warning::ProfileDiffers { node: node(), profile: "lan".to_owned(), expected: "wan".to_owned() },
        Warning::ProfileTooTight(distant_voters()),
        Warning::RegionUnrouted("eu".to_owned()),
        Warning::FewVoters { voters: 1, nodes: 3 },
        Warning::NodeDown(silent()),
        Warning::NodeOut { silent: silent(), stores_blobs: true, joins },
        Warning::Unlisted { node: node(), joins },
        Warning::NotInGroup { node: node(), leader: node(), joins },
        Warning::MemberListOutdated { node: node(), listed: node() },
        Warning::NodeDraining(departure(Some(12), true)),
        Warning::NodeLeaving(departure(Some(12), true)),
        Warning::NodeInMaintenance { node: node(), until: UNIX_EPOCH, waiting: None },
        Warning::RecoveryUnsettled { awaited: vec![node()], until: UNIX_EPOCH },
        Warning::RecoveryUncompared { node: node(), epoch: 8 },
        Warning::NoSpareVoter { voters: 1, joins },
        Warning::EvenVoters(4),
        Warning::CriticalRegion { region: "eu".to_owned(), votes: 2, voters: 3, is_avoidable: false, joins },
        Warning::OneFullNode { regions: vec!["eu".to_owned()], joins },
        Warning::OneFullNodeLeft(vec!["eu".to_owned()]),
        Warning::UnboundCertificates,
        Warning::EarlierEpoch { node: node() },
        Warning::DecisionsUndone,
        Warning::OutsideRegions { prefix: "legal".to_owned(), regions: vec!["eu".to_owned()] },
        Warning::BackupOverdue { target: "/mnt".to_owned(), last_ms: 1, every_ms: 1 },
        Warning::NoBackup,
        Warning::OpenAccess(vec!["us-1".to_owned()]),
        Warning::NodeNotReady(fault()),
        Warning::NodeStale(fault()),
        Warning::DiskFailing(fault()),
        Warning::RequestsFailing(fault()),
        Warning::CopiesMissing(fault()),
        Warning::CertificateRefused(fault()),
        Warning::PushesBlocked { prefix: "team".to_owned(), shortfall: shortfall(), small_fit: false },
    ]
}

#[test]
fn every_kind_has_one_series_and_one_text() {
    let warnings = all(JoinMethod::MemberList);
    let kinds: Vec<_> = warnings.iter().map(Warning::kind).collect();
    assert_eq!(kinds, KINDS, "KINDS must equal the kinds of all warnings");
    let texts: BTreeSet<String> = warnings.iter().map(ToString::to_string).collect();
    assert_eq!(texts.len(), warnings.len());
}

#[test]
fn a_drained_node_has_neither_copies_nor_a_vote() {
    for (copies_left, is_voter, expected) in [
        (None, false, "is draining: counting its copies"),
        (Some(1), false, "is draining: 1 copy left"),
        (Some(2), true, "is draining: 2 copies left"),
        (Some(0), true, "is draining: its vote has not moved yet"),
        (Some(0), false, "is drained: remove it with `portolan cluster remove us-1`"),
    ] {
        let text = Warning::NodeDraining(departure(copies_left, is_voter)).to_string();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn warnings_about_a_node_contain_its_name_and_address() {
    for warning in all(JoinMethod::Token).iter().filter(|warning| warning.node().is_some()) {
        assert!(warning.to_string().contains("us-1 (10.0.2.10:7000)"), "{warning}");
    }
}

#[test]
fn a_warning_that_needs_attention_names_its_command() {
    // An operator has to replace the files of these certificates.
    let own_certificates = ["certificate_ended", "certificate_ends"];
    for joins in [JoinMethod::Token, JoinMethod::MemberList] {
        for warning in all(joins) {
            let ((name, severity), text) = (warning.kind(), warning.to_string());
            let is_own = joins == JoinMethod::MemberList && own_certificates.contains(&name);
            match warning.command() {
                Some(command) => assert!(text.contains(&command), "{name}: {command} in {text}"),
                None => assert!(severity == Severity::Notice || is_own, "{name}: {text}"),
            }
        }
    }
}

#[test]
fn the_advice_covers_a_blocked_port_and_the_ca_of_an_operator() {
    let silent = SilentNode { node: node(), since: None, reason: None, is_out: false };
    let text = Warning::NodeDown(silent).to_string();
    assert!(text.contains("If it runs, check the network to its peer port"), "{text}");

    let ca =
        NodeCertificate { node: node(), purpose: "peer_ca".to_owned(), ends: 0, begins: None, is_of_cluster: true };
    let text = Warning::CertificateEnds(ca).to_string();
    assert!(text.contains("add --ca-cert and --ca-key"), "{text}");
}

#[test]
fn secrets_that_end_are_named_with_their_day() {
    let secret = |owner: usize| EndingSecret {
        owner: format!("ci-{owner}"),
        is_of_robot: owner != 1,
        ends_ms: 1_763_724_031_999,
    };
    for (count, expected) in [
        (1, "the secret of ci-1 (2025-11-21) ends soon, and programs still use it. Create another one with"),
        (2, "the secrets of ci-1 (2025-11-21), ci-2 (2025-11-21) end soon, and programs still use them"),
        (7, "ci-5 (2025-11-21) and 2 others end soon"),
    ] {
        let text = Warning::SecretsEnd((1..=count).map(secret).collect()).to_string();
        assert!(text.contains(expected), "{text}");
    }
}
