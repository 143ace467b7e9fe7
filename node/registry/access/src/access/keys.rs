//! The key with which this node signs tokens. It never leaves the data folder; the public key is a row.

use super::cache::AccessRows;
use portolan_auth::TokenKey;
use portolan_meta::access;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::id::NodeId;
use portolan_meta::level::{ACCESS, level};
use portolan_meta::outcome::Outcome;
use portolan_meta::view::ViewError;
use portolan_registry_base::error::{AccessChangeError, RegistryError};
use portolan_registry_base::state::{StateWriter, refused};
use portolan_registry_base::tasks::blocking;
use portolan_store::StoreError;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub(crate) struct TokenKeys {
    /// `access.key` in the data folder.
    path: PathBuf,
    node: NodeId,
    /// Name of the node, as the author of its commands.
    name: String,
    rows: Arc<AccessRows>,
    writer: StateWriter,
    state: Mutex<KeyState>,
}

#[derive(Default)]
struct KeyState {
    own: Option<OwnKey>,
    /// The last failure to commit a new key.
    failed: Option<Instant>,
}

struct OwnKey {
    key: Arc<TokenKey>,
    /// Whether the cluster has known the key. If it does not any more, an admin has removed it.
    is_announced: bool,
}

impl TokenKeys {
    pub(crate) fn new(
        data_dir: &Path,
        (node, name): (NodeId, String),
        rows: &Arc<AccessRows>,
        writer: &StateWriter,
    ) -> Self {
        let path = data_dir.join("access.key");
        Self { path, node, name, rows: Arc::clone(rows), writer: writer.clone(), state: Mutex::default() }
    }

    /// The key for new tokens. The node signs only with a key that its own state has, so that the other nodes know it
    /// after one read barrier. Announces a new key if there is none, or if an admin has retired it.
    ///
    /// # Errors
    /// `NoQuorum`, `NotConfirmed` while a new key cannot be committed; `Access` before the cluster knows such
    /// keys.
    pub(crate) async fn signing(&self) -> Result<Arc<TokenKey>, RegistryError> {
        let asked = Instant::now();
        let mut state = self.state.lock().await;
        let KeyState { own, failed } = &mut *state;
        if own.is_none() {
            *own = self.load().await;
        }
        if let Some(key) = self.active(own)? {
            return Ok(key);
        }
        // Another request has tried it in vain meanwhile. Many would wait long, one after the other.
        if failed.is_some_and(|at| at >= asked) {
            return Err(RegistryError::NoQuorum);
        }
        let replaced = self.replace(own).await;
        *failed = matches!(replaced, Err(RegistryError::NoQuorum | RegistryError::NotConfirmed)).then(Instant::now);
        replaced
    }

    /// Commits another key, unless the newest state has that of this node.
    async fn replace(&self, own: &mut Option<OwnKey>) -> Result<Arc<TokenKey>, RegistryError> {
        // After a start, the state may still lack the last entries.
        self.rows.confirm().await?;
        if let Some(key) = self.active(own)? {
            return Ok(key);
        }
        if self.rows.read(level)? < ACCESS {
            return Err(AccessChangeError::UpgradeFirst.into());
        }
        let key = match own.take().filter(|known| !known.is_announced) {
            // Its announcement was not committed in time.
            Some(known) => known.key,
            None => self.create().await?,
        };
        *own = Some(OwnKey { key: Arc::clone(&key), is_announced: false });
        self.announce(&key).await?;
        self.active(own)?.ok_or(RegistryError::NoQuorum)
    }

    /// The key of this node, if the state has it and no admin has retired it.
    fn active(&self, own: &mut Option<OwnKey>) -> Result<Option<Arc<TokenKey>>, ViewError> {
        let Some(known) = own else { return Ok(None) };
        let (public, rows) = (known.key.public(), self.rows.read(|view| access::token_keys(view, self.node))?);
        let is_active = rows.keys.iter().any(|row| row.public == public && row.retired_ms.is_none());
        known.is_announced |= is_active;
        Ok(is_active.then(|| Arc::clone(&known.key)))
    }

    async fn announce(&self, key: &TokenKey) -> Result<(), RegistryError> {
        let change = AccessChange::AnnounceTokenKey { public: key.public() };
        let command = AccessCommand { author: Author::Node, by: self.name.clone(), change };
        match self.writer.propose(Command::Access(Box::new(command))).await? {
            Outcome::Done => {
                tracing::info!(key = %key.id(), "this node signs tokens with a new key");
                Ok(())
            }
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("AnnounceTokenKey")),
        }
    }

    /// The key of an earlier start. A damaged file is replaced: a new key costs no client its token.
    async fn load(&self) -> Option<OwnKey> {
        let path = self.path.clone();
        let read =
            move || portolan_durable::read(&path).map_err(|source| StoreError::Io { action: "reading", path, source });
        let loaded = match blocking(read).await {
            Ok(None) => return None,
            Ok(Some(content)) => TokenKey::from_pkcs8(self.node, &content).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        match loaded {
            // If the state lacks it, an admin has removed it.
            Ok(key) => Some(OwnKey { key: Arc::new(key), is_announced: true }),
            Err(reason) => {
                tracing::warn!(reason, path = %self.path.display(), "replacing the unreadable key for tokens");
                None
            }
        }
    }

    /// Creates a key. It is on the disk before the cluster knows it, so that it survives a restart.
    async fn create(&self) -> Result<Arc<TokenKey>, RegistryError> {
        let (path, key) = (self.path.clone(), Arc::new(TokenKey::generate(self.node)));
        let stored = Arc::clone(&key);
        let write = move || {
            let written = portolan_durable::replace_private(&path, stored.pkcs8());
            written.map_err(|source| StoreError::Io { action: "writing", path, source })
        };
        blocking(write).await?;
        Ok(key)
    }
}
