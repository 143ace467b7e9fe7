//! `portolan logout`: revokes and removes the stored logins for a registry.

use super::terminal::print_line;
use crate::cli::{CredentialArgs, LogoutArgs, ServerArgs};
use crate::client::{ClientError, NodeClient};
use crate::credentials::ClientCredential;
use crate::known_servers::KnownServers;
use crate::node_route::address;
use data_encoding::BASE64URL_NOPAD;
use portolan_api::endpoints::access::REVOKE_LOGIN;
use portolan_auth::TokenClaims;
use portolan_process::docker_config::{DockerConfig, DockerLogin, registry_names};
use portolan_process::error::CommandError;
use portolan_units::text::printable;
use portolan_units::time::{minute, rfc3339};
use serde_json::json;
use std::collections::BTreeSet;

/// Removes the login from each file in which commands would find it, revokes its token, and forgets the server. The
/// login is removed even if the cluster does not answer, because the next user of this machine must not find it.
///
/// # Errors
/// Fails if the address is invalid, a login cannot be removed, or a token may still be valid.
pub async fn run(args: &LogoutArgs) -> Result<(), CommandError> {
    let server = args.registry.as_ref().unwrap_or(&args.server);
    let names = names_of(server).ok_or_else(|| ClientError::Address { server: server.clone() })?;

    let is_meant = |known: &str| names_of(known).is_some_and(|others| names.contains(&others[0]));

    // The tokens of the removed logins have to be revoked, even if another file is damaged.
    let mut removed = RemovedLogins::default();
    let removal = removed.remove_all(&names).await;

    // The address of the login also has its scheme.
    let known = KnownServers::get();
    let of_login = known.last_server().filter(|last| !server.contains("://") && is_meant(last));
    let cluster = ServerArgs {
        server: of_login.unwrap_or(server).to_owned(),
        ca: args.ca.clone(),
        credentials: CredentialArgs::default(),
        token_file: None,
    };
    let unrevoked = revoke_all(&cluster, &removed.passwords, known).await;
    for text in &unrevoked {
        eprintln!("portolan: {text}");
    }

    removal?;
    KnownServers::forget(is_meant)?;

    if std::env::var_os("PORTOLAN_USER").is_some_and(|name| !name.is_empty()) {
        eprintln!("warning: commands still sign in with PORTOLAN_USER; unset it");
    }
    if removed.passwords.iter().any(|password| sign_in_claims(password).is_none()) {
        eprintln!("note: the login had a password or a secret instead of a token, so copies of the login still work");
    }

    let registry = &names[0];
    let text = match removed.files.as_slice() {
        files if args.json => json!({ "registry": registry, "files": files, "unrevoked": unrevoked }).to_string(),
        [] => format!("no login for {registry} is stored"),
        files => format!("removed the login for {registry} from {}", files.join(" and ")),
    };
    print_line(&text)?;

    if unrevoked.is_empty() { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

#[derive(Default)]
struct RemovedLogins {
    files: Vec<String>,
    /// Passwords, secrets and tokens.
    passwords: BTreeSet<String>,
}

impl RemovedLogins {
    /// Removes the logins that are stored under one of these names.
    async fn remove_all(&mut self, names: &[String]) -> Result<(), CommandError> {
        for config in DockerConfig::read_all() {
            let mut config = config?;
            for name in names {
                let Some(login) = config.login(name).await? else { continue };
                let (DockerLogin::Password { password, .. } | DockerLogin::Token(password)) = login;
                self.passwords.insert(password);

                config.remove_login(name).await?;
                self.files.push(config.path().display().to_string());
            }
        }

        self.files.dedup();
        Ok(())
    }
}

/// Revokes the tokens that a login on this machine has created. Returns a sentence about each one that may still work.
async fn revoke_all(cluster: &ServerArgs, passwords: &BTreeSet<String>, known: &KnownServers) -> Vec<String> {
    let mut unrevoked = Vec::new();
    for token in passwords {
        let Some(claims) = sign_in_claims(token).filter(|claims| !known.is_typed_token(&claims.jti)) else { continue };
        let name = printable(&claims.sub);

        match revoke(cluster, &name, token).await {
            Ok(nodes) if nodes.is_empty() => {}
            Ok(nodes) => unrevoked.push(format!(
                "the token of {name} is revoked, but {} may still accept it until the next contact with the cluster",
                nodes.join(", ")
            )),
            Err(error) => unrevoked.push(format!(
                "cannot revoke the token of {name}: {}\nA copy of the login may work until {}. To revoke all tokens of \
                 {name}, ask an admin to disable the account and to enable it again.",
                error.into_cause(),
                minute(&rfc3339(claims.exp.saturating_mul(1_000)))
            )),
        }
    }
    unrevoked
}

/// Returns the nodes that may still accept the token.
async fn revoke(cluster: &ServerArgs, name: &str, token: &str) -> Result<Vec<String>, ClientError> {
    let client = NodeClient::without_credentials(cluster)?.with_credential(ClientCredential::password(name, token));
    match client.call(&REVOKE_LOGIN, &[]).await {
        Ok(change) => Ok(change.data.unconfirmed),
        // The token has expired, or was revoked before.
        Err(ClientError::Unauthorized { .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// The content of a sign-in token, which the command line cannot verify. `None` for a password, a secret, and the
/// identity token of a provider.
pub(super) fn sign_in_claims(text: &str) -> Option<TokenClaims> {
    let payload = BASE64URL_NOPAD.decode(text.split('.').nth(1)?.as_bytes()).ok()?;
    let claims: TokenClaims = serde_json::from_slice(&payload).ok()?;
    claims.access.is_none().then_some(claims)
}

/// The names under which a login for a server may be stored; `None` if the address is invalid.
fn names_of(server: &str) -> Option<Vec<String>> {
    let url = address(server)?;
    Some(registry_names(url.host_str()?.trim_matches(['[', ']']), url.port_or_known_default()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BASE64URL_NOPAD, BTreeSet, ClientCredential, CredentialArgs, KnownServers, ServerArgs, revoke_all};
    use crate::fake_node::{error_body, serve};
    use serde_json::json;

    fn token(id: &str) -> String {
        let claims = json!({"iss": "c", "aud": "portolan", "sub": "bob", "exp": 1_800_000_000, "iat": 1, "jti": id,
            "id": 7, "epoch": 0, "proof": "password"});
        format!("e30.{}.c2ln", BASE64URL_NOPAD.encode(claims.to_string().as_bytes()))
    }

    fn revoked(unconfirmed: &[&str]) -> String {
        let access = json!({"mode": "enforce", "cluster_id": "c", "node": "eu-1", "node_id": 1,
            "cut_off_limit_ms": null, "providers": []});
        json!({"access": access, "unconfirmed": unconfirmed}).to_string()
    }

    #[tokio::test]
    async fn a_logout_names_each_token_of_its_own_that_may_still_work() {
        let known: KnownServers = serde_json::from_value(json!({"typed_tokens": {"http://a": "typed"}})).unwrap();
        let upgrade_first = error_body("ACCESS_UNFIT", "finish the upgrade");

        for (password, status, body, expected) in [
            (token("own"), 200, revoked(&[]), None),
            (token("own"), 401, error_body("UNAUTHORIZED", "invalid token"), None),
            (token("own"), 200, revoked(&["us-1"]), Some("us-1 may still accept it")),
            (token("own"), 409, upgrade_first.clone(), Some("may work until 2027-01-15")),
            // A request would fail.
            (token("typed"), 409, upgrade_first.clone(), None),
            ("a secret".to_owned(), 409, upgrade_first, None),
        ] {
            let authorization = ClientCredential::password("bob", &password).header().to_owned();
            let address = serve(move |request| {
                assert_eq!(request.line, "POST /api/v1/access/logout");
                assert_eq!(request.authorization.as_ref(), Some(&authorization));
                (status, body.clone())
            });
            let server = format!("http://{address}");
            let cluster = ServerArgs { server, ca: None, credentials: CredentialArgs::default(), token_file: None };

            let unrevoked = revoke_all(&cluster, &BTreeSet::from([password]), &known).await;

            assert_eq!(unrevoked.len(), usize::from(expected.is_some()), "{unrevoked:?}");
            assert!(unrevoked.concat().contains(expected.unwrap_or_default()), "{unrevoked:?}");
        }
    }
}
