//! `/api/v1/rpo`: the data that the loss of a region would destroy.

use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use http::Method;
use portolan_registry::RpoReport;
use std::sync::Arc;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_RPO];

pub const READ_RPO: AdminEndpoint<RpoReport> = AdminRoute::new(&Method::GET, "rpo", "readRpo", AdminRight::OBSERVERS)
    .summary(
        "Get a report of the data that the loss of each region would destroy now, of unreachable blobs and of \
         lost blobs.",
    )
    .returns(&[(
        200,
        "The report of this node, at most one second old. The node does not send requests to other nodes for \
         this response.",
    )])
    .expensive()
    .other_methods(AdminRight::OPERATORS)
    .handled_by(|call, (), ()| Box::pin(async move { Ok(Arc::unwrap_or_clone(call.registry.reports.rpo().await?)) }));
