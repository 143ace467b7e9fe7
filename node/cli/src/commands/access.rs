//! `portolan access`: whether clients need credentials.

use super::admin_api::print_result;
use super::audit;
use super::formatting::milliseconds;
use super::paged_report::read_all;
use super::replacement::{print_changes, warn_if_weaker};
use super::revocation::{require_confirmed, unconfirmed};
use super::terminal::{Colour, paint, print_line};
use crate::cli::{AccessArgs, AccessModeArgs, AccessSubcommand, CutOffLimit, QueryArgs, RotateKeysArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use portolan_api::endpoints::access::{READ_ACCESS, ROTATE_KEYS, SET_ACCESS};
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_process::error::CommandError;
use portolan_registry::{AccessChanged, AccessMode, AccessReport, AccessSettings, NodeReport, Role};
use portolan_units::exact;
use serde_json::{Value, json};

/// Shows or changes the mode, shows whom `enforce` would refuse, or replaces the keys of the tokens.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn run(args: &AccessArgs) -> Result<(), CommandError> {
    match &args.command {
        None => show(&args.query).await,
        Some(AccessSubcommand::Open(args)) => set(AccessMode::Open, args).await,
        Some(AccessSubcommand::Rehearse(args)) => set(AccessMode::Rehearse, args).await,
        Some(AccessSubcommand::Enforce(args)) => set(AccessMode::Enforce, args).await,
        Some(AccessSubcommand::Report(args)) => audit::report(args).await,
        Some(AccessSubcommand::RotateKeys(args)) => rotate_keys(args).await,
    }
}

async fn show(args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let report = client.call(&READ_ACCESS, &[]).await?;
    if args.json {
        return Ok(print_line(report.json.trim_end())?);
    }
    print_line(&(describe(&report.data) + &exceptions(&client, &report.data).await))?;
    Ok(print_line(&admins(&client).await?)?)
}

/// The users and groups with the role admin. A client without a role sees only its own roles.
async fn admins(client: &NodeClient) -> Result<String, CommandError> {
    let grants = match read_all(client, &LIST_ROLES, &[]).await {
        Ok(report) => report.data.grants,
        Err(CommandError::Client(
            ClientError::Unauthorized { .. } | ClientError::Refused { status: 401 | 403, .. },
        )) => {
            return Ok("admins:  sign in as an admin or auditor to see them".to_owned());
        }
        Err(error) => return Err(error),
    };
    let admins: Vec<String> =
        grants.into_iter().filter(|grant| grant.role == Role::Admin).map(|grant| grant.principal).collect();
    Ok(if admins.is_empty() {
        "admins:  none that you may see; `portolan user add NAME --role admin` creates one".to_owned()
    } else {
        format!("admins:  {}", admins.join(", "))
    })
}

async fn set(mode: AccessMode, args: &AccessModeArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let ReportResponse { data: old, etag, .. } = client.call(&READ_ACCESS, &[]).strict().await?;
    let cut_off_limit_ms = match args.cut_off_limit {
        Some(CutOffLimit::Unlimited) => None,
        Some(CutOffLimit::Limited(limit)) => Some(milliseconds(limit)),
        None => old.cut_off_limit_ms,
    };
    let wanted = AccessSettings { mode, cut_off_limit_ms };
    let change = client.call(&SET_ACCESS, &[]).body(&wanted).if_match(etag).await?;

    print_changes(&args.query, &labelled(&old), &labelled(&change.data.access))?;
    warn_if_weaker(&old, &change.data.access);
    let exceptions = exceptions(&client, &change.data.access).await;
    print_result(&args.query, &change, |change| render_change(change) + &exceptions)?;
    if mode == AccessMode::Enforce { require_confirmed(&change.data.unconfirmed) } else { Ok(()) }
}

fn labelled(report: &AccessReport) -> Value {
    json!({ "mode": report.mode, "--cut-off-limit": report.cut_off_limit_ms.map(exact::milliseconds) })
}

/// Names the nodes whose configuration demands roles, although the cluster does not.
async fn exceptions(client: &NodeClient, report: &AccessReport) -> String {
    if report.mode == AccessMode::Enforce {
        return String::new();
    }
    let names: Vec<String> = match client.cluster().await {
        Ok(cluster) => {
            let name = |node: NodeReport| match node.enforces_roles {
                Some(enforces) => enforces.then_some(node.name),
                None => Some(format!("perhaps {}", node.name)),
            };
            // Directly after a change, only this node has reported its mode.
            let has_any = cluster.data.nodes.iter().any(|node| node.enforces_roles == Some(true));
            cluster.data.nodes.into_iter().filter(|_| has_any).filter_map(name).collect()
        }
        Err(ClientError::Unauthorized { .. } | ClientError::Refused { status: 401 | 403, .. }) => {
            vec![report.node.clone()]
        }
        Err(error) => return format!("\nexcept:  unknown: {error}"),
    };
    if names.is_empty() {
        String::new()
    } else {
        format!("\nexcept:  auth.mode enforces roles at {}", names.join(", "))
    }
}

async fn rotate_keys(args: &RotateKeysArgs) -> Result<(), CommandError> {
    let render = |change: &AccessChanged| {
        let text = if args.now {
            "the keys of all nodes are replaced; everybody has to sign in again"
        } else {
            "the keys of all nodes are replaced; tokens of the previous keys work until they end"
        };
        format!("{text}{}", unconfirmed(&change.unconfirmed, "accept tokens of the previous keys"))
    };
    let client = NodeClient::from_args(&args.query.server)?;
    let change = client.call(&ROTATE_KEYS, &[("now", &args.now.to_string())]).await?;
    print_result(&args.query, &change, render)?;
    if args.now { require_confirmed(&change.data.unconfirmed) } else { Ok(()) }
}

fn render_change(change: &AccessChanged) -> String {
    format!("{}{}", describe(&change.access), unconfirmed(&change.unconfirmed, "have the previous mode"))
}

/// The mode with its effect, and the limit of nodes without a leader.
fn describe(report: &AccessReport) -> String {
    let effect = if report.mode == AccessMode::Open {
        "everybody may pull and push"
    } else if report.mode == AccessMode::Rehearse {
        "everybody may pull and push; `portolan access report` lists whom the mode enforce would refuse"
    } else if report.mode == AccessMode::Enforce {
        "each request needs a role"
    } else {
        "this version of portolan does not know the mode"
    };
    let limit = report.cut_off_limit_ms.map_or_else(String::new, |limit| {
        let limit = exact::milliseconds(limit);
        format!("\ncut off: a node without a leader serves clients with credentials for {limit}")
    });
    format!("mode:    {} ({effect}){limit}", paint(&report.mode.to_string(), Colour::Strong))
}

#[cfg(test)]
mod tests {
    use super::{AccessChanged, AccessMode, AccessReport, render_change};

    #[test]
    fn a_change_shows_the_mode_its_effect_and_nodes_that_have_not_confirmed_it() {
        for (mode, cut_off_limit_ms, unconfirmed, expected) in [
            (AccessMode::Open, None, &[][..], "mode:    open (everybody may pull and push)"),
            (
                AccessMode::Enforce,
                Some(3_600_000),
                &["us-1"],
                "mode:    enforce (each request needs a role)\ncut off: a node without a leader serves clients with \
                 credentials for 1 h\nnot confirmed by us-1, which may still have the previous mode until the \
                 next contact with the cluster",
            ),
        ] {
            let access = AccessReport {
                mode: mode.into(),
                cluster_id: "c".to_owned(),
                node: "eu-1".to_owned(),
                node_id: 1,
                cut_off_limit_ms,
                providers: Vec::new(),
            };
            let unconfirmed = unconfirmed.iter().map(|node| (*node).to_owned()).collect();
            assert_eq!(render_change(&AccessChanged { access, unconfirmed }), expected);
        }
    }
}
