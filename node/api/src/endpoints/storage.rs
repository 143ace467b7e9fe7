//! `/api/v1/storage`: the disks or the bucket of each region.

use super::shared::{BAD_ACCESS, DRY_RUN, IF_MATCH, SETTINGS_CHANGED};
use crate::endpoint::ParameterKind::{Flag, Text};
use crate::endpoint::{
    AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, ApiRefusal, RevisedReply,
};
use crate::protocol::headers::revision_condition;
use http::Method;
use portolan_registry::{StorageChange, StorageReport, StorageRequest};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_STORAGE, &SET_STORAGE];

const REGION: ApiParameter = ApiParameter::new("region", Text, "Name of the region.").in_path().example("eu-west");
const BRIEF: ApiParameter = ApiParameter::new(
    "brief",
    Flag,
    "true: read no blobs and ask no other node. All counts are 0, and only a move out of a bucket shows.",
);
const STORAGE_KEPT: ApiRefusal = ApiRefusal(
    409,
    "StorageKept",
    "The bucket has failed its check, the change would lose blobs, the disks lack the space, or another move is in \
     progress (STORAGE_UNFIT), or an upgrade is not finished (NODE_UNFIT). Nothing changed.",
);

pub const READ_STORAGE: AdminEndpoint<AgedReply<StorageReport>> =
    AdminRoute::new(&Method::GET, "storage", "readStorage", AdminRight::OBSERVERS)
        .summary("Get the storage of each region, and the progress of moves.")
        .takes(&[BRIEF])
        .returns(&[(200, "All regions.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let is_brief = call.flag("brief")?;
                let _slot = if is_brief { None } else { Some(call.transfers.reports.take().await?) };
                let (report, stale) = call.registry.storage.report(is_brief).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const SET_STORAGE: AdminEndpoint<RevisedReply<StorageChange>, StorageRequest> =
    AdminRoute::new(&Method::PUT, "storage/{region}", "setStorage", AdminRight::ADMINS)
        .summary("Move the blobs of a region to a bucket or to its disks, or change the options of its bucket.")
        .takes(&[REGION, DRY_RUN, IF_MATCH])
        .accepts("StorageWanted")
        .returns(&[(200, "The change. The blobs move in the background.")])
        .refuses(&[BAD_ACCESS, STORAGE_KEPT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let (expected, dry_run) = (revision_condition(&call.parts.headers), call.is_dry_run()?);
                let change = call.registry.storage.set(&call.name, wanted.clone(), expected, dry_run).await?;
                let credentials = wanted.credentials.map(|_| "new").or(wanted.machine_credentials.then_some("machine"));
                // Only now, because a URL that was refused may contain a password.
                call.detail.add(&[
                    ("to", change.url.as_deref().unwrap_or("disks")),
                    ("endpoint", &wanted.endpoint.unwrap_or_default()),
                    ("credentials", credentials.unwrap_or_default()),
                    ("redirect", &wanted.redirect.map(|is_on| is_on.to_string()).unwrap_or_default()),
                    ("take_over", if wanted.take_over { "true" } else { "" }),
                    ("accept_loss", if wanted.accept_loss { "true" } else { "" }),
                    ("abandoned", &change.abandoned.join(",")),
                ]);
                Ok(RevisedReply(change.revision, change))
            })
        });
