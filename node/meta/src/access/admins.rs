//! Whether somebody can change users and roles without the admin token of a node.

use super::principals::principal;
use super::settings::{provider, providers};
use crate::family::Family;
use crate::id::PrincipalId;
use crate::key::access as key;
use crate::key::split_number;
use crate::query::list;
use crate::row::{PrincipalKind, PrincipalRow};
use crate::view::{View, ViewError};

/// Number of admins that one read of the state returns. Most clusters have fewer.
const PAGE: usize = 100;

/// Whether an enabled user or robot has the role `admin` itself and without an end, and no missing identity provider
/// keeps it from signing in.
pub fn has_admin(view: &dyn View) -> Result<bool, ViewError> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        let page = list(view, Family::Sys, key::ADMINS, after.as_deref(), PAGE, |rest, ()| {
            Some(PrincipalId(split_number(rest)?.0))
        })?;
        for id in &page {
            if let Some(row) = principal(view, *id)?
                && has_provider(view, &row)?
            {
                return Ok(true);
            }
        }
        let Some(last) = page.last() else { return Ok(false) };
        after = Some(key::admin(*last));
    }
}

/// Whether a principal needs no identity provider to sign in, or still has one. Its passwords and secrets do not
/// matter: an admin must always be able to revoke them.
fn has_provider(view: &dyn View, row: &PrincipalRow) -> Result<bool, ViewError> {
    match &row.external {
        Some(external) if row.kind == PrincipalKind::User => {
            let provider = provider(view, &external.provider)?;
            Ok(provider.is_some_and(|provider| provider.signs_in(&external.subject)))
        }
        None if row.secrets.is_empty() && !row.workloads.is_empty() => {
            let known = providers(view)?;
            Ok(row.workloads.iter().any(|workload| known.iter().any(|(name, _)| *name == workload.provider)))
        }
        _ => Ok(true),
    }
}
