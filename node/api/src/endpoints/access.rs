//! `/api/v1/access`: how the cluster treats requests without the necessary role, the keys of its tokens, and their
//! revocation.

use super::shared::{ACCESS_KEPT, BAD_ACCESS, CHECK_ONLY, IF_MATCH, SETTINGS_CHANGED};
use crate::endpoint::ParameterKind::Flag;
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, TaggedReply};
use crate::protocol::headers::settings_condition;
use http::Method;
use portolan_auth::AdminAudit;
use portolan_registry::{AccessChanged, AccessReport, AccessSettings};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_ACCESS, &SET_ACCESS, &ROTATE_KEYS, &REVOKE_LOGIN];

pub const READ_ACCESS: AdminEndpoint<TaggedReply<AccessReport>> =
    AdminRoute::new(&Method::GET, "access", "readAccess", AdminRight::EVERYBODY)
        .summary("Get the mode of access control, and where people can sign in.")
        .returns(&[(200, "The settings as this node knows them.")])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let report = call.registry.principals.access()?;
                Ok(TaggedReply(report.settings_digest(), report))
            })
        });

pub const SET_ACCESS: AdminEndpoint<AccessChanged, AccessSettings> =
    AdminRoute::new(&Method::PUT, "access", "setAccess", AdminRight::ADMINS)
        .summary("Replace the settings of access control for the whole cluster.")
        .takes(&[CHECK_ONLY, IF_MATCH])
        .accepts("AccessWanted")
        .returns(&[(
            200,
            "The settings are committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT, SETTINGS_CHANGED])
        .audited(AdminAudit::InEveryMode)
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                call.detail.set(&[("mode", wanted.mode.name())]);
                let only_if = settings_condition(&call.parts.headers);
                let is_dry_run = call.is_dry_run()?;
                Ok(call.registry.principals.set_access(&call.identity, &wanted, only_if.as_deref(), is_dry_run).await?)
            })
        });

pub const ROTATE_KEYS: AdminEndpoint<AccessChanged> =
    AdminRoute::new(&Method::POST, "access/rotate-keys", "rotateKeys", AdminRight::ADMINS)
        .summary(
            "Replace the keys with which the nodes sign tokens. Tokens remain valid until they end, unless `now` is \
             true.",
        )
        .takes(&[NOW])
        .returns(&[(
            200,
            "The keys are retired, and each node makes a new one. `unconfirmed` names the nodes that may still \
             decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT])
        .other_methods(AdminRight::EVERYBODY)
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.principals.rotate_keys(&call.identity, call.flag("now")?).await?) })
        });

pub const REVOKE_LOGIN: AdminEndpoint<AccessChanged> =
    AdminRoute::new(&Method::POST, "access/logout", "revokeLogin", AdminRight::PRINCIPALS)
        .summary("Revoke the sign-in token that authenticates this request, and the tokens that were issued for it.")
        .returns(&[(200, "The token is revoked. `unconfirmed` names the nodes that may still accept it.")])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT])
        .audited(AdminAudit::InEveryMode)
        .other_methods(AdminRight::EVERYBODY)
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.principals.revoke_login(&call.identity).await?) })
        });

const NOW: ApiParameter =
    ApiParameter::new("now", Flag, "true: all tokens end immediately, and everybody has to sign in again.");
