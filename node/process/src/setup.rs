//! `setup.json`: what is prepared for the first start of a node, by `portolan cluster init` or `portolan cluster join`,
//! or by the node itself. The first start removes the file once the cluster has registered it.

pub use portolan_consensus::KnownMember;
use portolan_meta::row::AuthorityRow;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "setup.json";

/// The prepared facts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSetup {
    /// The configuration file that the command has written. A repetition may replace this file, but no other one. Empty
    /// if the operator wrote the configuration.
    pub config: PathBuf,
    /// What the first start has to do.
    pub task: SetupTask,
}

/// What the first start of a node has to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SetupTask {
    /// Create a cluster with these tokens.
    Found {
        /// The CA of the cluster.
        authority: AuthorityRow,
        /// Tokens for the nodes that are expected next.
        tokens: Vec<ExpectedToken>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        safeguards: Option<FoundingSafeguards>,
    },
    /// Join a cluster that has admitted the node.
    Join {
        /// Epoch of the cluster.
        epoch: u64,
        /// Members of the cluster. The node uses them until it has the state.
        members: Vec<KnownMember>,
    },
}

/// What `portolan cluster create` adds to a new cluster. Stored files may have the further field `awaits_regions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingSafeguards {
    /// Of the first admin.
    pub password_hash: String,
}

/// A token that the first start creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedToken {
    pub id: String,
    /// SHA-256 of its secret.
    pub secret_hash: [u8; 32],
    /// Region of the nodes that may join with it; `None` for any.
    pub region: Option<String>,
    /// Number of nodes that may join with it.
    #[serde(default = "one")]
    pub uses: u32,
    /// Lifetime in milliseconds, from the first start on.
    pub ttl_ms: u64,
}

/// The number of uses in files of earlier versions.
const fn one() -> u32 {
    1
}

impl NodeSetup {
    /// Reads the file in a data folder; `None` if there is none.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is damaged.
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        portolan_durable::load_json(&data_dir.join(FILE))
    }

    /// Writes the file; durable on return.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        portolan_durable::replace_json(&data_dir.join(FILE), self)
    }

    /// Removes the file from a data folder, if it exists.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn remove(data_dir: &Path) -> io::Result<()> {
        portolan_durable::remove(&data_dir.join(FILE))
    }

    /// Whether the first start creates the cluster.
    pub fn founds_cluster(&self) -> bool {
        matches!(self.task, SetupTask::Found { .. })
    }

    /// Epoch of the cluster that the node joins; 0 for a new one.
    pub fn epoch(&self) -> u64 {
        match &self.task {
            SetupTask::Found { .. } => 0,
            SetupTask::Join { epoch, .. } => *epoch,
        }
    }

    /// The known members of the cluster that the node joins.
    pub fn members(&self) -> &[KnownMember] {
        match &self.task {
            SetupTask::Found { .. } => &[],
            SetupTask::Join { members, .. } => members,
        }
    }

    /// The CA that the first start records.
    pub fn authority(&self) -> Option<&AuthorityRow> {
        match &self.task {
            SetupTask::Found { authority, .. } => Some(authority),
            SetupTask::Join { .. } => None,
        }
    }

    /// The tokens that the first start creates.
    pub fn tokens(&self) -> &[ExpectedToken] {
        match &self.task {
            SetupTask::Found { tokens, .. } => tokens,
            SetupTask::Join { .. } => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{AuthorityRow, ExpectedToken, FILE, KnownMember, NodeSetup, SetupTask};

    #[test]
    fn the_setup_of_a_node_is_kept_until_it_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(NodeSetup::load(folder.path()).unwrap(), None);
        let region = Some("us".to_owned());
        let token = ExpectedToken { id: "t".to_owned(), secret_hash: [7; 32], region, uses: 1, ttl_ms: 1_000 };
        // An earlier version wrote no number of uses.
        let mut earlier = serde_json::to_value(&token).unwrap();
        earlier.as_object_mut().unwrap().remove("uses");
        assert_eq!(serde_json::from_value::<ExpectedToken>(earlier).unwrap(), token);
        let authority = AuthorityRow { key: [9; 32], certificate: "PEM".to_owned(), chain: "PEM".to_owned() };
        let member = KnownMember { name: "eu-1".to_owned(), address: "10.0.0.1:7000".to_owned() };
        for task in [
            SetupTask::Found { authority, tokens: vec![token], safeguards: None },
            SetupTask::Join { epoch: 3, members: vec![member] },
        ] {
            let setup = NodeSetup { config: "/etc/portolan.toml".into(), task };
            setup.save(folder.path()).unwrap();
            assert_eq!(NodeSetup::load(folder.path()).unwrap(), Some(setup));
        }
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        assert!(NodeSetup::load(folder.path()).is_err());
        NodeSetup::remove(folder.path()).unwrap();
        NodeSetup::remove(folder.path()).unwrap();
        assert_eq!(NodeSetup::load(folder.path()).unwrap(), None);
    }
}
