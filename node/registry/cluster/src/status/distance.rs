//! Compares the round trips between the voters with the timing profile.

use super::warnings::{DistantVoters, Warning};
use parking_lot::Mutex;
use portolan_consensus::{ConsensusStatus, TimingProfile};
use portolan_meta::id::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Time for which the shortest round trip stands for the distance. A full link makes the others longer.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy)]
struct Measurement {
    round_trip: Duration,
    at: Instant,
}

/// Remembers the shortest recent round trip between each two voters.
#[derive(Default)]
pub(super) struct DistanceWatch(Mutex<BTreeMap<[NodeId; 2], Measurement>>);

impl DistanceWatch {
    /// Warns if the round trip between two voters is more than half above the limit of this node's profile.
    pub(super) fn warning(&self, status: &ConsensusStatus, now: Instant) -> Option<Warning> {
        let own = &status.nodes.get(&status.node)?.profile;
        let profile = TimingProfile::ALL.into_iter().find(|profile| profile.name() == own)?;
        let (round_trip, pair) = self.most_distant(status, now)?;

        let fits = |profile: &TimingProfile| round_trip <= profile.round_trip_limit() * 3 / 2;
        if fits(&profile) {
            return None;
        }
        let name = |node| status.nodes.get(&node).map(|progress| progress.name.clone()).unwrap_or_default();
        let fitting = TimingProfile::ALL.into_iter().find(fits);
        Some(Warning::ProfileTooTight(DistantVoters { names: pair.map(name), round_trip, profile, fitting }))
    }

    fn most_distant(&self, status: &ConsensusStatus, now: Instant) -> Option<(Duration, [NodeId; 2])> {
        let mut shortest = self.0.lock();
        shortest.retain(|pair, known| {
            now.duration_since(known.at) < REMEMBERED_FOR && pair.iter().all(|node| status.voters.contains(node))
        });

        let pairs = status.voters.iter().flat_map(|from| status.voters.iter().map(move |to| [*from, *to]));
        for pair in pairs.filter(|[from, to]| from < to) {
            if let Some(round_trip) = round_trip(status, pair)
                && shortest.get(&pair).is_none_or(|known| round_trip <= known.round_trip)
            {
                shortest.insert(pair, Measurement { round_trip, at: now });
            }
        }
        shortest.iter().map(|(pair, known)| (known.round_trip, *pair)).max()
    }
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
    use super::{ConsensusStatus, DistanceWatch, Duration, Instant, NodeId, REMEMBERED_FOR};
    use portolan_consensus::NodeProgress;
    use portolan_registry_base::fixtures::cluster_status;

    /// Three voters and a node without a vote. Each node measures `measured_ms` to all others.
    fn status(profile: &str, host: &str, measured_ms: [u64; 4]) -> ConsensusStatus {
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
        ConsensusStatus { nodes: (1..).zip(measured_ms).map(progress).collect(), ..cluster_status(4, 3) }
    }

    fn text(profile: &str, host: &str, measured_ms: [u64; 4]) -> Option<String> {
        let warning = DistanceWatch::default().warning(&status(profile, host, measured_ms), Instant::now());
        warning.map(|warning| warning.to_string())
    }

    #[test]
    fn a_full_link_causes_no_notice_for_an_hour() {
        let watch = DistanceWatch::default();
        let began = Instant::now();
        let warns = |ms, after| watch.warning(&status("wan", "10.0.0.1", [ms; 4]), began + after).is_some();

        assert!(!warns(2, Duration::ZERO));
        assert!(!warns(675, REMEMBERED_FOR / 2));
        assert!(warns(675, REMEMBERED_FOR));
        assert!(!warns(2, REMEMBERED_FOR));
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
