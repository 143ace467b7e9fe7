//! Derives the certainly committed objects from the responses to clients. Uncertain ones do not count.

use super::evidence::{Evidence, FinalPull};
use crate::history::{Call, Micros, Outcome, Record};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum time from the last call until the end of the final pulls, in microseconds.
const FINAL_PULLS: u64 = 3_600 * 1_000_000;

/// A repository and a digest.
pub(super) type Key<'a> = (&'a str, &'a str);

/// Acknowledged pushes, and the deletes that may have removed them. Repositories with retention rules are missing.
pub(super) struct Facts<'a> {
    evidence: &'a Evidence,
    /// Pushes and restores.
    manifests: BTreeMap<Key<'a>, Vec<&'a Record>>,
    blobs: BTreeMap<Key<'a>, Vec<&'a Record>>,
    deletes: BTreeMap<Key<'a>, Vec<&'a Record>>,
    /// The manifests that refer to each blob.
    referenced_by: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(evidence: &'a Evidence) -> Self {
        let bounds = &evidence.bounds;
        let mut facts = Self {
            evidence,
            manifests: BTreeMap::new(),
            blobs: BTreeMap::new(),
            deletes: BTreeMap::new(),
            referenced_by: BTreeMap::new(),
        };
        let is_ruled = |record: &Record| record.call.repo().is_some_and(|repo| bounds.ruled_repos.contains_key(repo));
        for record in evidence.history.0.iter().filter(|record| !is_ruled(record)) {
            let (into, repo, digest) = match &record.call {
                Call::PutTag { repo, digest, .. }
                | Call::PutManifest { repo, digest }
                | Call::Restore { repo, digest }
                    if record.is_ok() =>
                {
                    (&mut facts.manifests, repo, digest)
                }
                Call::PutBlob { repo, digest, .. } if record.is_ok() => (&mut facts.blobs, repo, digest),
                Call::DeleteManifest { repo, digest } if record.outcome() != Outcome::Failed => {
                    (&mut facts.deletes, repo, digest)
                }
                _ => continue,
            };
            into.entry((repo.as_str(), digest.as_str())).or_default().push(record);
        }
        for (manifest, names) in &evidence.contents {
            for name in names {
                facts.referenced_by.entry(name).or_default().push(manifest);
            }
        }
        facts
    }

    /// A push or a restore that proves the presence of a manifest during the whole interval. `None`: the manifest may
    /// be absent.
    pub(super) fn manifest(&self, key: Key, from: Micros, to: Micros) -> Option<&'a Record> {
        let deletes = self.deletes.get(&key).map_or(&[][..], Vec::as_slice);
        let is_undone = |push: &Record| deletes.iter().any(|delete| may_undo(delete, push) && delete.start <= to);
        let pushes = self.manifests.get(&key)?;
        let push = pushes.iter().copied().find(|push| push.end < from && !is_undone(push))?;
        let window = self.evidence.bounds.restore_window;
        let removed_until = to.0.checked_sub(window).filter(|_| window > 0);
        removed_until.is_none_or(|until| !self.has_deleted_owner(key, Micros(until))).then_some(push)
    }

    /// Whether a manifest belongs to one whose delete began until `by`: to an index that lists it, or to its subject.
    /// The registry removes both at the end of the restore window.
    pub(super) fn has_deleted_owner(&self, (repo, digest): Key, by: Micros) -> bool {
        let is_deleted = |owner: &str| {
            let mut deletes = self.deletes.get(&(repo, owner)).into_iter().flatten();
            deletes.any(|delete| delete.start <= by)
        };
        let (mut open, mut seen) = (vec![digest], BTreeSet::new());
        while let Some(digest) = open.pop() {
            let indexes = self.referenced_by.get(digest).into_iter().flatten().copied();
            for owner in indexes.chain(self.evidence.subjects.get(digest).map(String::as_str)) {
                if is_deleted(owner) {
                    return true;
                }
                if seen.insert(owner) {
                    open.push(owner);
                }
            }
        }
        false
    }

    /// The push that made the copies of a manifest's blobs. A restore makes none.
    pub(super) fn origin(&self, key: Key, push: &'a Record) -> &'a Record {
        let is_push = |record: &&Record| !matches!(record.call, Call::Restore { .. });
        let mut pushes = self.manifests.get(&key).into_iter().flatten().copied();
        if is_push(&push) { push } else { pushes.find(is_push).unwrap_or(push) }
    }

    /// A push that proves the presence of a blob during the whole interval: that of a manifest which refers to it, or
    /// its own upload during the lifetime of a blob without a manifest.
    pub(super) fn blob(&self, key: Key, from: Micros, to: Micros) -> Option<&'a Record> {
        self.blob_pushes(key, from, to).first().copied()
    }

    /// All pushes that [`Self::blob`] could return.
    pub(super) fn blob_pushes(&self, (repo, digest): Key, from: Micros, to: Micros) -> Vec<&'a Record> {
        let referencing = self.referenced_by.get(digest).into_iter().flatten();
        let named = referencing.filter_map(|manifest| self.manifest((repo, manifest), from, to));
        let lifetime = self.evidence.bounds.unreferenced_lifetime;
        let uploads = self.blobs.get(&(repo, digest)).into_iter().flatten().copied();
        named
            .chain(uploads.filter(|upload| upload.end < from && to.0 < upload.start.0.saturating_add(lifetime)))
            .collect()
    }

    /// The end of the final pulls.
    fn end(&self) -> Micros {
        Micros(self.evidence.last_end().0.saturating_add(FINAL_PULLS))
    }

    /// Manifests that still exist at the end of the run, with their pushes or restores.
    pub(super) fn remaining(&self) -> impl Iterator<Item = (Key<'a>, &'a Record)> {
        let end = self.end();
        self.manifests.keys().filter_map(move |&key| Some((key, self.manifest(key, end, end)?)))
    }

    /// Blobs that still exist at the end of the run, because the lifetime without a manifest is not over, with the last
    /// upload of each.
    pub(super) fn uploads(&self) -> impl Iterator<Item = (Key<'a>, &'a Record)> {
        let (end, lifetime) = (self.end(), self.evidence.bounds.unreferenced_lifetime);
        let last = |uploads: &Vec<&'a Record>| uploads.iter().copied().max_by_key(|upload| upload.end);
        let all = self.blobs.iter().filter_map(move |(key, uploads)| Some((*key, last(uploads)?)));
        all.filter(move |(_, upload)| end.0 < upload.start.0.saturating_add(lifetime))
    }

    /// All manifests that were ever acknowledged.
    pub(super) fn manifests(&self) -> impl Iterator<Item = Key<'a>> {
        self.manifests.keys().copied()
    }

    /// The blobs of a manifest. The child manifests of an index are not included, because they have their own pushes.
    pub(super) fn blobs_of(&self, (repo, manifest): Key<'a>) -> impl Iterator<Item = Key<'a>> {
        let names = self.evidence.contents.get(manifest).into_iter().flatten();
        let is_blob = |name: &&String| !self.evidence.contents.contains_key(*name);
        names.filter(is_blob).map(move |name| (repo, name.as_str()))
    }
}

/// Whether a delete may take effect after a push. It cannot if it ended before the push began.
pub(super) fn may_undo(delete: &Record, push: &Record) -> bool {
    delete.outcome() == Outcome::Unknown || (delete.is_ok() && push.start <= delete.end)
}

/// The final pulls by repository, digest and node.
pub(super) struct Pulls<'a> {
    evidence: &'a Evidence,
    by_key: BTreeMap<(&'a str, &'a str, usize), &'a FinalPull>,
}

impl<'a> Pulls<'a> {
    /// `None` without any pulls.
    pub(super) fn new(evidence: &'a Evidence) -> Option<Self> {
        let pulls = &evidence.final_state.pulls;
        let by_key = pulls.iter().map(|pull| ((pull.repo.as_str(), pull.digest.as_str(), pull.node), pull)).collect();
        (!pulls.is_empty()).then_some(Self { evidence, by_key })
    }

    /// Describes the failed pulls of a digest. `None`: every node returned the complete and correct content.
    pub(super) fn failures(&self, (repo, digest): Key) -> Option<String> {
        let mut found = BTreeSet::new();
        for node in (0..self.evidence.nodes.len()).filter(|node| !self.evidence.final_state.lost_nodes.contains(node)) {
            let name = self.evidence.name(node);
            match self.by_key.get(&(repo, digest, node)) {
                Some(FinalPull { status: Some(200), correct: true, .. }) => {}
                Some(FinalPull { status: Some(200), .. }) => drop(found.insert(format!("{name} returned wrong bytes"))),
                Some(FinalPull { status: Some(status), .. }) => drop(found.insert(format!("{name} returned {status}"))),
                Some(FinalPull { status: None, .. }) => drop(found.insert(format!("{name} did not respond"))),
                None => drop(found.insert(format!("{name} was not checked"))),
            }
        }
        (!found.is_empty()).then(|| found.into_iter().collect::<Vec<_>>().join(", "))
    }
}
