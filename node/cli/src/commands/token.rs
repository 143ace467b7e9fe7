//! `portolan cluster token` and `portolan cluster replace`.

use super::admin_api::print_result;
use super::formatting::{milliseconds, minute};
use super::members::{CHECK_TIMEOUT, losses};
use super::terminal::{Colour, paint, print_line, render_table, table};
use crate::cli::{CreateTokenArgs, QueryArgs, RemoveTokenArgs, ReplaceArgs, TokenArgs, TokenCommand};
use crate::client::NodeClient;
use portolan_api::endpoints::nodes::REMOVE_NODE;
use portolan_api::endpoints::tokens::{CREATE_TOKEN, LIST_TOKENS, REMOVE_TOKEN};
use portolan_process::error::CommandError;
use portolan_registry::{CreatedToken, TokenRequest, TokensReport};
use serde_json::json;
use std::fmt::Display;

/// Creates, lists or removes join tokens.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn run(args: &TokenArgs) -> Result<(), CommandError> {
    match &args.command {
        None => create(&args.create).await,
        Some(TokenCommand::Ls(args)) => list(args).await,
        Some(TokenCommand::Rm(args)) => remove(args).await,
    }
}

/// Creates a join token for a machine that replaces a node.
///
/// # Errors
/// Fails if the node answers and `--live` is missing, or if the node that is asked refuses the change or does not
/// answer.
pub async fn replace(args: &ReplaceArgs) -> Result<(), CommandError> {
    let (client, node) = (NodeClient::from_args(&args.query.server)?, args.node.as_str());
    let (replaces, live) = (Some(node.to_owned()), args.live);
    let wanted = TokenRequest { ttl_ms: Some(milliseconds(args.ttl)), replaces, live, ..TokenRequest::default() };
    create_token(&client, &wanted, &args.query).await?;
    if args.query.json {
        return Ok(());
    }
    if live {
        return Ok(print_line(&format!("\n{node} leaves the cluster when the new node is up"))?);
    }
    print_line(&format!("\n{node} is written off when the new node joins"))?;
    // The node that is asked may have to examine millions of copies.
    let preview = client.call(&REMOVE_NODE, &[("name", node), ("lost", "true"), ("dry_run", "true")]);
    let lost = match preview.within(CHECK_TIMEOUT).await {
        Ok(change) => losses(&change.data),
        Err(error) => format!("the blobs that are lost with it are unknown: {error}"),
    };
    Ok(print_line(&lost)?)
}

async fn create(args: &CreateTokenArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let wanted = TokenRequest {
        region: args.region.clone(),
        role: Some(args.role),
        names: args.names.clone(),
        uses: Some(args.uses),
        ttl_ms: Some(milliseconds(args.ttl)),
        ..TokenRequest::default()
    };
    create_token(&client, &wanted, &args.query).await
}

/// Creates a token, and prints it with its join command.
async fn create_token(client: &NodeClient, wanted: &TokenRequest, args: &QueryArgs) -> Result<(), CommandError> {
    let created = client.call(&CREATE_TOKEN, &[]).body(wanted).await?.data;
    Ok(print_line(&if args.json { render_json(&created) } else { render(&created) })?)
}

async fn list(args: &QueryArgs) -> Result<(), CommandError> {
    print_result(args, &NodeClient::from_args(&args.server)?.call(&LIST_TOKENS, &[]).await?, render_list)
}

async fn remove(args: &RemoveTokenArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let removed = client.call(&REMOVE_TOKEN, &[("id", &args.id)]).await?;
    print_result(&args.query, &removed, |token| format!("removed the join token {}", token.id))
}

/// The command for the new machine. The token contains the region, unless it is for any.
pub fn join_command(join_token: impl Display, options: &str) -> String {
    format!("portolan cluster join {join_token} {options}").trim_end().to_owned()
}

/// The command for a machine that joins with this token.
fn command_for(CreatedToken { join_token, join_options, token }: &CreatedToken) -> String {
    let command = join_command(join_token, join_options);
    // The name is fixed, so the host name would probably be refused.
    match token.names.as_ref().filter(|names| !names.contains('*')) {
        Some(name) => format!("{command} --name {name}"),
        None => command,
    }
}

/// Renders a new token for scripts: its text, the join command, and its properties.
fn render_json(created: &CreatedToken) -> String {
    let mut line = json!(created.token);
    line["token"] = json!(created.join_token);
    line["join"] = json!(command_for(created));
    line.to_string()
}

/// Renders a new token as the command for the new machine.
fn render(created: &CreatedToken) -> String {
    let token = &created.token;
    let machines = match token.uses_left {
        1 => "a new machine".to_owned(),
        more => format!("up to {more} new machines"),
    };
    let place = token.region.as_ref().map_or_else(String::new, |region| format!(" in {region}"));
    let region = if token.region.is_none() { " --region REGION" } else { "" };
    let command = format!("{}{region}", command_for(created));
    format!("before {}, run this on {machines}{place}:\n  {}", minute(&token.ends_at), paint(&command, Colour::Strong))
}

fn render_list(report: &TokensReport) -> String {
    if report.tokens.is_empty() {
        return "there are no join tokens; create one with `portolan cluster token`".to_owned();
    }
    let mut rows = table(&["ID", "REGION", "ROLE", "NAMES", "REPLACES", "USES LEFT", "ENDS", "CREATED BY"]);
    let any = |text: &Option<String>| text.clone().unwrap_or_else(|| "any".to_owned());
    for token in &report.tokens {
        rows.add_row([
            token.id.clone(),
            any(&token.region),
            token.role.to_string(),
            any(&token.names),
            token.replaces.clone().unwrap_or_else(|| "-".to_owned()),
            token.uses_left.to_string(),
            minute(&token.ends_at),
            token.created_by.clone(),
        ]);
    }
    render_table(&rows)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{CreatedToken, TokensReport, render, render_json, render_list};
    use portolan_meta::row::NodeRole;
    use portolan_registry::TokenReport;
    use serde_json::Value;

    fn token(region: Option<&str>, names: Option<&str>, uses_left: u32) -> TokenReport {
        TokenReport {
            id: "8ckg2t4n".to_owned(),
            region: region.map(str::to_owned),
            role: NodeRole::Full.into(),
            names: names.map(str::to_owned),
            replaces: None,
            live: false,
            uses_left,
            created_by: "admin".to_owned(),
            created_at: "2026-12-24T14:04:05.000Z".to_owned(),
            ends_at: "2026-12-24T15:04:05.000Z".to_owned(),
        }
    }

    #[test]
    fn a_new_token_is_printed_as_a_complete_command() {
        for (token, place, options) in [
            (token(Some("us"), None, 1), "a new machine in us:", ""),
            (token(Some("us"), Some("us-*"), 3), "up to 3 new machines in us:", ""),
            (token(Some("us"), Some("us-2"), 1), "a new machine in us:", " --name us-2"),
            (token(None, None, 1), "a new machine:", " --region REGION"),
        ] {
            let text = render(&CreatedToken { join_token: "ptl1.8ckg".to_owned(), join_options: String::new(), token });
            let expected =
                format!("before 2026-12-24 15:04 UTC, run this on {place}\n  portolan cluster join ptl1.8ckg{options}");
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn scripts_get_the_token_and_the_join_command() {
        let created = CreatedToken {
            join_token: "ptl1.8ckg".to_owned(),
            join_options: String::new(),
            token: token(Some("us"), Some("us-2"), 1),
        };
        let line: Value = render_json(&created).parse().unwrap();
        for (key, expected) in
            [("token", "ptl1.8ckg"), ("join", "portolan cluster join ptl1.8ckg --name us-2"), ("id", "8ckg2t4n")]
        {
            assert_eq!(line[key], expected, "{line}");
        }
    }

    #[test]
    fn the_list_has_a_row_for_each_token() {
        let text = render_list(&TokensReport { tokens: vec![token(None, Some("us-*"), 2)] });
        let row = text.lines().nth(1).unwrap_or_default();
        for word in ["8ckg2t4n", "any", "full", "us-*", "2026-12-24 15:04 UTC", "admin"] {
            assert!(row.contains(word), "{text}");
        }
        assert!(render_list(&TokensReport { tokens: Vec::new() }).contains("`portolan cluster token`"));
    }
}
