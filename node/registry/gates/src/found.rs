//! Finds the signatures and attestations of an image in the state.

use portolan_meta::gate::signature_tag;
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_signing::{MAX_SIGNATURE_BYTES, SignatureError, SignatureFormat, SignatureLayer, signature_layers};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Number of signatures and attestations of an image that are examined.
const MAX_SIGNATURES: usize = 64;
/// Number of referrers per read.
pub(crate) const REFERRERS_PAGE: usize = 256;

/// A manifest with signatures.
#[derive(Clone, Debug)]
pub(crate) struct SignatureHolder {
    pub(crate) repo: RepoName,
    pub(crate) digest: Digest,
    pub(crate) format: SignatureFormat,
    size: u64,
}

/// One signature in a manifest, or the reason why the manifest has none.
pub(crate) struct FoundSignature {
    pub(crate) holder: SignatureHolder,
    /// With the size of its blob as the state knows it.
    pub(crate) layer: Result<SignatureLayer, SignatureError>,
}

/// Returns the newest manifests with signatures of an image in some repositories; `None` if one of these has at least
/// `max_referrers`.
pub(crate) fn holders(
    view: &dyn View,
    repos: &[RepoName],
    image: &Digest,
    max_referrers: usize,
) -> Result<Option<Vec<SignatureHolder>>, ViewError> {
    let mut newest = BTreeMap::new();
    for name in repos {
        let Some(repo) = query::repo(view, name)? else { continue };
        let mut add = |digest: Digest, format| {
            if let Some(row) = query::manifest_row(view, repo.id, &digest)? {
                let holder = SignatureHolder { repo: name.clone(), digest, format, size: row.size };
                newest.insert((Reverse(row.at_ms), digest), holder);
            }
            if newest.len() > MAX_SIGNATURES {
                newest.pop_last();
            }
            Ok::<_, ViewError>(())
        };
        if let Some(row) = signature_tag(image).map(|tag| query::tag(view, name, &tag)).transpose()?.flatten() {
            add(row.digest, SignatureFormat::Legacy)?;
        }
        let (mut after, mut seen) = (None, 0);
        loop {
            let page = query::referrers(view, name, image, None, after.as_ref(), REFERRERS_PAGE)?;
            seen += page.len();
            if seen >= max_referrers {
                return Ok(None);
            }
            for (digest, row) in &page {
                if let Some(format) = row.artifact_type.as_deref().and_then(SignatureFormat::of_artifact) {
                    add(*digest, format)?;
                }
            }
            after = page.last().filter(|_| page.len() == REFERRERS_PAGE).map(|(digest, _)| *digest);
            if after.is_none() {
                break;
            }
        }
    }
    let mut seen = BTreeSet::new();
    Ok(Some(newest.into_values().filter(|holder| seen.insert(holder.digest)).collect()))
}

/// Returns the newest signatures in these manifests. The smallest get the bytes that may be read, so that a large one
/// cannot crowd out a valid one.
pub(crate) fn signatures(view: &dyn View, holders: &[SignatureHolder]) -> Result<Vec<FoundSignature>, ViewError> {
    let manifests_fit = within_budget(holders.iter().map(|holder| holder.size));
    let mut found = Vec::new();
    for (holder, fits) in holders.iter().zip(manifests_fit) {
        let stored = fits.then(|| query::manifest(view, &holder.repo, &holder.digest)).transpose()?.flatten();
        let layers = stored.map_or(Err(OVER_BUDGET), |manifest| signature_layers(holder.format, &manifest.bytes));
        let layers = layers.map_or_else(|error| vec![Err(error)], |layers| layers.into_iter().map(Ok).collect());
        for mut layer in layers.into_iter().take(MAX_SIGNATURES - found.len()) {
            if let Ok(SignatureLayer { blob, .. }) = &mut layer {
                // A descriptor may lie.
                blob.size = query::blob(view, &blob.digest)?.map_or(0, |row| row.size);
            }
            found.push(FoundSignature { holder: holder.clone(), layer });
        }
    }
    let blobs_fit = within_budget(found.iter().map(|one| one.layer.as_ref().map_or(0, |layer| layer.blob.size)));
    for (one, _) in found.iter_mut().zip(blobs_fit).filter(|(_, fits)| !fits) {
        one.layer = Err(OVER_BUDGET);
    }
    Ok(found)
}

const OVER_BUDGET: SignatureError =
    SignatureError::TooLarge { what: "bytes for all signatures of an image", limit: MAX_SIGNATURE_BYTES };

/// For each size, whether it fits together with all smaller ones.
fn within_budget(sizes: impl Iterator<Item = u64>) -> Vec<bool> {
    let mut sizes: Vec<(u64, usize)> = sizes.zip(0..).collect();
    sizes.sort_unstable();
    let (mut fits, mut total) = (vec![false; sizes.len()], 0_u64);
    for (size, position) in sizes {
        total = total.saturating_add(size);
        fits[position] = total <= MAX_SIGNATURE_BYTES as u64;
    }
    fits
}
