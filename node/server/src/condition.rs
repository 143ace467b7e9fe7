//! The condition of this node, which its pings report to other nodes.

use crate::recorder;
use portolan_consensus::{Consensus, NodeCondition};
use portolan_registry::Registry;
use portolan_store::Blobs;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Interval between updates of the condition. Pings in between report the last one.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between checks of the disk.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the condition that pings report, until `stop` is cancelled. Readiness is that of `/readyz`. The disk is
/// checked concurrently, so that a hanging disk does not delay the report that the node is stopping. `url` is that of
/// the registry port.
pub(crate) async fn keep_updated(
    registry: &Registry,
    consensus: &Consensus,
    blobs: &Blobs,
    url: &str,
    stop: &CancellationToken,
) {
    registry.reports.watch_certificates(recorder::refused_certificates);

    let updates = async {
        let mut ticks = interval(UPDATE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let ready = registry.pull_readiness().is_ok_and(|readiness| readiness.is_ready());
            consensus.set_condition(condition(registry, blobs, ready, url));
            consensus.set_short_of_space(!consensus.is_stalled() && blobs.endangers_metadata());
        }
    };
    tokio::join!(updates, registry.watch_disk(DISK_CHECK_INTERVAL, stop));
    // The peer server stops later and answers pings until then.
    consensus.set_condition(condition(registry, blobs, false, url));
}

/// The URL at which clients reach the registry port `listen` of this node, if they reach the network of the nodes.
/// `advertise` is the address that the other nodes use.
pub(crate) fn registry_url(is_secure: bool, listen: SocketAddr, advertise: &str) -> String {
    let scheme = if is_secure { "https" } else { "http" };
    if !listen.ip().is_unspecified() {
        return format!("{scheme}://{listen}");
    }
    // The port is open on all addresses, so also on that one.
    let host = advertise.rsplit_once(':').map_or(advertise, |(host, _)| host);
    format!("{scheme}://{host}:{}", listen.port())
}

fn condition(registry: &Registry, blobs: &Blobs, ready: bool, url: &str) -> NodeCondition {
    NodeCondition {
        ready,
        writable: registry.reports.readiness.write_fault().is_none(),
        disk_reserve_bytes: Some(blobs.reserve_bytes()),
        failures: registry.reports.failures(),
        certificates: recorder::certificates(),
        registry: url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::registry_url;

    #[test]
    fn the_registry_url_has_an_address_that_clients_can_use() {
        for (is_secure, listen, advertise, expected) in [
            (false, "0.0.0.0:5000", "10.0.1.10:7000", "http://10.0.1.10:5000"),
            (true, "[::]:443", "eu1.example:7000", "https://eu1.example:443"),
            (false, "0.0.0.0:5000", "[fd00::1]:7000", "http://[fd00::1]:5000"),
            (false, "127.0.0.1:5001", "127.0.0.1:7001", "http://127.0.0.1:5001"),
        ] {
            assert_eq!(registry_url(is_secure, listen.parse().unwrap(), advertise), expected);
        }
    }
}
