//! The data folder of a lost node.

use super::error::CompareError;
use crate::commands::backup::keys::CommandKeys;
use bytes::Bytes;
use portolan_cipher::KeyLookup;
use portolan_cli::cli::MasterKeyArgs;
use portolan_consensus::{GIVEN_UP_FILE, read_stopped_node};
use portolan_keyring::Keyring;
use portolan_meta::manifest_tree::{for_each_group, manifests_after};
use portolan_meta::query;
use portolan_meta::recovery::GivenUpLog;
use portolan_meta::row::{Child, ChildKind, GivenUpFolder, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_process::error::CommandError;
use portolan_store::{DataDir, StoreConfig};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of rows per read of the state.
const PAGE: usize = 1_000;
/// Length of the id at the end of the name of a blob file.
const FILE_ID_CHARS: usize = 26;

/// A manifest, or a tag that points to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FolderImage {
    pub(super) repo: RepoName,
    /// `None` for the manifest itself.
    pub(super) tag: Option<Tag>,
    pub(super) digest: Digest,
    /// Time of the push, by the clock of the cluster.
    pub(super) at_ms: u64,
    /// Identity of the client; empty for a manifest.
    pub(super) by: String,
}

impl FolderImage {
    pub(super) fn name(&self) -> String {
        self.tag.as_ref().map_or_else(|| self.repo.to_string(), |tag| format!("{}:{tag}", self.repo))
    }
}

/// What a push of a manifest needs.
#[derive(Clone, Debug, Default)]
pub(super) struct FolderManifest {
    pub(super) media_type: String,
    pub(super) bytes: Bytes,
    pub(super) blobs: Vec<Digest>,
    pub(super) manifests: Vec<Digest>,
}

/// A data folder that no node uses.
pub(super) struct LostFolder {
    path: PathBuf,
    _lock: DataDir,
}

impl LostFolder {
    /// Locks a data folder, and each part of it that its node has given up to follow a recovery. Omits the empty state of a
    /// node that could not follow.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(super) async fn open_all(path: &Path) -> Result<Vec<Self>, CommandError> {
        let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
        let parts = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("before-"));
        let mut paths: Vec<PathBuf> = parts.map(|entry| entry.path()).collect();
        paths.sort();
        paths.push(path.to_owned());
        let mut folders = Vec::new();
        for path in paths.iter().filter(|path| has_state(path)) {
            let folder = Self::open(path)?;
            if folder.read(query::cluster).await?.is_some() {
                folders.push(folder);
            }
        }
        if folders.is_empty() { Err(CompareError::NoState(path.to_owned()).into()) } else { Ok(folders) }
    }

    /// Locks a data folder, or the part of one that its node has given up.
    ///
    /// # Errors
    /// The folder has no state, or a node uses it.
    pub(super) fn open(path: &Path) -> Result<Self, CommandError> {
        if !has_state(path) {
            return Err(CompareError::NoState(path.to_owned()).into());
        }
        let lock = DataDir::lock(path).map_err(|error| CommandError::Recovery(Box::new(error)))?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Returns the member that has given up this folder, with the epoch that it followed; `None` for a data folder.
    ///
    /// # Errors
    /// The description of the folder is damaged.
    pub(super) fn given_up(&self) -> Result<Option<GivenUpFolder>, CommandError> {
        let path = self.path.join(GIVEN_UP_FILE);
        let log: Option<GivenUpLog> = portolan_durable::load_json(&path).map_err(CommandError::file(&path))?;
        Ok(log.map(|log| log.folder))
    }

    /// Returns the manifests and tags that were pushed since a time.
    ///
    /// # Errors
    /// The folder belongs to another cluster, or is damaged.
    pub(super) async fn images(&self, cluster_id: &str, since_ms: u64) -> Result<Vec<FolderImage>, CommandError> {
        let (found, images) = self.read(move |view| Ok((query::cluster(view)?, images_since(view, since_ms)?))).await?;
        let found = found.map(|cluster| cluster.cluster_id).unwrap_or_default();
        if found != cluster_id {
            let (path, expected) = (self.path.clone(), cluster_id.to_owned());
            return Err(CompareError::OtherCluster { path, found, expected }.into());
        }
        Ok(images)
    }

    /// Returns manifests with their children. Omits those that the folder lacks.
    ///
    /// # Errors
    /// The folder is damaged.
    pub(super) async fn manifests(
        &self,
        places: Vec<(RepoName, Digest)>,
    ) -> Result<BTreeMap<(RepoName, Digest), FolderManifest>, CommandError> {
        self.read(move |view| {
            let mut found = BTreeMap::new();
            for place in places {
                if let Some(manifest) = manifest(view, &place.0, &place.1)? {
                    found.insert(place, manifest);
                }
            }
            Ok(found)
        })
        .await
    }

    /// Returns the file of a blob. The node may have given up only its state, and still use its blobs.
    pub(super) fn blob(&self, digest: &Digest) -> Option<PathBuf> {
        let folder = Path::new("blobs").join(digest.algorithm().name()).join(&digest.hex()[..2]);
        let places = [Some(self.path.as_path()), self.path.parent()];
        let files = places.into_iter().flatten().filter_map(|place| std::fs::read_dir(place.join(&folder)).ok());
        let is_blob = |path: &PathBuf| {
            let id = path.file_name().and_then(|name| name.to_str()?.strip_prefix(&digest.hex())?.strip_prefix('.'));
            id.is_some_and(|id| id.trim_end_matches(".enc").len() == FILE_ID_CHARS)
        };
        files.flatten().flatten().map(|file| file.path()).find(is_blob)
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, CommandError> {
        let path = self.path.clone();
        let reading = tokio::task::spawn_blocking(move || {
            read_stopped_node(&path, &StoreConfig::default(), read)?.map_err(io::Error::other)
        });
        reading.await.map_err(io::Error::other).flatten().map_err(CommandError::file(&self.path))
    }
}

/// Reads the data keys of a data folder, or of the one around a part that its node has given up.
///
/// # Errors
/// They are encrypted, and the master key is missing or wrong.
pub(super) async fn data_keys(path: &Path, master_key: &MasterKeyArgs) -> Result<KeyLookup, CommandError> {
    let folder = path.parent().filter(|_| !path.join("keyring").exists()).unwrap_or(path);
    let mut keyring = Keyring::open(folder);
    if let Some(needed) = keyring.locked_by() {
        let keys = CommandKeys::of_backup(master_key).await?;
        keyring = Keyring::open_with(folder, keys.masters.clone()).map_err(|_| keys.lacks(&needed))?;
    }
    Ok(Arc::new(move |id| keyring.get(id)))
}

fn has_state(path: &Path) -> bool {
    path.join("state").join("CURRENT-STATE").exists()
}

fn images_since(view: &dyn View, since_ms: u64) -> Result<Vec<FolderImage>, ViewError> {
    let mut images = Vec::new();
    let mut after: Option<ManifestPlace> = None;
    loop {
        let page = manifests_after(view, after.as_ref(), PAGE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for (place, row) in page.into_iter().filter(|(_, row)| row.at_ms >= since_ms) {
            if let Some(repo) = query::repo_name(view, place.repo)? {
                let (digest, at_ms, by) = (place.digest, row.at_ms, String::new());
                images.push(FolderImage { repo, tag: None, digest, at_ms, by });
            }
        }
    }
    let mut last_repo: Option<RepoName> = None;
    loop {
        let repos = query::catalog(view, last_repo.as_ref(), PAGE)?;
        let Some(last) = repos.last() else { return Ok(images) };
        last_repo = Some(last.clone());
        for repo in &repos {
            tags_since(view, repo, since_ms, &mut images)?;
        }
    }
}

fn tags_since(view: &dyn View, repo: &RepoName, since_ms: u64, images: &mut Vec<FolderImage>) -> Result<(), ViewError> {
    let mut after: Option<Tag> = None;
    loop {
        let tags = query::tags(view, repo, after.as_ref(), PAGE)?.unwrap_or_default();
        let Some(last) = tags.last() else { return Ok(()) };
        after = Some(last.clone());
        for tag in tags {
            if let Some(row) = query::tag(view, repo, &tag)?.filter(|row| row.at_ms >= since_ms) {
                let (repo, digest, at_ms, by) = (repo.clone(), row.digest, row.at_ms, row.by);
                images.push(FolderImage { repo, tag: Some(tag), digest, at_ms, by });
            }
        }
    }
}

fn manifest(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Option<FolderManifest>, ViewError> {
    let Some(id) = query::repo(view, repo)?.map(|row| row.id) else { return Ok(None) };
    let Some(found) = query::manifest_in(view, id, digest)? else { return Ok(None) };
    let media_type = found.row.media_type.clone();
    let mut manifest = FolderManifest { media_type, bytes: found.bytes, ..FolderManifest::default() };
    for_each_group(view, id, digest, found.row, |children| {
        for Child { digest, kind, .. } in children {
            match kind {
                ChildKind::Blob => manifest.blobs.push(digest),
                ChildKind::Manifest => manifest.manifests.push(digest),
            }
        }
        true
    })?;
    Ok(Some(manifest))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Bytes, Digest, LostFolder, StoreConfig};
    use portolan_meta::command::{Command, ManifestBytes, NodeBoot, Proposal, ProposalKey, PutManifest};
    use portolan_meta::id::{FileId, NodeId, StoreId};
    use portolan_meta::outcome::Outcome;
    use portolan_meta::row::{Child, ChildKind, NodeRole};
    use portolan_store::{RaftLog, StateDatabase};
    use std::collections::BTreeMap;
    use std::path::Path;

    /// Applies commands of node 1, one per second.
    fn write(folder: &Path, commands: Vec<Command>) {
        let state = StateDatabase::open(folder, &StoreConfig::default()).unwrap();
        for (index, command) in (1..).zip(commands) {
            let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: index, settled_below: 0 };
            let proposal = Proposal { key, at_ms: index * 1_000, command };
            let (writes, outcome) = portolan_meta_apply::apply(&state.latest(), index, &proposal).unwrap();
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
            state.write(&writes, &[]).unwrap();
        }
        drop(RaftLog::open(folder, &StoreConfig::default()).unwrap());
    }

    fn boot() -> NodeBoot {
        NodeBoot {
            id: NodeId(1),
            name: "n1".to_owned(),
            region: "eu".to_owned(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: "n1:7000".to_owned(),
            storage_uuid: "s1".to_owned(),
            incarnation: 1,
            version: "test".to_owned(),
            start: String::new(),
            starts_before: Vec::new(),
        }
    }

    fn upload(blob: &'static [u8]) -> Command {
        let (repo, digest) = ("team/app".parse().unwrap(), Digest::sha256_of(blob));
        let (size, file) = (blob.len() as u64, FileId(u128::from(blob[0])));
        Command::CommitBlob { repo, digest, size, store: StoreId(1), file, pin_ms: 1_000_000, sums: None }
    }

    fn put(name: &'static [u8], blob: &'static [u8], tag: &str) -> Command {
        let child = Child { digest: Digest::sha256_of(blob), size: blob.len() as u64, kind: ChildKind::Blob };
        Command::PutManifest(Box::new(PutManifest {
            repo: "team/app".parse().unwrap(),
            digest: Digest::sha256_of(name),
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            size: name.len() as u64,
            bytes: ManifestBytes::Inline(Bytes::from_static(name)),
            children: vec![child],
            subject: None,
            artifact_type: None,
            annotations: BTreeMap::new(),
            tags: vec![tag.parse().unwrap()],
            by: "ci".to_owned(),
            absent: Vec::new(),
            groups: 0,
            is_durable: true,
            condition: None,
            evidence: Default::default(),
        }))
    }

    #[tokio::test]
    async fn a_folder_shows_what_was_pushed_since_a_time() {
        let data = tempfile::tempdir().unwrap();
        let part = data.path().join("before-7");
        let init = Command::InitCluster { cluster_id: "c".to_owned(), epoch: 0, level: 2 };
        let (old, new) = (put(b"old", b"a", "v1"), put(b"new", b"b", "v2"));
        write(&part, vec![init, Command::NodeBoot(boot()), upload(b"a"), old, upload(b"b"), new]);
        assert!(LostFolder::open(data.path()).is_err(), "only the part has a state");
        write(data.path(), Vec::new());
        let [folder] = &LostFolder::open_all(data.path()).await.unwrap()[..] else {
            panic!("only the part has a cluster")
        };
        assert!(LostFolder::open(&part).is_err(), "it is in use");
        assert!(folder.images("other", 0).await.is_err());
        let names = |images: Vec<super::FolderImage>| images.iter().map(super::FolderImage::name).collect::<Vec<_>>();
        assert_eq!(names(folder.images("c", 0).await.unwrap()).len(), 4);
        let images = folder.images("c", 5_000).await.unwrap();
        assert_eq!(images.iter().map(|image| image.by.as_str()).collect::<Vec<_>>(), ["", "ci"]);
        assert_eq!(names(images), ["team/app", "team/app:v2"]);

        let place = ("team/app".parse().unwrap(), Digest::sha256_of(b"new"));
        let manifests = folder.manifests(vec![place.clone()]).await.unwrap();
        let manifest = &manifests[&place];
        assert_eq!((&manifest.bytes[..], &manifest.blobs[..]), (&b"new"[..], &[Digest::sha256_of(b"b")][..]));

        let blob = Digest::sha256_of(b"b");
        let blobs = data.path().join("blobs/sha256").join(&blob.hex()[..2]);
        std::fs::create_dir_all(&blobs).unwrap();
        let file = blobs.join(format!("{}.{}", blob.hex(), "0".repeat(26)));
        std::fs::write(blobs.join(format!("{}.{}.sum", blob.hex(), "0".repeat(26))), b"").unwrap();
        assert_eq!(folder.blob(&blob), None);
        std::fs::write(&file, b"b").unwrap();
        assert_eq!(folder.blob(&blob), Some(file), "the node still uses its blobs");
    }
}
