//! `identity.json`: the node and cluster that own a data folder.

use crate::error::StoreError;
use crate::files;
use portolan_meta::id::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::path::Path;

const FILE: &str = "identity.json";

/// The first version that supports each level above 1.
const FIRST_VERSIONS: [(u32, &str); 5] = [(2, "0.2.0"), (3, "0.3.0"), (4, "0.4.0"), (5, "0.5.0"), (6, "0.6.0")];

/// Name of the field that closes a folder to the versions before this one. They refuse unknown fields before they
/// change anything, and print their names: so the name is an instruction for the operator.
fn closing_field(version: &str) -> String {
    format!("install portolan {version} or newer: this data folder is sound, and the cluster's upgrade is finished")
}

/// The version in the closing field of an identity, if this one does not know it.
fn later_version(contents: &[u8]) -> Option<String> {
    let fields: Map<String, Value> = serde_json::from_slice(contents).ok()?;
    let version = fields.iter().find_map(|(name, value)| value.as_str().filter(|text| *name == closing_field(text)))?;
    FIRST_VERSIONS.iter().all(|(_, known)| *known != version).then(|| version.to_owned())
}

/// The node and cluster that own a data folder. Written once the cluster has accepted the node, and sent with every
/// message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FolderIdentity {
    /// The level that software must support to open the folder; `None` if every version may.
    #[serde(skip)]
    pub upgraded: Option<u32>,
    pub cluster_id: String,
    /// Id of the node in the cluster, never reused.
    pub node_id: NodeId,
    /// Id of this folder. A node that begins again with an empty folder gets a new one.
    pub storage_uuid: String,
    /// Number of starts of the node on this folder, from 1.
    pub incarnation: u64,
}

impl FolderIdentity {
    /// Returns a new id for a folder: a ULID, which is unique and sorts by time.
    #[must_use]
    pub fn fresh_storage_uuid() -> String {
        ulid::Ulid::generate().to_string()
    }

    /// Returns the oldest version that may open the folder; `None` if every version may.
    #[must_use]
    pub fn required_version(&self) -> Option<&'static str> {
        FIRST_VERSIONS.iter().rfind(|(level, _)| Some(*level) <= self.upgraded).map(|(_, version)| *version)
    }

    fn parse(contents: &[u8]) -> serde_json::Result<Self> {
        let mut fields: Map<String, Value> = serde_json::from_slice(contents)?;
        let closed = FIRST_VERSIONS.iter().filter(|(_, version)| fields.remove(&closing_field(version)).is_some());
        let upgraded = closed.map(|(level, _)| *level).max();
        Ok(Self { upgraded, ..serde_json::from_value(Value::Object(fields))? })
    }

    /// Reads the identity of a data folder; `None` if it has none.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the file is not a valid identity, and [`StoreError::NeedsLaterVersion`].
    pub fn load(data_dir: &Path) -> Result<Option<Self>, StoreError> {
        let path = data_dir.join(FILE);
        let Some(contents) = files::read_optional(&path)? else { return Ok(None) };
        Self::parse(&contents).map(Some).map_err(|source| match later_version(&contents) {
            Some(version) => StoreError::NeedsLaterVersion { path: data_dir.to_owned(), version },
            None => StoreError::Corrupt { what: path.display().to_string(), reason: source.to_string() },
        })
    }

    /// Replaces the stored identity atomically; durable on return.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn save(&self, data_dir: &Path) -> Result<(), StoreError> {
        files::create_dir(data_dir)?;
        let mut fields = serde_json::to_value(self).expect("strings and numbers always serialize");
        if let Some(version) = self.required_version() {
            fields[closing_field(version)] = version.into();
        }
        files::replace(&data_dir.join(FILE), format!("{fields:#}\n").as_bytes())
    }

    /// Increments the incarnation. The new one is durable before it is returned, so that no two starts use the same
    /// number.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn next_incarnation(mut self, data_dir: &Path) -> Result<Self, StoreError> {
        self.incarnation += 1;
        self.save(data_dir)?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{FILE, FIRST_VERSIONS, FolderIdentity, closing_field};
    use crate::error::StoreError;
    use portolan_meta::id::NodeId;

    fn identity() -> FolderIdentity {
        FolderIdentity {
            upgraded: None,
            cluster_id: "c".into(),
            node_id: NodeId(3),
            storage_uuid: FolderIdentity::fresh_storage_uuid(),
            incarnation: 0,
        }
    }

    #[test]
    fn an_identity_round_trips_and_counts_its_starts() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(FolderIdentity::load(dir.path()).unwrap(), None);
        let first = identity().next_incarnation(dir.path()).unwrap();
        assert_eq!(first.incarnation, 1);
        let second = FolderIdentity::load(dir.path()).unwrap().unwrap().next_incarnation(dir.path()).unwrap();
        assert_eq!(second, FolderIdentity { incarnation: 2, ..first });
        assert_eq!(FolderIdentity::load(dir.path()).unwrap(), Some(second));
    }

    #[test]
    fn the_first_release_names_the_version_that_opens_an_upgraded_folder() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        #[allow(dead_code, reason = "the first release reads these fields")]
        struct Released {
            cluster_id: String,
            node_id: NodeId,
            storage_uuid: String,
            incarnation: u64,
        }
        let dir = tempfile::tempdir().unwrap();
        let read = || serde_json::from_slice::<Released>(&std::fs::read(dir.path().join(FILE)).unwrap());
        let before = identity().next_incarnation(dir.path()).unwrap();
        assert_eq!(read().unwrap().incarnation, 1);
        for (level, version) in [(2, "0.2.0"), (3, "0.3.0"), (4, "0.4.0"), (5, "0.5.0"), (6, "0.6.0")] {
            let upgraded = FolderIdentity { upgraded: Some(level), ..before.clone() };
            upgraded.save(dir.path()).unwrap();
            let error = read().unwrap_err().to_string();
            assert!(error.starts_with(&format!("unknown field `install portolan {version} or newer")), "{error}");
            assert_eq!(FolderIdentity::load(dir.path()).unwrap(), Some(upgraded));
        }
    }

    #[test]
    fn the_second_release_opens_a_folder_until_level_3() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        #[allow(dead_code, reason = "the second release reads these fields")]
        struct Released {
            #[serde(
                rename = "install portolan 0.2.0 or newer: this data folder is sound, and the cluster's upgrade is finished"
            )]
            upgraded: String,
            cluster_id: String,
            node_id: NodeId,
            storage_uuid: String,
            incarnation: u64,
        }
        let dir = tempfile::tempdir().unwrap();
        let read_at = |level| {
            FolderIdentity { upgraded: Some(level), ..identity() }.save(dir.path()).unwrap();
            serde_json::from_slice::<Released>(&std::fs::read(dir.path().join(FILE)).unwrap())
        };
        assert_eq!(read_at(2).unwrap().upgraded, "0.2.0");
        let error = read_at(3).unwrap_err().to_string();
        assert!(error.starts_with("unknown field `install portolan 0.3.0 or newer"), "{error}");
    }

    #[test]
    fn a_folder_of_a_later_version_is_refused_with_its_name() {
        assert_eq!(FIRST_VERSIONS.last().map(|(level, _)| *level), Some(portolan_meta::level::NEWEST));
        let mut fields = serde_json::to_value(identity()).unwrap();
        fields[closing_field("9.0.0")] = "9.0.0".into();
        let error = FolderIdentity::parse(fields.to_string().as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("unknown field `install portolan 9.0.0 or newer"), "{error}");
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), fields.to_string()).unwrap();
        let error = FolderIdentity::load(dir.path()).unwrap_err();
        assert!(matches!(&error, StoreError::NeedsLaterVersion { version, .. } if version == "9.0.0"), "{error}");
    }

    #[test]
    fn a_damaged_identity_is_corrupt_and_not_missing() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "{\"cluster_id\":").unwrap();
        assert!(matches!(FolderIdentity::load(dir.path()), Err(StoreError::Corrupt { .. })));
    }
}
