//! Evaluates the retention rules of a repository. Rounds, dry runs and explanations use the same functions.
//!
//! - An `expire` rule selects tags. A `keep` rule for the same tag takes precedence. A tag without an `expire` rule
//!   stays.
//! - With `keep whole images`, a tag stays as long as a rule keeps any tag of its image.
//! - An `untagged` rule selects images without a tag.
//! - No rule selects a part of another image: platforms, signatures, and tags such as `sha256-….sig`.
//!
//! `verdict` has the results, `image` the facts about an image, `ranking` the images that `keep … newest` and
//! `keep … versions` keep, and `version` the order of versions.

mod image;
mod ranking;
mod verdict;
mod version;

pub use image::{ages, attached_to};
use image::{counted_image, last_push_ms, manifests_of_image, pulled_until_ms};
use parking_lot::Mutex;
use portolan_meta::deletion::{self, ImageAges};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::query::{self, list};
use portolan_meta::row::{ManifestPlace, ManifestRow, RetentionAge, RetentionKeep, RetentionRule, TagEntry, TagRow};
use portolan_meta::time_lead::TimeLead;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Tag};
use ranking::KeepRanking;
use std::cmp::max_by_key;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
pub use verdict::{RetentionClock, RetentionReason, RetentionVerdict, TagVerdict, UntaggedPage, UntaggedVerdict};
pub use version::TagVersion;

/// Maximum number of images that one `keep … newest` or `keep … versions` can keep, because a plan remembers them.
pub const IMAGES_PER_KEEP: u32 = 10_000;

/// Number of tags per read for the ranks.
const PAGE: usize = 1_024;

/// With `keep whole images`, a manifest with more tags keeps its image, because each verdict would read all of them.
const TAGS_PER_IMAGE: usize = 4_096;

/// Number of results of whole images that a plan remembers.
const REMEMBERED_IMAGES: usize = 100_000;

/// The result of the rules for a tag, apart from holds: it expires, or stays for a reason.
type RuleResult = Result<RuleExpiry, RetentionReason>;

/// The verdicts of the rules for one repository. They come in pages, which may read newer states than the plan.
#[derive(Debug)]
pub struct RetentionPlan {
    repo: RepoId,
    rules: Vec<RetentionRule>,
    clock: RetentionClock,
    lead: Option<TimeLead>,
    /// Time since which uses of images are recorded.
    since_ms: u64,
    /// Ranks of the images that `newest` and `versions` keep, by position of the rule.
    ranks: BTreeMap<usize, HashMap<Digest, u32>>,
    /// The results of `keep whole images`, by manifest. The tags of an image may be on all pages, and each result needs
    /// all of them. The apply spares an image that a client has used since the plan was read.
    whole_images: Mutex<HashMap<Digest, RuleResult>>,
}

impl RetentionPlan {
    /// Reads all tags if a rule keeps a number of images, to find these.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn read(
        view: &dyn View,
        repo: RepoId,
        rules: &[RetentionRule],
        clock: RetentionClock,
    ) -> Result<Self, ViewError> {
        let since_ms = deletion::gc(view)?.since_ms;
        let mut plan = Self {
            repo,
            rules: rules.to_vec(),
            clock,
            lead: query::time_lead(view)?,
            since_ms,
            ranks: BTreeMap::new(),
            whole_images: Mutex::default(),
        };
        let mut rankings: Vec<KeepRanking> =
            rules.iter().enumerate().filter_map(|(rule, keep)| KeepRanking::new(rule, keep)).collect();
        let mut after: Option<Tag> = None;
        while !rankings.is_empty() {
            let page = tags_in(view, repo, after.as_ref(), PAGE)?;
            for (tag, row) in &page {
                plan.rank(view, tag, row, &mut rankings)?;
            }
            if page.len() < PAGE {
                break;
            }
            after = page.last().map(|(tag, _)| tag.clone());
        }
        plan.ranks = rankings.into_iter().map(KeepRanking::into_ranks).collect();
        Ok(plan)
    }

    /// Adds the image of a tag to the rankings that count it.
    fn rank(&self, view: &dyn View, tag: &Tag, row: &TagRow, rankings: &mut [KeepRanking]) -> Result<(), ViewError> {
        if deletion::attached_tag(tag).is_some() || !rankings.iter().any(|ranking| ranking.counts(tag)) {
            return Ok(());
        }
        let place = ManifestPlace { repo: self.repo, digest: row.digest };
        let Some(manifest) = query::manifest_row(view, self.repo, &row.digest)? else { return Ok(()) };
        let pushed_ms = last_push_ms(deletion::written_ms(view, &place, &manifest)?, &manifest, row, self.since_ms);
        let image = counted_image(view, &place, &manifest)?;
        for ranking in rankings.iter_mut().filter(|ranking| ranking.counts(tag)) {
            ranking.add(tag, image, pushed_ms);
        }
        Ok(())
    }

    /// Judges a page of tags, in lexical order. A page with fewer than `limit` tags is the last one.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub fn tags(&self, view: &dyn View, after: Option<&Tag>, limit: usize) -> Result<Vec<TagVerdict>, ViewError> {
        let page = tags_in(view, self.repo, after, limit)?;
        page.into_iter().map(|(tag, row)| self.judge_tag(view, tag, row)).collect()
    }

    /// Reads `limit` manifests, and judges those without a tag. Without an `untagged` rule it reads nothing.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub fn untagged(&self, view: &dyn View, after: Option<&Digest>, limit: usize) -> Result<UntaggedPage, ViewError> {
        let rules = self.rules.iter().enumerate().filter_map(|(rule, found)| match found {
            RetentionRule::Untagged { ms } => Some((*ms, rule)),
            _ => None,
        });
        let Some((ms, rule)) = rules.min() else { return Ok(UntaggedPage::default()) };
        let page = manifests_in(view, self.repo, after, limit)?;
        let next = page.last().filter(|_| page.len() >= limit).map(|(digest, _)| *digest);
        let mut images = Vec::new();
        for (digest, row) in page {
            let place = ManifestPlace { repo: self.repo, digest };
            if image::has_tag(view, &place)? {
                continue;
            }
            let ages = image::ages(view, &place, &row)?;
            // A subject that is missing here may be in another repository or registry.
            let verdict = match attached_to(view, &place, &row)?.or(deletion::owning_subject(view, &row)?) {
                Some(image) => RetentionVerdict::stays(RetentionReason::Attached(image)),
                None => {
                    let used_ms = self.aged_from(ages.pushed_ms.max(ages.untagged_ms)).max(self.pulled_until_ms(&ages));
                    let expiry = RuleExpiry::new(rule, used_ms.saturating_add(ms), self.clock.reported_ms);
                    self.expires(view, &place, &row, expiry.unless_restored(&ages, self.clock))?
                }
            };
            images.push(UntaggedVerdict { digest, ages, verdict });
        }
        Ok(UntaggedPage { images, next })
    }

    /// Judges one tag.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub fn judge_tag(&self, view: &dyn View, tag: Tag, row: TagRow) -> Result<TagVerdict, ViewError> {
        let place = ManifestPlace { repo: self.repo, digest: row.digest };
        let Some(manifest) = query::manifest_row(view, self.repo, &row.digest)? else {
            // Every tag has a manifest. If one does not, a rule must not hide that.
            let verdict = RetentionVerdict::stays(RetentionReason::NoRule);
            return Ok(TagVerdict { tag, row, ages: ImageAges::default(), verdict });
        };
        let mut ages = image::ages(view, &place, &manifest)?;
        let mut result = self.apply_rules(view, (&tag, &row), &manifest, &ages)?;
        if let Ok(own) = result
            && let Some(rule) = self.rules.iter().position(|rule| *rule == RetentionRule::WholeImages)
        {
            let mut images = self.whole_images.lock();
            if images.len() >= REMEMBERED_IMAGES {
                images.clear();
            }
            result = match images.entry(row.digest) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(new) => new.insert(self.apply_to_image(view, (&place, &manifest), own, rule)?).clone(),
            };
        }
        let verdict = match result {
            Ok(expiry) => self.expires(view, &place, &manifest, expiry)?,
            Err(reason) => RetentionVerdict::stays(reason),
        };
        ages.pushed_ms = last_push_ms(deletion::written_ms(view, &place, &manifest)?, &manifest, &row, self.since_ms);
        Ok(TagVerdict { tag, row, ages, verdict })
    }

    /// The time from which the age of a time stamp counts. A start with clocks in the future makes no image older.
    fn aged_from(&self, stamp_ms: u64) -> u64 {
        stamp_ms + self.lead.map_or(0, |lead| lead.skipped_since(stamp_ms))
    }

    fn pulled_until_ms(&self, ages: &ImageAges) -> u64 {
        pulled_until_ms(&ImageAges { pulled_ms: self.aged_from(ages.pulled_ms), ..*ages })
    }

    /// Applies the rules to one tag alone.
    fn apply_rules(
        &self,
        view: &dyn View,
        (tag, row): (&Tag, &TagRow),
        manifest: &ManifestRow,
        ages: &ImageAges,
    ) -> Result<RuleResult, ViewError> {
        // Some clients store signatures in a repository of their own, so the image may be in another one.
        if let Some(image) = deletion::attached_tag(tag) {
            return Ok(Err(RetentionReason::Attached(image)));
        }
        if let Some(reason) = self.kept(view, tag, &ManifestPlace { repo: self.repo, digest: row.digest }, manifest)? {
            return Ok(Err(reason));
        }
        // A restored tag gets the whole time again.
        let pushed_ms = self.aged_from(ages.pushed_ms.max(row.at_ms));
        let expiry = self.expiry(tag, pushed_ms, pushed_ms.max(self.pulled_until_ms(ages)));
        Ok(expiry.map(|expiry| expiry.unless_restored(ages, self.clock)).ok_or(RetentionReason::NoRule))
    }

    /// The result for the tag that the rules keep longest, of all tags of an image. `latest` is that of one of them, and
    /// `rule` the position of `keep whole images`.
    fn apply_to_image(
        &self,
        view: &dyn View,
        (place, manifest): (&ManifestPlace, &ManifestRow),
        mut latest: RuleExpiry,
        rule: usize,
    ) -> Result<RuleResult, ViewError> {
        for digest in manifests_of_image(view, place, manifest)? {
            let tags = query::tags_of(view, self.repo, &digest, TAGS_PER_IMAGE + 1)?;
            if tags.len() > TAGS_PER_IMAGE {
                return Ok(Err(RetentionReason::Rule(rule)));
            }
            if tags.is_empty() {
                continue;
            }
            let Some(manifest) = query::manifest_row(view, self.repo, &digest)? else { continue };
            let ages = image::ages(view, &ManifestPlace { repo: self.repo, digest }, &manifest)?;
            for (tag, row) in &tags {
                match self.apply_rules(view, (tag, row), &manifest, &ages)? {
                    Ok(expiry) => latest = max_by_key(latest, expiry, RuleExpiry::order),
                    Err(RetentionReason::NoRule | RetentionReason::Attached(_)) => {}
                    Err(kept) => return Ok(Err(kept)),
                }
            }
        }
        Ok(Ok(latest))
    }

    /// The first `keep` rule that keeps a tag.
    fn kept(
        &self,
        view: &dyn View,
        tag: &Tag,
        place: &ManifestPlace,
        manifest: &ManifestRow,
    ) -> Result<Option<RetentionReason>, ViewError> {
        let mut counted = None;
        for (rule, keep) in self.rules.iter().enumerate() {
            let RetentionRule::Keep { tags, what } = keep else { continue };
            if !tags.matches(tag) {
                continue;
            }
            if *what == RetentionKeep::Always {
                return Ok(Some(RetentionReason::Rule(rule)));
            }
            let image = match counted {
                Some(image) => image,
                None => *counted.insert(counted_image(view, place, manifest)?),
            };
            if let Some(rank) = self.ranks.get(&rule).and_then(|ranks| ranks.get(&image)) {
                return Ok(Some(RetentionReason::Ranked { rule, rank: *rank }));
            }
        }
        Ok(None)
    }

    /// The `expire` rule that deletes a tag first.
    fn expiry(&self, tag: &Tag, pushed_ms: u64, used_ms: u64) -> Option<RuleExpiry> {
        let rules = self.rules.iter().enumerate().filter_map(|(rule, found)| match found {
            RetentionRule::Expire { tags, after, ms } if tags.matches(tag) => {
                let (since_ms, now_ms) = match after {
                    RetentionAge::Older => (pushed_ms, self.clock.now_ms),
                    RetentionAge::Unused => (used_ms, self.clock.reported_ms),
                };
                Some(RuleExpiry::new(rule, since_ms.saturating_add(*ms), now_ms))
            }
            _ => None,
        });
        rules.min_by_key(RuleExpiry::order)
    }

    /// The verdict for something that a rule deletes, unless a hold lasts longer.
    fn expires(
        &self,
        view: &dyn View,
        place: &ManifestPlace,
        manifest: &ManifestRow,
        expiry: RuleExpiry,
    ) -> Result<RetentionVerdict, ViewError> {
        let RuleExpiry { rule, expires_ms, is_due } = expiry;
        Ok(match deletion::held(view, place, manifest)? {
            Some((name, hold)) if hold.until_ms.is_none_or(|until_ms| until_ms > expires_ms) => RetentionVerdict {
                expires_ms: hold.until_ms,
                is_due: false,
                reason: RetentionReason::Held { name, until_ms: hold.until_ms },
            },
            _ => RetentionVerdict { expires_ms: Some(expires_ms), is_due, reason: RetentionReason::Rule(rule) },
        })
    }
}

/// When a rule deletes something.
#[derive(Clone, Copy, Debug)]
struct RuleExpiry {
    /// Position of the rule.
    rule: usize,
    expires_ms: u64,
    is_due: bool,
}

impl RuleExpiry {
    const fn new(rule: usize, expires_ms: u64, now_ms: u64) -> Self {
        Self { rule, expires_ms, is_due: expires_ms <= now_ms }
    }

    /// Orders by the time of the deletion.
    const fn order(&self) -> (bool, u64) {
        (!self.is_due, self.expires_ms)
    }

    /// A restored image stays for a while, whatever its age.
    fn unless_restored(self, ages: &ImageAges, clock: RetentionClock) -> Self {
        Self {
            rule: self.rule,
            expires_ms: self.expires_ms.max(ages.protected_ms),
            is_due: self.is_due && ages.protected_ms <= clock.now_ms,
        }
    }
}

/// Returns a page of the tags of a repository with their rows.
pub fn tags_in(view: &dyn View, repo: RepoId, after: Option<&Tag>, limit: usize) -> Result<Vec<TagEntry>, ViewError> {
    let after = after.map(|tag| key::tag(repo, tag));
    list(view, Family::Tags, &key::tags(repo), after.as_deref(), limit, |rest, row| {
        Some((std::str::from_utf8(rest).ok()?.parse().ok()?, row))
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;
