use super::{PolicyError, ValidationContext, check};
use crate::fixtures::node_row;
use portolan_meta::id::StoreId;
use portolan_meta::placement::Topology;
use portolan_meta::policies::Policies;
use portolan_meta::policy::{PartitionContract, Policy, PolicyRow, Regions, RepoPrefix, TagReads};
use portolan_meta::row::{AckPolicy, NodeRow, StoreRow};

fn only(regions: &[&str]) -> PolicyRow {
    let regions = regions.iter().map(|region| (*region).to_owned()).collect();
    PolicyRow { regions: Some(Regions::Only(regions)), ..PolicyRow::default() }
}

fn ack(regions: u32, copies: u32) -> PolicyRow {
    PolicyRow { ack: Some(AckPolicy { regions, copies }), ..PolicyRow::default() }
}

/// Validates a change of `team` in a cluster with one full node for each entry of `nodes`. The first `voters` nodes
/// vote.
fn validate(nodes: &[&str], voters: usize, row: &PolicyRow) -> Result<Vec<String>, PolicyError> {
    validate_after(&Policies::default(), nodes, voters, row)
}

/// Like `validate`, with existing settings.
fn validate_after(
    policies: &Policies,
    nodes: &[&str],
    voters: usize,
    row: &PolicyRow,
) -> Result<Vec<String>, PolicyError> {
    let rows: Vec<NodeRow> = (1..).zip(nodes).map(|(id, region)| node_row(id, region)).collect();
    let stores = rows.iter().map(|node| (StoreId(node.id.0), StoreRow::Disk { node: node.id, weight: 1 })).collect();
    let topology = Topology::new(rows.clone(), stores);
    let context = ValidationContext { topology: &topology, policies, voters: &rows[..voters] };
    check(&context, &RepoPrefix::parse("team").unwrap(), row)
}

const SPREAD: [&str; 5] = ["eu", "us", "ap", "eu", "us"];

#[test]
fn valid_settings_are_accepted_with_warnings_about_side_effects() {
    let copies = PolicyRow { copies: Some(2), ..PolicyRow::default() };
    let all = PolicyRow { regions: Some(Regions::All), ..PolicyRow::default() };
    let cases: [(PolicyRow, &[&str]); 7] = [
        (PolicyRow::default(), &[]),
        (all, &[]),
        (only(&["eu", "us"]), &[]),
        (ack(2, 2), &[]),
        (ack(3, 1), &[]),
        (copies, &["fewer than 2 full nodes in ap"]),
        // Two copies in each of three regions, one of which has a single node.
        (ack(3, 2), &["pushes wait for 2 copies in each of 3 regions, but enough full nodes exist in only 2"]),
    ];
    for (row, expected) in cases {
        let got = validate(&SPREAD, 3, &row).unwrap();
        assert_eq!(got.len(), expected.len(), "{row:?}: {got:?}");
        for (got, expected) in got.iter().zip(expected) {
            assert!(got.starts_with(expected), "{got} / {expected}");
        }
    }
}

#[test]
fn invalid_settings_are_refused() {
    let bounded = |ms| PolicyRow { tag_reads: Some(TagReads::Bounded { ms }), ..PolicyRow::default() };
    let copies = |copies| PolicyRow { copies: Some(copies), ..PolicyRow::default() };
    let known = || ["ap", "eu", "us"].map(str::to_owned).to_vec();
    let team = || RepoPrefix::parse("team").unwrap();
    let unknown = PolicyError::UnknownRegion { setting: "regions", region: "mars".to_owned(), known: known() };
    let cases = [
        (only(&["eu", "mars"]), unknown),
        (only(&[]), PolicyError::RegionCount { count: 0 }),
        (copies(0), PolicyError::Copies { copies: 0 }),
        (copies(17), PolicyError::Copies { copies: 17 }),
        (ack(0, 1), PolicyError::AckOfNothing { regions: 0, copies: 1 }),
        (ack(4, 1), PolicyError::AckRegions { prefix: team(), regions: 4, wanted: 3 }),
        (
            PolicyRow { ack: ack(3, 1).ack, ..only(&["eu", "us"]) },
            PolicyError::AckRegions { prefix: team(), regions: 3, wanted: 2 },
        ),
        (
            PolicyRow { ack: ack(1, 2).ack, ..copies(1) },
            PolicyError::AckCopies { prefix: team(), copies: 2, wanted: 1 },
        ),
        (bounded(0), PolicyError::Bound { ms: 0 }),
        (bounded(3_600_001), PolicyError::Bound { ms: 3_600_001 }),
    ];
    for (row, expected) in cases {
        assert_eq!(validate(&SPREAD, 3, &row).unwrap_err(), expected, "{row:?}");
    }
    assert!(validate(&SPREAD, 3, &bounded(3_600_000)).is_ok());
}

#[test]
fn more_copies_than_nodes_cause_only_a_warning() {
    let copies = |copies| PolicyRow { copies: Some(copies), ..PolicyRow::default() };
    for wanted in [2, 16] {
        let warnings = validate(&["eu", "us"], 1, &copies(wanted)).unwrap();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].starts_with(&format!("fewer than {wanted} full nodes in eu, us")), "{warnings:?}");
    }
    // The default settings are valid in every cluster.
    let default = Policy::default();
    let row = PolicyRow { regions: Some(default.regions), ..copies(default.copies) };
    assert!(validate(&["eu"], 1, &row).is_ok());
}

#[test]
fn unchanged_settings_are_not_validated_again() {
    let team = RepoPrefix::parse("team").unwrap();
    let below = RepoPrefix::parse("team/held").unwrap();
    // These settings were valid with voters in three regions. Now one region is left.
    let before = PolicyRow { ack: ack(3, 1).ack, ..only(&["eu", "us", "ap"]) };
    let held = ack(2, 2);
    let policies = Policies::default().with(&team, &before).with(&below, &held);
    let validate = |row: &PolicyRow| validate_after(&policies, &["eu", "eu"], 1, row);
    let unreachable = PolicyRow { partition: Some(PartitionContract::Fail), ..before.clone() };
    assert!(validate(&unreachable).is_ok(), "{:?}", validate(&unreachable));
    let reads = PolicyRow { tag_reads: Some(TagReads::Linearizable), ..before.clone() };
    assert!(validate(&reads).is_ok(), "{:?}", validate(&reads));
    // A changed setting is validated, alone and together with the unchanged ones.
    let wrong = PolicyRow { tag_reads: Some(TagReads::Bounded { ms: 0 }), ..before.clone() };
    assert_eq!(validate(&wrong).unwrap_err(), PolicyError::Bound { ms: 0 });
    let other = PolicyRow { ack: before.ack, ..only(&["eu", "us"]) };
    assert!(matches!(validate(&other).unwrap_err(), PolicyError::UnknownRegion { .. }));
    let fewer = PolicyRow { ack: before.ack, ..only(&["eu"]) };
    assert_eq!(validate(&fewer).unwrap_err(), PolicyError::AckRegions { prefix: team.clone(), regions: 3, wanted: 1 });
    let one = PolicyRow { ack: ack(1, 1).ack, copies: Some(1), ..only(&["eu"]) };
    let unmet = PolicyError::AckRegions { prefix: below, regions: 2, wanted: 1 };
    assert_eq!(validate(&one).unwrap_err(), unmet, "the settings of a longer prefix must remain valid");
}

#[test]
fn acks_from_several_regions_require_voters_in_several_regions() {
    let cases = [
        (&["eu", "us", "ap"][..], 3, None),
        (&["eu", "eu", "us", "us", "ap"], 5, None),
        (&["eu", "eu", "us"], 3, Some(("eu", 2, 3))),
        (&["eu", "us"], 1, Some(("eu", 1, 1))),
        (&["eu", "eu", "eu", "us", "ap"], 5, Some(("eu", 3, 5))),
        (&["eu", "us"], 2, None),
    ];
    for (nodes, voters, expected) in cases {
        let expected = expected.map(|(region, voters, of)| PolicyError::VotersInOneRegion {
            regions: 2,
            region: region.to_owned(),
            voters,
            of,
        });
        assert_eq!(validate(nodes, voters, &ack(2, 1)).err(), expected, "{nodes:?}");
        assert!(validate(nodes, voters, &ack(1, 1)).is_ok(), "{nodes:?}");
    }
}
