//! The admin token. Every user who can read its file may change the cluster.

use crate::error::{CommandError, chain};
use portolan_config::config::{decode, is_name};
use portolan_config::data_dir::DEFAULT_DATA_DIR;
use portolan_config::own_node::own_config;
use portolan_meta::id::NodeId;
use portolan_store::FolderIdentity;
use rand::Rng;
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// File name of the token in the data folder.
const TOKEN_FILE: &str = "admin.token";
/// Default folder of `portolan dev`, which contains the data folders of its nodes.
const DEV_FOLDER: &str = "portolan-dev";
/// Number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

/// Returns the token of a data folder, and creates it at the first start.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn load_or_create_token(data_dir: &Path) -> Result<String, CommandError> {
    let path = data_dir.join(TOKEN_FILE);
    match std::fs::read_to_string(&path) {
        Ok(token) if !token.trim().is_empty() => return Ok(token),
        // A crash between the creation and the write left the file empty, so no client can have used the token.
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(CommandError::file(&path)(error)),
    }
    let mut bytes = [0; TOKEN_BYTES];
    rand::rng().fill_bytes(&mut bytes);
    let mut token = bytes.iter().fold(String::with_capacity(2 * TOKEN_BYTES + 1), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    });
    token.push('\n');
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&path).map_err(CommandError::file(&path))?;
    file.write_all(token.as_bytes()).and_then(|()| file.sync_all()).map_err(CommandError::file(&path))?;
    Ok(token)
}

/// The folders on this machine in which a node may keep its data: those in the environment and in the default
/// configuration, the default folder, and that of a node of `portolan dev`. `node` comes from the response of a server,
/// so only a valid name becomes part of a path.
pub fn candidate_folders(node: &str) -> Vec<PathBuf> {
    let configured = std::fs::read(own_config()).ok().and_then(|bytes| {
        let config: toml::Table = toml::from_str(&decode(bytes).ok()?).ok()?;
        Some(PathBuf::from(config.get("node")?.get("data_dir")?.as_str()?))
    });
    let folders = [
        std::env::var_os("PORTOLAN_NODE_DATA_DIR").map(PathBuf::from),
        configured,
        Some(PathBuf::from(DEFAULT_DATA_DIR)),
        is_name(node).then(|| Path::new(DEV_FOLDER).join(node)),
    ];
    let mut distinct = Vec::new();
    for folder in folders.into_iter().flatten() {
        if !distinct.contains(&folder) {
            distinct.push(folder);
        }
    }
    distinct
}

/// Returns the token in a folder, if the folder belongs to this node of this cluster. A node must not receive the token
/// of another one.
///
/// # Errors
/// The reason why the folder has no valid token, for the user.
pub fn read_token(folder: &Path, cluster: &str, node: NodeId) -> Result<String, String> {
    let path = folder.join(TOKEN_FILE);
    let invalid = |reason: String| format!("{}: {reason}", path.display());
    let identity = match FolderIdentity::load(folder) {
        Ok(Some(identity)) => identity,
        Ok(None) => return Err(invalid("the folder contains no data of a node".to_owned())),
        Err(error) => return Err(invalid(chain(&error))),
    };
    if identity.cluster_id != cluster || identity.node_id != node {
        return Err(invalid("the folder belongs to another node".to_owned()));
    }
    std::fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{DEV_FOLDER, TOKEN_FILE, candidate_folders, load_or_create_token, read_token};
    use portolan_meta::id::NodeId;
    use portolan_store::FolderIdentity;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    #[test]
    fn only_valid_node_names_become_candidate_folders() {
        let is_candidate =
            |name: &str| candidate_folders(name).iter().any(|folder| *folder == Path::new(DEV_FOLDER).join(name));
        for (name, expected) in [("eu-west-1", true), ("", false), ("..", false), ("/etc", false), ("a/b", false)] {
            assert_eq!(is_candidate(name), expected, "{name:?}");
        }
    }

    #[test]
    fn a_token_is_returned_only_for_the_node_of_its_folder() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let created = load_or_create_token(path).unwrap();
        assert!(read_token(path, "c", NodeId(1)).unwrap_err().contains("contains no data of a node"));
        let identity = FolderIdentity {
            upgraded: None,
            cluster_id: "c".to_owned(),
            node_id: NodeId(1),
            storage_uuid: "s".to_owned(),
            incarnation: 1,
        };
        identity.save(path).unwrap();
        assert_eq!(read_token(path, "c", NodeId(1)).unwrap(), created);
        for (cluster, node) in [("c", 2), ("d", 1), ("", 1)] {
            let error = read_token(path, cluster, NodeId(node)).unwrap_err();
            assert!(error.contains("belongs to another node") && error.contains(TOKEN_FILE), "{error}");
        }
        std::fs::remove_file(path.join(TOKEN_FILE)).unwrap();
        assert!(read_token(path, "c", NodeId(1)).unwrap_err().contains(TOKEN_FILE));
    }

    #[test]
    fn a_token_is_created_once_and_readable_only_by_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        let created = load_or_create_token(folder.path()).unwrap();
        assert_eq!(created.trim().len(), 64);
        assert_eq!(load_or_create_token(folder.path()).unwrap(), created);
        let mode = std::fs::metadata(folder.path().join(TOKEN_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
