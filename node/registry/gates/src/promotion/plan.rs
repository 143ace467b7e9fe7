//! Reads from one view what a release has to copy, and what forbids it besides the gates.

use crate::evaluation::is_attachment;
use crate::signatures::resolve;
use portolan_meta::cache_gate;
use portolan_meta::command::ReleasedTag;
use portolan_meta::deletion::attached_tag;
use portolan_meta::gate::{self, TagEvidence};
use portolan_meta::id::RepoId;
use portolan_meta::immutable::immutable;
use portolan_meta::manifest_tree::for_each_group;
use portolan_meta::placement::residency_conflict;
use portolan_meta::query;
use portolan_meta::row::ChildKind;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::contents::contents;
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::refused;
use portolan_registry_content::gating::TagWrite;
use std::collections::BTreeMap;

/// Maximum number of manifests and blobs in a release.
const MAX_CONTENTS: usize = 4_096;

/// Errors, each with the position of its pair.
pub(super) type PairFailures = Vec<(usize, RegistryError)>;

/// An image, and the tag that it is to get.
#[derive(Clone, Debug)]
pub struct PromotedPair {
    pub source: ImageRef,
    pub repo: RepoName,
    pub tag: Tag,
    pub only_if: Option<Digest>,
}

impl PromotedPair {
    pub(super) fn destination(&self) -> String {
        format!("{}:{}", self.repo, self.tag)
    }

    pub(super) fn to_move(&self, digest: Digest, evidence: TagEvidence) -> ReleasedTag {
        let Self { source, repo, tag, only_if } = self.clone();
        ReleasedTag { from: source.repo, repo, tag, digest, only_if, evidence }
    }
}

#[derive(Clone, Copy)]
pub(super) struct PlannedImage {
    pub(super) digest: Digest,
    pub(super) previous: Option<Digest>,
}

pub(super) struct PlannedManifest {
    pub(super) from: RepoName,
    /// The manifests that it lists, which have to be copied first.
    pub(super) children: Vec<Digest>,
    /// The tags with which it is attached to an image.
    pub(super) tags: Vec<Tag>,
    /// Whether it belongs to the release also without these tags.
    pub(super) is_needed: bool,
}

#[derive(Default)]
pub(super) struct ReleasePlan {
    /// One for each pair; `None` if its source does not exist.
    pub(super) images: Vec<Option<PlannedImage>>,
    /// By destination and digest.
    pub(super) manifests: BTreeMap<(RepoName, Digest), PlannedManifest>,
    /// The sources of the blobs that a destination lacks, by destination and digest.
    pub(super) blobs: BTreeMap<(RepoName, Digest), RepoName>,
    pub(super) warnings: Vec<String>,
    /// Whether a source is in a cache that has not served all of it yet.
    pub(super) has_withheld: bool,
}

impl ReleasePlan {
    pub(super) fn read(view: &dyn View, pairs: &[PromotedPair]) -> Result<(Self, PairFailures), RegistryError> {
        let (mut plan, mut failures) = (Self::default(), Vec::new());
        for (position, pair) in pairs.iter().enumerate() {
            let digest = match resolve(view, &pair.source) {
                Ok(digest) => digest,
                Err(error @ RegistryError::View(_)) => return Err(error),
                Err(error) => {
                    failures.push((position, error));
                    plan.images.push(None);
                    continue;
                }
            };
            let previous = query::tag(view, &pair.repo, &pair.tag)?.map(|row| row.digest);
            plan.images.push(Some(PlannedImage { digest, previous }));
            let errors = objections(view, &pair.to_move(digest, TagEvidence::default()))?;
            failures.extend(errors.into_iter().map(|error| (position, error)));
            if pair.repo != pair.source.repo {
                plan.add(view, (&pair.source.repo, &pair.repo), digest)?;
            }
        }
        Ok((plan, failures))
    }

    fn add(&mut self, view: &dyn View, (from, to): (&RepoName, &RepoName), image: Digest) -> Result<(), RegistryError> {
        let too_many =
            || RegistryError::TooMany { what: "manifests and blobs in a promotion".to_owned(), limit: MAX_CONTENTS };
        let found = contents(view, from, &image, MAX_CONTENTS)?.map_err(|_| too_many())?.unwrap_or_default();
        let Some(source) = query::repo(view, from)? else { return Ok(()) };
        for digest in found.blobs {
            // A blob that is only pinned may expire before its manifest arrives.
            if query::visible_blob(view, to, &digest)?.is_none_or(|blob| blob.until_ms.is_some()) {
                self.blobs.insert((to.clone(), digest), from.clone());
            }
        }
        let (mut needed, mut attached) = (vec![image], Vec::new());
        for digest in found.manifests {
            self.has_withheld |= cache_gate::mark(view, from, &digest)?.is_some();
            let (children, has_subject) = listed_manifests(view, source.id, &digest)?;
            needed.extend(children.iter().copied().chain(has_subject.then_some(digest)));
            attached.extend(attached_tags(view, from, &digest)?);
            let planned = PlannedManifest { from: from.clone(), children, tags: Vec::new(), is_needed: false };
            self.manifests.entry((to.clone(), digest)).or_insert(planned);
        }
        for digest in needed {
            self.manifests.entry((to.clone(), digest)).and_modify(|planned| planned.is_needed = true);
        }
        let gates = gate::gates_of(view, to)?;
        for (tag, digest) in attached {
            let write =
                TagWrite { repo: from, digest, tags: &[], manifest: None, source: None, overriding: None, verb: "" };
            let is_taken = query::tag(view, to, &tag)?.is_some_and(|row| row.digest != digest);
            let is_gated = gates.iter().any(|gate| !gate.rehearses && gate.selects(&tag));
            if (is_taken || is_gated) && !is_attachment(view, &write, &tag)? {
                let reason = if is_taken { "has other content there" } else { "may be an image, to which gates apply" };
                self.warnings.push(format!("the tag {tag} is not copied to {to}, because it {reason}"));
            } else if let Some(planned) =
                self.manifests.get_mut(&(to.clone(), digest)).filter(|one| !one.tags.contains(&tag))
            {
                planned.tags.push(tag);
            }
        }
        self.warnings.dedup();
        if self.manifests.len() + self.blobs.len() > MAX_CONTENTS { Err(too_many()) } else { Ok(()) }
    }
}

/// Returns the manifests that a manifest lists, and whether it has a subject.
fn listed_manifests(view: &dyn View, repo: RepoId, digest: &Digest) -> Result<(Vec<Digest>, bool), ViewError> {
    let Some(row) = query::manifest_row(view, repo, digest)? else { return Ok((Vec::new(), false)) };
    let (mut listed, has_subject) = (Vec::new(), row.subject.is_some());
    for_each_group(view, repo, digest, row, |children| {
        listed.extend(children.iter().filter(|child| child.kind == ChildKind::Manifest).map(|child| child.digest));
        true
    })?;
    Ok((listed, has_subject))
}

/// Returns the tags `sha256-HEX` and `sha256-HEX.KIND` of an image with their manifests.
fn attached_tags(view: &dyn View, repo: &RepoName, image: &Digest) -> Result<Vec<(Tag, Digest)>, ViewError> {
    let Ok(stem) = format!("{}-{}", image.algorithm(), image.hex()).parse::<Tag>() else { return Ok(Vec::new()) };
    let Some(repo) = query::repo(view, repo)? else { return Ok(Vec::new()) };
    let tags = query::tags_with_stem(view, repo.id, &stem)?.into_iter().map(|(tag, row)| (tag, row.digest));
    Ok(tags.filter(|(tag, _)| attached_tag(tag).as_ref() == Some(image)).collect())
}

/// Returns all reasons besides the gates why a tag cannot move.
fn objections(view: &dyn View, wanted: &ReleasedTag) -> Result<Vec<RegistryError>, ViewError> {
    let ReleasedTag { from, repo, tag, digest, .. } = wanted;
    let mut errors = Vec::new();
    // The destination may lack the index, but its quarantines apply to the platforms that the source has.
    let platforms = query::repo(view, from)?.map(|source| gate::platforms(view, source.id, digest)).transpose()?;
    for digest in [*digest].into_iter().chain(platforms.into_iter().flatten()) {
        let rows = gate::quarantines_of(view, &digest)?;
        let covered =
            [from, repo].into_iter().find_map(|name| Some((name, rows.iter().find(|row| row.prefix.covers(name))?)));
        if let Some((name, row)) = covered {
            errors.push(GateError::from(row.refusal(name, digest)).into());
            break;
        }
    }
    let now = query::tag(view, repo, tag)?.map(|row| row.digest);
    if !wanted.allows(now) {
        errors.push(RegistryError::ConditionFailed { now });
    }
    if let Some(row) = query::repo(view, repo)? {
        errors.extend(immutable(view, (repo, row.id), std::slice::from_ref(tag), digest)?.map(refused));
    }
    if let Some(reason) = residency_conflict(view, from, repo)? {
        errors.push(GateError::Denied(reason).into());
    }
    Ok(errors)
}

pub(super) fn objections_to_all(view: &dyn View, moves: &[ReleasedTag]) -> Result<PairFailures, ViewError> {
    let mut failures = Vec::new();
    for (position, wanted) in moves.iter().enumerate() {
        failures.extend(objections(view, wanted)?.into_iter().map(|error| (position, error)));
    }
    Ok(failures)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ImageRef, MAX_CONTENTS, PromotedPair, RegistryError, ReleasePlan};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::id::RepoId;
    use portolan_meta::key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::{Child, ChildKind, ManifestRow, RepoRow, TagRow};
    use portolan_oci::{Digest, Reference, RepoName, Tag};

    const SOURCE: RepoId = RepoId(1);

    fn source_name() -> RepoName {
        "dev".parse().unwrap()
    }

    /// Stores a manifest with this number of blobs of its own in the source repository.
    fn put_manifest(state: &mut MemoryState, name: &str, blobs: usize) -> Digest {
        state.put(Family::Repos, key::repo(&source_name()), encode(&RepoRow { id: SOURCE, ever_held: true }));

        let blob = |number: usize| {
            let digest = Digest::sha256_of(format!("{name}/{number}").as_bytes());
            Child { digest, size: 1, kind: ChildKind::Blob }
        };
        let row = ManifestRow { children: (0..blobs).map(blob).collect(), ..ManifestRow::default() };
        let digest = Digest::sha256_of(name.as_bytes());
        state.put(Family::Manifests, key::manifest(SOURCE, &digest), encode(&row));
        digest
    }

    fn to_prod(image: Digest) -> PromotedPair {
        let source = ImageRef { repo: source_name(), reference: Reference::Digest(image) };
        PromotedPair { source, repo: "prod".parse().unwrap(), tag: image.hex().parse().unwrap(), only_if: None }
    }

    #[test]
    fn a_plan_contains_each_of_many_attached_tags() {
        let mut state = MemoryState::new();
        let image = put_manifest(&mut state, "image", 0);
        for number in 0..65 {
            let digest = put_manifest(&mut state, &format!("note-{number}"), 0);
            let tag: Tag = format!("sha256-{}.{number}", image.hex()).parse().unwrap();
            let row = TagRow { digest, revision: 1, by: String::new(), at_ms: 0 };
            state.put(Family::Tags, key::tag(SOURCE, &tag), encode(&row));
        }

        let (plan, failures) = ReleasePlan::read(&state, &[to_prod(image)]).unwrap();

        assert!(failures.is_empty(), "{failures:?}");
        assert_eq!(plan.manifests.values().filter(|planned| planned.tags.len() == 1).count(), 65);
    }

    #[test]
    fn a_release_with_too_many_manifests_and_blobs_is_refused() {
        let half = MAX_CONTENTS / 2;
        // The contents of each image, including its manifest.
        for (sizes, fits) in [
            (vec![MAX_CONTENTS], true),
            (vec![MAX_CONTENTS + 1], false),
            (vec![half, half], true),
            (vec![half, half + 1], false),
        ] {
            let mut state = MemoryState::new();
            let mut pairs = Vec::new();
            for (number, size) in sizes.iter().enumerate() {
                pairs.push(to_prod(put_manifest(&mut state, &format!("image-{number}"), size - 1)));
            }

            let planned = ReleasePlan::read(&state, &pairs).map(|(plan, _)| plan.manifests.len() + plan.blobs.len());

            if fits {
                assert_eq!(planned.unwrap(), MAX_CONTENTS, "{sizes:?}");
            } else {
                assert!(matches!(planned, Err(RegistryError::TooMany { limit: MAX_CONTENTS, .. })), "{sizes:?}");
            }
        }
    }
}
