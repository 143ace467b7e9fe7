//! The prefixes whose pushes need a region. A drill pushes only to a repository of its own, so it reads their settings.

use portolan_api::endpoints::repos::READ_REPOS;
use portolan_cli::client::{ClientError, NodeClient};
use portolan_meta::policies::Policies;
use portolan_meta::policy::PolicyRow;
use portolan_meta::row::{AckPolicy, NodeRole};
use portolan_registry::PrefixReport;
use std::collections::BTreeSet;

/// Returns the prefixes that accept no push while a region is down.
pub(super) async fn prefixes_needing(client: &NodeClient, region: &str) -> Result<Vec<String>, ClientError> {
    let cluster = client.cluster().await?.data;
    let repos = client.call(&READ_REPOS, &[("n", "1")]).await?.data;
    let others = cluster.nodes.iter().filter(|node| node.role == NodeRole::Full && node.region != region);
    Ok(needing(&repos.prefixes, region, &others.map(|node| node.region.as_str()).collect()))
}

fn needing(prefixes: &[PrefixReport], region: &str, others: &BTreeSet<&str>) -> Vec<String> {
    let policies = prefixes.iter().fold(Policies::default(), |policies, PrefixReport { prefix, settings }| {
        let ack = settings.ack.as_ref().map(|ack| AckPolicy { regions: ack.regions, copies: ack.copies });
        policies.with(prefix, &PolicyRow { regions: settings.regions.clone(), ack, ..PolicyRow::default() })
    });
    let needs_region = |report: &&PrefixReport| {
        let policy = policies.below(&report.prefix);
        let remaining = others.iter().filter(|other| policy.regions.places_copies_in(other)).count();
        policy.regions.places_copies_in(region) && remaining < policy.ack.map_or(1, |ack| ack.regions as usize)
    };
    prefixes.iter().filter(needs_region).map(|report| report.prefix.as_str().to_owned()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::needing;
    use serde_json::json;

    #[test]
    fn residency_and_acknowledgements_can_need_a_region_also_by_inheritance() {
        let prefixes = [
            ("all", json!({"ack": {"regions": 3, "copies": 1}})),
            ("legal", json!({"regions": {"never_outside": ["us"]}})),
            ("pair", json!({"regions": {"never_outside": ["eu", "us"]}})),
            ("pair/both", json!({"ack": {"regions": 2, "copies": 1}})),
            ("two", json!({"ack": {"regions": 2, "copies": 1}})),
        ];
        let prefixes = prefixes
            .map(|(prefix, settings)| serde_json::from_value(json!({"prefix": prefix, "settings": settings})).unwrap());
        assert_eq!(needing(&prefixes, "us", &["ap", "eu"].into()), ["all", "legal", "pair/both"]);
        assert_eq!(needing(&prefixes, "ap", &["eu", "us"].into()), ["all"]);
    }
}
