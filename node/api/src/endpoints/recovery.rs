//! `/api/v1/recovery`: the survivors of a lost majority, and the recovery from this node.

use super::shared::{BAD_DELETION, BAD_REQUEST, NODE_KEPT};
use crate::endpoint::ParameterKind::{Flag, Text};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter};
use crate::errors::ApiError;
use http::Method;
use portolan_auth::{AccessDenied, Who};
use portolan_registry::{DecisionsReport, DecisionsRequest, RecoveryReport, RecoveryStarted, RegistryError};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&READ_RECOVERY, &RECOVER, &LIST_DECISIONS, &REPEAT_DECISIONS, &DISMISS_DECISIONS];

pub const READ_RECOVERY: AdminEndpoint<RecoveryReport> =
    AdminRoute::new(&Method::GET, "recovery", "readRecovery", AdminRight::OBSERVERS)
        .summary("Get the survivors of a lost majority, and what a recovery from this node would keep.")
        .returns(&[(200, "The survey of this node.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.recovery.cluster.survey().await?) }));

/// A mistake splits the cluster, and without a majority no role can be checked against the latest state. So only the
/// admin token permits a recovery, which is on the machine of the node.
pub const RECOVER: AdminEndpoint<RecoveryStarted> =
    AdminRoute::new(&Method::POST, "recovery", "recover", AdminRight::ADMINS)
        .summary(
            "Recover the cluster from a lost majority with this node as its only voter. Only the admin token of the \
             node permits this.",
        )
        .takes(&[COMPARED, FINISH, REJOIN])
        .returns(&[(200, "The node restarts with the new epoch.")])
        .refuses(&[BAD_REQUEST, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(recover(call)));

pub const LIST_DECISIONS: AdminEndpoint<DecisionsReport> =
    AdminRoute::new(&Method::GET, "recovery/decisions", "listDecisions", AdminRight::ADMINS)
        .summary("List the protective decisions that a restore has undone.")
        .returns(&[(200, "The decisions.")])
        .refuses(&[BAD_DELETION])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.recovery.decisions.undone().await?) }));

pub const REPEAT_DECISIONS: AdminEndpoint<DecisionsReport, DecisionsRequest> =
    AdminRoute::new(&Method::POST, "recovery/decisions", "repeatDecisions", AdminRight::ADMINS)
        .summary("Repeat protective decisions that the cluster lacks.")
        .accepts("DecisionsWanted")
        .returns(&[(200, "The decisions that it lacked.")])
        .refuses(&[BAD_DELETION, NODE_KEPT])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let report = call.registry.recovery.decisions.repeat(&wanted, &call.registry.gc, &call.by()).await?;
                Ok(audited(&call, report))
            })
        });

pub const DISMISS_DECISIONS: AdminEndpoint<DecisionsReport> =
    AdminRoute::new(&Method::DELETE, "recovery/decisions", "dismissDecisions", AdminRight::ADMINS)
        .summary("Dismiss the decisions that a restore has undone.")
        .returns(&[(200, "The dismissed decisions.")])
        .refuses(&[BAD_DELETION, NODE_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(audited(&call, call.registry.recovery.decisions.dismiss().await?)) })
        });

const COMPARED: ApiParameter = ApiParameter::new(
    "compared",
    Text,
    "NODE_ID:EPOCH: record instead that the cluster lacks nothing of the folder before-EPOCH of this member, as \
     `portolan cluster recover --compare` does. The role admin suffices.",
);
const FINISH: ApiParameter = ApiParameter::new(
    "finish",
    Flag,
    "true: end the wait after a recovery instead, so that the nodes delete unneeded files again. The role admin \
     suffices.",
);
const REJOIN: ApiParameter = ApiParameter::new(
    "rejoin",
    Flag,
    "true: give up the part of the cluster that this node belongs to, and follow the members that have recovered the \
     cluster without it.",
);

async fn recover(call: AdminCall) -> Result<RecoveryStarted, ApiError> {
    let cluster = &call.registry.recovery.cluster;
    if let Some(text) = call.query.get("compared") {
        let reason = format!("must be NODE_ID:EPOCH, not {text:?}");
        let (node, epoch) = parse_folder(text).ok_or(ApiError::Query { key: "compared", reason })?;
        return Ok(cluster.record_comparison(node, epoch).await?);
    }
    if call.flag("finish")? {
        return Ok(cluster.finish().await?);
    }
    if !matches!(call.identity.who, Who::AdminToken) {
        return Err(RegistryError::Denied(AccessDenied::NeedsAdminToken).into());
    }
    Ok(if call.flag("rejoin")? { cluster.rejoin().await? } else { cluster.recover().await? })
}

fn parse_folder(text: &str) -> Option<(u64, u64)> {
    let (node, epoch) = text.split_once(':')?;
    Some((node.parse().ok()?, epoch.parse().ok()?))
}

fn audited(call: &AdminCall, report: DecisionsReport) -> DecisionsReport {
    let texts: Vec<&str> = report.decisions.iter().map(|decision| decision.text.as_str()).collect();
    call.detail.set(&[("decisions", &texts.join("; "))]);
    report
}
