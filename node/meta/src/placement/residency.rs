//! Decides whether blobs may pass from one repository to another. A shared blob is stored wherever one of its
//! repositories permits, so a promotion or a mount could take it out of the regions of its `never-outside`.

use super::sharing::PolicySearch;
use super::topology::Topology;
use crate::policies::Policies;
use crate::policy::Regions;
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};

/// Returns the reason why `to` must not get the blobs of `from`, if it may store them in a region that `from` forbids.
/// Reads no rows while the policies are cached.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn residency_conflict(view: &dyn View, from: &RepoName, to: &RepoName) -> Result<Option<String>, ViewError> {
    let policies = Policies::read(view)?;
    let source = policies.of(from).regions;
    if stays_within(&policies.of(to).regions, &source) {
        return Ok(None);
    }

    let allowed = Vec::from_iter(source.named().into_iter().flatten().map(String::as_str)).join(",");
    Ok(Some(format!(
        "the blobs of {from} must stay in {allowed}, but {to} may store them elsewhere; run `portolan repo set {to} \
         --never-outside {allowed}`, or choose another destination"
    )))
}

/// Whether a repository that shows the blob already permits all regions that `to` permits, as with a base layer that an
/// unrestricted repository has too.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn is_shared_as_widely(view: &dyn View, digest: &Digest, to: &RepoName) -> Result<bool, ViewError> {
    let topology = Topology::read(view)?;
    let wanted = topology.policies().of(to).regions;

    let found = PolicySearch::new(view, &topology, digest).find(&|policy| stays_within(&wanted, &policy.regions))?;
    Ok(found.is_some())
}

/// Whether `limit` permits each region that `regions` permits, also regions that the cluster gets later.
fn stays_within(regions: &Regions, limit: &Regions) -> bool {
    match limit {
        Regions::All | Regions::Only(_) => true,
        Regions::NeverOutside(allowed) => matches!(regions, Regions::NeverOutside(own) if own.is_subset(allowed)),
    }
}
