//! Sign-in on another device, for the command line.

use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::headers::unstored;
use crate::json_body;
use crate::listing::{JSON, json};
use crate::route::RouteError;
use axum::body::Body;
use http::{Method, Response};
use portolan_auth::Credentials;
use portolan_registry::{DeviceAnswer, DeviceProgress, DeviceRequest, DeviceTokenRequest, ProviderError, SignedIn};

/// `POST /api/v1/login/device`.
pub(crate) async fn begin_device(call: AuthorizedRequest) -> Result<Response<Body>, ApiError> {
    if call.parts.method != Method::POST {
        return Err(RouteError::Method { allow: "POST" }.into());
    }
    let wanted = json_body::parse::<DeviceRequest>(call.body, call.registry.config().uploads.idle_timeout_ms).await?;
    call.detail.set(&[("provider", &wanted.provider)]);
    let _slot = call.transfers.reports.take().await?;
    let begun = call.registry.people.begin_device(&wanted.provider).await?;
    Ok(unstored(json(&begun, JSON)))
}

/// `POST /api/v1/login/device/token`. Clients repeat it until the sign-in has ended, and only that end is recorded.
pub(crate) async fn poll_device(call: AuthorizedRequest) -> Result<Response<Body>, ApiError> {
    if call.parts.method != Method::POST {
        return Err(RouteError::Method { allow: "POST" }.into());
    }
    let idle_ms = call.registry.config().uploads.idle_timeout_ms;
    let begun = json_body::parse::<DeviceTokenRequest>(call.body, idle_ms).await?;
    let _slot = call.transfers.reports.take().await?;
    let (people, access) = (&call.registry.people, &call.registry.access);
    let record_end = |outcome| call.detail.set(&[("provider", begun.provider.as_str()), ("outcome", outcome)]);
    let progress = match people.finish_device(&begun.provider, &begun.device_code).await {
        Ok(DeviceAnswer::Waiting { wait_ms }) => DeviceProgress { name: None, token: None, wait_ms },
        Ok(DeviceAnswer::Done(SignedIn { principal, name, provider })) => {
            record_end("approved");
            let token = access.issue_sign_in(principal, &provider).await?;
            let identity = access.identify_credentials(&Credentials::of_password("", &token), None).await;
            call.detail.set_identity(identity);
            DeviceProgress { name: Some(name), token: Some(token), wait_ms: 0 }
        }
        Ok(DeviceAnswer::Expired) => {
            record_end("expired");
            let reason = "nobody has signed in in time; begin again".to_owned();
            return Err(ProviderError::Refused { provider: begun.provider, reason }.into());
        }
        Err(error) => {
            if matches!(error, ProviderError::Refused { .. } | ProviderError::WrongClaims { .. }) {
                record_end("refused");
            }
            return Err(error.into());
        }
    };
    Ok(unstored(json(&progress, JSON)))
}
