//! `/api/v1/encryption`: the keys, and encryption at rest.

use super::shared::{BAD_ACCESS, DRY_RUN, IF_MATCH, SETTINGS_CHANGED, UPGRADE_FIRST};
use crate::endpoint::ParameterKind::Flag;
use crate::endpoint::{
    AdminEndpoint, AdminRight, AdminRoute, AgedReply, AgedTaggedReply, AnyEndpoint, ApiParameter, ApiRefusal,
    RevisedReply,
};
use crate::errors::ApiError;
use crate::protocol::headers::{self, revision_condition};
use http::Method;
use http::header::ETAG;
use portolan_auth::AdminAudit;
use portolan_registry::{DataKeysReport, EncryptionReport, EncryptionRequest, OpenEnum, RotationTarget};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&READ_ENCRYPTION, &SET_ENCRYPTION, &ROTATE_DATA_KEY, &READ_DATA_KEYS];

const BRIEF: ApiParameter =
    ApiParameter::new("brief", Flag, "true: only read the settings. All nodes appear as if they did not answer.");
const MASTER: ApiParameter =
    ApiParameter::new("master", Flag, "true: switch to the master key that is first in the source of each node.");
const REWRITE: ApiParameter =
    ApiParameter::new("rewrite", Flag, "true: also encrypt existing blobs with the new data key. Not with `master`.");
const COMMITTED: &[(u16, &str)] = &[(200, "The request is committed. The nodes follow it in the background.")];
const ENCRYPTION_KEPT: ApiRefusal = ApiRefusal(
    409,
    "EncryptionKept",
    "A node does not answer or lacks the master key, there is no master key to switch to, or an upgrade is not \
     finished. The message has the reason and the remedy. Nothing changed. The code is NODE_UNFIT.",
);

pub const READ_ENCRYPTION: AdminEndpoint<AgedTaggedReply<EncryptionReport>> =
    AdminRoute::new(&Method::GET, "encryption", "readEncryption", AdminRight::ADMINS)
        .summary("Get the encrypted places, the keys of each node, and the progress of a conversion.")
        .takes(&[BRIEF])
        .returns(&[(200, "The status, without secrets. Its ETag is the revision.")])
        .refuses(&[BAD_ACCESS, UPGRADE_FIRST])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let (report, stale) = call.registry.credentials.report(call.flag("brief")?).await?;
                let mut reply = AgedReply::new(&report, stale);
                reply.0.headers_mut().insert(ETAG, headers::text(format!("\"{}\"", report.revision)));
                Ok(AgedTaggedReply(reply))
            })
        });

pub const SET_ENCRYPTION: AdminEndpoint<RevisedReply<EncryptionReport>, EncryptionRequest> =
    AdminRoute::new(&Method::PUT, "encryption", "setEncryption", AdminRight::ADMINS)
        .summary("Set the encrypted places. From the first one on, no node starts without the master key.")
        .takes(&[DRY_RUN, IF_MATCH])
        .accepts("EncryptionWanted")
        .returns(COMMITTED)
        .refuses(&[BAD_ACCESS, ENCRYPTION_KEPT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let (expected, dry_run) = (revision_condition(&call.parts.headers), call.is_dry_run()?);
                let scopes: Vec<_> = wanted.scopes.iter().map(|place| OpenEnum::from(*place).to_string()).collect();
                call.detail.set(&[("scopes", &scopes.join(",")), ("dry_run", &dry_run.to_string())]);
                let report = call.registry.credentials.set_encryption(&wanted, expected, dry_run).await?;
                call.detail.add(&[("master_key", report.master_key.as_deref().unwrap_or_default())]);
                Ok(RevisedReply(report.revision, report))
            })
        });

pub const ROTATE_DATA_KEY: AdminEndpoint<EncryptionReport> =
    AdminRoute::new(&Method::POST, "encryption/rotate", "rotateDataKey", AdminRight::ADMINS)
        .summary("Create a new data key for all credentials and new files, or replace the master key.")
        .takes(&[MASTER, REWRITE, DRY_RUN])
        .returns(COMMITTED)
        .refuses(&[BAD_ACCESS, ENCRYPTION_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let target = match (call.flag("master")?, call.flag("rewrite")?) {
                    (false, false) => RotationTarget::DataKey,
                    (false, true) => RotationTarget::AllFiles,
                    (true, false) => RotationTarget::MasterKey,
                    (true, true) => {
                        let reason = "cannot be combined with master; send two requests".to_owned();
                        return Err(ApiError::Query { key: "rewrite", reason });
                    }
                };
                let report = call.registry.credentials.rotate(target, call.is_dry_run()?).await?;
                call.detail.add(&[("master_key", report.master_key.as_deref().unwrap_or_default())]);
                Ok(report)
            })
        });

pub const READ_DATA_KEYS: AdminEndpoint<DataKeysReport> =
    AdminRoute::new(&Method::GET, "encryption/keys", "readDataKeys", AdminRight::ADMINS)
        .summary("Get the secret data keys. `portolan backup` stores them.")
        .returns(&[(200, "The keys.")])
        .secret()
        .audited(AdminAudit::EveryRead)
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.credentials.export_keys().await?) }));
