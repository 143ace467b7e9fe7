//! Checks the settings of a signer with certificates.

use super::certificate::{CertificateRole, SigningCertificate};
use super::subject::SubjectName;
use crate::error::{SignerError, quoted};
use data_encoding::BASE64;
use portolan_meta::gate::SignerTrust;
use portolan_oci::Digest;
use portolan_pem::PemError;
use serde::{Deserialize, Serialize};

const MAX_CERTIFICATES: usize = 16;
/// Maximum number of subjects, and of profiles.
const MAX_IDENTITIES: usize = 8;
const MAX_STORED_BYTES: usize = 64 << 10;
const MAX_PROFILE_BYTES: usize = 256;

/// Returns only the certificates of a file in PEM or DER, as PEM. Fails if it has a private key.
pub fn certificates_pem(file: &[u8]) -> Result<String, SignerError> {
    if String::from_utf8_lossy(file).contains("PRIVATE KEY") {
        return Err(invalid("the file has a private key; give only certificates"));
    }
    let all = match SigningCertificate::parse(file) {
        Ok(_) => vec![file.to_vec().into()],
        Err(_) => portolan_pem::certificates(file).map_err(|error| match error {
            PemError::NoCertificate => {
                invalid("expected PEM, or one certificate in DER; convert other files with openssl")
            }
            other => invalid(other),
        })?,
    };
    let item = |der: &[u8]| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64.encode(der));
    portolan_pem::normalized(all.iter().map(|der| item(der)).collect::<String>().as_bytes()).map_err(invalid)
}

pub(super) fn parse_all(pem: &str) -> Result<Vec<SigningCertificate>, SignerError> {
    let all = portolan_pem::certificates(pem.as_bytes()).map_err(invalid)?;
    if all.len() > MAX_CERTIFICATES {
        return Err(invalid(format_args!("there are {}, and the limit is {MAX_CERTIFICATES}", all.len())));
    }
    all.iter().map(|der| SigningCertificate::parse(der).map_err(|_| invalid("one of them is damaged"))).collect()
}

fn invalid(reason: impl std::fmt::Display) -> SignerError {
    SignerError::Certificates(quoted(reason))
}

/// The trust stores of a signer in PEM. Its row has them as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrustedCertificates {
    pub certificates: String,
    pub timestamp_ca: Option<String>,
}

impl TrustedCertificates {
    pub fn new(certificates: &str, timestamp_ca: Option<&str>) -> Result<Self, SignerError> {
        let pem = |text: &str| certificates_pem(text.as_bytes()).and_then(|pem| parse_all(&pem).map(|_| pem));
        Ok(Self { certificates: pem(certificates)?, timestamp_ca: timestamp_ca.map(pem).transpose()? })
    }

    pub fn of_row(json: &str) -> Result<Self, SignerError> {
        serde_json::from_str(json).map_err(invalid)
    }

    /// The earliest end of a certificate for signatures.
    #[must_use]
    pub fn end_ms(&self) -> Option<u64> {
        parse_all(&self.certificates).ok()?.iter().map(|one| *one.valid.end()).min()
    }

    /// Returns the trust in some identities below these certificates, with the row to store.
    pub fn trust(&self, subjects: &[String], aws_profiles: &[String]) -> Result<(SignerTrust, String), SignerError> {
        let (all, row) = (parse_all(&self.certificates)?, serde_json::to_string(self).map_err(invalid)?);
        if row.len() > MAX_STORED_BYTES {
            return Err(invalid(format_args!("they have {} bytes, and the limit is {MAX_STORED_BYTES}", row.len())));
        }
        let is_authority = |one: &SigningCertificate| one.role == CertificateRole::Authority;
        let signs_itself = |one: &SigningCertificate| one.is_self_issued && one.role == CertificateRole::SignsCode;
        if let Some(other) = all.iter().find(|one| !is_authority(one) && !signs_itself(one)) {
            let subject = other.subject.to_string();
            return Err(invalid(format_args!(
                "\"{subject:.150}\" is neither a CA nor self-signed for code; give its root"
            )));
        }
        let mistake = match (subjects.len(), aws_profiles.len()) {
            (0, 0) if all.iter().any(is_authority) => Some("a CA may certify anybody; give --subject, or '*' for all"),
            (1.., 1..) => Some("give either subjects or AWS profiles"),
            (_, 1..) if self.timestamp_ca.is_some() => Some("AWS Signer states the time itself; omit --timestamp-ca"),
            (one, other) if one + other > MAX_IDENTITIES => Some("give at most 8 subjects or AWS profiles"),
            _ => None,
        };
        if let Some(mistake) = mistake {
            return Err(SignerError::Identities(mistake));
        }
        let names: Vec<_> = subjects.iter().map(|text| SubjectName::parse(text)).collect::<Result<_, _>>()?;
        let may_match =
            |one: &SigningCertificate| is_authority(one) || names.iter().any(|name| one.subject.includes(name));
        if !names.is_empty() && !all.iter().any(may_match) {
            return Err(SignerError::Identities("no certificate is a CA or has such a subject; omit --subject"));
        }
        if let Some(text) = aws_profiles.iter().find(|text| !is_profile(text)) {
            return Err(SignerError::Profile(quoted(text)));
        }
        let certificates = Digest::sha256_of(row.as_bytes());
        Ok((SignerTrust::X509 { subjects: subjects.to_vec(), aws_profiles: aws_profiles.to_vec(), certificates }, row))
    }
}

fn is_profile(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let is_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    };
    let parts: Vec<&str> = text.split([':', '/']).collect();
    let ["arn", partition, "signer", region, account, "", "signing-profiles", names @ ..] = &parts[..] else {
        return false;
    };
    text.len() <= MAX_PROFILE_BYTES
        && (1..=2).contains(&names.len())
        && names.iter().chain([partition, region, account]).all(is_name)
}
