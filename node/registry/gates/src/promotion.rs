//! Copies images with everything that belongs to them, then moves all their tags with one log entry.
//!
//! Until that entry, a promotion only adds untagged images and their attachments, so it is safe to repeat.
//!
//! `plan`: what to copy, and what forbids it. `copy`: copies it. `union`: joins two lists of signatures.

mod copy;
mod plan;
mod union;

pub use plan::PromotedPair;

use crate::admin::invalid;
use crate::report::{PromotedImage, PromotionReport};
use copy::ReleaseCopy;
use futures::future::try_join_all;
use plan::{PairFailures, ReleasePlan};
use portolan_meta::command::{Command, ReleasedTag};
use portolan_meta::level::SIGNING;
use portolan_meta::limits::TAGS_PER_RELEASE;
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::StateServices;
use portolan_registry_content::admission::{WriteAdmission, WriteKind, WriteOrigin};
use portolan_registry_content::gating::{GATE_ATTEMPTS, GateOverride, GateVerdict, TagWrite};
use portolan_registry_content::push::Pushes;
use portolan_registry_content::uploads::Uploads;
use portolan_registry_upstreams::{PreviewedImage, Upstreams};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A release on behalf of a client whose roles the caller has checked.
pub struct Promotion {
    pub pairs: Vec<PromotedPair>,
    pub by: String,
    pub overriding: Option<GateOverride>,
    pub is_dry_run: bool,
}

pub struct Promotions {
    pub(crate) state: StateServices,
    pub(crate) admission: WriteAdmission,
    pub(crate) pushes: Arc<Pushes>,
    pub(crate) uploads: Arc<Uploads>,
    pub(crate) upstreams: Arc<Upstreams>,
}

impl Promotions {
    /// Fails with all reasons if any tag cannot move.
    pub async fn promote(&self, release: &Promotion) -> Result<PromotionReport, RegistryError> {
        check_pairs(&release.pairs)?;
        self.state.reader.at_level(SIGNING, "promotions").await?;
        let fetches = release.pairs.iter().map(|pair| self.fetch(pair, release.is_dry_run));
        let (pairs, cache_warnings): (Vec<_>, Vec<_>) = try_join_all(fetches).await?.into_iter().unzip();

        let state = self.state.reader.local();
        let (plan, mut failures) =
            self.state.long_reads.run(move || state.read(|view| ReleasePlan::read(view, &pairs))).await??;
        // The tag of a cache has moved since its platforms were checked.
        if plan.has_withheld && !release.is_dry_run {
            return Err(GateError::Outdated.into());
        }

        for (position, pair) in release.pairs.iter().enumerate() {
            let admitted = self.admission.admit(WriteOrigin::Promotion, WriteKind::Manifest, &pair.repo).await;
            failures.extend(admitted.err().map(|error| (position, error)));
        }
        let mut verdicts = self.check_gates(release, &plan, failures, true).await?;
        if !release.is_dry_run {
            let copy = ReleaseCopy {
                reader: &self.state.reader,
                pushes: &self.pushes,
                uploads: &self.uploads,
                upstreams: &self.upstreams,
                by: &release.by,
            };
            copy.run(&plan).await?;
            verdicts = self.move_tags(release, &plan).await?;
            verdicts.iter().for_each(GateVerdict::count);
        }
        let describe = |(pair, image): (&PromotedPair, &Option<plan::PlannedImage>)| {
            let (source, destination) = (pair.source.to_string(), pair.destination());
            image.map(|image| PromotedImage { source, destination, digest: image.digest, previous: image.previous })
        };
        let warnings = verdicts.iter().flat_map(GateVerdict::warnings).chain(plan.warnings);
        Ok(PromotionReport {
            images: release.pairs.iter().zip(&plan.images).filter_map(describe).collect(),
            manifests: plan.manifests.len() as u64,
            blobs: plan.blobs.len() as u64,
            warnings: warnings.chain(cache_warnings.into_iter().flatten()).collect(),
        })
    }

    /// A cache has only what clients have pulled, and a migration only the tags that it has imported. Returns the pair
    /// to plan with, and a warning if a dry run finds that a gate keeps its source at an older image.
    async fn fetch(
        &self,
        pair: &PromotedPair,
        is_dry_run: bool,
    ) -> Result<(PromotedPair, Option<String>), RegistryError> {
        let ImageRef { repo, reference } = &pair.source;
        if self.upstreams.is_excluded(repo)? {
            return Err(RegistryError::manifest_unknown(repo, reference.clone()));
        }

        let previewed = match self.upstreams.of(repo)? {
            Some(upstream) if is_dry_run => Box::pin(upstream.preview_image(repo, reference)).await?,
            Some(upstream) => upstream.complete_image(repo, reference).await.map(|()| None)?,
            None => None,
        };
        if let Some(upstream) = self.upstreams.of(&pair.repo)? {
            upstream.before_move(&pair.repo, &pair.tag, pair.only_if.is_some()).await?;
        }

        let Some(PreviewedImage { digest, warning }) = previewed else { return Ok((pair.clone(), None)) };
        let source = ImageRef { repo: repo.clone(), reference: digest.into() };
        Ok((PromotedPair { source, ..pair.clone() }, warning))
    }

    /// Returns a verdict for each pair, unless there are failures. Before the copy, signatures in the sources count.
    async fn check_gates(
        &self,
        release: &Promotion,
        plan: &ReleasePlan,
        mut failures: PairFailures,
        is_before_copy: bool,
    ) -> Result<Vec<GateVerdict>, RegistryError> {
        let check = |(pair, image): (&'_ PromotedPair, Option<plan::PlannedImage>)| {
            let pair = pair.clone();
            async move {
                let Some(image) = image else { return Ok(GateVerdict::default()) };
                let write = TagWrite {
                    repo: &pair.repo,
                    digest: image.digest,
                    tags: std::slice::from_ref(&pair.tag),
                    manifest: None,
                    source: is_before_copy.then_some(&pair.source.repo),
                    overriding: release.overriding.as_ref(),
                    verb: "promote",
                };
                self.admission.gates.check(&write).await
            }
        };
        let verdicts = try_join_all(release.pairs.iter().zip(plan.images.iter().copied()).map(check)).await?;
        for (position, verdict) in verdicts.iter().enumerate() {
            failures.extend(verdict.error().map(|error| (position, error.into())));
            if !release.is_dry_run && !verdict.refused.is_empty() {
                verdict.count();
            }
        }
        if failures.is_empty() {
            return Ok(verdicts);
        }
        failures.sort_by_key(|(position, _)| *position);
        let named = failures.into_iter().map(|(position, error)| (release.pairs[position].destination(), error));
        Err(RegistryError::NotPromoted(named.collect()))
    }

    async fn move_tags(&self, release: &Promotion, plan: &ReleasePlan) -> Result<Vec<GateVerdict>, RegistryError> {
        for _ in 0..GATE_ATTEMPTS {
            let verdicts = self.check_gates(release, plan, Vec::new(), false).await?;
            let tags = release.pairs.iter().zip(plan.images.iter().flatten()).zip(&verdicts);
            let moves: Vec<ReleasedTag> =
                tags.map(|((pair, image), verdict)| pair.to_move(image.digest, verdict.evidence.clone())).collect();
            match self.state.writer.commit(Command::MoveTags { moves: moves.clone(), by: release.by.clone() }).await {
                Ok(()) => return Ok(verdicts),
                Err(RegistryError::Gate(GateError::Outdated)) => {}
                Err(error @ (RegistryError::NoQuorum | RegistryError::Stopping)) => return Err(error),
                // The refusal does not say which pair has lost a race.
                Err(error) => {
                    let failures = self.state.reader.local().read(|view| plan::objections_to_all(view, &moves))?;
                    return self.check_gates(release, plan, failures, false).await.and(Err(error));
                }
            }
        }
        Err(GateError::Outdated.into())
    }
}

fn check_pairs(pairs: &[PromotedPair]) -> Result<(), RegistryError> {
    if !(1..=TAGS_PER_RELEASE).contains(&pairs.len()) {
        return Err(invalid(format_args!("a promotion has 1 to {TAGS_PER_RELEASE} images, not {}", pairs.len())));
    }
    let mut seen = BTreeSet::new();
    match pairs.iter().map(PromotedPair::destination).find(|destination| !seen.insert(destination.clone())) {
        Some(twice) => Err(invalid(format_args!("{twice} is the destination of two images; give it once"))),
        None => Ok(()),
    }
}
