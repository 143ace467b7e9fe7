//! Names with a meaning for deletion: tags that belong to another image, and repositories below a prefix.

use crate::access;
use crate::codec::{corrupt, decode};
use crate::family::Family;
use crate::key;
use crate::policy::RepoPrefix;
use crate::query;
use crate::row::RepoRow;
use crate::view::{View, ViewError};
use portolan_oci::{Algorithm, Digest, RepoName, Tag};

/// Number of hex digits of a SHA-256 digest.
const HEX_DIGITS: usize = 64;
/// Number of repositories that [`all_repos_below`] reads at a time.
const REPOS_PER_READ: usize = 256;

/// Returns the image that a tag such as `sha256-<hex>.sig` belongs to. Clients use such tags for signatures and for
/// lists of referrers. The specification truncates SHA-512 digests in them, so for these images it returns `None`.
#[must_use]
pub fn attached_tag(tag: &Tag) -> Option<Digest> {
    let (hex, kind) = tag.as_str().strip_prefix("sha256-")?.split_at_checked(HEX_DIGITS)?;
    let is_attached = kind.is_empty() || kind.starts_with('.');
    is_attached.then(|| format!("sha256:{hex}").parse().ok())?
}

/// Returns the tag that begins all tags for which [`attached_tag`] returns this image.
pub fn attached_tag_stem(image: &Digest) -> Option<Tag> {
    let is_named_in_tags = image.algorithm() == Algorithm::Sha256;
    is_named_in_tags.then(|| format!("sha256-{}", image.hex()).parse().ok())?
}

/// Returns the repositories below a prefix, in lexical order: first the one with the name of the prefix. A repository
/// exists from its first upload on, and stays when it is empty.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn repos_below(
    view: &dyn View,
    prefix: &RepoPrefix,
    after: Option<&RepoName>,
    limit: usize,
) -> Result<Vec<(RepoName, RepoRow)>, ViewError> {
    let own: Option<RepoName> = prefix.as_str().parse().ok();
    let mut found = Vec::new();
    if let Some(name) = own.as_ref().filter(|name| limit > 0 && after.is_none_or(|after| after < *name))
        && let Some(row) = query::repo(view, name)?
    {
        found.push((name.clone(), row));
    }
    // Names such as `team-a` sort between `team` and `team/app`.
    let all = key::repos();
    let below = own.as_ref().map_or_else(|| all.clone(), |name| [&key::repo(name)[..], b"/"].concat());
    for (key, value) in view.scan(Family::Repos, &below, after.map(key::repo).as_deref(), limit - found.len())? {
        let name = std::str::from_utf8(&key[all.len()..]).ok().and_then(|name| name.parse().ok());
        let Some(name) = name else {
            return Err(corrupt(Family::Repos, &key, "the key does not end in a valid name"));
        };
        found.push((name, decode(Family::Repos, &key, &value)?));
    }
    Ok(found)
}

/// Like [`repos_below`], but only the repositories with a manifest outside the trash. An empty repository costs no read,
/// which matters to regular work: a cluster may have had a repository for each branch in its history.
///
/// # Errors
/// See [`repos_below`].
pub fn repos_with_images(
    view: &dyn View,
    prefix: &RepoPrefix,
    after: Option<&RepoName>,
    limit: usize,
) -> Result<Vec<(RepoName, RepoRow)>, ViewError> {
    let mut found = Vec::new();
    for name in access::catalog(view, std::slice::from_ref(prefix), after, limit)? {
        found.extend(query::repo(view, &name)?.map(|row| (name, row)));
    }
    Ok(found)
}

/// Like [`repos_below`], without a limit: reads the next page when it is needed. Ends after an error.
pub fn all_repos_below<'a>(
    view: &'a dyn View,
    prefix: &'a RepoPrefix,
    after: Option<&RepoName>,
) -> impl Iterator<Item = Result<(RepoName, RepoRow), ViewError>> + use<'a> {
    let (mut after, mut page, mut has_more) = (after.cloned(), Vec::new().into_iter(), true);
    std::iter::from_fn(move || {
        if page.as_slice().is_empty() && std::mem::take(&mut has_more) {
            let rows = match repos_below(view, prefix, after.as_ref(), REPOS_PER_READ) {
                Ok(rows) => rows,
                Err(error) => return Some(Err(error)),
            };
            has_more = rows.len() == REPOS_PER_READ;
            after = rows.last().map(|(name, _)| name.clone());
            page = rows.into_iter();
        }
        page.next().map(Ok)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::{REPOS_PER_READ, all_repos_below};
    use crate::codec::encode;
    use crate::family::Family;
    use crate::id::RepoId;
    use crate::key;
    use crate::memory::MemoryState;
    use crate::policy::RepoPrefix;
    use crate::row::RepoRow;
    use portolan_oci::RepoName;

    /// Returns a state with this many repositories below `team`, and their names.
    fn with_repos(count: usize) -> (MemoryState, Vec<RepoName>) {
        let names: Vec<RepoName> = (0..count).map(|number| format!("team/{number:04}").parse().unwrap()).collect();
        let mut state = MemoryState::new();
        for (id, name) in (0..).zip(names.iter().chain([&"web".parse().unwrap()])) {
            state.put(Family::Repos, key::repo(name), encode(&RepoRow { id: RepoId(id), ever_held: true }));
        }
        (state, names)
    }

    #[test]
    fn each_repository_below_a_prefix_is_returned_once_across_reads() {
        let prefix = RepoPrefix::parse("team").unwrap();
        for count in [0, 1, REPOS_PER_READ, REPOS_PER_READ + 1, 2 * REPOS_PER_READ + 2] {
            let (state, names) = with_repos(count);
            for skipped in 0..=count.min(1) {
                let repos = all_repos_below(&state, &prefix, names[..skipped].last());
                let found: Vec<RepoName> = repos.take(count + 1).map(|repo| repo.unwrap().0).collect();
                assert_eq!(found, names[skipped..], "{count} repositories");
            }
        }
    }

    #[test]
    fn a_corrupt_repository_ends_the_iteration_with_one_error() {
        let (mut state, names) = with_repos(REPOS_PER_READ + 1);
        state.put(Family::Repos, key::repo(&names[REPOS_PER_READ]), Vec::new());
        let prefix = RepoPrefix::parse("team").unwrap();
        let rest = all_repos_below(&state, &prefix, None).skip(REPOS_PER_READ).take(2);
        assert_eq!(rest.map(|repo| repo.is_err()).collect::<Vec<_>>(), [true]);
    }
}
