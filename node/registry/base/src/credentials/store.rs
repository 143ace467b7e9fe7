//! Encrypts and decrypts credentials.

use super::exchange::KeyExchange;
use super::report::DataKeysReport;
use super::upkeep::{IDLE_PAUSE, KeyUpkeep, KeyringState};
use crate::error::{CredentialError, RegistryError};
use crate::layers::LowerLayers;
use crate::state::{StateReader, StateServices, StateWriter};
use crate::tasks::unless_leaderless;
use parking_lot::Mutex;
use portolan_keyring::PlainText;
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{EncryptionScope, KeyringCommand, Sealed, keyring, sealed};
use portolan_meta::level::{KEYRING, level};
use portolan_meta::view::View;
use portolan_peer::QuestionHandlers;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MAX_CREDENTIAL_BYTES: usize = 16 << 10;
/// Interval at which a request looks for the first key.
const KEY_POLL: Duration = Duration::from_millis(50);

/// The encrypted credentials of the cluster.
pub struct CredentialStore {
    pub(super) reader: Arc<StateReader>,
    pub(super) writer: StateWriter,
    pub(super) exchange: Arc<KeyExchange>,
    pub(super) layers: LowerLayers,
    upkeep: Arc<KeyUpkeep>,
}

impl CredentialStore {
    /// Reads the keys in the data folder, and starts their controller.
    pub fn start(layers: &LowerLayers, state: &StateServices, workers: &WorkerSet) -> Arc<Self> {
        let StateServices { reader, writer, .. } = state;
        let exchange = KeyExchange::new(layers);
        let upkeep = Arc::new(KeyUpkeep {
            exchange: Arc::clone(&exchange),
            reader: Arc::clone(reader),
            writer: writer.clone(),
            unreadable: Mutex::default(),
        });
        workers.controller_of("data_keys", &upkeep, async |upkeep| {
            unless_leaderless(upkeep.step().await)
                .map(|has_changed| if has_changed { Duration::ZERO } else { IDLE_PAUSE })
        });
        let (reader, writer, layers) = (Arc::clone(reader), writer.clone(), layers.clone());
        let store = Arc::new(Self { reader, writer, exchange, layers, upkeep });
        workers.controller_of("lost_encryption", &store, async |store| {
            unless_leaderless(store.restore_scopes().await).map(|()| IDLE_PAUSE)
        });
        store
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
        // A node that lags would allow a plain backup after a change that another node has acknowledged.
        self.reader.confirm().await?;
        self.exchange.fetch_missing().await?;
        let row = self.reader.local().read(keyring)?;
        Ok(DataKeysReport {
            keys: self.exchange.export(&row, row.listed()),
            master_key: row.master_key().map(str::to_owned),
            backup_key: row.file_key(EncryptionScope::Backups).map(|id| id.0.clone()),
            encrypts_backups: !row.accepts(EncryptionScope::Backups, None),
        })
    }
}
