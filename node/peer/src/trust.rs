//! Calls that admit new nodes and issue certificates, and their conversion from and to the wire types. Certificates and
//! keys are PEM texts.

use crate::convert::{fingerprint_from_wire, fingerprint_to_wire};
use crate::error::PeerError;
use crate::identity::PeerIdentity;
use bytes::Bytes;
use portolan_meta::id::NodeId;
use portolan_meta::row::NodeRole;
use portolan_proto::v1;
use portolan_proto::v1::join_reply::Reply;
use portolan_trust::{KeyFingerprint, TokenId, TokenSecret};
use std::fmt;

/// Request of a new node to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinCall {
    /// Id of its join token.
    pub token: TokenId,
    /// Secret of that token.
    pub secret: TokenSecret,
    pub name: String,
    pub region: String,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// Its role; `None` for the one in the token.
    pub role: Option<NodeRole>,
    /// Address of its peer port, `host:port`.
    pub address: String,
    /// Version of its software.
    pub version: String,
    /// The newest level that its software supports; see `portolan_meta::level`.
    pub newest_level: u32,
    /// Fingerprints of its master keys.
    pub master_keys: Vec<String>,
    /// The certificate that it needs for the connections of clients, if any.
    pub server: Option<ServerCertificateRequest>,
}

/// The certificate that a new node needs for the connections of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerCertificateRequest {
    /// The public key, as DER of SubjectPublicKeyInfo.
    pub public_key: Bytes,
    /// Host names and IP addresses of the node; at least one.
    pub names: Vec<String>,
}

/// The answer to [`JoinCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinReply {
    /// The node is a member.
    Accepted(JoinAccepted),
    /// The cluster does not admit the node. The sentence says why, for the operator.
    Refused(String),
    /// The node lacks the master key with this fingerprint.
    NeedsMasterKey(String),
}

/// What a new member needs to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinAccepted {
    pub cluster_id: String,
    /// Epoch of the cluster.
    pub epoch: u64,
    /// Id of the new member.
    pub node: NodeId,
    /// Its role: that of the join token, unless the request had one.
    pub role: NodeRole,
    /// Its certificate chain.
    pub certificate: String,
    /// The CA certificates that the members trust.
    pub roots: String,
    /// The members that it can contact.
    pub members: Vec<MemberAddress>,
    /// The certificate chain for the connections of clients, if the node has requested one.
    pub server_certificate: Option<String>,
}

/// A member, as a new node needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    pub name: String,
    /// Address of its peer port, `host:port`.
    pub address: String,
}

/// Request for a certificate of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifyCall {
    /// The member that needs the certificate.
    pub node: NodeId,
    /// The public key, as DER of SubjectPublicKeyInfo.
    pub public_key: Bytes,
    /// The CA that has to sign.
    pub authority: KeyFingerprint,
    /// Host names and IP addresses for a certificate for the connections of clients. Empty for a certificate that names
    /// the member.
    pub server_names: Vec<String>,
}

/// A member that asks for a certificate, or for the key of a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustCaller {
    pub identity: PeerIdentity,
    /// Whether its certificate names it. With a certificate that was made by hand, it could be any member.
    pub is_certified: bool,
}

/// The answer to [`CertifyCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifyReply {
    /// The certificate chain.
    pub certificate: String,
    /// The CA certificates that the members trust.
    pub roots: String,
}

/// The private key of a CA of the cluster. It can admit any node, so `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedAuthority {
    /// The private key.
    pub key: String,
}

impl fmt::Debug for SharedAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedAuthority").finish_non_exhaustive()
    }
}

pub(crate) fn join_to_wire(call: JoinCall) -> v1::JoinRequest {
    v1::JoinRequest {
        token_id: call.token.to_string(),
        secret: Bytes::copy_from_slice(call.secret.as_bytes()),
        name: call.name,
        region: call.region,
        zone: call.zone,
        role: call.role.map(role_to_wire).unwrap_or_default().to_owned(),
        address: call.address,
        version: call.version,
        newest_level: call.newest_level,
        master_keys: call.master_keys,
        server_key: call.server.as_ref().map(|server| server.public_key.clone()).unwrap_or_default(),
        server_names: call.server.map(|server| server.names).unwrap_or_default(),
    }
}

pub(crate) fn join_from_wire(request: v1::JoinRequest) -> Result<JoinCall, PeerError> {
    let token = request.token_id.parse().map_err(|_| PeerError::Malformed("invalid id of a join token".to_owned()))?;
    let secret = <[u8; 16]>::try_from(&request.secret[..])
        .map_err(|_| PeerError::Malformed("the secret of a join token does not have 16 bytes".to_owned()))?;
    Ok(JoinCall {
        token,
        secret: TokenSecret::from_bytes(secret),
        name: request.name,
        region: request.region,
        zone: request.zone,
        role: role_from_wire(&request.role)?,
        address: request.address,
        version: request.version,
        newest_level: request.newest_level,
        master_keys: request.master_keys,
        server: (!request.server_names.is_empty())
            .then_some(ServerCertificateRequest { public_key: request.server_key, names: request.server_names }),
    })
}

const fn role_to_wire(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Full => "full",
        NodeRole::Witness => "witness",
        NodeRole::Edge => "edge",
    }
}

fn role_from_wire(role: &str) -> Result<Option<NodeRole>, PeerError> {
    if role.is_empty() {
        return Ok(None);
    }
    let known =
        [NodeRole::Full, NodeRole::Witness, NodeRole::Edge].into_iter().find(|known| role_to_wire(*known) == role);
    known
        .map(Some)
        .ok_or_else(|| PeerError::Malformed(format!("unknown role {role:?}; known roles: full, witness, edge")))
}

pub(crate) fn join_reply_to_wire(reply: JoinReply) -> v1::JoinReply {
    let reply = match reply {
        JoinReply::Accepted(accepted) => Reply::Accepted(v1::JoinAccepted {
            cluster_id: accepted.cluster_id,
            epoch: accepted.epoch,
            node: accepted.node.0,
            role: role_to_wire(accepted.role).to_owned(),
            certificate: accepted.certificate,
            roots: accepted.roots,
            members: accepted.members.into_iter().map(member_to_wire).collect(),
            server_certificate: accepted.server_certificate.unwrap_or_default(),
        }),
        JoinReply::Refused(reason) => Reply::Refusal(reason),
        JoinReply::NeedsMasterKey(key) => Reply::NeededMasterKey(key),
    };
    v1::JoinReply { reply: Some(reply) }
}

pub(crate) fn join_reply_from_wire(reply: v1::JoinReply) -> Result<JoinReply, PeerError> {
    match reply.reply {
        Some(Reply::Accepted(accepted)) => Ok(JoinReply::Accepted(JoinAccepted {
            cluster_id: accepted.cluster_id,
            epoch: accepted.epoch,
            node: NodeId(accepted.node),
            role: role_from_wire(&accepted.role)?.unwrap_or(NodeRole::Full),
            certificate: accepted.certificate,
            roots: accepted.roots,
            members: accepted.members.into_iter().map(member_from_wire).collect(),
            server_certificate: Some(accepted.server_certificate).filter(|certificate| !certificate.is_empty()),
        })),
        Some(Reply::Refusal(reason)) => Ok(JoinReply::Refused(reason)),
        Some(Reply::NeededMasterKey(key)) => Ok(JoinReply::NeedsMasterKey(key)),
        None => Err(PeerError::Malformed("the answer to the join request is empty".to_owned())),
    }
}

fn member_to_wire(member: MemberAddress) -> v1::Member {
    v1::Member { name: member.name, address: member.address }
}

fn member_from_wire(member: v1::Member) -> MemberAddress {
    MemberAddress { name: member.name, address: member.address }
}

pub(crate) fn certify_to_wire(call: CertifyCall) -> v1::CertifyRequest {
    v1::CertifyRequest {
        node: call.node.0,
        public_key: call.public_key,
        authority: fingerprint_to_wire(&call.authority),
        server_names: call.server_names,
    }
}

pub(crate) fn certify_from_wire(request: v1::CertifyRequest) -> Result<CertifyCall, PeerError> {
    Ok(CertifyCall {
        node: NodeId(request.node),
        public_key: request.public_key,
        authority: requested_authority(&request.authority)?,
        server_names: request.server_names,
    })
}

/// Reads the key of the CA that a request names.
pub(crate) fn requested_authority(key: &Bytes) -> Result<KeyFingerprint, PeerError> {
    fingerprint_from_wire(key)
        .ok_or_else(|| PeerError::Malformed("the request does not name a CA by the SHA-256 of its key".to_owned()))
}

pub(crate) fn certify_reply_to_wire(reply: CertifyReply) -> v1::CertifyReply {
    v1::CertifyReply { certificate: reply.certificate, roots: reply.roots }
}

pub(crate) fn certify_reply_from_wire(reply: v1::CertifyReply) -> CertifyReply {
    CertifyReply { certificate: reply.certificate, roots: reply.roots }
}

pub(crate) fn authority_to_wire(authority: SharedAuthority) -> v1::ShareAuthorityReply {
    v1::ShareAuthorityReply { key: authority.key }
}

pub(crate) fn authority_from_wire(reply: v1::ShareAuthorityReply) -> SharedAuthority {
    SharedAuthority { key: reply.key }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a panic fails the test")]

    use super::{
        CertifyCall, JoinAccepted, JoinCall, JoinReply, KeyFingerprint, MemberAddress, ServerCertificateRequest,
        SharedAuthority, certify_from_wire, certify_to_wire, join_from_wire, join_reply_from_wire, join_reply_to_wire,
        join_to_wire,
    };
    use crate::error::PeerError;
    use portolan_meta::id::NodeId;
    use portolan_meta::row::NodeRole;
    use portolan_proto::v1;
    use portolan_trust::{TokenId, TokenSecret};

    fn call(role: Option<NodeRole>) -> JoinCall {
        JoinCall {
            token: TokenId::generate(),
            secret: TokenSecret::generate(),
            name: "us1".to_owned(),
            region: "us-east".to_owned(),
            zone: "a".to_owned(),
            role,
            address: "198.51.100.4:7000".to_owned(),
            version: "0.2.0".to_owned(),
            newest_level: 2,
            master_keys: vec!["f".to_owned()],
            server: role.map(|_| ServerCertificateRequest { public_key: "key".into(), names: vec!["us1".to_owned()] }),
        }
    }

    #[test]
    fn join_requests_and_their_answers_round_trip() {
        for role in [None, Some(NodeRole::Full), Some(NodeRole::Witness), Some(NodeRole::Edge)] {
            let call = call(role);
            assert_eq!(join_from_wire(join_to_wire(call.clone())), Ok(call));
        }
        let member = MemberAddress { name: "eu1".to_owned(), address: "203.0.113.7:7000".to_owned() };
        let accepted = JoinAccepted {
            cluster_id: "c".to_owned(),
            epoch: 1,
            node: NodeId(1_025),
            role: NodeRole::Witness,
            certificate: "certificate".to_owned(),
            roots: "roots".to_owned(),
            members: vec![member],
            server_certificate: Some("server".to_owned()),
        };
        for reply in [JoinReply::Accepted(accepted), JoinReply::Refused("the token has ended".to_owned())] {
            assert_eq!(join_reply_from_wire(join_reply_to_wire(reply.clone())), Ok(reply));
        }
        assert!(matches!(join_reply_from_wire(v1::JoinReply::default()), Err(PeerError::Malformed(_))));
    }

    #[test]
    fn a_request_for_a_certificate_names_the_ca() {
        let call = CertifyCall {
            node: NodeId(7),
            public_key: "key".into(),
            authority: KeyFingerprint([3; 32]),
            server_names: vec!["us1".to_owned()],
        };
        assert_eq!(certify_from_wire(certify_to_wire(call.clone())), Ok(call.clone()));
        let unnamed = v1::CertifyRequest { authority: "ca".into(), ..certify_to_wire(call) };
        assert!(matches!(certify_from_wire(unnamed), Err(PeerError::Malformed(_))));
    }

    #[test]
    fn an_invalid_join_request_is_malformed_and_the_error_has_no_secret() {
        let valid = join_to_wire(call(None));
        let cases = [
            v1::JoinRequest { token_id: "?".to_owned(), ..valid.clone() },
            v1::JoinRequest { secret: "short secret".into(), ..valid.clone() },
            v1::JoinRequest { role: "leader".to_owned(), ..valid },
        ];
        for request in cases {
            let Err(PeerError::Malformed(reason)) = join_from_wire(request) else {
                panic!("the request must be refused")
            };
            assert!(!reason.contains("short secret"), "{reason}");
        }
    }

    #[test]
    fn the_debug_text_of_an_authority_hides_its_key() {
        let text = format!("{:?}", SharedAuthority { key: "private".to_owned() });
        assert!(!text.contains("private"), "{text}");
    }
}
