//! Waits for a conversion or a rotation, and describes the work that is left.

use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::commands::formatting::{age, bytes, milliseconds};
use portolan_api::endpoints::encryption::READ_ENCRYPTION;
use portolan_registry::{EncryptionReport, NodeKeysReport, RotationTarget};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The node waits for a leader and for silent members, and may have to count the objects in buckets.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The backlog that a disk or a bucket reports while only its last checks remain.
const LAST_STEPS: u64 = 1;

pub(super) async fn read(client: &NodeClient) -> Result<ReportResponse<EncryptionReport>, ClientError> {
    client.call(&READ_ENCRYPTION, &[]).within(TIMEOUT).await
}

/// Shows the progress of a change until its end. Returns the last report, and false if another change has replaced it.
pub(super) async fn wait_for(
    client: &NodeClient,
    change: &EncryptionReport,
    target: RotationTarget,
) -> Result<(ReportResponse<EncryptionReport>, bool), ClientError> {
    let (began, mut pace) = (Instant::now(), ConversionPace::default());
    // The time and the number of parts of the last line. A new part, such as the end time, appears immediately.
    let mut shown: Option<(Instant, usize)> = None;
    loop {
        let parts = match read(client).await {
            // After a restart, the node may not have applied the change yet.
            Ok(report) if !report.is_confirmed() => vec!["waiting for a leader".to_owned()],
            Ok(report) => {
                let now = &report.data;
                if let Some(is_done) = outcome(change, now, target) {
                    return Ok((report, is_done));
                }
                let end = pace.estimate_ms(now, milliseconds(began.elapsed()));
                let end = end.map(|eta_ms| format!("ends in about {}", age(eta_ms.max(1_000))));
                remaining(now).into_iter().chain(end).chain(failures(now)).collect()
            }
            Err(error) if error.is_temporary() => vec![error.reason(), "retrying".to_owned()],
            Err(error) => return Err(error),
        };
        if shown.is_none_or(|(at, count)| at.elapsed() >= PROGRESS_INTERVAL || count != parts.len()) {
            let hint = if shown.is_none() { " (the cluster continues after Ctrl-C)" } else { "" };
            eprintln!("portolan: {}{hint}", parts.join("; "));
            shown = Some((Instant::now(), parts.len()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// `None` while the work continues.
fn outcome(change: &EncryptionReport, now: &EncryptionReport, target: RotationTarget) -> Option<bool> {
    let is_pending = match target {
        RotationTarget::DataKey => false,
        RotationTarget::AllFiles if now.scopes != change.scopes => return Some(false),
        RotationTarget::AllFiles => now.converting,
        RotationTarget::MasterKey if now.master_key != change.master_key => return Some(false),
        RotationTarget::MasterKey => {
            now.nodes.iter().any(|node| node.master_key != now.master_key || node.updating_bucket)
        }
    };
    (!is_pending && !now.rotating).then_some(true)
}

/// The disks and buckets that have bytes to convert.
fn backlogs(report: &EncryptionReport) -> Vec<(String, u64)> {
    let disks = report.nodes.iter().filter_map(|node| Some((node.node.clone(), node.pending_bytes?)));
    let buckets = report.buckets.iter().map(|one| (format!("the bucket of {}", one.region), one.pending_bytes));
    disks.chain(buckets).filter(|(_, size)| *size > 0).collect()
}

/// Describes each kind of unfinished work.
pub(super) fn remaining(report: &EncryptionReport) -> Vec<String> {
    let (finishing, counted): (Vec<_>, Vec<_>) =
        backlogs(report).into_iter().partition(|(_, size)| *size == LAST_STEPS);
    let (places, sizes): (Vec<String>, Vec<u64>) = counted.into_iter().unzip();
    let size = bytes(sizes.iter().sum::<u64>() as f64);
    let mut parts = Vec::from_iter((!places.is_empty()).then(|| format!("{size} left at {}", places.join(", "))));
    parts.extend(report.rotating.then(|| "switching to a new data key".to_owned()));
    let mut stages: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in &report.nodes {
        let stage = match &node.missing_keys {
            None if node.converting => "start or remove the nodes that are down:",
            None => "no answer from",
            Some(_) if node.error.is_some() => "failing at",
            Some(missing) if !missing.is_empty() => "fetching keys at",
            Some(_) if node.master_key != report.master_key => "encrypting the keyring at",
            Some(_) if node.pending_bytes.is_none() => "counting files at",
            Some(_) if node.updating_bucket => "updating the keys in the bucket at",
            Some(_) => continue,
        };
        stages.entry(stage).or_default().push(&node.node);
    }
    for (place, _) in &finishing {
        stages.entry("finishing at").or_default().push(place);
    }
    parts.extend(stages.iter().map(|(stage, nodes)| format!("{stage} {}", nodes.join(", "))));
    parts
}

pub(super) fn failures(report: &EncryptionReport) -> impl Iterator<Item = String> {
    let nodes = report.nodes.iter().map(|node| (&node.node, &node.error));
    let places = nodes.chain(report.buckets.iter().map(|bucket| (&bucket.region, &bucket.error)));
    places.filter_map(|(place, error)| Some(format!("{place}: {}", error.as_ref()?.replace(char::is_control, " "))))
}

/// The largest backlog of each disk and bucket, with its time.
#[derive(Default)]
struct ConversionPace(BTreeMap<String, (u64, u64)>);

impl ConversionPace {
    /// All places work in parallel, so the slowest one that has made progress decides.
    fn estimate_ms(&mut self, report: &EncryptionReport, now_ms: u64) -> Option<u64> {
        let estimates =
            backlogs(report).into_iter().filter(|(_, left)| *left > LAST_STEPS).filter_map(|(place, left)| {
                let peak = self.0.entry(place).or_default();
                if left > peak.0 {
                    *peak = (left, now_ms);
                }
                (u128::from(now_ms - peak.1) * u128::from(left)).checked_div((peak.0 - left).into())?.try_into().ok()
            });
        let is_stuck = |node: &NodeKeysReport| node.missing_keys.is_none() || node.error.is_some();
        estimates.max().filter(|_| !report.nodes.iter().any(is_stuck))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ConversionPace, EncryptionReport, NodeClient, NodeKeysReport, outcome, remaining, wait_for};
    use crate::fake_node::{error_body, serve};
    use portolan_registry::EncryptedPlace;
    use portolan_registry::RotationTarget::{AllFiles, DataKey, MasterKey};
    use serde_json::json;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// `None`: that node is down.
    fn report(pending: [Option<u64>; 2]) -> EncryptionReport {
        let node = |(name, pending_bytes): (&str, Option<u64>)| NodeKeysReport {
            node: name.to_owned(),
            missing_keys: pending_bytes.map(|_| Vec::new()),
            master_key: pending_bytes.map(|_| "key".to_owned()),
            converting: pending_bytes != Some(0),
            pending_bytes,
            ..Default::default()
        };
        EncryptionReport {
            master_key: Some("key".to_owned()),
            scopes: vec![EncryptedPlace::Disks.into()],
            converting: pending != [Some(0); 2],
            nodes: ["a", "b"].into_iter().zip(pending).map(node).collect(),
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn a_wait_outlasts_a_restart_and_a_stale_report() {
        static REQUESTS: AtomicUsize = AtomicUsize::new(0);
        let node = serve(|_| match REQUESTS.fetch_add(1, Ordering::Relaxed) {
            0 => (503, error_body("UNAVAILABLE", "the node is starting")),
            1 => {
                let mut stale = json!(EncryptionReport::default());
                stale["stale_ms"] = json!(9_000);
                (200, stale.to_string())
            }
            request => (200, json!(report([Some(0), (request > 2).then_some(0)])).to_string()),
        });
        assert!(wait_for(&NodeClient::new(&node).unwrap(), &report([None; 2]), AllFiles).await.unwrap().1);
        assert_eq!(REQUESTS.load(Ordering::Relaxed), 4);
    }

    #[test]
    fn each_change_waits_for_its_own_work() {
        let done = || report([Some(0); 2]);
        let mut in_bucket = report([Some(0), Some(5)]);
        in_bucket.nodes[1].updating_bucket = true;
        for (now, expected) in [
            (done(), [Some(true); 3]),
            (in_bucket, [Some(true), None, None]),
            (EncryptionReport { rotating: true, ..done() }, [None; 3]),
            (report([Some(0), Some(5)]), [Some(true), None, Some(true)]),
            (report([Some(0), None]), [Some(true), None, None]),
            (EncryptionReport::default(), [Some(true), Some(false), Some(false)]),
        ] {
            assert_eq!(
                [DataKey, AllFiles, MasterKey].map(|target| outcome(&done(), &now, target)),
                expected,
                "{now:?}"
            );
        }
    }

    #[test]
    fn the_slowest_node_sets_the_end_and_one_that_is_down_is_named() {
        let (mut pace, down) = (ConversionPace::default(), report([Some(10), None]));
        assert_eq!(pace.estimate_ms(&report([Some(100), Some(100)]), 0), None);
        assert_eq!(pace.estimate_ms(&report([Some(50), Some(90)]), 1_000), Some(9_000));
        assert_eq!(pace.estimate_ms(&down, 2_000), None);
        assert_eq!(remaining(&down), ["10 B left at a", "start or remove the nodes that are down: b"]);
    }
}
