//! `portolan secret`: the secrets of users and robots.

use super::admin_api::print_result;
use super::formatting::minute;
use super::principals::revoked;
use super::revocation::{require_confirmed, revoke, unconfirmed};
use super::terminal::{print_report, print_warnings, render_table, table};
use crate::cli::{SecretAddArgs, SecretCommand, SecretListArgs, SecretRemoveArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use portolan_api::endpoints::principals::{CREATE_SECRET, READ_ROBOT, READ_USER, REVOKE_SECRETS};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{PrincipalChange, PrincipalReport, SecretRequest};

/// Creates, revokes or lists secrets.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn run(command: &SecretCommand) -> Result<(), CommandError> {
    match command {
        SecretCommand::Add(args) => add(args).await,
        SecretCommand::Rm(args) => remove(args).await,
        SecretCommand::Ls(args) => list(args).await,
    }
}

async fn add(args: &SecretAddArgs) -> Result<(), CommandError> {
    let wanted = SecretRequest {
        principal: args.principal.clone(),
        label: args.label.clone(),
        ttl_ms: args.ttl.unwrap_or_default(),
        overlap_ms: None,
        networks: Some(args.networks.clone()).filter(|networks| !networks.is_empty()),
    };
    let client = NodeClient::from_args(&args.query.server)?;
    let change = client.call(&CREATE_SECRET, &[]).body(&wanted).await?;
    print_warnings(&change.data.warnings);
    print_result(&args.query, &change, render_new)
}

async fn remove(args: &SecretRemoveArgs) -> Result<(), CommandError> {
    let number = args.number.to_string();
    let mut parameters = vec![("number", number.as_str())];
    parameters.extend(args.principal.as_deref().map(|name| ("principal", name)));
    let client = NodeClient::from_args(&args.query.server)?;
    let change = revoke(client.call(&REVOKE_SECRETS, &parameters)).await?;
    print_result(&args.query, &change, |change| revoked(change, &format!("secret {number} of {}", change.name)))?;
    require_confirmed(&change.data.unconfirmed)
}

async fn list(args: &SecretListArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let name = match &args.principal {
        Some(name) => name.clone(),
        None => client.user_name().await?.ok_or(CommandError::Usage(UsageError::NameMissing))?,
    };
    Ok(print_report(&find(&client, &name).await?, args.query.json, render_list)?)
}

/// Reads a user or a robot. They share their names, so that the command need not say which of them it means.
pub(super) async fn find(client: &NodeClient, name: &str) -> Result<ReportResponse<PrincipalReport>, ClientError> {
    let mut report = match client.call(&READ_USER, &[("name", name)]).await {
        Err(error) if error.is_unknown_or_hidden() => client.call(&READ_ROBOT, &[("name", name)]).await,
        other => other,
    };
    if let Err(ClientError::Refused { status: 404, message, .. }) = &mut report {
        *message = format!("there is no user or robot named {name}");
    }
    report
}

fn render_new(change: &PrincipalChange) -> String {
    let number = change.principal.secrets.last().map_or_else(String::new, |secret| format!(" {}", secret.number));
    let secret = change.secret.as_deref().unwrap_or_default();
    let unconfirmed = unconfirmed(&change.unconfirmed, "refuse it");
    format!("created secret{number} of {}, shown only now:\n{secret}{unconfirmed}", change.name)
}

fn render_list(principal: &PrincipalReport) -> String {
    if principal.secrets.is_empty() {
        return format!("{0} has no secrets; create one with `portolan secret add {0}`", principal.name);
    }
    let mut rows = table(&["NUMBER", "LABEL", "CREATED", "ENDS", "WORKS FROM", "LAST USE"]);
    for secret in &principal.secrets {
        rows.add_row([
            secret.number.to_string(),
            if secret.label.is_empty() { "-".to_owned() } else { secret.label.clone() },
            minute(&secret.created_at),
            secret.ends_at.as_ref().map_or_else(|| "-".to_owned(), |end| minute(end)),
            if secret.networks.is_empty() { "everywhere".to_owned() } else { secret.networks.join(", ") },
            secret.last_used_on.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    render_table(&rows)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{NodeClient, PrincipalReport, find, render_list};
    use crate::fake_node::{error_body, serve};
    use serde_json::{Value, json};

    fn robot(secrets: &Value) -> Value {
        json!({
            "name": "ci", "kind": "robot", "enabled": true, "home": null, "provider": null, "certificate": null,
            "has_password": false, "secrets": secrets, "identities": [], "groups": [], "members": null,
            "created_at": "2026-12-24T06:20:11.042Z", "created_by": "alice",
        })
    }

    #[tokio::test]
    async fn a_robot_is_found_by_clients_who_may_not_see_users() {
        for (status, code) in [(403, "DENIED"), (404, "ACCESS_UNFIT")] {
            let address = serve(move |request| match request.line.as_str() {
                "GET /api/v1/robots/ci" => (200, robot(&json!([])).to_string()),
                _ => (status, error_body(code, "no")),
            });
            let client = NodeClient::new(&address).unwrap();
            assert_eq!(find(&client, "ci").await.unwrap().data.name, "ci");
            let error = find(&client, "none").await.err().unwrap().to_string();
            assert_eq!(error.contains("there is no user or robot named none"), status == 404, "{error}");
        }
    }

    #[test]
    fn each_secret_is_a_row_without_its_text() {
        let report = |secrets| -> PrincipalReport { serde_json::from_value(robot(&secrets)).unwrap() };
        let secret = json!({"number": 3, "label": "laptop", "created_at": "2026-12-24T06:20:11.042Z",
            "ends_at": null, "networks": ["10.0.0.0/8", "::1/128"], "last_used_on": "2026-12-25"});
        let text = render_list(&report(json!([secret])));
        let row = text.lines().nth(1).unwrap_or_default();
        for word in ["3", "laptop", "2026-12-24 06:20 UTC", "10.0.0.0/8, ::1/128", "2026-12-25"] {
            assert!(row.contains(word), "{text}");
        }
        assert!(render_list(&report(json!([]))).ends_with("`portolan secret add ci`"));
    }
}
