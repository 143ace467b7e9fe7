//! Settings of openraft and of the failure detector, derived from the config.

use crate::config::ConsensusConfig;
use crate::error::ConsensusError;
use openraft::SnapshotPolicy;
use portolan_peer::FailureDetectorConfig;
use std::time::Duration;

pub(crate) fn failure_detector_config(config: &ConsensusConfig) -> FailureDetectorConfig {
    FailureDetectorConfig { every: Duration::from_millis(config.ping_interval_ms.max(1)), phi: config.suspect_phi }
}

pub(crate) fn raft_settings(config: &ConsensusConfig, cluster_id: &str) -> Result<openraft::Config, ConsensusError> {
    let timing = config.profile.timing();
    let millis = |span: Duration| crate::clock::boot_time::millis(span);
    let settings = openraft::Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        enable_pre_vote: Some(true),
        // Heartbeats of a leader without a quorum may still reach some followers and keep them from electing a new one.
        // After its lease, such a leader pauses them for as long as an election takes.
        quorum_loss_probe_interval: Some(2 * millis(timing.election_max)),
        // The state is not flushed after each apply, so a restarted leader may have an old state. It must win an
        // election first.
        enable_leader_restore: Some(false),
        max_payload_entries: config.append_max_entries,
        install_snapshot_timeout: config.snapshot_transfer_ms,
        // Snapshots and purges depend on the size of the log: see `SnapshotHistory` in `workers`. openraft must not
        // trigger them.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        backoff: Some("100ms 200ms 400ms ...1s".to_owned()),
        ..openraft::Config::default()
    };
    settings.validate().map_err(|error| ConsensusError::Settings(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::{ConsensusConfig, raft_settings};
    use crate::config::TimingProfile;

    #[test]
    fn every_timing_profile_yields_valid_raft_settings() {
        for profile in [TimingProfile::Lan, TimingProfile::Wan, TimingProfile::Global] {
            let config = ConsensusConfig { profile, ..ConsensusConfig::default() };
            let settings = raft_settings(&config, "c").expect("the settings are invalid");
            assert_eq!(settings.enable_pre_vote, Some(true));
            assert_eq!(settings.enable_leader_restore, Some(false));
            let probe = settings.quorum_loss_probe_interval.expect("no probe interval is set");
            assert!(probe >= 2 * settings.election_timeout_max, "{profile:?}");
        }
    }
}
