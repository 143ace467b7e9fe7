//! Writes many tags into the metadata of a stopped node, for benchmarks.
//!
//! Each tag gets its own manifest, which lists the blobs of an image that the repository already has. The rows are
//! those of a push, as the state machine writes them: it applies the push of one tag for each repository, and the
//! others differ only in the name of the tag and the digest of the manifest. Millions of applies would take hours.
//!
//! The node must be the only one of its cluster, because other nodes would not learn of these changes. The Raft
//! snapshot at the end contains them, so a node that joins later loads them with the rest of the state.

use bytes::Bytes;
use clap::Parser;
use portolan_meta::command::{Command, ManifestBytes, Proposal, ProposalKey, PutManifest};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::ManifestRow;
use portolan_meta::view::{RowWrite, View, Writes};
use portolan_meta_apply::apply;
use portolan_oci::{Digest, Reference, RepoName};
use portolan_store::{DataDir, StateDatabase, StoreConfig};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

/// Number of rows that one write contains.
const BATCH: usize = 10_000;
/// Maximum number of repositories that get tags.
const MAX_REPOS: usize = 10_000;
/// The proposer of the commands. No node has this id, so the dedupe windows of real nodes stay unchanged.
const PROPOSER: NodeId = NodeId(0);
/// Annotation in which the manifests differ.
const VERSION: &str = "org.opencontainers.image.version";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Write many tags into the metadata of a stopped node, which must be the only one of its cluster.
#[derive(Parser)]
struct Arguments {
    /// Data folder of the node
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// Number of tags, which all repositories with a tag share: n00000042 is in repository 42 modulo their count
    #[arg(long, default_value_t = 1_000_000)]
    tags: u64,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(bytes) => {
            #[expect(clippy::print_stdout, reason = "the size is the result of this program")]
            {
                println!("{bytes}");
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the size of the state in bytes.
fn run(arguments: &Arguments) -> Result<u64> {
    let folder = DataDir::lock(&arguments.data)?;
    if !folder.holds_metadata() {
        return Err(
            format!("{} has no metadata; start a node with this data folder first", arguments.data.display()).into()
        );
    }
    // With the small buffers of a node, RocksDB would write and merge many small tables.
    let config = StoreConfig {
        state_cache_bytes: 256 << 20,
        state_write_buffer_bytes: 256 << 20,
        max_wal_bytes: 1 << 30,
        ..StoreConfig::default()
    };
    let state = StateDatabase::open(folder.path(), &config)?;
    let images = state.read(images)?;
    if images.is_empty() {
        return Err("no repository has a tag; push an image first".into());
    }
    for (place, image) in images.iter().enumerate() {
        let first = if place == 0 { images.len() } else { place } as u64;
        let numbers: Vec<u64> = (first..=arguments.tags).step_by(images.len()).collect();
        write_tags(&state, image, &numbers)?;
    }
    state.flush()?;
    // Without a snapshot, the log would look complete: a new node would apply it, and lack the tags.
    Ok(state.checkpoint()?.total_bytes())
}

/// An image whose copies get the tags.
struct ExistingImage {
    repo: RepoName,
    row: ManifestRow,
    manifest: Map<String, Value>,
}

/// Returns an image of each repository, in the order of their names.
fn images(view: &dyn View) -> Result<Vec<ExistingImage>> {
    let mut found = Vec::new();
    for repo in query::catalog(view, None, MAX_REPOS)? {
        let first = query::tags(view, &repo, None, 1)?.unwrap_or_default().pop();
        let Some(tag) = first else { continue };
        if let Some(stored) = query::resolve(view, &repo, &Reference::Tag(tag))? {
            found.push(ExistingImage { repo, manifest: serde_json::from_slice(&stored.bytes)?, row: stored.row });
        }
    }
    Ok(found)
}

/// All names have the same length, so that the rows of all tags have it too.
fn tag_name(number: u64) -> String {
    format!("n{number:08}")
}

/// Writes the tags with these numbers in the repository of an image.
fn write_tags(state: &StateDatabase, image: &ExistingImage, numbers: &[u64]) -> Result<()> {
    let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else { return Ok(()) };
    let template = PushTemplate::new(image, *first, pushed_rows(state, image, *first)?)?;
    if template.rows(&template.texts(*last)) != pushed_rows(state, image, *last)? {
        return Err("the rows of two pushes differ in more than the tag and the digest".into());
    }
    let mut tags: Vec<TagTexts> = numbers.iter().map(|number| template.texts(*number)).collect();
    // RocksDB needs much less time for sorted rows.
    for first_text in [TextKind::Tag, TextKind::Digest] {
        if first_text == TextKind::Digest {
            tags.sort_unstable_by_key(|tag| tag.digest);
        }
        // The rows of the repository itself exist already, and have neither text in their keys.
        for row in template.rows.iter().filter(|row| row.key.first_text() == Some(first_text)) {
            for tags in tags.chunks(BATCH) {
                let rows = tags.iter().map(|tag| row.fill(tag)).collect();
                state.write(&Writes { rows, ..Writes::default() }, &[])?;
            }
        }
    }
    Ok(())
}

/// Returns the rows that the push of a tag would write, in the order of their keys.
fn pushed_rows(state: &StateDatabase, image: &ExistingImage, number: u64) -> Result<Vec<RowWrite>> {
    // Only a new repository would need the index of a real log entry.
    let (writes, outcome) = apply(&state.latest(), number, &proposal(number, image.put(number)?))?;
    if !matches!(outcome, Outcome::ManifestPut { .. }) {
        return Err(format!("the state refused {}: {outcome:?}", tag_name(number)).into());
    }
    // A push removes only rows that an earlier image of the tag left, and there is none.
    let is_about_tag = |write: &RowWrite| matches!(write, RowWrite::Put(family, _, _) if !matches!(family, Family::Sys | Family::Dedupe));
    Ok(writes.rows.into_iter().filter(is_about_tag).collect())
}

/// Returns a proposal that leaves the clock of the state unchanged.
fn proposal(number: u64, put: PutManifest) -> Proposal {
    let key = ProposalKey { node: PROPOSER, incarnation: 1, sequence: number, settled_below: number };
    Proposal { key, at_ms: 0, command: Command::PutManifest(Box::new(put)) }
}

impl ExistingImage {
    /// Returns the manifest of a copy of the image that differs in an annotation.
    fn manifest(&self, tag: &str) -> Result<Vec<u8>> {
        let mut manifest = self.manifest.clone();
        manifest.insert("annotations".to_owned(), serde_json::json!({ VERSION: tag }));
        Ok(serde_json::to_vec(&manifest)?)
    }

    /// Returns the push of such a copy.
    fn put(&self, number: u64) -> Result<PutManifest> {
        let tag = tag_name(number);
        let bytes = self.manifest(&tag)?;
        Ok(PutManifest {
            repo: self.repo.clone(),
            digest: Digest::sha256_of(&bytes),
            media_type: self.row.media_type.clone(),
            size: bytes.len() as u64,
            bytes: ManifestBytes::Inline(Bytes::from(bytes)),
            children: self.row.children.clone(),
            subject: None,
            artifact_type: self.row.artifact_type.clone(),
            annotations: BTreeMap::from([(VERSION.to_owned(), tag.clone())]),
            tags: vec![tag.parse()?],
            by: "portolan-tag-writer".to_owned(),
            absent: Vec::new(),
            groups: 0,
            // The blobs are those of an acknowledged push.
            is_durable: true,
            condition: None,
            evidence: Default::default(),
        })
    }
}

/// The texts in which the rows of two tags differ.
struct TagTexts {
    tag: String,
    digest: Digest,
    hex: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TextKind {
    Tag,
    Digest,
    HexDigest,
}

impl TagTexts {
    fn new(tag: String, manifest: &[u8]) -> Self {
        let digest = Digest::sha256_of(manifest);
        Self { tag, digest, hex: digest.hex() }
    }

    fn get(&self, kind: TextKind) -> &[u8] {
        match kind {
            TextKind::Tag => self.tag.as_bytes(),
            TextKind::Digest => self.digest.raw(),
            TextKind::HexDigest => self.hex.as_bytes(),
        }
    }
}

/// Bytes with the places of the texts of a tag, in their order.
struct Pattern {
    bytes: Vec<u8>,
    places: Vec<(usize, TextKind)>,
}

impl Pattern {
    fn new(bytes: Vec<u8>, texts: &TagTexts) -> Self {
        let mut places = Vec::new();
        for kind in [TextKind::Tag, TextKind::Digest, TextKind::HexDigest] {
            let text = texts.get(kind);
            let windows = bytes.windows(text.len()).enumerate();
            places.extend(windows.filter(|(_, window)| *window == text).map(|(at, _)| (at, kind)));
        }
        places.sort_unstable_by_key(|(at, _)| *at);
        Self { bytes, places }
    }

    fn first_text(&self) -> Option<TextKind> {
        self.places.first().map(|(_, kind)| *kind)
    }

    /// Returns the bytes with other texts.
    fn fill<'a>(&self, text: impl Fn(TextKind) -> &'a [u8]) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        for (at, kind) in &self.places {
            let text = text(*kind);
            bytes[*at..*at + text.len()].copy_from_slice(text);
        }
        bytes
    }
}

struct RowPattern {
    family: Family,
    key: Pattern,
    value: Pattern,
}

impl RowPattern {
    fn fill(&self, tag: &TagTexts) -> RowWrite {
        let text = |kind| tag.get(kind);
        RowWrite::Put(self.family, self.key.fill(text), self.value.fill(text))
    }
}

/// The push of a tag, from which those of the other tags in its repository are made.
struct PushTemplate {
    manifest: Pattern,
    rows: Vec<RowPattern>,
}

impl PushTemplate {
    fn new(image: &ExistingImage, number: u64, rows: Vec<RowWrite>) -> Result<Self> {
        let tag = tag_name(number);
        let manifest = image.manifest(&tag)?;
        let texts = TagTexts::new(tag, &manifest);
        let mut patterns = Vec::with_capacity(rows.len());
        for row in rows {
            let RowWrite::Put(family, key, value) = row else { return Err("the push of a tag removes rows".into()) };
            patterns.push(RowPattern { family, key: Pattern::new(key, &texts), value: Pattern::new(value, &texts) });
        }
        Ok(Self { manifest: Pattern::new(manifest, &texts), rows: patterns })
    }

    fn texts(&self, number: u64) -> TagTexts {
        let tag = tag_name(number);
        // A manifest cannot contain its own digest.
        let manifest = self.manifest.fill(|_| tag.as_bytes());
        TagTexts::new(tag, &manifest)
    }

    fn rows(&self, tag: &TagTexts) -> Vec<RowWrite> {
        self.rows.iter().map(|row| row.fill(tag)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::{Arguments, DataDir, Reference, StateDatabase, StoreConfig, apply, proposal, query, run};
    use bytes::Bytes;
    use portolan_meta::command::{Command, ManifestBytes, PutManifest};
    use portolan_meta::level::NEWEST;
    use portolan_oci::Digest;
    use std::collections::BTreeMap;

    fn first_image(repo: &str) -> PutManifest {
        let bytes = br#"{"schemaVersion":2,"layers":[]}"#;
        PutManifest {
            repo: repo.parse().unwrap(),
            digest: Digest::sha256_of(bytes),
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            size: bytes.len() as u64,
            bytes: ManifestBytes::Inline(Bytes::from_static(bytes)),
            children: Vec::new(),
            subject: None,
            artifact_type: None,
            annotations: BTreeMap::new(),
            tags: vec!["first".parse().unwrap()],
            by: "test".to_owned(),
            absent: Vec::new(),
            groups: 0,
            is_durable: true,
            condition: None,
            evidence: Default::default(),
        }
    }

    #[test]
    fn the_repositories_share_the_tags_and_each_has_its_own_manifest() {
        let data = tempfile::tempdir().unwrap();
        let arguments = Arguments { data: data.path().to_owned(), tags: 2_500 };
        assert!(run(&arguments).unwrap_err().to_string().contains("has no metadata"));
        {
            let _folder = DataDir::lock(data.path()).unwrap();
            let state = StateDatabase::open(data.path(), &StoreConfig::default()).unwrap();
            let commit = |index: u64, command: Command| {
                let mut proposal = proposal(index, first_image("unused"));
                (proposal.key.node.0, proposal.command) = (1, command);
                let (writes, _) = apply(&state.latest(), index, &proposal).unwrap();
                state.write(&writes, &[]).unwrap();
            };
            commit(1, Command::InitCluster { cluster_id: "c".to_owned(), epoch: 0, level: NEWEST });
            commit(2, Command::PutManifest(Box::new(first_image("a"))));
            commit(3, Command::PutManifest(Box::new(first_image("b"))));
        }
        assert!(run(&arguments).unwrap() > 0);
        let state = StateDatabase::open(data.path(), &StoreConfig::default()).unwrap();
        assert!(state.current_checkpoint().is_some());
        for (repo, name) in [("a", "n00002500"), ("b", "n00002499"), ("b", "n00000001")] {
            let (repo, tag) = (repo.parse().unwrap(), name.parse().unwrap());
            let digest = state.read(|view| query::tag(view, &repo, &tag)).unwrap().unwrap().digest;
            let found = state.read(|view| query::resolve(view, &repo, &Reference::Tag(tag))).unwrap().unwrap();
            assert!(String::from_utf8_lossy(&found.bytes).contains(&format!("\"{name}\"")), "{found:?}");
            assert_eq!(Digest::sha256_of(&found.bytes), digest);
        }
        let tags = state.read(|view| query::tags(view, &"a".parse().unwrap(), None, 10_000)).unwrap().unwrap();
        assert_eq!(tags.len(), 1_251);
    }
}
