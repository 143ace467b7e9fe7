//! Checks that the sender of a request may do what it asks for.

use crate::dispatch::admin::{self, AdminRequest};
use crate::endpoint::AdminRoute;
use crate::errors::ApiError;
use crate::identification::is_admin;
use crate::protocol::challenge::token_endpoint;
use crate::protocol::external_url::reports_https;
use crate::protocol::query::Query;
use crate::server::client_info::ClientInfo;
use http::request::Parts;
use portolan_auth::{AccessDenied, Action, Identity, Permission};
use portolan_oci::ErrorCode;
use portolan_registry::{Registry, RegistryError};
use std::sync::Once;

pub use crate::identification::{ConsoleClient, identify};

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

/// Checks that the sender may perform an action, in the admin API also on its subject.
pub(crate) async fn permit(
    registry: &Registry,
    identity: &Identity,
    action: &Action,
    admin: Option<&AdminRequest>,
) -> Result<Permission, RegistryError> {
    let permission = registry.access.permit(identity, action).await?;
    match admin.and_then(|admin| admin.need(identity)) {
        Some(need) => registry.access.permit_need(identity, need).await,
        None => Ok(permission),
    }
}

/// Whether the sender may call an operation, by the local state. Pages offer only what the sender may do, so this does
/// not count as a refusal.
pub fn may_call(registry: &Registry, identity: &Identity, route: &AdminRoute, query: &Query) -> Result<bool, ApiError> {
    let (action, admin) = admin::route(route.method, route.path, query)?;
    Ok(match admin.need(identity) {
        Some(need) => registry.access.may_need(identity, &need)?,
        None => registry.access.may(identity, &action)?,
    })
}
