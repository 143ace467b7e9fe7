//! Identifies the sender of a request, and checks that the sender may do what it asks for.

use crate::challenge::token_endpoint;
use crate::client_info::ClientInfo;
use crate::errors::ApiError;
use crate::external_url::reports_https;
use crate::query::Query;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use portolan_auth::{AccessDenied, Action, AdminResource, Credentials, Identity, Need, Permission, Who};
use portolan_oci::{ErrorCode, RepoName};
use portolan_registry::{AccessMode, Caller, ImageRef, Registry, RegistryError, RepoPrefix, Role};
use std::sync::{Arc, Once};

/// Roles that read the settings of all repositories. Refusals name the first one.
const OBSERVERS: &[Role] = &[Role::Auditor, Role::Operator];
/// Roles that change them.
const OPERATORS: &[Role] = &[Role::Operator];

/// The client of a page of the console. The console has identified it already, before the page sends requests on its
/// behalf. Only this process can add it to a request.
#[derive(Clone, Debug)]
pub struct ConsoleClient(pub Arc<Identity>);

/// Identifies the sender. `form` has the credentials of a request for a token without an `Authorization` header.
pub async fn identify(
    registry: &Registry,
    action: &Action,
    (parts, client): (&Parts, &ClientInfo),
    form: Credentials,
) -> Result<Arc<Identity>, ApiError> {
    if let Some(ConsoleClient(identity)) = parts.extensions.get::<ConsoleClient>() {
        return Ok(Arc::clone(identity));
    }
    let access = &registry.access;
    let is_open = access.mode() == AccessMode::Open;
    let is_for_token = matches!(action, Action::IssueToken);
    // In the mode `open`, the first header counts, as in the first release.
    let authorization = authorization(&parts.headers, !is_open || is_for_token)?;
    let credentials = match authorization {
        // Everybody is anonymous in the mode `open`, except here.
        Some(_) if is_for_token && is_open => Credentials::parse(authorization),
        Some(_) => Credentials::None,
        None => form,
    };
    if !matches!(credentials, Credentials::None) {
        // While this node was down, somebody may have revoked them.
        access.catch_up().await;
        return Ok(access.identify_credentials(&credentials, client.ip()).await);
    }
    let caller = Caller {
        authorization,
        certificate: client.certificate.as_deref().unwrap_or_default(),
        address: client.ip(),
        connection: client.connection(),
        is_forwarded: client.is_forwarded,
        is_admin_api: is_admin(action),
    };
    Ok(access.identify(&caller).await)
}

/// The `Authorization` header. `is_strict`: a second one is an error.
fn authorization(headers: &HeaderMap, is_strict: bool) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let first = values.next().and_then(|value| value.to_str().ok());
    if is_strict && values.next().is_some() { Err(ApiError::TwoCredentials) } else { Ok(first) }
}

const fn is_admin(action: &Action) -> bool {
    matches!(action, Action::ReadAdmin { .. } | Action::ChangeAdmin { .. })
}

/// The error for a refused request. Clients of the registry API learn from it where to get a token.
pub(crate) fn refusal(
    denied: AccessDenied,
    action: &Action,
    (parts, client): (&Parts, &ClientInfo),
    https: bool,
) -> ApiError {
    if is_admin(action) || denied.code() != ErrorCode::Unauthorized {
        return ApiError::Denied { denied, realm: None };
    }
    let Some(realm) = token_endpoint(parts, https, client.is_behind_proxy) else { return ApiError::BadHost };
    if !client.is_behind_proxy && realm.starts_with("http:") && reports_https(&parts.headers) {
        warn_about_proxy(client);
    }
    ApiError::Denied { denied, realm: Some(realm) }
}

/// Some clients refuse to send passwords to such an address, and others send them without encryption.
fn warn_about_proxy(client: &ClientInfo) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            proxy = client.connection().map(tracing::field::display),
            "a proxy forwards https:// requests, but clients are sent to http:// for their tokens; add the address of \
             the proxy to public.trusted_proxies"
        );
    });
}

/// Checks that the sender may perform an action. What some actions of the admin API require depends on the query.
pub(crate) async fn permit(
    registry: &Registry,
    identity: &Identity,
    action: &Action,
    query: &Query,
) -> Result<Permission, RegistryError> {
    let access = &registry.access;
    let permission = access.permit(identity, action).await?;
    let repo = repo_of(action, query);
    match need_by_query(identity, action, query, repo.as_ref()) {
        Some(need) => access.permit_need(identity, need).await,
        None => Ok(permission),
    }
}

/// Whether the sender may perform an action, by the local state. Pages offer only what the sender may do, so this does
/// not count as a refusal.
pub fn may(registry: &Registry, identity: &Identity, action: &Action, query: &Query) -> Result<bool, RegistryError> {
    let access = &registry.access;
    let repo = repo_of(action, query);
    match need_by_query(identity, action, query, repo.as_ref()) {
        Some(need) => access.may_need(identity, &need),
        None => access.may(identity, action),
    }
}

/// What an action requires, if that depends on the query. `None` also for a request without a valid image, which the
/// handler refuses.
fn need_by_query<'r>(
    identity: &Identity,
    action: &Action,
    query: &Query,
    repo: Option<&'r RepoName>,
) -> Option<Need<'r>> {
    if !matches!(action.need(), Need::Handler) || matches!(identity.who, Who::AdminToken) {
        return None;
    }
    let (role, roles) = match action {
        Action::ReadAdmin { resource } if !is_for_observers(*resource) => {
            return Some(Need::Repository { repo: repo?, role: Role::Reader });
        }
        // The handler checks each repository with `may_hold`.
        Action::ChangeAdmin { resource: AdminResource::Holds } if is_hold_everywhere(query) => {
            return Some(Need::Principal);
        }
        // Holds have reasons, so reading them requires the same role as holding images.
        Action::ReadAdmin { resource: AdminResource::Holds } => (Role::Maintainer, OBSERVERS),
        Action::ReadAdmin { .. } => (Role::Reader, OBSERVERS),
        _ => (Role::Maintainer, OPERATORS),
    };
    Some(Need::RepositoryOrCluster { repo, role, roles })
}

/// The repository or the prefix that a request to the admin API is about.
fn repo_of(action: &Action, query: &Query) -> Option<RepoName> {
    match action {
        Action::ReadAdmin { resource } => repo_of_report(*resource, query),
        Action::ChangeAdmin { .. } => repo_of_change(query),
        _ => None,
    }
}

/// Whether a request holds images by their digests alone.
pub(crate) fn is_hold_everywhere(query: &Query) -> bool {
    query.get("everywhere") == Some("true") && query.get("prefix").is_none() && query.get("image").is_none()
}

/// Whether the sender of a permitted request may hold the images of a repository.
pub(crate) fn may_hold(registry: &Registry, identity: &Identity, repo: &RepoName) -> Result<bool, RegistryError> {
    let need = Need::RepositoryOrCluster { repo: Some(repo), role: Role::Maintainer, roles: OPERATORS };
    Ok(matches!(identity.who, Who::AdminToken) || registry.access.may_need(identity, &need)?)
}

/// Whether the sender may learn what a repository contains from a report about another one.
pub(crate) fn may_see(registry: &Registry, identity: &Identity, repo: &RepoName) -> Result<bool, RegistryError> {
    let need = Need::RepositoryOrCluster { repo: Some(repo), role: Role::Reader, roles: OBSERVERS };
    registry.access.has(identity, &need)
}

/// Whether operators and auditors may read a report without a role on the repository. It is about the settings, the
/// size or the tags of a repository or prefix, or about what keeps its images.
const fn is_for_observers(resource: AdminResource) -> bool {
    matches!(
        resource,
        AdminResource::Repos
            | AdminResource::Lifecycle
            | AdminResource::Usage
            | AdminResource::GcExplain
            | AdminResource::Holds
            | AdminResource::PastTags
    )
}

/// The repository or the prefix that a report is about. It follows from the same parameters as in the handler, so that
/// nobody reads one repository with the role on another. `None` for all repositories, and for invalid parameters.
fn repo_of_report(resource: AdminResource, query: &Query) -> Option<RepoName> {
    match resource {
        AdminResource::Repos => repo_of_settings(query),
        AdminResource::Lifecycle | AdminResource::Usage | AdminResource::Holds => repo_of_prefix(query),
        AdminResource::PastTags if query.get("image").is_none() => repo_of_prefix(query),
        // Any repository may have the blob.
        AdminResource::GcExplain if query.get("digest").is_some() => None,
        AdminResource::GcExplain if query.get("name").is_some() => query.get("name")?.parse().ok(),
        AdminResource::Tags => query.get("repo")?.parse().ok(),
        _ => repo_of_image(query),
    }
}

/// The repository or the prefix that a change is about. A change that names an image and a prefix is about neither.
fn repo_of_change(query: &Query) -> Option<RepoName> {
    match (query.get("image"), query.get("prefix")) {
        (Some(_), Some(_)) => None,
        (Some(_), None) => repo_of_image(query),
        (None, _) => repo_of_prefix(query),
    }
}

fn repo_of_image(query: &Query) -> Option<RepoName> {
    query.get("image")?.parse().ok().map(|image: ImageRef| image.repo)
}

/// The repository or the prefix in the query. `None` for all repositories.
fn repo_of_settings(query: &Query) -> Option<RepoName> {
    match query.get("name") {
        Some(name) => name.parse().ok(),
        None => repo_of_prefix(query),
    }
}

fn repo_of_prefix(query: &Query) -> Option<RepoName> {
    RepoPrefix::parse(query.get("prefix")?).ok()?.as_str().parse().ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{authorization, repo_of_change, repo_of_report};
    use crate::errors::ApiError;
    use crate::query::Query;
    use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
    use portolan_auth::AdminResource;
    use portolan_oci::RepoName;

    #[test]
    fn a_second_authorization_header_is_refused_unless_the_mode_is_open() {
        let mut headers = HeaderMap::new();
        assert_eq!(authorization(&headers, true).unwrap(), None);
        headers.append(AUTHORIZATION, HeaderValue::from_static("Bearer a"));
        assert_eq!(authorization(&headers, true).unwrap(), Some("Bearer a"));
        headers.append(AUTHORIZATION, HeaderValue::from_static("Bearer b"));
        assert_eq!(authorization(&headers, false).unwrap(), Some("Bearer a"));
        assert!(matches!(authorization(&headers, true), Err(ApiError::TwoCredentials)));
    }

    #[test]
    fn the_query_names_the_repository_whose_role_is_needed() {
        use AdminResource::{GcExplain, Holds, Images, Lifecycle, Replication, Repos, Tags, Usage};
        for (resource, query, expected) in [
            (Repos, "", None),
            (Repos, "name=team/app&prefix=other", Some("team/app")),
            (Repos, "prefix=team%2Fapp%2F", Some("team/app")),
            (Repos, "prefix=", None),
            (Repos, "name=", None),
            (Replication, "image=team/app:v1", Some("team/app")),
            (Replication, "image=TEAM", None),
            (Replication, "name=team/app", None),
            // These handlers do not read `name`.
            (Lifecycle, "name=team/app&prefix=other", Some("other")),
            (Usage, "name=team/app", None),
            (Holds, "prefix=team&image=secret/x:1", Some("team")),
            (GcExplain, "image=team/app:v1", Some("team/app")),
            (GcExplain, "name=team/app", Some("team/app")),
            (GcExplain, "prefix=team/app", None),
            (GcExplain, "image=team/app:v1&digest=sha256:00", None),
            (Tags, "image=secret/x:1&repo=team/app&repo=secret/x", Some("team/app")),
            (Tags, "image=team/app:v1", None),
            (Images, "repo=team/app&image=secret/x:1", Some("secret/x")),
        ] {
            let repo = repo_of_report(resource, &Query::parse(query));
            assert_eq!(repo.as_ref().map(RepoName::as_str), expected, "{} {query:?}", resource.path());
        }
        for (query, expected) in [
            ("prefix=team", Some("team")),
            ("prefix=", None),
            ("image=team/app:v1", Some("team/app")),
            ("image=team/app:v1&prefix=team/app", None),
            ("image=secret/x&prefix=team", None),
            ("name=team", None),
        ] {
            let repo = repo_of_change(&Query::parse(query));
            assert_eq!(repo.as_ref().map(RepoName::as_str), expected, "{query:?}");
        }
    }
}
