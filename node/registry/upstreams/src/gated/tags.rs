//! Moves a tag to the image that its upstream has, as far as the gates allow. Pulls and imports both do it here.

use super::examination::SCAN_WAIT;
use super::withholding::{UNSEEN, Withholding};
use crate::upstream::Upstream;
use futures::future::BoxFuture;
use portolan_meta::cache_gate::{self, AdmissionGround, CacheAdmission, CacheEvidence, ImageRecord};
use portolan_meta::deletion::attached_tag;
use portolan_meta::gate::{self, GateRow, quarantine_within};
use portolan_meta::query;
use portolan_meta::scan::are_databases;
use portolan_meta::upstream::FollowedTag;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_content::gating::{CacheCheck, CacheVerdict, GATE_ATTEMPTS, TagWrite};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveCause {
    /// Only the gates for caches apply, to the platforms that clients use.
    Pull,
    /// All gates apply, to all platforms. The import has stored them, with their signatures.
    Import,
}

/// A tag with its state here, and its digest at the upstream.
#[derive(Clone, Copy)]
pub(crate) struct WantedMove<'a> {
    pub(crate) repo: &'a RepoName,
    pub(crate) tag: &'a Tag,
    pub(crate) known: FollowedTag,
    pub(crate) digest: Digest,
    pub(crate) cause: MoveCause,
}

/// An image to which a tag might move.
#[derive(Clone)]
struct ExaminedImage {
    digest: Digest,
    platforms: Vec<Digest>,
    ground: AdmissionGround,
    verdict: CacheVerdict,
}

impl Upstream {
    /// Returns why the tag has not reached the image of the upstream, if a gate for caches withholds that.
    pub(crate) fn move_tag<'a>(
        self: &'a Arc<Self>,
        wanted: WantedMove<'a>,
    ) -> BoxFuture<'a, Result<Option<Withholding>, RegistryError>> {
        Box::pin(async move {
            let mut wanted = wanted;
            for _ in 0..GATE_ATTEMPTS {
                let revision = self.read(cache_gate::revision)?;
                let gates = self.read(|view| cache_gate::enforced_gates(view, wanted.repo))?;
                let has_min_age = has_min_age(&gates, wanted.tag);
                let result = if gates.is_empty() {
                    self.move_without_cache_gates(wanted).await.map(|()| None)
                } else {
                    self.move_through_gates(&mut wanted, gates, revision).await
                };

                if has_min_age || matches!(&result, Ok(Some(withholding)) if withholding.is_refused) {
                    self.backlog.add(wanted.repo, wanted.tag);
                }
                if !matches!(result, Err(RegistryError::Gate(GateError::Outdated))) {
                    return result;
                }
            }
            Err(GateError::Outdated.into())
        })
    }

    /// Evaluates these gates for a stored tag. It fetches the signatures, and does not move the tag.
    pub fn check_stored_tag<'a>(
        self: Arc<Self>,
        (repo, tag, digest): (&'a RepoName, &'a Tag, Digest),
        gates: &'a [GateRow],
    ) -> BoxFuture<'a, Result<CacheVerdict, RegistryError>> {
        Box::pin(async move {
            let known = FollowedTag { digest: Some(digest), ..FollowedTag::default() };
            let wanted = WantedMove { repo, tag, known, digest, cause: MoveCause::Pull };
            if self.exemption(wanted).await?.is_some() {
                return Ok(CacheVerdict::default());
            }
            Ok(self.examine_image(wanted, digest, gates, Duration::ZERO).await?.verdict)
        })
    }

    async fn move_without_cache_gates(self: &Arc<Self>, wanted: WantedMove<'_>) -> Result<(), RegistryError> {
        let WantedMove { repo, tag, known, digest, cause } = wanted;
        if cause == MoveCause::Import {
            let tags = std::slice::from_ref(tag);
            let write = TagWrite { repo, digest, tags, manifest: None, source: None, overriding: None, verb: "import" };
            let verdict = self.node.admission.gates.check(&write).await?;
            if let Some(error) = verdict.error() {
                verdict.count();
                return Err(error.into());
            }
            let moved = self.follow(repo, tag, known, Some(digest), Some(verdict.evidence.clone())).await;
            return moved.inspect(|()| verdict.count());
        }

        if known.digest != Some(digest) {
            self.store_manifest(repo, digest).await?;
            self.refuse_quarantined(repo, &digest)?;
            if let Some(old) = known.digest {
                self.complete_for(wanted, self.successors(repo, old, digest)?).await?;
            }
        }
        self.follow(repo, tag, known, Some(digest), None).await
    }

    async fn move_through_gates(
        self: &Arc<Self>,
        wanted: &mut WantedMove<'_>,
        gates: Vec<GateRow>,
        revision: Option<u64>,
    ) -> Result<Option<Withholding>, RegistryError> {
        if wanted.known.digest.is_none() && self.return_to_last_image(*wanted, revision).await? {
            wanted.known = self.followed(wanted.repo, wanted.tag)?;
        }
        let wanted = *wanted;
        let WantedMove { repo, tag, known, digest, .. } = wanted;
        if known.digest == Some(digest) {
            return self.follow(repo, tag, known, Some(digest), None).await.map(|()| None);
        }

        self.store_manifest(repo, digest).await?;
        if known.digest.is_none() {
            self.refuse_quarantined(repo, &digest)?;
        }

        let gates = self.deciding_gates(wanted, gates).await?;
        if !gates.is_empty() {
            self.observe((repo, tag, known), digest, cache_gate::min_age_ms(&gates), true).await?;
        }

        // A client that has an older image to pull does not wait for a scan.
        let is_awaited = known.digest.is_none() && wanted.cause == MoveCause::Pull;
        let patience = if is_awaited { SCAN_WAIT } else { Duration::ZERO };
        let current = self.examine_image(wanted, digest, &gates, patience).await?;

        if let Some(chosen) = self.choose(wanted, &current, &gates).await? {
            let is_current = chosen.digest == digest;
            self.commit_move(wanted, chosen, &gates, revision).await?;
            if is_current {
                return Ok(None);
            }
        }
        if current.verdict.passes() {
            // Another check has recorded a different image meanwhile, or has moved the tag.
            let has_moved = self.followed(repo, tag)?.revision != known.revision;
            return if has_moved { Ok(None) } else { Err(GateError::Outdated.into()) };
        }

        let withholding = Withholding::new(digest, &current.verdict, revision);
        self.explain(repo, Some(tag), &withholding).await?;
        Ok(Some(withholding))
    }

    /// Gives an evicted or deleted tag its last image again, if either registry still has that. Pods may be running it.
    async fn return_to_last_image(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        revision: Option<u64>,
    ) -> Result<bool, RegistryError> {
        let WantedMove { repo, tag, .. } = wanted;
        let Some(digest) = self.returning_image(repo, tag).await? else { return Ok(false) };

        let image =
            self.examine_image(WantedMove { cause: MoveCause::Pull, ..wanted }, digest, &[], Duration::ZERO).await?;
        self.commit_move(wanted, image, &[], revision).await.map(|()| true)
    }

    /// Stores the manifest that an evicted or deleted tag has had last, and returns it if the tag may get it again.
    pub(super) async fn returning_image(
        self: &Arc<Self>,
        repo: &RepoName,
        tag: &Tag,
    ) -> Result<Option<Digest>, RegistryError> {
        // Old signatures would hide the current ones.
        let last = self.read(|view| last_image(view, repo, tag))?.filter(|_| attached_tag(tag).is_none());
        let Some(digest) = last else { return Ok(None) };

        let is_stored = self.has_or_gets(repo, digest).await?;
        let is_quarantined = self.read(|view| quarantine_within(view, repo, &digest))?.is_some();
        Ok((is_stored && !is_quarantined).then_some(digest))
    }

    /// Decides like [`Self::move_tag`], and commits no decision. Returns the image to which the tag would move, and why
    /// that is not the current one of the upstream.
    pub(super) async fn preview_move(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        gates: Vec<GateRow>,
    ) -> Result<(Option<Digest>, Option<Withholding>), RegistryError> {
        let WantedMove { repo, tag, digest, .. } = wanted;
        let gates = self.deciding_gates(wanted, gates).await?;

        let waiting = self.read(|view| cache_gate::waiting_tag(view, repo, tag))?;
        let is_seen = waiting.is_some_and(|row| row.current() == Some(digest));
        let is_overridden = self.read(|view| ImageRecord::read(view, repo, &digest))?.is_overridden();
        if cache_gate::min_age_ms(&gates) > 0 && !is_seen && !is_overridden {
            return Ok((None, Some(Withholding::new(digest, &CacheVerdict::refusal(UNSEEN.to_owned()), None))));
        }

        if !self.has_or_gets(repo, digest).await? {
            return Err(UpstreamError::NotFound.into());
        }
        let current = self.examine_image(wanted, digest, &gates, Duration::ZERO).await?;
        if current.verdict.passes() {
            return Ok((Some(digest), None));
        }

        let earlier = self.choose(wanted, &current, &gates).await?;
        Ok((earlier.map(|image| image.digest), Some(Withholding::new(digest, &current.verdict, None))))
    }

    /// Selects the gates that decide about this move, from those for caches.
    async fn deciding_gates(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        mut gates: Vec<GateRow>,
    ) -> Result<Vec<GateRow>, RegistryError> {
        let WantedMove { repo, tag, known, digest, cause } = wanted;
        if self.exemption(wanted).await?.is_some() {
            return Ok(Vec::new());
        }

        if known.digest.is_none() {
            let is_served = self.read(|view| ImageRecord::read(view, repo, &digest))?.has_passed();
            // Deleting the old image, as after an incident, must not release the one that the tag is waiting for.
            let was_held = known.revision > 0 && self.read(|view| cache_gate::waiting_tag(view, repo, tag))?.is_some();
            let passes_pull = |gate: &&mut GateRow| is_served || !gate.checks_first_pulls() && !was_held;

            // A pull would get the image now, so no import has to wait for its age.
            for gate in gates.iter_mut().filter(passes_pull) {
                gate.caches = None;
            }
        }
        match cause {
            MoveCause::Pull => gates.retain(|gate| gate.caches.is_some()),
            MoveCause::Import => {
                let all = self.read(|view| gate::gates_of(view, repo))?;
                gates.extend(all.into_iter().filter(|gate| gate.caches.is_none() && !gate.rehearses));
            }
        }
        gates.retain(|gate| gate.selects(tag));
        Ok(gates)
    }

    /// No gate applies to signatures, to lists of referrers, and to the databases of the scanner.
    async fn exemption(self: &Arc<Self>, wanted: WantedMove<'_>) -> Result<Option<AdmissionGround>, RegistryError> {
        let WantedMove { repo, tag, digest, .. } = wanted;
        if attached_tag(tag).is_none() {
            let is_database = self.read(|view| are_databases(view, repo, &[tag]))?;
            return Ok(is_database.then_some(AdmissionGround::Passed));
        }

        let is_exempt = if tag.as_str().contains('.') {
            self.is_document(repo, digest).await?
        } else {
            self.entries(repo, &digest)?.is_some()
        };
        Ok(is_exempt.then_some(AdmissionGround::Exempt))
    }

    async fn examine_image(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        digest: Digest,
        gates: &[GateRow],
        patience: Duration,
    ) -> Result<ExaminedImage, RegistryError> {
        let WantedMove { repo, tag, known, cause, .. } = wanted;
        let mut image = ExaminedImage {
            digest,
            platforms: Vec::new(),
            ground: AdmissionGround::Exempt,
            verdict: CacheVerdict::default(),
        };
        if let Some(refusal) = self.read(|view| quarantine_within(view, repo, &digest))? {
            return Ok(ExaminedImage { verdict: CacheVerdict::refusal(refusal.to_string()), ..image });
        }

        let exemption = self.exemption(WantedMove { digest, ..wanted }).await?;
        image.platforms = match known.digest {
            _ if exemption == Some(AdmissionGround::Exempt) => {
                return Ok(ExaminedImage { platforms: self.own_platforms(repo, digest)?, ..image });
            }
            _ if cause == MoveCause::Import || exemption.is_some() => self.store_platforms(repo, vec![digest]).await?,
            Some(old) => self.store_platforms(repo, self.judged_successors(repo, old, digest)?).await?,
            None => self.own_platforms(repo, digest)?,
        };

        let served = self.read(|view| ImageRecord::read(view, repo, &digest))?.served;
        let ground = AdmissionGround::Passed;
        if gates.is_empty() || served == Some(AdmissionGround::Overridden) {
            return Ok(ExaminedImage { ground: served.unwrap_or(ground).max(ground), ..image });
        }

        let waiting = self.read(|view| cache_gate::waiting_tag(view, repo, tag))?.unwrap_or_default();
        let since_ms = waiting.images.iter().find(|seen| seen.digest == digest).map(|seen| seen.first_seen_ms);
        let check = CacheCheck { repo, gates, digest, has_passed: false, since_ms, platforms: &image.platforms };
        // The tag of a signature may point to the very image that it claims to sign. Its check must not wait for itself.
        let verdict = match attached_tag(tag) {
            Some(_) => self.evaluate(&check, patience).await?,
            None => self.examine(&check, patience).await?,
        };
        Ok(ExaminedImage { ground, verdict, ..image })
    }

    /// The manifests of a new image that a client may get instead of the served platforms of the old one. Evicted
    /// platforms count too, because pods may be running them.
    fn judged_successors(&self, repo: &RepoName, old: Digest, new: Digest) -> Result<Vec<Digest>, RegistryError> {
        let before = self.platform_entries(repo, old)?;
        let mut after = self.platform_entries(repo, new)?;
        if before.is_empty() || after.is_empty() {
            return Ok(vec![new]);
        }

        let mut served = Vec::new();
        for entry in before {
            if self.read(|view| ImageRecord::read(view, repo, &entry.digest))?.served.is_some() {
                served.push(entry);
            }
        }
        after.retain(|entry| served.iter().any(|used| entry.may_replace(used)));
        Ok(after.into_iter().map(|entry| entry.digest).collect())
    }

    /// Returns the newest image that is old enough, and passes the other checks.
    async fn choose(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        current: &ExaminedImage,
        gates: &[GateRow],
    ) -> Result<Option<ExaminedImage>, RegistryError> {
        let WantedMove { repo, tag, .. } = wanted;
        if gates.is_empty() {
            return Ok(Some(current.clone()).filter(|image| image.verdict.passes()));
        }

        let waiting = self.read(|view| cache_gate::waiting_tag(view, repo, tag))?;
        let Some(waiting) = waiting.filter(|row| row.current() == Some(current.digest)) else { return Ok(None) };
        let is_overridden = current.ground == AdmissionGround::Overridden;
        let now_ms = self.node.state.reader.now_ms();

        for digest in waiting.candidates(cache_gate::min_age_ms(gates), now_ms, is_overridden) {
            let image = if digest == current.digest {
                current.clone()
            } else if self.is_at_upstream(repo, &digest).await? && self.has_or_gets(repo, digest).await? {
                self.examine_image(wanted, digest, gates, Duration::ZERO).await?
            } else {
                continue;
            };
            if image.verdict.passes() {
                return Ok(Some(image));
            }
        }
        Ok(None)
    }

    async fn commit_move(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        image: ExaminedImage,
        gates: &[GateRow],
        revision: Option<u64>,
    ) -> Result<(), RegistryError> {
        let WantedMove { repo, tag, known, cause, .. } = wanted;
        let ExaminedImage { digest, platforms, ground, verdict } = image;
        if known.digest.is_some() || cause == MoveCause::Import {
            self.complete_for(wanted, platforms.clone()).await?;
        }

        let evidence = Some(CacheEvidence { revision, ..verdict.evidence });
        let tag = Some((tag.clone(), known.revision));
        self.admit(CacheAdmission { repo: repo.clone(), digest, platforms, ground, evidence, tag }, gates).await
    }

    /// Stores platforms with their layers before a tag moves to them: an outage must never break a tag that has worked.
    async fn complete_for(
        self: &Arc<Self>,
        wanted: WantedMove<'_>,
        platforms: Vec<Digest>,
    ) -> Result<(), RegistryError> {
        let WantedMove { repo, tag, .. } = wanted;
        if let Err(error) = self.complete(repo, platforms, &mut BTreeSet::new()).await?.whole() {
            self.note_failure(&format!("{repo}:{tag}"), &error.into());
        }
        Ok(())
    }

    fn refuse_quarantined(&self, repo: &RepoName, digest: &Digest) -> Result<(), RegistryError> {
        match self.read(|view| quarantine_within(view, repo, digest))? {
            Some(refusal) => Err(UpstreamError::Denied(refusal.to_string()).into()),
            None => Ok(()),
        }
    }
}

pub(super) fn has_min_age(gates: &[GateRow], tag: &Tag) -> bool {
    gates.iter().any(|gate| gate.min_age_ms() > 0 && gate.selects(tag))
}

/// The image that a deleted tag has had last, under any name of its repository.
fn last_image(view: &dyn View, repo: &RepoName, tag: &Tag) -> Result<Option<Digest>, ViewError> {
    for name in cache_gate::names(view, repo)? {
        let Some(row) = query::repo(view, &name)? else { continue };
        if let Some(digest) = query::tag_moves(view, row.id, tag, 2)?.into_iter().find_map(|(_, moved)| moved.digest) {
            return Ok(Some(digest));
        }
    }
    Ok(None)
}
