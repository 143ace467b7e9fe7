//! The search over names, tags and digests. It reads the names, and the rows of the results only.

use super::fields::artifact_type;
use super::ranked::{FirstEntries, RankedTag};
use super::report::{FoundTag, SearchReport};
use portolan_meta::access::catalog;
use portolan_meta::deletion::attached_tag;
use portolan_meta::id::RepoId;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Algorithm, Digest, RepoName, Tag};
use portolan_units::time::rfc3339;

/// Number of repositories or tags per read.
const PAGE: usize = 1_024;
/// Maximum number of rows that a search reads.
const MAX_ROWS: usize = 200_000;
/// Cost of the look-up of a digest in a repository, for each algorithm, in rows.
const LOOK_UP_ROWS: usize = 8;
/// Minimum number of hex digits that are treated as the beginning of a digest. Shorter ones are common words.
const MIN_DIGITS: usize = 6;
/// Number of hex digits of the longest digest.
const MAX_DIGITS: usize = 2 * Algorithm::Sha512.bytes();
/// Maximum number of listed tags of an image that is found by its digest.
const TAGS_OF_IMAGE: usize = 8;

/// The words of a search, in lower case. All of them have to occur in a repository and its tag.
#[derive(Debug)]
pub(super) struct SearchWords {
    words: Vec<String>,
    /// The word that may be the beginning of a digest.
    digits: Option<String>,
}

/// How well a name matches. The best is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NameMatch {
    Exact,
    Beginning,
    Within,
}

impl SearchWords {
    /// Splits a text, which may be a reference to an image.
    pub(super) fn parse(text: &str) -> Self {
        let words = text.split(|letter: char| letter.is_whitespace() || matches!(letter, ':' | '@'));
        let words: Vec<String> = words.filter(|word| !word.is_empty()).map(str::to_lowercase).collect();
        let is_digest = |word: &&String| {
            (MIN_DIGITS..=MAX_DIGITS).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        let digits = words.iter().rev().find(is_digest).cloned();
        Self { words, digits }
    }

    fn rank(&self, names: &[&str]) -> NameMatch {
        let matches = |is_match: fn(&str, &str) -> bool| {
            names.iter().any(|name| self.words.iter().any(|word| is_match(&name.to_ascii_lowercase(), word)))
        };
        if matches(|name, word| name == word) {
            NameMatch::Exact
        } else if matches(|name, word| name.starts_with(word)) {
            NameMatch::Beginning
        } else {
            NameMatch::Within
        }
    }

    /// How well a repository matches. The name of a folder above it counts less than its own.
    fn rank_repo(&self, repo: &RepoName) -> NameMatch {
        self.rank(&[repo.as_str(), repo.components().last().unwrap_or_default()])
    }

    /// Whether a tag has the words that its repository lacks. If there are none, it needs one of the others.
    fn is_in_tag(&self, tag: &Tag, lacking: &[&String]) -> bool {
        let name = tag.as_str().to_ascii_lowercase();
        let has = |word: &&String| name.contains(word.as_str());
        let has_all =
            if lacking.is_empty() { self.words.iter().any(|word| has(&word)) } else { lacking.iter().all(has) };
        has_all && attached_tag(tag).is_none()
    }

    /// Whether a repository has all words except the digest.
    fn are_in_repo(&self, repo: &RepoName) -> bool {
        let is_of_digest = |word: &String| Algorithm::by_name(word).is_some() || self.digits.as_ref() == Some(word);
        self.words.iter().all(|word| is_of_digest(word) || repo.as_str().contains(word.as_str()))
    }
}

/// A search in progress.
struct CatalogSearch<'a> {
    view: &'a dyn View,
    wanted: &'a SearchWords,
    repositories: FirstEntries<(NameMatch, RepoName)>,
    tags: FirstEntries<(NameMatch, NameMatch, RepoName, RankedTag)>,
    by_digest: Vec<FoundTag>,
    /// Maximum number of results of each kind.
    n: usize,
    rows_left: usize,
}

/// Finds at most `n` repositories and `n` tags below the prefixes that the client may read.
pub(super) fn search(
    view: &dyn View,
    wanted: &SearchWords,
    n: usize,
    readable: &[RepoPrefix],
) -> Result<SearchReport, ViewError> {
    if wanted.words.is_empty() {
        return Ok(SearchReport::default());
    }
    let (repositories, tags) = (FirstEntries::new(n), FirstEntries::new(n));
    let by_digest = Vec::new();
    let mut search = CatalogSearch { view, wanted, repositories, tags, by_digest, n, rows_left: MAX_ROWS };
    let mut last: Option<RepoName> = None;
    loop {
        let page = catalog(view, readable, last.as_ref(), PAGE)?;
        last = page.last().filter(|_| page.len() == PAGE).cloned();
        for repo in page {
            search.add_repo(repo)?;
        }
        if last.is_none() || search.rows_left == 0 {
            return search.finish();
        }
    }
}

impl CatalogSearch<'_> {
    /// Searches a repository, unless the search has ended.
    fn add_repo(&mut self, repo: RepoName) -> Result<(), ViewError> {
        if self.rows_left == 0 {
            return Ok(());
        }
        self.rows_left -= 1;
        let wanted = self.wanted;
        if wanted.digits.is_some() && self.by_digest.len() <= self.n && wanted.are_in_repo(&repo) {
            self.find_digest(&repo)?;
        }
        let lacking: Vec<&String> = wanted.words.iter().filter(|word| !repo.as_str().contains(word.as_str())).collect();
        let rank = wanted.rank_repo(&repo);
        let mut last: Option<Tag> = None;
        while self.rows_left > 0 {
            let limit = PAGE.min(self.rows_left);
            let page = query::tags(self.view, &repo, last.as_ref(), limit)?.unwrap_or_default();
            self.rows_left -= page.len();
            last = page.last().filter(|_| page.len() == limit).cloned();
            for tag in page.into_iter().filter(|tag| wanted.is_in_tag(tag, &lacking)) {
                self.tags.add((wanted.rank(&[tag.as_str()]), rank, repo.clone(), tag.into()));
            }
            if last.is_none() {
                break;
            }
        }
        if lacking.is_empty() {
            self.repositories.add((rank, repo));
        }
        Ok(())
    }

    /// Finds the images of a repository whose digests begin with the digits.
    fn find_digest(&mut self, name: &RepoName) -> Result<(), ViewError> {
        let Some(repo) = query::repo(self.view, name)? else { return Ok(()) };
        for algorithm in Algorithm::ALL {
            self.find_digest_of(algorithm, name, repo.id)?;
        }
        Ok(())
    }

    fn find_digest_of(&mut self, algorithm: Algorithm, name: &RepoName, repo: RepoId) -> Result<(), ViewError> {
        self.rows_left = self.rows_left.saturating_sub(LOOK_UP_ROWS);
        let digits = self.wanted.digits.as_deref().unwrap_or_default();
        let length = 2 * algorithm.bytes();
        // Fails if the digits are too many for this algorithm.
        let Ok(mut digest) = format!("{algorithm}:{digits:0<length$}").parse::<Digest>() else { return Ok(()) };
        // All digits may be given.
        let mut found = query::manifest_row(self.view, repo, &digest)?;
        loop {
            if let Some(image) = found {
                let kind = artifact_type(&image);
                let tags = query::tags_of(self.view, repo, &digest, TAGS_OF_IMAGE)?;
                let found = |tag, at_ms| found_tag(name, tag, digest, kind.clone(), at_ms);
                if tags.is_empty() {
                    self.by_digest.push(found(None, image.at_ms));
                }
                self.by_digest.extend(tags.iter().map(|(tag, row)| found(Some(tag), row.at_ms)));
            }
            let next = manifests_in(self.view, repo, Some(&digest), 1)?.pop();
            match next.filter(|(next, _)| next.algorithm() == algorithm && next.hex().starts_with(digits)) {
                Some((next, row)) if self.by_digest.len() <= self.n => (digest, found) = (next, Some(row)),
                _ => return Ok(()),
            }
        }
    }

    fn finish(self) -> Result<SearchReport, ViewError> {
        let (repositories, has_more_repositories) = self.repositories.finish();
        let (tags, has_more_tags) = self.tags.finish();
        let mut found = self.by_digest;
        for (_, _, repo, RankedTag { tag, .. }) in tags {
            if let Some(row) = query::tag(self.view, &repo, &tag)? {
                let kind = kind_of(self.view, &repo, &row.digest)?;
                found.push(found_tag(&repo, Some(&tag), row.digest, kind, row.at_ms));
            }
        }
        let truncated = has_more_repositories || has_more_tags || found.len() > self.n || self.rows_left == 0;
        found.truncate(self.n);
        let repositories = repositories.into_iter().map(|(_, repo)| repo.to_string()).collect();
        Ok(SearchReport { repositories, tags: found, truncated })
    }
}

/// The artifact type of an image. It decides which program pulls it.
fn kind_of(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Option<String>, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(None) };
    Ok(query::manifest_row(view, repo.id, digest)?.and_then(|row| artifact_type(&row)))
}

fn found_tag(
    repo: &RepoName,
    tag: Option<&Tag>,
    digest: Digest,
    artifact_type: Option<String>,
    at_ms: u64,
) -> FoundTag {
    let (repository, tag) = (repo.to_string(), tag.map(Tag::to_string));
    FoundTag { repository, tag, digest, artifact_type, pushed_at: rfc3339(at_ms) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Algorithm, Digest, RepoPrefix, SearchReport, SearchWords, search};
    use portolan_registry_deletion::lifecycle::fixtures::{TestRegistry, digest};

    fn registry() -> TestRegistry {
        let mut registry = TestRegistry::new();
        for (repo, image, tags) in [
            ("app", "one", &["v1.9", "v1.10", "latest"][..]),
            ("secret/app", "secret", &["v1.10"]),
            ("team/app", "two", &["v1.10", "V2"]),
            ("team/app-proxy", "three", &["v1.10-app"]),
            ("team/web", "four", &[]),
        ] {
            registry.push(repo, image, &[], tags);
        }
        registry.push("app", "signature", &[], &[&format!("sha256-{}.sig", digest("one").hex())]);
        registry
    }

    fn found(registry: &TestRegistry, text: &str, n: usize, readable: &[&str]) -> SearchReport {
        let readable: Vec<_> = readable.iter().map(|prefix| RepoPrefix::parse(prefix).unwrap()).collect();
        search(&registry.state, &SearchWords::parse(text), n, &readable).unwrap()
    }

    fn tags(report: &SearchReport) -> Vec<String> {
        let name = |tag: &Option<String>| tag.as_deref().unwrap_or("-").to_owned();
        report.tags.iter().map(|found| format!("{}:{}", found.repository, name(&found.tag))).collect()
    }

    #[test]
    fn all_words_have_to_occur_and_exact_names_come_first() {
        let registry = registry();
        for (text, repositories, expected) in [
            ("app", &["app", "team/app", "team/app-proxy"][..], &["team/app-proxy:v1.10-app"][..]),
            ("team/app:v1.10", &[], &["team/app:v1.10", "team/app-proxy:v1.10-app"]),
            ("APP  1.1", &[], &["app:v1.10", "team/app:v1.10", "team/app-proxy:v1.10-app"]),
            ("v2", &[], &["team/app:V2"]),
            ("team web", &["team/web"], &[]),
            ("sig", &[], &[]),
            (" : ", &[], &[]),
            ("none", &[], &[]),
        ] {
            let report = found(&registry, text, 50, &["app", "team"]);
            assert_eq!(report.repositories, repositories, "{text:?}");
            assert_eq!(tags(&report), expected, "{text:?}");
            assert!(!report.truncated, "{text:?}");
        }
        let cut = found(&registry, "app", 1, &[""]);
        assert_eq!((cut.repositories, cut.truncated), (vec!["app".to_owned()], true));
    }

    #[test]
    fn images_are_found_by_the_beginning_of_their_digest() {
        let mut registry = registry();
        let (tagged, untagged) = (digest("two").hex(), digest("four").hex());
        let long = Digest::of(Algorithm::Sha512, b"long");
        registry.push_manifest("team/app", long, &["long"]);
        for (text, expected) in [
            (tagged[..6].to_owned(), &["team/app:V2", "team/app:v1.10"][..]),
            (format!("sha256:{tagged}"), &["team/app:V2", "team/app:v1.10"]),
            (format!("team/app@sha256:{}", tagged.to_uppercase()), &["team/app:V2", "team/app:v1.10"]),
            (format!("app@sha256:{untagged}"), &[]),
            (untagged[..12].to_owned(), &["team/web:-"]),
            (tagged[..5].to_owned(), &[]),
            (digest("secret").hex(), &[]),
            (long.to_string(), &["team/app:long"]),
            (long.hex()[..70].to_owned(), &["team/app:long"]),
            (long.hex()[..12].to_owned(), &["team/app:long"]),
        ] {
            assert_eq!(tags(&found(&registry, &text, 50, &["app", "team"])), expected, "{text}");
        }
    }
}
