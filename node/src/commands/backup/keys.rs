//! The data keys in a backup. They are never removed, because all backups of a target share them.

use super::error::BackupError;
use parking_lot::Mutex;
use portolan_api::endpoints::encryption::READ_DATA_KEYS;
use portolan_backup::{BackupTarget, BackupTargetError, TARGET_FILE, TargetRecord, key_path};
use portolan_cli::cli::{BackupArgs, MasterKeyArgs};
use portolan_cli::client::NodeClient;
use portolan_config::master_key::MasterKeySource;
use portolan_config::own_node::own_master_key;
use portolan_keyring::{DataKey, MasterKeys};
use portolan_process::error::{UsageError, chain};
use portolan_registry::DataKeysReport;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const FOLDER: &str = "keys";
/// File with the id of the key that was generated for the target.
const OWN_KEY: &str = "own-key.json";
/// Longest wait for the cluster's first key for backups, and the pause between two requests.
const KEY_WAIT: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(1)];

/// The master keys of a command.
#[derive(Clone, Default)]
pub(crate) struct CommandKeys {
    pub(crate) source: MasterKeySource,
    pub(crate) masters: MasterKeys,
    /// The data keys in a bucket that a restore takes over. They replace those that need an earlier master key.
    pub(crate) of_bucket: Vec<DataKey>,
}

impl CommandKeys {
    pub(crate) async fn read(source: MasterKeySource) -> Result<Self, BackupError> {
        tokio::task::spawn_blocking(move || Ok(Self { masters: source.read()?, source, of_bucket: Vec::new() })).await?
    }

    /// Reads the source in the options, or else that of the node on this machine.
    pub(crate) async fn of_backup(args: &MasterKeyArgs) -> Result<Self, BackupError> {
        let given = Some(args.source()).filter(|source| *source != MasterKeySource::Unset);
        Self::read(given.unwrap_or_else(own_master_key)).await
    }

    pub(crate) fn lacks(&self, fingerprint: &str) -> BackupError {
        self.source.mismatch(&self.masters.fingerprints(), fingerprint).into()
    }

    fn explain(&self, error: BackupTargetError) -> BackupError {
        match error {
            BackupTargetError::Locked { ref fingerprint, .. } => {
                eprintln!("portolan: {error}");
                self.lacks(fingerprint)
            }
            error => error.into(),
        }
    }

    /// Reads the intact keys of a target. Fails if one needs another master key, because its files would look damaged.
    pub(crate) async fn stored(&self, target: &BackupTarget) -> Result<Vec<DataKey>, BackupError> {
        let mut keys = Vec::new();
        for (path, _) in target.list(FOLDER).await? {
            match target.read_key(&path, &self.masters).await {
                Err(error) if error.is_damage() => eprintln!("portolan: {error}"),
                // The bucket lacks the keys from before the first master key, which no credential or file uses.
                Err(BackupTargetError::Locked { .. }) if !self.of_bucket.is_empty() => {}
                read => keys.push(read.map_err(|error| self.explain(error))?.0),
            }
        }
        Ok(keys)
    }

    /// Finds out what an encrypted target lacks, and chooses the key of its new files. Writes nothing.
    async fn plan(&self, target: &BackupTarget, report: &DataKeysReport) -> Result<KeyUpdate, BackupError> {
        let mut keys = BTreeMap::new();
        for key in report.keys.iter().filter_map(|text| self.masters.import(text).ok()) {
            keys.insert(key_path(&key.id().0), (key, String::new()));
        }
        // A key of the cluster never serves as the target's own: the nodes may have it as plain text.
        let own = target.read_description::<String>(OWN_KEY).await?.map(|id| key_path(&id));
        let own = match own.filter(|path| !keys.contains_key(path)) {
            // Without this key, new backups would rely on blobs that nobody can read.
            Some(path) => Some(target.read_key(&path, &self.masters).await.map_err(|error| self.explain(error))?.0),
            None => None,
        };
        let master = match &report.master_key {
            Some(fingerprint) => self.masters.get(fingerprint).ok_or_else(|| self.lacks(fingerprint))?,
            None => self.masters.first().ok_or_else(|| UsageError::EncryptedTarget(target.place().to_owned()))?,
        };
        for (path, _) in target.list(FOLDER).await? {
            match target.read_key(&path, &self.masters).await {
                Ok(stored) => drop(keys.insert(path, stored)),
                Err(_) if keys.contains_key(&path) => {}
                Err(error) if error.is_damage() => eprintln!("portolan: {error}"),
                Err(error) => return Err(self.explain(error)),
            }
        }
        let known = report.backup_key.as_ref().and_then(|id| Some(keys.get(&key_path(id))?.0.clone())).or(own);
        keys.retain(|_, (_, text)| text.split(':').nth(1) != Some(master.fingerprint().as_str()));
        let mut files: Vec<_> = keys.into_iter().map(|(path, (key, _))| (path, master.wrap(&key))).collect();
        let active = known.unwrap_or_else(|| {
            let key = DataKey::generate();
            files.extend([(key_path(&key.id().0), master.wrap(&key)), (OWN_KEY.to_owned(), key.id().0)]);
            key
        });
        Ok(KeyUpdate { files, active })
    }
}

struct KeyUpdate {
    /// Paths and texts, in the order of writing.
    files: Vec<(String, String)>,
    active: DataKey,
}

/// Keeps the keys in a target up to date.
pub(super) enum BackupKeys {
    Omitted,
    /// For a plain target. The cluster wraps the keys if it has a master key, so the command needs none. Anyone who
    /// reads a plain key can decrypt the credentials in the backup.
    Copied {
        with_plain_keys: bool,
    },
    Encrypting(Mutex<CommandKeys>),
}

impl BackupKeys {
    /// Decides whether to encrypt, and checks the master key. Writes nothing.
    pub(super) async fn open(
        args: &BackupArgs,
        client: &NodeClient,
        target: BackupTarget,
    ) -> Result<(Self, BackupTarget), BackupError> {
        let report = cluster_keys(client).await?;
        let place = target.place().to_owned();
        let has_option = matches!(args.master_key.source(), MasterKeySource::File(_) | MasterKeySource::Command(_));
        match (target.detect_encryption().await?, has_option || report.encrypts_backups) {
            (None | Some(false), false) if args.without_keys => Ok((Self::Omitted, target)),
            (None | Some(false), false) => {
                let record = target.read_json::<TargetRecord>(TARGET_FILE).await?;
                Ok((Self::Copied { with_plain_keys: record.is_some_and(|record| !record.omits_plain_keys) }, target))
            }
            (Some(false), true) => Err(UsageError::PlainTarget(place).into()),
            _ if args.without_keys => Err(UsageError::EncryptionWithoutKeys.into()),
            _ => {
                let keys = CommandKeys::of_backup(&args.master_key).await?;
                let target = target.unlocked(keys.masters.clone());
                keys.plan(&target, &report).await?;
                Ok((Self::Encrypting(Mutex::new(keys)), target))
            }
        }
    }

    /// Reads the master keys again. The previous ones stay after a failure, so that a KMS outage stops no backup.
    pub(super) async fn reload(&self) {
        let Self::Encrypting(keys) = self else { return };
        let source = keys.lock().source.clone();
        match CommandKeys::read(source).await {
            Ok(read) => *keys.lock() = read,
            Err(error) => eprintln!("portolan: continuing with the previous master key: {}", chain(&error)),
        }
    }

    /// Stores the keys that are missing, damaged or wrapped by an earlier master key. Each file is replaced atomically,
    /// so after a crash each key has one of the two master keys. Returns whether the target has the cluster's keys.
    pub(super) async fn store(&self, client: &NodeClient, target: &BackupTarget) -> Result<bool, BackupError> {
        let keys = match self {
            Self::Omitted => return Ok(false),
            Self::Copied { with_plain_keys } => return copy_keys(client, target, *with_plain_keys).await,
            Self::Encrypting(keys) => keys.lock().clone(),
        };

        let began = Instant::now();
        let mut report = cluster_keys(client).await?;
        // Without a leader, the key never comes, and the target gets its own.
        while report.encrypts_backups && report.backup_key.is_none() && began.elapsed() < KEY_WAIT[0] {
            tokio::time::sleep(KEY_WAIT[1]).await;
            report = cluster_keys(client).await?;
        }
        let update = keys.plan(target, &report).await?;
        for (path, text) in update.files {
            target.write_json(&path, &text).await?;
        }
        target.encrypt_with(update.active, keys.masters);
        Ok(true)
    }
}

async fn cluster_keys(client: &NodeClient) -> Result<DataKeysReport, BackupError> {
    match client.call(&READ_DATA_KEYS, &[]).await {
        // Version 0.2 has no keys.
        Err(error) if error.is_not_found() => Ok(DataKeysReport::default()),
        read => Ok(read?.data),
    }
}

async fn copy_keys(client: &NodeClient, target: &BackupTarget, with_plain_keys: bool) -> Result<bool, BackupError> {
    let report = cluster_keys(client).await?;
    if report.master_key.is_none() && !with_plain_keys {
        return Ok(false);
    }

    for text in report.keys {
        let path = key_path(text.split(':').next().unwrap_or_default());
        // A wrapped key has a new nonce in each response, so it always replaces a file that this command cannot check.
        if target.read_json::<String>(&path).await.ok().flatten().as_ref() != Some(&text) {
            target.write_json(&path, &text).await?;
        }
    }
    Ok(true)
}
