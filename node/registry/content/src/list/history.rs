//! The history of a tag, even if the tag was removed.

use portolan_consensus::StateView;
use portolan_meta::limits;
use portolan_meta::query;
use portolan_meta::row::TagHistoryRow;
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{Staleness, StateReader};
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The stored history of a tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagHistory {
    /// Name of the repository.
    pub repository: String,
    /// Name of the tag.
    pub tag: String,
    /// Changes of the tag, newest first. The first one has the current manifest.
    #[schemars(length(min = 1))]
    pub moves: Vec<TagMove>,
    /// Whether older changes existed that are no longer stored.
    pub truncated: bool,
}

/// A change of a tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagMove {
    /// Number of the change, from 1 without gaps.
    #[schemars(range(min = 1))]
    pub revision: u64,
    /// Digest of the new manifest; `null` if the tag was removed, by its name or with its manifest.
    #[schemars(with = "Option<String>")]
    pub digest: Option<Digest>,
    /// Identity that changed the tag.
    pub by: String,
    /// Time of the change by the cluster's clock, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
}

/// The history of a tag, and whether it may be stale.
#[derive(Clone, Debug)]
pub struct TagHistoryAnswer {
    /// The history.
    pub report: TagHistory,
    /// Set if no leader confirmed the history.
    pub stale: Option<Staleness>,
}

/// See [`Lists::tag_history`](super::Lists::tag_history).
pub(crate) async fn read(reader: &StateReader, repo: &RepoName, tag: &Tag) -> Result<TagHistoryAnswer, RegistryError> {
    let limit = usize::try_from(limits::TAG_HISTORY).unwrap_or(usize::MAX);
    let lookup = |view: &StateView| {
        let moves = view.read(|view| query::tag_history(view, repo, tag, limit))?;
        Ok((!moves.is_empty()).then_some(moves))
    };
    let (moves, stale) = reader.find(repo, lookup, |view| unknown(view, repo, tag)).await?;
    Ok(TagHistoryAnswer { report: report(repo, tag, moves), stale })
}

/// Distinguishes an unknown repository from a tag that it never had.
fn unknown(view: &StateView, repo: &RepoName, tag: &Tag) -> RegistryError {
    match view.read(|view| query::repo(view, repo)) {
        Ok(Some(row)) if row.ever_held => RegistryError::TagNeverExisted { repo: repo.clone(), tag: tag.clone() },
        Ok(_) => RegistryError::RepoUnknown(repo.clone()),
        Err(error) => RegistryError::View(error),
    }
}

fn report(repo: &RepoName, tag: &Tag, moves: Vec<(u64, TagHistoryRow)>) -> TagHistory {
    let truncated = moves.last().is_some_and(|(oldest, _)| *oldest > 1);
    let moves = moves.into_iter().map(|(revision, row)| TagMove {
        revision,
        digest: row.digest,
        by: row.by,
        at: rfc3339(row.at_ms),
    });
    TagHistory { repository: repo.to_string(), tag: tag.to_string(), moves: moves.collect(), truncated }
}

#[cfg(test)]
mod tests {
    use super::report;
    use portolan_meta::row::TagHistoryRow;
    use portolan_oci::{Digest, RepoName, Tag};

    #[test]
    fn a_history_that_does_not_begin_with_the_first_move_is_truncated() {
        let (Ok(repo), Ok(tag)) = ("a".parse::<RepoName>(), "t".parse::<Tag>()) else { panic!("names") };
        let row = |digest| TagHistoryRow { digest, by: "somebody".to_owned(), at_ms: 0 };
        let moves = |revisions: &[u64]| {
            revisions.iter().map(|revision| (*revision, row(Some(Digest::sha256_of(b"x"))))).collect()
        };
        for (revisions, expected) in [(&[1][..], false), (&[3, 2, 1], false), (&[3, 2], true), (&[101, 100], true)] {
            let history = report(&repo, &tag, moves(revisions));
            assert_eq!(history.truncated, expected, "{revisions:?}");
            assert_eq!(history.moves.iter().map(|change| change.revision).collect::<Vec<_>>(), revisions);
        }
        assert_eq!(report(&repo, &tag, vec![(1, row(None))]).moves[0].digest, None);
    }
}
