//! `portolan cluster upgrade`.

use super::admin_api::print_result;
use crate::cli::QueryArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::cluster::{FINISH_UPGRADE, READ_UPGRADE};
use portolan_meta::level::NEWEST;
use portolan_process::error::CommandError;
use portolan_registry::{UpgradeReport, UpgradeRequest};

/// Prints the progress of the upgrade.
///
/// # Errors
/// Fails if the node does not answer.
pub async fn status(args: &QueryArgs) -> Result<(), CommandError> {
    print_result(args, &NodeClient::from_args(&args.server)?.call(&READ_UPGRADE, &[]).await?, render)
}

/// Finishes the upgrade.
///
/// # Errors
/// Fails if a node does not support the new level yet, or the node refuses the change.
pub async fn finish(args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    print_result(args, &client.call(&FINISH_UPGRADE, &[]).body(&UpgradeRequest { finished: true }).await?, render)
}

fn render(report: &UpgradeReport) -> String {
    let UpgradeReport { finished, level, newest_level, waiting_for, unconfirmed } = report;
    let mut lines = vec![if *finished {
        format!("finished: level {level}; the cluster refuses older versions")
    } else if waiting_for.is_empty() {
        format!("every node is ready for level {newest_level}; to finish, run `portolan cluster upgrade finish`")
    } else {
        format!("level {level}; nodes that block the upgrade to level {newest_level}: {}", waiting_for.len())
    }];
    lines.extend(waiting_for.iter().map(|blocker| match &blocker.version {
        Some(version) => format!("  {} runs version {version}: upgrade it", blocker.node),
        None => format!("  {} does not answer: start it with the new version", blocker.node),
    }));
    lines.extend(
        unconfirmed
            .iter()
            .map(|node| format!("  {node} has not confirmed the new level: do not start an older version there")),
    );
    if *newest_level < NEWEST {
        lines.push("this node runs an older version than this command: upgrade it, or ask an upgraded node".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::{NEWEST, UpgradeReport, render};
    use portolan_registry::UpgradeBlocker;

    #[test]
    fn each_node_that_blocks_an_upgrade_is_shown_with_its_remedy() {
        let report = |finished, waiting_for| UpgradeReport {
            finished,
            level: if finished { NEWEST } else { 1 },
            newest_level: NEWEST,
            waiting_for,
            unconfirmed: Vec::new(),
        };
        let blocker = |node: &str, version: Option<&str>| UpgradeBlocker {
            node: node.to_owned(),
            version: version.map(str::to_owned),
        };
        assert_eq!(
            render(&report(true, vec![])),
            format!("finished: level {NEWEST}; the cluster refuses older versions")
        );
        let of_old_node = render(&UpgradeReport { level: 3, newest_level: 3, ..report(true, vec![]) });
        assert!(of_old_node.contains("this node runs an older version"), "{of_old_node}");
        assert!(render(&report(false, vec![])).starts_with(&format!("every node is ready for level {NEWEST}")));
        let waiting = render(&report(false, vec![blocker("eu-1", Some("0.1.0")), blocker("us-1", None)]));
        let lines: Vec<&str> = waiting.lines().skip(1).collect();
        assert_eq!(
            lines,
            ["  eu-1 runs version 0.1.0: upgrade it", "  us-1 does not answer: start it with the new version"]
        );
    }
}
