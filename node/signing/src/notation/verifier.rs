//! Decides whether a signature is that of a signer at some time.

use super::certificate::{CODE_SIGNING, SigningCertificate, ValidPeriod};
use super::signature::{NotationScheme, NotationSignature};
use super::subject::SubjectName;
use super::trust::{TrustedCertificates, parse_all};
use crate::error::{SignatureError, SignerError, quoted};
use portolan_units::time::rfc3339;

pub(crate) struct NotationVerifier {
    trusted: Vec<SigningCertificate>,
    timestamp_roots: Vec<SigningCertificate>,
    subjects: Vec<SubjectName>,
    /// In lower case.
    aws_profiles: Vec<String>,
}

impl NotationVerifier {
    pub(crate) fn new(row: &str, subjects: &[String], aws_profiles: &[String]) -> Result<Self, SignerError> {
        let TrustedCertificates { certificates, timestamp_ca } = TrustedCertificates::of_row(row)?;
        Ok(Self {
            trusted: parse_all(&certificates)?,
            timestamp_roots: timestamp_ca.as_deref().map(parse_all).transpose()?.unwrap_or_default(),
            subjects: subjects.iter().map(|text| SubjectName::parse(text)).collect::<Result<_, _>>()?,
            aws_profiles: aws_profiles.iter().map(|text| text.to_ascii_lowercase()).collect(),
        })
    }

    /// Returns the subject, or the profile of AWS Signer.
    pub(crate) fn verify(&self, signature: &NotationSignature, now_ms: u64) -> Result<String, SignatureError> {
        let periods = signature.certificate.trusted_periods(&signature.issuers, &self.trusted, CODE_SIGNING);
        let periods = periods.map_err(|reason| {
            let mut certified = signature.chain().filter(|one| !one.is_self_issued);
            match certified.find_map(|one| one.unsupported_extension.as_ref()) {
                Some(name) => SignatureError::invalid(format_args!(
                    "the critical extension {name} of a certificate is unsupported"
                )),
                None => SignatureError::Untrusted { subject: quoted(&signature.certificate.subject), reason },
            }
        })?;
        signature.check_chain()?;
        let identity = self.identity(signature)?;
        if let Some(expiry_ms) = signature.expiry_ms.filter(|expiry_ms| *expiry_ms <= now_ms) {
            return Err(SignatureError::invalid(format_args!(
                "the signature expired at {}; sign again",
                rfc3339(expiry_ms)
            )));
        }
        self.check_time(&signature.scheme, &periods, now_ms).map(|()| identity)
    }

    /// The next time at which the verdict may differ.
    pub(crate) fn next_change_ms(&self, signature: &NotationSignature, now_ms: u64) -> Option<u64> {
        let certificates = signature.chain().chain(&self.trusted);
        let limits = certificates.flat_map(|one| [*one.valid.start(), one.valid.end().saturating_add(1)]);
        limits.chain(signature.expiry_ms).filter(|at_ms| *at_ms > now_ms).min()
    }

    fn identity(&self, signature: &NotationSignature) -> Result<String, SignatureError> {
        let subject = &signature.certificate.subject;
        // A CA may check only one of two values, so Notation compares no such subject.
        if let Some(kind) = subject.repeated_attribute()
            && !self.subjects.is_empty()
            && !self.subjects.contains(&SubjectName::default())
        {
            return Err(SignatureError::invalid(format_args!(
                "the subject of the certificate has more than one {kind}"
            )));
        }
        let (identity, is_trusted) = match (&signature.scheme, self.aws_profiles.is_empty()) {
            // Only a signer without a CA has no subjects.
            (NotationScheme::X509(_), true) => (
                quoted(subject),
                self.subjects.is_empty() || self.subjects.iter().any(|wanted| subject.includes(wanted)),
            ),
            (NotationScheme::Aws { profile, .. }, false) => {
                let version = profile.to_ascii_lowercase();
                let names = [version.as_str(), version.rsplit_once('/').unwrap_or_default().0];
                (quoted(profile), self.aws_profiles.iter().any(|wanted| names.contains(&wanted.as_str())))
            }
            (_, true) => {
                return Err(SignatureError::invalid("a signature of AWS Signer needs a signer with --aws-profile"));
            }
            (_, false) => return Err(SignatureError::invalid("this signer accepts only signatures of AWS Signer")),
        };
        if is_trusted { Ok(identity) } else { Err(SignatureError::OtherIdentity(identity)) }
    }

    fn check_time(&self, scheme: &NotationScheme, periods: &[ValidPeriod], now_ms: u64) -> Result<(), SignatureError> {
        let is_valid = |at_ms: u64| periods.iter().any(|period| period.contains(&at_ms));
        let advice = "sign again, with --timestamp-url";
        let reason = match scheme {
            NotationScheme::Aws { at_ms, .. } if is_valid(*at_ms) => return Ok(()),
            NotationScheme::Aws { at_ms, .. } => format!("the signature is from {}", rfc3339(*at_ms)),
            NotationScheme::X509(_) if is_valid(now_ms) => return Ok(()),
            NotationScheme::X509(_) if now_ms < *periods[0].start() => {
                "that is still to come; wait, or check the clocks".to_owned()
            }
            NotationScheme::X509(Err(lack)) => format!("{lack}; {advice}"),
            NotationScheme::X509(Ok(time)) if !time.is_below(&self.timestamp_roots) => {
                "the authority of its timestamp is not trusted; give its root in --timestamp-ca".to_owned()
            }
            NotationScheme::X509(Ok(time)) if is_valid(time.at_ms) => return Ok(()),
            NotationScheme::X509(Ok(time)) => format!("its timestamp is from {}; {advice}", rfc3339(time.at_ms)),
        };
        let [from, until] = [*periods[0].start(), *periods[0].end()].map(rfc3339);
        Err(SignatureError::invalid(format_args!("the certificates are valid from {from} to {until}, and {reason}")))
    }
}
