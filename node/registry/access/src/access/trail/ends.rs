//! Roles and secrets that end at their time. No command ends them, so the leader looks for them.

use portolan_consensus::Consensus;
use portolan_meta::automatic::AutomaticChange;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{access, query};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::outcome;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// How far a new leader looks back, because the previous one may have missed the last ends.
const OVERLAP_MS: u64 = 60_000;
/// Number of rows that are read at a time.
const PAGE: usize = 1_000;

/// The end of a role or a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RightEnd {
    at_ms: u64,
    change: AutomaticChange,
}

pub(super) struct EndWatch {
    consensus: Arc<Consensus>,
    /// Earlier ends are recorded, here or by another leader.
    checked_ms: u64,
    /// All later ends, by the rows of this revision.
    known: Option<(u64, Vec<RightEnd>)>,
}

impl EndWatch {
    /// Begins with the ends while the whole cluster was down.
    pub(super) fn new(consensus: &Arc<Consensus>) -> Self {
        let checked_ms = consensus.local().read(query::clock_ms).unwrap_or_else(|_| consensus.time().at_ms);
        Self { consensus: Arc::clone(consensus), checked_ms, known: None }
    }

    /// On the leader, returns what has ended since the last call.
    pub(super) async fn next(&mut self) -> Result<Vec<AutomaticChange>, RegistryError> {
        let (leader, now_ms) = (self.consensus.status().leader, self.consensus.time().at_ms);
        if leader != Some(self.consensus.node()) {
            // Without a leader, nobody records ends now.
            if leader.is_some() {
                self.checked_ms = now_ms.saturating_sub(OVERLAP_MS);
            }
            return Ok(Vec::new());
        }
        let (revision, checked_ms) = (self.consensus.access_revision(), self.checked_ms);
        if self.known.as_ref().is_none_or(|(known, _)| *known != revision) {
            let state = self.consensus.local();
            let search = spawn_blocking(move || state.read(|view| ends_after(view, checked_ms)));
            self.known = Some((revision, outcome(search).await??));
        }
        let ends = self.known.iter().flat_map(|(_, ends)| ends);
        let is_new = |end: &&RightEnd| end.at_ms > checked_ms && end.at_ms <= now_ms;
        let ended = ends.filter(is_new).map(|end| end.change.clone()).collect();
        self.checked_ms = checked_ms.max(now_ms);
        Ok(ended)
    }
}

fn ends_after(view: &dyn View, after_ms: u64) -> Result<Vec<RightEnd>, ViewError> {
    let (mut ends, mut last) = (Vec::new(), None);
    loop {
        let page = access::grants(view, None, last, PAGE)?;
        for entry in &page {
            for grant in &entry.row.roles {
                let Some(at_ms) = grant.until_ms.filter(|at_ms| *at_ms > after_ms) else { continue };
                let name = access::principal_name(view, entry.holder)?.unwrap_or_default();
                let change = AutomaticChange::of_account("role.end", name, &format!("role={}", grant.role));
                ends.push(RightEnd { at_ms, change: AutomaticChange { repo: Some(entry.prefix.clone()), ..change } });
            }
        }
        if page.len() < PAGE {
            break;
        }
        last = page.last().map(|entry| (entry.holder, entry.prefix.clone()));
    }
    let mut last = None;
    loop {
        let page = access::principals(view, None, last, PAGE)?;
        for (_, row) in &page {
            for secret in &row.secrets {
                let Some(at_ms) = secret.until_ms.filter(|at_ms| *at_ms > after_ms) else { continue };
                let details = format!("number={}", secret.number);
                let change = AutomaticChange::of_account("secret.end", row.name.clone(), &details);
                ends.push(RightEnd { at_ms, change });
            }
        }
        if page.len() < PAGE {
            return Ok(ends);
        }
        last = page.last().map(|(id, _)| *id);
    }
}
