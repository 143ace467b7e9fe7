//! Gets a node with an empty data folder into a cluster, before its first start. `portolan cluster init` and
//! `portolan cluster join` do so once, for an operator. A node with `cluster.create` or `cluster.secret_file` does it
//! itself, and waits as long as necessary: containers start in any order.
//!
//! A cluster must never be created beside one that exists, not even after the only node that may create it has lost its
//! disk. So that node, the [`founder`], creates a cluster only if every other seed answers that it waits too.
//!
//! - `folder`: the files of a new node.
//! - `create`: those of the first node of a cluster. `join`: those of a node that members have admitted.

pub mod create;
pub mod folder;
pub mod join;
pub mod options;
pub mod safeguards;

use crate::http_ports::{ServingRegistry, start_ops};
use crate::listeners;
use create::{FIRST, save_certificates, save_server_certificate};
use folder::NewNodeFolder;
use futures::future::join_all;
use metrics_exporter_prometheus::PrometheusHandle;
use portolan_api::StartProgress;
use portolan_config::config::{EnrollmentSettings, NodeConfig, decode};
use portolan_config::data_dir;
use portolan_config::own_address::server_names;
use portolan_keyring::Keyring;
use portolan_meta::level::NEWEST;
use portolan_meta::row::AuthorityRow;
use portolan_peer::tls::{ProbedNode, answer_probes, probe};
use portolan_peer::{JoinAccepted, JoinCall, ServerCertificateRequest};
use portolan_process::error::{CommandError, SetupError};
use portolan_process::restored_data::remove_before_start;
use portolan_process::sabotage::version;
use portolan_process::setup::{ExpectedToken, SetupTask};
use portolan_store::{DataDir, FolderIdentity};
use portolan_trust::{Authority, JoinSecret, JoinToken, KeyFingerprint, NodeKey, TokenError, TrustError, TrustFolder};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

#[cfg(test)]
mod tests;

/// Pause before the node asks again while others start.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Pause after a refusal, which an operator has to resolve. Members block an address that sends five wrong tokens in a
/// minute.
const REFUSAL_PAUSE: Duration = Duration::from_secs(15);
/// Time limit for the answer of a seed.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of nodes that may join with the secret of a cluster.
const SECRET_USES: u32 = 1_000;
/// Time for which they may join with it, in milliseconds: ten years.
const SECRET_TTL_MS: u64 = 3_650 * 86_400_000;

/// Gets the node into a cluster if its configuration asks for that and its data folder is empty. Then orders the
/// certificate for `public.tls_names`.
///
/// # Errors
/// Fails if a file or a port cannot be used, or a stop is requested.
pub async fn run(
    config: &NodeConfig,
    keys: &Keyring,
    metrics: PrometheusHandle,
    stop: &CancellationToken,
) -> Result<(), CommandError> {
    if config.enrollment.is_none() && config.public.tls_names.is_empty() {
        return Ok(());
    }
    let path = &config.node.data_dir;
    data_dir::create(path).map_err(|source| CommandError::DataDir { path: path.clone(), source })?;
    let folder = DataDir::lock(path).map_err(CommandError::start("locking the data folder"))?;
    let identity = FolderIdentity::load(path).map_err(CommandError::start("reading identity.json"))?;
    remove_before_start(path, identity.is_some());
    let is_empty = identity.is_none() && !folder.holds_metadata();
    let (folder, trust) = (NewNodeFolder::new(folder), TrustFolder::new(path));
    let names = match &config.public.tls_names[..] {
        [] => Vec::new(),
        names => server_names(names, &config.peer.advertise, config.public.listen.ip()),
    };
    if let Some(settings) = config.enrollment.as_ref().filter(|_| is_empty) {
        let key = join::load_or_create_key(&trust).map_err(SetupError::Trust)?;
        let server = join::request_server_certificate(&trust, names.clone()).map_err(SetupError::Trust)?;
        let master_keys = keys.master_fingerprints();
        let node = WaitingNode { config, settings, folder: &folder, trust: &trust, key, master_keys, server };
        node.enroll(metrics, stop).await?;
    }
    Ok(order_server_certificate(&trust, &names).map_err(SetupError::Trust)?)
}

/// Saves the names for the certificate with which the node serves clients, if they have changed. The running node
/// obtains the certificate for them. Until then there is one that no client trusts.
fn order_server_certificate(trust: &TrustFolder, names: &[String]) -> Result<(), TrustError> {
    if names.is_empty() {
        return Ok(());
    }
    if trust.load_server_names()? != names {
        trust.save_server_names(names)?;
    }
    if trust.paths().server_certificate.exists() {
        return Ok(());
    }
    let key = match trust.load_server()? {
        Some(credentials) => credentials.key,
        None => NodeKey::generate()?,
    };
    trust.save_server(&key.self_signed(), &key)
}

/// The content of the file `cluster.secret_file`, with which a node joins.
enum JoinCredential {
    /// A token of a cluster that exists.
    Token(JoinToken),
    /// The secret that all nodes of a new cluster share.
    Secret(JoinSecret),
}

impl JoinCredential {
    /// Reads the file. No error contains its text.
    fn read(path: &Path) -> Result<Self, String> {
        let unusable = |reason: String| format!("cannot use cluster.secret_file {}: {reason}", path.display());
        let bytes = std::fs::read(path).map_err(|error| unusable(error.to_string()))?;
        let text = decode(bytes).map_err(|_| unusable("save the file as UTF-8".to_owned()))?;
        match text.parse::<JoinToken>() {
            Ok(token) => Ok(Self::Token(token)),
            Err(TokenError::NotAToken) => {
                JoinSecret::parse(&text).map(Self::Secret).map_err(|error| unusable(error.to_string()))
            }
            Err(error) => Err(unusable(error.to_string())),
        }
    }
}

/// Why the node has no cluster yet, and the pause before it tries again.
struct Obstacle {
    reason: String,
    pause: Duration,
}

impl Obstacle {
    /// Others are starting, or the operator is about to change something on this machine.
    fn for_now(reason: String) -> Self {
        Self { reason, pause: RETRY_PAUSE }
    }
}

/// A node that waits for a cluster.
struct WaitingNode<'a> {
    config: &'a NodeConfig,
    settings: &'a EnrollmentSettings,
    folder: &'a NewNodeFolder,
    trust: &'a TrustFolder,
    key: NodeKey,
    /// Fingerprints of its master keys.
    master_keys: Vec<String>,
    /// The certificate that it needs for clients, if the cluster issues it.
    server: Option<ServerCertificateRequest>,
}

impl WaitingNode<'_> {
    /// Tries until the node has a cluster. Meanwhile members can check its address on the peer port, and the ops port
    /// says what it waits for.
    async fn enroll(&self, metrics: PrometheusHandle, stop: &CancellationToken) -> Result<(), CommandError> {
        let peer = listeners::bind("peer.listen", self.config.peer.listen).await?;
        let ops = listeners::bind("ops.listen", self.config.ops_listen).await?;
        let probes = answer_probes(peer, &self.key).map_err(SetupError::Tls)?;
        let progress = StartProgress::default();
        let mut ops = start_ops(self.config, ServingRegistry::default(), progress.clone(), ops, metrics);
        let enrolled = tokio::select! {
            never = probes => match never {},
            enrolled = stop.run_until_cancelled(self.try_until_enrolled(&progress)) => enrolled,
        };
        ops.finish().await;
        enrolled.unwrap_or(Err(CommandError::Interrupted))
    }

    async fn try_until_enrolled(&self, progress: &StartProgress) -> Result<(), CommandError> {
        let mut reported = String::new();
        while let Some(Obstacle { reason, pause }) = self.attempt().await? {
            progress.set("waiting for a cluster", reason.as_str());
            if reason != reported {
                tracing::warn!(reason, "this node has no cluster yet; it keeps trying");
                reported = reason;
            }
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Joins or creates a cluster, unless there is an obstacle.
    async fn attempt(&self) -> Result<Option<Obstacle>, CommandError> {
        let credential = match self.settings.secret_file.as_deref().map(JoinCredential::read).transpose() {
            Ok(credential) => credential,
            Err(reason) => return Ok(Some(Obstacle::for_now(reason))),
        };
        let (token, secret) = match credential {
            Some(JoinCredential::Token(token)) => (Some(token), None),
            Some(JoinCredential::Secret(secret)) => (Some(secret.token(self.other_seeds())), Some(secret)),
            None => (None, None),
        };
        let failures = match &token {
            None => Vec::new(),
            Some(token) => match join::ask(token, &self.key, &self.join_call(token)).await {
                Ok(accepted) => return self.join(&accepted).map(|()| None),
                Err(SetupError::NoAnswer(failures) | SetupError::Busy(failures)) => failures,
                Err(SetupError::Refused(reason)) => return Ok(Some(Obstacle { reason, pause: REFUSAL_PAUSE })),
                Err(SetupError::NeedsMasterKey(needed)) => {
                    return Err(self.config.master_key.mismatch(&self.master_keys, &needed).into());
                }
                Err(error) => return Err(error.into()),
            },
        };
        let (advertise, seeds) = (&self.config.peer.advertise, &self.config.peer.limits.seeds);
        let has_cluster = token.is_some() && secret.is_none();
        let is_founder = founder(seeds).is_none_or(|founder| founder == advertise);
        if has_cluster || !self.settings.creates_cluster || !is_founder {
            let advice = if has_cluster { None } else { self.advice() };
            let failures = failures.iter().map(String::as_str).map(str::trim);
            let reasons: Vec<&str> = failures.chain(advice.as_deref()).collect();
            return Ok(Some(Obstacle::for_now(reasons.join("; "))));
        }
        let probes = seeds.iter().map(|seed| async move { (seed.as_str(), probe(seed, PROBE_TIMEOUT).await) });
        let obstacles = obstacles(self.key.fingerprint(), advertise, &join_all(probes).await, &failures);
        if obstacles.is_empty() {
            return self.create(secret.as_ref()).map(|()| None);
        }
        Ok(Some(Obstacle::for_now(obstacles.join("; "))))
    }

    fn other_seeds(&self) -> Vec<String> {
        let seeds = self.config.peer.limits.seeds.iter();
        seeds.filter(|seed| **seed != self.config.peer.advertise).cloned().collect()
    }

    fn join_call(&self, token: &JoinToken) -> JoinCall {
        let node = &self.config.node;
        JoinCall {
            token: token.id,
            secret: token.secret.clone(),
            name: node.name.clone(),
            region: node.region.clone(),
            zone: node.zone.clone(),
            role: Some(node.role),
            address: self.config.peer.advertise.clone(),
            version: version().to_owned(),
            newest_level: NEWEST,
            master_keys: self.master_keys.clone(),
            server: self.server.clone(),
        }
    }

    /// The error in the configuration of this node because of which no cluster may come into being.
    fn advice(&self) -> Option<String> {
        let (advertise, seeds) = (&self.config.peer.advertise, &self.config.peer.limits.seeds);
        match (founder(seeds), self.settings.creates_cluster) {
            (None, _) => Some("peer.seeds has no other node".to_owned()),
            (Some(founder), false) if founder == advertise => {
                Some("of all peer.seeds, this node has to create the cluster, but it lacks cluster.create".to_owned())
            }
            (Some(_), true) if !seeds.contains(advertise) => {
                Some(format!("{advertise}, the peer.advertise of this node, is not in peer.seeds"))
            }
            (Some(_), _) => None,
        }
    }

    fn join(&self, accepted: &JoinAccepted) -> Result<(), CommandError> {
        self.folder.begin(Path::new(""), join::setup_task(accepted))?;
        join::save_certificates(self.trust, accepted).map_err(SetupError::Trust)?;
        self.folder.finish(&accepted.cluster_id, accepted.node)?;
        tracing::info!(cluster = accepted.cluster_id, id = accepted.node.0, "the cluster has admitted this node");
        Ok(())
    }

    fn create(&self, secret: Option<&JoinSecret>) -> Result<(), CommandError> {
        let id = ulid::Ulid::generate().to_string();
        let authority = create_authority(&id, secret).map_err(SetupError::Trust)?;
        let (certificate, chain) = (authority.certificate().to_owned(), authority.chain().to_owned());
        let row = AuthorityRow { key: authority.fingerprint().0, certificate, chain };
        let tokens = secret.map(expected_token).into_iter().collect();
        self.folder.begin(Path::new(""), SetupTask::Found { authority: row, tokens, safeguards: None })?;
        save_certificates(self.trust, &authority, &self.key, &id).map_err(SetupError::Trust)?;
        let names = self.server.as_ref().map(|server| server.names.as_slice()).unwrap_or_default();
        save_server_certificate(self.trust, &authority, names).map_err(SetupError::Trust)?;
        self.folder.finish(&id, FIRST)?;
        // A warning, because the reason may be a volume that is not mounted.
        tracing::warn!(cluster = id, "the data folder was empty, so this node has created a new cluster");
        Ok(())
    }
}

/// The only seed that may create the cluster: the one whose address is the first in alphabetical order. The order of
/// the list does not matter, because many templates begin the list of each node with the node itself. Each of them
/// would otherwise create a cluster of its own.
fn founder(seeds: &[String]) -> Option<&str> {
    seeds.iter().map(String::as_str).min()
}

/// Creates the CA of a cluster. With a secret, new nodes recognize it by the secret.
fn create_authority(cluster_id: &str, secret: Option<&JoinSecret>) -> Result<Authority, TrustError> {
    let now = SystemTime::now();
    let authority = Authority::create(cluster_id, now)?;
    match secret {
        Some(secret) => secret.certify(authority, cluster_id, now),
        None => Ok(authority),
    }
}

/// The token with which the other nodes join.
fn expected_token(secret: &JoinSecret) -> ExpectedToken {
    let token = secret.token(Vec::new());
    let (id, secret_hash) = (token.id.to_string(), token.secret.hash());
    ExpectedToken { id, secret_hash, region: None, uses: SECRET_USES, ttl_ms: SECRET_TTL_MS }
}

/// Why the founder must not create a cluster now: a seed that does not answer may know one, and one that waits has
/// none. `own` is the key of this node, which others reach at `advertise`. `failures` say why seeds refuse it.
fn obstacles(
    own: KeyFingerprint,
    advertise: &str,
    answers: &[(&str, io::Result<ProbedNode>)],
    failures: &[String],
) -> Vec<String> {
    let failure_of =
        |seed: &str| failures.iter().find_map(|failure| failure.trim().strip_prefix(seed)).unwrap_or_default();
    let obstacle = |(seed, answer): &(&str, io::Result<ProbedNode>)| match answer {
        // Some networks do not let a machine reach its own public address.
        Err(_) if *seed == advertise => None,
        Err(error) => Some(format!("{seed}: {error}")),
        Ok(node) if *seed == advertise => {
            (node.key != own).then(|| format!("another node answers at {seed}, which is this one in peer.advertise"))
        }
        Ok(node) if node.key == own => Some(format!("{seed} is this node, and so is {advertise} in peer.advertise")),
        Ok(node) if node.is_waiting => None,
        Ok(_) => Some(format!("{seed} belongs to a cluster that does not admit this node{}", failure_of(seed))),
    };
    answers.iter().filter_map(obstacle).collect()
}
