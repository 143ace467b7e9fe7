//! `portolan cluster transfer-leader`.

use super::admin_api::print_result;
use super::terminal::{Colour, paint};
use crate::cli::TransferLeaderArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::cluster::SET_LEADER;
use portolan_process::error::CommandError;
use portolan_registry::{LeaderChange, LeaderChangeRequest};

/// Transfers the leadership to another node, and prints the new leader.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn transfer(args: &TransferLeaderArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let request = LeaderChangeRequest { node: args.node.clone() };
    print_result(&args.query, &client.call(&SET_LEADER, &[]).body(&request).await?, render)
}

fn render(change: &LeaderChange) -> String {
    let leader = paint(&change.leader, Colour::Strong);
    if change.before == change.leader {
        format!("{leader} is already the leader")
    } else {
        format!("transferred leadership from {} to {leader}", change.before)
    }
}

#[cfg(test)]
mod tests {
    use super::render;
    use portolan_registry::LeaderChange;

    #[test]
    fn the_result_names_the_previous_and_the_new_leader() {
        let change = |before: &str| LeaderChange { before: before.to_owned(), leader: "us-1".to_owned() };
        assert_eq!(render(&change("eu-1")), "transferred leadership from eu-1 to us-1");
        assert_eq!(render(&change("us-1")), "us-1 is already the leader");
    }
}
