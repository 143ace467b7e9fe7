//! Answers nodes that want to join, and members that need a certificate or the key of the CA.

use super::failure::{TrustFailure, on_disk};
use super::issuer::CertificateIssuer;
use super::refused_joins::RefusedJoins;
use bytes::Bytes;
use portolan_config::config::{is_host_and_port, is_name, is_unspecified};
use portolan_consensus::{Freshness, StateView};
use portolan_meta::command::{Admission, Command, JoinCommand};
use portolan_meta::id::NodeId;
use portolan_meta::keyring::keyring;
use portolan_meta::level::level;
use portolan_meta::membership::{check_admission, member, members, node_key, token};
use portolan_meta::outcome::{JoinRefusal, Outcome};
use portolan_meta::query::nodes;
use portolan_meta::row::{NodeRole, TrustRow};
use portolan_meta::trust::trust;
use portolan_meta::view::ViewError;
use portolan_peer::tls::probe;
use portolan_peer::{
    CertifyCall, CertifyReply, HandlerFuture, JoinAccepted, JoinCall, JoinReply, MemberAddress, Newcomer, PeerError,
    ServerCertificateRequest, SharedAuthority, TrustCaller, TrustHandler,
};
use portolan_process::sabotage::version;
use portolan_trust::{KeyFingerprint, is_host};
use std::time::Duration;
use tokio::time::Instant;

/// Time limit for a confirmation of the state, and for the commit of an admission.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a connection to the new node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of members whose addresses a new node gets.
const CONTACTS: usize = 16;
/// Maximum number of names in the certificate of a public port.
const MAX_SERVER_NAMES: usize = 64;
/// Maximum length of an address or a version, in bytes.
const MAX_TEXT: usize = 300;
/// Number of characters of an invalid text in its refusal.
const SHOWN: usize = 80;

/// Why a node cannot join now.
enum JoinFailure {
    /// An operator has to change something.
    Refused(String),
    /// The node lacks the master key with this fingerprint.
    NeedsMasterKey(String),
    /// The request has no valid token, so it may come from a stranger.
    Uninvited(String),
    /// The address has sent too many such requests.
    Blocked(String),
    /// Another attempt may succeed.
    Failed(PeerError),
}

impl From<PeerError> for JoinFailure {
    fn from(error: PeerError) -> Self {
        Self::Failed(error)
    }
}

impl From<ViewError> for JoinFailure {
    fn from(error: ViewError) -> Self {
        tracing::error!(%error, "cannot read the state");
        Self::Failed(PeerError::Remote("cannot read the state".to_owned()))
    }
}

/// Handles all requests about trust.
pub(super) struct AdmissionHandler {
    issuer: CertificateIssuer,
    refused: RefusedJoins,
}

impl AdmissionHandler {
    pub(super) fn new(issuer: CertificateIssuer) -> Self {
        Self { issuer, refused: RefusedJoins::default() }
    }

    async fn state(&self) -> Result<StateView, PeerError> {
        let freshness = Freshness::Linearizable { deadline: Instant::now() + COMMIT_TIMEOUT };
        self.issuer.consensus.view(freshness).await.map_err(|error| PeerError::Remote(error.to_string()))
    }

    async fn admit(&self, newcomer: Newcomer, call: JoinCall) -> Result<JoinAccepted, JoinFailure> {
        if self.refused.is_blocked(newcomer.address, Instant::now()) {
            let reason = format!("{} has sent too many wrong join tokens; try again in a minute", newcomer.address);
            return Err(JoinFailure::Blocked(reason));
        }
        check_texts(&call).map_err(JoinFailure::Uninvited)?;
        let state = self.state().await?;
        let admission = self.check_token(&state, newcomer.key, &call)?;
        newcomer.confirm_token();
        if call.newest_level < state.read(level)? {
            let (found, required) = (&call.version, version());
            let reason =
                format!("version {found} of the new node is too old for the cluster; install version {required}");
            return Err(JoinFailure::Refused(reason));
        }
        if let Some(row) = state.read(keyring)?.encryption.filter(|row| !call.master_keys.contains(&row.master_key)) {
            return Err(JoinFailure::NeedsMasterKey(row.master_key));
        }
        let authority = issuing_authority(&state)?;
        self.check_address(&call.address, newcomer.key).await?;
        let (name, role) = (admission.name.clone(), admission.role);
        let node = self.commit(admission).await?;
        // A node that asks again keeps its role, also if its token has ended.
        let row = self.issuer.consensus.local().read(|view| member(view, node))?;
        let role = row.map_or(role, |row| row.role);
        let CertifyReply { certificate, roots } = self.obtain(node, newcomer.public_key, authority, Vec::new()).await?;
        let server_certificate = match call.server {
            Some(ServerCertificateRequest { public_key, names }) => {
                Some(self.obtain(node, public_key, authority, names).await?.certificate)
            }
            None => None,
        };
        tracing::info!(id = node.0, peer = name, address = call.address, "admitted a new node");
        let status = self.issuer.consensus.status();
        let contacts = state.read(members)?.into_iter().filter(|(id, row)| *id != node && !row.intent.is_removal());
        let contacts = contacts.take(CONTACTS).map(|(_, row)| MemberAddress { name: row.name, address: row.peer });
        let (cluster_id, epoch, members) = (status.cluster_id, status.epoch, contacts.collect());
        Ok(JoinAccepted { cluster_id, epoch, node, role, certificate, roots, members, server_certificate })
    }

    async fn obtain(
        &self,
        node: NodeId,
        public_key: Bytes,
        authority: KeyFingerprint,
        server_names: Vec<String>,
    ) -> Result<CertifyReply, PeerError> {
        self.issuer.obtain(CertifyCall { node, public_key, authority, server_names }).await
    }

    /// Checks the token before anything else, so that a stranger learns nothing and causes no connection.
    fn check_token(
        &self,
        state: &StateView,
        newcomer: KeyFingerprint,
        call: &JoinCall,
    ) -> Result<Admission, JoinFailure> {
        let id = call.token.to_string();
        let required = state.read(|view| token(view, &id))?.map(|row| row.role);
        let admission = Admission {
            token: id,
            secret_hash: call.secret.hash(),
            key: newcomer.0,
            name: call.name.clone(),
            region: call.region.clone(),
            zone: call.zone.clone(),
            role: call.role.or(required).unwrap_or(NodeRole::Full),
            peer: call.address.clone(),
        };
        let now_ms = self.issuer.consensus.time().at_ms;
        let Err(refusal) = state.read(|view| check_admission(view, &admission, now_ms))? else { return Ok(admission) };
        // The first node of a new cluster commits the join tokens before its own start.
        if state.read(nodes)?.is_empty() {
            return Err(PeerError::Starting.into());
        }
        let is_invited = !matches!(
            refusal,
            JoinRefusal::UnknownToken(_) | JoinRefusal::WrongSecret(_) | JoinRefusal::RemovedKey { .. }
        );
        let failure = if is_invited { JoinFailure::Refused } else { JoinFailure::Uninvited };
        Err(failure(refusal.to_string()))
    }

    /// Checks that the other nodes will reach the new one. Most mistakes about addresses and firewalls end here.
    async fn check_address(&self, address: &str, newcomer: KeyFingerprint) -> Result<(), JoinFailure> {
        let reason = match probe(address, PROBE_TIMEOUT).await {
            Ok(found) if found.key == newcomer => return Ok(()),
            Ok(_) => format!("another node answers at {address}; give the address of the new node with --peer-address"),
            Err(error) => format!(
                "the members cannot reach the new node at {address}: {error}; open this port in the firewalls, or give \
                 another address with --peer-address"
            ),
        };
        Err(JoinFailure::Refused(reason))
    }

    async fn commit(&self, admission: Admission) -> Result<NodeId, JoinFailure> {
        let command = Command::Join(JoinCommand::AdmitNode(Box::new(admission)));
        match self.issuer.consensus.propose(command, Instant::now() + COMMIT_TIMEOUT).await {
            Ok(Outcome::Admitted { node }) => Ok(node),
            Ok(Outcome::Refused(refusal)) => Err(JoinFailure::Refused(refusal.to_string())),
            Ok(_) => Err(PeerError::Remote("unexpected outcome of AdmitNode".to_owned()).into()),
            Err(error) => Err(PeerError::Remote(error.to_string()).into()),
        }
    }

    async fn certify_member(&self, caller: &TrustCaller, call: CertifyCall) -> Result<CertifyReply, PeerError> {
        // The state of this node may lack a node that has just joined.
        if check_caller(&self.issuer.consensus.local(), caller).is_err() {
            check_caller(&self.state().await?, caller)?;
        }
        self.issuer.issue(call).await
    }

    async fn share(&self, caller: &TrustCaller, authority: KeyFingerprint) -> Result<SharedAuthority, PeerError> {
        // This node may not know yet that the caller has lost its vote.
        check_caller(&self.state().await?, caller)?;
        let from = caller.identity.node;
        if !self.issuer.consensus.status().voters.contains(&from) {
            return Err(PeerError::Malformed(format!("node {from} is not a voter, so it may not have the key")));
        }
        let folder = self.issuer.folder.clone();
        let keys = on_disk(move || folder.load_authority_keys()).await?;
        let key = keys.into_iter().find(|key| key.fingerprint() == authority).ok_or(PeerError::NotFound)?;
        tracing::info!(peer = from.0, ca = %authority, "gave the key of the CA to a voter");
        Ok(SharedAuthority { key: key.to_pem().to_owned() })
    }
}

/// Checks that the caller is the member that it says. In a cluster with its own CA, each member has a certificate that
/// names it, and the connection has compared the key with the committed one. Otherwise a thief with the key of the CA
/// could get that of the next CA.
fn check_caller(state: &StateView, caller: &TrustCaller) -> Result<(), PeerError> {
    let node = caller.identity.node;
    let has_authority = state.read(trust).map_err(TrustFailure::from)?.is_some_and(|row| row.authority.is_some());
    let has_key = state.read(|view| node_key(view, node)).map_err(TrustFailure::from)?.is_some();
    if !has_authority || (caller.is_certified && has_key) {
        return Ok(());
    }
    Err(PeerError::Malformed(format!("node {node} has no certificate that the cluster's CA has issued for it")))
}

/// The key of the CA that signs the certificates of new nodes.
fn issuing_authority(state: &StateView) -> Result<KeyFingerprint, JoinFailure> {
    let row = state.read(trust)?.filter(|row| row.authority.is_some());
    let issuer = row.as_ref().and_then(TrustRow::issuer);
    issuer.map(|authority| KeyFingerprint(authority.key)).ok_or_else(|| {
        let reason = "the certificates of this cluster are made by hand: create one for the new node, or let the \
                      cluster issue them, with `portolan cluster trust adopt`";
        JoinFailure::Refused(reason.to_owned())
    })
}

/// Checks what the new node says about itself. `portolan cluster join` sends only valid texts.
///
/// # Errors
/// The first invalid text, shortened, because a stranger may have sent it.
fn check_texts(call: &JoinCall) -> Result<(), String> {
    let is_short = |text: &str| text.len() <= MAX_TEXT && !text.contains(char::is_control);
    let is_address = is_short(&call.address) && is_host_and_port(&call.address) && !is_unspecified(&call.address);
    let server_names = call.server.iter().flat_map(|server| &server.names);
    let texts = [
        ("name", &call.name, is_name(&call.name)),
        ("region", &call.region, is_name(&call.region)),
        ("zone", &call.zone, call.zone.is_empty() || is_name(&call.zone)),
        ("address", &call.address, is_address),
        ("version", &call.version, is_short(&call.version)),
    ];
    let names = server_names.clone().map(|name| ("name for clients", name, is_host(name)));
    if let Some((what, text, _)) = texts.into_iter().chain(names).find(|(_, _, is_valid)| !is_valid) {
        let text: String = text.chars().take(SHOWN).collect();
        return Err(format!("the new node has an invalid {what} {text:?}"));
    }
    if server_names.count() > MAX_SERVER_NAMES {
        return Err(format!("the new node has more than {MAX_SERVER_NAMES} names for clients"));
    }
    Ok(())
}

impl TrustHandler for AdmissionHandler {
    fn join(&self, newcomer: Newcomer, call: JoinCall) -> HandlerFuture<'_, JoinReply> {
        Box::pin(async move {
            let remote = newcomer.address;
            let (reason, guesser) = match self.admit(newcomer, call).await {
                Ok(accepted) => return Ok(JoinReply::Accepted(accepted)),
                Err(JoinFailure::Failed(error)) => return Err(error),
                Err(JoinFailure::NeedsMasterKey(key)) => return Ok(JoinReply::NeedsMasterKey(key)),
                Err(JoinFailure::Blocked(reason)) => return Ok(JoinReply::Refused(reason)),
                Err(JoinFailure::Uninvited(reason)) => (reason, Some(remote)),
                Err(JoinFailure::Refused(reason)) => (reason, None),
            };
            if self.refused.record(guesser, Instant::now()) {
                tracing::warn!(%remote, reason, "refused a new node");
            }
            Ok(JoinReply::Refused(reason))
        })
    }

    fn certify(&self, caller: TrustCaller, call: CertifyCall) -> HandlerFuture<'_, CertifyReply> {
        Box::pin(async move {
            let (node, names) = (call.node.0, call.server_names.clone());
            let reply = self.certify_member(&caller, call).await?;
            tracing::info!(node, clients = ?names, requested_by = caller.identity.node.0, "issued a certificate");
            Ok(reply)
        })
    }

    fn share_authority(&self, caller: TrustCaller, authority: KeyFingerprint) -> HandlerFuture<'_, SharedAuthority> {
        Box::pin(async move { self.share(&caller, authority).await })
    }
}

#[cfg(test)]
mod tests {
    use super::{JoinCall, ServerCertificateRequest, check_texts};
    use portolan_trust::{TokenId, TokenSecret};

    fn call() -> JoinCall {
        let names = vec!["registry.example.org".to_owned()];
        JoinCall {
            token: TokenId::generate(),
            secret: TokenSecret::generate(),
            name: "us-1".to_owned(),
            region: "us-east".to_owned(),
            zone: String::new(),
            role: None,
            address: "node-a.example.org:7000".to_owned(),
            version: "0.2.0".to_owned(),
            newest_level: 2,
            master_keys: Vec::new(),
            server: Some(ServerCertificateRequest { public_key: "key".into(), names }),
        }
    }

    #[test]
    fn an_invalid_text_is_refused_and_shortened() {
        assert_eq!(check_texts(&call()), Ok(()));
        let (text, long) = (str::to_owned, "x".repeat(60_000));
        let server = |names| Some(ServerCertificateRequest { public_key: "key".into(), names });
        for (call, what) in [
            (JoinCall { name: long.clone(), ..call() }, "name"),
            (JoinCall { region: text("us east"), ..call() }, "region"),
            (JoinCall { zone: text("?"), ..call() }, "zone"),
            (JoinCall { address: text("0.0.0.0:7000"), ..call() }, "address"),
            (JoinCall { address: text("a\u{7}:7000"), ..call() }, "address"),
            (JoinCall { address: format!("{long}:7000"), ..call() }, "address"),
            (JoinCall { version: long, ..call() }, "version"),
            (JoinCall { server: server(vec![text("portolan-peer")]), ..call() }, "name for clients"),
            (JoinCall { server: server(vec![text("a"); 65]), ..call() }, "more than 64 names"),
        ] {
            let Err(reason) = check_texts(&call) else { panic!("{what} is accepted") };
            assert!(reason.contains(what) && reason.len() < 200, "{reason}");
        }
    }
}
