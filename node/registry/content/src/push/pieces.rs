//! The parts of a manifest that exceed a log entry: bytes and children. The node proposes them ahead of the manifest.

use super::entries::ChildGroup;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portolan_meta::command::Command;
use portolan_meta::limits::{MANIFEST_INLINE_BYTES, MANIFEST_PART_BYTES};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{StateWriter, refused};
use tokio::time::Instant;

/// Parts of one manifest that are proposed concurrently, to hide the round trip to the leader.
const PIECES_AT_ONCE: usize = 4;

/// Proposes the bytes of a large manifest in parts, ahead of the manifest. Returns the number of parts; 0 if the
/// command itself can carry the bytes.
pub(crate) async fn put_parts(
    writer: &StateWriter,
    repo: &RepoName,
    digest: Digest,
    bytes: &Bytes,
    deadline: Instant,
) -> Result<u16, RegistryError> {
    if bytes.len() <= MANIFEST_INLINE_BYTES {
        return Ok(0);
    }
    let parts = u16::try_from(bytes.len().div_ceil(MANIFEST_PART_BYTES)).unwrap_or(u16::MAX);
    let pieces = (0..parts).map(|part| {
        let start = usize::from(part) * MANIFEST_PART_BYTES;
        let bytes = bytes.slice(start..bytes.len().min(start + MANIFEST_PART_BYTES));
        Command::PutManifestPart { repo: repo.clone(), digest, part, bytes }
    });
    match put_pieces(writer, pieces.collect(), deadline).await? {
        None => Ok(parts),
        Some(refusal) => Err(refused(refusal)),
    }
}

/// Proposes the children of a large manifest in groups, ahead of the manifest. Each group protects its children
/// immediately. Returns the refusal, if there is one.
pub(crate) async fn put_groups(
    writer: &StateWriter,
    repo: &RepoName,
    digest: Digest,
    groups: &[ChildGroup],
    deadline: Instant,
) -> Result<Option<Refusal>, RegistryError> {
    let pieces = (0_u16..).zip(groups).map(|(number, group)| Command::PutManifestChildren {
        repo: repo.clone(),
        digest,
        group: number,
        children: group.children.clone(),
        absent: group.absent.clone(),
    });
    put_pieces(writer, pieces.collect(), deadline).await
}

/// Proposes all parts, some of them concurrently. Returns the first refusal, if there is one.
async fn put_pieces(
    writer: &StateWriter,
    pieces: Vec<Command>,
    deadline: Instant,
) -> Result<Option<Refusal>, RegistryError> {
    let deadline = writer.deadline().min(deadline);
    let (mut remaining, mut running) = (pieces.into_iter(), FuturesUnordered::new());
    loop {
        while running.len() < PIECES_AT_ONCE
            && let Some(piece) = remaining.next()
        {
            running.push(writer.propose_until(piece, deadline));
        }
        match running.next().await.transpose()? {
            None => return Ok(None),
            Some(Outcome::Done) => {}
            Some(Outcome::Refused(refusal)) => return Ok(Some(refusal)),
            Some(_) => return Err(RegistryError::Outcome("a part of a manifest")),
        }
    }
}
