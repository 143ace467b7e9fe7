//! Contents and renewal of the certificates of nodes.

use crate::certified_node::{CertifiedNode, SCHEME};
use crate::error::TrustError;
use crate::fingerprint::KeyFingerprint;
use crate::host::{PEER_NAME, is_host};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose};
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Name;

/// Days for which the certificate of a node is valid.
pub const NODE_CERTIFICATE_DAYS: u32 = 90;

/// Common name in the certificate of a node whose key no authority has certified yet.
pub(crate) const UNCERTIFIED_NODE: &str = "Portolan node without a certificate";

/// A certificate is valid this long before it was signed, because clocks differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);
/// The last second that X.509 can express: the end of the year 9999.
const LAST_SECOND: Duration = Duration::from_secs(253_402_300_799);

/// Key, name and validity of a certificate. They prove nothing until its signature is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFacts {
    /// Fingerprint of the certified key.
    pub key: KeyFingerprint,
    /// The named node. `None` for a certificate that an operator made.
    pub node: Option<CertifiedNode>,
    /// Host names and IP addresses at which the key may serve.
    pub hosts: Vec<String>,
    /// The first second of the validity.
    pub not_before: SystemTime,
    /// The last second of the validity.
    pub not_after: SystemTime,
}

impl CertificateFacts {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// The bytes are no certificate, or the certificate names a node in an unknown form, or several nodes.
    pub fn read(der: &[u8]) -> Result<Self, TrustError> {
        let certificate = parse(der)?;
        let extension = certificate.subject_alternative_name().map_err(|_| TrustError::Certificate)?;
        let names = extension.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
        let mut uris = names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri).filter(|uri| uri.starts_with(SCHEME)),
            _ => None,
        });
        let node: Option<CertifiedNode> = uris.next().map(str::parse).transpose()?;
        if uris.next().is_some() {
            return Err(TrustError::SeveralNodes);
        }
        let validity = certificate.validity();
        Ok(Self {
            key: KeyFingerprint::of(certificate.public_key().raw),
            node,
            hosts: names.iter().filter_map(host).collect(),
            not_before: system_time(validity.not_before.timestamp()),
            not_after: system_time(validity.not_after.timestamp()),
        })
    }

    /// Reads the first certificate of a PEM text. In a chain, this is the certificate of the node.
    ///
    /// # Errors
    /// The text has no certificate, or [`Self::read`] fails.
    pub fn from_pem(chain: &str) -> Result<Self, TrustError> {
        Self::read(&portolan_pem::certificates(chain.as_bytes()).map_err(TrustError::Pem)?[0])
    }
}

/// Returns the fingerprints of the keys in a PEM text with certificates, in their order. The first one in the chain of
/// a node belongs to the node, the second one to its CA. Omits certificates that cannot be read.
#[must_use]
pub fn certified_keys(pem: &[u8]) -> Vec<KeyFingerprint> {
    let certificates = portolan_pem::certificates(pem).into_iter().flatten();
    certificates.filter_map(|der| Some(KeyFingerprint::of(parse(&der).ok()?.public_key().raw))).collect()
}

/// Whether this is the certificate that a node signs itself until an authority certifies its key.
#[must_use]
pub fn is_uncertified(der: &[u8]) -> bool {
    let is_own = |name: &X509Name<'_>| {
        name.iter_common_name().any(|name| name.as_str().is_ok_and(|name| name == UNCERTIFIED_NODE))
    };
    parse(der).is_ok_and(|certificate| is_own(certificate.subject()) && is_own(certificate.issuer()))
}

/// Whether the first certificate of a PEM text may sign others.
pub(crate) fn is_authority(pem: &str) -> Result<bool, TrustError> {
    let der = portolan_pem::certificates(pem.as_bytes()).map_err(TrustError::Pem)?.swap_remove(0);
    Ok(parse(&der)?.is_ca())
}

/// Returns when to renew a certificate: after 50 % of its lifetime for a spread of 0, after 80 % for a spread of 1.
/// With a random spread, nodes that joined together do not renew together.
#[must_use]
pub fn renewal_time(facts: &CertificateFacts, spread: f64) -> SystemTime {
    let spread = if spread.is_nan() { 0.0 } else { spread.clamp(0.0, 1.0) };
    let lifetime = facts.not_after.duration_since(facts.not_before).unwrap_or_default();
    facts.not_before + lifetime.mul_f64(0.5 + 0.3 * spread)
}

/// Parameters of a certificate with which a node can act as client and as server.
pub(crate) fn node_params(common_name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(vec![PEER_NAME.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Parameters of a certificate with which a node serves clients at these hosts.
pub(crate) fn server_params(hosts: &[String]) -> Result<CertificateParams, TrustError> {
    if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
        return Err(TrustError::Host(host.clone()));
    }
    if hosts.is_empty() {
        return Err(TrustError::NoHost);
    }
    let mut params = CertificateParams::new(hosts.to_vec()).map_err(TrustError::Sign)?;
    params.distinguished_name.push(DnType::CommonName, "Portolan registry");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}

/// Makes a certificate valid for some days from `now` on.
pub(crate) fn set_validity(params: &mut CertificateParams, now: SystemTime, days: u32) {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let date = |since_epoch: Duration| rcgen::date_time_ymd(1970, 1, 1) + since_epoch.min(LAST_SECOND);
    params.not_before = date(now.saturating_sub(CLOCK_TOLERANCE));
    params.not_after = date(now.saturating_add(Duration::from_secs(u64::from(days) * 86_400)));
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(octets) => {
            let address = match <[u8; 4]>::try_from(*octets) {
                Ok(octets) => IpAddr::from(octets),
                Err(_) => IpAddr::from(<[u8; 16]>::try_from(*octets).ok()?),
            };
            Some(address.to_string())
        }
        _ => None,
    }
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, TrustError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(TrustError::Certificate),
    }
}

pub(crate) fn system_time(seconds: i64) -> SystemTime {
    let distance = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::{
        CertificateFacts, Duration, KeyFingerprint, SystemTime, UNIX_EPOCH, node_params, renewal_time, set_validity,
    };
    use crate::error::TrustError;
    use crate::key::generate_key_pair;
    use rcgen::{PublicKeyData, SanType};

    fn read(uris: &[&str], now: SystemTime) -> Result<CertificateFacts, TrustError> {
        let key = generate_key_pair().unwrap();
        let mut params = node_params("test").unwrap();
        params.subject_alt_names.extend(uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())));
        set_validity(&mut params, now, 1);
        let certificate = params.self_signed(&key).unwrap();
        let facts = CertificateFacts::read(certificate.der())?;
        assert_eq!(facts.key, KeyFingerprint::of(&key.subject_public_key_info()));
        Ok(facts)
    }

    #[test]
    fn a_certificate_names_at_most_one_node() {
        let node = |uris: &[&str]| read(uris, UNIX_EPOCH).map(|facts| facts.node.map(|node| node.to_string()));
        let uri = "portolan://c/node/7";
        assert_eq!(node(&[]).unwrap(), None);
        assert_eq!(node(&["spiffe://c/node/7"]).unwrap(), None);
        assert_eq!(node(&["spiffe://c/node/7", uri]).unwrap().as_deref(), Some(uri));
        assert!(matches!(node(&["portolan://c/pod/7"]), Err(TrustError::NodeUri(_))));
        assert!(matches!(node(&[uri, "portolan://c/node/8"]), Err(TrustError::SeveralNodes)));
    }

    #[test]
    fn the_validity_is_read_as_it_was_set() {
        let day = Duration::from_secs(86_400);
        let hour = Duration::from_secs(3_600);
        let now = UNIX_EPOCH + day * 20_000 + Duration::from_millis(1_500);
        let facts = read(&[], now).unwrap();
        assert_eq!(facts.not_before, UNIX_EPOCH + day * 20_000 - hour + Duration::from_secs(1));
        assert_eq!(facts.not_after, UNIX_EPOCH + day * 20_001 + Duration::from_secs(1));
        // The clock of a machine without a battery, and one that is wrong by millennia.
        assert_eq!(read(&[], UNIX_EPOCH).unwrap().not_before, UNIX_EPOCH);
        assert_eq!(read(&[], UNIX_EPOCH + day * 4_000_000).unwrap().not_after, UNIX_EPOCH + super::LAST_SECOND);
    }

    #[test]
    fn bytes_that_are_no_certificate_are_refused() {
        let key = generate_key_pair().unwrap();
        let der = node_params("test").unwrap().self_signed(&key).unwrap().der().to_vec();
        let longer = [&der[..], &[0]].concat();
        for bytes in [&der[..0], &der[1..], &der[..der.len() - 1], &longer[..]] {
            assert!(matches!(CertificateFacts::read(bytes), Err(TrustError::Certificate)));
        }
        for text in ["", "-----BEGIN CERTIFICATE-----\nAA", &key.serialize_pem()] {
            assert!(matches!(CertificateFacts::from_pem(text), Err(TrustError::Pem(_))), "{text}");
        }
    }

    #[test]
    fn a_certificate_is_renewed_between_half_and_four_fifths_of_its_lifetime() {
        let day = Duration::from_secs(86_400);
        let facts = CertificateFacts { not_after: UNIX_EPOCH + day * 100, ..read(&[], UNIX_EPOCH).unwrap() };
        let cases = [(0.0, 50), (0.5, 65), (1.0, 80), (-1.0, 50), (7.0, 80), (f64::NAN, 50)];
        for (spread, days) in cases {
            let found = renewal_time(&facts, spread).duration_since(UNIX_EPOCH).unwrap();
            assert!(found.abs_diff(day * days) < Duration::from_secs(1), "{spread}: {found:?}");
        }
    }
}
