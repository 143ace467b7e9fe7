//! A temporary copy of the state of the running cluster. A 404 does not say whether an image was lost or purged, and a 200
//! does not say whether its blobs have a copy.

use crate::commands::backup::error::BackupError;
use crate::commands::restore::metadata::{images_with, needed_blobs, write_rows};
use portolan_api::endpoints::backup::READ_BACKUP;
use portolan_cli::client::{ClientError, NodeClient};
use portolan_meta::decisions::{LostDecision, Remedy, lacking, unknown};
use portolan_meta::deletion::{BlobReference, references, trashed};
use portolan_meta::id::StoreId;
use portolan_meta::level::{DECISIONS, level};
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::recovery::uncompared;
use portolan_meta::row::{DecisionRow, GivenUpFolder, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_process::error::CommandError;
use portolan_store::StateDatabase;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io::{BufReader, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

/// All methods block.
pub(super) struct LiveState {
    state: Arc<StateDatabase>,
    /// Ids of the nodes that answer.
    answering: BTreeSet<u64>,
    _folder: TempDir,
}

/// The decisions that only one of a folder and the cluster has.
#[derive(Default)]
pub(super) struct DecisionDifference {
    /// Those of the folder. Some have an effect only after its images are back.
    pub(super) unknown: Vec<DecisionRow>,
    pub(super) lost: Vec<LostDecision>,
    /// Images of the folder that the cluster has purged.
    pub(super) purged: BTreeSet<(RepoName, Digest)>,
    /// Whether one of them has no record of decisions.
    pub(super) is_unrecorded: bool,
}

/// A blob that an image needs, and of which only the folder has a reachable copy.
pub(super) struct LastCopy {
    pub(super) repo: RepoName,
    pub(super) digest: Digest,
    pub(super) file: PathBuf,
}

impl LiveState {
    /// Returns `None` if the client may not read the state.
    pub(super) async fn download(client: &NodeClient) -> Result<Option<Self>, CommandError> {
        let mut body = match client.download(&READ_BACKUP.route.target(&[("encrypts", "true")]), 0).await {
            Err(ClientError::Refused { status: 401 | 403, .. } | ClientError::Unauthorized { .. }) => return Ok(None),
            body => body?,
        };
        let failed = |error| CommandError::file(std::env::temp_dir())(error);
        // The state has the hashes of passwords.
        let folder = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir().map_err(failed)?;
        let mut file = tempfile::tempfile().map_err(failed)?;
        while let Some(piece) = body.next().await {
            file.write_all(&piece.map_err(|error| client.connection_error(error))?).map_err(failed)?;
        }
        file.rewind().map_err(failed)?;
        let state = write_rows(folder.path(), BufReader::new(file))?;
        let nodes = client.cluster().await?.data.nodes.into_iter().filter(|node| node.answers);
        Ok(Some(Self { state, answering: nodes.map(|node| node.id).collect(), _folder: folder }))
    }

    pub(super) fn difference(&self, folder: &dyn View) -> Result<DecisionDifference, ViewError> {
        self.state.read(|live| {
            let purged = lacking(folder, &unknown(folder, live)?)?.into_iter().filter_map(|lost| match lost.remedy {
                Remedy::Purge { repo, place, .. } => Some((repo, place.digest)),
                _ => None,
            });
            let (unknown, is_unrecorded) = (unknown(live, folder)?, level(live)?.min(level(folder)?) < DECISIONS);
            Ok(DecisionDifference { lost: lacking(live, &unknown)?, unknown, purged: purged.collect(), is_unrecorded })
        })
    }

    /// The folders whose comparison the cluster waits for.
    pub(super) fn uncompared(&self) -> Result<BTreeSet<GivenUpFolder>, BackupError> {
        Ok(self.state.read(uncompared)?)
    }

    /// Whether an image was moved to the trash after a time.
    pub(super) fn is_deleted(&self, repo: &RepoName, digest: Digest, since_ms: u64) -> Result<bool, BackupError> {
        self.state.read(|view| {
            let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
            Ok(trashed(view, &ManifestPlace { repo: repo.id, digest })?
                .is_some_and(|(trash, _)| trash.at_ms >= since_ms))
        })
    }

    /// Examines each blob that the cluster needs. Returns those that only `find` has, and the names of their images.
    pub(super) fn last_copies(
        &self,
        find: impl Fn(&Digest) -> Option<PathBuf>,
    ) -> Result<(Vec<LastCopy>, Vec<String>), BackupError> {
        self.state.read(|view| {
            let (topology, mut copies) = (Topology::read(view)?, Vec::new());
            let is_reachable = |store: StoreId| {
                let gateways = topology.gateways(store).filter(|_| topology.serves(store));
                gateways.chain(topology.owner(store)).any(|node| self.answering.contains(&node.id.0))
            };
            for digest in needed_blobs(view)?.into_iter().map(|blob| blob.digest) {
                if !query::locations(view, &digest)?.iter().any(|copy| is_reachable(copy.store))
                    && let Some(BlobReference::Image { repo, .. } | BlobReference::Trash { repo, .. }) =
                        references(view, &digest, 1)?.pop()
                    && let (Some(repo), Some(file)) = (query::repo_name(view, repo)?, find(&digest))
                {
                    copies.push(LastCopy { repo, digest, file });
                }
            }
            let (images, _) = images_with(view, &copies.iter().map(|copy| copy.digest).collect::<Vec<_>>())?;
            Ok((copies, images))
        })
    }
}
