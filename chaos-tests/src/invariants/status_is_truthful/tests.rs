use super::super::evidence::{Event, Evidence, Invariant};
use super::super::fixtures::{Step, caught, event, evidence, get, passes, put};
use super::super::status_sample::StatusSample;
use super::StatusIsTruthful;
use crate::history::{Call, Micros};

const ALL_WORK: &str = "pushes and pulls work: 3 of 3 voters answer";
const OTHERS_WORK: &str = "pushes and pulls work at the other nodes: 2 of 3 voters answer";

/// The same call every five seconds, for 80 seconds.
fn repeated(step: &Step) -> Vec<Step> {
    (0..=16).map(|round| step.clone().at(round * 5_000, round * 5_000 + 100)).collect()
}

/// A push to the prefix `team`.
fn team_push() -> Step {
    let mut step = put("m");
    step.0.call = Call::PutManifest { repo: "team/app".to_owned(), digest: "m".to_owned() };
    step
}

/// `b-1` refuses pushes and serves pulls, and `a-1` accepts pushes.
fn sick_node() -> Vec<Step> {
    [put("m").on(1).status(507), get(Some("m")).on(1), put("m")].iter().flat_map(repeated).collect()
}

/// `a-1` refuses pushes to `team`, and accepts others.
fn blocked_prefix() -> Vec<Step> {
    [team_push().status(429), put("m")].iter().flat_map(repeated).collect()
}

/// The calls, and the status at `c-1` after 70 seconds.
fn with_status(steps: Vec<Step>, summary: &str, warnings: &[&str]) -> Evidence {
    let warnings = warnings.iter().map(ToString::to_string).collect();
    let status = StatusSample { at: Micros(70_000_000), node: 2, term: 1, summary: summary.to_owned(), warnings };
    Evidence { statuses: vec![status], ..evidence(steps) }
}

#[test]
fn a_status_that_names_the_failing_node_or_prefix_passes() {
    for evidence in [
        with_status(sick_node(), "pushes fail at b-1", &["b-1 cannot store"]),
        with_status(sick_node(), OTHERS_WORK, &["b-1 is down"]),
        with_status(blocked_prefix(), "pushes to team fail", &["team needs 2 regions"]),
    ] {
        passes(&StatusIsTruthful, &evidence);
        assert_eq!(StatusIsTruthful.checked_count(&evidence), 1);
    }
}

#[test]
fn silence_about_a_node_or_a_prefix_is_caught() {
    let node = with_status(sick_node(), OTHERS_WORK, &["a-1 lags"]);
    caught(&StatusIsTruthful, &node, "of b-1 have failed for a minute, but the status at c-1 does not name it", 2);
    let prefix = with_status(blocked_prefix(), OTHERS_WORK, &["b-1 is down"]);
    caught(&StatusIsTruthful, &prefix, "of team have failed for a minute, but the status at c-1 does not name it", 2);
}

#[test]
fn a_first_line_that_contradicts_the_clients_is_caught_despite_a_warning() {
    caught(&StatusIsTruthful, &with_status(sick_node(), ALL_WORK, &["b-1 cannot store"]), "begins with", 2);
    caught(&StatusIsTruthful, &with_status(blocked_prefix(), OTHERS_WORK, &["team is blocked"]), "begins with", 2);
}

#[test]
fn the_status_may_be_silent_in_the_first_minute_and_after_the_last_failure() {
    for seconds in [59, 81] {
        let mut evidence = with_status(sick_node(), ALL_WORK, &[]);
        evidence.statuses[0].at = Micros(seconds * 1_000_000);
        passes(&StatusIsTruthful, &evidence);
    }
}

#[test]
fn a_success_or_a_long_pause_begins_the_minute_again() {
    let mut interrupted = sick_node();
    interrupted.push(put("m").on(1).at(31_000, 31_100));
    passes(&StatusIsTruthful, &with_status(interrupted, ALL_WORK, &[]));
    let mut paused = sick_node();
    paused.retain(|step| !(20_000_000..50_000_000).contains(&step.0.start.0));
    passes(&StatusIsTruthful, &with_status(paused, ALL_WORK, &[]));
}

#[test]
fn only_the_status_of_a_healthy_node_is_judged() {
    let cut_off = Event { minority: vec![2], ..event("isolate c", 0, Some(65_000)) };
    for fault in [cut_off, event("full-disk c-1", 0, None)] {
        passes(&StatusIsTruthful, &Evidence { events: vec![fault], ..with_status(sick_node(), ALL_WORK, &[]) });
    }
}

#[test]
fn the_status_need_not_name_a_removed_node() {
    for (fault, violations) in [("remove b-1", 0), ("replace b-1", 0), ("kill b-1", 1)] {
        let evidence = Evidence { events: vec![event(fault, 0, None)], ..with_status(sick_node(), ALL_WORK, &[]) };
        assert_eq!(StatusIsTruthful.check(&evidence).len(), violations, "{fault}");
    }
}

#[test]
fn invalid_requests_and_lost_calls_from_other_regions_are_no_outage() {
    let mut remote = put("m").lost();
    remote.0.node = 1;
    for step in [remote, put("m").status(400), get(None)] {
        passes(&StatusIsTruthful, &with_status(repeated(&step), ALL_WORK, &[]));
    }
}

#[test]
fn a_prefix_that_was_only_tried_at_a_named_node_needs_no_warning() {
    let steps = repeated(&team_push().on(1).lost());
    passes(&StatusIsTruthful, &with_status(steps.clone(), OTHERS_WORK, &["b-1 is down"]));
    assert_eq!(StatusIsTruthful.check(&with_status(steps, OTHERS_WORK, &[])).len(), 2);
}
