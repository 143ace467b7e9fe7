//! Reports and changes the keys, and the settings of encryption at rest.

use super::progress::{missing_master, node_report, summarize};
use super::report::{EncryptionReport, EncryptionRequest};
use super::store::CredentialStore;
use super::upkeep::KeyringState;
use crate::error::{CredentialError, RegistryError};
use crate::state::Staleness;
use crate::tasks::outcome;
use futures::future::join_all;
use portolan_meta::command::Command;
use portolan_meta::keyring::{EncryptionRow, KeyringCommand, KeyringRow, keyring};
use portolan_meta::level::{KEYRING, level};
use portolan_meta::query;
use portolan_meta::row::NodeState;
use std::collections::BTreeMap;

const FEATURE: &str = "encrypted images and credentials";
const RESUMING: &str = "a recovery or a restore has turned it off; it is on again, but some files are still plain";

/// What a rotation replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationTarget {
    /// The data key of credentials and new files.
    DataKey,
    /// Also that of existing files.
    AllFiles,
    MasterKey,
}

impl CredentialStore {
    /// Asks all members for their keys and their progress, unless the report is brief. Works without a leader.
    pub async fn report(&self, is_brief: bool) -> Result<(EncryptionReport, Option<Staleness>), RegistryError> {
        let stale = if is_brief { None } else { self.reader.confirm().await? };
        if self.reader.local().read(level)? < KEYRING {
            return Err(RegistryError::LevelTooLow(FEATURE));
        }
        Ok((self.describe(&self.reader.local().read(KeyringState::read)?, is_brief).await?, stale))
    }

    async fn describe(&self, state: &KeyringState, is_brief: bool) -> Result<EncryptionReport, RegistryError> {
        let (used, keys) = (&state.keys_in_use(), &self.exchange.keys);
        let nodes = self.reader.local().read(query::nodes)?.into_iter().map(|node| async move {
            let answer = if is_brief { None } else { self.exchange.check(node.id, used).await.ok() };
            node_report(&state.row, node.name, answer)
        });
        let nodes = join_all(nodes).await;
        let counts_buckets = !is_brief && state.row.encryption.is_some();
        let buckets = if counts_buckets { self.exchange.replication.bucket_backlog().await? } else { Vec::new() };
        let mut summary = summarize(&state.row, nodes, buckets);
        let members = self.reader.local().read(query::nodes)?;
        for bucket in &mut summary.buckets {
            let mut of_region = members.iter().filter(|node| node.region == bucket.region);
            bucket.error = of_region.find_map(|node| self.layers.bucket_fault(node.id));
        }
        Ok(EncryptionReport {
            rotating: state.is_rotating(keys),
            sealed: state.sealed.len(),
            unreadable: state.unreadable(keys),
            ..summary
        })
    }

    /// Why this node cannot follow the settings, for pings.
    pub fn conversion_failure(&self) -> Option<String> {
        let row = self.reader.local().read(keyring).ok()?;
        missing_master(&row, &self.exchange.keys.master_fingerprints()).or_else(|| self.exchange.failure())
    }

    /// Adds the scopes that a recovery or a restore has lost, as the data folder of this node or a bucket shows.
    pub(super) async fn restore_scopes(&self) -> Result<(), RegistryError> {
        let (exchange, mut failure) = (&self.exchange, None);
        let file = exchange.keys.lost_settings();
        let in_folder = outcome(tokio::task::spawn_blocking(move || file.load())).await?;
        for found in in_folder.iter().cloned().chain(exchange.replication.buckets().lost_encryption()) {
            let row = self.reader.linearizable().await?.read(keyring)?;
            if row.has_lost(&found) {
                let known = row.encryption.as_ref().map(|row| &row.master_key);
                match self.common_master(known).await {
                    Ok(master_key) => {
                        *exchange.lost_scopes.lock() = Some(RESUMING.to_owned());
                        self.add_scopes(&row, found, master_key).await?;
                    }
                    Err(error) => failure = Some(format!("a recovery or a restore has turned it off, and {error}")),
                }
            }
        }
        if failure.is_none() && exchange.lost_scopes.lock().is_some() && self.is_converting()? {
            failure = Some(RESUMING.to_owned());
        }
        if in_folder.is_some() && failure.is_none() {
            exchange.change_file(|keys| keys.lost_settings().remove()).await?;
        }
        *exchange.lost_scopes.lock() = failure;
        Ok(())
    }

    /// Whether this node may still write or have files that do not follow the settings.
    fn is_converting(&self) -> Result<bool, RegistryError> {
        let (row, backlog) = (self.reader.local().read(keyring)?, self.exchange.replication.disk_backlog());
        Ok(row.encryption.is_some_and(|settings| {
            row.keys.len() <= settings.retired_keys || backlog.revision != settings.revision || backlog.bytes > 0
        }))
    }

    async fn add_scopes(&self, row: &KeyringRow, lost: EncryptionRow, master_key: String) -> Result<(), RegistryError> {
        let own = row.encryption.clone().unwrap_or_default();
        let scopes = &own.scopes | &lost.scopes;
        tracing::warn!(?scopes, "a recovery or a restore has lost settings of encryption at rest; setting them again");
        let command = KeyringCommand::SetEncryption { master_key, scopes, expected: own.revision };
        self.writer.commit(Command::Keyring(command)).await
    }

    /// Sets the encrypted places. `expected`: the revision that the client has read.
    pub async fn set_encryption(
        &self,
        wanted: &EncryptionRequest,
        expected: Option<u64>,
        dry_run: bool,
    ) -> Result<EncryptionReport, RegistryError> {
        let mut state = self.reader.at_level(KEYRING, FEATURE).await?.read(KeyringState::read)?;
        let current = state.row.encryption.clone().unwrap_or_default();
        if expected.is_some_and(|expected| expected != current.revision) {
            return Err(CredentialError::SettingsChanged.into());
        }
        let scopes = wanted.scopes.iter().map(|place| place.scope()).collect();
        // So a client can repeat the request while a node is down.
        if current.scopes == scopes {
            return self.describe(&state, false).await;
        }
        let master_key = self.common_master(state.row.encryption.as_ref().map(|row| &row.master_key)).await?;
        if dry_run {
            state.row.encryption = Some(EncryptionRow { master_key, scopes, ..current });
            return self.describe(&state, true).await;
        }
        self.change(KeyringCommand::SetEncryption { master_key, scopes, expected: current.revision }).await
    }

    /// Requests a new data key, or switches to the master key that is first in the sources of all members.
    pub async fn rotate(&self, target: RotationTarget, dry_run: bool) -> Result<EncryptionReport, RegistryError> {
        let mut state = self.reader.at_level(KEYRING, FEATURE).await?.read(KeyringState::read)?;
        let command = match (target, &mut state.row.encryption) {
            (RotationTarget::DataKey, _) => KeyringCommand::Rotate { after_removal: None },
            (_, None) => return Err(CredentialError::NeverEncrypted.into()),
            (RotationTarget::AllFiles, Some(_)) => KeyringCommand::Rewrite,
            (RotationTarget::MasterKey, Some(settings)) => {
                let new = self.common_master(None).await?;
                // After a success, an operator who forgot the reload would delete the key that is still in use.
                if new == settings.master_key {
                    return Err(CredentialError::MasterUnchanged(new).into());
                }
                settings.master_key.clone_from(&new);
                KeyringCommand::ReplaceMaster(new)
            }
        };
        if dry_run { self.describe(&state, true).await } else { self.change(command).await }
    }

    async fn change(&self, command: KeyringCommand) -> Result<EncryptionReport, RegistryError> {
        self.writer.commit(Command::Keyring(command)).await?;
        self.describe(&self.reader.local().read(KeyringState::read)?, false).await
    }

    /// The master key of all members that are not out: `required`, or without it the first one of each source.
    async fn common_master(&self, required: Option<&String>) -> Result<String, RegistryError> {
        let nodes = self.reader.local().read(query::nodes)?;
        let answers = join_all(nodes.iter().map(|node| self.exchange.check(node.id, &[]))).await;
        let mut groups: BTreeMap<Result<&String, &str>, Vec<&str>> = BTreeMap::new();
        for (node, answer) in nodes.iter().zip(&answers) {
            let key = match answer.as_ref().map(|answer| &answer.master_keys) {
                Ok(keys) => required.filter(|key| keys.contains(key)).or(keys.first()).ok_or("no master key at"),
                Err(_) if node.state == NodeState::Out => continue,
                Err(_) => Err("no answer from"),
            };
            groups.entry(key).or_default().push(&node.name);
        }
        if let (1, Some(Ok(key))) = (groups.len(), groups.keys().next())
            && required.is_none_or(|required| required == *key)
        {
            return Ok((*key).clone());
        }
        let found = groups.iter().map(|(key, names)| match key {
            Ok(key) => format!("key {key} at {}", names.join(", ")),
            Err(problem) => format!("{problem} {}", names.join(", ")),
        });
        let needed = required.map_or_else(|| "the same master key".to_owned(), |key| format!("the master key {key}"));
        Err(CredentialError::MastersDiffer { needed, found: found.collect::<Vec<_>>().join("; ") }.into())
    }
}
