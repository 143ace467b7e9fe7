//! After a recovery or a restore, too few nodes may be left for the copies that a stored ack policy requires.

use portolan_registry::PrefixReport;

/// Names the prefixes whose pushes fail, with the remedy. `full_nodes` has the number of running ones in each region.
pub(super) fn warning(prefixes: &[PrefixReport], full_nodes: &[usize]) -> Option<String> {
    let is_blocked = |report: &&PrefixReport| {
        report.settings.ack.as_ref().is_some_and(|ack| {
            let regions = full_nodes.iter().filter(|nodes| **nodes >= ack.copies as usize);
            regions.count() < ack.regions as usize
        })
    };
    let remedy = |report: &PrefixReport| {
        format!("\n  portolan repo set {} --ack-regions 1 --ack-copies 1", report.prefix.as_argument())
    };

    let remedies: String = prefixes.iter().filter(is_blocked).map(remedy).collect();
    (!remedies.is_empty()).then(|| {
        format!(
            "warning: pushes wait for more copies than the remaining nodes can store, so they may fail until further \
             nodes have joined. To accept pushes with one copy meanwhile, run:{remedies}"
        )
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{PrefixReport, warning};
    use portolan_registry::{AckSetting, RepoPrefix, RepoSettings};

    #[test]
    fn only_prefixes_that_need_more_nodes_are_named() {
        let prefixes = [("", 2, 1), ("team", 1, 2)].map(|(prefix, regions, copies)| PrefixReport {
            prefix: RepoPrefix::parse(prefix).unwrap(),
            settings: RepoSettings { ack: Some(AckSetting { regions, copies }), ..RepoSettings::default() },
        });

        for (full_nodes, expected) in [(&[1][..], [true, true]), (&[2], [true, false]), (&[1, 1], [false, true])] {
            let text = warning(&prefixes, full_nodes).unwrap();
            assert_eq!(["set / ", "set team "].map(|remedy| text.contains(remedy)), expected, "{text}");
        }
        assert_eq!(warning(&prefixes, &[2, 1]), None);
    }
}
