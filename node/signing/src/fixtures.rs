//! Signs images as cosign does, for the tests of this crate, of the API and of whole nodes, which include this file.
//! The tests with the real cosign show that it accepts these signatures.
#![allow(dead_code, clippy::unwrap_used, reason = "each test uses a part, and a failed unwrap is a failed test")]

use data_encoding::{BASE64, HEXLOWER};
use portolan_oci::Digest;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SigningKey,
};
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) const SIGNATURE: &str = "https://sigstore.dev/cosign/sign/v1";
pub(crate) const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
pub(crate) const ISSUER: &str = "https://issuer.example.org";
pub(crate) const IDENTITY: &str = "https://git.example.org/team/app/release.yml@refs/tags/v1";
const IN_TOTO: &str = "application/vnd.in-toto+json";
/// Certificates are valid for ten minutes from 2026-01-01.
const VALID_FROM_S: u64 = 1_767_225_600;

/// A blob with a signature, and the annotations of its layer.
#[derive(Clone)]
pub(crate) struct SignedBlob {
    pub(crate) bytes: Vec<u8>,
    pub(crate) annotations: Value,
    pub(crate) is_legacy: bool,
}

impl SignedBlob {
    pub(crate) fn bundle(bytes: Vec<u8>) -> Self {
        Self { bytes, annotations: json!({}), is_legacy: false }
    }

    /// A manifest whose configuration is `{}`. A bundle refers to its subject, and a legacy one needs the tag.
    pub(crate) fn manifest(&self, image: &Digest) -> Vec<u8> {
        let kind = if self.is_legacy { "application/vnd.dev.cosign.simplesigning.v1+json" } else { BUNDLE };
        let config = if self.is_legacy { "image.config" } else { "empty" };
        let mut manifest = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": {"mediaType": format!("application/vnd.oci.{config}.v1+json"), "size": 2, "digest": Digest::sha256_of(b"{}")},
            "layers": [{"mediaType": kind, "size": self.bytes.len(), "digest": Digest::sha256_of(&self.bytes), "annotations": self.annotations}],
        });
        if !self.is_legacy {
            manifest["artifactType"] = json!(BUNDLE);
            manifest["subject"] = json!({"mediaType": manifest["mediaType"], "size": 1, "digest": image});
            // Also on attestations, because nothing may rely on it.
            manifest["annotations"] = json!({"dev.sigstore.bundle.predicateType": SIGNATURE});
        }
        manifest.to_string().into()
    }

    /// The reference under which the manifest is pushed.
    pub(crate) fn reference(&self, image: &Digest) -> String {
        if self.is_legacy {
            format!("sha256-{}.sig", image.hex())
        } else {
            Digest::sha256_of(&self.manifest(image)).to_string()
        }
    }
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    HEXLOWER.decode(Digest::sha256_of(bytes).hex().as_bytes()).unwrap()
}

fn hash_field(bytes: &[u8]) -> Value {
    json!({"algorithm": "sha256", "value": HEXLOWER.encode(&sha256(bytes))})
}

pub(crate) fn statement(image: &Digest, predicate_type: &str, predicate: &Value) -> Vec<u8> {
    let subject = json!([{"digest": {image.algorithm().name(): image.hex().to_string()}}]);
    json!({"_type": "https://in-toto.io/Statement/v1", "subject": subject, "predicateType": predicate_type, "predicate": predicate})
        .to_string()
        .into()
}

pub(crate) struct CosignKey(pub(crate) KeyPair);

impl CosignKey {
    pub(crate) fn new() -> Self {
        Self(KeyPair::generate().unwrap())
    }

    pub(crate) fn public(&self) -> String {
        self.0.public_key_pem()
    }

    fn sign(&self, message: &[u8]) -> String {
        BASE64.encode(&self.0.sign(message).unwrap())
    }

    fn envelope(&self, statement: &[u8]) -> Value {
        let message =
            [format!("DSSEv1 {} {IN_TOTO} {} ", IN_TOTO.len(), statement.len()).as_bytes(), statement].concat();
        json!({"payload": BASE64.encode(statement), "payloadType": IN_TOTO, "signatures": [{"sig": self.sign(&message)}]})
    }

    pub(crate) fn bundle_of(&self, statement: &[u8]) -> SignedBlob {
        let material = json!({"publicKey": {"hint": ""}});
        let bundle =
            json!({"mediaType": BUNDLE, "verificationMaterial": material, "dsseEnvelope": self.envelope(statement)});
        SignedBlob::bundle(bundle.to_string().into())
    }

    pub(crate) fn bundle(&self, image: &Digest, predicate_type: &str) -> SignedBlob {
        self.bundle_of(&statement(image, predicate_type, &json!({})))
    }

    pub(crate) fn legacy(&self, image: &Digest) -> SignedBlob {
        let claims = json!({
            "identity": {"docker-reference": "registry.example.org/elsewhere"},
            "image": {"docker-manifest-digest": image}, "type": "cosign container image signature",
        });
        let bytes: Vec<u8> = json!({"critical": claims, "optional": null}).to_string().into();
        SignedBlob {
            annotations: json!({"dev.cosignproject.cosign/signature": self.sign(&bytes)}),
            bytes,
            is_legacy: true,
        }
    }
}

/// A CA and a transparency log, without a CT log.
pub(crate) struct SigstoreInstance {
    ca: CertifiedIssuer<'static, KeyPair>,
    log: CosignKey,
}

/// How a keyless signature is made.
#[derive(Clone, Copy)]
pub(crate) struct KeylessClaims<'a> {
    pub(crate) ca: &'a SigstoreInstance,
    pub(crate) log: &'a SigstoreInstance,
    pub(crate) identity: &'a str,
    pub(crate) issuer: &'a str,
    /// The time of the log entry after the start of the certificate.
    pub(crate) logged_after_s: u64,
}

impl SigstoreInstance {
    pub(crate) fn new(name: &str) -> Self {
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, name);
        (ca.is_ca, ca.key_usages) = (IsCa::Ca(BasicConstraints::Unconstrained), vec![KeyUsagePurpose::KeyCertSign]);
        Self { ca: CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap(), log: CosignKey::new() }
    }

    fn log_id(&self) -> Vec<u8> {
        sha256(&self.log.0.subject_public_key_info())
    }

    pub(crate) fn trusted_root(&self) -> String {
        let always = json!({"start": "2020-01-01T00:00:00Z"});
        let key = BASE64.encode(&self.log.0.subject_public_key_info());
        let root = json!({
            "mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
            "tlogs": [{
                "baseUrl": "https://log.example.org", "hashAlgorithm": "SHA2_256", "logId": {"keyId": BASE64.encode(&self.log_id())},
                "publicKey": {"rawBytes": key, "keyDetails": "PKIX_ECDSA_P256_SHA_256", "validFor": always},
            }],
            "certificateAuthorities": [{
                "subject": {"organization": "example.org", "commonName": "ca"}, "uri": "https://ca.example.org",
                "certChain": {"certificates": [{"rawBytes": BASE64.encode(self.ca.der())}]}, "validFor": always,
            }],
        });
        root.to_string()
    }

    pub(crate) const fn claims(&self) -> KeylessClaims<'_> {
        KeylessClaims { ca: self, log: self, identity: IDENTITY, issuer: ISSUER, logged_after_s: 60 }
    }
}

impl KeylessClaims<'_> {
    fn certificate(&self, key: &CosignKey) -> rcgen::Certificate {
        let mut leaf = CertificateParams::default();
        leaf.not_before = rcgen::date_time_ymd(2026, 1, 1);
        leaf.not_after = leaf.not_before + Duration::from_secs(600);
        leaf.distinguished_name = DistinguishedName::new();
        leaf.subject_alt_names = vec![SanType::URI(self.identity.try_into().unwrap())];
        (leaf.key_usages, leaf.extended_key_usages) =
            (vec![KeyUsagePurpose::DigitalSignature], vec![ExtendedKeyUsagePurpose::CodeSigning]);
        leaf.custom_extensions =
            vec![CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 57264, 1, 1], self.issuer.into())];
        leaf.signed_by(&key.0, &self.ca.ca).unwrap()
    }

    /// The log's promise to include an entry, and its signature.
    fn promise(&self, body: &Value) -> (Value, String) {
        let (body, id) = (BASE64.encode(body.to_string().as_bytes()), HEXLOWER.encode(&self.log.log_id()));
        let entry =
            json!({"body": body, "integratedTime": VALID_FROM_S + self.logged_after_s, "logID": id, "logIndex": 0});
        let signature = self.log.log.sign(entry.to_string().as_bytes());
        (entry, signature)
    }

    pub(crate) fn legacy(&self, image: &Digest) -> SignedBlob {
        let key = CosignKey::new();
        let (mut signed, pem) = (key.legacy(image), self.certificate(&key).pem());
        let content = &signed.annotations["dev.cosignproject.cosign/signature"];
        let signature = json!({"content": content, "publicKey": {"content": BASE64.encode(pem.as_bytes())}});
        let spec = json!({"data": {"hash": hash_field(&signed.bytes)}, "signature": signature});
        let (entry, promise) = self.promise(&json!({"apiVersion": "0.0.1", "kind": "hashedrekord", "spec": spec}));
        signed.annotations["dev.sigstore.cosign/bundle"] =
            json!({"SignedEntryTimestamp": promise, "Payload": entry}).to_string().into();
        signed.annotations["dev.sigstore.cosign/certificate"] = pem.into();
        signed
    }

    /// A bundle whose entry is the only one in the log.
    pub(crate) fn bundle_of(&self, statement: &[u8]) -> SignedBlob {
        let key = CosignKey::new();
        let (envelope, certificate) = (key.envelope(statement), self.certificate(&key));
        let signature = json!({"signature": envelope["signatures"][0]["sig"], "verifier": BASE64.encode(certificate.pem().as_bytes())});
        let spec = json!({"envelopeHash": hash_field(envelope.to_string().as_bytes()), "payloadHash": hash_field(statement), "signatures": [signature]});
        let body = json!({"apiVersion": "0.0.1", "kind": "dsse", "spec": spec});
        let ((entry, promise), id) = (self.promise(&body), self.log.log_id());
        let root = BASE64.encode(&sha256(&[&[0], body.to_string().as_bytes()].concat()));
        let note = format!("log.example.org - 1\n1\n{root}\n");
        let stamp = BASE64.encode(&[&id[..4], &self.log.log.0.sign(note.as_bytes()).unwrap()].concat());
        let checkpoint = json!({"envelope": format!("{note}\n— log.example.org {stamp}\n")});
        let logged = json!({
            "logIndex": "0", "logId": {"keyId": BASE64.encode(&id)}, "kindVersion": {"kind": "dsse", "version": "0.0.1"},
            "integratedTime": entry["integratedTime"].to_string(), "inclusionPromise": {"signedEntryTimestamp": promise},
            "inclusionProof": {"logIndex": "0", "rootHash": root, "treeSize": "1", "hashes": [], "checkpoint": checkpoint},
            "canonicalizedBody": entry["body"],
        });
        let material = json!({"certificate": {"rawBytes": BASE64.encode(certificate.der())}, "tlogEntries": [logged]});
        SignedBlob::bundle(
            json!({"mediaType": BUNDLE, "verificationMaterial": material, "dsseEnvelope": envelope}).to_string().into(),
        )
    }

    pub(crate) fn bundle(&self, image: &Digest) -> SignedBlob {
        self.bundle_of(&statement(image, SIGNATURE, &json!({})))
    }

    /// These claims, and each way to get them wrong, with a part of its error.
    pub(crate) fn with_faults<'a>(self, other: &'a SigstoreInstance) -> Vec<(KeylessClaims<'a>, Option<&'static str>)>
    where
        Self: 'a,
    {
        vec![
            (self, None),
            (
                KeylessClaims { identity: "https://git.example.org/other/app/release.yml@refs/tags/v1", ..self },
                Some("for the identity"),
            ),
            (KeylessClaims { issuer: "https://issuer.example.org.example.net", ..self }, Some("from the issuer")),
            (KeylessClaims { logged_after_s: 700, ..self }, Some("xpired")),
            (KeylessClaims { ca: other, ..self }, Some("with a newer one")),
            (KeylessClaims { log: other, ..self }, Some("with a newer one")),
        ]
    }
}
