//! The credentials of a command, and the places where it looks for them, in this order:
//!
//! 1. `--user` with its password
//! 2. `--token-file`
//! 3. `PORTOLAN_USER` and `PORTOLAN_PASSWORD`
//! 4. the login that docker or podman has stored
//! 5. the admin token of a node on this machine
//!
//! Only the last two are guesses, so the command tries both of them. The others stand alone.

use crate::cli::CredentialArgs;
use crate::node_connection::NodeConnection;
use crate::request::{NodeRequest, NodeResponse};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::endpoints::cluster::READ_CLUSTER;
use portolan_config::own_address::is_own_address;
use portolan_config::text_file::read_text;
use portolan_meta::id::NodeId;
use portolan_process::admin;
use portolan_process::client_error::ClientError;
use portolan_process::docker_config::{DockerConfig, DockerLogin, registry_names};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{AccessMode, AccessReport, ClusterReport};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Variable with the name of the user or robot, unless `--user` is given.
const USER: &str = "PORTOLAN_USER";
/// Variable with the password or secret, unless `--password-stdin` is given.
const PASSWORD: &str = "PORTOLAN_PASSWORD";

/// The name and the password for `portolan login`. On a terminal, it asks for the password.
pub(crate) fn typed_login(args: &CredentialArgs) -> Result<(String, String), CommandError> {
    let terminal = console::Term::stderr();
    match GivenCredentials::read(args, None, |name| std::env::var(name).ok().filter(|value| !value.is_empty())) {
        Ok(GivenCredentials::User { name, password }) => Ok((name, password.map_or_else(read_password, Ok)?)),
        Err(UsageError::PasswordMissing { name }) if terminal.is_term() => {
            terminal.write_str("Password: ")?;
            Ok((name, terminal.read_secure_line()?))
        }
        other => Err(CommandError::Usage(other.err().unwrap_or(UsageError::PasswordOfNobody))),
    }
}

/// Credentials for a request.
#[derive(Clone)]
pub struct ClientCredential {
    /// The whole `Authorization` header.
    authorization: String,
    /// Where they come from, for messages.
    origin: String,
    /// Name of the user or robot, if the credentials have one.
    name: Option<String>,
}

impl ClientCredential {
    /// The password or secret of a user or robot.
    pub fn password(name: &str, password: &str) -> Self {
        let authorization = format!("Basic {}", BASE64.encode(format!("{name}:{password}").as_bytes()));
        Self { authorization, origin: name.to_owned(), name: Some(name.to_owned()) }
    }

    /// The whole `Authorization` header.
    pub fn header(&self) -> &str {
        &self.authorization
    }

    /// Where the credentials come from, for messages.
    pub(crate) fn origin(&self) -> &str {
        &self.origin
    }

    /// Name of the user or robot; `None` for an admin token.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// A token in the text of a file or of another program. `Err` says that the text is none.
    pub fn token(text: &str, origin: String) -> Result<Self, String> {
        let text = text.trim();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("{origin}: it is not a token"));
        }
        Ok(Self { authorization: format!("Bearer {text}"), origin, name: name_in(text) })
    }

    fn of_docker(login: DockerLogin, registry: &str, file: &Path) -> Result<Self, String> {
        let origin = |name: &str| format!("{name}, the login for {registry} in {}", file.display());
        match login {
            DockerLogin::Password { name, password } => {
                Ok(Self { origin: origin(&name), ..Self::password(&name, &password) })
            }
            DockerLogin::Token(token) => {
                let name = name_in(&token).unwrap_or_else(|| "the token".to_owned());
                Self::token(&token, origin(&name))
            }
        }
    }
}

/// The user in a sign-in token, which is a JWT. The command line cannot verify it, and uses the name only to ask the
/// node about this user.
fn name_in(token: &str) -> Option<String> {
    let claims = BASE64URL_NOPAD.decode(token.split('.').nth(1)?.as_bytes()).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    claims["sub"].as_str().filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Credentials, or the reason why one of the places has none.
type FoundCredential = Result<ClientCredential, String>;

/// What the command line and the environment say about the credentials.
enum GivenCredentials {
    /// A user or robot with its password; `None` if standard input has it.
    User { name: String, password: Option<String> },
    /// The admin token in a file.
    TokenFile(PathBuf),
    /// Nothing.
    Nothing,
}

impl GivenCredentials {
    /// Reads the arguments and the variables of the environment.
    fn read(
        args: &CredentialArgs,
        token_file: Option<&Path>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, UsageError> {
        // An old `PORTOLAN_ADMIN_TOKEN_FILE` must not hide a user whose password is given.
        let from_environment = || variable(USER).filter(|_| args.password_stdin || token_file.is_none());
        let Some(name) = args.user.clone().or_else(from_environment) else {
            return match token_file {
                _ if args.password_stdin => Err(UsageError::PasswordOfNobody),
                Some(file) => Ok(Self::TokenFile(file.to_owned())),
                None => Ok(Self::Nothing),
            };
        };
        // That of a Kubernetes secret often ends with a line break.
        match variable(PASSWORD).map(|text| password_in(&text).to_owned()) {
            _ if args.password_stdin => Ok(Self::User { name, password: None }),
            None => Err(UsageError::PasswordMissing { name }),
            password => Ok(Self::User { name, password }),
        }
    }
}

/// Reads a password from a line of standard input. Each call reads the next line.
///
/// # Errors
/// Fails if there is no further line, or an empty one.
pub(crate) fn read_password() -> Result<String, CommandError> {
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(CommandError::file("standard input"))?;
    match password_in(&line) {
        "" => Err(CommandError::Usage(UsageError::EmptyPassword)),
        password => Ok(password.to_owned()),
    }
}

/// The password in a line, without the line break, and without the mark with which PowerShell and others begin a text.
fn password_in(line: &str) -> &str {
    let password = line.strip_prefix('\u{feff}').unwrap_or(line);
    let password = password.strip_suffix('\n').unwrap_or(password);
    password.strip_suffix('\r').unwrap_or(password)
}

/// The places that are the same for all nodes of a cluster.
struct CredentialPlaces {
    given: Option<ClientCredential>,
    token_file: Option<PathBuf>,
    /// Names under which docker may have stored a login for the server of the command.
    registries: Vec<String>,
    /// The logins that docker and podman have stored.
    stored: OnceCell<Vec<FoundCredential>>,
    /// Whether the mode of the cluster is `rehearse`.
    is_rehearsing: OnceCell<bool>,
}

impl CredentialPlaces {
    fn new(given: Option<ClientCredential>, token_file: Option<PathBuf>, registries: Vec<String>) -> Self {
        Self { given, token_file, registries, stored: OnceCell::new(), is_rehearsing: OnceCell::new() }
    }

    async fn stored(&self) -> Vec<FoundCredential> {
        self.stored.get_or_init(|| find_stored(&self.registries)).await.clone()
    }
}

/// The first login under one of these names in each file.
async fn find_stored(registries: &[String]) -> Vec<FoundCredential> {
    let mut found = Vec::new();
    let mut files = BTreeSet::new();
    for config in DockerConfig::read_all() {
        let Ok(config) = config.map_err(|error| found.push(Err(error.to_string()))) else { continue };
        // `REGISTRY_AUTH_FILE` often names the file of docker.
        if !files.insert(config.path().to_owned()) {
            continue;
        }

        for registry in registries {
            if let Some(login) = config.login(registry).await.transpose() {
                let login = login.map_err(|error| error.to_string());
                found.push(login.and_then(|login| ClientCredential::of_docker(login, registry, config.path())));
                break;
            }
        }
    }
    found
}

/// Signs a client in at one node.
pub(crate) struct SignIn {
    places: Arc<CredentialPlaces>,
    /// Whether this is the node that the command names. `--token-file` belongs to that one.
    is_named: bool,
    found: OnceCell<Vec<FoundCredential>>,
    /// Position of the credentials that the node has accepted last.
    accepted: Mutex<Option<usize>>,
}

impl SignIn {
    /// Evaluates the arguments of a command. Reads the password from standard input if they say so.
    ///
    /// # Errors
    /// Fails if a password or the name of its user is missing.
    pub(crate) fn from_args(
        args: &CredentialArgs,
        token_file: Option<&Path>,
        connection: &NodeConnection,
    ) -> Result<Self, CommandError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (given, token_file) =
            match GivenCredentials::read(args, token_file, variable).map_err(CommandError::Usage)? {
                GivenCredentials::User { name, password } => {
                    let password = password.map_or_else(read_password, Ok)?;
                    (Some(ClientCredential::password(&name, &password)), None)
                }
                GivenCredentials::TokenFile(file) => (None, Some(file)),
                GivenCredentials::Nothing => (None, None),
            };
        let (host, port) = connection.host();
        let registries = registry_names(&host, port);
        Ok(Self::at(CredentialPlaces::new(given, token_file, registries).into(), true))
    }

    /// Always uses these credentials.
    pub(crate) fn with(credential: ClientCredential) -> Self {
        Self::at(CredentialPlaces::new(Some(credential), None, Vec::new()).into(), true)
    }

    /// The same credentials at another node, which must not receive the admin token of this one.
    pub(crate) fn for_other_node(&self) -> Self {
        Self::at(Arc::clone(&self.places), false)
    }

    fn at(places: Arc<CredentialPlaces>, is_named: bool) -> Self {
        Self { places, is_named, found: OnceCell::new(), accepted: Mutex::new(None) }
    }

    /// The user or robot in the arguments or in the environment.
    pub(crate) fn given(&self) -> Option<&ClientCredential> {
        self.places.given.as_ref()
    }

    /// Whether the node has accepted some of the credentials.
    pub(crate) fn is_signed_in(&self) -> bool {
        self.accepted.lock().is_some()
    }

    /// The credentials that the node has accepted last.
    pub(crate) fn accepted(&self) -> Option<&ClientCredential> {
        let position = (*self.accepted.lock())?;
        self.found.get()?.get(position)?.as_ref().ok()
    }

    /// Whether the cluster permits every request, and records those that it would refuse.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) async fn is_rehearsing(&self, connection: &NodeConnection) -> Result<bool, ClientError> {
        let read = || async {
            let response = connection.send(&NodeRequest::get(READ_ACCESS.route.target(&[]))).await?;
            // Nodes of older versions have no mode.
            let access = connection.parse::<AccessReport>(&response.body);
            Ok::<_, ClientError>(access.is_ok_and(|access| access.mode == AccessMode::Rehearse))
        };
        self.places.is_rehearsing.get_or_try_init(read).await.copied()
    }

    /// Looks for credentials, unless that was done before.
    ///
    /// # Errors
    /// Fails if a node on this machine does not say which one it is.
    pub(crate) async fn prepare(&self, connection: &NodeConnection) -> Result<(), ClientError> {
        self.find(connection).await.map(drop)
    }

    /// Name of the user or robot in the first credentials that have one.
    ///
    /// # Errors
    /// Those of [`Self::prepare`].
    pub(crate) async fn user_name(&self, connection: &NodeConnection) -> Result<Option<String>, ClientError> {
        let found = self.find(connection).await?;
        Ok(found.iter().flatten().find_map(|credential| credential.name.clone()))
    }

    /// The `Authorization` header for requests about images, which no admin token permits; `None` without a user or
    /// robot.
    ///
    /// # Errors
    /// Those of [`Self::prepare`].
    pub(crate) async fn image_authorization(&self, connection: &NodeConnection) -> Result<Option<String>, ClientError> {
        let named = self.find(connection).await?.iter().flatten().find(|credential| credential.name.is_some());
        Ok(named.map(|credential| credential.header().to_owned()))
    }

    /// Sends a request with the credentials that the node has accepted last, then with the others, until the node
    /// accepts some.
    ///
    /// # Errors
    /// Fails if the node does not answer in time. If it accepts none of the credentials, the error names them.
    pub(crate) async fn send(
        &self,
        connection: &NodeConnection,
        request: &NodeRequest<'_>,
    ) -> Result<NodeResponse, ClientError> {
        let found = self.find(connection).await?;
        let first = *self.accepted.lock();
        let others = (0..found.len()).filter(|at| Some(*at) != first);
        let mut attempts = Vec::new();
        let mut refusal = None;
        let mut rejected_login = None;

        for at in first.into_iter().chain(others) {
            let credential = match &found[at] {
                Ok(credential) => credential,
                Err(reason) => {
                    attempts.push(reason.clone());
                    continue;
                }
            };
            let response = connection.send(&request.signed(credential.header())).await?;
            if !is_refused(&request.method, response.status) {
                let is_new = self.accepted.lock().replace(at) != Some(at);
                if let Some(rejected) = rejected_login.filter(|_| is_new && self.is_named) {
                    eprintln!("warning: the node refuses {rejected}; continuing with {}", credential.origin);
                }
                return Ok(response);
            }

            let error = connection.response_error(&response);
            if response.status == 401 {
                attempts.push(format!("{}: {}", credential.origin, error.reason()));
                rejected_login = rejected_login.or(credential.name.is_some().then_some(&credential.origin));
            } else {
                refusal.get_or_insert_with(|| sent_as(error, &credential.origin));
            }
        }
        let server = connection.server().to_owned();
        Err(refusal.unwrap_or(ClientError::Unauthorized { server, attempts }))
    }

    /// Boxed for the same reason as [`NodeConnection::send`].
    fn find<'a>(&'a self, connection: &'a NodeConnection) -> BoxFuture<'a, Result<&'a [FoundCredential], ClientError>> {
        Box::pin(async move {
            let found = self.found.get_or_try_init(|| self.search(connection)).await?;
            Ok(found.as_slice())
        })
    }

    async fn search(&self, connection: &NodeConnection) -> Result<Vec<FoundCredential>, ClientError> {
        if let Some(given) = &self.places.given {
            return Ok(vec![Ok(given.clone())]);
        }
        if let Some(file) = self.places.token_file.as_deref().filter(|_| self.is_named) {
            return Ok(vec![token_in(file)]);
        }
        let mut found: Vec<FoundCredential> = self.places.stored().await;
        let (host, port) = connection.host();
        if is_local(&host, port).await {
            found.extend(admin_tokens(connection).await?);
        }
        Ok(found)
    }
}

/// Whether other credentials may get another response. A node that cannot verify some of them responds with 503, and a
/// change with this response may have been applied.
fn is_refused(method: &Method, status: u16) -> bool {
    matches!(status, 401 | 403) || status == 503 && *method == Method::GET
}

/// Adds to the refusal of a known client who that was.
fn sent_as(mut error: ClientError, origin: &str) -> ClientError {
    if let ClientError::Refused { status: 403, reasons, .. } = &mut error {
        reasons.push(format!("the request was sent as {origin}"));
    }
    error
}

/// The token in a file that the user has given.
fn token_in(file: &Path) -> FoundCredential {
    let origin = format!("the admin token in {}", file.display());
    match read_text(file) {
        Ok(text) => ClientCredential::token(&text, origin),
        Err(error) => Err(format!("{origin}: {error}")),
    }
}

/// Looks for the admin token of the connected node in the usual data folders on this machine.
async fn admin_tokens(connection: &NodeConnection) -> Result<Vec<FoundCredential>, ClientError> {
    let (name, cluster, node) = identify(connection).await?;
    let tokens = admin::candidate_folders(&name).into_iter().map(|folder| {
        let token = admin::read_token(&folder, &cluster, node)?;
        ClientCredential::token(&token, format!("the admin token in {}", folder.display()))
    });
    Ok(tokens.collect())
}

/// Name of the connected node, id of its cluster, and id of the node.
async fn identify(connection: &NodeConnection) -> Result<(String, String, NodeId), ClientError> {
    let response = connection.send(&NodeRequest::get(READ_ACCESS.route.target(&[]))).await?;
    if response.status == 200 {
        let AccessReport { node, cluster_id, node_id, .. } = connection.parse(&response.body)?;
        return Ok((node, cluster_id, NodeId(node_id)));
    }
    if response.status != 404 {
        return Err(connection.response_error(&response));
    }
    // A node of an older version, in which everybody may read the status.
    let response = connection.send(&NodeRequest::get(READ_CLUSTER.route.target(&[]))).await?;
    if response.status != 200 {
        return Err(connection.response_error(&response));
    }
    let cluster: ClusterReport = connection.parse(&response.body)?;
    let node = cluster.nodes.into_iter().find(|node| node.id == cluster.asked);
    Ok((node.map(|node| node.name).unwrap_or_default(), cluster.cluster_id, NodeId(cluster.asked)))
}

/// Whether a node is on this machine: its host name resolves only to addresses of this machine.
pub(crate) async fn is_local(host: &str, port: u16) -> bool {
    let Ok(addresses) = tokio::net::lookup_host((host, port)).await else { return false };
    let addresses: Vec<SocketAddr> = addresses.collect();
    !addresses.is_empty() && addresses.iter().all(|address| is_own_address(address.ip()))
}

#[cfg(test)]
mod tests;
