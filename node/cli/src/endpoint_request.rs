//! Requests to the operations of the admin API. The declaration of an operation yields the method, the path, and the
//! types of the body and the report.

use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::lenient;
use crate::printable_report::printable_report;
use crate::request::{NodeRequest, NodeResponse, TIMEOUT};
use futures::future::BoxFuture;
use http::Method;
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_api::endpoints::cluster::READ_CLUSTER;
use portolan_registry::ClusterReport;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::time::Duration;

/// Default time limit of a change, which may have to wait for a leader.
const CHANGE_TIMEOUT: Duration = TIMEOUT.saturating_mul(3);

/// A request for the report `T`. It can be awaited once it has its body `B`.
#[must_use = "a request is only sent when it is awaited"]
pub struct EndpointRequest<'a, T, B = ()> {
    pub(crate) client: &'a NodeClient,
    pub(crate) request: NodeRequest<'a>,
    /// The statuses that come with a report, and their descriptions.
    replies: &'static [(u16, &'static str)],
    is_dry_run: bool,
    parse: fn(&str) -> serde_json::Result<T>,
    missing_body: PhantomData<fn(B)>,
}

impl NodeClient {
    /// Creates a request to an operation. It fails if the node refuses it, does not answer, or returns a report that
    /// cannot be parsed. A change that the node may have applied fails with [`ClientError::UncertainChange`].
    pub fn call<R: EndpointReply<Report: DeserializeOwned>, B, S>(
        &self,
        AdminEndpoint { route, .. }: &AdminEndpoint<R, B, S>,
        parameters: &[(&'static str, &str)],
    ) -> EndpointRequest<'_, R::Report, B> {
        let timeout = if route.method == Method::GET { TIMEOUT } else { CHANGE_TIMEOUT };
        EndpointRequest {
            client: self,
            request: NodeRequest {
                method: route.method.clone(),
                timeout,
                ..NodeRequest::get(route.target(parameters))
            },
            replies: route.replies,
            is_dry_run: parameters.contains(&("dry_run", "true")),
            parse: |json| lenient::parse(&printable_report(json)),
            missing_body: PhantomData,
        }
    }

    /// Creates a request for the status of the cluster, which many commands need.
    pub fn cluster(&self) -> EndpointRequest<'_, ClusterReport> {
        self.call(&READ_CLUSTER, &[])
    }
}

impl<'a, T, B> EndpointRequest<'a, T, B> {
    /// Sends this body as JSON.
    pub fn body(self, body: &B) -> EndpointRequest<'a, T>
    where
        B: Serialize,
    {
        let Self { client, mut request, replies, is_dry_run, parse, .. } = self;
        request.body = Some(serde_json::to_string(body).expect("all keys in a body of the admin API are texts"));
        EndpointRequest { client, request, replies, is_dry_run, parse, missing_body: PhantomData }
    }

    /// Sets the time limit for the response.
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.request.timeout = timeout;
        self
    }

    /// Makes the change only if the content still has this `ETag`, so that it cannot overwrite that of another client.
    pub fn if_match(mut self, etag: Option<String>) -> Self {
        self.request.if_match = etag;
        self
    }

    /// Refuses settings that this version does not know: a command that writes the others back would remove them.
    pub fn strict(self) -> Self
    where
        T: DeserializeOwned,
    {
        Self { parse: |json| serde_json::from_str(json), ..self }
    }
}

impl<'a, T: 'a> IntoFuture for EndpointRequest<'a, T> {
    type Output = Result<ReportResponse<T>, ClientError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let is_change = self.request.method != Method::GET;
            let may_apply = is_change && !self.is_dry_run;
            let marked = |error: ClientError| if may_apply { error.of_change() } else { error };
            if is_change {
                self.client.prepare_change().await?;
            }
            let NodeResponse { body: json, etag, warnings, .. } =
                send(self.client, self.request, self.replies).await.map_err(marked)?;
            let data = (self.parse)(&json).map_err(|source| marked(self.client.parse_error(source)))?;
            Ok(ReportResponse { data, warnings: warnings.with_json(&json), json, etag })
        })
    }
}

/// Returns a response with the status of one of the `replies`. Boxed and without type parameters, so that the compiler
/// does not repeat it for each report.
fn send<'a>(
    client: &'a NodeClient,
    request: NodeRequest<'a>,
    replies: &'static [(u16, &str)],
) -> BoxFuture<'a, Result<NodeResponse, ClientError>> {
    Box::pin(async move {
        let response = client.send(request).await?;
        let has_report = replies.iter().any(|(status, _)| *status == response.status);
        if has_report { Ok(response) } else { Err(client.response_error(&response)) }
    })
}

#[cfg(test)]
mod tests;
