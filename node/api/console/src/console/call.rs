//! A request for a page, with the person who sends it.

use super::address::HOME;
use super::client::ApiClient;
use super::copy_queues::CopyQueues;
use super::refusal::PageRefusal;
use super::same_origin::is_same_origin;
use super::session::BrowserSession;
use super::state::{ConsoleSection, ConsoleState};
use axum::extract::Request;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use portolan_api::authorize::{identify, may_call};
use portolan_api::client_info::ClientInfo;
use portolan_api::endpoint::AdminRoute;
use portolan_api::external_url::external_url;
use portolan_api::query::{Query, decode};
use portolan_api::request_body::read_small_body;
use portolan_auth::{Access, AccessDenied, Action, AdminAudit, Credentials, Defect, Identity, Need};
use portolan_oci::RepoName;
use portolan_registry::{Registry, RepoPrefix, Role};
use std::net::IpAddr;
use std::sync::Arc;

/// What a page gets.
pub(crate) struct PageCall {
    pub(crate) registry: Arc<Registry>,
    /// The API, with the rights of this person.
    pub(crate) api: ApiClient,
    /// The person, or an anonymous client.
    pub(crate) identity: Arc<Identity>,
    /// Address of the browser.
    pub(crate) address: Option<IpAddr>,
    pub(crate) query: Query,
    /// The fields of a form that was sent with POST.
    pub(crate) form: Query,
    /// Scheme and host with which the browser reaches this registry.
    pub(crate) url: String,
    pub(crate) method: Method,
    pub(crate) headers: HeaderMap,
    /// Path and query, as the browser sent them.
    pub(crate) target: String,
    pub(crate) sections: &'static [ConsoleSection],
    pub(crate) copy_queues: Arc<CopyQueues>,
    /// Whether the browser has a session that does not count any more.
    pub(crate) has_ended: bool,
    /// Whether the CA of the cluster has issued the certificate of this node.
    pub(crate) has_issued_certificate: bool,
    path: String,
}

impl PageCall {
    /// Reads a request. Refuses forms of other sites.
    pub(crate) async fn read(console: &ConsoleState, request: Request) -> Result<Self, PageRefusal> {
        let (mut parts, body) = request.into_parts();
        let invalid = |reason: String| PageRefusal::new(StatusCode::BAD_REQUEST, reason);
        let client = parts.extensions.get::<Arc<ClientInfo>>().cloned().unwrap_or_default();
        let url = external_url(&parts, console.https, client.is_behind_proxy);
        let url = url.ok_or_else(|| invalid("the Host header is missing or invalid".to_owned()))?;
        let mut form = Query::default();
        if parts.method == Method::POST {
            if !is_same_origin(&parts.headers, &url) {
                let reason = "this form was not sent from a page of the console; open the page here, and try again";
                return Err(PageRefusal::new(StatusCode::FORBIDDEN, reason));
            }
            let idle_ms = console.registry.config().uploads.idle_timeout_ms;
            form = Query::of_form(&read_small_body(body, idle_ms).await.map_err(|error| invalid(error.to_string()))?);
        }
        // `curl -u` works, too.
        let session = BrowserSession::find(&parts.headers, url.starts_with("https:"));
        let session = session.filter(|_| !parts.headers.contains_key(AUTHORIZATION));
        if let Some(session) = &session {
            parts.headers.insert(AUTHORIZATION, session.authorization());
        }
        // Pages also show and change images, for which the registry API needs the newest roles.
        console.registry.access.catch_up().await;
        // The same way as for a request to the admin API.
        let action = Action::ReadAdmin { need: Need::Nothing, audit: AdminAudit::Usual };
        let identified = identify(&console.registry, &action, (&parts, &*client), Credentials::None).await;
        let mut identity = identified.map_err(|error| invalid(error.to_string()))?;
        let is_outdated = identity.principal().is_some()
            && session.is_some_and(|session| !console.registry.access.accepts_as_session(session.token()));
        // Without a leader or a provider, nobody can tell whether the session has ended. The API explains that.
        let has_ended =
            is_outdated || identity.defect.as_ref().is_some_and(|defect| !matches!(defect, Defect::Undecided));
        if has_ended {
            identity = Arc::new(Identity::anonymous());
        }
        let host = url.split_once("://").map_or(url.as_str(), |(_, host)| host);
        Ok(Self {
            registry: Arc::clone(&console.registry),
            api: ApiClient::new(console.api.clone(), host, parts.extensions, Arc::clone(&identity)),
            identity,
            address: client.ip(),
            query: Query::of(&parts.uri),
            form,
            method: parts.method,
            headers: parts.headers,
            target: parts.uri.path_and_query().map_or_else(String::new, ToString::to_string),
            path: parts.uri.path().to_owned(),
            sections: console.sections,
            copy_queues: Arc::clone(&console.copy_queues),
            has_ended,
            has_issued_certificate: console.has_issued_certificate,
            url,
        })
    }

    /// The rest of the decoded path after `address`, which ends with a slash.
    pub(crate) fn below(&self, address: &str) -> String {
        decode(self.path.strip_prefix(address).unwrap_or_default()).into_owned()
    }

    /// The same as a prefix of repositories.
    pub(crate) fn prefix_below(&self, address: &str) -> Result<RepoPrefix, PageRefusal> {
        let prefix = RepoPrefix::parse(self.below(address).trim_end_matches('/'));
        prefix.map_err(|error| PageRefusal::new(StatusCode::BAD_REQUEST, error.to_string()))
    }

    /// The trimmed text in a field of the form; empty if the form lacks the field.
    pub(crate) fn entered(&self, field: &str) -> &str {
        self.form.get(field).unwrap_or_default().trim()
    }

    /// Whether an address is that of this page, or of one above it.
    pub(crate) fn is_at(&self, address: &str) -> bool {
        self.path.starts_with(address)
    }

    /// Whether this page is the overview. The search and the list of repositories share its path.
    pub(crate) fn is_overview(&self) -> bool {
        self.path == HOME && ["q", "after"].iter().all(|key| self.query.get(key).is_none())
    }

    /// Host and port for commands such as `docker login`.
    pub(crate) fn host(&self) -> &str {
        self.url.split_once("://").map_or(self.url.as_str(), |(_, host)| host)
    }

    /// Whether the browser uses TLS.
    pub(crate) fn is_secure(&self) -> bool {
        self.url.starts_with("https:")
    }

    /// Whether a person or a program has signed in.
    pub(crate) fn is_signed_in(&self) -> bool {
        !self.identity.is_bare()
    }

    /// Whether the registry API would permit an action now. Pages offer only what works: without a leader, no changes.
    pub(crate) fn may(&self, action: &Action) -> bool {
        let is_possible = action.access() == Access::Read || !self.registry.access.is_cut_off();
        is_possible && self.registry.access.may(&self.identity, action).unwrap_or(false)
    }

    /// Whether the person is a maintainer of a prefix, with or without a leader. Only admins maintain the empty one.
    pub(crate) fn maintains(&self, prefix: &str) -> bool {
        let repo = prefix.parse::<RepoName>().ok();
        let need = repo
            .as_ref()
            .map_or(Need::Cluster(&[Role::Admin]), |repo| Need::Repository { repo, role: Role::Maintainer });
        self.registry.access.has(&self.identity, &need).unwrap_or(false)
    }

    /// The refusal of a page for maintainers. The API would answer others with an empty list.
    pub(crate) fn only_maintainers(&self) -> PageRefusal {
        let status = if self.is_signed_in() { StatusCode::FORBIDDEN } else { StatusCode::UNAUTHORIZED };
        PageRefusal::new(status, AccessDenied::Forbidden { needed: Role::Maintainer }.to_string())
    }

    /// [`Self::may`] for an operation of the admin API.
    pub(crate) fn may_call(&self, route: &AdminRoute, parameters: &[(&'static str, &str)]) -> bool {
        let is_possible = route.method == Method::GET || !self.registry.access.is_cut_off();
        let query = Query::parse(route.target(parameters).split_once('?').map_or("", |(_, query)| query));
        is_possible && may_call(&self.registry, &self.identity, route, &query).unwrap_or(false)
    }
}
