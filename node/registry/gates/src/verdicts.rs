//! The results of verifications, and a cache for them. They are never stored, so a change of a signer takes effect
//! immediately.

use crate::found::SignatureHolder;
use crate::report::{SignatureReport, SignatureState, SignaturesReport};
use lru::LruCache;
use portolan_meta::gate::{SignerName, SignerRow};
use portolan_oci::Digest;
use portolan_signing::SignatureFormat;
use std::fmt::Write as _;
use std::sync::Arc;

/// Number of signatures whose verdicts a node remembers.
const CACHED: usize = 10_000;

/// The verdicts of all signatures of an image, the newest first.
pub(crate) type Verdicts = Arc<[SignatureVerdict]>;

#[derive(Clone, Debug)]
pub(crate) struct SignatureVerdict {
    pub(crate) manifest: Digest,
    pub(crate) format: SignatureFormat,
    /// `None` for a signature, and if the content is unknown.
    pub(crate) predicate_type: Option<String>,
    /// The signers that verify it, with their revisions.
    pub(crate) signers: Vec<(SignerName, u64)>,
    pub(crate) identity: Option<String>,
    /// Why no signer verifies it.
    pub(crate) errors: Vec<String>,
    /// Whether a later attempt may succeed.
    pub(crate) is_open: bool,
    /// The time at which it has to be verified again.
    pub(crate) until_ms: u64,
}

impl SignatureVerdict {
    pub(crate) const fn new(holder: &SignatureHolder) -> Self {
        Self {
            manifest: holder.digest,
            format: holder.format,
            predicate_type: None,
            signers: Vec::new(),
            identity: None,
            errors: Vec::new(),
            is_open: false,
            until_ms: u64::MAX,
        }
    }

    pub(crate) fn unread(holder: &SignatureHolder) -> Self {
        Self { errors: vec!["the signature cannot be read now".to_owned()], is_open: true, ..Self::new(holder) }
    }
}

pub(crate) fn report(digest: Digest, verdicts: &[SignatureVerdict]) -> SignaturesReport {
    let signatures = || verdicts.iter().filter(|verdict| verdict.predicate_type.is_none());
    let state = if signatures().any(|verdict| !verdict.signers.is_empty()) {
        SignatureState::Verified
    } else if signatures().any(|verdict| verdict.is_open) {
        SignatureState::Unknown
    } else if signatures().next().is_some() {
        SignatureState::Unverified
    } else {
        SignatureState::Unsigned
    };
    let describe = |verdict: &SignatureVerdict| SignatureReport {
        manifest: verdict.manifest,
        format: verdict.format.name().to_owned(),
        predicate_type: verdict.predicate_type.clone(),
        signer: verdict.signers.first().map(|(signer, _)| signer.name.clone()),
        signer_prefix: verdict.signers.first().map(|(signer, _)| signer.prefix.to_string()),
        identity: verdict.identity.clone(),
        error: verdict.signers.is_empty().then(|| verdict.errors.join("; ")),
    };
    SignaturesReport { digest, state: state.into(), signatures: verdicts.iter().map(describe).collect() }
}

/// Verdicts by a hash of all that they depend on.
pub(crate) struct VerdictCache {
    images: LruCache<Digest, Verdicts>,
    signatures: usize,
}

impl VerdictCache {
    pub(crate) fn new() -> Self {
        Self { images: LruCache::unbounded(), signatures: 0 }
    }

    pub(crate) fn key(image: &Digest, holders: &[SignatureHolder], signers: &[SignerRow]) -> Digest {
        let mut text = image.to_string();
        // Writing to a string cannot fail.
        let _ = holders.iter().try_for_each(|holder| write!(text, " {:?} {}", holder.format, holder.digest));
        let _ = signers.iter().try_for_each(|signer| write!(text, " {}", signer.revision));
        Digest::sha256_of(text.as_bytes())
    }

    pub(crate) fn get(&mut self, key: &Digest, now_ms: u64) -> Option<Verdicts> {
        self.images.get(key).filter(|verdicts| verdicts.iter().all(|verdict| now_ms < verdict.until_ms)).cloned()
    }

    pub(crate) fn put(&mut self, key: Digest, verdicts: &Verdicts) {
        if verdicts.iter().any(|verdict| verdict.is_open) {
            return;
        }
        self.signatures += verdicts.len();
        self.signatures -= self.images.put(key, Arc::clone(verdicts)).map_or(0, |replaced| replaced.len());
        while self.signatures > CACHED
            && let Some((_, oldest)) = self.images.pop_lru()
        {
            self.signatures -= oldest.len();
        }
    }
}
