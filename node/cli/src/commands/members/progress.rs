//! `--wait`: shows the progress of a drain or a removal. The cluster continues without this command.

use crate::client::{ClientError, NodeClient};
use crate::commands::formatting;
use crate::commands::terminal::print_line;
use indicatif::{ProgressBar, ProgressStyle};
use portolan_api::endpoints::nodes::READ_NODE;
use portolan_meta::row::MemberIntent;
use portolan_process::error::CommandError;
use portolan_registry::{MemberReport, OpenEnum};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

/// Interval between two requests.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The same for a node that stops once it is removed: its last answer shows whether the removal was due.
const OWN_UPDATE_INTERVAL: Duration = Duration::from_millis(200);
/// Silence after which such a node is not expected to answer again.
const STOPPED_AFTER: Duration = Duration::from_secs(30);
/// Time without a moved copy after which the output says how to find the reason. Nodes count many copies only every few
/// minutes.
const STUCK_AFTER: Duration = Duration::from_secs(10 * 60);
/// Shortest interval between two lines of output without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until a node is drained or removed.
pub(super) struct DepartureWatch<'a> {
    client: &'a NodeClient,
    id: u64,
    name: String,
    intent: OpenEnum<MemberIntent>,
    /// Whether the client asks the node that leaves, which stops once it is removed.
    asks_itself: bool,
    answered_at: Instant,
    /// Whether the node had neither copies nor a vote at its last answer.
    is_drained: bool,
    display: ProgressDisplay,
}

impl<'a> DepartureWatch<'a> {
    /// Prepares a wait for the result of a change. `node` is the member after the change, and `asked` is the id of the
    /// node that `client` asks.
    pub(super) fn new(client: &'a NodeClient, node: &MemberReport, asked: u64, json: bool) -> Self {
        Self {
            client,
            id: node.id,
            name: node.name.clone(),
            intent: node.intent.clone(),
            asks_itself: asked == node.id,
            answered_at: Instant::now(),
            is_drained: is_drained(node),
            display: ProgressDisplay::new(node.copies_left, json),
        }
    }

    /// Shows the progress until the node is drained or removed, or until Ctrl-C.
    ///
    /// # Errors
    /// Fails if another client cancels the change, if the node returns an error, or after Ctrl-C.
    pub(super) async fn run(mut self) -> Result<(), CommandError> {
        let done = tokio::select! {
            done = self.wait() => done?,
            signal = tokio::signal::ctrl_c() => {
                signal?;
                let (action, command) = (self.action(), if self.is_removal() { "remove" } else { "drain" });
                return Err(CommandError::StoppedWaiting { node: self.name, action, command });
            }
        };
        Ok(self.display.finish(&done)?)
    }

    /// Returns the result for the user.
    async fn wait(&mut self) -> Result<String, CommandError> {
        loop {
            let stops_at_the_end = self.asks_itself && self.is_removal();
            match self.client.call(&READ_NODE, &[("name", &self.name)]).await {
                // The name may belong to a new node already.
                Ok(node) if node.data.id == self.id => {
                    if let Some(done) = self.evaluate(&node.data)? {
                        return Ok(done);
                    }
                }
                Ok(_) => return Ok(self.removed()),
                Err(error) if error.is_not_found() => return Ok(self.removed()),
                Err(error) if error.is_silence() && stops_at_the_end && self.is_drained => return Ok(self.removed()),
                Err(error) if error.is_silence() && stops_at_the_end && self.answered_at.elapsed() >= STOPPED_AFTER => {
                    return Err(CommandError::LeavingNodeSilent { node: self.name.clone() });
                }
                Err(error) if error.is_temporary() => self.display.show_error(&error)?,
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(if stops_at_the_end { OWN_UPDATE_INTERVAL } else { UPDATE_INTERVAL }).await;
        }
    }

    /// Shows a report of the node, or returns the result for the user.
    fn evaluate(&mut self, node: &MemberReport) -> Result<Option<String>, CommandError> {
        if node.intent == MemberIntent::Member || self.is_removal() && node.intent == MemberIntent::Draining {
            return Err(CommandError::ActionChanged { node: self.name.clone(), action: self.action() });
        }
        // An operator may decide that a node that drains leaves, or that one that leaves is lost.
        self.intent = node.intent.clone();
        (self.answered_at, self.is_drained) = (Instant::now(), is_drained(node));
        if self.is_drained && !self.is_removal() {
            return Ok(Some(format!("{} is drained: it has no copies and no vote", self.name)));
        }
        self.display.show(node)?;
        Ok(None)
    }

    fn removed(&self) -> String {
        format!(
            "{} is removed. Its data folder has its audit log; before you delete it, check it with `portolan cluster \
             recover --compare FOLDER`",
            self.name
        )
    }

    fn is_removal(&self) -> bool {
        self.intent == MemberIntent::Removing || self.intent == MemberIntent::Lost
    }

    fn action(&self) -> &'static str {
        if self.is_removal() { "leave the cluster" } else { "drain" }
    }
}

fn is_drained(node: &MemberReport) -> bool {
    node.copies_left == Some(0) && !node.voter
}

/// The output of a wait.
struct ProgressDisplay {
    began: Instant,
    /// Number of copies at the beginning.
    copies: u64,
    /// Lowest number of copies so far, and the time since when it is known.
    lowest: (u64, Instant),
    format: DisplayFormat,
}

enum DisplayFormat {
    /// Standard output has the response as JSON, and nothing else.
    Silent,
    Lines {
        last: Option<Instant>,
    },
    Bar(ProgressBar),
}

impl ProgressDisplay {
    fn new(copies: Option<u64>, json: bool) -> Self {
        let copies = copies.unwrap_or_default();
        let format = match (json, io::stderr().is_terminal() && io::stdout().is_terminal()) {
            (true, _) => DisplayFormat::Silent,
            (false, false) => DisplayFormat::Lines { last: None },
            (false, true) => {
                // The template is valid by construction, and the default style would be good enough.
                let style = ProgressStyle::with_template("[{bar:30}] {percent:>3} %  {msg}");
                let style = style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ");
                DisplayFormat::Bar(ProgressBar::new(copies.max(1)).with_style(style))
            }
        };
        let began = Instant::now();
        Self { began, copies, lowest: (u64::MAX, began), format }
    }

    fn show(&mut self, node: &MemberReport) -> io::Result<()> {
        let Some(left) = node.copies_left else { return Ok(()) };
        self.copies = self.copies.max(left);
        if left < self.lowest.0 {
            self.lowest = (left, Instant::now());
        }
        let is_stuck = self.lowest.1.elapsed() >= STUCK_AFTER;
        let text = progress_text(self.copies, left, node.voter, self.began.elapsed(), is_stuck);
        match &mut self.format {
            DisplayFormat::Silent => Ok(()),
            DisplayFormat::Bar(bar) => {
                bar.set_length(self.copies.max(1));
                bar.set_position(self.copies - left);
                bar.set_message(text);
                Ok(())
            }
            DisplayFormat::Lines { last } => print_seldom(last, &text),
        }
    }

    /// Shows the error of a request, which is repeated.
    fn show_error(&mut self, error: &ClientError) -> io::Result<()> {
        match &mut self.format {
            DisplayFormat::Silent => Ok(()),
            DisplayFormat::Bar(bar) => {
                bar.set_message(error.to_string());
                Ok(())
            }
            DisplayFormat::Lines { last } => print_seldom(last, &error.to_string()),
        }
    }

    fn finish(self, text: &str) -> io::Result<()> {
        match self.format {
            DisplayFormat::Silent => Ok(()),
            DisplayFormat::Bar(bar) => {
                bar.finish_and_clear();
                print_line(text)
            }
            DisplayFormat::Lines { .. } => print_line(text),
        }
    }
}

/// Prints a line, unless the previous one is recent.
fn print_seldom(last: &mut Option<Instant>, line: &str) -> io::Result<()> {
    if last.is_some_and(|last| last.elapsed() < LINE_INTERVAL) {
        return Ok(());
    }
    *last = Some(Instant::now());
    print_line(line)
}

/// The remaining copies, and the time that they need at the speed so far.
fn progress_text(all: u64, left: u64, is_voter: bool, elapsed: Duration, is_stuck: bool) -> String {
    if left == 0 {
        let vote = if is_voter { "; its vote has not moved yet: see `portolan cluster voters`" } else { "" };
        return format!("no copies left{vote}");
    }
    let vote = if is_voter { ", and its vote" } else { "" };
    let moved = all.saturating_sub(left);
    let time = if is_stuck {
        "; none has moved for a while: `portolan cluster status` shows the reason".to_owned()
    } else if moved == 0 {
        String::new()
    } else {
        let milliseconds = elapsed.as_millis() * u128::from(left) / u128::from(moved);
        format!(", about {} left", formatting::age(u64::try_from(milliseconds).unwrap_or(u64::MAX)))
    };
    match left {
        1 => format!("1 copy to move{vote}{time}"),
        left => format!("{left} copies to move{vote}{time}"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{DepartureWatch, Duration, MemberReport, NodeClient, progress_text};
    use serde_json::json;
    use std::net::TcpListener;

    fn node(intent: &str, copies_left: u64, voter: bool) -> MemberReport {
        let node = json!({
            "id": 2, "name": "eu-2", "region": "eu", "zone": "", "role": "full", "address": "10.0.1.11:7000", "state": "up",
            "intent": intent, "voter": voter, "vote": "auto", "copies_left": copies_left, "changed_by": "admin",
            "changed_at": "2025-11-21T11:20:31.999Z",
        });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn a_drain_ends_without_copies_and_vote_and_a_removal_only_with_the_member() {
        let client = NodeClient::new("127.0.0.1:5000").unwrap();
        for (intent, copies_left, voter, expected) in [
            ("draining", 1, false, None),
            ("draining", 0, true, None),
            ("draining", 0, false, Some("eu-2 is drained: it has no copies and no vote")),
            ("removing", 0, false, None),
        ] {
            let mut watch = DepartureWatch::new(&client, &node(intent, 7, true), 1, true);
            let done = watch.evaluate(&node(intent, copies_left, voter)).unwrap();
            assert_eq!(done.as_deref(), expected, "{intent} {copies_left} {voter}");
            let error = watch.evaluate(&node("member", copies_left, voter)).unwrap_err();
            assert!(error.to_string().contains("another client has changed that"), "{error}");
        }
    }

    #[test]
    fn a_drain_that_becomes_a_removal_ends_with_the_member() {
        let client = NodeClient::new("127.0.0.1:5000").unwrap();
        let mut watch = DepartureWatch::new(&client, &node("draining", 7, true), 1, true);
        for intent in ["removing", "lost"] {
            assert_eq!(watch.evaluate(&node(intent, 0, false)).unwrap(), None, "{intent}");
        }
        assert!(watch.evaluate(&node("draining", 0, false)).is_err(), "the removal was cancelled");
    }

    #[tokio::test]
    async fn a_node_that_stops_after_its_drain_is_removed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = NodeClient::new(&listener.local_addr().unwrap().to_string()).unwrap();
        // Closes each connection, as a node does that stops.
        std::thread::spawn(move || listener.incoming().for_each(drop));
        let mut watch = DepartureWatch::new(&client, &node("removing", 0, false), 2, true);
        let text = watch.wait().await.unwrap();
        assert!(
            text.starts_with("eu-2 is removed") && text.contains("audit log") && text.contains("recover --compare")
        );
    }

    #[test]
    fn the_progress_has_an_estimate_once_copies_have_moved() {
        for (all, left, is_voter, expected) in [
            (100, 100, false, "100 copies to move"),
            (100, 100, true, "100 copies to move, and its vote"),
            (100, 50, false, "50 copies to move, about 10s left"),
            (100, 1, false, "1 copy to move, about 0s left"),
            (100, 0, true, "no copies left; its vote has not moved yet: see `portolan cluster voters`"),
            (100, 0, false, "no copies left"),
        ] {
            assert_eq!(progress_text(all, left, is_voter, Duration::from_secs(10), false), expected);
        }
        let stuck = progress_text(100, 50, false, Duration::from_secs(10), true);
        assert_eq!(stuck, "50 copies to move; none has moved for a while: `portolan cluster status` shows the reason");
    }
}
