//! Forwards requests to the owners of their sessions: the nodes that began them.

use super::body::ChunkHeaders;
use super::copies::CopyWait;
use super::replay::ReplayableBody;
use super::session::{UploadId, UploadProgress};
use portolan_meta::id::NodeId;
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_peer::{
    ForwardResult, IncompleteBody, PeerError, Peers, UploadAction, UploadBodySender, UploadCall, UploadFault,
    UploadReply,
};
use portolan_registry_base::config::{UploadSettings, ms};
use portolan_registry_base::error::{BodyError, RegistryError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, debug_span};
use ulid::Ulid;

/// Pause between attempts to reach an owner.
const PAUSE: Duration = Duration::from_millis(200);
/// Minimum time for an attempt to reach an owner.
const ATTEMPT: Duration = Duration::from_millis(500);
/// Maximum time for an attempt to begin a session at one of several nodes. It exceeds the time for a new connection
/// over the longest link several times.
const BEGIN_ATTEMPT: Duration = Duration::from_secs(2);

/// The other nodes, as owners of upload sessions.
pub(crate) struct SessionOwners {
    peers: Arc<Peers>,
    owner_wait: Duration,
    idle_timeout_ms: u64,
    stop: CancellationToken,
}

impl SessionOwners {
    pub(crate) const fn new(peers: Arc<Peers>, settings: &UploadSettings, stop: CancellationToken) -> Self {
        let (owner_wait, idle_timeout_ms) = (ms(settings.owner_wait_ms), settings.idle_timeout_ms);
        Self { peers, owner_wait, idle_timeout_ms, stop }
    }

    /// Begins a session at the first of `nodes` that accepts it. While none of them can be reached, retries for
    /// `uploads.owner_wait_ms`.
    ///
    /// # Errors
    /// `Busy`, `StorageFull` or `OwnerFailed` if reachable nodes refuse; `OwnerUnreachable` if no node can be reached;
    /// `Unplaceable` if `nodes` is empty.
    pub(crate) async fn begin(
        &self,
        repo: &RepoName,
        nodes: &[NodeId],
        algorithm: Algorithm,
    ) -> Result<UploadProgress, RegistryError> {
        if nodes.is_empty() {
            return Err(RegistryError::Unplaceable(repo.clone()));
        }
        // Each node gets one session id for all attempts, so that a retry after a lost response finds the same session.
        let ids: Vec<UploadId> = nodes.iter().map(|&node| UploadId { node, session: Ulid::generate() }).collect();
        let until = Instant::now() + self.owner_wait;
        let search = async {
            loop {
                match self.begin_at_one_of(repo, &ids, algorithm).await {
                    Err(RegistryError::OwnerUnreachable(_)) if Instant::now() + PAUSE < until => sleep(PAUSE).await,
                    ended => return ended,
                }
            }
        };
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(RegistryError::Stopping),
            begun = search.instrument(debug_span!("begin_upload_elsewhere")) => begun,
        }
    }

    /// Tries each node once. A node without space does not end the search.
    async fn begin_at_one_of(
        &self,
        repo: &RepoName,
        ids: &[UploadId],
        algorithm: Algorithm,
    ) -> Result<UploadProgress, RegistryError> {
        let (mut unreachable, mut refused) = (RegistryError::Unplaceable(repo.clone()), None);
        for &id in ids {
            match self.begin_at_node(repo, id, algorithm).await {
                Err(error @ RegistryError::OwnerUnreachable(_)) => unreachable = error,
                // If several nodes refuse, the client gets the error that a retry may resolve.
                Err(error @ (RegistryError::Busy(_) | RegistryError::StorageFull | RegistryError::OwnerFailed(_))) => {
                    tracing::debug!(owner = %id.node, %error, "another node refused to start an upload");
                    if !matches!(refused, Some(RegistryError::Busy(_))) {
                        refused = Some(error);
                    }
                }
                ended => return ended,
            }
        }
        Err(refused.unwrap_or(unreachable))
    }

    pub(crate) async fn begin_at_node(
        &self,
        repo: &RepoName,
        id: UploadId,
        algorithm: Algorithm,
    ) -> Result<UploadProgress, RegistryError> {
        let action = UploadAction::Begin(algorithm);
        let call = UploadCall { repo: repo.clone(), session: id.to_string(), action };
        let wait = BEGIN_ATTEMPT.min(self.owner_wait).max(ATTEMPT);
        match self.peers.forward_upload(id.node, &call, wait).await {
            Ok(ForwardResult::Answer(reply)) => convert_reply(reply, id, action),
            // This request has no body that the owner could ask for.
            Ok(ForwardResult::Go(_)) | Err(PeerError::Malformed(_)) => Err(RegistryError::OwnerFailed(id.node)),
            Err(PeerError::Busy) => convert_reply(UploadReply::Fault(UploadFault::Busy), id, action),
            Err(error) => {
                tracing::warn!(owner = %id.node, %error, "cannot reach a node to start an upload");
                Err(RegistryError::OwnerUnreachable(id.node))
            }
        }
    }

    /// Forwards a request to the owner of its session. Retries for `uploads.owner_wait_ms` while the owner cannot be
    /// reached. If the owner is lost during the request, repeats it, provided that the body is short and the client is
    /// still connected.
    pub(crate) async fn forward(
        &self,
        repo: &RepoName,
        id: UploadId,
        action: UploadAction,
        body: &ReplayableBody,
    ) -> Result<UploadProgress, RegistryError> {
        convert_reply(self.exchange(repo, id, action, body).await?, id, action)
    }

    /// [`Self::forward`] for the last request of a session.
    pub(crate) async fn finish(
        &self,
        repo: &RepoName,
        id: UploadId,
        digest: Digest,
        chunk: ChunkHeaders,
        body: &ReplayableBody,
    ) -> Result<CopyWait, RegistryError> {
        let action = UploadAction::Finish { digest, chunk };
        match self.exchange(repo, id, action, body).await? {
            UploadReply::CopiesAwaited => Ok(CopyWait::Over),
            reply => convert_reply(reply, id, action).map(|_| CopyWait::Pending),
        }
    }

    async fn exchange(
        &self,
        repo: &RepoName,
        id: UploadId,
        action: UploadAction,
        body: &ReplayableBody,
    ) -> Result<UploadReply, RegistryError> {
        let mut call = UploadCall { repo: repo.clone(), session: id.to_string(), action };
        let forwarding = async {
            loop {
                let reply = match self.reach_owner(id, &call).await? {
                    ForwardResult::Answer(reply) => reply,
                    ForwardResult::Go(sender) => {
                        let start = body.start(sender.length());
                        match send(sender, id, start, body).await? {
                            Some(reply) => reply,
                            None if body.gather(self.idle_timeout_ms).await? => {
                                call.action = for_remaining_body(action);
                                continue;
                            }
                            None => return Err(RegistryError::OwnerUnreachable(id.node)),
                        }
                    }
                };
                return Ok(reply);
            }
        };
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(RegistryError::Stopping),
            result = forwarding.instrument(debug_span!("forward_upload", owner = %id.node)) => result,
        }
    }

    async fn reach_owner(&self, id: UploadId, call: &UploadCall) -> Result<ForwardResult, RegistryError> {
        let until = Instant::now() + self.owner_wait;
        let mut lost = false;
        loop {
            let remaining = until.saturating_duration_since(Instant::now());
            let error = match self.peers.forward_upload(id.node, call, remaining.max(ATTEMPT)).await {
                // The owner keeps the session, and may restart soon.
                Ok(ForwardResult::Answer(UploadReply::Fault(UploadFault::Stopping))) => PeerError::Stopped,
                // The response that was lost may have confirmed the cancellation.
                Ok(ForwardResult::Answer(UploadReply::Fault(UploadFault::Unknown)))
                    if lost && call.action == UploadAction::Cancel =>
                {
                    return Ok(ForwardResult::Answer(UploadReply::Done));
                }
                Ok(forwarded) => return Ok(forwarded),
                Err(PeerError::UnknownNode(_)) => return Err(RegistryError::UploadUnknown(id.to_string())),
                Err(PeerError::Malformed(reason)) => {
                    tracing::error!(session = %id, reason, "cannot forward an upload request to its owner");
                    return Err(RegistryError::OwnerFailed(id.node));
                }
                Err(error) => error,
            };
            if remaining <= PAUSE || error == PeerError::Deadline {
                tracing::warn!(session = %id, %error, "cannot reach the node that owns the upload session");
                return Err(RegistryError::OwnerUnreachable(id.node));
            }
            lost |= matches!(error, PeerError::Unreachable(_));
            sleep(PAUSE).await;
        }
    }
}

/// Sends the body, which began at byte `start` of the session, without the bytes that the owner already has. Returns
/// `None` if the owner was lost and the request may be repeated.
async fn send(
    sender: UploadBodySender,
    id: UploadId,
    start: u64,
    body: &ReplayableBody,
) -> Result<Option<UploadReply>, RegistryError> {
    let skip = sender.length().checked_sub(start);
    let Some(rest) = (match skip {
        Some(skip) => body.body(skip).await,
        None => None,
    }) else {
        return Err(RegistryError::OwnerUnreachable(id.node));
    };
    match sender.send(rest).await {
        Ok(UploadReply::Fault(UploadFault::Stopping)) => Ok(None),
        Ok(reply) => Ok(Some(reply)),
        Err(error) => {
            tracing::debug!(%error, "lost the connection to the node that owns the upload session");
            Ok(None)
        }
    }
}

/// The request for the rest of the body. It has no range and no length, because the owner already has some of the
/// bytes. The owner still detects a body that ends early.
const fn for_remaining_body(action: UploadAction) -> UploadAction {
    let chunk = ChunkHeaders { range: None, length: None };
    match action {
        UploadAction::Append(_) => UploadAction::Append(chunk),
        UploadAction::Finish { digest, .. } => UploadAction::Finish { digest, chunk },
        UploadAction::Status
        | UploadAction::Cancel
        | UploadAction::Begin(_)
        | UploadAction::Mirror(_)
        | UploadAction::WriteMirror(_) => action,
    }
}

fn convert_reply(reply: UploadReply, id: UploadId, action: UploadAction) -> Result<UploadProgress, RegistryError> {
    let fault = match reply {
        UploadReply::Progress(length) => return Ok(UploadProgress { id, length }),
        UploadReply::Done | UploadReply::CopiesAwaited => return Ok(UploadProgress { id, length: 0 }),
        UploadReply::Fault(fault) => fault,
    };
    Err(match fault {
        UploadFault::Unknown => RegistryError::UploadUnknown(id.to_string()),
        UploadFault::OutOfOrder { start, length } => RegistryError::OutOfOrder { start, length },
        UploadFault::SizeMismatch { expected, found } => RegistryError::SizeMismatch { expected, found },
        UploadFault::DigestMismatch => match action {
            UploadAction::Finish { digest, .. } => RegistryError::DigestMismatch { expected: digest },
            UploadAction::Status
            | UploadAction::Append(_)
            | UploadAction::Cancel
            | UploadAction::Begin(_)
            | UploadAction::Mirror(_)
            | UploadAction::WriteMirror(_) => RegistryError::OwnerFailed(id.node),
        },
        UploadFault::TooLarge { limit } => RegistryError::BlobTooLarge { limit },
        UploadFault::BrokenOff => RegistryError::Body(BodyError(Box::new(IncompleteBody))),
        UploadFault::Idle { idle_ms } => RegistryError::Idle { idle_ms },
        UploadFault::Superseded => RegistryError::Superseded,
        UploadFault::StorageFull => RegistryError::StorageFull,
        UploadFault::NoQuorum => RegistryError::NoQuorum,
        UploadFault::Busy => RegistryError::Busy("uploads on the node that stores them"),
        UploadFault::Stopping => RegistryError::OwnerUnreachable(id.node),
        UploadFault::Declined | UploadFault::Failed => RegistryError::OwnerFailed(id.node),
    })
}
