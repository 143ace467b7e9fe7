//! Runs with nodes that answer but cannot do their work, with mirrors that fail, and with a leader that must stay.

use crate::Result;
use crate::sabotage::lasting_refusals;
use crate::scenario::{Disk, Faults, Network, Scenario};
use crate::workload::Mix;
use std::time::Duration;

/// Three continents whose links lose 1 % of the packets.
const LOSSY_CONTINENTS: &str = include_str!("../../topologies/lossy-continents.toml");

/// `wan` makes a scenario on three continents from its name and its description.
pub(super) fn scenarios(wan: fn(&'static str, &'static str) -> Scenario) -> Result<Vec<Scenario>> {
    Ok(vec![
        sick(wan("sick", "single nodes that stall, are cut off, stop, and lack space, inodes or their blobs"))?,
        lasting_refusals("status", "a node and a prefix that refuse pushes for over a minute")?,
        mirrors()?,
        steady(wan("steady", "load on three continents with 1 % of packet loss, which must cause no election")),
    ])
}

fn sick(mut scenario: Scenario) -> Result<Scenario> {
    scenario.nodes_per_region = 2;
    scenario.disk = Disk::Small(512);
    scenario.sickness = true;
    scenario.faults = Faults::listed(&[
        (2, 14, "stalled-fsync eu-west-1"),
        (6, 18, "no-inodes us-east-2"),
        (20, 32, "isolate-node eu-west-1"),
        (24, 36, "full-disk ap-south-2"),
        (38, 60, "lose-blobs us-east-1"),
        (42, 54, "stop ap-south-1"),
    ])?;
    scenario.length = Duration::from_secs(60);
    Ok(scenario)
}

fn mirrors() -> Result<Scenario> {
    let mut scenario =
        Scenario::loopback("mirrors", "large layers whose owners and mirrors are killed, paused and restarted");
    scenario.nodes_per_region = 2;
    scenario.plan.mix = Mix { large_layers: 20, blobs: 1, ..Mix::uploads() };
    (scenario.plan.clients_per_region, scenario.plan.ack_repos) = (1, 4);
    scenario.plan.pause = Duration::from_millis(200);
    scenario.faults = Faults::listed(&[
        (5, 9, "kill eu-west-2"),
        (12, 24, "pause us-east-2"),
        (27, 31, "kill ap-south-1"),
        (34, 38, "restart eu-west-1"),
        (40, 43, "kill us-east-1"),
    ])?;
    scenario.length = Duration::from_secs(45);
    Ok(scenario)
}

fn steady(mut scenario: Scenario) -> Scenario {
    scenario.network = Network::Wan(LOSSY_CONTINENTS);
    scenario.bounds.keeps_leader = true;
    scenario.plan.mix = Mix::study();
    scenario.length = Duration::from_secs(30 * 60);
    scenario
}
