//! Compares the open tags with the site, and groups those that differ into releases.

use super::memory::Lane;
use super::survey::{ImageObstacle, ImageSurvey};
use super::terms::{Release, ReleaseMove, SiteFacts, SiteTag, WantedTag};
use portolan_meta::site::ITEMS_PER_CHANGE;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A tag of the hub beside what the site has of it.
#[derive(Debug)]
pub(super) struct ComparedTag {
    pub(super) wanted: Arc<WantedTag>,
    pub(super) survey: ImageSurvey,
    /// The image of the tag at the site.
    pub(super) stored: Option<Digest>,
    /// The tags of its attachments that differ at the site.
    differing: Vec<(SiteTag, Digest)>,
}

impl ComparedTag {
    pub(super) fn of(site: &SiteFacts<'_>, wanted: &Arc<WantedTag>) -> Result<Self, ViewError> {
        let survey = ImageSurvey::of(site.view, site.row, wanted)?;
        let SiteTag { repo, tag } = &wanted.name;

        let mut differing = Vec::new();
        for (tag, digest) in &wanted.attached_tags {
            let is_wanted = survey.manifests.contains(digest) && !survey.left_out.contains(digest);
            if is_wanted && site.digest_of(repo, tag)? != Some(*digest) {
                differing.push((SiteTag { repo: repo.clone(), tag: tag.clone() }, *digest));
            }
        }
        Ok(Self { wanted: Arc::clone(wanted), survey, stored: site.digest_of(repo, tag)?, differing })
    }

    pub(super) fn name(&self) -> &SiteTag {
        &self.wanted.name
    }

    pub(super) fn has_moved(&self) -> bool {
        self.stored == Some(self.wanted.listed.digest)
    }

    /// Whether the site serves it as the hub does. That may be with the same quarantine.
    pub(super) fn is_in_place(&self) -> bool {
        self.has_moved()
            && self.differing.is_empty()
            && self.survey.is_complete()
            && !matches!(self.survey.obstacle, Some(ImageObstacle::Refused(_)))
    }

    /// The bytes that are neither stored nor received.
    pub(super) fn pending_bytes(&self, site: &SiteFacts<'_>) -> u64 {
        let received = self.survey.missing_blobs.keys().map(site.received);
        received.chain(self.survey.stored_blobs.values().copied()).fold(self.wanted.listed.bytes, u64::saturating_sub)
    }

    pub(super) fn lane(&self) -> Lane {
        (self.name().repo.clone(), self.stored.map(|_| self.name().tag.clone()))
    }

    fn moved_at(&self) -> u64 {
        self.wanted.listed.moved_at
    }

    /// A tag that the site does not serve yet cannot be seen beside an earlier partner.
    fn shared_moves(&self) -> impl Iterator<Item = u64> {
        let replaces = self.stored.is_some() && !self.has_moved();
        self.wanted.listed.earlier.iter().copied().chain([self.moved_at()]).filter(move |_| replaces)
    }
}

/// Tags that move together, in the order of their names.
#[derive(Clone, Debug)]
pub(super) struct PlannedRelease<'a>(pub(super) Vec<&'a ComparedTag>);

impl PlannedRelease<'_> {
    pub(super) fn to_release(&self) -> Release {
        self.0.iter().map(|tag| Arc::clone(&tag.wanted)).collect()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.0.iter().all(|tag| tag.survey.is_complete())
    }

    pub(super) fn to_move(&self) -> ReleaseMove {
        let attached: BTreeMap<SiteTag, Digest> = self.0.iter().flat_map(|tag| tag.differing.clone()).collect();
        let images = self.0.iter().filter(|tag| !tag.has_moved());
        ReleaseMove {
            name: self.0[0].name().clone(),
            attached: attached.into_iter().collect(),
            images: images.map(|tag| (tag.name().clone(), tag.wanted.listed.digest)).collect(),
        }
    }
}

/// The tags that differ.
#[derive(Debug, Default)]
pub(super) struct PlannedReleases<'a> {
    /// The latest move comes first.
    pub(super) possible: Vec<PlannedRelease<'a>>,
    /// Tags with an obstacle, and their partners.
    pub(super) blocked: Vec<&'a ComparedTag>,
}

impl<'a> PlannedReleases<'a> {
    /// A release waits as a whole for a tag with an obstacle, unless the hub has gone on since: one of its tags has
    /// moved later, to an image without an obstacle. Then the operator has decided about the others.
    pub(super) fn of(compared: &'a [ComparedTag]) -> Self {
        let mut moved_again = BTreeMap::<u64, u64>::new();
        for tag in compared.iter().filter(|tag| tag.survey.obstacle.is_none()) {
            for at_ms in &tag.wanted.listed.earlier {
                let latest = moved_again.entry(*at_ms).or_default();
                *latest = tag.moved_at().max(*latest);
            }
        }

        let mut planned = Self::default();
        for group in groups(compared.iter().filter(|tag| !tag.is_in_place())) {
            let (stopped, mut free): (Vec<_>, Vec<_>) = group.iter().partition(|tag| tag.survey.obstacle.is_some());
            let later = group.iter().filter_map(|tag| moved_again.get(&tag.moved_at()).copied());
            let gone_on_ms = free.iter().map(|tag: &&ComparedTag| tag.moved_at()).chain(later).max();

            if stopped.iter().map(|tag| tag.moved_at()).max() >= gone_on_ms {
                planned.blocked.append(&mut free);
            }
            planned.blocked.extend(stopped);
            planned.possible.extend(free.chunks(ITEMS_PER_CHANGE).map(|tags| PlannedRelease(tags.to_vec())));
        }
        planned.blocked.sort_by_key(|tag| tag.name());
        planned
    }
}

/// Returns the times at which the tags that differ have moved. A tag in place matters only if it shares one of them.
pub(super) fn open_moves(compared: &[ComparedTag]) -> BTreeSet<u64> {
    compared.iter().filter(|tag| !tag.is_in_place()).map(ComparedTag::moved_at).collect()
}

/// Groups tags that have moved together, the latest move first.
///
/// If `a` and `b` were released together and `a` has moved again since, neither may move alone: the hub never had the
/// old `a` beside the new `b`. So the earlier moves of tags that the site serves join groups too.
fn groups<'a>(tags: impl Iterator<Item = &'a ComparedTag>) -> Vec<Vec<&'a ComparedTag>> {
    let mut by_time = BTreeMap::<u64, Vec<&ComparedTag>>::new();
    let mut linked = BTreeMap::<u64, BTreeSet<u64>>::new();
    for tag in tags {
        for at_ms in tag.shared_moves() {
            linked.entry(at_ms).or_default().insert(tag.moved_at());
        }
        by_time.entry(tag.moved_at()).or_default().push(tag);
    }

    let mut groups = Vec::new();
    while let Some((_, mut group)) = by_time.pop_last() {
        let mut visited = 0;
        while let Some(tag) = group.get(visited) {
            let times: Vec<u64> = tag.shared_moves().filter_map(|at_ms| linked.remove(&at_ms)).flatten().collect();
            for at_ms in times {
                if by_time.get(&at_ms).is_some_and(|more| group.len() + more.len() <= ITEMS_PER_CHANGE) {
                    group.extend(by_time.remove(&at_ms).unwrap_or_default());
                }
            }
            visited += 1;
        }

        group.sort_by_key(|tag| tag.name());
        groups.push(group);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::{Arc, ComparedTag, Digest, ImageObstacle, ImageSurvey, PlannedReleases, SiteTag, WantedTag};
    use portolan_registry_base::inventory::InventoryTag;

    /// The last time is the last move. A tag named `stable` exists at the site. A name that ends with `!` is
    /// quarantined, and one that ends with `=` is in place.
    fn compared(text: &str, times: &[u64]) -> Option<ComparedTag> {
        let (repo, tag) = text.trim_end_matches(['!', '=']).split_once(':')?;
        let (moved_at, earlier) = times.split_last()?;
        let name = SiteTag { repo: repo.parse().ok()?, tag: tag.parse().ok()? };
        let digest = Digest::sha256_of(text.as_bytes());
        let listed = InventoryTag {
            tag: name.tag.clone(),
            digest,
            moved_at: *moved_at,
            earlier: earlier.iter().copied().collect(),
            attached: [].into(),
            foreign_layers: [].into(),
            bytes: 0,
        };

        let old = (tag == "stable").then(|| Digest::sha256_of(b"old"));
        Some(ComparedTag {
            wanted: Arc::new(WantedTag { name, listed, attached_tags: [].into() }),
            survey: ImageSurvey {
                obstacle: text.ends_with('!').then_some(ImageObstacle::Withheld),
                ..ImageSurvey::default()
            },
            stored: if text.ends_with('=') { Some(digest) } else { old },
            differing: Vec::new(),
        })
    }

    fn possible(moves: &[(&str, &[u64])]) -> Vec<String> {
        let tags: Vec<ComparedTag> = moves.iter().filter_map(|(name, times)| compared(name, times)).collect();
        let releases = PlannedReleases::of(&tags).possible.into_iter();
        releases.map(|release| Vec::from_iter(release.0.iter().map(|tag| tag.name().to_string())).join(" ")).collect()
    }

    #[test]
    fn a_release_stays_whole_after_one_of_its_tags_has_moved_again() {
        assert_eq!(possible(&[("a:v1", &[1]), ("c:v1", &[2]), ("b:v1", &[1])]), ["c:v1", "a:v1 b:v1"]);
        assert_eq!(possible(&[("a:stable", &[1, 2]), ("b:stable", &[1])]), ["a:stable b:stable"]);
        let chain: [(&str, &[u64]); 4] =
            [("a:stable", &[1, 5]), ("b:stable", &[1, 2, 4]), ("c:stable", &[2]), ("d:stable", &[3])];
        assert_eq!(possible(&chain), ["a:stable b:stable c:stable", "d:stable"]);
    }

    #[test]
    fn the_current_release_does_not_wait_for_skipped_versions() {
        assert_eq!(possible(&[("a:stable", &[1, 2]), ("a:v1", &[1]), ("a:v2", &[2])]), ["a:stable a:v2", "a:v1"]);
    }

    #[test]
    fn a_quarantine_holds_its_release_back_until_one_of_its_tags_has_moved_again() {
        let none: [&str; 0] = [];
        assert_eq!(possible(&[("a:v2!", &[1]), ("a:stable!", &[1]), ("b:stable", &[1])]), none);
        assert_eq!(possible(&[("a:stable!", &[1, 2]), ("b:stable", &[1])]), none);

        let fixed: [(&str, &[u64]); 3] = [("a:v2!", &[1]), ("a:stable", &[1, 2]), ("b:stable", &[1])];
        assert_eq!(possible(&fixed), ["a:stable b:stable"]);
        assert_eq!(possible(&[("a:v2!", &[1]), ("a:new", &[1, 2]), ("b:new", &[1])]), ["a:new", "b:new"]);
        assert_eq!(possible(&[("a:v2!", &[1]), ("a:stable=", &[1, 2]), ("b:stable", &[1])]), ["b:stable"]);
    }
}
