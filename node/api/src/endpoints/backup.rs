//! `/api/v1/backup`: the state and the log of a node, for backups.

use super::shared::{BAD_DELETION, BAD_REQUEST, NODE_KEPT};
use crate::endpoint::ParameterKind::{Flag, NumberFrom, Text};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, StreamReply};
use crate::errors::ApiError;
use axum::body::Body;
use futures::stream;
use http::Method;
use portolan_auth::AdminAudit;
use portolan_registry::{BackupNote, BackupTargetsReport};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_BACKUP, &RECORD_BACKUP, &RETIRE_BACKUP_TARGET];

/// A backup has all secrets that the cluster stores.
pub const READ_BACKUP: AdminEndpoint<StreamReply> =
    AdminRoute::new(&Method::GET, "backup", "readBackup", AdminRight::ADMINS)
        .summary("Get the whole state of the node, or its log after an index. `portolan backup` stores both.")
        .takes(&[BACKUP_AFTER, ENCRYPTS])
        .returns(&[(200, "The frames of the state or of the log, for `portolan restore`.")])
        .refuses(&[BAD_REQUEST, NODE_KEPT])
        .audited(AdminAudit::EveryRead)
        .handled_by(|call, (), ()| Box::pin(read(call)));

pub const RECORD_BACKUP: AdminEndpoint<BackupTargetsReport, BackupNote> =
    AdminRoute::new(&Method::POST, "backup", "recordBackup", AdminRight::ADMINS)
        .summary("Record a complete backup, so that the status reports missing ones.")
        .accepts("BackupWanted")
        .returns(&[(200, "The known targets.")])
        .refuses(&[BAD_DELETION, NODE_KEPT])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                call.detail.set(&[("target", &wanted.target)]);
                call.registry.recovery.backup.record(&wanted).await?;
                Ok(call.registry.recovery.backup.targets()?)
            })
        });

pub const RETIRE_BACKUP_TARGET: AdminEndpoint<BackupTargetsReport> =
    AdminRoute::new(&Method::DELETE, "backup", "retireBackupTarget", AdminRight::ADMINS)
        .summary("Expect no further backups to a target.")
        .takes(&[TARGET])
        .returns(&[(200, "The known targets.")])
        .refuses(&[BAD_DELETION, NODE_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                call.registry.recovery.backup.end(call.required("target", "give the folder or the bucket")?).await?;
                Ok(call.registry.recovery.backup.targets()?)
            })
        });

const BACKUP_AFTER: ApiParameter =
    ApiParameter::new("after", NumberFrom(0), "Get the log entries after this index instead of the state.");
const ENCRYPTS: ApiParameter =
    ApiParameter::new("encrypts", Flag, "The client keeps no plain copy. Required if the cluster encrypts backups.");
const TARGET: ApiParameter =
    ApiParameter::new("target", Text, "The folder or the bucket.").required().example("/mnt/backup");

async fn read(call: AdminCall) -> Result<StreamReply, ApiError> {
    let is_head = call.parts.method == Method::HEAD;
    let invalid = |reason: &str| ApiError::Query { key: "after", reason: reason.to_owned() };
    let after = call.query.get("after").map(str::parse::<u64>).transpose();
    let after = after.map_err(|_| invalid("must be a log index"))?;
    let source = &call.registry.recovery.backup;
    if !is_head {
        source.catch_up().await;
    }
    if !call.flag("encrypts")? {
        source.permit_plain()?;
    }
    if after.is_some_and(|after| !source.has_log_after(after)) {
        return Err(invalid("is too old: the log no longer has the next entries; read the whole state instead"));
    }
    if is_head {
        return Ok(StreamReply(Body::empty()));
    }
    // Held until the client has everything.
    let slot = call.transfers.reports.take().await?;
    let pieces = stream::unfold((source.read(after), slot), |(mut pieces, slot)| async move {
        let piece = pieces.recv().await?;
        Some((piece, (pieces, slot)))
    });
    Ok(StreamReply(Body::from_stream(pieces)))
}
