//! The first hub of the model, and what its operators do.

use super::cluster::{BLOB_BYTES, ModelCluster, name};
use bytes::Bytes;
use portolan_meta::command::Command;
use portolan_meta::gate::{self, GateChange, GateCommand, QuarantineRow};
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::site::HubCommand;
use portolan_oci::media_type::{OCI_INDEX, OCI_MANIFEST};
use portolan_oci::{Digest, manifest};
use portolan_registry_deletion::lifecycle::fixtures::{TestRegistry, digest};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// An image, and how often the hub has allowed it again after a quarantine or a purge.
pub(super) type Pardons = BTreeMap<Digest, usize>;

pub(super) struct ModelHub {
    pub(super) cluster: ModelCluster,
    /// All manifests that were ever built.
    pub(super) built: BTreeMap<Digest, Bytes>,
    /// The manifests and blobs that purges by name have removed.
    pub(super) purged: BTreeSet<Digest>,
    /// The manifests and blobs of the purged images, by repository.
    pub(super) named: BTreeSet<(String, Digest)>,
    pub(super) pardons: Pardons,
    /// Whether the next tags move together with the last ones.
    pub(super) is_joint: bool,
}

fn descriptor(media_type: &str, digest: Digest) -> Value {
    json!({"mediaType": media_type, "digest": digest, "size": BLOB_BYTES})
}

impl ModelHub {
    pub(super) fn new() -> Self {
        let cluster = ModelCluster(TestRegistry::named("hub"));
        Self {
            cluster,
            built: BTreeMap::new(),
            purged: BTreeSet::new(),
            named: BTreeSet::new(),
            pardons: Pardons::new(),
            is_joint: false,
        }
    }

    fn keep(&mut self, manifest: &Value) -> Digest {
        let bytes = Bytes::from(manifest.to_string());
        let digest = Digest::sha256_of(&bytes);
        self.built.insert(digest, bytes);
        digest
    }

    /// A manifest with new blobs, and with a base layer that it shares with a few others, often across repositories.
    fn manifest(&self, repo: &str, blobs: usize) -> Value {
        let number = self.built.len();
        let blob = |name: String| descriptor("application/octet-stream", digest(&name));
        let own = (1..blobs).map(|layer| blob(format!("layer {layer} of {number}")));
        let base = number / 8;
        let users = if base.is_multiple_of(2) && repo != "signatures" { "all" } else { repo };
        let layers: Vec<Value> = own.chain([blob(format!("base {base} of {users}"))]).collect();
        json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": blob(format!("config {number}")), "layers": layers})
    }

    /// Builds an image without pushing it. Some indexes have only one platform.
    pub(super) fn build(&mut self, repo: &str, blobs: usize, is_index: bool) -> Digest {
        if !is_index {
            return self.keep(&self.manifest(repo, blobs));
        }

        let mut entries = Vec::new();
        for architecture in ["amd64", "arm64"].into_iter().take(1 + usize::from(!self.built.len().is_multiple_of(4))) {
            let mut entry = descriptor(OCI_MANIFEST, self.build(repo, blobs, false));
            entry["platform"] = json!({"os": "linux", "architecture": architecture});
            entries.push(entry);
        }
        self.keep(&json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries}))
    }

    /// Pushes a built image with all its parts, and tags it unless it is quarantined.
    pub(super) fn tag(&mut self, repo: &str, image: Digest, tags: &[&str]) {
        self.cluster.0.now_ms += u64::from(!self.is_joint);
        self.push(repo, image, tags);
    }

    fn push(&mut self, repo: &str, image: Digest, tags: &[&str]) {
        let bytes = self.built[&image].clone();
        let parsed = manifest::parse(None, &bytes).unwrap();
        for platform in parsed.manifests {
            self.push(repo, platform.digest, &[]);
        }
        for blob in parsed.blobs {
            self.cluster.0.upload(repo, blob.digest, BLOB_BYTES);
        }

        let is_new = self.cluster.manifest(repo, &image).is_none();
        let outcome = self.cluster.0.propose(Command::PutManifest(ModelCluster::put_command(repo, &bytes, tags, "ci")));
        if is_new && self.purged.contains(&image) && !matches!(outcome, Outcome::Refused(_)) {
            *self.pardons.entry(image).or_default() += 1;
        }
    }

    /// Signs as cosign does with a tag. That replaces an earlier signature.
    pub(super) fn sign(&mut self, repo: &str, image: Digest) {
        let signature = self.build("signatures", 1, false);
        self.tag(repo, signature, &[&format!("sha256-{}.sig", image.hex())]);
    }

    /// Attaches a referrer, and returns that.
    pub(super) fn attach(&mut self, repo: &str, image: Digest) -> Digest {
        let mut referrer = self.manifest("signatures", 1);
        referrer["subject"] = descriptor(OCI_MANIFEST, image);
        let referrer = self.keep(&referrer);
        self.tag(repo, referrer, &[]);
        referrer
    }

    fn gate(&mut self, change: GateChange) -> Outcome {
        self.cluster.0.propose(Command::Gate(Box::new(GateCommand { change, expected: None, by: "root".to_owned() })))
    }

    pub(super) fn quarantine(&mut self, repo: &str, image: Digest) {
        let Some(stored) = query::repo(&self.cluster.0.state, &name(repo)).unwrap() else { return };
        let platforms = gate::platforms(&self.cluster.0.state, stored.id, &image).unwrap().into_iter().collect();
        self.gate(GateChange::Quarantine(QuarantineRow {
            prefix: RepoPrefix::from(&name(repo)),
            repo: name(repo),
            image,
            platforms,
            reason: "bad".to_owned(),
            by: "root".to_owned(),
            at_ms: 0,
        }));
    }

    pub(super) fn quarantines(&self) -> Vec<QuarantineRow> {
        gate::quarantines(&self.cluster.0.state, None, usize::MAX).unwrap().0
    }

    pub(super) fn lift(&mut self, QuarantineRow { prefix, image, platforms, .. }: QuarantineRow) {
        self.gate(GateChange::Lift { prefix, image });
        for digest in platforms.into_iter().chain([image]) {
            *self.pardons.entry(digest).or_default() += 1;
        }
    }

    /// Purges by digest, also an image or a layer that the hub no longer has.
    pub(super) fn purge(&mut self, repo: &str, image: Digest) {
        let (manifests, mut blobs) = if self.cluster.manifest(repo, &image).is_some() {
            let Some(removed) = self.cluster.purge(repo, image, "root") else { return };
            removed
        } else {
            let order = HubCommand::PurgeAbsent { repo: name(repo), digest: image };
            if self.cluster.0.propose(Command::Site(order)) != Outcome::Done {
                return;
            }
            (Vec::new(), vec![image])
        };
        self.cluster.0.run(Command::Site(HubCommand::PurgeBlobs { repo: name(repo), blobs: blobs.clone() }));
        self.named.extend(manifests.iter().chain(&blobs).map(|digest| (repo.to_owned(), *digest)));

        let left = self.cluster.blobs();
        blobs.retain(|blob| !left.contains(blob));
        self.purged.extend(manifests.into_iter().chain(blobs));
    }
}
