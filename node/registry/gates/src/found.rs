//! Finds the signatures and attestations of an image in the state.

use portolan_meta::gate::{legacy_attestations, signature_tag};
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_signing::{
    COSIGN_SIGNATURE, MAX_SIGNATURE_BYTES, SignatureError, SignatureFormat, SignatureLayer, signature_layers,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Number of the newest signatures and attestations of an image that are examined, and of the oldest ones. A release is
/// signed once, and may then be attested every night.
const AT_EACH_END: usize = 64;
/// One more stands for all that lie between.
const MAX_SIGNATURES: usize = 2 * AT_EACH_END + 1;
const PREDICATE_TYPE: &str = "dev.sigstore.bundle.predicateType";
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

/// Returns the newest and the oldest manifests with signatures of an image in some repositories; `None` if one of these
/// has at least `max_referrers`.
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
                // Only for the order, which a promotion does not keep: signatures come before attestations.
                let is_attestation = format == SignatureFormat::LegacyAttestation
                    || row.annotations.get(PREDICATE_TYPE).is_some_and(|kind| kind != COSIGN_SIGNATURE);
                newest.insert((is_attestation, Reverse(row.at_ms), digest), holder);
            }
            if newest.len() > MAX_SIGNATURES
                && let Some(middle) = newest.keys().nth(AT_EACH_END).copied()
            {
                newest.remove(&middle);
            }
            Ok::<_, ViewError>(())
        };
        if let Some(row) = signature_tag(image).map(|tag| query::tag(view, name, &tag)).transpose()?.flatten() {
            add(row.digest, SignatureFormat::Legacy)?;
        }
        if let Some(digest) = legacy_attestations(view, name, image)? {
            add(digest, SignatureFormat::LegacyAttestation)?;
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

/// Returns the signatures in these manifests. The smallest get the bytes that may be read, so that a large one
/// cannot crowd out a valid one.
pub(crate) fn signatures(view: &dyn View, holders: &[SignatureHolder]) -> Result<Vec<FoundSignature>, ViewError> {
    let manifests_fit = within_budget(holders.iter().map(|holder| holder.size));
    let mut found = Vec::new();
    for (holder, fits) in holders.iter().zip(manifests_fit) {
        let stored = fits.then(|| query::manifest(view, &holder.repo, &holder.digest)).transpose()?.flatten();
        let layers = stored.map_or(Err(OVER_BUDGET), |manifest| signature_layers(holder.format, &manifest.bytes));
        let layers = layers.map_or_else(|error| vec![Err(error)], |layers| layers.into_iter().map(Ok).collect());
        found.extend(layers.into_iter().map(|layer| FoundSignature { holder: holder.clone(), layer }));
        if found.len() >= MAX_SIGNATURES {
            found.drain(AT_EACH_END + 1..found.len() - AT_EACH_END);
            found[AT_EACH_END].layer = Err(NOT_EXAMINED);
        }
    }
    for SignatureLayer { blob, .. } in found.iter_mut().filter_map(|one| one.layer.as_mut().ok()) {
        // A descriptor may lie.
        blob.size = query::blob(view, &blob.digest)?.map_or(0, |row| row.size);
    }
    let blobs_fit = within_budget(found.iter().map(|one| one.layer.as_ref().map_or(0, |layer| layer.blob.size)));
    for (one, _) in found.iter_mut().zip(blobs_fit).filter(|(_, fits)| !fits) {
        one.layer = Err(OVER_BUDGET);
    }
    Ok(found)
}

const NOT_EXAMINED: SignatureError =
    SignatureError::TooLarge { what: "examined signatures and attestations of an image", limit: 2 * AT_EACH_END };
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
