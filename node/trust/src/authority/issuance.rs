//! Makes sure that the certificates of an operator's CA can be verified.

use super::{Authority, PEM_BEGIN, PEM_END};
use crate::certificate::{node_params, parse};
use crate::error::TrustError;
use crate::key::generate_key_pair;
use data_encoding::BASE64;
use der::asn1::BitStringRef;
use der::{Any, Decode, Encode};
use rcgen::{PublicKeyData, SigningKey};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::time::{SystemTime, UNIX_EPOCH};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

/// Position of the issuer among the signed fields of a certificate (RFC 5280, section 4.1).
const ISSUER_FIELD: usize = 3;

impl Authority {
    /// Issues trial certificates, and verifies them as nodes and clients would. `hosts` are the names and addresses at
    /// which a node serves clients with a certificate of this authority.
    ///
    /// # Errors
    /// Those of [`Self::check_validity`]; nodes or clients would refuse a certificate for another reason.
    pub fn check_issuance(&self, hosts: &[String], now: SystemTime) -> Result<(), TrustError> {
        self.check_validity(now)?;

        let key = generate_key_pair()?.subject_public_key_info();
        let params = node_params("Portolan node").map_err(TrustError::Sign)?;
        let issued = first_certificate(&self.sign(params, &key, now)?)?;
        verify(&issued, &[], &first_certificate(&self.certificate)?, now).map_err(|error| match error {
            webpki::Error::NameConstraintViolation => TrustError::NameConstraints,
            other => TrustError::Unverifiable { reason: other.to_string() },
        })?;

        let mut excluded = Vec::new();
        for host in hosts {
            if self.excludes_host(host, &key, now)? {
                excluded.push(host.clone());
            }
        }
        if excluded.is_empty() { Ok(()) } else { Err(TrustError::ExcludedHosts(excluded)) }
    }

    /// Nodes trust this authority directly, but clients also obey the name constraints of each CA above it. Other
    /// errors do not count, because clients know more algorithms than webpki.
    fn excludes_host(&self, host: &str, key: &[u8], now: SystemTime) -> Result<bool, TrustError> {
        let issued = first_certificate(&self.certify_server(key, &[host.to_owned()], now)?)?;
        let chain = portolan_pem::certificates(self.chain.as_bytes()).map_err(TrustError::Pem)?;

        let mut results = chain.iter().map(|trusted| verify(&issued, &chain, trusted, now));
        Ok(results.any(|result| result == Err(webpki::Error::NameConstraintViolation)))
    }

    /// Makes the issuer of a certificate from this authority equal to its subject, byte for byte. rcgen keeps only one
    /// attribute of each type, but the CAs of Active Directory have names such as `DC=com, DC=example, CN=Issuing CA`.
    pub(super) fn with_exact_issuer(&self, pem: String) -> Result<String, TrustError> {
        let own = first_certificate(&self.certificate)?;
        let own = parse(&own)?;
        let issued = first_certificate(&pem)?;
        let parsed = parse(&issued)?;
        if parsed.issuer().as_raw() == own.subject().as_raw() {
            return Ok(pem);
        }

        let malformed = |_: der::Error| TrustError::Certificate;
        let fields =
            replace_field(parsed.tbs_certificate.as_ref(), ISSUER_FIELD, own.subject().as_raw()).map_err(malformed)?;
        let signature = self.issuer.key().sign(&fields).map_err(TrustError::Sign)?;
        let corrected = reassemble(&issued, &fields, &signature).map_err(malformed)?;

        let pem = format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", BASE64.encode(&corrected));
        portolan_pem::normalized(pem.as_bytes()).map_err(TrustError::Pem)
    }
}

fn first_certificate(pem: &str) -> Result<CertificateDer<'static>, TrustError> {
    let certificates = portolan_pem::certificates(pem.as_bytes()).map_err(TrustError::Pem)?;
    certificates.into_iter().next().ok_or(TrustError::Certificate)
}

fn verify(
    issued: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
    authority: &CertificateDer<'_>,
    now: SystemTime,
) -> Result<(), webpki::Error> {
    let trusted = [anchor_from_trusted_cert(authority)?];
    let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());

    let issued = EndEntityCert::try_from(issued)?;
    issued.verify_for_usage(ALL_VERIFICATION_ALGS, &trusted, chain, now, KeyUsage::server_auth(), None, None).map(drop)
}

/// A certificate is a sequence of the signed fields, the algorithm and the signature. The algorithm stays.
fn reassemble(certificate: &[u8], fields: &[u8], signature: &[u8]) -> der::Result<Vec<u8>> {
    let unsigned = replace_field(certificate, 0, fields)?;
    replace_field(&unsigned, 2, &BitStringRef::from_bytes(signature)?.to_der()?)
}

/// Replaces one element of a sequence. Both are DER.
fn replace_field(sequence: &[u8], position: usize, value: &[u8]) -> der::Result<Vec<u8>> {
    let mut fields = Vec::<Any>::from_der(sequence)?;
    *fields.get_mut(position).ok_or(der::ErrorKind::Failed)? = Any::from_der(value)?;
    fields.to_der()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Authority, SystemTime, TrustError, first_certificate, generate_key_pair, parse};
    use crate::PEER_NAME;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, NameConstraints};

    fn authority(change: impl FnOnce(&mut CertificateParams)) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);

        let key = generate_key_pair().unwrap();
        Authority::of_operator(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
    }

    #[test]
    fn the_name_of_a_ca_may_repeat_an_attribute() {
        let authority = authority(|params| {
            params.distinguished_name.push(DnType::OrganizationalUnitName, "IT");
            // The same type, under an identifier that rcgen does not merge with the first one.
            params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 11]), "Platform");
        });
        authority.check_issuance(&[], SystemTime::now()).unwrap();

        let successor = first_certificate(authority.successor("c", SystemTime::now()).unwrap().chain()).unwrap();
        let issuer = parse(&successor).unwrap().issuer().to_string();
        assert!(issuer.ends_with("OU=IT, OU=Platform"), "{issuer}");
    }

    #[test]
    fn name_constraints_must_permit_the_name_of_the_nodes() {
        let check = |name: &str| {
            let permitted_subtrees = vec![GeneralSubtree::DnsName(name.to_owned())];
            let constraints = NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() };
            authority(|params| params.name_constraints = Some(constraints)).check_issuance(&[], SystemTime::now())
        };

        check(PEER_NAME).unwrap();
        assert!(matches!(check("example.com"), Err(TrustError::NameConstraints)));
    }

    #[test]
    fn the_name_constraints_of_the_root_apply_to_the_names_for_clients() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let mut of_root = params.clone();
        of_root.distinguished_name.push(DnType::CommonName, "root");
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".to_owned())];
        of_root.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });

        let root = CertifiedIssuer::self_signed(of_root, generate_key_pair().unwrap()).unwrap();
        let issuing = CertifiedIssuer::signed_by(params, generate_key_pair().unwrap(), &root).unwrap();
        let authority = Authority::of_operator(&(issuing.pem() + &root.pem()), &issuing.key().serialize_pem()).unwrap();

        let hosts = ["registry.example.com", "registry.example.org"].map(str::to_owned);
        authority.check_issuance(&hosts[..1], SystemTime::now()).unwrap();
        let error = authority.check_issuance(&hosts, SystemTime::now()).unwrap_err();
        assert!(matches!(&error, TrustError::ExcludedHosts(excluded) if *excluded == hosts[1..]), "{error}");
    }
}
