//! The copies of an image that a purge or a quarantine leaves in other repositories, such as a promoted one.
//!
//! Neither command extends to them, because that would stop pulls which nobody has named. Both report them instead.

use portolan_meta::deletion::{ManifestState, all_repos_below, stored_manifest};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::ManifestPlace;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of images that a report names.
const MAX_NAMED: usize = 100;

/// Copies of an image, or of one of its platforms, that remain in other repositories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RemainingCopies {
    /// Up to 100 of the copies, each as `repository@digest`.
    pub images: Vec<String>,
    /// Number of further copies, including those in repositories that the client may not read.
    pub unnamed: u64,
}

impl RemainingCopies {
    /// Searches all repositories for an image, or else for its platforms. `is_handled` says whether a manifest there
    /// needs no report. Only the copies below the `readable` prefixes are named.
    ///
    /// # Errors
    /// A read fails, or a row is invalid.
    pub fn find(
        view: &dyn View,
        image: &Digest,
        platforms: &[Digest],
        readable: &[RepoPrefix],
        is_handled: impl Fn(&RepoName, &Digest, ManifestState) -> Result<bool, ViewError>,
    ) -> Result<Self, ViewError> {
        let mut copies = Self::default();

        for entry in all_repos_below(view, &RepoPrefix::default(), None) {
            let (name, repo) = entry?;
            for digest in [image].into_iter().chain(platforms) {
                let place = ManifestPlace { repo: repo.id, digest: *digest };
                let Some((state, _)) = stored_manifest(view, &place)? else { continue };
                if is_handled(&name, digest, state)? {
                    continue;
                }

                if copies.images.len() < MAX_NAMED && readable.iter().any(|prefix| prefix.covers(&name)) {
                    copies.images.push(format!("{name}@{digest}"));
                } else {
                    copies.unnamed += 1;
                }
                // An index stands for its platforms.
                if digest == image {
                    break;
                }
            }
        }
        Ok(copies)
    }

    /// Number of all copies.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.images.len() as u64 + self.unnamed
    }
}
