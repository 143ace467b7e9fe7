//! The text of `portolan cluster recover`.

use portolan_cli::commands::decisions::describe_loss;
use portolan_cli::commands::formatting::{clock, counted, grouped, minute, now_ms};
use portolan_cli::commands::terminal::{render_table, table};
use portolan_registry::{RecoveryReport, SilentVoterReport};
use portolan_units::rounded;
use portolan_units::time::{DAY_MS, parse_moment};
use std::time::Duration;

/// The survivors, what a recovery would keep, and how to begin it. `all_images`: whether to list all images that cannot
/// be pulled.
pub(super) fn render(report: &RecoveryReport, all_images: bool) -> String {
    let mut parts = facts(report, all_images);
    parts.push(match &report.refusal {
        Some(reason) => format!("{} does not recover the cluster: {reason}.", report.node),
        None => "To continue without the silent nodes, run `portolan cluster recover --force-new-cluster`.".to_owned(),
    });
    parts.join("\n\n")
}

/// The same with the question before a recovery.
pub(super) fn recovery_question(report: &RecoveryReport, all_images: bool) -> String {
    let question =
        "Continue without the silent nodes? What only they have acknowledged is lost, unless their disks are found.";
    let mut parts = facts(report, all_images);
    parts.push(question.to_owned());
    parts.join("\n\n")
}

fn facts(report: &RecoveryReport, all_images: bool) -> Vec<String> {
    let mut parts = Vec::new();
    if !report.silent.is_empty() {
        parts.push(losses(report));
        parts.push(survivors(report));
        parts.push(kept(report));
    }
    if !report.awaited.is_empty() {
        parts.push(awaited(report));
    }
    if all_images && !report.unreadable_images.is_empty() {
        let more = if report.more_unreadable_images { "\nand perhaps others" } else { "" };
        parts.push(format!("Images that cannot be pulled now:\n{}{more}", report.unreadable_images.join("\n")));
    }
    parts
}

fn losses(report: &RecoveryReport) -> String {
    let voters = report.survivors.iter().filter(|node| node.voter).count() + report.silent.len();
    let silent = |voter: &SilentVoterReport| match &voter.since {
        Some(since) => format!("{} (last heard at {})", voter.node, moment(since)),
        None => voter.node.clone(),
    };
    let silent: Vec<String> = report.silent.iter().map(silent).collect();
    format!(
        "{} of {} do not answer: {}. A majority of {} is needed.\nIf one of these machines or its disk can be used \
         again, start it first: nothing is lost then.",
        silent.len(),
        counted(voters as u64, "voter"),
        silent.join(", "),
        voters / 2 + 1
    )
}

fn survivors(report: &RecoveryReport) -> String {
    let mut rows = table(&["SURVIVOR", "REGION", "VOTE", "LAST ENTRY"]);
    for node in &report.survivors {
        let (vote, last) = (if node.voter { "yes" } else { "no" }, grouped(node.last_index));
        let last = format!("{last} of term {}", node.last_term);
        rows.add_row([node.node.as_str(), &node.region, vote, &last]);
    }
    render_table(&rows)
}

fn kept(report: &RecoveryReport) -> String {
    let mut lines = Vec::new();
    if let Some(until) = &report.complete_until {
        let until = moment(until);
        lines.push(format!("Kept: every change that was acknowledged before {until}."));
        lines.push(format!("May be lost: what the silent voters have acknowledged after {until}."));
    }
    if report.unconfirmed_entries > 0 {
        let tags = &report.unconfirmed_tags;
        let tags = if tags.is_empty() { String::new() } else { format!(", also of {}", tags.join(", ")) };
        let changes = counted(report.unconfirmed_entries, "change");
        lines.push(format!("Kept, but perhaps never acknowledged: {changes}{tags}."));
    }
    if report.unreadable_blobs > 0 {
        let images = counted(report.unreadable_images.len() as u64, "image");
        let images = if report.more_unreadable_images { format!("at least {images}") } else { images };
        lines.push(format!(
            "Cannot be pulled until a silent node or its disk is back: {images} (--images lists them), {}.",
            counted(report.unreadable_blobs, "blob")
        ));
    } else if report.more_unreadable_images {
        let unknown = "Not known yet: the images that cannot be pulled until a silent node or its disk is back.";
        lines.push(format!("{unknown} Repeat the command in a minute."));
    }
    lines.join("\n")
}

fn awaited(report: &RecoveryReport) -> String {
    let since = report.recovered_at.as_deref().map_or_else(String::new, |at| format!(" at {}", moment(at)));
    format!(
        "Missing since the recovery{since}: {}. Nothing is collected until they have returned or left.",
        report.awaited.join(", ")
    )
}

/// The question before a node gives up its part of the cluster.
pub(super) fn rejoin_question(report: &RecoveryReport) -> String {
    format!(
        "Let {} follow the members that have recovered the cluster? They lack what only its own part has acknowledged \
         since then. That stays in its data folder, and `portolan cluster recover --compare` can push it again.",
        report.node
    )
}

/// What an operator does after a recovery.
pub(super) fn next_steps(before: &RecoveryReport, after: &RecoveryReport, took: Duration) -> String {
    let mut lines = vec![format!("{} accepts writes again, after {}.", after.node, rounded::duration(took))];
    if after.epoch == before.epoch {
        lines.push("A majority of the voters has returned, so nothing is lost, and nothing was recovered.".to_owned());
        return lines.join("\n");
    }
    let since = after.recovered_at.as_deref().map_or_else(|| "the failure".to_owned(), moment);
    lines.extend(after.access_mode.as_ref().map(|mode| format!("\n{}", describe_loss(mode, &since))));
    if !after.awaited.is_empty() {
        lines.push(format!("\nNext steps for {}:", after.awaited.join(", ")));
        lines.push("  start each one that can still start; it follows automatically".to_owned());
        lines.push("  portolan cluster remove NODE --lost        gives up a lost one".to_owned());
        lines.push(
            "  portolan cluster recover --compare FOLDER  brings back the images and decisions of a returned disk"
                .to_owned(),
        );
    }
    let had_vote = before.survivors.iter().any(|node| node.node == before.node && node.voter);
    if !had_vote {
        lines.push(
            "  portolan cluster trust rotate              if no voter has the key of the cluster's CA".to_owned(),
        );
    }
    lines.push("\nNew voters are chosen as soon as members have caught up: `portolan cluster voters`.".to_owned());
    lines.join("\n")
}

/// A time of the last day as a time of day, another one with its date.
fn moment(time: &str) -> String {
    match parse_moment(time) {
        Some(at_ms) if at_ms.abs_diff(now_ms()) < DAY_MS => clock(at_ms),
        _ => minute(time),
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, RecoveryReport, SilentVoterReport, next_steps, render};
    use portolan_registry::SurvivorReport;

    fn survivor(node: &str, voter: bool) -> SurvivorReport {
        let (node, region) = (node.to_owned(), "us".to_owned());
        SurvivorReport { node, region, voter, last_term: 7, last_index: 8_123_460 }
    }

    fn report() -> RecoveryReport {
        let silent = |(node, since): (&str, Option<&str>)| SilentVoterReport {
            node: node.to_owned(),
            since: since.map(str::to_owned),
        };
        RecoveryReport {
            access_mode: Some("open".to_owned()),
            node: "us1".to_owned(),
            survivors: vec![survivor("us1", true), survivor("us2", false)],
            silent: [("eu1", Some("2026-01-02T14:03:07.000Z")), ("ap1", None)].map(silent).into(),
            complete_until: Some("2026-01-02T14:03:07.000Z".to_owned()),
            unconfirmed_entries: 5,
            unconfirmed_tags: vec!["team/app:v8".to_owned()],
            unreadable_blobs: 30,
            unreadable_images: vec!["team/app:v1".to_owned()],
            ..RecoveryReport::default()
        }
    }

    #[test]
    fn a_survey_says_what_is_kept_and_what_may_be_lost() {
        let text = render(&report(), false);
        for expected in [
            "2 of 3 voters do not answer: eu1 (last heard at 2026-01-02 14:03 UTC), ap1. A majority of 2 is needed.",
            "8,123,460 of term 7",
            "Kept: every change that was acknowledged before 2026-01-02 14:03 UTC.",
            "perhaps never acknowledged: 5 changes, also of team/app:v8.",
            "is back: 1 image (--images lists them), 30 blobs.",
            "run `portolan cluster recover --force-new-cluster`",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
        assert!(!text.contains("team/app:v1") && render(&report(), true).contains("\nteam/app:v1"));
        let many = render(&RecoveryReport { more_unreadable_images: true, ..report() }, true);
        assert!(
            many.contains("is back: at least 1 image") && many.contains("team/app:v1\nand perhaps others"),
            "{many}"
        );
        let early = RecoveryReport { unreadable_blobs: 0, unreadable_images: Vec::new(), ..report() };
        assert!(!render(&early, true).contains("cannot be pulled"));
        let early = RecoveryReport { more_unreadable_images: true, ..early };
        assert!(render(&early, true).contains("Not known yet: the images that cannot be pulled"));
        let healthy = RecoveryReport {
            node: "us1".to_owned(),
            refusal: Some("the cluster has a leader, eu1".to_owned()),
            ..RecoveryReport::default()
        };
        assert_eq!(render(&healthy, false), "us1 does not recover the cluster: the cluster has a leader, eu1.");
    }

    #[test]
    fn the_next_steps_depend_on_what_is_missing() {
        let after = RecoveryReport { epoch: 8, awaited: vec!["eu1".to_owned()], ..report() };
        let text = next_steps(&report(), &after, Duration::from_secs(9));
        assert!(text.contains("eu1") && text.contains("--lost") && !text.contains("trust rotate"), "{text}");
        let learner = RecoveryReport { node: "us2".to_owned(), ..report() };
        let text = next_steps(&learner, &RecoveryReport { epoch: 8, ..report() }, Duration::from_secs(9));
        assert!(text.contains("trust rotate") && !text.contains("--lost"), "{text}");
        let text = next_steps(&report(), &report(), Duration::from_secs(9));
        assert!(text.ends_with("nothing was recovered."), "{text}");
    }
}
