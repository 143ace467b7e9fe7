//! The descriptions of search results, folders, tags and images.

use super::{description, differences_from, marked};
use portolan_oci::Digest;
use portolan_registry::gates::{QuarantineReport, SignatureReport, SignatureState, SignaturesReport};
use portolan_registry::scanning::{FindingSeverity, ScanState, ScanSummary};
use portolan_registry::{
    ConfigReport, CopyState, FolderSummary, FoldersReport, FoundTag, ImageDetails, LayerReport, PlatformReport,
    ReferrerReport, SearchReport, TagRegion, TagSummary, TagsReport,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn text(value: &str) -> String {
    value.to_owned()
}

fn time() -> String {
    text("2026-12-24T06:20:11.042Z")
}

fn texts() -> BTreeMap<String, String> {
    [(text("org.opencontainers.image.version"), text("1"))].into()
}

fn search(full: bool) -> SearchReport {
    let tag = FoundTag {
        repository: text("team/app"),
        tag: full.then(|| text("v1")),
        digest: Digest::sha256_of(b"x"),
        artifact_type: full.then(|| text("application/vnd.cncf.helm.config.v1+json")),
        pushed_at: time(),
    };
    SearchReport { repositories: vec![text("team/app")], tags: vec![tag], truncated: full }
}

fn folders(full: bool) -> FoldersReport {
    let folder = FolderSummary { name: text("team/app"), is_repository: full, below: 1 };
    FoldersReport { prefix: text("team"), folders: vec![folder], next: full.then(|| text("team/app")) }
}

fn tags(full: bool) -> TagsReport {
    let tag = TagSummary {
        scan: Some(ScanSummary {
            state: ScanState::Scanned.into(),
            severity: Some(FindingSeverity::High.into()),
            count: 2,
            unchecked: full,
        }),
        tag: text("v1"),
        digest: Digest::sha256_of(b"x"),
        artifact_type: full.then(|| text("application/vnd.cncf.helm.config.v1+json")),
        platforms: vec![text("linux/amd64")],
        bytes: 1,
        pushed_at: time(),
        pushed_by: text("alice"),
        pulled_at: full.then(time),
        signatures: 1,
        signature_state: SignatureState::Verified.into(),
        signer: full.then(|| text("release")),
        quarantined: full,
        attached: 1,
        regions: vec![TagRegion { region: text("eu"), copies: CopyState::Complete.into() }],
    };
    TagsReport { repository: text("team/app"), total: 2, tags: vec![tag], next: full.then(|| text("v1")) }
}

fn config(full: bool) -> ConfigReport {
    let optional = |value: &str| full.then(|| text(value));
    ConfigReport {
        platform: text("linux/amd64"),
        created_at: optional("2026-12-24T06:20:11Z"),
        user: optional("app"),
        entrypoint: vec![text("/app")],
        command: vec![text("serve")],
        working_dir: optional("/srv"),
        environment: vec![text("A=1")],
        ports: vec![text("80/tcp")],
        labels: texts(),
    }
}

fn image(full: bool) -> ImageDetails {
    let (digest, optional) = (Digest::sha256_of(b"x"), |value: &str| full.then(|| text(value)));
    let referrer = ReferrerReport {
        digest,
        artifact_type: optional("application/spdx+json"),
        signature: full,
        tag: optional("sha256-0.sig"),
        bytes: 1,
        annotations: texts(),
    };
    let signature = SignatureReport {
        manifest: digest,
        format: text("bundle"),
        predicate_type: optional("a:b"),
        signer: optional("ci"),
        signer_prefix: optional("team"),
        identity: optional("ci@example.org"),
        error: optional("wrong"),
    };
    ImageDetails {
        repository: text("team/app"),
        digest,
        media_type: text("application/vnd.oci.image.index.v1+json"),
        artifact_type: optional("application/spdx+json"),
        subject: full.then_some(digest),
        bytes: 1,
        pushed_at: time(),
        pulled_at: full.then(time),
        tags: vec![text("v1")],
        annotations: texts(),
        platforms: vec![PlatformReport { platform: text("linux/amd64"), digest, bytes: 1 }],
        layers: vec![LayerReport {
            digest,
            media_type: text("a/b"),
            bytes: 1,
            command: optional("COPY /app"),
            title: optional("a"),
            model_path: optional("b/a"),
        }],
        config: full.then(|| config(full)),
        referrers: vec![referrer],
        verification: Some(SignaturesReport {
            digest,
            state: SignatureState::Unsigned.into(),
            signatures: vec![signature],
        }),
        quarantine: full.then(|| QuarantineReport {
            prefix: text("team"),
            digest,
            reason: text("malware"),
            by: text("mona"),
            at: time(),
        }),
        truncated: full,
    }
}

#[test]
fn every_field_of_the_catalog_is_described() {
    let root = description();
    for full in [true, false] {
        let answers: [(&str, Value); 4] = [
            ("Search", marked(&search(full), full)),
            ("Folders", marked(&folders(full), full)),
            ("Tags", marked(&tags(full), full)),
            ("ImageDetails", marked(&image(full), full)),
        ];
        for (schema, answer) in answers {
            assert_eq!(differences_from(&root, schema, &answer), [""; 0], "{answer}");
        }
        let config = serde_json::to_value(config(full)).unwrap();
        assert_eq!(differences_from(&root, "ImageConfig", &config), [""; 0], "{config}");
    }
    let states = json!([CopyState::Complete, CopyState::Arriving, CopyState::Missing, CopyState::Streamed]);
    assert_eq!(root["components"]["schemas"]["TagRegion"]["properties"]["copies"]["enum"], states);
}
