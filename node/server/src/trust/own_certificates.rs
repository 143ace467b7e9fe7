//! The certificates of this node, for other nodes and for clients, and the CAs that it accepts.

use super::failure::{TrustFailure, on_disk};
use super::issuer::CertificateIssuer;
use bytes::Bytes;
use portolan_config::peer_files::PeerFileSelection;
use portolan_meta::command::{Command, JoinCommand};
use portolan_meta::membership::node_key;
use portolan_meta::row::{AuthorityRow, TrustRow};
use portolan_peer::CertifyCall;
use portolan_trust::{
    CertificateFacts, KeyFingerprint, NodeCredentials, NodeKey, TrustError, TrustFolder, certified_keys, is_generated,
    renewal_time,
};
use portolan_units::time;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Remaining validity at which a certificate is renewed, even if clocks that are behind make it look new.
const LAST_RENEWAL: Duration = Duration::from_secs(10 * 86_400);

#[cfg(test)]
mod tests;

/// Latest renewal, as a part of the range of [`renewal_time`]. It is before the end of a certificate is reported as
/// near.
const LATEST_RENEWAL: f64 = 0.5;

/// Keeps the certificate files as the state requires them. The watchers of these files load them.
pub(super) struct OwnCertificates {
    files: PeerFileSelection,
    /// Spreads the renewals of nodes that have joined together.
    spread: f64,
}

impl OwnCertificates {
    pub(super) fn new(files: PeerFileSelection) -> Self {
        Self { files, spread: rand::random_range(0.0..LATEST_RENEWAL) }
    }

    /// Does what the state requires of the certificates of this node.
    ///
    /// # Errors
    /// A file cannot be used, the cluster does not accept the key of this node, or no voter has issued a certificate.
    pub(super) async fn follow(&self, issuer: &CertificateIssuer, row: &TrustRow) -> Result<(), TrustFailure> {
        self.accept_authorities(issuer, row).await?;
        let credentials = load_credentials(issuer).await?;
        let Some(authority) = row.issuer() else {
            // The certificate of an operator is in use, or will be again.
            let folder = issuer.folder.clone();
            let files = self.files.clone();
            return on_disk(move || if files.is_own_configured() { Ok(()) } else { folder.remove_certificate() }).await;
        };
        self.renew(issuer, authority, &credentials).await?;
        self.renew_for_clients(issuer, authority).await?;
        // An old CA can go now that the new certificate is there.
        self.accept_authorities(issuer, row).await
    }

    /// Returns to the files that the configuration names, after an operator has cancelled the first CA of the cluster.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub(super) async fn abandon(&self, issuer: &CertificateIssuer) -> Result<(), TrustFailure> {
        let (folder, files) = (issuer.folder.clone(), self.files.clone());
        on_disk(move || {
            // The state of a new cluster lacks its CA for a moment.
            if files.is_own_configured() {
                return Ok(());
            }
            folder.remove_certificate()?;
            folder.remove_roots()?;
            folder.save_authority_keys(&[])
        })
        .await
    }

    /// Saves the certificates of the accepted CAs, if they have changed.
    async fn accept_authorities(&self, issuer: &CertificateIssuer, row: &TrustRow) -> Result<(), TrustFailure> {
        let (folder, row, configured) = (issuer.folder.clone(), row.clone(), self.files.configured_ca().to_owned());
        on_disk(move || {
            let manual = if row.authority.is_some() {
                String::new()
            } else {
                let read = std::fs::read_to_string(&configured);
                read.map_err(|source| TrustError::File { action: "read", path: configured, source })?
            };
            let saved = folder.load_roots()?.unwrap_or_default();
            let own = std::fs::read(&folder.paths().certificate).unwrap_or_default();
            let wanted = accepted_roots(&row, manual, &saved, certified_keys(&own).get(1));
            if wanted == saved { Ok(()) } else { folder.save_roots(&wanted) }
        })
        .await
    }

    async fn renew(
        &self,
        issuer: &CertificateIssuer,
        authority: &AuthorityRow,
        credentials: &NodeCredentials,
    ) -> Result<(), TrustFailure> {
        let facts = CertificateFacts::from_pem(&credentials.certificate)?;
        if facts.node.is_some() && !self.is_due(&credentials.certificate, &facts, authority, issuer) {
            return Ok(());
        }
        let chain = obtain(issuer, &credentials.key, authority, Vec::new()).await?;
        let valid_until = end_date(&chain)?;
        let folder = issuer.folder.clone();
        on_disk(move || folder.save_certificate(&chain)).await?;
        tracing::info!(valid_until, ca = %KeyFingerprint(authority.key), "renewed the peer certificate");
        Ok(())
    }

    /// Renews the certificate of the public port, if `portolan cluster init` or `join` has ordered one.
    async fn renew_for_clients(
        &self,
        issuer: &CertificateIssuer,
        authority: &AuthorityRow,
    ) -> Result<(), TrustFailure> {
        let folder = issuer.folder.clone();
        let (names, credentials) = on_disk(move || load_server(&folder)).await?;
        let Some(credentials) = credentials else { return Ok(()) };
        let facts = CertificateFacts::from_pem(&credentials.certificate)?;
        let is_for_names = normalized(&facts.hosts) == normalized(&names);
        if is_for_names && !self.is_due(&credentials.certificate, &facts, authority, issuer) {
            return Ok(());
        }
        let chain = obtain(issuer, &credentials.key, authority, names).await?;
        let valid_until = end_date(&chain)?;
        let folder = issuer.folder.clone();
        on_disk(move || folder.save_server_certificate(&chain)).await?;
        tracing::info!(valid_until, ca = %KeyFingerprint(authority.key), "renewed the certificate of the public port");
        Ok(())
    }

    /// Whether a certificate is from another CA, old enough, or certainly from the future, because the clocks were
    /// wrong when it was issued.
    fn is_due(
        &self,
        chain: &str,
        facts: &CertificateFacts,
        authority: &AuthorityRow,
        issuer: &CertificateIssuer,
    ) -> bool {
        // A company may renew its intermediate CA with the same key.
        let lacks_renewed_ca = !is_generated(&authority.certificate) && !chain.ends_with(&authority.chain);
        certified_keys(chain.as_bytes()).get(1) != Some(&KeyFingerprint(authority.key))
            || lacks_renewed_ca
            || is_due_by_time(facts, self.spread, &issuer.possible_times(), issuer.possible_lag())
    }
}

/// `lag` is the time by which the clocks may be behind.
fn is_due_by_time(facts: &CertificateFacts, spread: f64, now: &RangeInclusive<SystemTime>, lag: Duration) -> bool {
    *now.end() < facts.not_before
        || renewal_time(facts, spread) <= *now.start()
        || facts.not_after <= *now.start() + lag + LAST_RENEWAL
}

/// The key pair of this node, which the cluster knows on return.
async fn load_credentials(issuer: &CertificateIssuer) -> Result<NodeCredentials, TrustFailure> {
    let folder = issuer.folder.clone();
    let credentials = on_disk(move || {
        if let Some(credentials) = folder.load_node()? {
            return Ok(credentials);
        }
        let key = NodeKey::generate()?;
        folder.save_node(&key.self_signed(), &key)?;
        Ok(NodeCredentials { certificate: key.self_signed(), key })
    });
    let credentials = credentials.await?;
    let (own, key) = (issuer.consensus.node(), credentials.key.fingerprint().0);
    let known = issuer.consensus.local().read(|view| node_key(view, own))?;
    if known.is_none_or(|row| row.fingerprint != key) {
        // Refused if the cluster knows another key for this node.
        issuer.commit(Command::Join(JoinCommand::RecordKey { key })).await?;
    }
    Ok(credentials)
}

/// The names and the key pair for the certificate of the public port; no key pair if none is wanted.
fn load_server(folder: &TrustFolder) -> Result<(Vec<String>, Option<NodeCredentials>), TrustError> {
    let names = folder.load_server_names()?;
    if names.is_empty() {
        return Ok((names, None));
    }
    if folder.load_server()?.is_none() {
        let key = NodeKey::generate()?;
        folder.save_server(&key.self_signed(), &key)?;
    }
    Ok((names, folder.load_server()?))
}

async fn obtain(
    issuer: &CertificateIssuer,
    key: &NodeKey,
    authority: &AuthorityRow,
    server_names: Vec<String>,
) -> Result<String, TrustFailure> {
    let public_key = Bytes::from(key.public_key());
    let call = CertifyCall {
        node: issuer.consensus.node(),
        public_key,
        authority: KeyFingerprint(authority.key),
        server_names,
    };
    Ok(issuer.obtain(call).await.map_err(TrustFailure::Issuers)?.certificate)
}

/// The certificates of all CAs that this node accepts. `manual`: those of an operator, while the cluster has no CA of
/// its own. The CA of the node's current certificate stays until there is another certificate, because a node does not
/// load one that it would refuse itself.
fn accepted_roots(row: &TrustRow, manual: String, saved: &str, issuer: Option<&KeyFingerprint>) -> String {
    if row.authorities().next().is_none() {
        return manual;
    }
    let mut roots = manual;
    let add = |roots: &mut String, certificates: &str| {
        if !roots.is_empty() && !roots.ends_with('\n') {
            roots.push('\n');
        }
        roots.push_str(certificates);
    };
    for authority in row.authorities() {
        if !certified_keys(roots.as_bytes()).contains(&KeyFingerprint(authority.key)) {
            add(&mut roots, &authority.certificate);
        }
    }
    let (accepted, before) = (certified_keys(roots.as_bytes()), certified_keys(saved.as_bytes()));
    if issuer.is_none_or(|issuer| accepted.contains(issuer) || !before.contains(issuer)) {
        return roots;
    }
    if accepted.iter().all(|key| before.contains(key)) {
        return saved.to_owned();
    }
    add(&mut roots, saved);
    roots
}

/// Host names and IP addresses in the form in which certificates have them.
fn normalized(hosts: &[String]) -> BTreeSet<String> {
    let host = |host: &String| host.parse::<IpAddr>().map_or_else(|_| host.to_ascii_lowercase(), |ip| ip.to_string());
    hosts.iter().map(host).collect()
}

fn end_date(chain: &str) -> Result<String, TrustError> {
    let ends = CertificateFacts::from_pem(chain)?.not_after;
    let ends = ends.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    Ok(time::date(i64::try_from(ends).unwrap_or(i64::MAX)))
}
