//! Keys of the trash, of the uses and holds of images, and of lifecycle settings. A manifest in the trash keeps the
//! keys of its bytes, of its groups of children, of its awaited blobs and of its edges.

use super::builder::{KeyBuilder, split_digest, split_number};
use crate::family::Family;
use crate::id::{NodeId, RepoId};
use crate::policy::RepoPrefix;
use crate::row::ManifestPlace;
use portolan_oci::{Digest, Tag};

/// Key of the state of the garbage collection, in `sys`.
pub const GC: &[u8] = b"meta.gc";

/// Key of the latest downtime of the cluster, in `sys`.
pub const DOWNTIME: &[u8] = b"meta.downtime";

/// Key of the number of prefixes with lifecycle settings, in `sys`. Their first change at level 5 writes it.
pub const LIFECYCLE_COUNT: &[u8] = b"meta.lifecycle_count";

/// Prefix of the bytes that the garbage collection has freed in each hour, in `sys`.
pub const FREED: &[u8] = b"meta.freed";

/// Prefix of the times until which the nodes have reported their pulls, in `sys`.
pub const PULL_REPORTS: &[u8] = b"meta.pull_report";

/// Prefix of the trash, in `sys`.
pub const TRASH: &[u8] = b"meta.trash";

/// Prefix of the blobs that clients have deleted, and that images in the trash still need, in `sys`.
pub const HIDDEN_BLOBS: &[u8] = b"meta.hidden";

/// Prefix of all rows of unfinished purges, in `sys`.
pub const PURGES: &[u8] = b"meta.purge";

const PURGED_IMAGE: u8 = b'i';
const PURGED_BLOBS: u8 = b'b';
const LIFECYCLE: u8 = b'd';
const TRASHED_MANIFEST: u8 = b'd';
const USE: u8 = b'u';
const WRITTEN: u8 = b'w';
const HOLD: u8 = b'h';
const PULL_DAYS: u8 = b'p';

/// Key of the bytes that were freed in an hour, which counts from the Unix epoch.
#[must_use]
pub fn freed(hour: u64) -> Vec<u8> {
    [FREED, &hour.to_be_bytes()].concat()
}

/// Key of the time until which a node has reported its pulls.
#[must_use]
pub fn pull_report(node: NodeId) -> Vec<u8> {
    [PULL_REPORTS, &node.0.to_be_bytes()].concat()
}

/// Key that marks a manifest in the trash, and prefix of its tags there.
#[must_use]
pub fn trash(place: &ManifestPlace) -> Vec<u8> {
    [TRASH, &KeyBuilder::new().number(place.repo.0).digest(&place.digest).0].concat()
}

/// Prefix of the trash of a repository.
#[must_use]
pub fn trash_in(repo: RepoId) -> Vec<u8> {
    [TRASH, &repo.0.to_be_bytes()].concat()
}

/// Key of a tag in the trash that pointed to a manifest.
#[must_use]
pub fn trashed_tag(place: &ManifestPlace, tag: &Tag) -> Vec<u8> {
    let mut key = trash(place);
    key.extend_from_slice(tag.as_str().as_bytes());
    key
}

/// Splits a key of [`trash`] or [`trashed_tag`]. Returns `None` for an invalid key.
#[must_use]
pub fn split_trash(key: &[u8]) -> Option<(ManifestPlace, Option<Tag>)> {
    let (repo, rest) = split_number(key.strip_prefix(TRASH)?)?;
    let (digest, tag) = split_digest(rest)?;
    let place = ManifestPlace { repo: RepoId(repo), digest };
    if tag.is_empty() {
        return Some((place, None));
    }
    Some((place, Some(std::str::from_utf8(tag).ok()?.parse().ok()?)))
}

/// Key that marks a blob which a client has deleted from a repository, and which images in its trash still need.
#[must_use]
pub fn hidden_blob(blob: &Digest, repo: RepoId) -> Vec<u8> {
    [HIDDEN_BLOBS, &KeyBuilder::new().digest(blob).number(repo.0).0].concat()
}

/// Key of an unfinished purge.
#[must_use]
pub fn purge(image: &ManifestPlace) -> Vec<u8> {
    of_purge(PURGED_IMAGE, image)
}

/// Prefix of the unfinished purges.
#[must_use]
pub fn purges() -> Vec<u8> {
    [PURGES, &[PURGED_IMAGE]].concat()
}

/// Key of a part of the blobs of an unfinished purge.
#[must_use]
pub fn purged_blobs_part(image: &ManifestPlace, part: u16) -> Vec<u8> {
    let mut key = purged_blobs(image);
    key.extend_from_slice(&part.to_be_bytes());
    key
}

/// Prefix of the blobs of an unfinished purge.
#[must_use]
pub fn purged_blobs(image: &ManifestPlace) -> Vec<u8> {
    of_purge(PURGED_BLOBS, image)
}

/// Key of the row of a manifest in the trash.
#[must_use]
pub fn trashed_manifest(place: &ManifestPlace) -> Vec<u8> {
    of_manifest(TRASHED_MANIFEST, place)
}

/// Key of the uses of a manifest.
#[must_use]
pub fn uses(place: &ManifestPlace) -> Vec<u8> {
    of_manifest(USE, place)
}

/// Key of the last repeated write of a manifest. It exists only while the last push in its uses was a mere lookup.
#[must_use]
pub fn written(place: &ManifestPlace) -> Vec<u8> {
    of_manifest(WRITTEN, place)
}

/// Key of the days on which regions have last pulled a manifest.
#[must_use]
pub fn pull_days(place: &ManifestPlace) -> Vec<u8> {
    of_manifest(PULL_DAYS, place)
}

/// Key of a hold on a manifest.
#[must_use]
pub fn hold(place: &ManifestPlace, name: &str) -> Vec<u8> {
    let mut key = holds(place);
    key.extend_from_slice(name.as_bytes());
    key
}

/// Prefix of the holds on a manifest.
#[must_use]
pub fn holds(place: &ManifestPlace) -> Vec<u8> {
    of_manifest(HOLD, place)
}

/// Prefix of the holds on all manifests of a repository.
#[must_use]
pub fn holds_in(repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(HOLD).0
}

/// Key of the lifecycle settings of a repository prefix.
#[must_use]
pub fn lifecycle(prefix: &RepoPrefix) -> Vec<u8> {
    KeyBuilder::new().byte(LIFECYCLE).text(prefix.as_str()).0
}

/// Prefix of all lifecycle settings.
#[must_use]
pub fn lifecycles() -> Vec<u8> {
    vec![LIFECYCLE]
}

/// Column families with the content of manifests, which are their bytes and annotations, and the prefix of all rows of
/// a repository there.
#[must_use]
pub fn manifest_contents(repo: RepoId) -> [(Family, Vec<u8>); 2] {
    let prefix = KeyBuilder::new().number(repo.0).0;
    [(Family::Manifests, prefix.clone()), (Family::Referrers, prefix)]
}

fn of_purge(kind: u8, image: &ManifestPlace) -> Vec<u8> {
    [PURGES, &KeyBuilder::new().byte(kind).number(image.repo.0).digest(&image.digest).0].concat()
}

fn of_manifest(kind: u8, place: &ManifestPlace) -> Vec<u8> {
    KeyBuilder::new().number(place.repo.0).byte(kind).digest(&place.digest).0
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        FREED, GC, HIDDEN_BLOBS, PULL_REPORTS, PURGES, TRASH, hold, holds, lifecycle, lifecycles, pull_report,
        split_trash, trash, trash_in, trashed_manifest, trashed_tag, uses,
    };
    use crate::id::{NodeId, RepoId};
    use crate::key;
    use crate::policy::RepoPrefix;
    use crate::row::ManifestPlace;
    use portolan_oci::{Algorithm, Digest, Tag};

    fn place(repo: u64, algorithm: Algorithm) -> ManifestPlace {
        ManifestPlace { repo: RepoId(repo), digest: Digest::of(algorithm, b"x") }
    }

    #[test]
    fn a_key_of_the_trash_contains_the_manifest_and_the_tag() {
        let tag: Tag = "v1.9.0".parse().unwrap();
        for place in [place(7, Algorithm::Sha256), place(u64::MAX, Algorithm::Sha512)] {
            let (manifest, tagged) = (trash(&place), trashed_tag(&place, &tag));
            assert_eq!(split_trash(&manifest), Some((place, None)));
            assert_eq!(split_trash(&tagged), Some((place, Some(tag.clone()))));
            assert!(tagged.starts_with(&manifest) && manifest.starts_with(&trash_in(place.repo)));
        }
    }

    #[test]
    fn an_invalid_key_of_the_trash_is_not_split() {
        let key = trash(&place(7, Algorithm::Sha256));
        for invalid in [&key[..key.len() - 1], &key[1..], &[&key[..], b"/"].concat(), &[&key[..], &[0xff]].concat()] {
            assert_eq!(split_trash(invalid), None, "{}", invalid.escape_ascii());
        }
    }

    #[test]
    fn no_key_begins_with_the_prefix_of_other_rows() {
        let (here, prefix) = (place(7, Algorithm::Sha256), RepoPrefix::parse("team").unwrap());
        let in_sys = [
            GC,
            FREED,
            HIDDEN_BLOBS,
            PULL_REPORTS,
            PURGES,
            TRASH,
            key::TRUST,
            key::PARTIAL,
            key::REPLICA_DIGEST,
            key::access::GRANTS,
        ];
        let in_manifests = [
            trashed_manifest(&here),
            uses(&here),
            holds(&here),
            key::manifests(here.repo),
            key::manifest_parts(here.repo, &here.digest),
            key::manifests_staged(here.repo),
            key::manifest_groups(here.repo, &here.digest),
            key::manifest_awaited(&here, None),
        ];
        let in_repos =
            [lifecycles(), key::policies(), key::repos_listed(), key::repos_by_id(), key::repo(&"d".parse().unwrap())];
        for family in [&in_sys.map(<[u8]>::to_vec)[..], &in_manifests[..], &in_repos[..]] {
            for (position, first) in family.iter().enumerate() {
                for (_, second) in family.iter().enumerate().filter(|(other, _)| *other != position) {
                    assert!(!first.starts_with(second), "{}, {}", first.escape_ascii(), second.escape_ascii());
                }
            }
        }
        assert_eq!(hold(&here, "prod-eu").strip_prefix(&holds(&here)[..]), Some(&b"prod-eu"[..]));
        assert_eq!(lifecycle(&prefix).strip_prefix(&lifecycles()[..]), Some(&b"team"[..]));
        assert_eq!(pull_report(NodeId(3)).strip_prefix(PULL_REPORTS), Some(&3_u64.to_be_bytes()[..]));
    }
}
