//! Rows that several changes write.

use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::{activity, principal_id};
use portolan_meta::codec::read;
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key::access as key;
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::row::{AccessCountRow, PrincipalActivityRow, PrincipalKind, PrincipalRow};
use portolan_meta::view::{View, ViewError};
use std::collections::BTreeSet;

pub(super) fn refused_access(reason: AccessRefusal) -> Result<Outcome, ViewError> {
    refused(Refusal::Access(reason))
}

/// The numbers of principals and grants.
pub(super) fn counts(view: &dyn View) -> Result<AccessCountRow, ViewError> {
    Ok(read(view, Family::Sys, key::COUNTS)?.unwrap_or_default())
}

pub(super) fn put_counts(tx: &mut ApplyTransaction<'_>, counts: AccessCountRow) {
    tx.put(Family::Sys, key::COUNTS.to_vec(), &counts);
}

/// The row of a new principal without credentials.
pub(super) fn new_principal(tx: &ApplyTransaction<'_>, name: &str, kind: PrincipalKind, by: &str) -> PrincipalRow {
    PrincipalRow {
        name: name.to_owned(),
        kind,
        is_enabled: true,
        epoch: 0,
        home: None,
        password: None,
        secrets: Vec::new(),
        next_secret: 1,
        workloads: Vec::new(),
        groups: BTreeSet::new(),
        external: None,
        created_ms: tx.now_ms,
        created_by: by.to_owned(),
    }
}

/// Stores a new principal under the index of the log entry. Its identity at a provider must be unused.
pub(super) fn insert_principal(
    tx: &mut ApplyTransaction<'_>,
    row: &PrincipalRow,
) -> Result<Result<PrincipalId, Refusal>, ViewError> {
    if principal_id(tx.view(), &row.name)?.is_some() {
        return Ok(Err(Refusal::Access(AccessRefusal::NameTaken(row.name.clone()))));
    }
    let counts = counts(tx.view())?;
    if counts.principals >= limits::PRINCIPALS as u64 {
        return Ok(Err(too_many("users, robots and groups", limits::PRINCIPALS)));
    }
    put_counts(tx, AccessCountRow { principals: counts.principals + 1, ..counts });
    let id = PrincipalId(tx.index);
    tx.put(Family::Sys, key::name(&row.name), &id);
    if let Some(external) = &row.external {
        tx.put(Family::Sys, key::external(row.kind, external), &id);
    }
    put_principal(tx, id, row);
    Ok(Ok(id))
}

pub(super) fn put_principal(tx: &mut ApplyTransaction<'_>, id: PrincipalId, row: &PrincipalRow) {
    tx.put(Family::Sys, key::principal(id), row);
}

/// Records that the provider confirms a user now.
pub(super) fn put_confirmation(tx: &mut ApplyTransaction<'_>, id: PrincipalId) -> Result<(), ViewError> {
    let activity = PrincipalActivityRow { confirmed_ms: tx.now_ms, ..activity(tx.view(), id)? };
    tx.put(Family::Sys, key::activity(id), &activity);
    Ok(())
}
