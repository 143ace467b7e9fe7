//! `portolan role`: the roles of users, robots and groups.
//!
//! `apply` compares them with a file, and `texts` has sentences about a role.

mod apply;
mod texts;

use super::admin_api::print_result;
use super::formatting::minute;
use super::paged_report::read_all;
use super::revocation::{ends_earlier, require_confirmed, unconfirmed};
use super::terminal::{Colour, paint, print_report, print_warnings, render_table, table};
use crate::cli::{RoleCommand, RoleExplainArgs, RoleGrantArgs, RoleListArgs, RoleRevokeArgs};
use crate::client::NodeClient;
use portolan_api::endpoints::roles::{EXPLAIN_ROLE, GRANT_ROLE, LIST_ROLES, REVOKE_ROLE};
use portolan_process::error::CommandError;
use portolan_registry::{
    Explanation, GrantReport, GrantRequest, GrantsChange, GrantsReport, Lifetime, RepoPrefix, Role,
};
pub(super) use texts::describe;
use texts::{end, sentence};

/// Grants, revokes, lists or explains roles, or applies those in a file.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn run(command: &RoleCommand) -> Result<(), CommandError> {
    match command {
        RoleCommand::Grant(args) => grant(args).await,
        RoleCommand::Revoke(args) => revoke(args).await,
        RoleCommand::Ls(args) => list(args).await,
        RoleCommand::Explain(args) => explain(args).await,
        RoleCommand::Apply(args) => apply::run(args).await,
    }
}

async fn grant(args: &RoleGrantArgs) -> Result<(), CommandError> {
    let wanted = GrantRequest {
        prefix: args.prefix.clone(),
        principal: args.principal.clone(),
        role: args.role,
        ttl_ms: args.ttl.unwrap_or_default(),
        ends_at: None,
    };
    let client = NodeClient::from_args(&args.query.server)?;
    let mut known = Vec::new();
    if matches!(wanted.ttl_ms, Lifetime::Millis(_)) {
        let filters = [("prefix", args.prefix.as_str()), ("principal", args.principal.as_str())];
        known = read_all(&client, &LIST_ROLES, &filters).await?.data.grants;
        known.retain(|old| old.prefix == args.prefix.as_str() && old.role == args.role);
    }

    let change = client.call(&GRANT_ROLE, &[]).body(&wanted).await?;
    print_warnings(&change.data.warnings);
    print_result(&args.query, &change, render_granted)?;

    let mut pairs = known.iter().zip(&change.data.grants);
    let shortens = pairs.any(|(old, new)| ends_earlier(old.ends_at.as_deref(), new.ends_at.as_deref()));
    if shortens { require_confirmed(&change.data.unconfirmed) } else { Ok(()) }
}

/// Grants a role in the whole cluster, and returns the sentence about it.
///
/// # Errors
/// Those of [`run`].
pub async fn grant_everywhere(client: &NodeClient, name: &str, role: Role) -> Result<String, CommandError> {
    grant_on(client, name, role, RepoPrefix::default()).await
}

/// Grants a role for as long as the client may, and returns the sentence about it.
pub(super) async fn grant_on(
    client: &NodeClient,
    name: &str,
    role: Role,
    prefix: RepoPrefix,
) -> Result<String, CommandError> {
    let wanted = GrantRequest { prefix, principal: name.to_owned(), role, ttl_ms: Lifetime::Omitted, ends_at: None };
    Ok(render_granted(&client.call(&GRANT_ROLE, &[]).body(&wanted).await?.data))
}

async fn revoke(args: &RoleRevokeArgs) -> Result<(), CommandError> {
    let role = args.role.map(|role| role.to_string());
    let mut parameters = vec![("prefix", args.prefix.as_str()), ("principal", &args.principal)];
    parameters.extend(role.as_deref().map(|role| ("role", role)));
    let client = NodeClient::from_args(&args.query.server)?;
    let change = client.call(&REVOKE_ROLE, &parameters).await?;
    print_result(&args.query, &change, render_revoked)?;
    require_confirmed(&change.data.unconfirmed)
}

async fn list(args: &RoleListArgs) -> Result<(), CommandError> {
    let filters = [("prefix", args.prefix.as_ref().map(RepoPrefix::as_str)), ("principal", args.principal.as_deref())];
    let filters: Vec<_> = filters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let report = read_all(&NodeClient::from_args(&args.query.server)?, &LIST_ROLES, &filters).await?;
    Ok(print_report(&report, args.query.json, render_list)?)
}

async fn explain(args: &RoleExplainArgs) -> Result<(), CommandError> {
    let RoleExplainArgs { principal, action, repo, query } = args;
    let question = [("principal", principal.as_str()), ("action", action.name()), ("repo", repo)];
    let report = NodeClient::from_args(&query.server)?.call(&EXPLAIN_ROLE, &question).await?;
    print_report(&report, query.json, render_explanation)?;
    if report.data.allowed { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

fn render_granted(change: &GrantsChange) -> String {
    let grants: Vec<String> = change.grants.iter().map(sentence).collect();
    format!("{}{}", grants.join("\n"), unconfirmed(&change.unconfirmed, "decide without the role"))
}

fn render_revoked(change: &GrantsChange) -> String {
    let is_not = |grant: &GrantReport| {
        format!("{} is not {} any more", paint(&grant.principal, Colour::Strong), describe(grant))
    };
    let grants: Vec<String> = change.grants.iter().map(is_not).collect();
    format!("{}{}", grants.join("\n"), unconfirmed(&change.unconfirmed, "decide by the previous roles"))
}

pub(super) fn render_list(report: &GrantsReport) -> String {
    if report.grants.is_empty() {
        return "no roles that you may see; `portolan role grant` grants one".to_owned();
    }
    let mut rows = table(&["PREFIX", "PRINCIPAL", "ROLE", "ENDS", "GRANTED BY", "GRANTED"]);
    for grant in &report.grants {
        rows.add_row([
            if grant.prefix.is_empty() { "(all)".to_owned() } else { grant.prefix.clone() },
            grant.principal.clone(),
            grant.role.to_string(),
            grant.ends_at.as_ref().map_or_else(|| "-".to_owned(), |end| minute(end)),
            grant.granted_by.clone(),
            minute(&grant.granted_at),
        ]);
    }
    render_table(&rows)
}

/// The answer with its reason, and the roles that count. If a single one does, the reason names it already.
fn render_explanation(explanation: &Explanation) -> String {
    let answer = if explanation.allowed { paint("yes", Colour::Good) } else { paint("no", Colour::Bad) };
    let origin = |grant: &GrantReport| format!(", granted by {} on {}", grant.granted_by, minute(&grant.granted_at));
    let grants = match explanation.grants.as_slice() {
        [only] if explanation.allowed => format!("{}{}", end(only), origin(only)),
        several => several.iter().map(|grant| format!("\n  {}{}", sentence(grant), origin(grant))).collect(),
    };
    let mut text = format!("{answer}: {}{grants}", explanation.reason);
    // Without the role, the networks do not matter.
    for secret in explanation.limited_secrets.iter().filter(|_| explanation.allowed) {
        let list = format!("`portolan secret ls {}`", explanation.principal);
        text.push_str(&format!("\nsecret {secret} works from some networks only; {list} shows them"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{
        GrantReport, GrantsChange, GrantsReport, render_explanation, render_granted, render_list, render_revoked,
    };
    use portolan_registry::{Explanation, RepoAction, Role};

    fn grant(principal: &str, role: Role, prefix: &str, ends_at: Option<&str>) -> GrantReport {
        GrantReport {
            prefix: prefix.to_owned(),
            principal: principal.to_owned(),
            role: role.into(),
            ends_at: ends_at.map(str::to_owned),
            granted_by: "alice".to_owned(),
            granted_at: "2026-12-24T06:20:11.042Z".to_owned(),
        }
    }

    #[test]
    fn a_change_is_a_sentence_about_each_role() {
        let end = Some("2026-12-31T12:00:00.000Z");
        for (grant, granted, revoked) in [
            (grant("ci", Role::Writer, "team/app", None), "ci is writer of team/app", "ci is not writer of team/app"),
            (grant("alice", Role::Admin, "", None), "alice is admin", "alice is not admin"),
            (grant("anyone", Role::Reader, "", None), "anyone is reader of all repositories", "anyone is not reader"),
            (
                grant("eve", Role::Reader, "a", end),
                "eve is reader of a until 2026-12-31 12:00 UTC",
                "eve is not reader",
            ),
        ] {
            let change = GrantsChange { grants: vec![grant], unconfirmed: Vec::new(), warnings: Vec::new() };
            assert_eq!(render_granted(&change), granted);
            assert!(render_revoked(&change).starts_with(revoked), "{}", render_revoked(&change));
            let late = GrantsChange { unconfirmed: vec!["us-1".to_owned()], ..change };
            assert!(render_revoked(&late).contains("\nnot confirmed by us-1, which may still decide by the previous"));
        }
    }

    #[test]
    fn the_list_has_a_row_for_each_role() {
        let text = render_list(&GrantsReport { grants: vec![grant("ci", Role::Writer, "", None)], next: None });
        let row = text.lines().nth(1).unwrap_or_default();
        for word in ["(all)", "ci", "writer", "alice", "2026-12-24 06:20 UTC"] {
            assert!(row.contains(word), "{text}");
        }
        assert!(render_list(&GrantsReport { grants: Vec::new(), next: None }).contains("`portolan role grant`"));
    }

    #[test]
    fn an_explanation_has_the_answer_the_reason_and_the_roles() {
        let explanation = |allowed, reason: &str, grants| Explanation {
            allowed,
            principal: "ci".to_owned(),
            action: RepoAction::Push.into(),
            repo: "team/app".to_owned(),
            needed: Role::Writer.into(),
            reason: reason.to_owned(),
            grants,
            limited_secrets: Vec::new(),
        };
        let by = "granted by alice on 2026-12-24 06:20 UTC";
        let grants = vec![grant("ci", Role::Writer, "team", Some("2026-12-31T12:00:00.000Z"))];
        let yes = render_explanation(&explanation(true, "ci is writer of team", grants));
        assert_eq!(yes, format!("yes: ci is writer of team until 2026-12-31 12:00 UTC, {by}"));
        let grants = vec![grant("ci", Role::Writer, "team", None), grant("anyone", Role::Reader, "", None)];
        let yes = render_explanation(&explanation(true, "ci is writer of team", grants));
        let both = format!("\n  ci is writer of team, {by}\n  anyone is reader of all repositories, {by}");
        assert_eq!(yes, format!("yes: ci is writer of team{both}"));
        let limited = |explanation| Explanation { limited_secrets: vec![3], ..explanation };
        let yes = render_explanation(&limited(explanation(true, "ci is writer of team", Vec::new())));
        let expected = "secret 3 works from some networks only; `portolan secret ls ci` shows them";
        assert_eq!(yes, format!("yes: ci is writer of team\n{expected}"));
        assert_eq!(render_explanation(&limited(explanation(false, "no role", Vec::new()))), "no: no role");
        let no = render_explanation(&explanation(false, "push needs the role writer", Vec::new()));
        assert_eq!(no, "no: push needs the role writer");
    }
}
