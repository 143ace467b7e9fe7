//! Makes sure that the certificates of an operator's CA can be verified.

use super::{Authority, PEM_BEGIN, PEM_END};
use crate::certificate::{node_params, parse};
use crate::error::TrustError;
use data_encoding::BASE64;
use der::asn1::BitStringRef;
use der::{Any, Decode, Encode};
use rcgen::{KeyPair, PublicKeyData, SigningKey};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::time::{SystemTime, UNIX_EPOCH};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

/// Position of the issuer among the signed fields of a certificate (RFC 5280, section 4.1).
const ISSUER_FIELD: usize = 3;

impl Authority {
    /// Issues a certificate for a node, and verifies it as the other nodes would.
    ///
    /// # Errors
    /// They would refuse it, for example because of name constraints.
    pub fn check_issuance(&self, now: SystemTime) -> Result<(), TrustError> {
        let key = KeyPair::generate().map_err(TrustError::Generate)?;
        let params = node_params("Portolan node").map_err(TrustError::Sign)?;
        let issued = first_certificate(&self.sign(params, &key.subject_public_key_info(), now)?)?;

        verify(&issued, &first_certificate(&self.certificate)?, now).map_err(|error| match error {
            webpki::Error::NameConstraintViolation => TrustError::NameConstraints,
            other => TrustError::Unverifiable { reason: other.to_string() },
        })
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

fn verify(issued: &CertificateDer<'_>, authority: &CertificateDer<'_>, now: SystemTime) -> Result<(), webpki::Error> {
    let trusted = [anchor_from_trusted_cert(authority)?];
    let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());

    let issued = EndEntityCert::try_from(issued)?;
    issued.verify_for_usage(ALL_VERIFICATION_ALGS, &trusted, &[], now, KeyUsage::server_auth(), None, None).map(drop)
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
    use super::{Authority, SystemTime, TrustError, first_certificate, parse};
    use crate::PEER_NAME;
    use rcgen::{BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, KeyPair, NameConstraints};

    fn authority(change: impl FnOnce(&mut CertificateParams)) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);

        let key = KeyPair::generate().unwrap();
        Authority::of_operator(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
    }

    #[test]
    fn the_name_of_a_ca_may_repeat_an_attribute() {
        let authority = authority(|params| {
            params.distinguished_name.push(DnType::OrganizationalUnitName, "IT");
            // The same type, under an identifier that rcgen does not merge with the first one.
            params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 11]), "Platform");
        });
        authority.check_issuance(SystemTime::now()).unwrap();

        let successor = first_certificate(authority.successor("c", SystemTime::now()).unwrap().chain()).unwrap();
        let issuer = parse(&successor).unwrap().issuer().to_string();
        assert!(issuer.ends_with("OU=IT, OU=Platform"), "{issuer}");
    }

    #[test]
    fn name_constraints_must_permit_the_name_of_the_nodes() {
        let check = |name: &str| {
            let permitted_subtrees = vec![GeneralSubtree::DnsName(name.to_owned())];
            let constraints = NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() };
            authority(|params| params.name_constraints = Some(constraints)).check_issuance(SystemTime::now())
        };

        check(PEER_NAME).unwrap();
        assert!(matches!(check("example.com"), Err(TrustError::NameConstraints)));
    }
}
