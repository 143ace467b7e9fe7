//! The failures of buckets, as the nodes have committed them.

use portolan_consensus::ConsensusStatus;
use portolan_meta::placement::Topology;
use portolan_meta::storage::{BucketRow, BucketStage};

/// Describes the failure of a bucket, with the answer of the server. A silent node cannot withdraw its report, so that
/// counts only as the reason why the bucket is down.
pub(crate) fn bucket_failure(topology: &Topology, status: &ConsensusStatus, row: &BucketRow) -> Option<String> {
    let current = || row.failures.iter().filter(|(node, _)| status.answers(**node));
    let (url, answer) = (&row.url, current().chain(&row.failures).next().map_or("", |(_, answer)| answer));
    let nodes: Vec<&str> = current().filter_map(|(node, _)| Some(topology.node(*node)?.name.as_str())).collect();
    match row.stage {
        BucketStage::Abandoned => None,
        _ if row.is_down => Some(format!("no node of {} can use the bucket {url}: {answer}", row.region)),
        _ => (!nodes.is_empty()).then(|| format!("{} cannot use the bucket {url}: {answer}", nodes.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::{BucketRow, BucketStage, Topology, bucket_failure};
    use portolan_meta::id::NodeId;
    use portolan_registry_base::fixtures::{cluster_status, node_row};

    #[test]
    fn the_report_of_a_silent_node_counts_only_while_the_bucket_is_down() {
        let topology = Topology::new((1..=3).map(|id| node_row(id, "eu")).collect(), Vec::new());
        let mut status = cluster_status(3, 3);
        status.nodes.entry(NodeId(2)).or_default().answers = false;
        for (failing, is_down, stage, expected) in [
            (&[2][..], false, BucketStage::Active, None),
            (&[2, 3], false, BucketStage::Active, Some("n3 cannot use the bucket s3://b: 403")),
            (&[2], true, BucketStage::Leaving, Some("no node of eu can use the bucket s3://b: 402")),
            (&[3], true, BucketStage::Abandoned, None),
        ] {
            let failures = failing.iter().map(|id| (NodeId(*id), format!("40{id}"))).collect();
            let (region, url) = ("eu".to_owned(), "s3://b".to_owned());
            let row = BucketRow { region, url, stage, failures, is_down, ..BucketRow::default() };
            assert_eq!(bucket_failure(&topology, &status, &row).as_deref(), expected);
        }
    }
}
