//! The "Certificate Requirements" of the Notary Project for a single certificate.
//!
//! The CA of a company also certifies servers, with the same organization in their subjects. Only the forbidden usages
//! keep their keys from signing releases.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, KeyUsage};

/// With RSA and with ECDSA.
const SHA_1: [&str; 2] = ["1.2.840.113549.1.1.5", "1.2.840.10045.4.1"];
/// The extensions that the library for chains understands. It refuses any other one that is critical.
const UNDERSTOOD: [&str; 6] = ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30", "2.5.29.31", "2.5.29.37"];
const CERTIFICATE_POLICIES: &str = "2.5.29.32";

/// Why a certificate must not be in the chain of a signature, as the end of a sentence about it.
pub(super) fn violation(certificate: &X509Certificate<'_>) -> Option<String> {
    let Some(usage) = certificate.key_usage().ok().flatten().filter(|usage| usage.critical) else {
        return Some("needs a critical extension keyUsage".to_owned());
    };
    if SHA_1.contains(&certificate.signature_algorithm.algorithm.to_id_string().as_str()) {
        return Some("is signed with SHA-1".to_owned());
    }

    if !certificate.is_ca() {
        let extended = certificate.extended_key_usage().ok().flatten();
        let forbidden = forbidden_usage(*usage.value).or_else(|| forbidden_purpose(extended?.value))?;
        return Some(format!("must not have the usage {forbidden}; sign with a certificate that is only for code"));
    }
    if !usage.value.key_cert_sign() {
        return Some("needs the usage keyCertSign".to_owned());
    }
    let is_critical = certificate.basic_constraints().ok().flatten().is_some_and(|constraints| constraints.critical);
    (!is_critical).then(|| "needs a critical extension basicConstraints".to_owned())
}

/// Names a critical extension that Notation would ignore, and that this verifier cannot.
pub(super) fn unsupported_extension(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut critical = certificate.extensions().iter().filter(|one| one.critical).map(|one| one.oid.to_id_string());
    let id = critical.find(|id| !UNDERSTOOD.contains(&id.as_str()))?;
    Some(if id == CERTIFICATE_POLICIES { "certificatePolicies".to_owned() } else { id })
}

fn forbidden_usage(usage: KeyUsage) -> Option<&'static str> {
    first_present([
        (usage.key_encipherment(), "keyEncipherment"),
        (usage.data_encipherment(), "dataEncipherment"),
        (usage.key_agreement(), "keyAgreement"),
        (usage.key_cert_sign(), "keyCertSign"),
        (usage.crl_sign(), "cRLSign"),
        (usage.encipher_only(), "encipherOnly"),
        (usage.decipher_only(), "decipherOnly"),
    ])
}

/// An extended usage that neither the signers of code nor those of timestamps may have.
pub(super) fn forbidden_purpose(usage: &ExtendedKeyUsage<'_>) -> Option<&'static str> {
    first_present([
        (usage.any, "anyExtendedKeyUsage"),
        (usage.server_auth, "serverAuth"),
        (usage.client_auth, "clientAuth"),
        (usage.email_protection, "emailProtection"),
        (usage.ocsp_signing, "OCSPSigning"),
        (usage.code_signing && usage.time_stamping, "timeStamping"),
    ])
}

fn first_present<const N: usize>(usages: [(bool, &'static str); N]) -> Option<&'static str> {
    usages.into_iter().find_map(|(is_present, name)| is_present.then_some(name))
}
