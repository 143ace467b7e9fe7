//! `portolan login`: signs a person in with a password, or with a browser on any device, and docker with them.

use super::logout::sign_in_claims;
use super::terminal::{Colour, paint, print_line};
use crate::cli::BrowserLoginArgs;
use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::credentials::{ClientCredential, typed_login};
use crate::known_servers::{KnownServers, default_server, has_own_node};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::endpoints::device::{BEGIN_LOGIN, FINISH_LOGIN};
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_process::docker_config::{DockerConfig, registry_names};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{AccessReport, DeviceRequest, DeviceSignIn, DeviceTokenRequest, ProviderKind};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Shortest pause between two requests for the token.
const MIN_PAUSE: Duration = Duration::from_millis(200);

/// Shows the address of the identity provider, waits until the person has signed in there, and stores the login where
/// docker does.
///
/// # Errors
/// Fails if the person does not sign in in time, the provider refuses, or the login cannot be stored.
pub async fn run(args: &BrowserLoginArgs) -> Result<(), CommandError> {
    let mut server = args.query.server.clone();
    server.server = args.registry.clone().unwrap_or(server.server);
    let client = NodeClient::without_credentials(&server)?;
    // Nobody should sign in for a login that cannot be stored.
    let config = DockerConfig::read()?;
    let (host, port) = client.host();
    let registry = registry_names(&host, port).swap_remove(0);

    if args.provider.is_none() && (server.credentials.user.is_some() || server.credentials.password_stdin) {
        let (name, password) = typed_login(&server.credentials)?;
        let client = client.with_credential(ClientCredential::password(&name, &password));
        let token = sign_in_token(&client).await?;
        let typed_token = sign_in_claims(password.trim()).map(|claims| claims.jti);
        config.store_password(&registry, &name, &token.unwrap_or(password)).await?;
        remember(&client, server.ca.as_deref(), typed_token)?;
        return print_login(args, &registry, &name, &serde_json::json!({ "name": name }).to_string());
    }

    let provider = match &args.provider {
        Some(provider) => provider.clone(),
        None => only_provider(client.call(&READ_ACCESS, &[]).await?.data)?,
    };
    let request = client.call(&BEGIN_LOGIN, &[]).body(&DeviceRequest { provider });
    // The requests for a sign-in change nothing, so an error leaves nothing uncertain.
    let sign_in = request.await.map_err(ClientError::into_cause)?.data;
    // Standard output has only the result, which a program may read.
    eprintln!("{}", instructions(&sign_in));
    let (name, token, json) = wait(&client, &sign_in).await?;
    config.store_password(&registry, &name, &token).await?;
    remember(&client, server.ca.as_deref(), None)?;
    print_login(args, &registry, &name, &json)
}

/// Lets later commands omit `--server` and `--ca`. `typed_token` is the id of a token that `logout` must not revoke.
fn remember(client: &NodeClient, ca: Option<&Path>, typed_token: Option<String>) -> Result<(), CommandError> {
    // A pipe cannot be read twice.
    let pem = ca.filter(|path| path.is_file()).and_then(|path| std::fs::read(path).ok());
    let pem = pem.and_then(|bytes| portolan_pem::only_certificates(&bytes).ok());
    if let Some(given) = ca
        && pem.is_none()
    {
        eprintln!("warning: cannot read {} a second time, so later commands need --ca again", given.display());
    }

    let server = client.route().origin();
    if has_own_node() && client.server() != default_server() {
        eprintln!("note: commands ask the node of this machine, unless they have --server {server}");
    }
    KnownServers::remember(&server, pem, typed_token)
}

/// Checks the credentials, and exchanges a password for a sign-in token. `None` for a secret, which is made to be stored.
async fn sign_in_token(client: &NodeClient) -> Result<Option<String>, ClientError> {
    // This needs an account in each mode of access, but no role. The client sends its credentials from then on.
    client.call(&LIST_ROLES, &[("n", "1")]).await?;

    let issued: serde_json::Value = client.parse(&client.get("/v2/token?offline_token=true").await?)?;
    Ok(issued["refresh_token"].as_str().map(str::to_owned))
}

fn print_login(args: &BrowserLoginArgs, registry: &str, name: &str, json: &str) -> Result<(), CommandError> {
    if args.query.json {
        return Ok(print_line(json.trim_end())?);
    }
    let name = paint(name, Colour::Strong);
    Ok(print_line(&format!("signed in as {name}; docker is signed in to {registry}, too"))?)
}

/// The provider of a cluster that has only one for browsers.
fn only_provider(report: AccessReport) -> Result<String, CommandError> {
    let browsers = report.providers.into_iter().filter(|provider| provider.kind == ProviderKind::Oidc);
    let mut known: Vec<String> = browsers.map(|provider| provider.name).collect();
    match known.pop() {
        Some(only) if known.is_empty() => Ok(only),
        last => {
            known.extend(last);
            Err(CommandError::Usage(UsageError::ProviderMissing { known }))
        }
    }
}

fn instructions(sign_in: &DeviceSignIn) -> String {
    let code = &sign_in.user_code;
    match &sign_in.verification_uri_complete {
        Some(address) => {
            format!("Open this address on any device, and check that it shows the code {code}:\n  {address}")
        }
        None => format!("Open this address on any device, and enter the code {code}:\n  {}", sign_in.verification_uri),
    }
}

/// Waits until the person has signed in. Returns the name, the sign-in token, and the last response as JSON.
async fn wait(client: &NodeClient, sign_in: &DeviceSignIn) -> Result<(String, String, String), CommandError> {
    let mut pause = Duration::from_millis(sign_in.interval_ms);
    // The last question comes after the end of the code. Its answer is in the audit log.
    let deadline = Instant::now() + Duration::from_millis(sign_in.ends_in_ms) + pause;
    let wanted = DeviceTokenRequest { provider: sign_in.provider.clone(), device_code: sign_in.device_code.clone() };
    loop {
        tokio::time::sleep(pause.max(MIN_PAUSE)).await;
        match client.call(&FINISH_LOGIN, &[]).body(&wanted).await {
            Ok(ReportResponse { data: progress, json, .. }) => match progress.name.zip(progress.token) {
                Some((name, token)) => return Ok((name, token, json)),
                None => pause = Duration::from_millis(progress.wait_ms),
            },
            // The provider or the leader may be away for a moment.
            Err(error) if error.is_temporary() => {}
            Err(error) => return Err(error.into_cause().into()),
        }
        if Instant::now() >= deadline {
            return Err(CommandError::SignInExpired { provider: sign_in.provider.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{AccessReport, DeviceSignIn, instructions, only_provider, wait};
    use crate::client::NodeClient;
    use crate::fake_node::{error_body, serve};
    use serde_json::{Value, json};
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn report(providers: &Value) -> AccessReport {
        let report = json!({"mode": "enforce", "cluster_id": "c", "node": "eu-1", "node_id": 1,
            "cut_off_limit_ms": null, "providers": providers});
        serde_json::from_value(report).unwrap()
    }

    fn sign_in(ends_in_ms: u64) -> DeviceSignIn {
        DeviceSignIn {
            provider: "corp".to_owned(),
            device_code: "d3v1ce".to_owned(),
            user_code: "ABCD-EFGH".to_owned(),
            verification_uri: "https://id.example.org/device".to_owned(),
            verification_uri_complete: None,
            interval_ms: 0,
            ends_in_ms,
        }
    }

    #[test]
    fn the_only_provider_for_browsers_is_the_default() {
        let (corp, github, ldap) = (
            json!({"name": "corp", "kind": "oidc"}),
            json!({"name": "github", "kind": "oidc"}),
            json!({"name": "staff", "kind": "ldap"}),
        );
        assert_eq!(only_provider(report(&json!([corp, ldap]))).unwrap(), "corp");
        for (providers, words) in
            [(json!([ldap]), "`docker login`"), (json!([corp, github]), "--provider: corp, github")]
        {
            let error = only_provider(report(&providers)).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }

    #[tokio::test]
    async fn the_login_ends_with_the_token_or_after_its_time() {
        let requests = AtomicUsize::new(0);
        let client = NodeClient::new(&serve(move |request| {
            assert!(request.body.contains("d3v1ce"), "{request:?}");
            match requests.fetch_add(1, Ordering::Relaxed) {
                0 => (503, error_body("UNAVAILABLE", "the provider does not answer")),
                2 => (200, json!({"name": "alice", "token": "a.b.c", "wait_ms": 1}).to_string()),
                _ => (200, json!({"name": null, "token": null, "wait_ms": 1}).to_string()),
            }
        }));
        let client = client.unwrap();
        let (name, token, _) = wait(&client, &sign_in(60_000)).await.unwrap();
        assert_eq!((name.as_str(), token.as_str()), ("alice", "a.b.c"));
        let error = wait(&client, &sign_in(1)).await.unwrap_err().to_string();
        assert!(error.contains("nobody has signed in at corp in time"), "{error}");
    }

    #[test]
    fn the_person_gets_an_address_and_a_code() {
        let complete = Some("https://id.example.org/device?code=ABCD-EFGH".to_owned());
        for sign_in in [sign_in(1), DeviceSignIn { verification_uri_complete: complete, ..sign_in(1) }] {
            let text = instructions(&sign_in);
            assert!(text.contains("ABCD-EFGH") && text.contains("\n  https://id.example.org/device"), "{text}");
        }
    }
}
