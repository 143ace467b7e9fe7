//! The rows about access that this node has applied, and the answers that follow from them.
//!
//! An answer counts for one revision of the rows. A cache takes the revision first and reads the rows afterwards: then
//! a change in between makes the answer outdated, never the other way round.

use super::blocked::{BlockedSecret, BlockedSecrets};
use lru::LruCache;
use parking_lot::Mutex;
use portolan_auth::PrincipalRef;
use portolan_consensus::Consensus;
use portolan_meta::access::{self, FoundGrant};
use portolan_meta::id::PrincipalId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{AccessMode, AccessRow, Role};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateReader;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::timeout;

/// Number of cached questions for grants.
const GRANT_ENTRIES: NonZeroUsize = NonZeroUsize::new(10_000).expect("not zero");
/// Time for which a node waits for the newest state after its start. It waits again while it reaches a majority, up to
/// this many times in all: then it is only slow, or an election is running.
const CATCH_UP: Duration = Duration::from_secs(3);
const CATCH_UP_ROUNDS: usize = 5;
/// The mode and the revision that it belongs to share an atomic number. The mode has this many bits.
const MODE_BITS: u32 = 2;

pub struct AccessRows {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    pub(crate) blocked: BlockedSecrets,
    /// The subjects of a client without credentials.
    anyone: Arc<[PrincipalId]>,
    /// See [`Self::catch_up`].
    caught_up: OnceCell<()>,
    /// Whether the state has the record of the cluster's creation.
    is_founded: AtomicBool,
    /// The committed mode, and the revision that it belongs to.
    mode: AtomicU64,
    /// See [`AccessRow::cut_off_limit_ms`]; `u64::MAX` for none. Written before the mode.
    cut_off_limit_ms: AtomicU64,
    grants: Mutex<LruCache<GrantQuestion, KnownGrant>>,
}

/// Whether a principal has a role.
#[derive(PartialEq, Eq, Hash)]
struct GrantQuestion {
    principal: PrincipalId,
    target: RepoPrefix,
    needed: Role,
}

struct KnownGrant {
    revision: u64,
    /// The principals whose grants were looked up. An identity that is older than the revision may have other groups.
    subjects: Arc<[PrincipalId]>,
    found: Option<FoundGrant>,
}

impl KnownGrant {
    /// Most grants have no end, so the time is read only if necessary.
    fn counts(&self, revision: u64, subjects: &Arc<[PrincipalId]>, now_ms: impl FnOnce() -> u64) -> bool {
        let ends_ms = self.found.as_ref().and_then(|found| found.until_ms);
        self.revision == revision && self.subjects == *subjects && ends_ms.is_none_or(|ends_ms| now_ms() < ends_ms)
    }
}

impl AccessRows {
    pub(crate) fn new(consensus: &Arc<Consensus>, reader: &Arc<StateReader>, blocked: BlockedSecrets) -> Self {
        Self {
            consensus: Arc::clone(consensus),
            reader: Arc::clone(reader),
            blocked,
            anyone: Arc::new([PrincipalId::ANYONE]),
            caught_up: OnceCell::new(),
            is_founded: AtomicBool::new(false),
            mode: AtomicU64::new(u64::MAX),
            cut_off_limit_ms: AtomicU64::new(u64::MAX),
            grants: Mutex::new(LruCache::sparse(GRANT_ENTRIES)),
        }
    }

    /// Rises with each change that may affect a decision.
    pub fn revision(&self) -> u64 {
        self.consensus.access_revision() + self.blocked.revision()
    }

    /// The cluster's time, which ends tokens, secrets and grants.
    pub fn now_ms(&self) -> u64 {
        self.consensus.expiry_time_ms()
    }

    /// Reads the state that this node has applied.
    pub fn read<R>(&self, read: impl FnOnce(&dyn View) -> R) -> R {
        self.reader.local().read(read)
    }

    /// Waits until this node has applied everything that was committed before this call.
    pub async fn confirm(&self) -> Result<(), RegistryError> {
        self.reader.linearizable().await.map(|_| ())
    }

    /// Waits after the start of the node until it has the newest state: while it was down, an admin may have enforced
    /// the roles. Without a leader, the node soon decides by the state that it has.
    pub(crate) async fn catch_up(&self) {
        if !self.caught_up.initialized() {
            // On the heap, so that all later requests stay small.
            Box::pin(self.caught_up.get_or_init(|| self.wait_for_newest())).await;
        }
    }

    async fn wait_for_newest(&self) {
        let confirmed = async { while matches!(self.reader.barrier().await, Err(RegistryError::NotConfirmed)) {} };
        if !is_confirmed_in_time(confirmed, CATCH_UP, || self.consensus.reaches_majority()).await {
            tracing::info!(
                "no leader confirms the state of this node; it decides by the users and roles that it knows"
            );
        }
    }

    /// Whether the state belongs to a cluster. An empty state looks like one in the mode `open`.
    pub(crate) fn is_founded(&self) -> Result<bool, ViewError> {
        if !self.is_founded.load(Ordering::Relaxed) && self.read(query::cluster)?.is_some() {
            self.is_founded.store(true, Ordering::Relaxed);
        }
        Ok(self.is_founded.load(Ordering::Relaxed))
    }

    /// The committed mode of the cluster.
    pub fn mode(&self) -> Result<AccessMode, ViewError> {
        let (revision, known) = (self.revision(), self.mode.load(Ordering::Acquire));
        if known >> MODE_BITS == revision {
            return Ok(unpacked(known));
        }
        let AccessRow { mode, cut_off_limit_ms, .. } = self.read(access::settings)?;
        self.cut_off_limit_ms.store(cut_off_limit_ms.unwrap_or(u64::MAX), Ordering::Relaxed);
        self.mode.store(packed(revision, mode), Ordering::Release);
        Ok(mode)
    }

    /// How long a node without a leader serves clients with credentials, as of the last call of [`Self::mode`].
    pub(crate) fn cut_off_limit_ms(&self) -> Option<u64> {
        Some(self.cut_off_limit_ms.load(Ordering::Relaxed)).filter(|limit| *limit != u64::MAX)
    }

    /// The subjects of a client without credentials.
    pub(crate) const fn anyone(&self) -> &Arc<[PrincipalId]> {
        &self.anyone
    }

    /// [`access::find_grant`] with a cache. The first subject is the principal itself.
    pub fn find(
        &self,
        subjects: &Arc<[PrincipalId]>,
        target: &RepoPrefix,
        needed: Role,
    ) -> Result<Option<FoundGrant>, ViewError> {
        let revision = self.revision();
        let principal = subjects.first().copied().unwrap_or(PrincipalId::ANYONE);
        let question = GrantQuestion { principal, target: target.clone(), needed };
        let known = self.grants.lock().get(&question).and_then(|known| {
            let counts = known.counts(revision, subjects, || self.now_ms());
            counts.then(|| known.found.clone())
        });
        if let Some(found) = known {
            return Ok(found);
        }
        let now_ms = self.now_ms();
        let found = self.read(|view| access::find_grant(view, subjects, target, needed, now_ms))?;
        let known = KnownGrant { revision, subjects: Arc::clone(subjects), found: found.clone() };
        self.grants.lock().put(question, known);
        Ok(found)
    }

    /// The current subjects of a principal, whose identity may be older than the state.
    pub(crate) fn subjects(&self, principal: &PrincipalRef) -> Result<Arc<[PrincipalId]>, ViewError> {
        let row = self.read(|view| access::principal(view, principal.id))?;
        Ok(row.map_or_else(|| Arc::clone(&principal.subjects), |row| access::subjects(principal.id, &row).into()))
    }

    /// Whether a secret was revoked at this node while it had no leader.
    pub(crate) fn is_blocked(&self, principal: PrincipalId, secret: u32) -> bool {
        self.blocked.contains(BlockedSecret { principal, secret })
    }
}

const fn packed(revision: u64, mode: AccessMode) -> u64 {
    let mode = match mode {
        AccessMode::Open => 0,
        AccessMode::Rehearse => 1,
        AccessMode::Enforce => 2,
    };
    (revision << MODE_BITS) | mode
}

const fn unpacked(packed: u64) -> AccessMode {
    match packed & ((1 << MODE_BITS) - 1) {
        0 => AccessMode::Open,
        1 => AccessMode::Rehearse,
        _ => AccessMode::Enforce,
    }
}

async fn is_confirmed_in_time(
    confirmed: impl Future<Output = ()>,
    round: Duration,
    reaches_majority: impl Fn() -> bool,
) -> bool {
    let mut confirmed = pin!(confirmed);
    for _ in 0..CATCH_UP_ROUNDS {
        if timeout(round, &mut confirmed).await.is_ok() {
            return true;
        }
        if !reaches_majority() {
            break;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::{Duration, KnownGrant, MODE_BITS, is_confirmed_in_time, packed, unpacked};
    use portolan_meta::access::FoundGrant;
    use portolan_meta::id::PrincipalId;
    use portolan_meta::policy::RepoPrefix;
    use portolan_meta::row::{AccessMode, GrantPlace, Role};
    use std::sync::Arc;
    use tokio::sync::watch;

    #[test]
    fn the_mode_is_stored_with_its_revision() {
        for mode in [AccessMode::Open, AccessMode::Rehearse, AccessMode::Enforce] {
            for revision in [0, 7, 1 << 40] {
                assert_eq!((packed(revision, mode) >> MODE_BITS, unpacked(packed(revision, mode))), (revision, mode));
            }
        }
    }

    #[test]
    fn a_known_grant_counts_until_it_ends_or_a_row_changes() {
        let subjects = |ids: &[u64]| -> Arc<[PrincipalId]> { ids.iter().copied().map(PrincipalId).collect() };
        let place = GrantPlace { holder: PrincipalId(9), prefix: RepoPrefix::default(), role: Role::Reader };
        let ending = Some(FoundGrant { place, until_ms: Some(100) });
        for (found, revision, now_ms, own, counts) in [
            (ending.clone(), 5, 99, &[9, 1, 0][..], true),
            (ending.clone(), 5, 100, &[9, 1, 0], false),
            (ending.clone(), 6, 99, &[9, 1, 0], false),
            // The principal has left a group meanwhile.
            (ending, 5, 99, &[9, 4, 1, 0], false),
            (None, 5, u64::MAX, &[9, 1, 0], true),
            (None, 6, 0, &[9, 1, 0], false),
        ] {
            let known = KnownGrant { revision: 5, subjects: subjects(&[9, 1, 0]), found };
            assert_eq!(known.counts(revision, &subjects(own), || now_ms), counts, "{revision} {now_ms} {own:?}");
        }
    }

    #[tokio::test]
    async fn only_a_node_that_reaches_a_majority_waits_longer_for_the_newest_state() {
        for (needed_rounds, reaches_majority, expected) in
            [(0, false, (true, 0)), (3, false, (false, 1)), (3, true, (true, 3)), (9, true, (false, 5))]
        {
            let (rounds, mut ended) = watch::channel(0);
            let confirmed = async { drop(ended.wait_for(|rounds| *rounds >= needed_rounds).await) };
            let end_round = || {
                rounds.send_modify(|rounds| *rounds += 1);
                reaches_majority
            };

            let is_confirmed = is_confirmed_in_time(confirmed, Duration::from_millis(1), end_round).await;

            assert_eq!((is_confirmed, *rounds.borrow()), expected, "{needed_rounds} rounds, {reaches_majority}");
        }
    }
}
