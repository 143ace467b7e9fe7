//! Reads the signatures of an image, and verifies them with the signers of its repository.

use crate::found::{self, FoundSignature, REFERRERS_PAGE, SignatureHolder};
use crate::report::SignaturesReport;
use crate::verdicts::{self, SignatureVerdict, VerdictCache, Verdicts};
use futures::TryStreamExt;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use portolan_meta::gate::{self, SignerRow, SignerTrust};
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{LongReads, Staleness, StateReader, StateServices};
use portolan_registry_base::tasks::RequestTasks;
use portolan_registry_content::pull::{Pulls, missing_manifest};
use portolan_signing::{Signature, SignatureError, SignatureFormat, SignatureLayer, SignerVerifier};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

/// Number of verifications at a time.
const SLOTS: usize = 4;
/// Size of the signatures that are in memory at a time. Each image counts as at least one MiB.
const MEMORY_MIB: usize = 64;
/// Time for the blob of a signature.
const READ_TIME: Duration = Duration::from_secs(5);
/// Time for the verdicts of an image, if a decision depends on them.
pub(crate) const DECISION_TIME: Duration = Duration::from_secs(15);
/// Number of signers whose errors a verdict lists.
const LISTED_ERRORS: usize = 3;

/// Verifies signatures on demand.
pub struct SignatureChecks {
    reader: Arc<StateReader>,
    pulls: Arc<Pulls>,
    tasks: RequestTasks,
    slots: LongReads,
    memory: Arc<Semaphore>,
    cache: Mutex<VerdictCache>,
}

impl SignatureChecks {
    #[must_use]
    pub fn new(state: &StateServices, pulls: &Arc<Pulls>, tasks: &RequestTasks, tracker: &TaskTracker) -> Arc<Self> {
        Arc::new(Self {
            reader: Arc::clone(&state.reader),
            pulls: Arc::clone(pulls),
            tasks: tasks.clone(),
            slots: LongReads::new(SLOTS, tracker.clone()),
            memory: Arc::new(Semaphore::new(MEMORY_MIB)),
            cache: Mutex::new(VerdictCache::new()),
        })
    }

    /// Verifies the signatures of an image. By digest, this works without a leader.
    pub async fn verify(
        self: &Arc<Self>,
        image: &ImageRef,
    ) -> Result<(SignaturesReport, Option<Staleness>), RegistryError> {
        let ImageRef { repo, reference } = image;
        let stale = match reference {
            Reference::Tag(_) => self.reader.confirmed(Some(repo)).await?.stale,
            Reference::Digest(_) => self.reader.confirm().await?,
        };
        let digest = self.reader.local().read(|view| resolve(view, image))?;
        Ok((self.reports(repo, &[digest], DECISION_TIME).await?.remove(0), stale))
    }

    /// Verifies the signatures of several images with the state of this node. Those that take longer than `patience`
    /// are `unknown`, and known in a later call.
    pub async fn reports(
        self: &Arc<Self>,
        repo: &RepoName,
        images: &[Digest],
        patience: Duration,
    ) -> Result<Vec<SignaturesReport>, RegistryError> {
        let signers = &self.reader.local().read(|view| gate::signers_of(view, repo))?.into();
        let report = async |image: &Digest| {
            let found = self.verdicts(std::slice::from_ref(repo), image, signers, patience).await?;
            Ok(verdicts::report(*image, &found))
        };
        try_join_all(images.iter().map(report)).await
    }

    /// Returns the verdicts of the signatures that an image has in some repositories.
    pub(crate) async fn verdicts(
        self: &Arc<Self>,
        repos: &[RepoName],
        image: &Digest,
        signers: &Arc<[SignerRow]>,
        patience: Duration,
    ) -> Result<Verdicts, RegistryError> {
        let holders = self.holders(repos, *image).await?;
        if holders.is_empty() {
            return Ok(Verdicts::default());
        }
        let key = VerdictCache::key(image, &holders, signers);
        if let Some(known) = self.cache.lock().get(&key, self.reader.wall_ms()) {
            return Ok(known);
        }
        let unread = holders.iter().map(SignatureVerdict::unread).collect();
        timeout(patience, self.examine(key, *image, holders, Arc::clone(signers))).await.unwrap_or(Ok(unread))
    }

    /// Only an image with very many referrers waits for a slot.
    async fn holders(&self, repos: &[RepoName], image: Digest) -> Result<Vec<SignatureHolder>, RegistryError> {
        let state = self.reader.local();
        if let Some(holders) = state.read(|view| found::holders(view, repos, &image, REFERRERS_PAGE))? {
            return Ok(holders);
        }
        let repos = repos.to_vec();
        let read = move || state.read(|view| found::holders(view, &repos, &image, usize::MAX));
        Ok(self.slots.run(read).await??.unwrap_or_default())
    }

    async fn examine(
        self: &Arc<Self>,
        key: Digest,
        image: Digest,
        holders: Vec<SignatureHolder>,
        signers: Arc<[SignerRow]>,
    ) -> Result<Verdicts, RegistryError> {
        // The size of the blobs is only known after the manifests have been read, which takes memory itself.
        let (state, own, listed) = (self.reader.local(), Arc::clone(self), holders.clone());
        let size = move || state.read(|view| found::signatures(view, &listed)).map(|found| size_mib(&found));
        let memory = Arc::clone(&self.memory).acquire_many_owned(self.slots.run(size).await??).await;
        // Another tag of the same image may have been first.
        if let Some(known) = self.cache.lock().get(&key, self.reader.wall_ms()) {
            return Ok(known);
        }
        // The task continues if the caller gives up, so that signatures in a far region are known the next time.
        let work = async move {
            let (_memory, state) = (memory, own.reader.local());
            let found = own.slots.run(move || state.read(|view| found::signatures(view, &holders))).await??;
            let blobs = join_all(found.iter().map(|one| own.read_blob(one))).await;
            let state = own.reader.local();
            let now_ms = own.reader.wall_ms();
            let verify =
                move || state.read(|view| verify(view, &image, found.into_iter().zip(blobs), &signers, now_ms));
            let verdicts = own.slots.run(verify).await??;
            own.cache.lock().put(key, &verdicts);
            Ok(verdicts)
        };
        self.tasks.run(work).await
    }

    async fn read_blob(&self, FoundSignature { holder, layer }: &FoundSignature) -> Option<Vec<u8>> {
        let blob = &layer.as_ref().ok()?.blob;
        let read = async {
            let opened = self.pulls.blob_open(&holder.repo, &blob.digest, None).await.ok()?;
            // The size is 0 for a blob that a cache has not fetched yet.
            let stream = Some(opened).filter(|opened| opened.size == blob.size)?.stream;
            stream.map_ok(Vec::from).try_concat().await.ok()
        };
        let bytes =
            self.tasks.stop().run_until_cancelled(timeout(READ_TIME, read)).await.and_then(Result::ok).flatten();
        if bytes.is_none() {
            tracing::debug!(repo = %holder.repo, digest = %blob.digest, "cannot read the blob of a signature");
        }
        bytes
    }
}

/// Returns the digest of an image, or the error with which a pull would fail.
pub(crate) fn resolve(view: &dyn View, ImageRef { repo, reference }: &ImageRef) -> Result<Digest, RegistryError> {
    let found = query::resolve(view, repo, reference)?;
    found.map(|manifest| manifest.digest).ok_or_else(|| missing_manifest(view, repo, reference))
}

fn size_mib(found: &[FoundSignature]) -> u32 {
    let size = |layer: &SignatureLayer| {
        layer.blob.size
            + layer.blob.annotations.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>()
    };
    let bytes: u64 = found.iter().filter_map(|one| one.layer.as_ref().ok()).map(size).sum();
    u32::try_from(bytes.div_ceil(1 << 20).clamp(1, MEMORY_MIB as u64)).unwrap_or(1)
}

fn verify(
    view: &dyn View,
    image: &Digest,
    found: impl Iterator<Item = (FoundSignature, Option<Vec<u8>>)>,
    signers: &[SignerRow],
    now_ms: u64,
) -> Result<Verdicts, ViewError> {
    let (mut verdicts, mut parsed) = (Vec::new(), Vec::new());
    for (FoundSignature { holder, layer }, blob) in found {
        let mut verdict = SignatureVerdict::new(&holder);
        match layer.and_then(|layer| blob.map(|blob| Signature::parse(&layer, &blob, image)).transpose()) {
            Ok(Some(signature)) => {
                verdict.predicate_type.clone_from(&signature.predicate_type);
                verdict.errors.extend(lack_of_signers(holder.format, signers).map(str::to_owned));
                parsed.push((verdicts.len(), signature));
            }
            Ok(None) => verdict = SignatureVerdict::unread(&holder),
            Err(error) => verdict.errors.push(error.to_string()),
        }
        verdicts.push(verdict);
    }
    for signer in signers.iter().filter(|_| !parsed.is_empty()) {
        let verifier = verifier(view, signer)?;
        for (position, signature) in &parsed {
            let verdict = &mut verdicts[*position];
            let next_ms = verifier.as_ref().and_then(|verifier| verifier.next_change_ms(signature, now_ms));
            verdict.until_ms = verdict.until_ms.min(next_ms.unwrap_or(u64::MAX));
            match verifier.as_ref().map(|verifier| verifier.verify(signature, now_ms)) {
                None => verdict.is_open = true,
                Some(Ok(identity)) => {
                    verdict.identity = verdict.identity.take().or(identity);
                    verdict.signers.push((signer.name.clone(), signer.revision));
                }
                Some(Err(SignatureError::OtherTool(_))) => {}
                Some(Err(error)) => {
                    verdict.is_open |= error == SignatureError::Early;
                    if verdict.errors.len() < LISTED_ERRORS {
                        verdict.errors.push(format!("signer {}: {error}", signer.name.name));
                    }
                }
            }
        }
    }
    Ok(verdicts.into())
}

fn lack_of_signers(format: SignatureFormat, signers: &[SignerRow]) -> Option<&'static str> {
    let is_notation = format == SignatureFormat::Notation;
    match is_notation {
        _ if signers.iter().any(|signer| matches!(signer.trust, SignerTrust::X509 { .. }) == is_notation) => None,
        true => {
            Some("no signer covers this repository for Notation; add one with `portolan signer set --certificates`")
        }
        false => Some("no signer covers this repository for cosign; add one with `portolan signer set`"),
    }
}

/// Returns `None` if the signer has changed since its row was read.
fn verifier(view: &dyn View, signer: &SignerRow) -> Result<Option<SignerVerifier>, ViewError> {
    let root = match &signer.trust {
        SignerTrust::Key(_) => None,
        SignerTrust::Keyless { root, .. } | SignerTrust::X509 { certificates: root, .. } => {
            gate::trusted_root(view, &signer.name)?.filter(|text| Digest::sha256_of(text.as_bytes()) == *root)
        }
    };
    Ok(SignerVerifier::new(&signer.trust, root.as_deref()).ok())
}
