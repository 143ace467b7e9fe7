//! The CA of a cluster.

use crate::certificate::{
    CertificateFacts, NODE_CERTIFICATE_DAYS, is_authority, node_params, server_params, set_validity,
};
use crate::certified_node::CertifiedNode;
use crate::error::TrustError;
use crate::fingerprint::KeyFingerprint;
use crate::key::generate_key_pair;
use crate::random;
use crate::succession::{GENERATED_NAME, MAX_CHAIN, path_to_root};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use std::fmt::{self, Debug, Formatter};
use std::time::{Duration, SystemTime};

mod issuance;
#[cfg(test)]
mod tests;

/// Days for which the certificate of an authority is valid: 20 years.
const AUTHORITY_DAYS: u32 = 7_305;
/// First line of a certificate in PEM format.
const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
/// Last line of a certificate in PEM format.
const PEM_END: &str = "-----END CERTIFICATE-----";

/// The CA of a cluster: its certificate and its private key. The private key can admit any node.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    chain: String,
    key: String,
    fingerprint: KeyFingerprint,
    extra_validity: Duration,
}

impl Authority {
    /// Creates an authority for a new cluster. Its certificate is valid for 20 years.
    ///
    /// # Errors
    /// The operating system provides no random bytes.
    pub fn create(cluster_id: &str, now: SystemTime) -> Result<Self, TrustError> {
        let key = generate_key_pair()?;
        let fingerprint = KeyFingerprint::of(&key.subject_public_key_info());
        let params = authority_params(cluster_id, fingerprint, now)?;
        let certificate = params.self_signed(&key).map_err(TrustError::Sign)?;
        Self::from_pem(&certificate.pem(), &key.serialize_pem())
    }

    /// Creates the authority that replaces this one. Its chain contains a certificate that this one has signed: nodes
    /// and clients that trust only this authority accept the certificates of the new one too.
    ///
    /// # Errors
    /// The operating system provides no random bytes.
    pub fn successor(&self, cluster_id: &str, now: SystemTime) -> Result<Self, TrustError> {
        let next = Self::create(cluster_id, now)?;
        let chain = self.with_exact_issuer(next.cross_signed(&self.issuer, cluster_id, now)?)? + &self.chain;
        let is_valid = |pem: &&str| CertificateFacts::from_pem(pem).is_ok_and(|facts| now <= facts.not_after);
        let chain =
            sections(&chain).filter(is_valid).take(MAX_CHAIN).map(|certificate| format!("{certificate}\n")).collect();
        Ok(Self { chain, ..next })
    }

    /// Lets a root certify the key of this authority, for those who know the root only. In the chain, both certificates
    /// replace that of this authority, which stays valid.
    ///
    /// # Errors
    /// A certificate cannot be signed.
    pub(crate) fn certified_by(self, root: KeyPair, cluster_id: &str, now: SystemTime) -> Result<Self, TrustError> {
        let params = authority_params(cluster_id, KeyFingerprint::of(&root.subject_public_key_info()), now)?;
        let root = CertifiedIssuer::self_signed(params, root).map_err(TrustError::Sign)?;
        let chain = self.cross_signed(&root, cluster_id, now)? + &root.pem();
        Ok(self.with_chain(&chain))
    }

    /// A certificate for the key of this authority that another one has signed.
    fn cross_signed(
        &self,
        issuer: &Issuer<'_, KeyPair>,
        cluster_id: &str,
        now: SystemTime,
    ) -> Result<String, TrustError> {
        let mut params = authority_params(cluster_id, self.fingerprint, now)?;
        params.serial_number = Some(serial_number());
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(self.issuer.key(), issuer).map_err(TrustError::Sign)?.pem())
    }

    /// Reads an authority. `certificates` may have others too, such as all trusted roots.
    ///
    /// # Errors
    /// The key or a certificate is invalid, or no certificate belongs to the key.
    pub fn from_pem(certificates: &str, key: &str) -> Result<Self, TrustError> {
        let pair = KeyPair::from_pem(key).map_err(TrustError::PrivateKey)?;
        let (fingerprint, key) = (KeyFingerprint::of(&pair.subject_public_key_info()), pair.serialize_pem());
        let certificate = find_certificate(certificates, fingerprint)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, pair).map_err(TrustError::Sign)?;
        let certificate = format!("{certificate}\n");
        Ok(Self { issuer, chain: certificate.clone(), certificate, key, fingerprint, extra_validity: Duration::ZERO })
    }

    /// Reads the CA of an operator. `certificates` has its certificate, and may have those of the CAs above it, which
    /// then follow in all chains.
    ///
    /// # Errors
    /// Those of [`Self::from_pem`]; the certificate may not sign others.
    pub fn of_operator(certificates: &str, key: &str) -> Result<Self, TrustError> {
        let strict = |pem: &str| portolan_pem::normalized(pem.as_bytes()).map_err(TrustError::Pem);
        let certificates = &strict(certificates)?;
        let authority = Self::from_pem(certificates, &strict(key)?)?;
        if !is_authority(&authority.certificate)? {
            return Err(TrustError::NoAuthority);
        }
        let own = authority.certificate.trim_end();
        let above = sections(certificates).filter(|certificate| *certificate != own).take(MAX_CHAIN - 1);
        let chain = std::iter::once(own).chain(above).map(|certificate| format!("{certificate}\n")).collect();
        Ok(Self { chain, ..authority })
    }

    /// Checks the dates and the path lengths of the certificates between this authority and its root.
    ///
    /// # Errors
    /// One of them has expired, is not valid yet, or permits fewer CAs below it.
    pub fn check_validity(&self, now: SystemTime) -> Result<(), TrustError> {
        for (below, link) in path_to_root(&self.chain).into_iter().enumerate() {
            if !(link.not_before..=link.not_after).contains(&now) {
                return Err(TrustError::OutOfDate { subject: link.subject });
            }
            if link.path_length.is_some_and(|limit| below > limit) {
                return Err(TrustError::PathTooLong { subject: link.subject });
            }
        }
        Ok(())
    }

    /// Replaces the certificates that follow that of a node in its chain. The first one belongs to this authority.
    #[must_use]
    pub fn with_chain(self, chain: &str) -> Self {
        Self { chain: chain.to_owned(), ..self }
    }

    /// Makes the certificates that it issues expire later by the whole days of this time.
    #[must_use]
    pub fn with_extra_validity(self, extra_validity: Duration) -> Self {
        Self { extra_validity, ..self }
    }

    /// The certificate in PEM format. Nodes that trust it accept each other.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The certificates that follow that of a node in its chain, in PEM format.
    #[must_use]
    pub fn chain(&self) -> &str {
        &self.chain
    }

    /// The private key as PKCS #8 in PEM format.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Fingerprint of the public key, which join tokens contain.
    #[must_use]
    pub fn fingerprint(&self) -> KeyFingerprint {
        self.fingerprint
    }

    /// Certifies the key of a node for [`NODE_CERTIFICATE_DAYS`]. `public_key` is the DER of SubjectPublicKeyInfo. The
    /// caller has checked that the node has the private key. Returns a PEM chain: the certificate of the node, then
    /// that of the authority, in which a new node finds the key that its token names.
    ///
    /// The certificate may end after that of the authority, because peers do not check the validity of trusted roots.
    ///
    /// # Errors
    /// The key is invalid or not ECDSA P-256, or the id of the cluster is invalid.
    pub fn certify(&self, public_key: &[u8], node: &CertifiedNode, now: SystemTime) -> Result<String, TrustError> {
        let uri = node.to_string();
        uri.parse::<CertifiedNode>()?;
        let uri = Ia5String::try_from(uri).map_err(TrustError::Sign)?;
        let mut params = node_params(&format!("Portolan node {}", node.node)).map_err(TrustError::Sign)?;
        params.subject_alt_names.push(SanType::URI(uri));
        self.sign(params, public_key, now)
    }

    /// Certifies a key with which a node serves clients at these host names and IP addresses. Otherwise like
    /// [`Self::certify`]. Other nodes do not accept the certificate as that of a node.
    ///
    /// # Errors
    /// The key is invalid or not ECDSA P-256, or there is no host or an invalid one.
    pub fn certify_server(&self, public_key: &[u8], hosts: &[String], now: SystemTime) -> Result<String, TrustError> {
        self.sign(server_params(hosts)?, public_key, now)
    }

    fn sign(&self, mut params: CertificateParams, public_key: &[u8], now: SystemTime) -> Result<String, TrustError> {
        let key = SubjectPublicKeyInfo::from_der(public_key).map_err(TrustError::PublicKey)?;
        if key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(TrustError::KeyKind);
        }
        // By default the number depends only on the key, so that renewed certificates would share it.
        params.serial_number = Some(serial_number());
        params.use_authority_key_identifier_extension = true;
        let extra_days = u32::try_from(self.extra_validity.as_secs() / 86_400).unwrap_or(u32::MAX);
        set_validity(&mut params, now, NODE_CERTIFICATE_DAYS.saturating_add(extra_days));
        let certificate = params.signed_by(&key, &self.issuer).map_err(TrustError::Sign)?;
        Ok(self.with_exact_issuer(certificate.pem())? + &self.chain)
    }
}

/// Shows only the fingerprint.
impl Debug for Authority {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Authority({})", self.fingerprint)
    }
}

fn authority_params(cluster_id: &str, key: KeyFingerprint, now: SystemTime) -> Result<CertificateParams, TrustError> {
    let mut params = CertificateParams::new(Vec::new()).map_err(TrustError::Sign)?;
    // Each authority has its own name, so that peers find the issuer of a certificate without trying all keys.
    let name = format!("{GENERATED_NAME}{cluster_id} {:.8}", key.to_string());
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, now, AUTHORITY_DAYS);
    Ok(params)
}

fn serial_number() -> SerialNumber {
    SerialNumber::from_slice(&random::bytes::<16>())
}

/// The certificates in a PEM text, each without the line break at its end. Omits everything between them, such as a
/// private key.
fn sections(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive(PEM_END).filter_map(|section| {
        let certificate = &section[section.rfind(PEM_BEGIN)?..];
        certificate.ends_with(PEM_END).then_some(certificate)
    })
}

/// Returns the certificate of a key, without the line break at its end.
fn find_certificate(certificates: &str, key: KeyFingerprint) -> Result<&str, TrustError> {
    for certificate in sections(certificates) {
        if CertificateFacts::from_pem(certificate)?.key == key {
            return Ok(certificate);
        }
    }
    Err(TrustError::KeyMismatch { key })
}
