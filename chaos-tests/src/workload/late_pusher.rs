//! Uploads a layer, and pushes an image with it much later: shortly before or after the registry collects the layer,
//! which no other image has.

use super::client::Client;
use super::transport::Transport;
use crate::run_content::Parts;
use std::time::Duration;

/// The clients take turns in the first parts of a period, so that their late pushes end within it.
const PARTS: u32 = 10;
const USED_PARTS: u32 = 8;

/// The times of the late pushes of one client; see [`Plan::late_push_period`](super::Plan::late_push_period).
pub(super) struct LatePushTimer {
    period: Duration,
    next: Duration,
}

impl LatePushTimer {
    pub(super) fn new(period: Duration, client_number: u32) -> Self {
        Self { period, next: period / PARTS * (client_number % USED_PARTS) }
    }

    /// Returns `true` once in each period. `now` is the time since the start of the run.
    pub(super) fn take_due(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next;
        if is_due {
            self.next += self.period;
        }
        is_due
    }
}

pub(super) async fn turn<D: Transport>(client: &mut Client<D>) {
    let (repo, tag, node) = (client.repo(), client.tag(), client.node());
    let (config, layer) = (client.fresh_config(), client.fresh_layer());
    if !client.push_blob_with_retries(node, &repo, layer).await {
        return;
    }
    client.wait_for_late_push().await;
    for blob in [config, layer] {
        if client.is_stopped() || !client.push_blob_with_retries(node, &repo, blob).await {
            return;
        }
    }
    client.wait(client.shared.plan.late_pushes.last_wait).await;
    let make = |client: &mut Client<D>| {
        let name = client.push_name();
        client.shared.run_content.manifest(name, Parts::Image { config, layers: vec![layer] })
    };
    client.push_tag_with_retries(node, (&repo, &tag), make).await;
}

#[cfg(test)]
mod tests {
    use super::{Duration, LatePushTimer};

    #[test]
    fn each_client_is_due_at_its_own_time_in_each_period() {
        for (client_number, expected) in [(0, [0, 600, 1_200]), (5, [300, 900, 1_500]), (9, [60, 660, 1_260])] {
            let mut timer = LatePushTimer::new(Duration::from_secs(600), client_number);

            let due: Vec<u64> = (0..1_800).filter(|second| timer.take_due(Duration::from_secs(*second))).collect();

            assert_eq!(due, expected, "client {client_number}");
        }
    }
}
