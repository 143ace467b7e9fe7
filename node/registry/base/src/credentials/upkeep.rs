//! The controller of the data keys. Each node fetches keys, removes abandoned ones, and erases plain credentials. The
//! leader takes one step of a rotation at a time: add a key, activate it, encrypt a value again.

use super::exchange::KeyExchange;
use crate::error::RegistryError;
use crate::state::{StateReader, StateWriter};
use futures::future::join_all;
use parking_lot::Mutex;
use portolan_keyring::{DataKey, Keyring};
use portolan_meta::command::Command;
use portolan_meta::keyring::{DataKeyId, KeyringCommand, KeyringRow, Sealed, all_sealed, keyring};
use portolan_meta::row::{NodeState, ProviderRow};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{access, level, query};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause of a controller that has nothing to propose.
pub(super) const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// The keys and the credentials in one state.
pub(super) struct KeyringState {
    pub(super) row: KeyringRow,
    pub(super) sealed: Vec<(String, Sealed)>,
    /// The providers whose rows have a plain secret.
    pub(super) plain: Vec<(String, ProviderRow)>,
}

impl KeyringState {
    pub(super) fn read(view: &dyn View) -> Result<Self, ViewError> {
        let mut plain = access::providers(view)?;
        plain.retain_mut(|(_, row)| row.secret_mut().is_some());
        Ok(Self { row: keyring(view)?, sealed: all_sealed(view)?, plain })
    }

    pub(super) fn keys_in_use(&self) -> Vec<DataKeyId> {
        let ids = self.sealed.iter().map(|(_, value)| &value.key).chain(self.row.active()).chain(&self.row.next);
        let exposed = self.row.encryption.as_ref().map_or(self.row.keys.len(), |row| row.exposed_keys);
        let of_files = self.row.keys.iter().skip(exposed).map(|(id, _)| id);
        ids.chain(of_files).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    pub(super) fn unreadable(&self, keys: &Keyring) -> Vec<String> {
        self.sealed.iter().filter(|(_, value)| keys.get(&value.key).is_none()).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_rotating(&self, keys: &Keyring) -> bool {
        self.row.needs_key() || self.row.next.is_some() || self.next_encryption(keys).is_some()
    }

    /// Encrypts one of the credentials that do not use the active key yet.
    fn next_encryption(&self, keys: &Keyring) -> Option<KeyringCommand> {
        let id = self.row.active()?;
        let key = keys.get(id)?;
        if let Some((provider, mut row)) = self.plain.first().cloned() {
            let value = key.encrypt(&row.secret_name(&provider), row.secret_mut().as_ref()?.as_bytes());
            return Some(KeyringCommand::SealProvider { provider, value });
        }
        self.sealed.iter().filter(|(_, old)| old.key != *id).find_map(|(name, old)| {
            let value = key.encrypt(name, keys.decrypt(name, old)?.expose());
            Some(KeyringCommand::ReplaceSealed { name: name.clone(), nonce: old.nonce, value })
        })
    }
}

/// What has become of the keys that a node stored before their activation.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingVerdict {
    /// The keys that are not pending any more.
    settled: Vec<DataKeyId>,
    /// Those of them that encrypt nothing.
    abandoned: Vec<DataKeyId>,
}

impl PendingVerdict {
    fn of(pending: BTreeMap<DataKeyId, u64>, row: &KeyringRow, epoch: u64) -> Self {
        let mut verdict = Self::default();
        for (id, stored_in) in pending.into_iter().filter(|(id, _)| row.next.as_ref() != Some(id)) {
            // The part of the history that a recovery has lost may have activated the key.
            if stored_in == epoch && row.number_of(&id).is_none() {
                verdict.abandoned.push(id.clone());
            }
            verdict.settled.push(id);
        }
        verdict
    }
}

pub(super) struct KeyUpkeep {
    pub(super) exchange: Arc<KeyExchange>,
    pub(super) reader: Arc<StateReader>,
    pub(super) writer: StateWriter,
    /// The credentials whose keys no other node has shared.
    pub(super) unreadable: Mutex<Vec<String>>,
}

impl KeyUpkeep {
    /// Returns whether it has changed the state.
    pub(super) async fn step(&self) -> Result<bool, RegistryError> {
        let KeyExchange { consensus, keys, erased_until, .. } = &*self.exchange;
        if consensus.local().read(level::level)? < level::KEYRING {
            return Ok(false);
        }
        let state = consensus.local().read(KeyringState::read)?;
        // Repeated at each start, which costs one snapshot and needs no record on the disk.
        if let Some(index) = state.row.plain_until
            && state.plain.is_empty()
            && erased_until.load(Ordering::Relaxed) < index
            && consensus.erase_providers(index)
        {
            erased_until.store(index, Ordering::Relaxed);
        }
        self.exchange.protect(&state.row).await?;
        // Older keys come along. The search for a lost one ends when nothing uses it any more.
        if !self.exchange.missing(&state.keys_in_use()).is_empty() {
            self.exchange.fetch_missing().await?;
        }
        *self.unreadable.lock() = state.unreadable(keys);
        if !state.is_rotating(keys) || !consensus.status().is_leader() {
            return self.settle_pending(&state.row).await.map(|()| false);
        }
        let Some(command) = self.next_command(&state).await? else { return Ok(false) };
        self.writer.commit(Command::Keyring(command)).await.map(|()| true)
    }

    /// Removes the keys that were never activated: a change of the settings, another leader or a lost proposal has
    /// abandoned them. No node fetches such a key again, so its line would stay under a master key that is lost later.
    async fn settle_pending(&self, local: &KeyringRow) -> Result<(), RegistryError> {
        let pending = self.exchange.keys.pending.all();
        if pending.keys().all(|id| local.next.as_ref() == Some(id)) {
            return Ok(());
        }
        // A state that lags may not list a key that is active.
        let row = self.reader.linearizable().await?.read(keyring)?;
        let PendingVerdict { settled, abandoned } =
            PendingVerdict::of(pending, &row, self.exchange.consensus.status().epoch);
        let change = move |keys: &Keyring| {
            if !abandoned.is_empty() {
                keys.remove(&abandoned)?;
            }
            keys.pending.settle(&settled)
        };
        Ok(self.exchange.change_file(change).await?)
    }

    async fn next_command(&self, state: &KeyringState) -> Result<Option<KeyringCommand>, RegistryError> {
        // A next key that no node has shared was lost with the previous leader.
        if state.row.needs_key() || !self.exchange.missing(&state.row.next).is_empty() {
            let (key, is_protected) = (DataKey::generate(), state.row.encryption.is_some());
            let command = KeyringCommand::AddKey { id: key.id(), replaces: state.row.next.clone(), is_protected };
            self.exchange.save(&state.row, vec![key]).await?;
            return Ok(Some(command));
        }
        Ok(match &state.row.next {
            Some(id) => self.is_distributed(id).await?.then(|| KeyringCommand::ActivateKey(id.clone())),
            None => state.next_encryption(&self.exchange.keys),
        })
    }

    /// Whether a key is as durable as a committed entry, and each node that serves clients can use it.
    async fn is_distributed(&self, id: &DataKeyId) -> Result<bool, RegistryError> {
        let status = self.exchange.consensus.status();
        let mut nodes = self.exchange.consensus.local().read(query::nodes)?;
        nodes.retain(|node| node.state == NodeState::Up || status.answers(node.id));
        let answers = join_all(nodes.iter().map(|node| self.exchange.check(node.id, std::slice::from_ref(id)))).await;
        let voters = nodes.iter().filter(|node| status.voters.contains(&node.id)).count();
        Ok(voters >= status.majority()
            && answers.into_iter().all(|answer| answer.is_ok_and(|keys| keys.missing.is_empty())))
    }
}

#[cfg(test)]
mod tests {
    use super::{DataKeyId, KeyringRow, PendingVerdict};

    #[test]
    fn only_an_unlisted_key_of_this_epoch_is_abandoned() {
        let id = |name: &str| DataKeyId(name.to_owned());
        let row = KeyringRow { keys: vec![(id("active"), 1)], next: Some(id("next")), ..KeyringRow::default() };
        let pending = [(id("active"), 5), (id("next"), 5), (id("unlisted"), 5), (id("of a lost history"), 0)];
        let settled = ["active", "of a lost history", "unlisted"].map(id).into();
        assert_eq!(
            PendingVerdict::of(pending.into(), &row, 5),
            PendingVerdict { settled, abandoned: vec![id("unlisted")] }
        );
    }
}
