//! `/api/v1/encryption`: the data keys that encrypt credentials.

use super::shared::{BAD_REQUEST, UPGRADE_FIRST};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use http::Method;
use portolan_auth::AdminAudit;
use portolan_registry::{DataKeysReport, EncryptionReport};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_ENCRYPTION, &ROTATE_DATA_KEY, &READ_DATA_KEYS];

pub const READ_ENCRYPTION: AdminEndpoint<EncryptionReport> =
    AdminRoute::new(&Method::GET, "encryption", "readEncryption", AdminRight::ADMINS)
        .summary("Get the active data key, and the keys that each node lacks.")
        .returns(&[(200, "The status, without secrets.")])
        .refuses(&[UPGRADE_FIRST])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.credentials.report().await?) }));

pub const ROTATE_DATA_KEY: AdminEndpoint<EncryptionReport> =
    AdminRoute::new(&Method::POST, "encryption/rotate", "rotateDataKey", AdminRight::ADMINS)
        .summary("Create a new data key, and encrypt all credentials with it.")
        .returns(&[(200, "The request is committed. The nodes follow it in the background.")])
        .refuses(&[BAD_REQUEST, UPGRADE_FIRST])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.credentials.rotate().await?) }));

pub const READ_DATA_KEYS: AdminEndpoint<DataKeysReport> =
    AdminRoute::new(&Method::GET, "encryption/keys", "readDataKeys", AdminRight::ADMINS)
        .summary("Get the secret data keys. `portolan backup` stores them.")
        .returns(&[(200, "The keys.")])
        .secret()
        .audited(AdminAudit::EveryRead)
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.credentials.export_keys().await?) }));
