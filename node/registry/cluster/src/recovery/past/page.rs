//! Pages of tags at a moment.

use super::history::{PastTag, PastTarget, past_tags};
use super::report::PastTagReport;
use portolan_meta::deletion::{ManifestState, all_repos_below, stored_manifest};
use portolan_meta::id::RepoId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{RepoName, Tag};
use portolan_registry_base::error::DeletionError;

/// Largest page, and number of tags per read.
pub(super) const PAGE: usize = 1_000;

/// Returns at most `n` tags below a prefix that existed at a moment, and the position of the next page. `after` is the
/// last tag of the previous one.
pub(super) fn page_of(
    view: &dyn View,
    prefix: &RepoPrefix,
    after: Option<(RepoName, Tag)>,
    (at_ms, n): (u64, usize),
) -> Result<(Vec<PastTagReport>, Option<String>), ViewError> {
    let (mut tags, mut last) = (Vec::new(), None);
    if let Some((repo, tag)) = after {
        if let Some(row) = query::repo(view, &repo)? {
            add_tags(view, (&repo, row.id), Some(tag), (at_ms, n), &mut tags)?;
        }
        last = Some(repo);
    }
    let mut repos = all_repos_below(view, prefix, last.as_ref());
    while tags.len() <= n
        && let Some((repo, row)) = repos.next().transpose()?
    {
        add_tags(view, (&repo, row.id), None, (at_ms, n), &mut tags)?;
    }
    let has_more = tags.len() > n;
    tags.truncate(n);
    let next = tags.last().filter(|_| has_more).map(|last| format!("{}:{}", last.repository, last.tag));
    Ok((tags, next))
}

/// Adds the tags of a repository until there are more than `n`, which shows that there is a next page.
fn add_tags(
    view: &dyn View,
    (repo, id): (&RepoName, RepoId),
    mut after: Option<Tag>,
    (at_ms, n): (u64, usize),
    tags: &mut Vec<PastTagReport>,
) -> Result<(), ViewError> {
    while tags.len() <= n {
        let missing = n + 1 - tags.len();
        let page = past_tags(view, id, after.as_ref(), at_ms, missing)?;
        for past in &page {
            tags.extend(describe(view, (repo, id), past)?);
        }
        if page.len() < missing {
            break;
        }
        after = page.into_iter().next_back().map(|last| last.tag);
    }
    Ok(())
}

/// Describes a tag; `None` if it did not exist.
pub(super) fn describe(
    view: &dyn View,
    (repo, id): (&RepoName, RepoId),
    past: &PastTag,
) -> Result<Option<PastTagReport>, ViewError> {
    let digest = match past.then {
        PastTarget::Nothing => return Ok(None),
        PastTarget::Manifest(digest) => Some(digest),
        PastTarget::Forgotten => None,
    };
    let stored = match digest {
        Some(digest) => stored_manifest(view, &ManifestPlace { repo: id, digest })?.map(|(state, _)| state),
        None => None,
    };
    Ok(Some(PastTagReport {
        repository: repo.to_string(),
        tag: past.tag.to_string(),
        digest,
        now: past.now,
        exists: stored.is_some(),
        in_trash: stored == Some(ManifestState::Trashed),
        error: None,
        warnings: Vec::new(),
    }))
}

/// Parses `next` of a page, such as `team/app:v1`.
pub(super) fn position(text: &str, prefix: &RepoPrefix) -> Result<(RepoName, Tag), DeletionError> {
    let parsed =
        text.rsplit_once(':').and_then(|(repo, tag)| Some((repo.parse::<RepoName>().ok()?, tag.parse::<Tag>().ok()?)));
    // The client may have no right to see the tags of other repositories.
    let parsed = parsed.filter(|(repo, _)| prefix.covers(repo));
    let reason = "it must be `next` of the previous page";
    parsed.ok_or_else(|| DeletionError::Invalid { what: "after", reason: reason.to_owned() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RepoPrefix, position};

    #[test]
    fn a_position_in_the_list_must_be_below_the_prefix() {
        for (prefix, text, is_valid) in [
            ("", "team/app:v1", true),
            ("team", "team/app:v1", true),
            ("team/app", "team/app:v1", true),
            ("secret", "team/app:v1", false),
            ("team", "team/app", false),
            ("team", "team/app:", false),
            ("team", "TEAM/app:v1", false),
        ] {
            assert_eq!(position(text, &RepoPrefix::parse(prefix).unwrap()).is_ok(), is_valid, "{prefix:?} {text}");
        }
    }
}
