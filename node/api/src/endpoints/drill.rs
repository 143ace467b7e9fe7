//! `/api/v1/drill`: the rehearsal of the failure of a region.

use super::shared::{BAD_REQUEST, NODE_KEPT};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use http::Method;
use portolan_registry::{DrillReport, DrillRequest};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_DRILL, &START_DRILL];

pub const READ_DRILL: AdminEndpoint<DrillReport> =
    AdminRoute::new(&Method::GET, "drill", "readDrill", AdminRight::OBSERVERS)
        .summary("Get the latest drill.")
        .returns(&[(200, "The drill.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.recovery.drills.latest()?) }));

pub const START_DRILL: AdminEndpoint<DrillReport, DrillRequest> =
    AdminRoute::new(&Method::POST, "drill", "startDrill", AdminRight::OPERATORS)
        .summary("Let the nodes of a region behave for a while as if it had failed.")
        .accepts("DrillWanted")
        .returns(&[(200, "The drill.")])
        .refuses(&[BAD_REQUEST, NODE_KEPT])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                call.detail.set(&[("region", &wanted.region), ("for_ms", &wanted.for_ms.to_string())]);
                Ok(call.registry.recovery.drills.start(&wanted, &call.by()).await?)
            })
        });
