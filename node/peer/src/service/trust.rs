//! gRPC service for new nodes and for certificates.

use super::common::{HandlersCell, caller, ready};
use crate::certificate::{ConnectedPeer, MAX_NEWCOMERS};
use crate::error::PeerError;
use crate::io::PeerConnectInfo;
use crate::status::to_status;
use crate::trust::{
    TrustCaller, authority_to_wire, certify_from_wire, certify_reply_to_wire, join_from_wire, join_reply_to_wire,
    requested_authority,
};
use portolan_proto::v1::trust_server::Trust;
use portolan_proto::v1::{
    CertifyReply, CertifyRequest, JoinReply, JoinRequest, ShareAuthorityReply, ShareAuthorityRequest,
};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Extensions, Request, Response, Status};

pub(crate) struct TrustService {
    handlers: HandlersCell,
    /// Limits the calls of newcomers, which could send many over each of their connections.
    joins: Semaphore,
}

impl TrustService {
    pub(crate) fn new(handlers: HandlersCell) -> Self {
        Self { handlers, joins: Semaphore::new(MAX_NEWCOMERS) }
    }
}

pub(super) fn trust_caller(extensions: &Extensions) -> Result<TrustCaller, Status> {
    let peer = extensions.get::<PeerConnectInfo>().map(|connection| &*connection.peer);
    let is_certified = matches!(peer, Some(ConnectedPeer::Member(Some(_))));
    Ok(TrustCaller { identity: caller(extensions)?, is_certified })
}

#[tonic::async_trait]
impl Trust for TrustService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let peer = request.extensions().get::<PeerConnectInfo>().map(|connection| Arc::clone(&connection.peer));
        let Some(ConnectedPeer::Newcomer(newcomer)) = peer.as_deref() else {
            let reason = "only a node without a certificate of the cluster's CA can join the cluster";
            return Err(to_status(&PeerError::Malformed(reason.to_owned())));
        };
        let _place = self.joins.try_acquire().map_err(|_| to_status(&PeerError::Busy))?;
        let handler = &ready(&self.handlers)?.trust;
        let call = join_from_wire(request.into_inner()).map_err(|error| to_status(&error))?;
        let reply = handler.join(newcomer.clone(), call).await;
        reply.map(|reply| Response::new(join_reply_to_wire(reply))).map_err(|error| to_status(&error))
    }

    async fn certify(&self, request: Request<CertifyRequest>) -> Result<Response<CertifyReply>, Status> {
        let caller = trust_caller(request.extensions())?;
        let call = certify_from_wire(request.into_inner()).map_err(|error| to_status(&error))?;
        let reply = ready(&self.handlers)?.trust.certify(caller, call).await;
        reply.map(|reply| Response::new(certify_reply_to_wire(reply))).map_err(|error| to_status(&error))
    }

    async fn share_authority(
        &self,
        request: Request<ShareAuthorityRequest>,
    ) -> Result<Response<ShareAuthorityReply>, Status> {
        let caller = trust_caller(request.extensions())?;
        let authority = requested_authority(&request.into_inner().authority).map_err(|error| to_status(&error))?;
        let authority = ready(&self.handlers)?.trust.share_authority(caller, authority).await;
        authority.map(|authority| Response::new(authority_to_wire(authority))).map_err(|error| to_status(&error))
    }
}
