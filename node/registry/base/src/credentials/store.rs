//! Encrypts and decrypts credentials, and serves the operators of the keyring.

use super::exchange::KeyExchange;
use super::report::{DataKeysReport, EncryptionReport, NodeKeysReport};
use super::upkeep::{IDLE_PAUSE, KeyUpkeep, KeyringState};
use crate::error::{CredentialError, RegistryError};
use crate::layers::LowerLayers;
use crate::state::{StateReader, StateWriter};
use crate::tasks::unless_leaderless;
use crate::timestamp::rfc3339;
use futures::future::join_all;
use parking_lot::Mutex;
use portolan_keyring::PlainText;
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{KeyringCommand, Sealed, keyring, sealed};
use portolan_meta::level::{KEYRING, level};
use portolan_meta::query;
use portolan_meta::view::View;
use portolan_peer::QuestionHandlers;
use portolan_workers::WorkerSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MAX_CREDENTIAL_BYTES: usize = 16 << 10;
const FEATURE: &str = "encrypted credentials";
/// Interval at which a request looks for the first key.
const KEY_POLL: Duration = Duration::from_millis(50);

/// The encrypted credentials of the cluster.
pub struct CredentialStore {
    reader: Arc<StateReader>,
    writer: StateWriter,
    exchange: Arc<KeyExchange>,
    upkeep: Arc<KeyUpkeep>,
}

impl CredentialStore {
    /// Reads the keys in the data folder, and starts their controller.
    pub fn start(
        layers: &LowerLayers,
        data_dir: &Path,
        (reader, writer): (&Arc<StateReader>, &StateWriter),
        workers: &WorkerSet,
    ) -> Arc<Self> {
        let exchange = KeyExchange::new(layers, data_dir);
        layers.replication.set_keyring(&exchange.keys);
        let upkeep = Arc::new(KeyUpkeep {
            exchange: Arc::clone(&exchange),
            writer: writer.clone(),
            unreadable: Mutex::default(),
        });
        workers.controller_of("data_keys", &upkeep, async |upkeep| {
            unless_leaderless(upkeep.step().await)
                .map(|has_changed| if has_changed { Duration::ZERO } else { IDLE_PAUSE })
        });
        Arc::new(Self { reader: Arc::clone(reader), writer: writer.clone(), exchange, upkeep })
    }

    /// Adds the questions of other nodes about keys.
    pub fn answer(&self, handlers: &mut QuestionHandlers) {
        self.exchange.answer(handlers);
    }

    /// Encrypts a credential for the command of its owner. In a new cluster, it waits for the first key.
    pub async fn encrypt(&self, name: &str, value: &[u8]) -> Result<Sealed, RegistryError> {
        if value.len() > MAX_CREDENTIAL_BYTES {
            return Err(CredentialError::TooLong { bytes: value.len(), limit: MAX_CREDENTIAL_BYTES }.into());
        }
        let deadline = self.writer.deadline();
        while Instant::now() < deadline {
            if let Some(key) = self.reader.local().read(keyring)?.active().and_then(|id| self.exchange.keys.get(id)) {
                return Ok(key.encrypt(name, value));
            }
            sleep(KEY_POLL).await;
        }
        Err(CredentialError::NoKey.into())
    }

    /// Decrypts a credential, if it exists. Read its owner from the same view, so that it goes to the right address.
    pub fn decrypt(&self, view: &dyn View, name: &str) -> Result<Option<PlainText>, RegistryError> {
        let Some(value) = sealed(view, name)? else { return Ok(None) };
        Ok(Some(self.exchange.keys.decrypt(name, &value).ok_or_else(|| CredentialError::Unreadable(name.to_owned()))?))
    }

    /// The first names of the credentials whose keys this node cannot get, for pings.
    pub fn failure(&self) -> Option<String> {
        self.upkeep.unreadable.lock().chunks(8).next().map(|names| names.join(", "))
    }

    /// Asks all members for their keys. Works without a leader.
    pub async fn report(&self) -> Result<EncryptionReport, RegistryError> {
        let local = self.reader.local();
        if local.read(level)? < KEYRING {
            return Err(RegistryError::LevelTooLow(FEATURE));
        }
        let state = &local.read(KeyringState::read)?;
        let (used, keys) = (&state.keys_in_use(), &self.exchange.keys);
        let nodes = local.read(query::nodes)?.into_iter().map(|node| async move {
            let answer = self.exchange.check(node.id, used).await.ok();
            NodeKeysReport {
                node: node.name,
                erasing: state.row.plain_until > answer.as_ref().map(|answer| answer.erased_until),
                missing_keys: answer.map(|answer| answer.missing.into_iter().map(|id| id.0).collect()),
            }
        });
        Ok(EncryptionReport {
            active_key: state.row.active().map(|id| id.0.clone()),
            active_since: state.row.keys.last().map(|(_, at_ms)| rfc3339(*at_ms)),
            rotating: state.is_rotating(keys),
            sealed: state.sealed.len(),
            unreadable: state.unreadable(keys),
            nodes: join_all(nodes).await,
        })
    }

    /// Requests a new key.
    pub async fn rotate(&self) -> Result<EncryptionReport, RegistryError> {
        self.reader.at_level(KEYRING, FEATURE).await?;
        self.writer.commit(Command::Keyring(KeyringCommand::Rotate { after_removal: None })).await?;
        self.report().await
    }

    /// Requests a new key for the time after the removal of a compromised member. Returns the credentials that it has.
    pub async fn rotate_after_removal(&self, node: NodeId, dry_run: bool) -> Result<Vec<String>, RegistryError> {
        if !dry_run && self.reader.local().read(level)? >= KEYRING {
            self.writer.commit(Command::Keyring(KeyringCommand::Rotate { after_removal: Some(node) })).await?;
        }
        let state = self.reader.local().read(KeyringState::read)?;
        let plain = state.plain.iter().map(|(name, row)| row.secret_name(name));
        Ok(state.sealed.into_iter().map(|(name, _)| name).chain(plain).collect())
    }

    /// Returns the secret keys, for a backup.
    pub async fn export_keys(&self) -> Result<DataKeysReport, RegistryError> {
        self.exchange.fetch_missing().await?;
        Ok(DataKeysReport { keys: self.exchange.export(self.reader.local().read(keyring)?.listed()) })
    }
}
