//! What the retention rules of a repository delete now.

use crate::retention::{RetentionReason, RetentionVerdict, TagVerdict, UntaggedVerdict};
use portolan_meta::command::ExpiredImage;
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::limits::{IMAGES_PER_EXPIRE, TAGS_PER_EXPIRE};
use portolan_meta::policy::RepoPrefix;
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of tags and images after which the found ones are deleted, before the others are looked for.
const MAX_DUE: usize = 16_384;

/// A prefix with its own retention rules.
#[derive(Debug)]
pub(super) struct RuledPrefix {
    pub(super) prefix: RepoPrefix,
    /// All prefixes that set rules, or an empty list of them.
    deciding: Arc<BTreeSet<RepoPrefix>>,
}

impl RuledPrefix {
    pub(super) fn all(lifecycles: &Lifecycles) -> Vec<Self> {
        let set = || lifecycles.iter().filter_map(|(prefix, row)| Some((prefix, row.retention.as_deref()?)));
        let deciding = Arc::new(set().map(|(prefix, _)| prefix.clone()).collect());

        let ruled = set().filter(|(_, rules)| !rules.is_empty());
        ruled.map(|(prefix, _)| Self { prefix: prefix.clone(), deciding: Arc::clone(&deciding) }).collect()
    }

    /// Whether the rules apply to this repository below the prefix, and not those of a longer prefix.
    pub(super) fn applies_to(&self, name: &RepoName) -> bool {
        RepoPrefix::covering(name).iter().rfind(|prefix| self.deciding.contains(prefix)) == Some(&self.prefix)
    }
}

/// Tags with their revisions, and images without a tag, by rule and image.
#[derive(Debug, Default)]
pub(super) struct DueImages {
    images: BTreeMap<(usize, Digest), Vec<(Tag, u64)>>,
    count: usize,
}

impl DueImages {
    pub(super) fn add_tags(&mut self, verdicts: Vec<TagVerdict>) {
        for TagVerdict { tag, row, verdict, .. } in verdicts {
            if let Some(rule) = deciding_rule(&verdict) {
                self.images.entry((rule, row.digest)).or_default().push((tag, row.revision));
                self.count += 1;
            }
        }
    }

    pub(super) fn add_untagged(&mut self, verdicts: Vec<UntaggedVerdict>) {
        for UntaggedVerdict { digest, verdict, .. } in verdicts {
            if let Some(rule) = deciding_rule(&verdict) {
                self.images.entry((rule, digest)).or_default();
                self.count += 1;
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.count >= MAX_DUE
    }

    /// The images of each command, with the position of the rule. An image with many tags is in several commands, of
    /// which the last one deletes the image too.
    pub(super) fn into_batches(self) -> Vec<(usize, Vec<ExpiredImage>)> {
        let mut batches: Vec<(usize, Vec<ExpiredImage>)> = Vec::new();
        let mut tags_in_last = 0;
        for ((rule, digest), mut tags) in self.images {
            loop {
                let rest = tags.split_off(tags.len().min(TAGS_PER_EXPIRE));
                let count = tags.len();
                let image = ExpiredImage { digest, tags };
                match batches.last_mut() {
                    Some((last, images))
                        if *last == rule
                            && images.len() < IMAGES_PER_EXPIRE
                            && tags_in_last + count <= TAGS_PER_EXPIRE =>
                    {
                        images.push(image);
                        tags_in_last += count;
                    }
                    _ => {
                        batches.push((rule, vec![image]));
                        tags_in_last = count;
                    }
                }
                if rest.is_empty() {
                    break;
                }
                tags = rest;
            }
        }
        batches
    }
}

/// The position of the rule that deletes the tag or the image now.
fn deciding_rule(verdict: &RetentionVerdict) -> Option<usize> {
    match verdict.reason {
        RetentionReason::Rule(rule) if verdict.is_due => Some(rule),
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        Digest, DueImages, IMAGES_PER_EXPIRE, Lifecycles, MAX_DUE, RepoPrefix, RetentionReason, RetentionVerdict,
        RuledPrefix, TAGS_PER_EXPIRE, TagVerdict,
    };
    use portolan_meta::deletion::ImageAges;
    use portolan_meta::row::{LifecycleRow, RetentionRule, TagRow};

    #[test]
    fn the_longest_prefix_with_rules_decides_alone() {
        let rules = || Some(vec![RetentionRule::Untagged { ms: 1 }]);
        let settings = [("", rules()), ("team", None), ("team/app", rules()), ("team/kept", Some(Vec::new()))];
        let lifecycles = settings.into_iter().fold(Lifecycles::default(), |all, (prefix, retention)| {
            all.with(&RepoPrefix::parse(prefix).unwrap(), &LifecycleRow { retention, ..LifecycleRow::default() })
        });
        let ruled = RuledPrefix::all(&lifecycles);
        for (name, expected) in [
            ("other", Some("")),
            ("team/lib", Some("")),
            ("team/app", Some("team/app")),
            ("team/app/test", Some("team/app")),
            ("team/kept", None),
            ("team/kept/x", None),
        ] {
            let name = name.parse().unwrap();
            let deciding: Vec<&str> = ruled
                .iter()
                .filter(|ruled| ruled.prefix.covers(&name) && ruled.applies_to(&name))
                .map(|ruled| ruled.prefix.as_str())
                .collect();
            assert_eq!(deciding, expected.into_iter().collect::<Vec<_>>(), "{name}");
        }
    }

    fn verdict(tag: &str, image: &str, reason: RetentionReason, is_due: bool) -> TagVerdict {
        let digest = Digest::sha256_of(image.as_bytes());
        TagVerdict {
            tag: tag.parse().unwrap(),
            row: TagRow { digest, revision: 7, by: String::new(), at_ms: 0 },
            ages: ImageAges::default(),
            verdict: RetentionVerdict { expires_ms: None, is_due, reason },
        }
    }

    #[test]
    fn only_due_tags_are_deleted_and_those_of_one_image_together() {
        let mut due = DueImages::default();
        due.add_tags(vec![
            verdict("a", "one", RetentionReason::Rule(1), true),
            verdict("b", "two", RetentionReason::Rule(1), false),
            verdict("c", "two", RetentionReason::NoRule, false),
            verdict("d", "one", RetentionReason::Rule(1), true),
            verdict("e", "one", RetentionReason::Rule(0), true),
        ]);
        let found: Vec<(usize, Vec<String>)> = due
            .into_batches()
            .into_iter()
            .map(|(rule, images)| {
                let tags = images.into_iter().flat_map(|image| image.tags);
                (rule, tags.map(|(tag, revision)| format!("{tag} {revision}")).collect())
            })
            .collect();
        assert_eq!(found, [(0, vec!["e 7".to_owned()]), (1, vec!["a 7".to_owned(), "d 7".to_owned()])]);
    }

    #[test]
    fn a_page_that_fills_the_list_loses_none_of_its_due_tags() {
        let tag = |number: usize| verdict(&format!("t{number}"), "one", RetentionReason::Rule(0), true);
        let mut due = DueImages::default();
        due.add_tags((1..MAX_DUE).map(tag).collect());
        assert!(!due.is_full());

        due.add_tags(vec![tag(MAX_DUE), tag(MAX_DUE + 1)]);
        assert!(due.is_full());

        let images = due.into_batches().into_iter().flat_map(|(_, images)| images);
        assert_eq!(images.map(|image| image.tags.len()).sum::<usize>(), MAX_DUE + 1);
    }

    #[test]
    fn no_command_exceeds_its_limits() {
        for (images, tags, commands) in [
            (1, TAGS_PER_EXPIRE, 1),
            (1, TAGS_PER_EXPIRE + 1, 2),
            (IMAGES_PER_EXPIRE, 1, 1),
            (IMAGES_PER_EXPIRE + 1, 1, 2),
            (5, TAGS_PER_EXPIRE / 2, 3),
        ] {
            let mut due = DueImages::default();
            for image in 0..images {
                let tag = |tag| verdict(&format!("t{image}-{tag}"), &image.to_string(), RetentionReason::Rule(0), true);
                due.add_tags((0..tags).map(tag).collect());
            }
            let batches = due.into_batches();
            assert_eq!(batches.len(), commands, "{images} images with {tags} tags");
            let mut total = 0;
            for (_, images) in batches {
                let tags = images.iter().map(|image| image.tags.len()).sum::<usize>();
                assert!(images.len() <= IMAGES_PER_EXPIRE && tags <= TAGS_PER_EXPIRE, "{tags} tags");
                total += tags;
            }
            assert_eq!(total, images * tags, "{images} images with {tags} tags");
        }
    }
}
