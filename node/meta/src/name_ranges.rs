//! Divides all possible names of repositories, in lexical order, into ranges with one placement each.

use crate::policy::{Policy, RepoPrefix};
use std::collections::BTreeMap;

/// The names after a text, up to the text of the next range.
#[derive(Debug)]
struct NameRange {
    after: String,
    /// Only its regions and copies apply to the whole range.
    policy: Policy,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct NameRanges(Vec<NameRange>);

impl NameRanges {
    /// `policy_of` returns the effective policy of any text.
    pub(crate) fn new<'a>(prefixes: impl Iterator<Item = &'a RepoPrefix>, policy_of: impl Fn(&str) -> Policy) -> Self {
        let mut starts = BTreeMap::from([(String::new(), policy_of(""))]);
        for prefix in prefixes.map(RepoPrefix::as_str) {
            let Some(before) = directly_before(prefix) else { continue };
            let inside = policy_of(prefix);
            let outside = policy_of(prefix.rsplit_once('/').map_or("", |(parent, _)| parent));

            // The prefix `team` covers two ranges, because `team-a` sorts between `team` and `team/app`. The tilde
            // sorts after all characters of names.
            starts.insert(before, inside.clone());
            starts.insert(prefix.to_owned(), outside.clone());
            starts.insert(format!("{prefix}/"), inside);
            starts.insert(format!("{prefix}/~"), outside);
        }

        let mut ranges: Vec<_> = starts.into_iter().map(|(after, policy)| NameRange { after, policy }).collect();
        ranges.dedup_by(|one, other| one.policy == other.policy);
        Self(ranges)
    }

    /// Moves a cursor past the names whose policy is not wanted. Returns `None` if no later name is wanted.
    pub(crate) fn skip<'a>(&'a self, after: &'a str, is_wanted: impl Fn(&Policy) -> bool) -> Option<&'a str> {
        let current = self.0.partition_point(|range| range.after.as_str() <= after) - 1;
        let next = self.0[current..].iter().find(|range| is_wanted(&range.policy))?;
        Some(after.max(next.after.as_str()))
    }
}

/// Returns a text that sorts before a name, and after all earlier names. Names are ASCII.
fn directly_before(name: &str) -> Option<String> {
    let last = name.bytes().last()?;
    Some(format!("{}{}~~", &name[..name.len() - 1], char::from(last - 1)))
}
