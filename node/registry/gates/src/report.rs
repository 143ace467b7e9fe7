//! Requests and reports about signatures, signers, gates, promotions and quarantines.

mod withheld;

pub use withheld::{OverrideReport, OverrideRequest, WithheldImage, WithheldReport};

use portolan_meta::cache_gate::CacheMode;
use portolan_meta::gate::{QuarantineRow, SignerTrust};
use portolan_meta::policy::RepoPrefix;
use portolan_oci::Digest;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_registry_base::remaining::RemainingCopies;
use portolan_registry_scanning::report::SeveritySettings;
use portolan_signing::{SignerError, key_trust, keyless_trust};
use portolan_units::exact;
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The signatures and attestations of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Signatures")]
pub struct SignaturesReport {
    /// Digest of the image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// `verified`: a signer verifies a signature. `unverified`: no signer verifies any of the signatures. `unknown`: a
    /// signature was not read in time. `unsigned`: there is none. Attestations do not count.
    pub state: OpenEnum<SignatureState>,
    /// The newest 64 signatures and attestations, and the oldest 64. One entry with an error stands for all others.
    pub signatures: Vec<SignatureReport>,
}

impl SignaturesReport {
    /// The signer of the newest verified signature.
    #[must_use]
    pub fn signer(&self) -> Option<&str> {
        self.signatures.iter().filter(|one| one.predicate_type.is_none()).find_map(|one| one.signer.as_deref())
    }
}

/// See [`SignaturesReport::state`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignatureState {
    Verified,
    Unverified,
    Unknown,
    Unsigned,
}

/// A signature or an attestation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Signature")]
pub struct SignatureReport {
    /// Digest of the manifest that contains it.
    #[schemars(with = "String")]
    pub manifest: Digest,
    /// Such as `bundle`, `legacy` or `notation`.
    pub format: String,
    /// The predicate type of an attestation; `null` for a signature.
    pub predicate_type: Option<String>,
    /// The signer that verifies it, of several the one with the shortest prefix; `null` if there is none.
    pub signer: Option<String>,
    /// The prefix of that signer.
    pub signer_prefix: Option<String>,
    /// The name in the certificate of a verified signature, or its profile of AWS Signer.
    pub identity: Option<String>,
    /// Why no signer verifies it.
    pub error: Option<String>,
}

/// A signer: a key, an issuer with an identity, or certificates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SignerSettings {
    /// A public key in PEM: ECDSA P-256, ECDSA P-384 or RSA.
    pub key: Option<String>,
    /// The OpenID Connect issuer in the certificates of keyless signatures.
    pub issuer: Option<String>,
    /// The whole name in these certificates, in which `*` stands for any text.
    pub identity: Option<String>,
    /// The text of a Sigstore `trusted_root.json`, at most 64 KiB. The default is that of the public instance.
    pub trusted_root: Option<String>,
    /// For Notation: up to 16 CA certificates or self-signed signing certificates, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<String>,
    /// Up to 8 names such as `C=DE, ST=Berlin, O=Example`, of which one must match, or `*`. A CA needs these or profiles.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
    /// The roots of timestamp authorities in PEM, with which signatures outlive their certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp_ca: Option<String>,
    /// Up to 8 ARNs of signing profiles of AWS Signer, or of their versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aws_profiles: Vec<String>,
}

impl SignerSettings {
    /// A trusted root as a signer would store it; `None` stands for the default.
    pub fn stored_root(root: Option<&str>) -> Result<String, SignerError> {
        keyless_trust("https://any", "any", root).map(|(_, stored)| stored)
    }

    /// Reduces the key to its public PEM, and fails for a private one. A client calls it before it sends anything.
    pub fn keep_public(&mut self) -> Result<(), SignerError> {
        if self.trusted_root.as_ref().is_some_and(|root| root.contains("PRIVATE KEY")) {
            return Err(SignerError::PrivateKey);
        }
        if let Some(SignerTrust::Key(pem)) = self.key.as_ref().map(|text| key_trust(text.as_bytes())).transpose()? {
            self.key = Some(pem);
        }
        Ok(())
    }
}

/// Signers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Signers")]
pub struct SignersReport {
    /// Ordered by prefix and name.
    pub signers: Vec<SignerReport>,
}

/// A signer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Signer")]
pub struct SignerReport {
    /// The prefix that it covers.
    pub prefix: String,
    /// Its name.
    pub name: String,
    /// Its public key in PEM; `null` if it has none.
    pub key: Option<String>,
    /// The digest of that key in DER.
    #[schemars(with = "Option<String>")]
    pub fingerprint: Option<Digest>,
    /// The issuer of a keyless signer.
    pub issuer: Option<String>,
    /// The identity of a keyless signer.
    pub identity: Option<String>,
    /// The digest of the trusted root of a keyless signer.
    #[schemars(with = "Option<String>")]
    pub trusted_root: Option<Digest>,
    /// The text of that root.
    pub trusted_root_json: Option<String>,
    /// The trusted certificates of a signer for Notation, in PEM.
    pub certificates: Option<String>,
    /// The earliest end of one of them (RFC 3339).
    pub certificates_end: Option<String>,
    /// Its trusted subjects.
    #[serde(default)]
    pub subjects: Vec<String>,
    /// The roots of its timestamp authorities, in PEM.
    pub timestamp_ca: Option<String>,
    /// Its profiles of AWS Signer.
    #[serde(default)]
    pub aws_profiles: Vec<String>,
    /// The prefixes of the gates that use it.
    pub gates: Vec<String>,
    /// Changes with the signer. In quotes, it is the value for `If-Match`.
    pub revision: u64,
    /// The author of the last change.
    pub changed_by: String,
    /// The time of the last change (RFC 3339).
    pub changed_at: String,
}

impl SignerReport {
    /// The key or the identity, for people.
    #[must_use]
    pub fn trust(&self) -> String {
        match (&self.fingerprint, self.identity.as_ref().zip(self.issuer.as_ref())) {
            (Some(fingerprint), _) => format!("key {:.19}", fingerprint.to_string()),
            (None, Some((identity, issuer))) => format!("{identity} at {issuer}"),
            (None, None) => {
                let names = [&self.subjects[..], &self.aws_profiles].concat().join(" or ");
                let end = self.certificates_end.as_deref().unwrap_or_default();
                format!("{}certificates until {end:.10}", if names.is_empty() { names } else { names + ", with " })
            }
        }
    }
}

/// A gate.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GateSettings {
    /// The tags to which it applies, such as `v*,!v*-rc*`. The default is all.
    #[serde(default)]
    pub tags: Option<String>,
    /// Up to 8 requirements, which must all hold. Without `severity` and `min_age_ms`, at least one.
    #[serde(default)]
    pub requirements: Vec<RequirementSettings>,
    /// The findings that it refuses.
    #[serde(default)]
    pub severity: Option<SeveritySettings>,
    /// What it checks in caches. `moves`: a stored tag follows its upstream only to an image that passes. `all`: in
    /// addition, the first pull of an image is refused until it passes; this excludes `tags`. `null`: pulls pass.
    /// The default is `moves` if the prefix is within or above a cache, and otherwise `null`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<OpenEnum<CacheMode>>")]
    pub caches: Option<Option<CacheMode>>,
    /// The time for which a cache must have known an image, from a second to 90 days. It needs `caches`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_age_ms: Option<u64>,
    /// Whether it only warns.
    #[serde(default)]
    pub rehearse: bool,
}

/// Distinguishes `null` from an omitted field.
fn given<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<Option<CacheMode>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// A signature or an attestation that a gate requires.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RequirementWanted")]
pub struct RequirementSettings {
    /// The URI of the predicate type of an attestation. Without it, a signature is required.
    #[serde(default)]
    pub predicate_type: Option<String>,
    /// The names of 1 to 8 signers, of which one suffices. Each means the nearest one at or above the gate's prefix;
    /// `PREFIX:NAME` means that of this prefix.
    pub signers: Vec<String>,
}

/// Gates.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Gates")]
pub struct GatesReport {
    /// Ordered by prefix.
    pub gates: Vec<GateReport>,
}

/// A gate.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Gate")]
pub struct GateReport {
    /// The prefix that it covers.
    pub prefix: String,
    /// The tags to which it applies; `null` for all.
    pub tags: Option<String>,
    /// The requirements, which must all hold.
    pub requirements: Vec<RequirementReport>,
    /// The findings that it refuses; `null` if it does not look at scans.
    #[serde(default)]
    pub severity: Option<SeveritySettings>,
    /// What it checks in caches; `null` if pulls pass.
    #[serde(default)]
    pub caches: Option<OpenEnum<CacheMode>>,
    /// The time for which a cache must have known an image; `null` for none.
    #[serde(default)]
    pub min_age_ms: Option<u64>,
    /// Whether `all` acts as `moves` until the gate is set again, because a restore or a recovery may have lost the
    /// record of served images.
    #[serde(default)]
    pub suspended: bool,
    /// Whether it only warns.
    pub rehearse: bool,
    /// Changes with the gate. In quotes, it is the value for `If-Match`.
    pub revision: u64,
    /// The author of the last change.
    pub changed_by: String,
    /// The time of the last change (RFC 3339).
    pub changed_at: String,
    /// Only in a dry run: the existing tags that would not pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<GateCheckReport>,
    /// Only in the response to a change: why it may protect less than it seems to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl GateReport {
    /// The requirements, for people.
    #[must_use]
    pub fn requires(&self) -> String {
        let severity = self.severity.as_ref().map(ToString::to_string);
        let age = self.min_age_ms.map(|ms| format!("at least {} old", exact::without_spaces(&exact::milliseconds(ms))));
        self.requirements.iter().map(ToString::to_string).chain(severity).chain(age).collect::<Vec<_>>().join(", and ")
    }
}

/// A signature or an attestation that a gate requires.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Requirement")]
pub struct RequirementReport {
    /// The predicate type of an attestation; `null` for a signature.
    pub predicate_type: Option<String>,
    /// One of these signers suffices.
    pub signers: Vec<BoundSigner>,
}

impl RequirementReport {
    /// The settings with which the gate of a prefix keeps exactly these signers, although others have their names.
    #[must_use]
    pub fn settings(&self, gate: &RepoPrefix, all: &[SignerReport]) -> RequirementSettings {
        let name = |BoundSigner { prefix, name, removed }: &BoundSigner| {
            let is_nearer = |other: &SignerReport| {
                other.name == *name
                    && other.prefix.len() > prefix.len()
                    && RepoPrefix::parse(&other.prefix).is_ok_and(|above| above.contains(gate))
            };
            if *removed || all.iter().any(is_nearer) { format!("{prefix}:{name}") } else { name.clone() }
        };
        RequirementSettings {
            predicate_type: self.predicate_type.clone(),
            signers: self.signers.iter().map(name).collect(),
        }
    }
}

impl fmt::Display for RequirementReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |signer: &BoundSigner| format!("{}{}", signer.name, if signer.removed { " (removed)" } else { "" });
        let names = self.signers.iter().map(name).collect::<Vec<_>>().join(" or ");
        match &self.predicate_type {
            None => write!(formatter, "signed by {names}"),
            Some(kind) => write!(formatter, "{kind} attested by {names}"),
        }
    }
}

/// A signer that a gate names.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BoundSigner {
    /// Its prefix.
    pub prefix: String,
    /// Its name.
    pub name: String,
    /// Whether it no longer exists, and so satisfies nothing.
    pub removed: bool,
}

/// One page of a check of existing tags.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GateCheck")]
pub struct GateCheckReport {
    /// Number of tags on this page to which a gate applies.
    pub checked: u64,
    /// Number of those that pass with the report of an earlier vulnerability database. Their rescan may find more.
    #[serde(default)]
    pub outdated: u64,
    /// Those that would not pass now. A page may have none, although more pages follow.
    pub failing: Vec<FailingTag>,
    /// Value of the parameter `after` for the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A tag that would not pass its gates.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailingTag {
    /// Name of the repository.
    pub repository: String,
    /// The tag.
    pub tag: String,
    /// Digest of its image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// One message for each gate.
    pub reasons: Vec<String>,
}

/// A release: all its tags move, or none.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PromotionRequest {
    /// 1 to 64 images.
    pub images: Vec<WantedPromotion>,
    /// A reason to pass gates that refuse. It needs the role `maintainer` on the prefix of each.
    #[serde(default, rename = "override")]
    pub override_reason: Option<String>,
}

/// An image, and the tag that it is to get.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedPromotion {
    /// `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
    pub source: String,
    /// `REPOSITORY:TAG`.
    pub destination: String,
    /// The digest to which the destination must point, unless it has the new one already.
    #[serde(default)]
    #[schemars(with = "Option<String>")]
    pub if_match: Option<Digest>,
}

/// A release that has happened, or would in a dry run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Promotion")]
pub struct PromotionReport {
    /// The images in the order of the request.
    pub images: Vec<PromotedImage>,
    /// Number of manifests that are copied to other repositories, with platforms, signatures and SBOMs.
    pub manifests: u64,
    /// Number of blobs that these repositories now share with the sources.
    pub blobs: u64,
    /// Gates that are rehearsed or overridden, and tags that are left behind.
    pub warnings: Vec<String>,
}

/// An image with its new tag.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PromotedImage {
    /// As in the request.
    pub source: String,
    /// As in the request.
    pub destination: String,
    /// Digest of the image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// The digest that the destination had when the promotion began; `null` if it did not exist.
    #[schemars(with = "Option<String>")]
    pub previous: Option<Digest>,
}

/// Why an image is to be quarantined.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QuarantineRequest {
    /// One line of up to 512 bytes. Clients see it when their pull fails.
    pub reason: String,
}

/// One page of quarantines.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Quarantines")]
pub struct QuarantinesReport {
    /// Ordered by digest. A page may have none, although more pages follow.
    pub quarantines: Vec<QuarantineReport>,
    /// Value of the parameter `after` for the next page; `null` on the last page.
    #[schemars(with = "Option<String>")]
    pub next: Option<Digest>,
}

/// A quarantine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Quarantine")]
pub struct QuarantineReport {
    /// The prefix below which it applies.
    pub prefix: String,
    /// Digest of the image for which it was ordered. It also covers the platforms of that image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// The reason that clients see.
    pub reason: String,
    /// Its author.
    pub by: String,
    /// Its time (RFC 3339).
    pub at: String,
}

impl From<&QuarantineRow> for QuarantineReport {
    fn from(row: &QuarantineRow) -> Self {
        let (reason, by) = (row.reason.clone(), row.by.clone());
        Self { prefix: row.prefix.to_string(), digest: row.image, reason, by, at: rfc3339(row.at_ms) }
    }
}

/// A quarantine that was ordered or lifted, or would be in a dry run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineChange {
    /// The quarantine.
    pub quarantine: QuarantineReport,
    /// The images that it affects, also other indexes that list one of its platforms.
    pub images: Vec<AffectedImage>,
    /// Whether there are more than these 1,000.
    pub truncated: bool,
    /// The nodes that have not confirmed the change. They act on it when they reach the leader again.
    pub unconfirmed: Vec<String>,
    /// Number of sites that follow this prefix. They take the change over at their next contact.
    #[serde(default)]
    pub sites: usize,
    /// Whether it covers a cache. Clients that use that cache as a mirror may turn to the original registry.
    #[serde(default)]
    pub covers_cache: bool,
    /// Copies of the image outside the prefix that no quarantine covers. Empty after a quarantine is lifted.
    #[serde(default)]
    pub remaining: RemainingCopies,
}

/// An image that a quarantine affects.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AffectedImage {
    /// Name of the repository.
    pub repository: String,
    /// Digest of its manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Its tags.
    pub tags: Vec<String>,
    /// Time of the last known pull, accurate to a day (RFC 3339); `null` if none is known.
    pub pulled_at: Option<String>,
    /// The names of its holds.
    pub holds: Vec<String>,
}
