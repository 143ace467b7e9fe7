//! The entries of a manifest, as its repository has them. An entry of an index may be a manifest or a blob, and a layer
//! that need not be pushed may exist anyway. Every entry that exists becomes a child, which the manifest protects.

use portolan_meta::level::{LARGE_MANIFESTS, level};
use portolan_meta::limits::MANIFEST_CHILDREN;
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind};
use portolan_meta::view::{View, ViewError};
use portolan_oci::manifest::ParsedManifest;
use portolan_oci::{Descriptor, Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateReader;
use portolan_registry_base::tasks::outcome;
use std::sync::Arc;

/// The kind that an entry must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryKind {
    As(ChildKind),
    /// A manifest or a blob.
    Either,
    /// A blob that need not exist.
    Optional,
}

/// The entries of a manifest, each digest once.
#[derive(Clone, Debug)]
pub(crate) struct ManifestEntries(Vec<ManifestEntry>);

/// Digest, size in bytes, and required kind.
type ManifestEntry = (Digest, u64, EntryKind);

/// Some entries of a manifest, as its repository has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChildGroup {
    pub(crate) children: Vec<Child>,
    /// Entries that need not exist and do not.
    pub(crate) absent: Vec<Digest>,
}

/// All entries, in the groups in which a long list is proposed. All nodes form the same groups.
pub(crate) type ChildGroups = Vec<ChildGroup>;

pub(crate) fn all_children(groups: &[ChildGroup]) -> Vec<Child> {
    groups.iter().flat_map(|group| group.children.iter().cloned()).collect()
}

/// The entries of a manifest in one view of the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvedEntries {
    pub(crate) groups: ChildGroups,
    /// Whether an entry is missing that a newer state may have.
    pub(crate) lacks_some: bool,
}

impl ManifestEntries {
    pub(crate) fn of(parsed: &ParsedManifest) -> Self {
        let lists: [(&Vec<Descriptor>, EntryKind); 4] = [
            (&parsed.blobs, EntryKind::As(ChildKind::Blob)),
            (&parsed.manifests, EntryKind::As(ChildKind::Manifest)),
            (&parsed.either, EntryKind::Either),
            (&parsed.optional, EntryKind::Optional),
        ];
        let entries = lists
            .into_iter()
            .flat_map(|(list, need)| list.iter().map(move |descriptor| (descriptor.digest, descriptor.size, need)));
        Self(entries.collect())
    }

    /// Whether the list is too long for one put. Then the children are proposed in groups, even if few of them exist.
    pub(crate) fn is_long(&self) -> bool {
        self.0.len() > MANIFEST_CHILDREN
    }

    /// The entries that need not exist, each with its group if the list is long.
    pub(crate) fn optional(&self) -> impl Iterator<Item = (Option<u16>, Child)> {
        self.0.iter().enumerate().filter(|(_, (_, _, need))| *need == EntryKind::Optional).map(
            move |(at, (digest, size, _))| {
                let group = self.is_long().then(|| u16::try_from(at / MANIFEST_CHILDREN).unwrap_or(u16::MAX));
                (group, Child { digest: *digest, size: *size, kind: ChildKind::Blob })
            },
        )
    }

    /// Whether the repository decides about the kind or the existence of one of these digests.
    pub(crate) fn depends_on_state(&self, digests: &[Digest]) -> bool {
        self.0.iter().any(|(digest, _, need)| !matches!(need, EntryKind::As(_)) && digests.contains(digest))
    }

    /// The children, if they do not depend on the state of the repository.
    fn certain(&self) -> Option<ChildGroups> {
        let child = |(digest, size, need): &ManifestEntry| match need {
            EntryKind::As(kind) => Some(Child { digest: *digest, size: *size, kind: *kind }),
            EntryKind::Either | EntryKind::Optional => None,
        };
        let group = |group: &[ManifestEntry]| {
            group.iter().map(child).collect::<Option<_>>().map(|children| ChildGroup { children, absent: Vec::new() })
        };
        self.0.chunks(MANIFEST_CHILDREN).map(group).collect()
    }

    /// The children of a manifest in its repository. Another node may have committed a child that this node does not
    /// know yet, so only a view that the leader confirmed proves that a child is missing.
    pub(crate) async fn resolve(
        self: &Arc<Self>,
        reader: &StateReader,
        repo: &RepoName,
    ) -> Result<ChildGroups, RegistryError> {
        if let Some(groups) = self.certain() {
            return Ok(groups);
        }
        let mut view = reader.local();
        let mut is_confirmed = false;
        loop {
            let (entries, repo) = (Arc::clone(self), repo.clone());
            let lookup = move || view.read(|view| entries.find(view, &repo));
            let found = outcome(tokio::task::spawn_blocking(lookup)).await??;
            if is_confirmed || !found.lacks_some {
                return Ok(found.groups);
            }
            view = reader.linearizable().await?;
            is_confirmed = true;
        }
    }

    /// The children in a view. An entry that must exist stays among them even if it does not, so that the refusal of
    /// the apply names it.
    fn find(&self, view: &dyn View, repo: &RepoName) -> Result<ResolvedEntries, ViewError> {
        let repo = query::repo(view, repo)?.map(|repo| repo.id);
        let is_blob = |digest: &Digest| match repo {
            Some(repo) => Ok::<_, ViewError>(query::visible_blob_in(view, repo, digest)?.is_some()),
            None => Ok(false),
        };
        let is_manifest = |digest: &Digest| match repo {
            Some(repo) => Ok::<_, ViewError>(query::manifest_row(view, repo, digest)?.is_some()),
            None => Ok(false),
        };
        let mut found = ResolvedEntries::default();
        for group in self.0.chunks(MANIFEST_CHILDREN) {
            let mut resolved = ChildGroup::default();
            for (digest, size, need) in group {
                let kind = match need {
                    EntryKind::As(kind) => Some(*kind),
                    EntryKind::Either if is_manifest(digest)? => Some(ChildKind::Manifest),
                    EntryKind::Either | EntryKind::Optional if is_blob(digest)? => Some(ChildKind::Blob),
                    EntryKind::Either => {
                        found.lacks_some = true;
                        Some(ChildKind::Manifest)
                    }
                    EntryKind::Optional => {
                        found.lacks_some = true;
                        resolved.absent.push(*digest);
                        None
                    }
                };
                resolved.children.extend(kind.map(|kind| Child { digest: *digest, size: *size, kind }));
            }
            found.groups.push(resolved);
        }
        Ok(found)
    }
}

/// Whether the cluster accepts manifests with any number of children.
pub(crate) fn accepts_large_manifests(view: &dyn View) -> Result<bool, ViewError> {
    Ok(level(view)? >= LARGE_MANIFESTS)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ChildGroup, ManifestEntries, ResolvedEntries};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::id::RepoId;
    use portolan_meta::key;
    use portolan_meta::limits::MANIFEST_CHILDREN;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::{BlobRow, BlobState, Child, ChildKind, ManifestRow, PinRow, RepoRow};
    use portolan_oci::{Digest, RepoName, manifest};
    use serde_json::{Value, json};

    const FOREIGN: &str = "application/vnd.oci.image.layer.nondistributable.v1.tar";

    fn digest(name: &str) -> Digest {
        Digest::sha256_of(name.as_bytes())
    }

    /// The state of a repository `app` with these blobs and manifests.
    fn state(blobs: &[&str], manifests: &[&str]) -> MemoryState {
        let (mut state, repo) = (MemoryState::new(), RepoId(1));
        let name: RepoName = "app".parse().unwrap();
        state.put(Family::Repos, key::repo(&name), encode(&RepoRow { id: repo, ever_held: true }));
        for blob in blobs.iter().map(|name| digest(name)) {
            let row = BlobRow { size: 1, state: BlobState::Live, generation: 1, at_ms: 0, sums: None };
            state.put(Family::Blobs, key::blob(&blob), encode(&row));
            state.put(Family::Pins, key::pin(&blob, repo), encode(&PinRow { until_ms: 1 }));
        }
        for manifest in manifests.iter().map(|name| digest(name)) {
            let row = ManifestRow {
                media_type: "a/b".to_owned(),
                size: 1,
                parts: 1,
                children: Vec::new(),
                subject: None,
                artifact_type: None,
                annotations: [].into(),
                at_ms: 0,
            };
            state.put(Family::Manifests, key::manifest(repo, &manifest), encode(&row));
        }
        state
    }

    fn index(entries: &[(&str, &str)]) -> ManifestEntries {
        let entries: Vec<Value> = entries
            .iter()
            .map(|(media_type, name)| json!({"mediaType": media_type, "digest": digest(name), "size": 1}))
            .collect();
        let body = json!({"schemaVersion": 2, "manifests": entries});
        ManifestEntries::of(&manifest::parse(None, body.to_string().as_bytes()).unwrap())
    }

    #[test]
    fn the_repository_determines_the_kind_of_an_entry() {
        let (blob, manifest) = (ChildKind::Blob, ChildKind::Manifest);
        let state = state(&["b", "both"], &["m", "both"]);
        // Media type and name of an entry, the kind of the child, and whether something is missing.
        let cases = [
            ("x/checkpoint", "b", Some(blob), false),
            ("x/checkpoint", "m", Some(manifest), false),
            ("x/checkpoint", "both", Some(manifest), false),
            ("x/checkpoint", "none", Some(manifest), true),
            (FOREIGN, "b", Some(blob), false),
            (FOREIGN, "m", None, true),
            (FOREIGN, "none", None, true),
            ("application/vnd.oci.image.manifest.v1+json", "b", Some(manifest), false),
            ("application/vnd.oci.image.layer.v1.tar", "m", Some(blob), false),
        ];
        for (media_type, name, kind, lacks_some) in cases {
            let entries = index(&[(media_type, name)]);
            let found = entries.find(&state, &"app".parse().unwrap()).unwrap();
            let children = kind.map(|kind| Child { digest: digest(name), size: 1, kind }).into_iter().collect();
            let absent = if kind.is_none() { vec![digest(name)] } else { Vec::new() };
            assert_eq!(
                found,
                ResolvedEntries { groups: vec![ChildGroup { children, absent }], lacks_some },
                "{media_type} {name}"
            );
            let depends = media_type.starts_with("x/") || media_type == FOREIGN;
            assert_eq!(entries.depends_on_state(&[digest(name)]), depends);
            assert_eq!(entries.certain(), (!depends).then_some(found.groups));
            let other = entries.find(&state, &"other".parse().unwrap()).unwrap();
            assert_eq!(other.lacks_some, depends, "another repository has none of the entries");
        }
    }

    #[test]
    fn groups_depend_on_the_list_and_not_on_existing_entries() {
        let names: Vec<String> = (0..=MANIFEST_CHILDREN).map(|number| number.to_string()).collect();
        let entries = index(&names.iter().map(|name| (FOREIGN, name.as_str())).collect::<Vec<_>>());
        let (first, last) = (names[0].as_str(), names[MANIFEST_CHILDREN].as_str());
        for (blobs, expected) in
            [(vec![], [0, 0]), (vec![first], [1, 0]), (vec![last], [0, 1]), (vec![first, last], [1, 1])]
        {
            let found = entries.find(&state(&blobs, &[]), &"app".parse().unwrap()).unwrap();
            assert_eq!(
                found.groups.iter().map(|group| group.children.len()).collect::<Vec<_>>(),
                expected,
                "{blobs:?}"
            );
        }
    }
}
