//! Metrics of this crate.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

pub(crate) fn describe() {
    describe_gauge!("portolan_sites", "Number of sites that follow this cluster, by state.");
    describe_counter!(
        "portolan_site_inventories_total",
        "Number of inventories with changes that this node has built."
    );
    inventories().increment(0);
}

pub(crate) fn sites(state: &'static str) -> Gauge {
    gauge!("portolan_sites", "state" => state)
}

pub(crate) fn inventories() -> Counter {
    counter!("portolan_site_inventories_total")
}
