//! Founds a cluster with one voter from a state on disk: after the loss of a majority, and from a backup. Nothing else
//! may have the folder open.
//!
//! Raft continues from a state that is ahead of an empty log, because a node that has just received a snapshot is in
//! the same position. So a founding needs two things: a state that names its only voter, and a new log with the vote
//! of that node. Without the vote, the entries of the new leader could sort below the state's.
//!
//! The new log begins far behind the old one; see [`portolan_meta::founding::INDEX_GAP`].

use crate::encoding::types::{EncodedProposal, LogEntry, LogId, StoredMembership, Vote, index_of};
use crate::encoding::{decode, encode};
use crate::storage::log_store::VOTE;
use crate::storage::markers::{self, LAST_APPLIED, MEMBERSHIP};
use crate::storage::state_machine::{apply_entries, entry_bytes};
use bytes::Bytes;
use openraft::vote::leader_id_adv::LeaderId;
use openraft::{EntryPayload, Membership};
use portolan_meta::founding::{
    INDEX_GAP, NODE_FAMILIES, recovered, recovered_log, restored, restored_copies, restored_downtime,
};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::recovery::EpochLogEnd;
use portolan_meta::view::{View, ViewError, Writes};
use portolan_meta::{Overlay, codec, query};
use portolan_meta_apply::apply;
use portolan_oci::Digest;
use portolan_store::{PreloadFolder, RaftLog, StateDatabase, StoreConfig, StoreError};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

/// File in a [`folder_before`] with its [`portolan_meta::recovery::GivenUpLog`].
pub const GIVEN_UP_FILE: &str = "given-up.json";

/// Folder of the Raft log in a data folder.
const LOG: &str = "raft";
/// Folder of the state in a data folder.
const STATE: &str = "state";
/// Folder in which the new log is prepared.
const FOUNDING: &str = "founding";
/// Marker with the epoch of a recovery, and with the clock of the state before the node applied its whole log.
const CONFIRMED: &str = "confirmed";
/// Most entries that are applied in one batch.
const BATCH_ENTRIES: usize = 256;
/// Size of the entries at which a batch is applied, and of a page of the log.
const BATCH_BYTES: u64 = 4 << 20;
/// Number of files whose locations are written in one batch.
const COPIES_PER_BATCH: usize = 1_000;
/// The first node of a restored cluster.
const FIRST_NODE: NodeId = NodeId(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayEnd {
    /// Index of the last applied entry; 0 if no entry was ever applied.
    pub index: u64,
    /// The state's clock, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Applies archived proposals with their log indices to a state that [`found_restored`] will use. They have to follow
/// those that the state has. Stops before the first entry that is later than `until_ms`.
///
/// # Errors
/// An entry or the state is damaged.
pub fn replay(
    state: &StateDatabase,
    entries: impl Iterator<Item = io::Result<(u64, Bytes)>>,
    until_ms: Option<u64>,
) -> io::Result<ReplayEnd> {
    apply_all(state, entries.map_while(|archived| archived_entry(archived, until_ms).transpose()))?;
    let (applied, _) = markers::of_state(state)?;
    Ok(ReplayEnd { index: index_of(applied), at_ms: state.read(query::clock_ms).map_err(io::Error::other)? })
}

/// Converts an archived proposal; `None` if it is later than `until_ms`.
fn archived_entry(archived: io::Result<(u64, Bytes)>, until_ms: Option<u64>) -> io::Result<Option<LogEntry>> {
    let (index, bytes) = archived?;
    if let Some(until_ms) = until_ms
        && codec::decode_proposal(&bytes).map_err(io::Error::other)?.at_ms > until_ms
    {
        return Ok(None);
    }
    // An archive does not name the leaders. The founding replaces the marker with this one.
    let log_id = LogId::new(LeaderId { term: 0, node_id: 0 }, index);
    Ok(Some(LogEntry { log_id, payload: EntryPayload::Normal(EncodedProposal { bytes, trace: None }) }))
}

/// Lets a node continue its cluster alone, with a new epoch. Applies its whole log first, also entries that the lost
/// majority may never have confirmed. Moves the old log to [`folder_before`]. After an error or a crash, a repetition
/// with the same epoch continues.
///
/// # Errors
/// The log or the state is damaged or incomplete, or the disk fails.
pub fn recover_folder(data_dir: &Path, storage: &StoreConfig, node: NodeId, epoch: u64) -> io::Result<()> {
    let state = StateDatabase::open(data_dir, storage).map_err(io::Error::other)?;
    let cluster = state.read(query::cluster).map_err(io::Error::other)?;
    if cluster.is_none_or(|cluster| cluster.epoch != epoch) {
        let log = open_log(data_dir, storage)?;
        let since_ms = confirmed_clock(&state, epoch)?;
        apply_log(&log, &state)?;
        let vote: Option<Vote> = log.get_meta(VOTE).map_err(io::Error::other)?.map(|vote| decode(&vote)).transpose()?;
        let (applied, _) = markers::of_state(&state)?;
        let last_term = applied.map_or(0, |applied| applied.leader_id.term);
        let term = vote.map_or(0, |vote| vote.leader_id.term).max(last_term) + 1;
        let mut changes = state.read(|view| recovered(view, node, epoch, since_ms)).map_err(io::Error::other)?;
        let end = state.read(|view| epoch_log_end(view, applied)).map_err(io::Error::other)?;
        changes.rows.extend(state.read(|view| recovered_log(view, end)).map_err(io::Error::other)?);
        write_founding(&state, &changes, node, (term, index_of(applied) + INDEX_GAP))?;
    }
    make_durable(&state)?;
    let vote = vote_of_founder(&state, node)?;
    drop(state);
    replace_log(data_dir, storage, &folder_before(data_dir, epoch).join(LOG), &vote)
}

/// Lets a node follow another one that has begun this epoch: moves its log and its state to [`folder_before`], so that
/// it loads the state of the other one before it takes part in Raft. After an error or a crash, a repetition continues.
///
/// # Errors
/// The disk fails.
pub fn give_up_folder(data_dir: &Path, storage: &StoreConfig, epoch: u64) -> io::Result<()> {
    // As long as this folder exists, a start has to load a state.
    PreloadFolder::open(data_dir).map_err(io::Error::other)?;
    let before = folder_before(data_dir, epoch);
    for part in [STATE, LOG] {
        if !before.join(part).try_exists()? {
            move_folder(&data_dir.join(part), &before.join(part))?;
        }
    }
    // A data folder without these databases counts as damaged.
    drop(RaftLog::open(data_dir, storage).map_err(io::Error::other)?);
    drop(StateDatabase::open(data_dir, storage).map_err(io::Error::other)?);
    Ok(())
}

/// Makes the state in a folder the start of a new cluster, whose first node has the id 1, and creates its log. `index`
/// is the last log index of the backup, and `copies` are the restored files of blobs: on the disk of that node, or in
/// `bucket`, which comes with its rows. After a failure, begin again with an empty folder.
///
/// # Errors
/// The state is damaged, or the disk fails.
pub fn found_restored(
    data_dir: &Path,
    storage: &StoreConfig,
    cluster_id: &str,
    index: u64,
    copies: &[(Digest, FileId)],
    bucket: Option<(StoreId, Writes)>,
) -> io::Result<()> {
    let (store, store_rows) = bucket.unwrap_or_else(|| (FIRST_NODE.into(), Writes::default()));
    let state = StateDatabase::open(data_dir, storage).map_err(io::Error::other)?;
    for family in NODE_FAMILIES {
        state.clear(family).map_err(io::Error::other)?;
    }
    for page in copies.chunks(COPIES_PER_BATCH) {
        let locations = state.read(|view| restored_copies(view, store, page)).map_err(io::Error::other)?;
        state.write(&locations, &[]).map_err(io::Error::other)?;
    }
    let mut changes = state.read(|view| restored(view, cluster_id)).map_err(io::Error::other)?;
    changes.rows.extend(store_rows.rows);
    changes.rows.extend(state.read(|view| restored_downtime(view, crate::clock::wall_ms())).map_err(io::Error::other)?);
    write_founding(&state, &changes, FIRST_NODE, (1, index + INDEX_GAP))?;
    make_durable(&state)?;
    create_log(data_dir, storage, &vote_of_founder(&state, FIRST_NODE)?)
}

/// Calls `read` with the state that a stopped node would have if all entries of its log had been committed. Changes
/// neither the state nor the log, so the node can still be started.
///
/// # Errors
/// The folder has no state or no log, or they are damaged.
pub fn read_stopped_node<R>(
    data_dir: &Path,
    storage: &StoreConfig,
    read: impl FnOnce(&dyn View) -> R,
) -> io::Result<R> {
    require(&data_dir.join(STATE).join("CURRENT-STATE"))?;
    let log = open_log(data_dir, storage)?;
    let state = StateDatabase::open(data_dir, storage).map_err(io::Error::other)?;
    let latest = state.latest();
    let mut overlay = Overlay::new(&latest);
    for entry in unapplied(&log, &state)? {
        let entry = entry?;
        if let EntryPayload::Normal(request) = entry.payload {
            let proposal = codec::decode_proposal(&request.bytes).map_err(io::Error::other)?;
            let (writes, _) = apply(&overlay, entry.log_id.index, &proposal).map_err(io::Error::other)?;
            overlay.absorb(writes);
        }
    }
    Ok(read(&overlay))
}

/// Returns the end of the log of a stopped node; `None` if the node belongs to no cluster yet.
///
/// # Errors
/// See [`read_stopped_node`].
pub fn stopped_log_end(data_dir: &Path, storage: &StoreConfig) -> io::Result<Option<EpochLogEnd>> {
    let last = last_log_id(data_dir, storage)?;
    read_stopped_node(data_dir, storage, |view| epoch_log_end(view, last))?.map_err(io::Error::other)
}

fn last_log_id(data_dir: &Path, storage: &StoreConfig) -> io::Result<Option<LogId>> {
    require(&data_dir.join(STATE).join("CURRENT-STATE"))?;
    let log = open_log(data_dir, storage)?;
    let state = StateDatabase::open(data_dir, storage).map_err(io::Error::other)?;

    let (mut last, _) = markers::of_state(&state)?;
    for entry in unapplied(&log, &state)? {
        last = Some(entry?.log_id);
    }
    Ok(last)
}

fn epoch_log_end(view: &dyn View, last: Option<LogId>) -> Result<Option<EpochLogEnd>, ViewError> {
    Ok(query::cluster(view)?.zip(last).map(|(cluster, last)| EpochLogEnd {
        epoch: cluster.epoch,
        term: last.leader_id.term,
        leader: NodeId(last.leader_id.node_id),
        index: last.index,
    }))
}

/// Returns the folder for the data that a node gives up when it begins or follows an epoch.
#[must_use]
pub fn folder_before(data_dir: &Path, epoch: u64) -> PathBuf {
    data_dir.join(format!("before-{epoch}"))
}

/// Opens an existing log. A new one in its place would hide that acknowledged entries are missing.
fn open_log(data_dir: &Path, storage: &StoreConfig) -> io::Result<Arc<RaftLog>> {
    require(&data_dir.join(LOG).join("CURRENT"))?;
    RaftLog::open(data_dir, storage).map_err(io::Error::other)
}

fn require(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display())))
}

/// Returns the clock of the state before a recovery applies the rest of the log. A leader that was cut off appends
/// entries that nobody confirms, while the others may already accept pushes with earlier times. The marker keeps the
/// time for a repetition.
fn confirmed_clock(state: &StateDatabase, epoch: u64) -> io::Result<u64> {
    let stored = state.marker(CONFIRMED).map_err(io::Error::other)?;
    match stored.map(|stored| decode::<(u64, u64)>(&stored)).transpose()? {
        Some((known, clock_ms)) if known == epoch => Ok(clock_ms),
        _ => {
            let clock_ms = state.read(query::clock_ms).map_err(io::Error::other)?;
            let marker = (CONFIRMED, encode(&(epoch, clock_ms))?);
            state.write(&Writes::default(), &[marker]).map_err(io::Error::other)?;
            Ok(clock_ms)
        }
    }
}

/// Applies the entries that a state lacks.
fn apply_log(log: &RaftLog, state: &StateDatabase) -> io::Result<()> {
    apply_all(state, unapplied(log, state)?)
}

/// Applies entries in batches, as Raft does. A crash leaves the state after one of them.
fn apply_all(state: &StateDatabase, entries: impl Iterator<Item = io::Result<LogEntry>>) -> io::Result<()> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for entry in entries {
        let entry = entry?;
        bytes += entry_bytes(&entry);
        batch.push(entry);
        if batch.len() >= BATCH_ENTRIES || bytes >= BATCH_BYTES {
            apply_entries(state, std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    apply_entries(state, batch)
}

/// Returns the entries that follow a state, page by page. The last item is an error if one of them is missing.
fn unapplied(log: &RaftLog, state: &StateDatabase) -> io::Result<impl Iterator<Item = io::Result<LogEntry>>> {
    let (applied, _) = markers::of_state(state)?;
    let purged: Option<LogId> =
        log.purge_marker().map_err(io::Error::other)?.map(|marker| decode(&marker)).transpose()?;
    if index_of(purged) > index_of(applied) {
        return Err(missing(index_of(applied) + 1));
    }
    let mut next = applied.map_or(0, |applied| applied.index + 1);
    let mut page = Vec::new().into_iter();
    Ok(std::iter::from_fn(move || {
        if page.as_slice().is_empty() {
            match log.entries(next, u64::MAX, BATCH_BYTES) {
                Ok(entries) => page = entries.into_iter(),
                Err(error) => return Some(Err(io::Error::other(error))),
            }
        }
        let (index, bytes) = page.next()?;
        if index != next {
            return Some(Err(missing(next)));
        }
        next += 1;
        Some(decode(&bytes))
    }))
}

fn missing(index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("entry {index} is missing from the log"))
}

/// Writes the changes of a founding. The state then looks as if `node` had elected itself in this term, and had written
/// the entry at this index.
fn write_founding(state: &StateDatabase, changes: &Writes, node: NodeId, (term, index): (u64, u64)) -> io::Result<()> {
    let log_id = LogId::new(LeaderId { term, node_id: node.0 }, index);
    let membership = Membership::new_with_defaults(vec![BTreeSet::from([node.0])], []);
    let membership = StoredMembership::new(Some(log_id), membership);
    let markers = [(LAST_APPLIED, encode(&log_id)?), (MEMBERSHIP, encode(&membership)?)];
    state.write(changes, &markers).map_err(io::Error::other)
}

/// Makes the state durable with a checkpoint, which is also the snapshot that Raft needs where its log begins.
fn make_durable(state: &StateDatabase) -> io::Result<()> {
    let (applied, _) = markers::of_state(state)?;
    let newest = state.current_checkpoint().map(|checkpoint| markers::of_checkpoint(&checkpoint)).transpose()?;
    if newest.is_none_or(|newest| newest.last_log_id != applied) {
        state.checkpoint().map_err(io::Error::other)?;
    }
    Ok(())
}

/// Returns the vote of the node in the term in which it has founded the cluster.
fn vote_of_founder(state: &StateDatabase, node: NodeId) -> io::Result<Vote> {
    let (applied, _) = markers::of_state(state)?;
    Ok(Vote::new(applied.map_or(0, |applied| applied.leader_id.term), node.0))
}

fn create_log(data_dir: &Path, storage: &StoreConfig, vote: &Vote) -> io::Result<()> {
    let log = RaftLog::open(data_dir, storage).map_err(io::Error::other)?;
    let (done, flushed) = mpsc::channel();
    let done = Box::new(move |result: Result<(), StoreError>| {
        // The receiver waits for this result.
        let _ = done.send(result);
    });
    log.put_meta(VOTE, &encode(vote)?, done).map_err(io::Error::other)?;
    flushed.recv().map_err(io::Error::other)?.map_err(io::Error::other)
}

/// Moves the old log to `before`, and a new one in its place. Each step is complete once its result is there, so a
/// repetition after a crash continues with the next one.
fn replace_log(data_dir: &Path, storage: &StoreConfig, before: &Path, vote: &Vote) -> io::Result<()> {
    let (current, founding) = (data_dir.join(LOG), data_dir.join(FOUNDING));
    let new = founding.join(LOG);
    if !before.try_exists()? {
        remove_dir(&founding)?;
        create_log(&founding, storage, vote)?;
        sync_dir(&founding)?;
        move_folder(&current, before)?;
    }
    if new.try_exists()? {
        move_folder(&new, &current)?;
    }
    remove_dir(&founding)
}

/// Moves a folder within a data folder; durable on return.
fn move_folder(from: &Path, to: &Path) -> io::Result<()> {
    let failed = |error: io::Error| {
        io::Error::new(error.kind(), format!("cannot move {} to {}: {error}", from.display(), to.display()))
    };
    let parents = [to, from].map(|path| path.parent().unwrap_or(path));
    fs::create_dir_all(parents[0]).map_err(failed)?;
    fs::rename(from, to).map_err(failed)?;
    for parent in parents {
        sync_dir(parent).map_err(failed)?;
    }
    Ok(())
}

fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn remove_dir(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Arc, Bytes, EncodedProposal, EntryPayload, LeaderId, LogEntry, LogId, NodeId, Path, RaftLog, StateDatabase,
        StoreConfig, apply_entries, apply_log, confirmed_clock, encode, mpsc, query, recover_folder, stopped_log_end,
    };
    use portolan_meta::codec::encode_proposal;
    use portolan_meta::command::{Command, Proposal, ProposalKey};
    use portolan_meta::level::NEWEST;
    use portolan_meta::recovery::{EpochLogEnd, GivenUpLog, recovery};
    use portolan_meta::row::GivenUpFolder;

    fn entry(index: u64, at_ms: u64) -> LogEntry {
        let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: index, settled_below: 0 };
        let command = Command::InitCluster { cluster_id: "c".to_owned(), epoch: 0, level: NEWEST };
        let bytes = Bytes::from(encode_proposal(&Proposal { key, at_ms, command }));
        let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, index);
        LogEntry { log_id, payload: EntryPayload::Normal(EncodedProposal { bytes, trace: None }) }
    }

    /// A node that has applied one entry, and whose log has another one of a later time.
    fn stopped_node(folder: &Path) -> (Arc<RaftLog>, Arc<StateDatabase>) {
        let storage = StoreConfig::default();
        let log = RaftLog::open(folder, &storage).expect("cannot open the log");
        let state = StateDatabase::open(folder, &storage).expect("cannot open the state");
        apply_entries(&state, vec![entry(1, 1_000)]).expect("cannot apply an entry");
        let rows = [entry(1, 1_000), entry(2, 9_000)];
        let rows = rows.map(|entry| (entry.log_id.index, encode(&entry).expect("cannot encode an entry")));
        let (done, flushed) = mpsc::channel();
        log.append(rows, Box::new(move |result| done.send(result).expect("the test waits"))).expect("cannot append");
        flushed.recv().expect("the log was closed").expect("cannot sync the log");
        (log, state)
    }

    #[test]
    fn images_may_be_missing_since_the_last_entry_that_was_certainly_committed() {
        for is_repetition in [false, true] {
            let folder = tempfile::tempdir().expect("cannot create a folder");
            let (log, state) = stopped_node(folder.path());
            if is_repetition {
                assert_eq!(confirmed_clock(&state, 8).expect("cannot read the clock"), 1_000);
                apply_log(&log, &state).expect("cannot apply the log");
            }
            drop((log, state));
            recover_folder(folder.path(), &StoreConfig::default(), NodeId(1), 8).expect("cannot recover the folder");
            let state = StateDatabase::open(folder.path(), &StoreConfig::default()).expect("cannot open the state");
            let (row, clock_ms) = state.read(|view| (recovery(view), query::clock_ms(view)));
            let row = row.expect("a valid row").expect("a recovery");
            assert_eq!((row.at_ms, clock_ms.expect("a valid row")), (1_000, 9_000), "{is_repetition}");
        }
    }

    #[test]
    fn a_member_has_lost_nothing_unless_its_log_ends_later_than_the_recovered_one() {
        let folder = tempfile::tempdir().expect("cannot create a folder");
        let storage = StoreConfig::default();
        drop(stopped_node(folder.path()));
        let end = stopped_log_end(folder.path(), &storage).expect("cannot read the folder").expect("a log");
        assert_eq!(end, EpochLogEnd { epoch: 0, term: 1, leader: NodeId(1), index: 2 });

        recover_folder(folder.path(), &storage, NodeId(1), 8).expect("cannot recover the folder");
        let state = StateDatabase::open(folder.path(), &storage).expect("cannot open the state");
        for (end, expected) in [
            (Some(end), true),
            (Some(EpochLogEnd { index: 1, ..end }), true),
            (Some(EpochLogEnd { index: 3, ..end }), false),
            (Some(EpochLogEnd { term: 2, index: 1, ..end }), false),
            (None, false),
        ] {
            let log = GivenUpLog { folder: GivenUpFolder { node: NodeId(2), epoch: 8 }, end };
            assert_eq!(state.read(|view| log.is_recovered(view)).expect("a valid row"), expected, "{end:?}");
        }
    }
}
