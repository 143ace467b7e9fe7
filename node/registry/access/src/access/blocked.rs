//! Secrets that were revoked at this node while it had no leader. The node refuses them immediately, and informs the
//! cluster later. A file keeps them over a restart.

use parking_lot::Mutex;
use portolan_meta::id::PrincipalId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A secret that this node refuses. Numbers are never reused, so a later secret of the same principal is not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BlockedSecret {
    /// The user or robot.
    pub(crate) principal: PrincipalId,
    /// Number of the secret.
    pub(crate) secret: u32,
}

pub(crate) struct BlockedSecrets {
    path: PathBuf,
    secrets: Mutex<BTreeSet<BlockedSecret>>,
    /// Rises with each new entry, because cached identities may depend on it.
    revision: AtomicU64,
}

impl BlockedSecrets {
    /// Reads `access/blocked.json` in the data folder.
    pub(crate) fn open(data_dir: &Path) -> Self {
        let path = data_dir.join("access").join("blocked.json");
        let secrets = load(&path).unwrap_or_else(|error| {
            tracing::error!(
                %error,
                path = %path.display(),
                "cannot read the secrets that were revoked at this node without a leader; revoke them again"
            );
            BTreeSet::new()
        });
        Self { path, secrets: Mutex::new(secrets), revision: AtomicU64::new(0) }
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(crate) fn contains(&self, secret: BlockedSecret) -> bool {
        self.secrets.lock().contains(&secret)
    }

    pub(crate) fn all(&self) -> Vec<BlockedSecret> {
        self.secrets.lock().iter().copied().collect()
    }

    /// Refuses secrets from now on. If the file cannot be written, the node forgets them at its next start.
    pub(crate) fn block(&self, blocked: impl IntoIterator<Item = BlockedSecret>) -> io::Result<()> {
        let mut secrets = self.secrets.lock();
        secrets.extend(blocked);
        self.revision.fetch_add(1, Ordering::Release);
        self.save(&secrets)
    }

    /// Forgets secrets that the cluster has revoked.
    pub(crate) fn forget(&self, revoked: &[BlockedSecret]) -> io::Result<()> {
        let mut secrets = self.secrets.lock();
        secrets.retain(|secret| !revoked.contains(secret));
        self.save(&secrets)
    }

    fn save(&self, secrets: &BTreeSet<BlockedSecret>) -> io::Result<()> {
        portolan_durable::replace_private(&self.path, &serde_json::to_vec(secrets)?)
    }
}

fn load(path: &Path) -> io::Result<BTreeSet<BlockedSecret>> {
    match portolan_durable::read(path)? {
        Some(content) => Ok(serde_json::from_slice(&content)?),
        None => Ok(BTreeSet::new()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{BlockedSecret, BlockedSecrets};
    use portolan_meta::id::PrincipalId;
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    /// A folder that is removed at the end of the test.
    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            let path = std::env::temp_dir().join(format!("portolan-{name}-{}", std::process::id()));
            let _ = std::fs::remove_dir_all(&path);
            std::fs::create_dir(&path).unwrap();
            Self(path)
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn blocked_secrets_survive_a_restart_until_the_cluster_has_revoked_them() {
        let folder = Folder::new("blocked");
        let secret = |secret| BlockedSecret { principal: PrincipalId(12), secret };
        let blocked = BlockedSecrets::open(&folder.0);
        assert_eq!((blocked.all(), blocked.revision()), (vec![], 0));
        blocked.block([secret(3), secret(1)]).unwrap();
        assert!(blocked.contains(secret(3)) && !blocked.contains(secret(2)) && blocked.revision() > 0);
        let restarted = BlockedSecrets::open(&folder.0);
        assert_eq!(restarted.all(), [secret(1), secret(3)]);
        restarted.forget(&[secret(1)]).unwrap();
        assert_eq!(BlockedSecrets::open(&folder.0).all(), [secret(3)]);
        let file = folder.0.join("access/blocked.json");
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        std::fs::write(&file, "damaged").unwrap();
        assert_eq!(BlockedSecrets::open(&folder.0).all(), []);
    }
}
