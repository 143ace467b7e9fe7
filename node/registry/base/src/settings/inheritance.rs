//! What a change of one prefix means for the settings that it inherits. Pure.

use super::repos::RepoSettings;
use crate::protections::prefix_warnings;
use portolan_meta::policies::Policies;
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix};
use std::collections::BTreeMap;

/// Stands for the regions that no list names, including those that join later.
const ANY_OTHER_REGION: &str = "";

/// The own settings of the prefixes above one.
pub(super) fn inherited(policies: &Policies, prefix: &RepoPrefix) -> BTreeMap<String, RepoSettings> {
    let above = policies.iter().filter(|(other, _)| *other != prefix && other.contains(prefix));
    above.map(|(other, row)| (other.to_string(), row.clone().into())).collect()
}

/// Warnings about the protections that new settings of a prefix weaken.
pub(super) fn weakened(policies: &Policies, prefix: &RepoPrefix, row: &PolicyRow) -> Vec<String> {
    let around = policies.iter().filter(|(other, _)| other.overlaps(prefix));
    let values = |row: &PolicyRow| RepoSettings::from(row.clone()).values();
    prefix_warnings(prefix, &around.map(|(other, row)| (other.clone(), values(row))).collect(), &values(row))
}

/// The shortest prefix whose `never-outside` the new regions of a longer prefix would override.
pub(super) fn overridden_residency(policies: &Policies, prefix: &RepoPrefix, new: &Regions) -> Option<RepoPrefix> {
    let parent = prefix.parent()?;
    let mut added: Vec<&str> = match new {
        Regions::NeverOutside(regions) => regions.iter().map(String::as_str).collect(),
        Regions::All | Regions::Only(_) => vec![ANY_OTHER_REGION],
    };

    // The regions that the prefix has already, or could inherit, need no further permission.
    added.retain(|region| {
        !policies.below(prefix).regions.allow(region) && !policies.below(&parent).regions.allow(region)
    });
    let forbids = |above: &RepoPrefix| !added.iter().all(|region| policies.below(above).regions.allow(region));
    parent.with_ancestors().into_iter().find(forbids)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Policies, PolicyRow, Regions, RepoPrefix, overridden_residency};

    fn regions(text: &str) -> Regions {
        if text == "all" { Regions::All } else { Regions::NeverOutside(text.split(',').map(str::to_owned).collect()) }
    }

    #[test]
    fn no_step_in_between_avoids_the_prefix_that_forbids_a_region() {
        let mut policies = Policies::default();
        for (prefix, own) in [("a", "eu"), ("a/same", "eu"), ("a/wide", "eu,us"), ("a/open", "all"), ("a/open/b", "eu")]
        {
            let row = PolicyRow { regions: Some(regions(own)), ..PolicyRow::default() };
            policies = policies.with(&RepoPrefix::parse(prefix).unwrap(), &row);
        }

        for (prefix, new, expected) in [
            ("a", "all", None),
            ("a/new", "eu", None),
            ("a/new", "us", Some("a")),
            ("a/same", "all", Some("a")),
            ("a/same/b", "all", Some("a")),
            ("a/wide", "eu,us", None),
            ("a/wide/b", "us", None),
            ("a/wide/b", "ap", Some("a")),
            ("a/open/b", "all", None),
        ] {
            let found = overridden_residency(&policies, &RepoPrefix::parse(prefix).unwrap(), &regions(new));
            assert_eq!(found.as_ref().map(RepoPrefix::as_str), expected, "{prefix} gets {new}");
        }
    }
}
