//! The HTTP client of the command line. It needs only the public address of one node, and signs itself in when the node
//! demands that.

use crate::cli::{CredentialArgs, ServerArgs};
use crate::credentials::{ClientCredential, SignIn};
use crate::node_connection::NodeConnection;
use crate::node_route::{HANDSHAKE_TIMEOUT, NodeRoute};
use crate::request::{DownloadSlot, NodeRequest, NodeResponse, TIMEOUT};
use crate::response_warnings::ResponseWarnings;
use futures::future::BoxFuture;
use http::Method;
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_config::data_dir::DEFAULT_CONFIG;
use portolan_config::own_node::{DEFAULT_SERVER, own_config, own_data_dir};
use portolan_https::{ResponseBody, SendError};
pub use portolan_process::client_error::ClientError;
use portolan_process::error::CommandError;
use portolan_registry::AccessMode;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Time limit for the begin of a download. The node may look for a copy of a blob meanwhile.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// A report of a node.
pub struct ReportResponse<T> {
    /// The parsed report. Its texts are printable, unless the request was strict.
    pub data: T,
    /// The report as JSON.
    pub json: String,
    /// `ETag` of the content, if the node sends one.
    pub etag: Option<String>,
    /// Warnings and staleness.
    pub warnings: ResponseWarnings,
}

impl<T> ReportResponse<T> {
    /// Whether a leader confirmed the content.
    pub(crate) const fn is_confirmed(&self) -> bool {
        self.warnings.stale.is_none()
    }
}

/// A client of one node.
#[derive(Clone)]
pub struct NodeClient {
    connection: NodeConnection,
    /// `None`: the client never has credentials.
    sign_in: Option<Arc<SignIn>>,
}

impl NodeClient {
    /// Creates a client of the node at `server`, `host:port` or a URL, that never has credentials.
    ///
    /// # Errors
    /// Fails if the address is invalid, or the client cannot be created.
    pub fn new(server: &str) -> Result<Self, ClientError> {
        Ok(Self { connection: NodeConnection::open(server, None)?, sign_in: None })
    }

    /// The same for the server arguments of a command.
    ///
    /// # Errors
    /// Fails if the address is invalid, there are no CA certificates, or the client cannot be created.
    pub(crate) fn without_credentials(args: &ServerArgs) -> Result<Self, ClientError> {
        Ok(Self { connection: NodeConnection::open(&args.server, args.ca.as_deref())?, sign_in: None })
    }

    /// Creates a client for the server arguments of a command. It signs itself in.
    ///
    /// # Errors
    /// Fails if the arguments are invalid, there are no CA certificates, or the client cannot be created.
    pub fn from_args(args: &ServerArgs) -> Result<Self, CommandError> {
        Self::signing_in(&args.server, args.ca.as_deref(), &args.credentials, args.token_file.as_deref())
    }

    /// The same for a server that the arguments do not name. `token_file` has the admin token of the node.
    ///
    /// # Errors
    /// Those of [`Self::from_args`].
    pub fn signing_in(
        server: &str,
        ca: Option<&Path>,
        credentials: &CredentialArgs,
        token_file: Option<&Path>,
    ) -> Result<Self, CommandError> {
        if server == DEFAULT_SERVER && own_data_dir().is_none() && own_config() != Path::new(DEFAULT_CONFIG) {
            eprintln!(
                "warning: PORTOLAN_CONFIG={} is no readable configuration; asking {server}",
                own_config().display()
            );
        }
        let connection = NodeConnection::open(server, ca)?;
        let sign_in = SignIn::from_args(credentials, token_file, &connection)?;
        Ok(Self { connection, sign_in: Some(Arc::new(sign_in)) })
    }

    /// Creates a client of the node at `server` that has these credentials.
    ///
    /// # Errors
    /// Those of [`Self::new`].
    pub fn signed_in(server: &str, credential: ClientCredential) -> Result<Self, ClientError> {
        let connection = NodeConnection::open(server, None)?;
        Ok(Self { connection, sign_in: Some(Arc::new(SignIn::with(credential))) })
    }

    /// The same client with only this credential.
    pub(crate) fn with_credential(self, credential: ClientCredential) -> Self {
        Self { sign_in: Some(Arc::new(SignIn::with(credential))), ..self }
    }

    /// Creates a client of another node of the cluster. It trusts the same CA certificates and has the same
    /// credentials, but not the admin token of this node.
    ///
    /// # Errors
    /// Fails if the address is invalid, or would change between plain HTTP and TLS.
    pub fn for_server(&self, server: &str) -> Result<Self, ClientError> {
        let sign_in = self.sign_in.as_ref().map(|sign_in| Arc::new(sign_in.for_other_node()));
        Ok(Self { connection: self.connection.to_server(server)?, sign_in })
    }

    /// Reads the trusted CA certificates again, because the cluster may have replaced its CA.
    ///
    /// # Errors
    /// Fails if there are none now. The client then trusts the same ones as before.
    pub(crate) fn renew_trust(&mut self) -> Result<(), ClientError> {
        self.connection.renew_trust()
    }

    /// The connection, and the `Authorization` header for requests of images.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub async fn for_images(&self) -> Result<(NodeConnection, Option<String>), ClientError> {
        self.connection.detect_tls(TIMEOUT).await?;
        let Some(sign_in) = &self.sign_in else { return Ok((self.connection.clone(), None)) };
        Ok((self.connection.clone(), sign_in.image_authorization(&self.connection).await?))
    }

    /// Checks that the credentials count for images. `purpose` says what the command does with them.
    ///
    /// # Errors
    /// Fails if the node does not answer, or demands a user or robot that the command does not have.
    pub async fn require_account(&self, purpose: &'static str) -> Result<(), ClientError> {
        if self.call(&READ_ACCESS, &[]).await?.data.mode != AccessMode::Enforce {
            return Ok(());
        }

        match self.send(NodeRequest::get("/v2/")).await {
            Err(ClientError::Unauthorized { .. }) if self.user_name().await?.is_none() => {
                Err(ClientError::NeedsAccount { purpose })
            }
            result => result.map(drop),
        }
    }

    /// Address of the node, as given.
    pub fn server(&self) -> &str {
        self.connection.server()
    }

    /// The route to the node. Its scheme is final after the first response.
    pub fn route(&self) -> &NodeRoute {
        self.connection.route()
    }

    /// Whether the server has HTTPS, for a command that sends no request. Without a scheme and an answer, it has not.
    pub(crate) async fn speaks_tls(&self) -> bool {
        let detected = self.connection.detect_tls(HANDSHAKE_TIMEOUT).await;
        // Apart from silence, an error is about the CA certificates, which only a server with TLS needs.
        detected.is_err_and(|error| !error.is_silence()) || self.route().is_secure()
    }

    /// Host and port of the node.
    pub(crate) fn host(&self) -> (String, u16) {
        self.connection.host()
    }

    /// The `Authorization` header with the name and the password or secret that the user of the command has given.
    pub(crate) fn given_login(&self) -> Option<&str> {
        Some(self.sign_in.as_ref()?.given()?.header())
    }

    /// Finds the credentials for a change. Errors of the following request then concern the change itself.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) async fn prepare_change(&self) -> Result<(), ClientError> {
        match &self.sign_in {
            Some(sign_in) => sign_in.prepare(&self.connection).await,
            None => Ok(()),
        }
    }

    /// Name of the user or robot in the credentials of this client, if they have one.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) async fn user_name(&self) -> Result<Option<String>, ClientError> {
        match &self.sign_in {
            Some(sign_in) => sign_in.user_name(&self.connection).await,
            None => Ok(None),
        }
    }

    /// The credentials that the node has accepted last.
    pub(crate) fn accepted_credential(&self) -> Option<&ClientCredential> {
        self.sign_in.as_ref()?.accepted()
    }

    /// Sends a request and returns the response, whatever its status. A request without credentials gets those of the
    /// client: a change always, and a read unless the cluster is open.
    ///
    /// # Errors
    /// Fails if the node does not answer in time, or accepts none of the credentials.
    pub fn send<'a>(&'a self, request: NodeRequest<'a>) -> BoxFuture<'a, Result<NodeResponse, ClientError>> {
        // Not an `async fn`: the compiler repeats the body of one beside each command that awaits it.
        Box::pin(self.send_with_credentials(request))
    }

    async fn send_with_credentials(&self, request: NodeRequest<'_>) -> Result<NodeResponse, ClientError> {
        let Some(sign_in) = self.sign_in.as_ref().filter(|_| request.authorization.is_none()) else {
            return self.connection.send(&request).await;
        };
        let is_first_read = request.method == Method::GET && !sign_in.is_signed_in();
        // The report about this mode would otherwise list the commands of an admin as requests of nobody.
        let is_rehearsing = is_first_read && sign_in.is_rehearsing(&self.connection).await?;
        if is_first_read && !is_rehearsing {
            let response = self.connection.send(&request).await?;
            if response.status != 401 {
                return Ok(response);
            }
        }
        match sign_in.send(&self.connection, &request).await {
            Err(refusal @ ClientError::Unauthorized { .. }) if is_rehearsing => {
                let response = self.connection.send(&request).await?;
                if response.status == 401 { Err(refusal) } else { Ok(response) }
            }
            result => result,
        }
    }

    /// Sends a GET request and returns the body of the successful response piece by piece, from this offset.
    ///
    /// # Errors
    /// Fails if the node does not answer, or returns an error.
    pub async fn download(&self, target: &str, offset: u64) -> Result<ResponseBody, ClientError> {
        let slot = DownloadSlot { offset, ..DownloadSlot::default() };
        let request = NodeRequest { timeout: DOWNLOAD_TIMEOUT, download: Some(&slot), ..NodeRequest::get(target) };
        let response = self.send(request).await?;
        slot.body.into_inner().ok_or_else(|| self.response_error(&response))
    }

    /// Creates the error of a download that ended early.
    pub fn connection_error(&self, source: SendError) -> ClientError {
        self.connection.connection_error(source)
    }

    /// Sends a GET request and returns the body of the `200`.
    ///
    /// # Errors
    /// Fails if the node does not answer, or returns an error.
    pub async fn get(&self, target: &str) -> Result<String, ClientError> {
        self.get_within(target, TIMEOUT).await
    }

    /// The same with another time limit.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub(crate) async fn get_within(&self, target: &str, timeout: Duration) -> Result<String, ClientError> {
        let response = self.send(NodeRequest { timeout, ..NodeRequest::get(target) }).await?;
        if response.status == 200 { Ok(response.body) } else { Err(self.response_error(&response)) }
    }

    /// Parses a body. Ignores fields that this version does not know.
    ///
    /// # Errors
    /// Fails if the body has another format.
    pub fn parse<T: DeserializeOwned>(&self, text: &str) -> Result<T, ClientError> {
        self.connection.parse(text)
    }

    /// Converts an error response into an error.
    pub(crate) fn response_error(&self, response: &NodeResponse) -> ClientError {
        self.connection.response_error(response)
    }

    /// Creates the error about a body that cannot be parsed.
    pub(crate) fn parse_error(&self, source: serde_json::Error) -> ClientError {
        self.connection.parse_error(source)
    }
}

#[cfg(test)]
mod tests;
