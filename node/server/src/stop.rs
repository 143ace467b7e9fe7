//! The time limits of a stop, and its wait for the transfers of clients.

use crate::task_group::TaskGroup;
use portolan_config::config::NodeConfig;
use portolan_consensus::Timing;
use portolan_registry::Registry;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Number of heartbeats, beyond the election timeout, for which a stopping leader waits for its successor: one for the
/// voters to report their condition, and two for the takeover.
const HANDOVER_HEARTBEATS: u32 = 3;

/// Interval at which a node that waits for transfers extends its maintenance.
const MAINTENANCE_RENEWAL: Duration = Duration::from_secs(30);

/// Time limits for the steps of a stop.
pub(crate) struct StopTimes {
    /// Until no other node is in maintenance. The node still serves, and the other limits begin afterwards.
    pub(crate) maintenance_wait: Duration,
    /// Until another voter has taken over the leadership.
    pub(crate) handover: Duration,
    /// Until load balancers notice that the node is not ready. At most half of `shutdown`.
    pub(crate) leave: Duration,
    /// Until the transfers have ended, from the signal.
    pub(crate) drain: Duration,
    /// The whole stop, from the signal or the end of the wait to the exit, unless transfers extend it.
    pub(crate) shutdown: Duration,
    /// Beginning of the stop, if the node continued to serve after it.
    pub(crate) leaving_since: Option<Instant>,
}

impl StopTimes {
    pub(crate) fn of(config: &NodeConfig) -> Self {
        Self {
            maintenance_wait: config.maintenance_wait,
            handover: leadership_transfer_timeout(config.consensus.profile.timing()),
            leave: config.leave.min(config.shutdown / 2),
            drain: config.drain,
            shutdown: config.shutdown,
            leaving_since: None,
        }
    }
}

/// Time limit for the transfer of the leadership. It takes a few round trips, unless the successor loses its election.
fn leadership_transfer_timeout(timing: Timing) -> Duration {
    timing.election_max + timing.heartbeat * HANDOVER_HEARTBEATS
}

/// Time without progress after which a stop gives up a transfer. The rest of `shutdown` is for the other steps.
pub(crate) fn max_silence(shutdown: Duration) -> Duration {
    shutdown.mul_f32(0.75)
}

/// Closes the public port, and returns when no transfer advances any more, or `limits.drain_ms` after the signal.
pub(crate) async fn drain(registry: &Registry, public: &mut TaskGroup, times: &StopTimes, signalled_at: Instant) {
    let silence = max_silence(times.shutdown);
    let transfers = async {
        // Only this node has the bytes of its sessions, and their next request may need a new connection.
        registry.uploads.wait_for_sessions(silence).await;
        public.finish().await;
        // Sessions that have begun meanwhile continue through other nodes.
        registry.uploads.wait_for_sessions(silence).await;
    };
    // Otherwise the next node of a rollout would take this one for gone, and stop as well.
    let renewals = async {
        loop {
            sleep(MAINTENANCE_RENEWAL).await;
            tracing::info!("waiting to stop: transfers of clients still advance");
            if !times.maintenance_wait.is_zero() {
                registry.maintenance.begin(times.maintenance_wait, times.shutdown).await;
            }
        }
    };
    tokio::select! {
        () = transfers => {}
        () = renewals => {}
        () = sleep_until(signalled_at + times.drain) => {}
    }
}
