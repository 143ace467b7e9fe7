//! What a client may see of users, robots, groups and their roles. Pure.
//!
//! Admins and auditors see everything. Maintainers of a prefix see its robots and the roles below it, and everybody
//! sees what is their own.

use crate::access::cache::AccessRows;
use portolan_auth::{Identity, Who};
use portolan_meta::access;
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::GRANTS_PER_PRINCIPAL;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{PrincipalRow, Role};
use portolan_meta::view::{View, ViewError};
use std::sync::Arc;

pub(crate) struct AccessViewer {
    sees_all: bool,
    /// The client, its groups, and the built-in principals.
    subjects: Arc<[PrincipalId]>,
}

/// The same, with the prefixes that the client maintains.
pub(crate) struct VisibleAccess {
    viewer: AccessViewer,
    maintained: Vec<RepoPrefix>,
}

impl AccessViewer {
    pub(crate) fn new(rows: &AccessRows, by: &Identity) -> Result<Self, ViewError> {
        let subjects = by.principal().map_or_else(|| Arc::clone(rows.anyone()), |own| Arc::clone(&own.subjects));
        // `admin` includes this role.
        let sees_all =
            matches!(by.who, Who::AdminToken) || rows.find(&subjects, &RepoPrefix::default(), Role::Auditor)?.is_some();
        Ok(Self { sees_all, subjects })
    }

    pub(crate) const fn sees_all(&self) -> bool {
        self.sees_all
    }

    /// Reads the prefixes that the client maintains, if that matters.
    pub(crate) fn read(self, view: &dyn View, now_ms: u64) -> Result<VisibleAccess, ViewError> {
        let subjects: &[PrincipalId] = if self.sees_all { &[] } else { &self.subjects };
        let maintained = prefixes_with(view, subjects, Role::Maintainer, now_ms)?;
        Ok(VisibleAccess { viewer: self, maintained })
    }
}

/// The prefixes on which one of the subjects has a role. Some may be below others, or there several times.
pub(crate) fn prefixes_with(
    view: &dyn View,
    subjects: &[PrincipalId],
    role: Role,
    now_ms: u64,
) -> Result<Vec<RepoPrefix>, ViewError> {
    let mut prefixes = Vec::new();
    for holder in subjects {
        for entry in access::grants(view, Some(*holder), None, GRANTS_PER_PRINCIPAL)? {
            // Also checks that the role lasts and that the group is enabled.
            let found = access::find_grant(view, &[*holder], &entry.prefix, role, now_ms)?;
            prefixes.extend(found.map(|found| found.place.prefix));
        }
    }
    Ok(prefixes)
}

impl VisibleAccess {
    /// The client, its groups and the built-in principals, by id, if the client sees nothing of others. That is so for
    /// most clients, whose lists must not cost a read of all rows.
    pub(crate) fn own_subjects(&self) -> Option<Vec<PrincipalId>> {
        if self.viewer.sees_all || !self.maintained.is_empty() {
            return None;
        }
        let mut subjects = self.viewer.subjects.to_vec();
        subjects.sort_unstable();
        Some(subjects)
    }

    pub(crate) fn has_principal(&self, id: PrincipalId, row: &PrincipalRow) -> bool {
        let is_own = self.viewer.subjects.first() == Some(&id);
        self.viewer.sees_all || is_own || row.home.as_ref().is_some_and(|home| self.maintains(home))
    }

    pub(crate) fn has_grant(&self, holder: PrincipalId, prefix: &RepoPrefix) -> bool {
        self.viewer.sees_all || self.viewer.subjects.contains(&holder) || self.maintains(prefix)
    }

    pub(crate) fn maintains(&self, prefix: &RepoPrefix) -> bool {
        self.maintained.iter().any(|maintained| maintained.contains(prefix))
    }
}
