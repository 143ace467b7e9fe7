//! `/api/v1/scrub`: requests a scrub, and reports its progress.

use super::shared::{BAD_REQUEST, NODE_KEPT};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use http::Method;
use portolan_registry::ScrubReport;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_SCRUB, &REQUEST_SCRUB];

pub const READ_SCRUB: AdminEndpoint<ScrubReport> =
    AdminRoute::new(&Method::GET, "scrub", "readScrub", AdminRight::OBSERVERS)
        .summary("Get the progress of the scrub on this node.")
        .returns(&[(200, "The progress.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.recovery.scrub.status()?) }));

pub const REQUEST_SCRUB: AdminEndpoint<ScrubReport> =
    AdminRoute::new(&Method::POST, "scrub", "requestScrub", AdminRight::OPERATORS)
        .summary("Scrub all blobs now, on every node.")
        .returns(&[(200, "The progress on this node.")])
        .refuses(&[BAD_REQUEST, NODE_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.recovery.scrub.request(&call.by()).await?) })
        });
