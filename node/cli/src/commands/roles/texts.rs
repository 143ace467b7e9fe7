//! Sentences about a role, and their parts. Pure.

use crate::commands::formatting::minute;
use crate::commands::terminal::{Colour, paint};
use portolan_registry::{GrantReport, OpenEnum};

/// A role with its place: `writer of team/app`, `reader of all repositories`, or `admin`.
pub(in crate::commands) fn describe(grant: &GrantReport) -> String {
    let is_of_cluster = matches!(grant.role, OpenEnum::Known(role) if role.is_of_cluster());
    match grant.prefix.as_str() {
        "" if is_of_cluster => grant.role.to_string(),
        "" => format!("{} of all repositories", grant.role),
        prefix => format!("{} of {prefix}", grant.role),
    }
}

/// Who has the role, and until when.
pub(super) fn sentence(grant: &GrantReport) -> String {
    format!("{} is {}{}", paint(&grant.principal, Colour::Strong), describe(grant), end(grant))
}

/// The end of a role, such as ` until 2026-12-31 12:00 UTC`; empty if it lasts.
pub(super) fn end(grant: &GrantReport) -> String {
    grant.ends_at.as_ref().map_or_else(String::new, |end| format!(" until {}", minute(end)))
}
