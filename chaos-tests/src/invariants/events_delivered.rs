//! All nodes have one feed with each acknowledged move, and a webhook delivers it completely and in order (P12). An
//! image is announced as replicated only while its tag names it, and only when all regions have its blobs.

use super::evidence::{Deliveries, Evidence, Invariant, Violation};
use crate::history::Call;
use std::collections::{BTreeMap, BTreeSet};

/// See the module.
pub struct EventsDelivered;

impl Invariant for EventsDelivered {
    fn name(&self) -> &'static str {
        "events_delivered"
    }

    fn promise(&self) -> &'static str {
        "P12"
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let Deliveries { feeds, arrivals, premature } = &evidence.final_state.deliveries;
        let Some(feed) = feeds.values().max_by_key(|feed| feed.len()) else { return Vec::new() };
        let (mut seen, mut current, mut moves) = (BTreeSet::new(), BTreeMap::new(), BTreeSet::new());
        let mut first_arrivals = arrivals.iter().filter(|id| seen.insert(*id));
        let mut messages = vec![
            premature.first().map(|blob| format!("{blob}, which was announced as replicated")),
            feeds
                .iter()
                .find(|(_, own)| !feed.starts_with(own))
                .map(|(node, _)| format!("{} has another feed", evidence.name(*node))),
            feed.iter()
                .find(|entry| first_arrivals.next() != Some(&entry.id))
                .map(|entry| format!("event {} did not arrive in its turn", entry.id)),
        ];
        for entry in feed {
            let before = current.insert(entry.image.split('@').next(), &entry.image);
            if entry.is_move {
                moves.insert(&entry.image);
            } else if before != Some(&entry.image) {
                messages.push(Some(format!("{} was announced after its successor", entry.image)));
            }
        }
        let unannounced = evidence.history.0.iter().find(|record| {
            let Call::PutTag { repo, tag, digest } = &record.call else { return false };
            record.is_ok() && !moves.contains(&format!("{repo}:{tag}@{digest}"))
        });
        let unannounced = unannounced.map(|push| Violation::new(self.name(), "a push has no event".to_owned(), [push]));
        messages
            .into_iter()
            .flatten()
            .map(|message| Violation::new(self.name(), message, []))
            .chain(unannounced)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::EventsDelivered;
    use crate::invariants::FeedEntry;
    use crate::invariants::fixtures::{caught, evidence, passes, put};

    #[test]
    fn only_repeats_are_tolerated() {
        let entry = |(id, is_move, digest): (&str, _, _)| FeedEntry {
            id: id.to_owned(),
            is_move,
            image: format!("a:b@{digest}"),
        };
        let feed = |last| [("1", true, "old"), ("2", true, "new"), ("3", false, last)].map(entry).to_vec();
        let run = |pushed: Option<&str>, announced: [&'static str; 2], arrivals: &str| {
            let mut run = evidence(pushed.map(put));
            run.final_state.deliveries.feeds = announced.map(feed).into_iter().enumerate().collect();
            run.final_state.deliveries.arrivals = arrivals.chars().map(String::from).collect();
            run
        };
        passes(&EventsDelivered, &run(None, ["new"; 2], "12123"));
        caught(&EventsDelivered, &run(None, ["new"; 2], "132"), "event 2 did not", 0);
        caught(&EventsDelivered, &run(None, ["new"; 2], "12"), "event 3 did not", 0);
        caught(&EventsDelivered, &run(None, ["old"; 2], "123"), "successor", 0);
        caught(&EventsDelivered, &run(None, ["old", "new"], "123"), "another feed", 0);
        caught(&EventsDelivered, &run(Some("other"), ["new"; 2], "123"), "no event", 1);
    }
}
