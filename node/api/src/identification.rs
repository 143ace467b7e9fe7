//! Identifies the sender of a request.

use crate::errors::ApiError;
use crate::server::client_info::ClientInfo;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use portolan_auth::{Action, Credentials, Defect, Identity};
use portolan_registry::{AccessMode, Caller, Registry};
use std::sync::Arc;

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
        return Ok(within_networks(access.identify_credentials(&credentials, client.ip()).await, client));
    }
    let caller = Caller {
        authorization,
        certificate: client.certificate.as_deref().unwrap_or_default(),
        address: client.ip(),
        connection: client.connection(),
        is_forwarded: client.is_forwarded,
        is_admin_api: is_admin(action),
    };
    Ok(within_networks(access.identify(&caller).await, client))
}

/// Refuses a secret for a client outside its networks, although a balancer inside them has forwarded the request.
fn within_networks(identity: Arc<Identity>, client: &ClientInfo) -> Arc<Identity> {
    let Some(outside) = client.unverified.iter().find(|address| !identity.works_from(Some(**address))) else {
        return identity;
    };

    let defect = Some(Defect::WrongNetwork { address: Some(*outside) });
    Arc::new(Identity { defect, ..Identity::clone(&identity) })
}

/// The `Authorization` header. `is_strict`: a second one is an error.
fn authorization(headers: &HeaderMap, is_strict: bool) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let first = values.next().and_then(|value| value.to_str().ok());
    if is_strict && values.next().is_some() { Err(ApiError::TwoCredentials) } else { Ok(first) }
}

pub(crate) const fn is_admin(action: &Action) -> bool {
    matches!(action, Action::ReadAdmin { .. } | Action::ChangeAdmin { .. })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::authorization;
    use crate::errors::ApiError;
    use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};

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
}
