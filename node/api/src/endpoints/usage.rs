//! `/api/v1/usage`: the size of repositories.

use super::shared::{BAD_REQUEST, DELETION_KEPT, PREFIX_BELOW};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, OptionalPrefix};
use http::Method;
use portolan_registry::UsageReport;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_USAGE];

pub const READ_USAGE: AdminEndpoint<UsageReport, (), OptionalPrefix> =
    AdminRoute::new(&Method::GET, "usage", "readUsage", AdminRight::READERS_OR_OBSERVERS)
        .summary("Get the size of the repositories below a prefix.")
        .takes(&[PREFIX_BELOW])
        .returns(&[(200, "The prefix, then the largest repositories below it.")])
        .refuses(&[BAD_REQUEST, DELETION_KEPT])
        .expensive()
        .handled_by(|call, prefix, ()| Box::pin(async move { Ok(call.registry.usage.usage(&prefix.0).await?) }));
