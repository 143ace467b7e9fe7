//! `portolan whoami`: the account with which commands sign in, and its roles.

use super::paged_report::read_all;
use super::roles::render_list;
use super::secrets::find;
use super::terminal::{Colour, paint, print_line};
use crate::cli::QueryArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_meta::row::BUILT_IN;
use portolan_process::error::CommandError;
use portolan_registry::GrantsReport;
use serde_json::json;

/// Prints the account, where its credentials come from, and the roles that it has itself or through a group.
///
/// # Errors
/// Fails if the node accepts none of the credentials, or does not answer.
pub async fn run(args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    // This needs credentials in each mode of access, but no role.
    client.call(&LIST_ROLES, &[("n", "1")]).await?;
    let server = client.route().origin();
    let credential = client.accepted_credential();
    let origin = credential.map_or("no credentials", |credential| credential.origin());

    let Some(name) = credential.and_then(|credential| credential.name()) else {
        let report = json!({ "server": server, "name": null, "credentials": origin, "groups": [], "grants": [] });
        let text =
            if args.json { report.to_string() } else { format!("no account at {server}; commands use {origin}") };
        return Ok(print_line(&text)?);
    };
    let account = find(&client, name).await?.data;

    let mut roles = GrantsReport { grants: Vec::new(), next: None };
    let groups = account.groups.iter().map(String::as_str).chain(BUILT_IN.iter().map(|(_, name)| *name));
    for holder in std::iter::once(name).chain(groups) {
        roles.grants.extend(read_all(&client, &LIST_ROLES, &[("principal", holder)]).await?.data.grants);
    }

    if args.json {
        let report = json!({
            "server": server, "name": account.name, "kind": account.kind, "credentials": origin,
            "groups": account.groups, "grants": roles.grants,
        });
        return Ok(print_line(&report.to_string())?);
    }

    let mut lines = vec![format!("{} {} at {server}", account.kind, paint(&account.name, Colour::Strong))];
    lines.extend((origin != name).then(|| format!("credentials: {origin}")));
    lines.extend((!account.groups.is_empty()).then(|| format!("groups: {}", account.groups.join(", "))));
    lines.push(if roles.grants.is_empty() {
        "no roles; ask an admin, or a maintainer of your team".to_owned()
    } else {
        format!("\n{}", render_list(&roles))
    });
    Ok(print_line(&lines.join("\n"))?)
}
