//! The error for a manifest that a repository does not have.

use portolan_meta::decisions::purged_at;
use portolan_meta::deletion::{self, TrashEntry};
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Reference, RepoName};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_units::time::{DAY_MS, rfc3339};

/// If the manifest can be restored from the trash, the error says when it was deleted, and how to restore it.
pub fn missing_manifest(view: &dyn View, repo: &RepoName, reference: &Reference) -> RegistryError {
    match deleted_manifest(view, repo, reference) {
        Ok(Some(error)) => error.into(),
        Ok(None) => RegistryError::manifest_unknown(repo, reference.clone()),
        Err(error) => error.into(),
    }
}

fn deleted_manifest(
    view: &dyn View,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<DeletionError>, ViewError> {
    let now_ms = query::clock_ms(view)?;
    let wait = deletion::downtime_wait(view, now_ms)?;
    let mut entry = deletion::trashed_reference(view, repo, reference)?;
    entry.take_if(|entry| !deletion::is_restorable(&entry.row, now_ms, wait));
    if let Some((entry, wait)) = entry.as_mut().zip(wait) {
        entry.row.until_ms = entry.row.until_ms.max(wait.wait_until_ms);
    }

    if let (None, &Reference::Digest(digest)) = (&entry, reference) {
        return Ok(purged_at(view, repo, digest)?.map(|at_ms| DeletionError::Purged {
            repo: repo.clone(),
            digest,
            at: date(at_ms),
        }));
    }
    Ok(entry.map(|entry| in_trash(entry, &ImageRef { repo: repo.clone(), reference: reference.clone() }, now_ms)))
}

fn in_trash(TrashEntry { manifest, row, .. }: TrashEntry, image: &ImageRef, now_ms: u64) -> DeletionError {
    let ends_soon = row.until_ms.saturating_sub(now_ms) < DAY_MS;
    DeletionError::InTrash {
        image: image.to_string(),
        digest: manifest.digest,
        rule: Some(row.rule).filter(|rule| !rule.is_empty()),
        at: date(row.at_ms),
        until: if ends_soon { rfc3339(row.until_ms) } else { date(row.until_ms) },
    }
}

/// The date of a time of the cluster's clock, in UTC.
fn date(at_ms: u64) -> String {
    rfc3339(at_ms).chars().take_while(|letter| *letter != 'T').collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{DAY_MS, ImageRef, TrashEntry, in_trash};
    use portolan_meta::id::RepoId;
    use portolan_meta::row::{ManifestPlace, TrashRow};
    use portolan_oci::Digest;

    #[test]
    fn the_error_for_a_deleted_image_says_when_it_was_deleted_and_until_when_it_can_be_restored() {
        let image: ImageRef = "team/app:v1".parse().unwrap();
        for (days, rule, expected) in [
            (
                7,
                "",
                "team/app:v1 was deleted on 1970-01-02; restore it until 1970-01-09 with `portolan gc restore \
                 team/app:v1`",
            ),
            (
                1,
                "untagged 5s",
                "team/app:v1 was deleted on 1970-01-02 by the rule \"untagged 5s\"; restore it until \
                 1970-01-03T00:00:00.000Z with `portolan gc restore team/app:v1`",
            ),
        ] {
            let row = TrashRow {
                at_ms: DAY_MS,
                until_ms: DAY_MS * (1 + days),
                by: "mona".to_owned(),
                rule: rule.to_owned(),
                revision: 0,
            };
            let manifest = ManifestPlace { repo: RepoId(1), digest: Digest::sha256_of(b"x") };
            let entry = TrashEntry { manifest, tag: None, row };
            assert_eq!(in_trash(entry, &image, DAY_MS + 1).to_string(), expected);
        }
    }
}
