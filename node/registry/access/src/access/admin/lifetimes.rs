//! When a new secret or role expires.

use super::changes::{AccessChanges, ChangeRight, invalid};
use crate::access::report::Lifetime;
use portolan_auth::Identity;
use portolan_registry_base::error::RegistryError;

/// The end of a new secret or role.
pub(super) struct ChosenEnd {
    /// `None`: it never expires.
    pub(super) until_ms: Option<u64>,
    /// Warns the client that its own role has shortened the lifetime.
    pub(super) warning: Option<String>,
}

impl AccessChanges {
    /// Returns the end for a lifetime. `kept_ms` is the lifetime of the replaced secret or role, if that had one.
    ///
    /// Only an omitted lifetime is shortened to the end of the client's role. If the client has asked for a later end,
    /// the change is refused.
    pub(super) async fn choose_end(
        &self,
        by: &Identity,
        right: &ChangeRight,
        wanted: Lifetime,
        kept_ms: Option<u64>,
    ) -> Result<ChosenEnd, RegistryError> {
        if wanted == Lifetime::Millis(0) {
            return Err(invalid("ttl_ms", "must be positive, or null for no end").into());
        }

        let now_ms = self.control.rows().now_ms();
        let lifetime_ms: Option<u64> = if wanted == Lifetime::Omitted { kept_ms } else { wanted.into() };
        let until_ms = lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms));

        if wanted == Lifetime::Omitted
            && let Some(own_end_ms) = self.own_end_ms(by, right).await?
            && until_ms.is_none_or(|until_ms| until_ms > own_end_ms)
        {
            let date = self.date(own_end_ms)?;
            let warning = format!("this access expires at {date}, because your own role {} does", right.needed);
            return Ok(ChosenEnd { until_ms: Some(own_end_ms), warning: Some(warning) });
        }
        Ok(ChosenEnd { until_ms, warning: None })
    }
}
