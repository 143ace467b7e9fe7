//! Compares the round trips between the voters with the timing profile. Pure.

use super::warnings::{DistantVoters, Warning};
use portolan_consensus::{ConsensusStatus, TimingProfile};
use portolan_meta::id::NodeId;
use std::net::SocketAddr;
use std::time::Duration;

/// Warns if the longest round trip between two voters is more than half above the limit of this node's profile.
pub(super) fn warning(status: &ConsensusStatus) -> Option<Warning> {
    let own = &status.nodes.get(&status.node)?.profile;
    let profile = TimingProfile::ALL.into_iter().find(|profile| profile.name() == own)?;

    let pairs = status.voters.iter().flat_map(|from| status.voters.iter().map(move |to| [*from, *to]));
    let measured = pairs.filter(|[from, to]| from < to).filter_map(|pair| Some((round_trip(status, pair)?, pair)));
    let (round_trip, pair) = measured.max()?;

    let fits = |profile: &TimingProfile| round_trip <= profile.round_trip_limit() * 3 / 2;
    if fits(&profile) {
        return None;
    }
    let name = |node| status.nodes.get(&node).map(|progress| progress.name.clone()).unwrap_or_default();
    let fitting = TimingProfile::ALL.into_iter().find(fits);
    Some(Warning::ProfileTooTight(DistantVoters { names: pair.map(name), round_trip, profile, fitting }))
}

/// The shorter of the times that the two nodes measure, because a busy node measures too long a time. On one machine,
/// the time is all load.
fn round_trip(status: &ConsensusStatus, [first, second]: [NodeId; 2]) -> Option<Duration> {
    let measured = |from: NodeId, to: NodeId| {
        let progress = status.nodes.get(&from).filter(|progress| !is_loopback(&progress.address))?;
        progress.round_trips.get(&to).copied()
    };
    Some(measured(first, second)?.min(measured(second, first)?))
}

/// Whether only nodes on the same machine can use this peer address.
pub(super) fn is_loopback(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::{ConsensusStatus, Duration, NodeId, warning};
    use portolan_consensus::NodeProgress;
    use portolan_registry_base::fixtures::cluster_status;

    /// Three voters and a node without a vote. Each node measures `measured_ms` to all others.
    fn text(profile: &str, host: &str, measured_ms: [u64; 4]) -> Option<String> {
        let progress = |(id, ms): (u64, u64)| {
            let progress = NodeProgress {
                name: format!("n{id}"),
                address: format!("{host}:700{id}"),
                profile: profile.to_owned(),
                round_trips: (1..=4).map(|to| (NodeId(to), Duration::from_millis(ms))).collect(),
                ..NodeProgress::default()
            };
            (NodeId(id), progress)
        };
        let status = ConsensusStatus { nodes: (1..).zip(measured_ms).map(progress).collect(), ..cluster_status(4, 3) };
        warning(&status).map(|warning| warning.to_string())
    }

    #[test]
    fn distant_voters_get_the_advice_of_a_profile_that_fits() {
        for (profile, ms, advice) in [
            ("lan", 61, "cluster.profile = \"wan\""),
            ("lan", 200, "cluster.profile = \"global\""),
            ("wan", 151, "cluster.profile = \"global\""),
            ("global", 376, "No profile fits"),
        ] {
            let text = text(profile, "10.0.0.1", [ms, 1, ms, 1]).unwrap_or_default();
            assert!(text.contains(&format!("n1 and n3 takes {ms} ms")) && text.contains(advice), "{text}");
        }
    }

    #[test]
    fn the_margin_a_busy_node_a_distant_non_voter_and_one_machine_cause_no_notice() {
        assert_eq!(text("wan", "10.0.0.1", [150; 4]), None);
        assert_eq!(text("wan", "10.0.0.1", [900, 80, 80, 80]), None);
        assert_eq!(text("wan", "10.0.0.1", [900, 80, 80, 900]), None);
        assert_eq!(text("lan", "127.0.0.1", [900; 4]), None);
    }
}
