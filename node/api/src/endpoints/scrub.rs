//! `/api/v1/scrub`: requests a scrub, and reports its progress.

use super::shared::{BAD_REQUEST, NO_SUCH_NODE, NODE_KEPT, REPORTING_NODE};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use http::Method;
use portolan_registry::ScrubReport;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_SCRUB, &REQUEST_SCRUB];

pub const READ_SCRUB: AdminEndpoint<ScrubReport> =
    AdminRoute::new(&Method::GET, "scrub", "readScrub", AdminRight::OBSERVERS)
        .summary("Get the progress of the scrub on a node.")
        .takes(&[REPORTING_NODE])
        .returns(&[(200, "The progress.")])
        .refuses(&[BAD_REQUEST, NO_SUCH_NODE])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                Ok(match call.query.get("node") {
                    Some(node) => call.registry.recovery.scrub.status_at(node).await?,
                    None => call.registry.recovery.scrub.status()?,
                })
            })
        });

pub const REQUEST_SCRUB: AdminEndpoint<ScrubReport> =
    AdminRoute::new(&Method::POST, "scrub", "requestScrub", AdminRight::OPERATORS)
        .summary("Scrub all blobs now, on every node.")
        .returns(&[(200, "The progress on this node.")])
        .refuses(&[BAD_REQUEST, NODE_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.recovery.scrub.request(&call.by()).await?) })
        });
