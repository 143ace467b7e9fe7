//! The transaction of one apply: its writes on top of the view, and operations that several commands share.

use portolan_meta::codec::{encode, read};
use portolan_meta::deletion::new_downtime;
use portolan_meta::events::EventCause;
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, RepoId, StoreId};
use portolan_meta::key;
use portolan_meta::level::{DOWNTIME, level};
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::overlay::Overlay;
use portolan_meta::query;
use portolan_meta::row::{LocationRow, ManifestPlace, ManifestUseRow, NodeRole, PinRow, RepoRow, StoreRow};
use portolan_meta::upstream::{deleted_key, upstream_of};
use portolan_meta::view::{View, ViewError, Writes};
use portolan_oci::{Digest, RepoName};
use serde::Serialize;
use std::collections::BTreeSet;

pub(super) fn refused(refusal: Refusal) -> Result<Outcome, ViewError> {
    Ok(Outcome::Refused(refusal))
}

pub(super) fn too_many(what: &str, limit: usize) -> Refusal {
    Refusal::TooMany { what: what.to_owned(), limit }
}

pub(super) struct ApplyTransaction<'a> {
    overlay: Overlay<'a>,
    /// Log index of the entry. It is the source of repository ids and generations.
    pub(super) index: u64,
    /// The state's clock at this entry.
    pub(super) now_ms: u64,
    /// The proposing node.
    pub(super) proposer: NodeId,
    /// Repositories in which existing tags have changed. If these are leased, the change needs a write intent.
    pub(super) moved_tags: BTreeSet<RepoId>,
    /// The cause in the events of this apply.
    pub(super) cause: EventCause,
}

impl<'a> ApplyTransaction<'a> {
    /// Sets the clock first, so that the apply compares pins with the time of this entry.
    pub(super) fn begin(view: &'a dyn View, index: u64, now_ms: u64, proposer: NodeId) -> Result<Self, ViewError> {
        let mut overlay = Overlay::new(view);
        let stamped_ms = query::clock_ms(view)?;
        if stamped_ms < now_ms {
            overlay.put(Family::Sys, key::CLOCK.to_vec(), now_ms.to_be_bytes().to_vec());
        }
        if let Some(downtime) = new_downtime(view, stamped_ms, now_ms)?
            && level(view)? >= DOWNTIME
        {
            overlay.put(Family::Sys, key::deletion::DOWNTIME.to_vec(), encode(&downtime));
        }

        Ok(Self { overlay, index, now_ms, proposer, moved_tags: BTreeSet::new(), cause: EventCause::Push })
    }

    /// The state with the changes of this apply.
    pub(super) fn view(&self) -> &dyn View {
        &self.overlay
    }

    /// Whether this apply may begin to remove another image.
    pub(super) fn has_room(&self) -> bool {
        self.overlay.rows() < limits::ROWS_PER_DELETION
    }

    /// Whether this apply may also change this number of rows. The first change may always be made.
    pub(super) fn has_room_for(&self, rows: usize) -> bool {
        !self.has_changes() || self.overlay.rows() + rows <= limits::ROWS_PER_DELETION
    }

    /// Whether this apply has changed more than one row. The first one may be that of the clock.
    pub(super) fn has_changes(&self) -> bool {
        self.overlay.rows() > 1
    }

    pub(super) fn into_writes(self) -> Writes {
        self.overlay.into_writes()
    }

    pub(super) fn put<T: Serialize>(&mut self, family: Family, key: Vec<u8>, row: &T) {
        self.overlay.put(family, key, encode(row));
    }

    /// Sets or removes a row of `sys`.
    pub(super) fn set<T: Serialize>(&mut self, key: Vec<u8>, row: Option<&T>) {
        match row {
            Some(row) => self.put(Family::Sys, key, row),
            None => self.delete(Family::Sys, key),
        }
    }

    pub(super) fn put_raw(&mut self, family: Family, key: Vec<u8>, value: Vec<u8>) {
        self.overlay.put(family, key, value);
    }

    pub(super) fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.overlay.delete(family, key);
    }

    /// Deletes up to `limit` rows of `sys` whose keys have a prefix, and returns their number.
    pub(super) fn delete_below(&mut self, prefix: &[u8], limit: usize) -> Result<usize, ViewError> {
        let rows = self.view().scan(Family::Sys, prefix, None, limit)?;
        for (key, _) in &rows {
            self.delete(Family::Sys, key.to_vec());
        }
        Ok(rows.len())
    }

    /// Keeps an upstream from bringing a manifest back: after a purge, and after any deletion during a migration.
    pub(super) fn bar_from_upstream(
        &mut self,
        name: &RepoName,
        digest: &Digest,
        is_purge: bool,
    ) -> Result<(), ViewError> {
        if let Some(row) = upstream_of(self.view(), name)?.filter(|row| is_purge || row.migrates)
            && let Some(repo) = query::repo(self.view(), name)?
        {
            self.put(Family::Sys, deleted_key(repo.id, digest), &row.id);
        }
        Ok(())
    }

    pub(super) fn blob_changed(&mut self, digest: &Digest) {
        self.overlay.blob_changed(*digest);
    }

    /// Records that the set of repositories that show a blob may have changed, and with it the blob's targets.
    pub(super) fn visibility_changed(&mut self, digest: &Digest) {
        self.blob_changed(digest);
    }

    pub(super) fn topology_changed(&mut self) {
        self.overlay.topology_changed();
    }

    /// Returns a repository, and creates it if it does not exist. Its id is the log index, which is unique, so a
    /// command may create only one repository.
    pub(super) fn repo_or_new(&mut self, name: &RepoName) -> Result<RepoRow, ViewError> {
        if let Some(repo) = query::repo(self.view(), name)? {
            return Ok(repo);
        }
        let repo = RepoRow { id: RepoId(self.index), ever_held: false };
        self.put(Family::Repos, key::repo(name), &repo);
        self.put_raw(Family::Repos, key::repo_by_id(repo.id), name.as_str().as_bytes().to_vec());
        Ok(repo)
    }

    /// Pins a blob in a repository for `for_ms` from now, which also shows a hidden one. Never shortens an existing pin.
    pub(super) fn pin(&mut self, digest: &Digest, repo: RepoId, for_ms: u64) -> Result<(), ViewError> {
        self.unhide(digest, repo)?;

        let key = key::pin(digest, repo);
        let until_ms = self.now_ms.saturating_add(for_ms);
        let existing: Option<PinRow> = read(self.view(), Family::Pins, &key)?;
        if existing.as_ref().is_none_or(|existing| existing.until_ms < until_ms) {
            self.put(Family::Pins, key, &PinRow { until_ms });
            if existing.is_none() {
                self.visibility_changed(digest);
            }
        }
        Ok(())
    }

    /// Ends the pin of a blob in a repository. The row stays, because the garbage collection finds the blob by it.
    pub(super) fn end_pin(&mut self, digest: &Digest, repo: RepoId) {
        self.put(Family::Pins, key::pin(digest, repo), &PinRow { until_ms: self.now_ms });
        self.visibility_changed(digest);
    }

    /// Whether a blob has the mark that a client has deleted it, and that the repository keeps it only for its trash.
    pub(super) fn is_hidden(&self, digest: &Digest, repo: RepoId) -> Result<bool, ViewError> {
        Ok(self.view().get(Family::Sys, &key::deletion::hidden_blob(digest, repo))?.is_some())
    }

    /// Removes the mark of a hidden blob.
    pub(super) fn unhide(&mut self, digest: &Digest, repo: RepoId) -> Result<(), ViewError> {
        if self.is_hidden(digest, repo)? {
            self.delete(Family::Sys, key::deletion::hidden_blob(digest, repo));
        }
        Ok(())
    }

    /// Changes the recorded uses of a manifest, which must exist or be in the trash.
    pub(super) fn record_use(
        &mut self,
        place: &ManifestPlace,
        change: impl FnOnce(&mut ManifestUseRow),
    ) -> Result<(), ViewError> {
        let key = key::deletion::uses(place);
        let before: ManifestUseRow = read(self.view(), Family::Manifests, &key)?.unwrap_or_default();
        let mut uses = before.clone();
        change(&mut uses);
        if uses != before {
            self.put(Family::Manifests, key, &uses);
        }
        Ok(())
    }

    pub(super) fn add_location(&mut self, digest: &Digest, store: StoreId, file: FileId, generation: u64) {
        let row = LocationRow { generation };
        self.put(Family::Loc, key::location(digest, store, file), &row);
        self.put(Family::LocByStore, key::location_by_store(store, digest, file), &row);
        self.blob_changed(digest);
    }

    pub(super) fn remove_location(&mut self, digest: &Digest, store: StoreId, file: FileId) {
        self.delete(Family::Loc, key::location(digest, store, file));
        self.delete(Family::LocByStore, key::location_by_store(store, digest, file));
        self.blob_changed(digest);
    }

    /// Whether a file is marked for unlinking. Such a file may disappear at any time, so no location may refer to it
    /// again. File ids are never reused, so only a delayed message can name such a file.
    pub(super) fn must_unlink(&self, store: StoreId, file: FileId) -> Result<bool, ViewError> {
        query::must_unlink(self.view(), store, file)
    }

    /// Returns a refusal if the proposer is not the node of the store. Only that node may report about its files,
    /// because its incarnation distinguishes a delayed message of an earlier start from a current one. A bucket belongs
    /// to all full nodes of its region.
    pub(super) fn check_owner(&self, store: StoreId) -> Result<Option<Outcome>, ViewError> {
        let row: Option<StoreRow> = read(self.view(), Family::Stores, &key::store(store))?;
        Ok(match row {
            Some(StoreRow::Disk { node, .. }) if node == self.proposer => None,
            Some(StoreRow::Bucket(bucket))
                if query::node(self.view(), self.proposer)?
                    .is_some_and(|node| node.role == NodeRole::Full && node.region == bucket.region) =>
            {
                None
            }
            _ => Some(Outcome::Refused(Refusal::ForeignStore)),
        })
    }
}
