//! The tokens of RFC 3161.
//!
//! `sigstore-tsa` verifies no RSA authority, and most public ones use RSA. `cms` sorts each set that it reads, in
//! quadratic time. So this walks the few fields that count.

use super::certificate::{CertificateRole, SigningCertificate, TIME_STAMPING};
use super::envelope::MAX_CHAIN;
use chrono::NaiveDateTime;
use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Encode, Reader, SliceReader, Tag, Tagged};
use ring::digest::{self, Algorithm};
use ring::signature::{self, VerificationAlgorithm};

const SIGNED_DATA: &str = "1.2.840.113549.1.7.2";
const TST_INFO: &str = "1.2.840.113549.1.9.16.1.4";
const CONTENT_TYPE: &str = "1.2.840.113549.1.9.3";
const MESSAGE_DIGEST: &str = "1.2.840.113549.1.9.4";
const MAX_FIELDS: usize = 32;

/// A hash, and the signatures that use it.
struct TokenHash {
    id: &'static str,
    hash: &'static Algorithm,
    signatures: &'static [&'static dyn VerificationAlgorithm],
}

static HASHES: [TokenHash; 3] = [
    TokenHash {
        id: "2.16.840.1.101.3.4.2.1",
        hash: &digest::SHA256,
        signatures: &[
            &signature::RSA_PKCS1_2048_8192_SHA256,
            &signature::RSA_PSS_2048_8192_SHA256,
            &signature::ECDSA_P256_SHA256_ASN1,
            &signature::ECDSA_P384_SHA256_ASN1,
        ],
    },
    TokenHash {
        id: "2.16.840.1.101.3.4.2.2",
        hash: &digest::SHA384,
        signatures: &[
            &signature::RSA_PKCS1_2048_8192_SHA384,
            &signature::RSA_PSS_2048_8192_SHA384,
            &signature::ECDSA_P256_SHA384_ASN1,
            &signature::ECDSA_P384_SHA384_ASN1,
        ],
    },
    TokenHash {
        id: "2.16.840.1.101.3.4.2.3",
        hash: &digest::SHA512,
        signatures: &[&signature::RSA_PKCS1_2048_8192_SHA512, &signature::RSA_PSS_2048_8192_SHA512],
    },
];

impl TokenHash {
    fn of(identifier: AnyRef<'_>) -> Option<&'static Self> {
        let id = *fields(identifier)?.first()?;
        HASHES.iter().find(|known| has_id(id, known.id))
    }

    fn gives(&self, bytes: &[u8], expected: AnyRef<'_>) -> bool {
        digest::digest(self.hash, bytes).as_ref() == expected.value()
    }
}

/// A time that some authority has signed. It is not known yet whether that is trusted.
pub(super) struct SignedTime {
    pub(super) at_ms: u64,
    authority: SigningCertificate,
    others: Vec<SigningCertificate>,
}

impl SignedTime {
    /// Returns `None` unless the token is about `stamped`, and a certificate in it has signed it.
    pub(super) fn read(token: &[u8], stamped: &[u8]) -> Option<Self> {
        let signed_data = content_of(AnyRef::from_der(token).ok()?, SIGNED_DATA)?;
        let [_version, _hashes, content, certificates, .., signers] = fields(signed_data)?[..] else { return None };
        let info = content_of(content, TST_INFO)?.value();
        let at_ms = time_of(info, stamped)?;

        let [signer] = fields(signers)?[..] else { return None };
        let [_version, _id, hash, attributes, _algorithm, signed, ..] = fields(signer)?[..] else { return None };
        let (hash, listed) = (TokenHash::of(hash)?, fields(attributes)?);
        let attribute = |id| listed.iter().find_map(|attribute| content_of(*attribute, id));
        if !has_id(attribute(CONTENT_TYPE)?, TST_INFO) || !hash.gives(info, attribute(MESSAGE_DIGEST)?) {
            return None;
        }

        // The attributes are signed as a set, and stored with another tag.
        let message = AnyRef::new(Tag::Set, attributes.value()).and_then(|set| set.to_der()).ok()?;
        let certificates = fields(certificates)?.into_iter().filter(|one| one.tag() == Tag::Sequence).take(MAX_CHAIN);
        let mut others: Vec<SigningCertificate> =
            certificates.map(|one| SigningCertificate::parse(&one.to_der().ok()?).ok()).collect::<Option<_>>()?;
        let position = others.iter().position(|one| {
            one.role == CertificateRole::SignsTime
                && hash.signatures.iter().any(|algorithm| one.has_signed(*algorithm, &message, signed.value()))
        })?;
        Some(Self { at_ms, authority: others.remove(position), others })
    }

    pub(super) fn is_below(&self, roots: &[SigningCertificate]) -> bool {
        let periods = self.authority.trusted_periods(&self.others, roots, TIME_STAMPING);
        periods.iter().flatten().any(|period| period.contains(&self.at_ms))
    }
}

fn time_of(info: &[u8], stamped: &[u8]) -> Option<u64> {
    let [_version, _policy, imprint, _serial, time, ..] = fields(AnyRef::from_der(info).ok()?)?[..] else {
        return None;
    };
    let [hash, hashed] = fields(imprint)?[..] else { return None };
    let time = NaiveDateTime::parse_from_str(std::str::from_utf8(time.value()).ok()?, "%Y%m%d%H%M%S%.fZ").ok()?;
    TokenHash::of(hash)?.gives(stamped, hashed).then_some(time.and_utc().timestamp_millis().try_into().ok()?)
}

/// The members of a sequence or a set.
fn fields(value: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let (mut reader, mut fields) = (SliceReader::new(value.value()).ok()?, Vec::new());
    while !reader.is_finished() && fields.len() < MAX_FIELDS {
        fields.push(reader.decode().ok()?);
    }
    reader.is_finished().then_some(fields)
}

/// The value in a pair of this id and one wrapped value.
fn content_of<'a>(pair: AnyRef<'a>, id: &str) -> Option<AnyRef<'a>> {
    let [own, wrapped] = fields(pair)?[..] else { return None };
    AnyRef::from_der(wrapped.value()).ok().filter(|_| has_id(own, id))
}

fn has_id(value: AnyRef<'_>, id: &str) -> bool {
    value.tag() == Tag::ObjectIdentifier && ObjectIdentifier::new(id).is_ok_and(|id| id.as_bytes() == value.value())
}
