//! Changes through the admin API. The client adds its credentials.

use super::terminal::print_line;
use crate::cli::QueryArgs;
use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::request::{NodeRequest, TIMEOUT};
use http::Method;
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_config::text_file::read_text;
use portolan_process::error::CommandError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::Duration;

/// Factor for the time limit of a change, which may have to wait for a leader.
const TIMEOUT_FACTOR: u32 = 3;

pub struct ChangeRequest<'a> {
    method: Method,
    target: &'a str,
    if_match: Option<String>,
    body: Option<String>,
    timeout: Duration,
}

impl<'a> ChangeRequest<'a> {
    /// Replaces the resource at `target`.
    ///
    /// # Errors
    /// Fails if `wanted` cannot be written as JSON.
    pub fn put(target: &'a str, wanted: &impl Serialize) -> std::io::Result<Self> {
        let body = serde_json::to_string(wanted).map_err(std::io::Error::other)?;
        Ok(Self::put_json(target, body))
    }

    /// [`Self::put`] with the JSON as a text.
    pub(super) fn put_json(target: &'a str, body: String) -> Self {
        Self::new(Method::PUT, target).with_body(body)
    }

    /// Creates a resource in the list at `target`.
    ///
    /// # Errors
    /// Fails if `wanted` cannot be written as JSON.
    pub fn create(target: &'a str, wanted: &impl Serialize) -> std::io::Result<Self> {
        Ok(Self { method: Method::POST, ..Self::put(target, wanted)? })
    }

    /// Starts the action at `target`.
    pub const fn post(target: &'a str) -> Self {
        Self::new(Method::POST, target)
    }

    /// Deletes the resource at `target`.
    pub const fn delete(target: &'a str) -> Self {
        Self::new(Method::DELETE, target)
    }

    /// Sends this JSON.
    pub(super) fn with_body(self, body: String) -> Self {
        Self { body: Some(body), ..self }
    }

    /// Allows the node more time for its response.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Makes the change only if the content still has this `ETag`.
    pub(super) fn with_if_match(self, etag: Option<String>) -> Self {
        Self { if_match: etag, ..self }
    }

    const fn new(method: Method, target: &'a str) -> Self {
        Self { method, target, if_match: None, body: None, timeout: TIMEOUT.saturating_mul(TIMEOUT_FACTOR) }
    }

    /// The request for any node.
    pub(super) fn to_request(&self) -> NodeRequest<'_> {
        NodeRequest {
            method: self.method.clone(),
            if_match: self.if_match.as_deref(),
            body: self.body.clone(),
            timeout: self.timeout,
            ..NodeRequest::get(self.target)
        }
    }
}

/// Calls an operation, and returns its report, parsed and as JSON.
///
/// # Errors
/// Those of [`send_change`].
pub async fn call<R: EndpointReply<Report: DeserializeOwned>, B: Serialize, S>(
    client: &NodeClient,
    AdminEndpoint { route, .. }: &AdminEndpoint<R, B, S>,
    parameters: &[(&str, &str)],
    body: &B,
) -> Result<(R::Report, String), CommandError> {
    let target = route.target(parameters);
    if route.method == Method::GET {
        return Ok(client.read(&target).await?);
    }
    let body = route.body.map(|_| serde_json::to_string(body)).transpose().map_err(std::io::Error::other)?;
    request_change(client, ChangeRequest { body, ..ChangeRequest::new(route.method.clone(), &target) }).await
}

/// Sends a change, and prints the response as JSON or as the text of `render`.
///
/// # Errors
/// Fails if the node refuses the change or does not answer, or accepts none of the credentials.
pub async fn send_change<T: DeserializeOwned>(
    client: &NodeClient,
    change: ChangeRequest<'_>,
    args: &QueryArgs,
    render: impl FnOnce(&T) -> String,
) -> Result<(), CommandError> {
    let (data, json) = request_change(client, change).await?;
    print_line(&if args.json { json.trim_end().to_owned() } else { render(&data) })?;
    Ok(())
}

/// Sends a change, and returns the response, parsed and as JSON.
///
/// # Errors
/// Those of [`send_change`].
pub async fn request_change<T: DeserializeOwned>(
    client: &NodeClient,
    change: ChangeRequest<'_>,
) -> Result<(T, String), CommandError> {
    let json = response_to(client, &change).await?;
    Ok((client.parse(&json)?, json))
}

/// Sends a change, and returns the body of the `200`.
///
/// # Errors
/// Those of [`send_change`].
pub(super) async fn response_to(client: &NodeClient, change: &ChangeRequest<'_>) -> Result<String, CommandError> {
    client.prepare_change().await?;
    let response = client.send(change.to_request()).await.map_err(change_error)?;
    if response.status == 200 { Ok(response.body) } else { Err(change_error(client.response_error(&response))) }
}

/// Sends a change, and returns the response as a report. The client has its credentials already. [`change_error`]
/// converts the error.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn reported_change<T: DeserializeOwned>(
    client: &NodeClient,
    change: &ChangeRequest<'_>,
) -> Result<ReportResponse<T>, ClientError> {
    let response = client.send(change.to_request()).await?;
    if response.status == 200 { client.parse_report(response) } else { Err(client.response_error(&response)) }
}

/// Converts the error of a change. The change may have been applied despite some errors.
pub(super) fn change_error(error: ClientError) -> CommandError {
    if error.may_have_applied() { CommandError::UncertainChange(error) } else { error.into() }
}

/// Prints the JSON or the lines of a report, and fails unless it is ok.
pub(crate) fn finish(query: &QueryArgs, json: &str, lines: &[String], is_ok: bool) -> Result<(), CommandError> {
    print_line(&if query.json { json.trim_end().to_owned() } else { lines.join("\n") })?;
    if is_ok { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

/// Reads the text file of an option.
pub(crate) fn read_file(path: Option<&Path>) -> Result<Option<String>, CommandError> {
    path.map(|path| read_text(path).map_err(CommandError::file(path))).transpose()
}
