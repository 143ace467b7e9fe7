//! `portolan cluster routing`.

use super::admin_api::print_result;
use super::terminal::print_warnings;
use crate::cli::RoutingArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::cluster::{READ_ROUTING, SET_ROUTING};
use portolan_process::error::CommandError;
use portolan_registry::{RoutingChange, RoutingReport, RoutingRequest};

/// Prints the routing of all regions, or changes that of one.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn run(args: &RoutingArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let Some((region, on)) = args.region.clone().zip(args.is_on) else {
        return print_result(&args.query, &client.call(&READ_ROUTING, &[]).await?, render_report);
    };

    let change = client.call(&SET_ROUTING, &[]).body(&RoutingRequest { region, on }).await?;
    print_warnings(unconfirmed_warning(&change.data).as_slice());
    print_result(&args.query, &change, render_change)
}

const fn switch(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

fn render_report(report: &RoutingReport) -> String {
    let lines: Vec<String> = report.regions.iter().map(|one| format!("{}: {}", one.region, switch(one.on))).collect();
    lines.join("\n")
}

fn render_change(change: &RoutingChange) -> String {
    let RoutingChange { region, before, on, .. } = change;
    if before == on {
        return format!("{region}: {} already", switch(*on));
    }
    format!(
        "{region}: {} -> {}\nClients move when their load balancer or DNS has checked /readyz/fresh again.",
        switch(*before),
        switch(*on)
    )
}

fn unconfirmed_warning(change: &RoutingChange) -> Option<String> {
    let nodes = change.unconfirmed.join(", ");
    (!nodes.is_empty())
        .then(|| format!("{nodes} did not confirm the change; it takes effect there once the leader reaches them"))
}

#[cfg(test)]
mod tests {
    use super::{RoutingChange, render_change, unconfirmed_warning};

    #[test]
    fn a_change_shows_the_old_and_the_new_routing_and_names_silent_nodes() {
        let change = RoutingChange { region: "eu".to_owned(), before: true, on: false, unconfirmed: Vec::new() };
        assert!(render_change(&change).starts_with("eu: on -> off\n"));
        assert_eq!(unconfirmed_warning(&change), None);

        let repeated = RoutingChange { before: false, unconfirmed: vec!["eu-2".to_owned()], ..change };
        assert_eq!(render_change(&repeated), "eu: off already");
        assert!(unconfirmed_warning(&repeated).is_some_and(|text| text.starts_with("eu-2 did not confirm")));
    }
}
