//! What the retention rules decide about the images of many repositories.

use super::freed::FreedBlobs;
use crate::lifecycle::report::{RetentionReport, TagRetention};
use crate::lifecycle::rules::rule_text;
use crate::retention::{RetentionClock, RetentionPlan, RetentionReason, RetentionVerdict, TagVerdict, attached_to};
use portolan_meta::deletion;
use portolan_meta::id::RepoId;
use portolan_meta::lifecycle::{self, Lifecycle, Lifecycles};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, RepoRow, RetentionRule, TagEntry};
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::view::{View, ViewError};
use portolan_oci::RepoName;
use portolan_units::time::rfc3339;

/// Number of listed tags of each kind, unless the client wants all.
const TAGS_PER_KIND: usize = 20;

/// Maximum number of listed tags of each kind.
const MAX_TAGS: usize = 50_000;

/// Maximum number of listed repositories without a remaining tag.
const MAX_EMPTIED: usize = 1_000;

/// Number of tags or manifests per read.
const PAGE: usize = 1_024;

/// Number of [`kind`]s.
const KINDS: usize = 6;

/// Position of the kind for tags without a rule.
const NO_RULE: usize = 4;

/// Returns the verdicts of the rules for one repository. It lists 20 tags of each kind.
pub(crate) fn repo_retention(view: &dyn View, name: &RepoName) -> Result<RetentionReport, ViewError> {
    report_where(view, &RepoPrefix::from(name), &Lifecycles::with_upstreams(view)?, false, |found| found == name)
}

/// Returns the verdicts of the rules for some tags of a repository.
pub(crate) fn tags_retention(
    view: &dyn View,
    name: &RepoName,
    tags: Vec<TagEntry>,
) -> Result<RetentionReport, ViewError> {
    let mut report = RetentionReport::default();
    let Some(repo) = query::repo(view, name)? else { return Ok(report) };
    let Lifecycle { retention: rules, immutable, .. } = lifecycle::effective(view, name)?;
    let texts: Vec<String> = rules.iter().map(rule_text).collect();
    let plan = RetentionPlan::read(view, repo.id, &rules, RetentionClock::read(view)?)?;
    for (tag, row) in tags {
        let verdict = plan.judge_tag(view, tag, row)?;
        report.expiring_tags += u64::from(verdict.verdict.is_due);
        report.tags.push(tag_retention(name, &texts, immutable.as_ref(), verdict));
    }
    Ok(report)
}

/// Returns the verdicts of the rules for the wanted repositories below a prefix. Without `has_all`, it lists 20 tags of
/// each kind.
pub(super) fn report_where(
    view: &dyn View,
    prefix: &RepoPrefix,
    lifecycles: &Lifecycles,
    has_all: bool,
    is_wanted: impl Fn(&RepoName) -> bool,
) -> Result<RetentionReport, ViewError> {
    let clock = RetentionClock::read(view)?;
    let limit = if has_all { MAX_TAGS } else { TAGS_PER_KIND };
    let mut verdicts = CollectedVerdicts {
        view,
        clock,
        limit,
        listed: [0; KINDS],
        freed: FreedBlobs::default(),
        report: RetentionReport::default(),
    };
    for repo in deletion::all_repos_below(view, prefix, None) {
        let (name, row) = repo?;
        if is_wanted(&name) {
            verdicts.add_repo(&name, &row, &lifecycles.of(&name))?;
        }
    }
    verdicts.report.expiring_bytes = verdicts.freed.bytes(view)?;
    Ok(verdicts.report)
}

/// A report that grows repository by repository.
struct CollectedVerdicts<'a> {
    view: &'a dyn View,
    clock: RetentionClock,
    /// Maximum number of listed tags of each kind.
    limit: usize,
    /// Number of listed tags by [`kind`].
    listed: [usize; KINDS],
    freed: FreedBlobs,
    report: RetentionReport,
}

impl CollectedVerdicts<'_> {
    fn add_repo(&mut self, name: &RepoName, row: &RepoRow, settings: &Lifecycle) -> Result<(), ViewError> {
        let Lifecycle { retention: rules, immutable, .. } = settings;
        if !row.ever_held {
            return Ok(());
        }
        let plan = RetentionPlan::read(self.view, row.id, rules, self.clock)?;
        if self.is_irrelevant(rules) {
            self.report.truncated |= !plan.tags(self.view, None, 1)?.is_empty();
            return Ok(());
        }
        let texts: Vec<String> = rules.iter().map(rule_text).collect();
        let mut after = None;
        let mut has_deleted = false;
        let mut has_remaining = false;
        loop {
            let page = plan.tags(self.view, after.as_ref(), PAGE)?;
            let has_more = page.len() >= PAGE;
            after = page.last().map(|tag| tag.tag.clone());
            for tag in page {
                has_deleted |= tag.verdict.is_due;
                self.report.expiring_tags += u64::from(tag.verdict.is_due);
                self.freed.note_tag(tag.row.digest, tag.verdict.is_due);
                let is_attached = matches!(tag.verdict.reason, RetentionReason::Attached(_));
                has_remaining |= !tag.verdict.is_due && !is_attached;
                self.list(name, &texts, immutable.as_ref(), tag);
            }
            if !has_more {
                break;
            }
            if self.is_irrelevant(rules) {
                self.report.truncated = true;
                break;
            }
        }
        self.delete_tagged(row.id)?;
        self.delete_untagged(&plan, row.id)?;
        self.freed.end_repo();
        if has_deleted && !has_remaining {
            let has_room = self.report.emptied_repositories.len() < MAX_EMPTIED;
            self.report.emptied_repositories.extend(has_room.then(|| name.to_string()));
            self.report.truncated |= !has_room;
        }
        Ok(())
    }

    /// Whether further tags of a repository change neither the numbers nor the list.
    fn is_irrelevant(&self, rules: &[RetentionRule]) -> bool {
        rules.is_empty() && self.listed[NO_RULE] >= self.limit
    }

    /// Counts the images that lose all of their tags.
    fn delete_tagged(&mut self, repo: RepoId) -> Result<(), ViewError> {
        for digest in self.freed.untagged_manifests() {
            let image = ManifestPlace { repo, digest };
            if let Some(row) = query::manifest_row(self.view, repo, &digest)?
                && attached_to(self.view, &image, &row)?.is_none()
            {
                self.report.expiring_images += 1;
                self.freed.add(self.view, image)?;
            }
        }
        Ok(())
    }

    fn delete_untagged(&mut self, plan: &RetentionPlan, repo: RepoId) -> Result<(), ViewError> {
        let mut after = None;
        loop {
            let page = plan.untagged(self.view, after.as_ref(), PAGE)?;
            for image in page.images.iter().filter(|image| image.verdict.is_due) {
                self.report.untagged_images += 1;
                self.report.expiring_images += 1;
                self.freed.add(self.view, ManifestPlace { repo, digest: image.digest })?;
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn list(&mut self, name: &RepoName, rules: &[String], immutable: Option<&TagPattern>, tag: TagVerdict) {
        let listed = &mut self.listed[kind(&tag.verdict)];
        if *listed >= self.limit {
            self.report.truncated = true;
            return;
        }
        *listed += 1;
        self.report.tags.push(tag_retention(name, rules, immutable, tag));
    }
}

/// Describes a verdict. `rules`: the texts of the rules.
fn tag_retention(name: &RepoName, rules: &[String], immutable: Option<&TagPattern>, tag: TagVerdict) -> TagRetention {
    let TagVerdict { tag, row, ages, verdict } = tag;
    let mut reason = reason(&verdict.reason, rules);
    let is_protected = ages.protected_ms > 0 && verdict.expires_ms == Some(ages.protected_ms);
    if is_protected && matches!(verdict.reason, RetentionReason::Rule(_)) {
        reason = format!("restored, then {reason}");
    }
    TagRetention {
        repository: name.to_string(),
        tag: tag.to_string(),
        digest: row.digest,
        pushed_at: rfc3339(ages.pushed_ms),
        pulled_at: (ages.pulled_ms > 0).then(|| rfc3339(ages.pulled_ms)),
        due: verdict.is_due,
        expires_at: verdict.expires_ms.map(rfc3339),
        reason,
        immutable: immutable.is_some_and(|tags| tags.matches(&tag)) && deletion::attached_tag(&tag).is_none(),
    }
}

/// The kind of a verdict, so that a short list has some tags of each.
fn kind(verdict: &RetentionVerdict) -> usize {
    match verdict.reason {
        _ if verdict.is_due => 0,
        RetentionReason::Held { .. } => 1,
        RetentionReason::Rule(_) if verdict.expires_ms.is_some() => 2,
        RetentionReason::Rule(_) | RetentionReason::Ranked { .. } => 3,
        RetentionReason::NoRule => NO_RULE,
        RetentionReason::Attached(_) => 5,
    }
}

fn reason(reason: &RetentionReason, rules: &[String]) -> String {
    match reason {
        RetentionReason::NoRule => "no rule matches".to_owned(),
        RetentionReason::Rule(rule) => rules[*rule].clone(),
        RetentionReason::Ranked { rule, rank } => format!("{} ({})", rules[*rule], ordinal(*rank)),
        RetentionReason::Held { name, .. } => format!("held as {name}"),
        RetentionReason::Attached(_) => "belongs to another image".to_owned(),
    }
}

fn ordinal(number: u32) -> String {
    let is_regular = !(11..=13).contains(&(number % 100));
    let suffix = match number % 10 {
        1 if is_regular => "st",
        2 if is_regular => "nd",
        3 if is_regular => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        Lifecycles, RepoName, RepoPrefix, RetentionReport, TAGS_PER_KIND, ordinal, query, repo_retention, report_where,
        tags_retention,
    };
    use crate::lifecycle::rules::parse_rule;
    use crate::lifecycle::usage::fixtures::{DAY, TestRegistry, digest};
    use portolan_meta::command::{Command, DeletionCommand};
    use portolan_meta::family::Family;
    use portolan_meta::memory::CountingView;
    use portolan_meta::row::LifecycleRow;
    use portolan_oci::Tag;

    fn report(registry: &TestRegistry, rules: &[&str], has_all: bool) -> RetentionReport {
        report_of(&registry.state, rules, has_all)
    }

    fn report_of(view: &dyn super::View, rules: &[&str], has_all: bool) -> RetentionReport {
        let retention = Some(rules.iter().map(|rule| parse_rule(rule).unwrap()).collect());
        let prefix = RepoPrefix::parse("team").unwrap();
        let lifecycles = Lifecycles::default().with(&prefix, &LifecycleRow { retention, ..LifecycleRow::default() });
        report_where(view, &prefix, &lifecycles, has_all, |_| true).unwrap()
    }

    #[test]
    fn a_report_has_the_verdicts_and_the_size_of_what_goes() {
        let mut registry = TestRegistry::new();
        registry.push("team/app", "one", &[("base", 100), ("a", 10)], &["pr-1", "pr-1b"]);
        registry.push("team/app", "two", &[("base", 100), ("b", 20)], &["pr-2", "v1"]);
        registry.push("team/app", "three", &[("base", 100), ("shared", 5)], &["pr-3"]);
        registry.push("team/app", "platform", &[("c", 40)], &["pr-4-amd64"]);
        registry.push_index("team/app", "index", &["platform"], &["pr-4"]);
        registry.push("team/old", "old", &[("d", 80)], &["pr-5"]);
        registry.push("other", "other", &[("shared", 5)], &["pr-6"]);
        registry.now_ms += 20 * DAY;
        registry.push("team/app", "new", &[("e", 1)], &["pr-7"]);
        let found = report(&registry, &["expire pr-* older 14d", "keep pr-7 newest 1"], false);
        let tags: Vec<(&str, bool, &str)> =
            found.tags.iter().map(|tag| (tag.tag.as_str(), tag.due, tag.reason.as_str())).collect();
        let expired = |tag| (tag, true, "expire pr-* older 14d");
        let expected = [
            expired("pr-1"),
            expired("pr-1b"),
            expired("pr-2"),
            expired("pr-3"),
            expired("pr-4"),
            expired("pr-4-amd64"),
            ("pr-7", false, "keep pr-7 newest 1 (1st)"),
            ("v1", false, "no rule matches"),
            expired("pr-5"),
        ];
        assert_eq!(tags, expected);
        // Two tags of the first image count as one image, the second image has another tag, and the platform of the
        // index goes with it.
        assert_eq!((found.expiring_tags, found.expiring_images, found.untagged_images), (7, 4, 0));
        // Another image has the base, and another repository the shared layer.
        assert_eq!(found.expiring_bytes, 10 + 40 + 80);
        assert_eq!(found.emptied_repositories, ["team/old"]);
        assert!(!found.truncated);
    }

    #[test]
    fn the_reason_says_why_a_rule_spares_a_restored_image() {
        let mut registry = TestRegistry::new();
        registry.push("team/app", "one", &[("a", 1)], &["pr-1"]);
        registry.delete("team/app", "one");
        let (repo, by) = ("team/app".parse().unwrap(), String::new());
        let restore = DeletionCommand::Restore { repo, digest: digest("one"), tags: None, by };
        registry.run(Command::Deletion(Box::new(restore)));
        registry.now_ms += 2 * DAY;
        registry.push("team/app", "two", &[("a", 1)], &["pr-2"]);
        let found = report(&registry, &["expire pr-* older 1d"], false);
        let reasons: Vec<(bool, &str)> = found.tags.iter().map(|tag| (tag.due, tag.reason.as_str())).collect();
        assert_eq!(reasons, [(false, "restored, then expire pr-* older 1d"), (false, "expire pr-* older 1d")]);
    }

    #[test]
    fn a_short_report_lists_some_tags_of_each_kind_and_counts_all() {
        let mut registry = TestRegistry::new();
        let tags: Vec<String> = (0..TAGS_PER_KIND + 5).map(|number| format!("pr-{number}")).collect();
        for tag in &tags {
            registry.push("team/app", tag, &[("a", 1)], &[tag.as_str()]);
            registry.push("team/rest", tag, &[("a", 1)], &[tag.as_str()]);
        }
        registry.now_ms += 20 * DAY;
        registry.push("team/app", "v1", &[("a", 1)], &["v1"]);
        let [some, all] = [false, true].map(|has_all| report(&registry, &["expire pr-* older 14d"], has_all));
        assert_eq!((some.tags.len(), some.truncated), (TAGS_PER_KIND + 1, true));
        assert_eq!((all.tags.len(), all.truncated), (2 * tags.len() + 1, false));
        assert_eq!((some.expiring_tags, all.expiring_tags), (2 * tags.len() as u64, 2 * tags.len() as u64));
        let none = report(&registry, &[], false);
        assert_eq!((none.tags.len(), none.truncated, none.expiring_tags), (TAGS_PER_KIND, true, 0));
    }

    #[test]
    fn the_report_about_a_repository_has_only_its_own_tags() {
        let mut registry = TestRegistry::new();
        for repo in ["team/app", "team/app/test"] {
            registry.push(repo, "one", &[("a", 1)], &["v1", "v2"]);
        }
        let name: RepoName = "team/app".parse().unwrap();
        let found = repo_retention(&registry.state, &name).unwrap();
        assert_eq!(found.tags.iter().map(|tag| tag.tag.as_str()).collect::<Vec<_>>(), ["v1", "v2"]);
        let tag: Tag = "v2".parse().unwrap();
        let row = query::tag(&registry.state, &name, &tag).unwrap().unwrap();
        assert_eq!(tags_retention(&registry.state, &name, vec![(tag, row)]).unwrap().tags, found.tags[1..]);
    }

    #[test]
    fn ranks_are_ordinals() {
        assert_eq!(
            [1, 2, 3, 4, 11, 12, 13, 21, 102, 111].map(ordinal).join(" "),
            "1st 2nd 3rd 4th 11th 12th 13th 21st 102nd 111th"
        );
    }

    #[test]
    fn a_preview_reads_each_tag_at_most_twice_and_counts_images_with_many_tags() {
        let mut registry = TestRegistry::new();
        for push in 0..200 {
            let image = format!("image-{}", push % 10);
            let tags: Vec<String> = (0..16).map(|number| format!("{number}-{push}")).collect();
            registry.push("team/app", &image, &[(&image, 1)], &Vec::from_iter(tags.iter().map(String::as_str)));
        }
        registry.now_ms += DAY;
        registry.push("other", "later", &[], &[]);

        for keep in ["keep v* newest 1", "keep whole images"] {
            let view = CountingView::new(&registry.state);
            let found = report_of(&view, &["expire * older 1h", keep], false);

            assert_eq!([found.expiring_tags, found.expiring_images, found.expiring_bytes], [3_200, 10, 10]);
            assert!(view.rows_of(Family::Tags) <= 2 * 3_200, "{keep}: {} rows", view.rows_of(Family::Tags));
        }
    }
}
