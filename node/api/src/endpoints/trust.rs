//! `/api/v1/trust`: the CA that signs the certificates of the nodes, and its replacement.

use super::shared::{BAD_DELETION, BAD_REQUEST};
use crate::endpoint::ParameterKind::Flag;
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal};
use http::Method;
use portolan_registry::{AuthorityRequest, TrustReport};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&READ_TRUST, &ROTATE_TRUST, &IMPORT_TRUST, &ADOPT_TRUST, &CANCEL_TRUST];

pub const READ_TRUST: AdminEndpoint<TrustReport> =
    AdminRoute::new(&Method::GET, "trust", "readTrust", AdminRight::OBSERVERS)
        .summary("Get the CA that signs the certificates of the nodes, and the progress of its replacement.")
        .returns(&[(200, "The CA as this node knows it.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.trust.report()?) }));

pub const ROTATE_TRUST: AdminEndpoint<TrustReport> =
    AdminRoute::new(&Method::POST, "trust/rotate", "rotateTrust", AdminRight::ADMINS)
        .summary(
            "Replace the CA by a new one. Each stage waits for every member. Any node accepts the request; repeating \
             it is safe.",
        )
        .takes(&[FORCE])
        .returns(&[(
            200,
            "The request is committed. The nodes follow it in the background, also after a restart or a change of \
             the leader.",
        )])
        .refuses(&[BAD_REQUEST, TRUST_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.trust.rotate(call.flag("force")?, &call.by()).await?) })
        });

pub const IMPORT_TRUST: AdminEndpoint<TrustReport, AuthorityRequest> =
    AdminRoute::new(&Method::POST, "trust/import", "importTrust", AdminRight::ADMINS)
        .summary("Replace the CA by an intermediate CA of your own, in the stages of a rotation. Repeating it is safe.")
        .takes(&[FORCE])
        .accepts("AuthorityWanted")
        .returns(&[(200, "The voters have the key, and the request is committed.")])
        .refuses(&[BAD_DELETION, TRUST_KEPT])
        .handled_by(|call, (), wanted| {
            Box::pin(async move { Ok(call.registry.trust.import(&wanted, call.flag("force")?, &call.by()).await?) })
        });

pub const ADOPT_TRUST: AdminEndpoint<TrustReport> =
    AdminRoute::new(&Method::POST, "trust/adopt", "adoptTrust", AdminRight::ADMINS)
        .summary(
            "Replace certificates that were made by hand by those of a CA of the cluster, in the same stages as a \
             rotation. Any node accepts the request; repeating it is safe.",
        )
        .returns(&[(
            200,
            "The request is committed. The nodes follow it in the background, also after a restart or a change of \
             the leader.",
        )])
        .refuses(&[TRUST_KEPT])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.trust.adopt(&call.by()).await?) }));

pub const CANCEL_TRUST: AdminEndpoint<TrustReport> =
    AdminRoute::new(&Method::POST, "trust/cancel", "cancelTrust", AdminRight::ADMINS)
        .summary("Cancel the replacement of the CA. The nodes return to their previous certificates.")
        .returns(&[(
            200,
            "The request is committed. The nodes follow it in the background, also after a restart or a change of \
             the leader.",
        )])
        .refuses(&[TRUST_KEPT])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.trust.cancel(&call.by()).await?) }));

const FORCE: ApiParameter =
    ApiParameter::new("force", Flag, "true: replace the CA although some clients will refuse the new certificates.");

const TRUST_KEPT: ApiRefusal = ApiRefusal(
    409,
    "TrustKept",
    "The certificates of the nodes were made by hand, or the cluster has its own CA already, or there is nothing to \
     cancel any more, or the upgrade of the cluster is not finished, or clients would be cut off, or the given CA \
     cannot be used. The message has the reason and the remedy. The code is TRUST_UNFIT.",
);
