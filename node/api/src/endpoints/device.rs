//! Sign-in on another device, for the command line.

use super::shared::{BAD_ACCESS, NO_SUCH_PRINCIPAL};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiRefusal};
use crate::errors::ApiError;
use http::Method;
use portolan_auth::{AdminAudit, Credentials};
use portolan_registry::{
    DeviceAnswer, DeviceProgress, DeviceRequest, DeviceSignIn, DeviceTokenRequest, ProviderError, SignedIn,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&BEGIN_LOGIN, &FINISH_LOGIN];

pub const BEGIN_LOGIN: AdminEndpoint<DeviceSignIn, DeviceRequest> =
    AdminRoute::new(&Method::POST, "login/device", "beginLogin", AdminRight::EVERYBODY)
        .summary("Begin a sign-in that a person completes in the browser of any device.")
        .accepts("DeviceWanted")
        .returns(&[(200, "The address and the code for the person, and the code for the client.")])
        .refuses(&[BAD_ACCESS, SIGN_IN_REFUSED, NO_SUCH_PRINCIPAL])
        .secret()
        .other_methods(AdminRight::EVERYBODY)
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                call.detail.set(&[("provider", &wanted.provider)]);
                let _slot = call.transfers.reports.take().await?;
                Ok(call.registry.people.begin_device(&wanted.provider).await?)
            })
        });

/// Clients repeat it until the sign-in has ended, and only that end is recorded.
pub const FINISH_LOGIN: AdminEndpoint<DeviceProgress, DeviceTokenRequest> =
    AdminRoute::new(&Method::POST, "login/device/token", "finishLogin", AdminRight::EVERYBODY)
        .summary("Get the token of a sign-in, once the person has completed it.")
        .accepts("DeviceTokenWanted")
        .returns(&[(200, "The token, or the time to wait.")])
        .refuses(&[BAD_ACCESS, SIGN_IN_REFUSED, NO_SUCH_PRINCIPAL])
        .secret()
        .audited(AdminAudit::Described)
        .other_methods(AdminRight::EVERYBODY)
        .handled_by(|call, (), wanted| Box::pin(poll(call, wanted)));

const SIGN_IN_REFUSED: ApiRefusal = ApiRefusal(
    403,
    "SignInRefused",
    "The identity provider has refused the person, or the sign-in has expired. The code is DENIED.",
);

async fn poll(call: AdminCall, begun: DeviceTokenRequest) -> Result<DeviceProgress, ApiError> {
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
    Ok(progress)
}
