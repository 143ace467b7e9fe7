//! `portolan cluster drain`, `remove`, `promote` and `demote`.

mod progress;

use super::admin_api::print_result;
use super::terminal::{Colour, ask, paint, print_line};
use super::voters;
use crate::cli::{DrainArgs, QueryArgs, RemoveArgs, VoteArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use portolan_api::endpoint::AdminEndpoint;
use portolan_api::endpoints::nodes::{
    DEMOTE_NODE, DRAIN_NODE, PROMOTE_NODE, READ_NODES, REMOVE_NODE, RESET_VOTE, UNDRAIN_NODE,
};
use portolan_meta::row::{MemberIntent, VotePreference};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{MemberChange, MemberReport};
use progress::DepartureWatch;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::time::Duration;

/// Time limit for the request of a drain or a removal. Before the change, the asked node examines every copy of the
/// node that leaves, which takes long if there are millions.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(600);

/// A change of the intent for a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IntentAction {
    Drain,
    Undrain,
    Remove { lost: bool, compromised: bool },
}

impl IntentAction {
    /// Sends the change of a node. `options`: further parameters of the request.
    async fn send(
        self,
        client: &NodeClient,
        node: &str,
        options: &[(&'static str, &str)],
    ) -> Result<ReportResponse<MemberChange>, ClientError> {
        let mut parameters = vec![("name", node)];
        let endpoint = match self {
            Self::Drain => &DRAIN_NODE,
            Self::Undrain => &UNDRAIN_NODE,
            Self::Remove { lost, compromised } => {
                parameters.extend(lost.then_some(("lost", "true")));
                parameters.extend(compromised.then_some(("compromised", "true")));
                &REMOVE_NODE
            }
        };
        parameters.extend(options);
        client.call(endpoint, &parameters).within(CHECK_TIMEOUT).await
    }
}

/// Drains a node or all nodes of a region, or cancels that.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn drain(args: &DrainArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let action = if args.cancel { IntentAction::Undrain } else { IntentAction::Drain };
    if let Some(region) = &args.region {
        let change = RegionChange::plan(&client, region, action, args.wait).await?;
        change.check().await?;
        return change.run(args.query.json).await;
    }
    change(&client, args.node.as_deref().unwrap_or_default(), action, args.wait, &args.query).await
}

/// Removes a node or all nodes of a region from the cluster, or cancels that.
///
/// # Errors
/// Fails if the node refuses the change or does not answer, or if the user does not confirm it.
pub async fn remove(args: &RemoveArgs) -> Result<(), CommandError> {
    let removal = IntentAction::Remove { lost: args.lost, compromised: args.compromised };
    let action = if args.cancel { IntentAction::Undrain } else { removal };
    let client = NodeClient::from_args(&args.query.server)?;
    let must_ask = !args.cancel && !args.yes;
    if let Some(region) = &args.region {
        let change = RegionChange::plan(&client, region, action, args.wait).await?;
        let previews = change.check().await?;
        if must_ask && !previews.is_empty() && io::stdin().is_terminal() {
            let effects: Vec<String> = previews.iter().map(effect).collect();
            let text = format!("{}{}", effects.join("\n"), warnings(&previews));
            ask_for_name(&text, "Type the name of the region to remove these nodes permanently", region)?;
        }
        return change.run(args.query.json).await;
    }
    let node = args.node.as_deref().unwrap_or_default();
    if must_ask {
        confirm_removal(&client, node, action).await?;
    }
    change(&client, node, action, args.wait, &args.query).await
}

/// Gives a node a vote, or cancels a promotion or demotion.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn promote(args: &VoteArgs) -> Result<(), CommandError> {
    change_vote(args, &PROMOTE_NODE).await
}

/// Takes the vote from a node, or cancels a promotion or demotion.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn demote(args: &VoteArgs) -> Result<(), CommandError> {
    change_vote(args, &DEMOTE_NODE).await
}

async fn change_vote(args: &VoteArgs, endpoint: &AdminEndpoint<MemberChange>) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let endpoint = if args.cancel { &RESET_VOTE } else { endpoint };
    print_result(&args.query, &client.call(endpoint, &[("name", &args.node)]).await?, render_vote)
}

/// Renders a change of the vote, with the voters that follow from it.
fn render_vote(change: &MemberChange) -> String {
    let name = paint(&change.node.name, Colour::Strong);
    let preference = if change.node.vote == VotePreference::Always {
        format!("{name} votes before other nodes")
    } else if change.node.vote == VotePreference::Never {
        format!("{name} votes only while no other node can")
    } else {
        format!("the cluster decides whether {name} votes")
    };
    format!("{preference}\n\n{}{}", voters::render(&change.voters), warnings(std::slice::from_ref(change)))
}

/// Changes the intent for a node, prints the response, and waits for the result if `wait` is set.
async fn change(
    client: &NodeClient,
    node: &str,
    action: IntentAction,
    wait: bool,
    args: &QueryArgs,
) -> Result<(), CommandError> {
    let asked = if wait { Some(client.cluster().await?.data.asked) } else { None };
    let change = action.send(client, node, &[]).await?;
    print_result(args, &change, |change| render(change, wait))?;
    match asked {
        Some(asked) => DepartureWatch::new(client, &change.data.node, asked, args.json).run().await,
        None => Ok(()),
    }
}

/// A change of all nodes of a region. The cluster checks each of them as if the others had changed already, and none
/// changes before all checks succeed. Otherwise copies would move to nodes that leave next, and the last node could be
/// refused.
struct RegionChange<'a> {
    client: &'a NodeClient,
    region: &'a str,
    action: IntentAction,
    /// Whether to wait for the result.
    wait: bool,
    /// Id of the node that `client` asks.
    asked: u64,
    /// Names of the nodes that are not as requested yet. The asked one comes last, because it may stop soon after its
    /// change.
    nodes: Vec<String>,
}

impl<'a> RegionChange<'a> {
    async fn plan(
        client: &'a NodeClient,
        region: &'a str,
        action: IntentAction,
        wait: bool,
    ) -> Result<RegionChange<'a>, CommandError> {
        let report = client.call(&READ_NODES, &[]).await?.data;
        let known: BTreeSet<String> = report.nodes.iter().map(|node| node.region.clone()).collect();
        if !known.contains(region) {
            let (region, known) = (region.to_owned(), known.into_iter().collect());
            return Err(CommandError::Usage(UsageError::UnknownRegion { region, known }));
        }
        let asked = client.cluster().await?.data.asked;
        let mut nodes: Vec<MemberReport> = report.nodes.into_iter().filter(|node| node.region == region).collect();
        nodes.sort_by_key(|node| node.id == asked);
        let is_removal = matches!(action, IntentAction::Remove { .. });
        if let Some(last) = nodes.last().filter(|last| wait && is_removal && last.id == asked) {
            return Err(CommandError::Usage(UsageError::AskedNodeLeaves { node: last.name.clone() }));
        }
        let nodes = nodes.into_iter().filter(|node| is_affected(node, action)).map(|node| node.name).collect();
        Ok(Self { client, region, action, wait, asked, nodes })
    }

    /// Checks the changes of all nodes. Returns their previews.
    async fn check(&self) -> Result<Vec<MemberChange>, CommandError> {
        let mut previews = Vec::new();
        for node in &self.nodes {
            previews.push(self.request(node, &self.nodes, true).await?);
        }
        Ok(previews)
    }

    /// Changes the nodes, prints the responses, and waits for the result.
    async fn run(self, json: bool) -> Result<(), CommandError> {
        let mut changes = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            // The state has the changes of the others. One without copies may have left already.
            let change = self.request(node, &self.nodes[at + 1..], false).await?;
            // If the next change fails, the user knows which nodes have changed.
            if !json {
                print_line(&headline(&change))?;
            }
            changes.push(change);
        }
        let summary = match &changes[..] {
            changes if json => serde_json::to_string(changes).map_err(io::Error::other)?,
            [] => format!("no node in {} has to change", self.region),
            changes => format!("{}{}", progress_hint(changes, self.wait), warnings(changes)).trim_start().to_owned(),
        };
        if !summary.is_empty() {
            print_line(&summary)?;
        }
        for change in changes.iter().filter(|_| self.wait) {
            DepartureWatch::new(self.client, &change.node, self.asked, json).run().await?;
        }
        Ok(())
    }

    /// Sends the change of a node, or only checks it. `next`: the nodes that change afterwards.
    async fn request(&self, node: &str, next: &[String], is_dry_run: bool) -> Result<MemberChange, CommandError> {
        let others: Vec<&str> = next.iter().map(String::as_str).filter(|other| *other != node).collect();
        let (others, dry_run) = (others.join(","), is_dry_run.to_string());
        // The check of a cancellation does not depend on other nodes.
        let mut options = Vec::from_iter((self.action != IntentAction::Undrain).then_some(("with", others.as_str())));
        options.push(("dry_run", &dry_run));
        Ok(self.action.send(self.client, node, &options).await?.data)
    }
}

/// Whether an action changes what an operator has requested for a node.
fn is_affected(node: &MemberReport, action: IntentAction) -> bool {
    let intents: &[MemberIntent] = match action {
        IntentAction::Drain => &[MemberIntent::Member],
        IntentAction::Remove { .. } => &[MemberIntent::Member, MemberIntent::Draining],
        IntentAction::Undrain => &[MemberIntent::Draining, MemberIntent::Removing],
    };
    intents.iter().any(|intent| node.intent == *intent)
}

/// Shows what a removal means, and asks for the name of the node. A script that removes a node without a loss needs no
/// confirmation, because it makes no typing errors.
async fn confirm_removal(client: &NodeClient, node: &str, action: IntentAction) -> Result<(), CommandError> {
    if !io::stdin().is_terminal() {
        let is_lost = matches!(action, IntentAction::Remove { lost: true, .. });
        return if is_lost { Err(CommandError::Usage(UsageError::YesMissing)) } else { Ok(()) };
    }
    let preview = action.send(client, node, &[("dry_run", "true")]).await?.data;
    ask_for_name(&consequences(&preview), "Type the name of the node to remove it permanently", node)
}

/// Shows a text, and asks for a name as the confirmation.
fn ask_for_name(text: &str, question: &str, name: &str) -> Result<(), CommandError> {
    if ask(&format!("{text}\n{question}:"))? == name { Ok(()) } else { Err(CommandError::NotApproved) }
}

/// What an operator has to know before a removal.
fn consequences(preview: &MemberChange) -> String {
    format!("{}{}", effect(preview), warnings(std::slice::from_ref(preview)))
}

/// The effect of a removal on the machine and its copies.
fn effect(preview: &MemberChange) -> String {
    let MemberReport { name, region, address, .. } = &preview.node;
    let effect = if preview.node.intent == MemberIntent::Lost {
        losses(preview)
    } else if preview.node.copies_left == Some(0) {
        "it has no copies".to_owned()
    } else {
        format!("other nodes take over its {}", copies(preview))
    };
    format!("{name} in {region} ({address}) cannot return after its removal: {effect}")
}

/// Renders the blobs that are lost with a node.
pub(super) fn losses(change: &MemberChange) -> String {
    let name = &change.node.name;
    if change.lost_blobs == 0 {
        return format!("no blob is lost with {name}");
    }
    let more = if change.all_lost_named { "" } else { "\n  and others" };
    let images: String = change.lost_images.iter().map(|image| format!("\n  {image}")).collect();
    let blobs =
        if change.lost_blobs == 1 { "1 blob is".to_owned() } else { format!("{} blobs are", change.lost_blobs) };
    format!("{blobs} lost with {name}; push these images again:{images}{more}")
}

/// The copies that a node still has.
fn copies(change: &MemberChange) -> String {
    match change.node.copies_left {
        Some(0) => "no copies".to_owned(),
        Some(1) => "1 copy".to_owned(),
        copies => format!("{} copies", copies.unwrap_or_default()),
    }
}

/// Renders a change of the intent. `is_waiting` is whether the progress follows.
fn render(change: &MemberChange, is_waiting: bool) -> String {
    let changes = std::slice::from_ref(change);
    format!("{}{}{}", headline(change), progress_hint(changes, is_waiting), warnings(changes))
}

/// What happens to the node now.
fn headline(change: &MemberChange) -> String {
    let (name, copies) = (paint(&change.node.name, Colour::Strong), copies(change));
    if change.node.intent == MemberIntent::Draining {
        format!("{name} is draining: {copies} to move. It continues to serve")
    } else if change.node.intent == MemberIntent::Removing && change.node.copies_left == Some(0) {
        format!("{name} leaves the cluster: it has {copies}")
    } else if change.node.intent == MemberIntent::Removing {
        format!("{name} leaves the cluster when other nodes have its {copies}")
    } else if change.node.intent == MemberIntent::Lost {
        format!("{name} is removed as lost: {}", losses(change))
    } else {
        format!("{name} is a full member")
    }
}

/// Where to see the progress, if there will be any.
fn progress_hint(changes: &[MemberChange], is_waiting: bool) -> &'static str {
    let is_leaving = changes.iter().any(|change| change.node.intent != MemberIntent::Member);
    if is_leaving && !is_waiting { "\n`portolan cluster status` shows the progress" } else { "" }
}

/// The warnings of changes, each of them once.
fn warnings(changes: &[MemberChange]) -> String {
    let label = paint("warning:", Colour::Bad);
    let mut texts: Vec<&String> = Vec::new();
    for warning in changes.iter().flat_map(|change| &change.warnings) {
        if !texts.contains(&warning) {
            texts.push(warning);
        }
    }
    texts.into_iter().map(|warning| format!("\n{label} {warning}")).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{IntentAction, NodeClient, RegionChange, consequences, render, render_vote};
    use crate::fake_node::{error_body, serve};
    use portolan_meta::row::{MemberIntent, NodeRole, NodeState, VotePreference};
    use portolan_registry::{MemberChange, MemberReport, MembersReport, VoterMode, VotersReport};
    use serde_json::json;
    use std::sync::{Arc, Mutex};

    fn change(intent: MemberIntent) -> MemberChange {
        let node = MemberReport {
            id: 2,
            name: "eu-2".to_owned(),
            region: "eu".to_owned(),
            zone: String::new(),
            role: NodeRole::Full.into(),
            address: "10.0.1.11:7000".to_owned(),
            state: NodeState::Up.into(),
            intent: intent.into(),
            voter: false,
            vote: VotePreference::Auto.into(),
            copies_left: Some(12),
            changed_by: None,
            changed_at: None,
        };
        let voters = VotersReport {
            mode: VoterMode::Auto.into(),
            count: None,
            preferred_regions: Vec::new(),
            promoted: Vec::new(),
            demoted: Vec::new(),
            voters: Vec::new(),
            next: None,
            plan: String::new(),
            failures_tolerated: 1,
            next_failures_tolerated: None,
            critical_regions: Vec::new(),
        };
        let (lost_images, warnings) = (vec!["team/app:v1".to_owned()], vec!["beware".to_owned()]);
        MemberChange { dry_run: false, node, voters, lost_blobs: 3, lost_images, all_lost_named: true, warnings }
    }

    #[test]
    fn the_output_names_the_copies_the_losses_and_the_warnings() {
        for (intent, words) in [
            (MemberIntent::Draining, "eu-2 is draining: 12 copies to move"),
            (MemberIntent::Removing, "eu-2 leaves the cluster when other nodes have its 12 copies"),
            (MemberIntent::Lost, "3 blobs are lost with eu-2; push these images again:\n  team/app:v1"),
            (MemberIntent::Member, "eu-2 is a full member"),
        ] {
            let text = render(&change(intent), false);
            assert!(text.contains(words) && text.ends_with("\nwarning: beware"), "{text}");
            assert_eq!(text.contains("portolan cluster status"), intent != MemberIntent::Member, "{text}");
        }
    }

    #[test]
    fn a_node_without_copies_is_removed_without_a_wait_for_them() {
        let mut change = change(MemberIntent::Removing);
        change.node.copies_left = Some(0);
        assert!(render(&change, true).starts_with("eu-2 leaves the cluster: it has no copies\n"));
        assert!(consequences(&change).contains("after its removal: it has no copies\n"));
    }

    #[test]
    fn the_question_before_a_removal_names_the_machine_and_the_consequences() {
        for (intent, effect) in [
            (MemberIntent::Removing, "other nodes take over its 12 copies"),
            (MemberIntent::Lost, "3 blobs are lost with eu-2; push these images again:\n  team/app:v1"),
        ] {
            let expected =
                format!("eu-2 in eu (10.0.1.11:7000) cannot return after its removal: {effect}\nwarning: beware");
            assert_eq!(consequences(&change(intent)), expected);
        }
    }

    #[test]
    fn a_change_of_the_vote_begins_with_the_preference() {
        for (vote, begin) in [
            (VotePreference::Always, "eu-2 votes before other nodes\n\nvoters:"),
            (VotePreference::Never, "eu-2 votes only while no other node can\n\nvoters:"),
            (VotePreference::Auto, "the cluster decides whether eu-2 votes\n\nvoters:"),
        ] {
            let mut change = change(MemberIntent::Member);
            change.node.vote = vote.into();
            let text = render_vote(&change);
            assert!(text.starts_with(begin) && text.ends_with("\nwarning: beware"), "{text}");
        }
    }

    /// The requested changes, without the beginning of their paths.
    type Requests = Arc<Mutex<Vec<String>>>;

    /// Serves as the node eu-2 of a cluster with three nodes in eu, of which eu-1 drains already. Refuses changes of
    /// the node `refused`.
    fn serve_region(refused: &'static str) -> (NodeClient, Requests) {
        let member = |id: u64, name: &str, region: &str, intent: MemberIntent| MemberReport {
            id,
            name: name.to_owned(),
            region: region.to_owned(),
            ..change(intent).node
        };
        let nodes = vec![
            member(1, "eu-1", "eu", MemberIntent::Draining),
            member(2, "eu-2", "eu", MemberIntent::Member),
            member(3, "eu-3", "eu", MemberIntent::Member),
            member(4, "us-1", "us", MemberIntent::Member),
        ];
        let report = MembersReport { nodes, voters: change(MemberIntent::Member).voters };
        let requests = Requests::default();
        let received = Arc::clone(&requests);
        let address = serve(move |request| {
            if request.line == "GET /api/v1/nodes" {
                return (200, json!(report).to_string());
            }
            let Some(requested) = request.line.strip_prefix("POST /api/v1/nodes/") else {
                let cluster = json!({"epoch": 0, "term": 1, "leader": 1, "asked": 2, "nodes": []});
                return (200, cluster.to_string());
            };
            received.lock().unwrap().push(requested.to_owned());
            if requested.split('/').next() == Some(refused) {
                return (409, error_body("NODE_UNFIT", "cannot drain it"));
            }
            (200, json!(change(MemberIntent::Draining)).to_string())
        });
        (NodeClient::new(&address).unwrap(), requests)
    }

    #[tokio::test]
    async fn no_node_of_a_region_changes_before_all_checks_succeed() {
        let checks = ["eu-3/drain?with=eu-2&dry_run=true", "eu-2/drain?with=eu-3&dry_run=true"];
        // The cluster would refuse the name of a node that has left meanwhile.
        let changes = ["eu-3/drain?with=eu-2&dry_run=false", "eu-2/drain?with=&dry_run=false"];
        for (refused, expected) in [("", [checks, changes].concat()), ("eu-2", checks.to_vec())] {
            let (client, requests) = serve_region(refused);
            let drain = RegionChange::plan(&client, "eu", IntentAction::Drain, false).await.unwrap();
            let checked = drain.check().await;
            assert_eq!(checked.is_ok(), refused.is_empty());
            if checked.is_ok() {
                drain.run(true).await.unwrap();
            }
            assert_eq!(*requests.lock().unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn a_cancellation_for_a_region_names_no_other_nodes() {
        let (client, requests) = serve_region("");
        RegionChange::plan(&client, "eu", IntentAction::Undrain, false).await.unwrap().check().await.unwrap();
        assert_eq!(*requests.lock().unwrap(), ["eu-1/undrain?dry_run=true"]);
    }

    #[tokio::test]
    async fn a_region_that_cannot_be_removed_as_requested_is_refused_with_the_remedy() {
        let (client, requests) = serve_region("");
        let removal = IntentAction::Remove { lost: false, compromised: false };
        for (region, wait, expected) in [
            ("mars", false, "unknown region \"mars\"; known regions: eu, us"),
            ("eu", true, "eu-2 leaves too, and then does not answer; to wait, give --server an address in another"),
        ] {
            let error = RegionChange::plan(&client, region, removal, wait).await.err().unwrap().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        assert!(requests.lock().unwrap().is_empty());
    }
}
