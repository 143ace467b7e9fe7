//! Chooses the releases that move now, and those that share the link.
//!
//! Two downloads run, because more would all arrive late. One is the most urgent release, which any newer one displaces.
//! The other is *steady*: the latest release of the lane that has waited longest. So each tag arrives, however busy the hub is.

use super::memory::{FollowMemory, Lane};
use super::releases::{ComparedTag, PlannedRelease};
use super::terms::{FetchPlan, Release, ReleaseMove, SiteFacts, SiteTag, WantedTag, WorkItem};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::collections::BTreeMap;

/// Number of releases of each kind in one decision.
const MAX_RELEASES: usize = 256;

impl FollowMemory {
    /// `lacking` has all tags that differ.
    pub(super) fn schedule(
        &mut self,
        site: &SiteFacts<'_>,
        possible: &[PlannedRelease<'_>],
        lacking: &[&ComparedTag],
    ) -> Result<(Vec<ReleaseMove>, FetchPlan), ViewError> {
        let is_due = |release: &&PlannedRelease<'_>| {
            release.0.iter().all(|tag| self.failures.is_due(&WorkItem::Tag(tag.name().clone()), site.now_ms))
        };
        let due: Vec<&PlannedRelease<'_>> = possible.iter().filter(is_due).collect();

        let replaced = self.replaced_download(site, possible, lacking)?;
        let replaced = replaced.as_ref().map(|tags| PlannedRelease(tags.iter().collect()));

        let since_ms = |lane: Lane| (lane.clone(), self.turns.get(&lane).copied().unwrap_or(site.now_ms));
        self.turns = lacking.iter().map(|tag| since_ms(tag.lane())).collect();

        let mut moves = Vec::new();
        let mut moving = BTreeMap::new();
        let mut plan = FetchPlan::default();
        let mut waiting = Vec::new();
        for release in due.into_iter().chain(&replaced) {
            // A replaced release must not follow its successor.
            if release.0.iter().any(|tag| is_overtaken(&moving, &tag.wanted)) {
                continue;
            }

            if !release.is_complete() {
                waiting.push(release);
            } else if !self.is_fetched(release) {
                plan.complete.push(release.to_release());
            } else if moves.len() < MAX_RELEASES {
                moves.push(release.to_move());
                moving.extend(release.0.iter().map(|tag| (tag.name(), tag.wanted.listed.digest)));
                self.turns.extend(release.0.iter().map(|tag| (tag.lane(), site.now_ms)));
            }
        }

        self.steady.take_if(|steady| steady.iter().any(|tag| is_overtaken(&moving, tag)));
        plan.complete.truncate(MAX_RELEASES);
        if self.status.outage.is_none() {
            plan.queue = self.queue(site, waiting, replaced.is_some())?;
        }
        Ok((moves, plan))
    }

    fn is_fetched(&self, release: &PlannedRelease<'_>) -> bool {
        release
            .0
            .iter()
            .all(|tag| tag.is_in_place() || self.fetched.contains(&(tag.name().clone(), tag.wanted.listed.digest)))
    }

    /// Returns the steady download if the hub has replaced it, and it continues nevertheless. The first such download of
    /// a tag ends, because most tags move rarely. The next one is finished, or a tag that keeps moving would never arrive.
    fn replaced_download(
        &mut self,
        site: &SiteFacts<'_>,
        possible: &[PlannedRelease<'_>],
        lacking: &[&ComparedTag],
    ) -> Result<Option<Vec<ComparedTag>>, ViewError> {
        let Some(steady) = self.steady.take() else { return Ok(None) };
        if let Some(same) = possible.iter().find(|release| has_images(release, &steady)) {
            self.steady = Some(same.to_release());
            return Ok(None);
        }

        let mut was_cancelled = false;
        for tag in &steady {
            if let Some(open) = self.work.tags.get_mut(&tag.name) {
                was_cancelled |= std::mem::replace(&mut open.was_cancelled, true);
            }
        }

        let tags = steady.iter().map(|tag| ComparedTag::of(site, tag)).collect::<Result<Vec<_>, _>>()?;
        let may_move = |tag: &ComparedTag| {
            let is_behind = lacking.iter().any(|open| open.name() == tag.name() && !open.has_moved());
            let is_due = self.failures.is_due(&WorkItem::Tag(tag.name().clone()), site.now_ms);
            tag.survey.obstacle.is_none() && (tag.has_moved() || is_behind && (is_due || !tag.survey.is_complete()))
        };
        if !was_cancelled || !tags.iter().all(may_move) || tags.iter().all(ComparedTag::has_moved) {
            return Ok(None);
        }

        self.steady = Some(steady);
        Ok(Some(tags))
    }

    /// Returns the steady release, and then the others by their urgency.
    fn queue(
        &mut self,
        site: &SiteFacts<'_>,
        mut waiting: Vec<&PlannedRelease<'_>>,
        is_steady_replaced: bool,
    ) -> Result<Vec<Release>, ViewError> {
        let since_ms =
            |release: &PlannedRelease<'_>| release.0.iter().filter_map(|tag| self.turns.get(&tag.lane())).min();
        let kept =
            self.steady.as_ref().and_then(|steady| waiting.iter().position(|release| has_images(release, steady)));
        let longest = (0..waiting.len()).min_by_key(|position| since_ms(waiting[*position]));

        // A replaced release that is complete keeps its place until it has moved.
        let mut queue = Vec::new();
        if kept.is_some() || !is_steady_replaced || self.steady.is_none() {
            self.steady = kept.or(longest).map(|position| waiting.remove(position).to_release());
            queue.extend(self.steady.clone());
        }

        let mut others = Vec::new();
        for release in waiting {
            if is_urgent(site, release)? { &mut queue } else { &mut others }.push(release.to_release());
        }
        queue.append(&mut others);
        queue.truncate(MAX_RELEASES);
        Ok(queue)
    }
}

fn is_overtaken(moving: &BTreeMap<&SiteTag, Digest>, tag: &WantedTag) -> bool {
    moving.get(&tag.name).is_some_and(|digest| *digest != tag.listed.digest)
}

fn has_images(release: &PlannedRelease<'_>, other: &Release) -> bool {
    let images = other.iter().map(|tag| (&tag.name, tag.listed.digest));
    release.0.iter().map(|tag| (tag.name(), tag.wanted.listed.digest)).eq(images)
}

/// Whether clients fail until a release arrives.
fn is_urgent(site: &SiteFacts<'_>, release: &PlannedRelease<'_>) -> Result<bool, ViewError> {
    for tag in &release.0 {
        let is_stopped = tag.stored.map_or(Ok(false), |old| site.is_quarantined_by_hub(&tag.name().repo, &old))?;
        if is_stopped || (site.is_demanded)(tag.name()) {
            return Ok(true);
        }
    }
    Ok(false)
}
