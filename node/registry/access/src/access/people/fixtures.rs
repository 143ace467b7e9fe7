//! Test data: users and groups of the provider `corp`.

use portolan_meta::row::{ExternalId, PrincipalKind, PrincipalRow};
use std::collections::BTreeSet;

/// A principal that the provider knows as `subject`. Without one, it belongs to this cluster only.
pub(super) fn principal(name: &str, kind: PrincipalKind, subject: Option<&str>) -> PrincipalRow {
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
        external: subject.map(|subject| ExternalId { provider: "corp".to_owned(), subject: subject.to_owned() }),
        created_ms: 5,
        created_by: "corp".to_owned(),
    }
}
