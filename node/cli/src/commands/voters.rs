//! `portolan cluster voters`.

use super::admin_api::print_result;
use super::terminal::{Colour, paint};
use crate::cli::VotersArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::nodes::{READ_VOTERS, SET_VOTERS};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{VoterMode, VoterSettings, VotersReport};

/// Prints the voters, or changes how the cluster selects them.
///
/// # Errors
/// Fails if the node refuses the settings or does not answer.
pub async fn run(args: &VotersArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let before = client.call(&READ_VOTERS, &[]).strict().await?;
    if args.mode.is_none() && args.count.is_none() && args.preferred_regions.is_none() {
        return print_result(&args.query, &before, render);
    }
    let settings = apply_arguments(before.data, args)?;
    print_result(&args.query, &client.call(&SET_VOTERS, &[]).body(&settings).if_match(before.etag).await?, render)
}

/// The settings after a command. A new mode resets the number of voters; everything else that is not given stays. The
/// number and the regions have no meaning for voters that an operator selects.
fn apply_arguments(before: VotersReport, args: &VotersArgs) -> Result<VoterSettings, CommandError> {
    let is_manual = before.mode == VoterMode::Manual;
    let mode = args.mode.unwrap_or(if is_manual { VoterMode::Manual } else { VoterMode::Auto });
    if mode == VoterMode::Manual {
        let unused = [("--count", args.count.is_some()), ("--preferred-regions", args.preferred_regions.is_some())];
        if let Some((option, _)) = unused.into_iter().find(|(_, is_given)| *is_given) {
            return Err(CommandError::Usage(UsageError::ManualVoters { option }));
        }
    }
    let preferred_regions = match &args.preferred_regions {
        None => before.preferred_regions,
        Some(regions) if *regions == ["none"] => Vec::new(),
        Some(regions) => regions.clone(),
    };
    let count = args.count.or_else(|| before.count.filter(|_| args.mode.is_none()));
    Ok(VoterSettings { mode, count, preferred_regions })
}

/// Renders the voters, their next change, and the failures that they survive.
pub(super) fn render(report: &VotersReport) -> String {
    let mut text = format!("voters:   {}", paint(&report.voters.join(", "), Colour::Strong));
    if let Some(next) = &report.next {
        text.push_str(&format!("\nnext:     {}", paint(&next.join(", "), Colour::Strong)));
    }
    for (label, names) in [("promoted: ", &report.promoted), ("demoted:  ", &report.demoted)] {
        if !names.is_empty() {
            text.push_str(&format!("\n{label}{}", names.join(", ")));
        }
    }
    text.push_str(&format!("\nselected {}\n{}", selection(report), report.plan));
    text.push_str(&format!("\n\n{}", survives(report.failures_tolerated)));
    if let Some(next) = report.next_failures_tolerated.filter(|next| *next != report.failures_tolerated) {
        text.push_str(&format!("\nafter the next change, {}", survives(next)));
    }
    if !report.critical_regions.is_empty() {
        text.push_str(&format!(
            "\npushes stop when one of these regions fails: {}",
            report.critical_regions.join(", ")
        ));
    }
    text
}

/// Who selects the voters, and with which settings.
fn selection(report: &VotersReport) -> String {
    if report.mode == VoterMode::Manual {
        return "by hand; `portolan cluster promote` and `demote` move votes".to_owned();
    }
    let count = report.count.map(|count| format!(", {count} voters")).unwrap_or_default();
    let regions = report.preferred_regions.join(", ");
    let preference = if regions.is_empty() { regions } else { format!("; preferred regions: {regions}") };
    format!("automatically{count}{preference}")
}

fn survives(failures_tolerated: usize) -> String {
    match failures_tolerated {
        0 => "pushes stop when one more voter fails".to_owned(),
        1 => "pushes continue when one more voter fails".to_owned(),
        more => format!("pushes continue when {more} more voters fail"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::{VotersReport, apply_arguments, render};
    use crate::cli::{Cli, CliCommand, ClusterCommand, VotersArgs};
    use clap::Parser;
    use portolan_registry::{VoterMode, VoterSettings};

    fn report(mode: VoterMode) -> VotersReport {
        VotersReport {
            mode: mode.into(),
            count: Some(5),
            preferred_regions: vec!["eu".to_owned()],
            promoted: vec!["ap-1".to_owned()],
            demoted: Vec::new(),
            voters: vec!["eu-1".to_owned()],
            next: Some(vec!["eu-1".to_owned(), "us-1".to_owned(), "ap-1".to_owned()]),
            plan: "more members get a vote".to_owned(),
            failures_tolerated: 0,
            next_failures_tolerated: Some(1),
            critical_regions: vec!["eu".to_owned()],
        }
    }

    fn args(arguments: &[&str]) -> VotersArgs {
        let arguments = ["portolan", "cluster", "voters"].iter().chain(arguments);
        match Cli::try_parse_from(arguments).unwrap().command {
            CliCommand::Cluster(ClusterCommand::Voters(args)) => args,
            other => panic!("not cluster voters: {other:?}"),
        }
    }

    #[test]
    fn a_new_mode_resets_the_count_and_other_settings_stay() {
        for (arguments, before, mode, count, regions) in [
            (&["manual"][..], VoterMode::Auto, VoterMode::Manual, None, &["eu"][..]),
            (&["auto"], VoterMode::Auto, VoterMode::Auto, None, &["eu"]),
            (&["auto", "--count", "3"], VoterMode::Manual, VoterMode::Auto, Some(3), &["eu"]),
            (&["--count", "3"], VoterMode::Auto, VoterMode::Auto, Some(3), &["eu"]),
            (&["--preferred-regions", "us,eu"], VoterMode::Auto, VoterMode::Auto, Some(5), &["us", "eu"]),
            (&["--preferred-regions", "none"], VoterMode::Auto, VoterMode::Auto, Some(5), &[]),
        ] {
            let preferred_regions = regions.iter().map(|region| (*region).to_owned()).collect();
            let expected = VoterSettings { mode, count, preferred_regions };
            assert_eq!(apply_arguments(report(before), &args(arguments)).unwrap(), expected, "{arguments:?}");
        }
        for (arguments, before, option) in [
            (&["--count", "3"][..], VoterMode::Manual, "--count"),
            (&["manual", "--count", "3"], VoterMode::Auto, "--count"),
            (&["--preferred-regions", "us"], VoterMode::Manual, "--preferred-regions"),
        ] {
            let error = apply_arguments(report(before), &args(arguments)).unwrap_err().to_string();
            assert!(error.starts_with(option) && error.ends_with("`portolan cluster voters auto`"), "{error}");
        }
    }

    #[test]
    fn the_output_has_the_current_and_the_next_voters_and_the_critical_regions() {
        let text = render(&report(VoterMode::Auto));
        for words in [
            "voters:   eu-1\n",
            "next:     eu-1, us-1, ap-1\n",
            "promoted: ap-1\n",
            "automatically, 5 voters; preferred regions: eu\n",
            "pushes stop when one more voter fails\nafter the next change, pushes continue when one more voter fails\n",
            "one of these regions fails: eu",
        ] {
            assert!(text.contains(words), "{text}");
        }
        assert!(!text.contains("demoted"), "{text}");
    }
}
