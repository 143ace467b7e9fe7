//! The blobs that a state refers to, and the repositories through which clients can read them.

use super::copier::WantedBlob;
use super::error::BackupError;
use portolan_backup::StoredBlob;
use portolan_meta::codec::decode;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key::{self, split_digest, split_number};
use portolan_meta::keyring::sealed_key;
use portolan_meta::row::{BlobRow, BlobState, ChildKind, ClusterRow, PinRow, RepoRow};
use portolan_meta_archive::ArchiveFrame;
use portolan_oci::{Digest, RepoName};
use std::collections::HashMap;

/// Repositories that are remembered for each blob. One may lose the blob before it is copied.
const REPOS: usize = 2;

/// What a backup has to know about its state.
#[derive(Default)]
pub(super) struct StateContents {
    /// Id and epoch of the cluster; `None` if it was never created.
    pub(super) cluster: Option<ClusterRow>,
    pub(super) clock_ms: u64,
    /// The committed level; 0 if the state has no row for it.
    pub(super) level: u32,
    /// Newest log index that the state includes; `None` while the state is incomplete.
    pub(super) index: Option<u64>,
    /// The names of the encrypted credentials that a restored cluster uses. It forgets those of buckets.
    pub(super) credentials: Vec<String>,
    repos: HashMap<RepoId, RepoName>,
    blobs: HashMap<Digest, ReferencedBlob>,
}

struct ReferencedBlob {
    size: u64,
    repos: [Option<RepoId>; REPOS],
    /// Whether an image needs the blob, and not only an upload.
    has_image: bool,
}

impl StateContents {
    /// Adds the next frame. The order of a backup is that of [`Family::ALL`], so each row follows those that it needs.
    ///
    /// # Errors
    /// The row is invalid.
    pub(super) fn add(&mut self, frame: &ArchiveFrame) -> Result<(), BackupError> {
        let (family, key, value) = match frame {
            ArchiveFrame::Row { family, key, value } => (*family, &key[..], &value[..]),
            ArchiveFrame::Entry { .. } => return Ok(()),
            ArchiveFrame::End { index } => {
                self.index = Some(*index);
                return Ok(());
            }
        };
        match family {
            Family::Sys if key == key::CLOCK => self.clock_ms = split_number(value).map_or(0, |(clock_ms, _)| clock_ms),
            Family::Sys if key == key::CLUSTER => self.cluster = Some(decode(family, key, value)?),
            Family::Sys if key == key::LEVEL => self.level = decode(family, key, value)?,
            Family::Sys => {
                let name = key.strip_prefix(&sealed_key("")[..]).filter(|name| !name.starts_with(b"bucket/"));
                self.credentials.extend(name.map(|name| String::from_utf8_lossy(name).into_owned()));
            }
            Family::Repos => {
                let name = key.strip_prefix(&key::repos()[..]).and_then(|name| std::str::from_utf8(name).ok());
                if let Some(name) = name.and_then(|name| name.parse().ok()) {
                    self.repos.insert(decode::<RepoRow>(family, key, value)?.id, name);
                }
            }
            Family::Blobs => {
                let row: BlobRow = decode(family, key, value)?;
                if let Some((digest, _)) = split_digest(key).filter(|_| row.state == BlobState::Live) {
                    let blob = ReferencedBlob { size: row.size, repos: [None; REPOS], has_image: false };
                    self.blobs.insert(digest, blob);
                }
            }
            Family::Edges => {
                if let Some((ChildKind::Blob, blob, repo, _)) = split_edge(key) {
                    self.show(&blob, repo, true);
                }
            }
            Family::Pins => {
                if let Some((digest, rest)) = split_digest(key)
                    && let Some((repo, _)) = split_number(rest)
                    && decode::<PinRow>(family, key, value)?.until_ms > self.clock_ms
                {
                    self.show(&digest, RepoId(repo), false);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn show(&mut self, blob: &Digest, repo: RepoId, has_image: bool) {
        let Some(blob) = self.blobs.get_mut(blob) else { return };
        blob.has_image |= has_image;
        if !blob.repos.contains(&Some(repo))
            && let Some(free) = blob.repos.iter_mut().find(|known| known.is_none())
        {
            *free = Some(repo);
        }
    }

    /// All blobs that an image or an upload needs.
    pub(super) fn blobs(&self) -> impl Iterator<Item = StoredBlob> {
        let needed = self.blobs.iter().filter(|(_, blob)| blob.repos[0].is_some());
        needed.map(|(digest, blob)| StoredBlob { digest: *digest, size: blob.size })
    }

    /// Whether an image needs the blob. Uploads without an image may disappear at any time.
    pub(super) fn has_image(&self, digest: &Digest) -> bool {
        self.blobs.get(digest).is_some_and(|blob| blob.has_image)
    }

    /// Name of a repository, or its id if it has none.
    pub(super) fn repo_name(&self, repo: RepoId) -> String {
        self.repos.get(&repo).map_or_else(|| format!("repository {}", repo.0), ToString::to_string)
    }

    /// A blob with the repositories that show it.
    pub(super) fn wanted(&self, blob: &StoredBlob) -> WantedBlob {
        let repos = self.blobs.get(&blob.digest).into_iter().flat_map(|known| known.repos).flatten();
        let repos = repos.filter_map(|repo| self.repos.get(&repo).cloned()).collect();
        WantedBlob { digest: blob.digest, size: blob.size, repos }
    }
}

/// Splits the key of an edge into the kind and the digest of the child, the repository, and the parent. `None` for
/// edges of awaited blobs, which do not exist.
pub(super) fn split_edge(key: &[u8]) -> Option<(ChildKind, Digest, RepoId, Digest)> {
    let (child, rest) = split_digest(key.get(1..)?)?;
    let kinds = [ChildKind::Blob, ChildKind::Manifest];
    let kind = kinds.into_iter().find(|kind| key.starts_with(&key::edges(*kind, &child)))?;
    let (repo, rest) = split_number(rest)?;
    Some((kind, child, RepoId(repo), split_digest(rest)?.0))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ArchiveFrame, BlobRow, BlobState, ChildKind, ClusterRow, Digest, Family, PinRow, RepoId, RepoRow};
    use super::{StateContents, StoredBlob, key, split_edge};
    use portolan_meta::codec::encode;
    use serde::Serialize;

    fn row<T: Serialize>(family: Family, key: Vec<u8>, value: &T) -> ArchiveFrame {
        ArchiveFrame::Row { family, key: key.into(), value: encode(value).into() }
    }

    #[test]
    fn a_blob_is_needed_while_an_image_or_a_pin_that_lasts_shows_it() {
        let [layer, pinned, expired, unused] = [&b"a"[..], b"b", b"c", b"d"].map(Digest::sha256_of);
        let (repo, other, image) = (RepoId(5), RepoId(6), Digest::sha256_of(b"image"));
        let blob = |digest: &Digest| {
            let blob = BlobRow { size: 9, state: BlobState::Live, generation: 1, at_ms: 0, sums: None };
            row(Family::Blobs, key::blob(digest), &blob)
        };
        let pin = |digest: &Digest, until_ms| row(Family::Pins, key::pin(digest, other), &PinRow { until_ms });
        let edge = |kind, child: &Digest, repo| row(Family::Edges, key::edge(kind, child, repo, &image), &());
        let cluster = ClusterRow { cluster_id: "c".to_owned(), epoch: 2 };
        let clock = 100_u64.to_be_bytes().to_vec().into();
        let mut contents = StateContents::default();
        for frame in [
            ArchiveFrame::Row { family: Family::Sys, key: key::CLOCK.into(), value: clock },
            row(Family::Sys, key::CLUSTER.to_vec(), &cluster),
            row(Family::Repos, key::repo(&"team/app".parse().unwrap()), &RepoRow { id: repo, ever_held: true }),
            row(Family::Repos, key::repo(&"team/base".parse().unwrap()), &RepoRow { id: other, ever_held: true }),
            blob(&layer),
            blob(&pinned),
            blob(&expired),
            blob(&unused),
            edge(ChildKind::Blob, &layer, repo),
            edge(ChildKind::Manifest, &unused, repo),
            row(Family::Edges, key::awaited(&unused, repo, &image), &()),
            pin(&layer, 101),
            pin(&pinned, 101),
            pin(&expired, 100),
            ArchiveFrame::End { index: 70 },
        ] {
            contents.add(&frame).unwrap();
        }
        assert_eq!((contents.clock_ms, contents.index, &contents.cluster), (100, Some(70), &Some(cluster)));
        let mut needed: Vec<Digest> = contents.blobs().map(|blob| blob.digest).collect();
        needed.sort();
        let mut expected = [layer, pinned];
        expected.sort();
        assert_eq!(needed, expected);
        assert!(contents.has_image(&layer) && !contents.has_image(&pinned));
        let repos = |digest| {
            let wanted = contents.wanted(&StoredBlob { digest, size: 9 });
            wanted.repos.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(repos(layer), ["team/app", "team/base"]);
        assert_eq!(repos(pinned), ["team/base"]);
        let key = key::edge(ChildKind::Manifest, &layer, repo, &image);
        assert_eq!(split_edge(&key), Some((ChildKind::Manifest, layer, repo, image)));
    }
}
