//! `/api/v1/`: finds the endpoint of a request.

use crate::call::AuthorizedRequest;
use crate::endpoint::dry_run;
use crate::endpoint::{AdminRight, AnyEndpoint, BoundHandler, EndpointSubject, SubjectScope};
use crate::endpoints;
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::{Query, segments};
use crate::protocol::route::{RouteError, is_read};
use axum::body::Body;
use http::{Method, Response};
use portolan_auth::{Action, AdminAudit, Identity, Need, Who};
use portolan_registry::TrashTarget;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The operations of one path.
#[derive(Default)]
pub(crate) struct AdminPath {
    endpoints: Vec<&'static dyn AnyEndpoint>,
    /// Value of the `Allow` header.
    pub(crate) allow: String,
}

/// All paths by their templates. A fixed segment sorts before a variable one, and thus takes precedence.
pub(crate) static PATHS: LazyLock<BTreeMap<&str, AdminPath>> = LazyLock::new(|| {
    let mut paths = BTreeMap::<_, AdminPath>::new();
    for (_, endpoint) in endpoints::all() {
        let (path, method) = (paths.entry(endpoint.route().path).or_default(), endpoint.route().method);
        path.allow += if path.endpoints.is_empty() { "" } else { ", " };
        path.allow += if is_read(method) { "GET, HEAD" } else { method.as_str() };
        path.endpoints.push(endpoint);
    }
    paths
});

/// A request with its endpoint and its subject.
pub(crate) struct AdminRequest {
    right: AdminRight,
    scope: SubjectScope,
    is_secret: bool,
    /// Whether the endpoint takes the parameter `dry_run`, or does not exist.
    pub(crate) has_dry_run: bool,
    /// An unsupported method fails only after the permission check, so that clients without permission do not learn
    /// which methods a path has.
    handler: Result<BoundHandler, RouteError>,
}

/// Routes a request. `rest` is the path after the prefix, still percent-encoded.
pub(crate) fn route(method: &Method, rest: &str, query: &Query) -> Result<(Action, AdminRequest), RouteError> {
    let segments = segments(rest);
    let (_, path) = PATHS.iter().find(|(template, _)| matches(template, &segments)).ok_or(RouteError::NoSuchPath)?;
    let reads = is_read(method);
    let mut alike = path.endpoints.iter().filter(|endpoint| is_read(endpoint.route().method) == reads);
    let endpoint = alike.clone().find(|endpoint| reads || endpoint.route().method == method);
    let (right, audit) = match endpoint.or(alike.next()) {
        Some(endpoint) => (endpoint.route().right, endpoint.route().audit),
        None => {
            let declared = path.endpoints.iter().find_map(|endpoint| endpoint.route().other_methods);
            (declared.unwrap_or(if reads { AdminRight::OBSERVERS } else { AdminRight::ADMINS }), AdminAudit::Usual)
        }
    };
    let (mut scope, handler) = match endpoint.map(|endpoint| endpoint.bind(query)) {
        Some((scope, handler)) => (scope, Ok(handler)),
        None => {
            let scope = TrashTarget::of_query(query).map_or(SubjectScope::Invalid, |target| target.scope());
            (scope, Err(RouteError::Method { allow: &path.allow }))
        }
    };
    // An ambiguous change requires a role in the cluster, although its handler would ignore one of the two.
    if !reads && query.get("image").is_some() && query.get("prefix").is_some() {
        scope = SubjectScope::Cluster;
    }
    let need = if let AdminRight::Fixed(need) = right { need } else { Need::Handler };
    let action = if reads { Action::ReadAdmin { need, audit } } else { Action::ChangeAdmin { need, audit } };
    let is_secret = endpoint.is_some_and(|endpoint| endpoint.route().is_secret);
    let has_dry_run =
        endpoint.is_none_or(|endpoint| endpoint.route().parameters.iter().any(|one| one.name == dry_run::PARAMETER));
    Ok((action, AdminRequest { right, scope, is_secret, has_dry_run, handler }))
}

/// Whether a path has the form of a template. Paths contain no repository names, so an escaped slash matches nothing.
fn matches(template: &str, segments: &[Cow<'_, str>]) -> bool {
    let fits = |(word, segment): (&str, &Cow<'_, str>)| {
        word == segment || (word.starts_with('{') && !segment.is_empty() && !segment.contains('/'))
    };
    template.split('/').count() == segments.len() && template.split('/').zip(segments).all(fits)
}

impl AdminRequest {
    /// The need that follows from the subject. The admin token has no roles, but may use all repositories here.
    pub(crate) fn need(&self, identity: &Identity) -> Option<Need<'_>> {
        let is_checked = matches!(self.right, AdminRight::OnSubject { .. }) && !matches!(identity.who, Who::AdminToken);
        is_checked.then(|| self.right.need(&self.scope))
    }

    pub(crate) async fn handle(self, call: AuthorizedRequest) -> Result<Response<Body>, ApiError> {
        let response = self.handler?(call).await?;
        Ok(if self.is_secret { headers::unstored(response) } else { response })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Method, Query, SubjectScope, route};
    use crate::endpoints::nodes::{DRAIN_NODE, UNDRAIN_NODE};

    #[test]
    fn a_variable_segment_is_one_name() {
        let exists = |path| route(&Method::GET, path, &Query::default()).is_ok();
        assert!(exists("nodes/eu-1/drain") && exists("users/alice@example.org"));
        for path in ["repos/team", "nodes/", "nodes//drain", "nodes/eu-1/", "nodes/eu-1/drain/x", "nodes/a%2Fdrain"] {
            assert!(!exists(path), "{path}");
        }
    }

    #[test]
    fn the_values_of_a_client_cannot_select_another_operation() {
        let target = DRAIN_NODE.route.target(&[("with", "{name}&x"), ("name", "a/remove?"), ("dry_run", "true")]);
        assert_eq!(target, "/api/v1/nodes/a%2Fremove%3F/drain?with=%7Bname%7D%26x&dry_run=true");
    }

    #[test]
    #[should_panic(expected = "undrainNode does not declare the parameter with")]
    fn a_client_cannot_send_a_parameter_that_the_operation_would_ignore() {
        drop(UNDRAIN_NODE.route.target(&[("name", "eu-1"), ("with", "eu-2")]));
    }

    #[test]
    fn the_query_names_the_repository_whose_role_is_needed() {
        for (request, query, expected) in [
            ("GET repos", "", None),
            ("GET repos", "name=team/app&prefix=other", Some("team/app")),
            ("GET repos", "prefix=team%2Fapp%2F", Some("team/app")),
            ("GET repos", "prefix=", None),
            ("GET repos", "name=", None),
            ("GET replication", "image=team/app:v1", Some("team/app")),
            ("GET replication", "image=TEAM", None),
            ("GET replication", "name=team/app", None),
            ("GET lifecycle", "name=team/app&prefix=other", Some("other")),
            ("GET usage", "name=team/app", None),
            ("GET holds", "prefix=team&image=secret/x:1", Some("team")),
            ("GET gc/explain", "image=team/app:v1", Some("team/app")),
            ("GET gc/explain", "name=team/app", Some("team/app")),
            ("GET gc/explain", "prefix=team/app", None),
            ("GET gc/explain", "image=team/app:v1&digest=sha256:00", None),
            ("GET tags", "image=secret/x:1&repo=team/app&repo=secret/x", Some("team/app")),
            ("GET tags", "image=team/app:v1", None),
            ("GET images", "repo=team/app&image=secret/x:1", Some("secret/x")),
            ("POST purge", "prefix=team", Some("team")),
            ("POST purge", "prefix=", None),
            ("POST purge", "image=team/app:v1", Some("team/app")),
            ("POST purge", "image=team/app:v1&prefix=team/app", None),
            ("PUT repos", "image=secret/x&prefix=team", None),
            ("PUT repos", "image=team/app:v1", None),
            ("PUT repos", "name=team", None),
        ] {
            let (method, path) = request.split_once(' ').unwrap();
            let scope = route(&method.parse().unwrap(), path, &Query::parse(query)).unwrap().1.scope;
            let repo = if let SubjectScope::Repository(repo) = &scope { Some(repo.as_str()) } else { None };
            assert_eq!(repo, expected, "{request}?{query}");
        }
    }
}
