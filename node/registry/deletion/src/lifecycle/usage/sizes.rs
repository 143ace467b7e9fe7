//! Measures all repositories and quotas, for their daily sizes. Both functions block, and end early with `Stopping`.

use super::walk::{UsageWalk, repository_bytes};
use portolan_consensus::StateView;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::policy::RepoPrefix;
use portolan_registry_base::error::RegistryError;
use std::collections::BTreeMap;
use tokio_util::sync::CancellationToken;

/// Sizes in bytes, by name.
pub type MeasuredSizes = BTreeMap<String, u64>;

/// Returns the size of each repository that is not empty, without its trash.
pub fn repository_sizes(state: &StateView, stop: &CancellationToken) -> Result<MeasuredSizes, RegistryError> {
    let (all, mut sizes) = (RepoPrefix::default(), MeasuredSizes::new());
    for (name, row) in state.read(|view| all_repos_below(view, &all, None).collect::<Result<Vec<_>, _>>())? {
        let bytes = repository_bytes(state, name.clone(), row.id, stop)?.ok_or(RegistryError::Stopping)?;
        sizes.extend((bytes > 0).then(|| (name.to_string(), bytes)));
    }
    Ok(sizes)
}

/// Returns the size that counts for each quota.
pub fn quota_sizes(state: &StateView, stop: &CancellationToken) -> Result<MeasuredSizes, RegistryError> {
    let mut sizes = MeasuredSizes::new();
    for (prefix, _) in state.read(Lifecycles::read)?.iter().filter(|(_, row)| row.quota_bytes.is_some()) {
        let mut walk = state.read(|view| UsageWalk::for_quota(view, prefix.clone()))?;
        while state.read(|view| walk.step(view))? {
            if stop.is_cancelled() {
                return Err(RegistryError::Stopping);
            }
        }
        sizes.insert(prefix.as_str().to_owned(), state.read(|view| walk.bytes(view))?);
    }
    Ok(sizes)
}
