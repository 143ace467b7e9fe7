//! The data folder of a node. The files in it are only as durable as the folder's own name.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Default path of a node's configuration.
pub const DEFAULT_CONFIG: &str = "/etc/portolan/portolan.toml";
/// Default data folder of a node.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/portolan";

/// Creates the folder if it is missing, and makes its name durable. If a power loss removed the folder, all synced
/// files in it would be lost.
///
/// # Errors
/// Fails if the folder cannot be created or its name cannot be synced.
pub fn create(path: &Path) -> io::Result<()> {
    let parents = parents_to_sync(&std::path::absolute(path)?);
    std::fs::create_dir_all(path)?;
    for parent in parents {
        match File::open(&parent).and_then(|folder| folder.sync_all()) {
            Ok(()) => {}
            // The node may be allowed to traverse the parent but not to read it. The operator then created the folder.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::debug!(%error, path = %parent.display(), "cannot sync the parent of the data folder");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The folders that get a new entry when `path` is created. If `path` exists, this is its parent, because the entry may
/// be so new that it is not durable yet.
fn parents_to_sync(path: &Path) -> Vec<PathBuf> {
    let parents = path.ancestors().skip(1).map(Path::to_owned);
    let mut found = Vec::new();
    for parent in parents {
        let exists = parent.exists();
        found.push(parent);
        if exists {
            break;
        }
    }
    found
}

/// Explains a failed start. If another user owns the file in the message, because an operator has run a command as root
/// or moved the folder, the result names this user and the command that corrects it.
pub fn ownership_problem(data_dir: &Path, message: &str) -> Option<io::Error> {
    let process = rustix::process::geteuid();
    // The databases report their errors as text.
    if process.is_root() || !message.contains("Permission denied") {
        return None;
    }
    let file = named_file(data_dir, message)?;
    // The process may not see the file itself, or the file does not exist yet.
    let visible = file.ancestors().find_map(|path| Some((path, std::fs::metadata(path).ok()?.uid())));
    let (path, owner) = visible.filter(|(_, owner)| *owner != process.as_raw())?;
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let [owner, user] = [owner, process.as_raw()].map(|id| user_name(id, &users));
    Some(io::Error::new(io::ErrorKind::PermissionDenied, ownership_advice(data_dir, path, &owner, &user)))
}

/// The first file of the folder, or the folder itself, in an error message.
fn named_file(data_dir: &Path, message: &str) -> Option<PathBuf> {
    let folder = data_dir.to_str()?;
    let (_, rest) = message.split_once(folder)?;
    let name = rest.split([' ', ':', ',', '\n']).next()?;
    Some(PathBuf::from(format!("{folder}{name}"))).filter(|file| file.starts_with(data_dir))
}

/// `path` is the deepest part of a path to the folder or below it that exists.
fn ownership_advice(data_dir: &Path, path: &Path, owner: &str, user: &str) -> String {
    let folder = data_dir.display();
    if !path.starts_with(data_dir) {
        return format!("{user} may not create it; run `install -d -o {user} {folder}` as root");
    }
    let what = if path == data_dir { "it".to_owned() } else { path.display().to_string() };
    format!("{what} belongs to {owner}, and this process runs as {user}; run `chown -R {user} {folder}` as root")
}

/// The name of a user in `/etc/passwd`, or else the number.
fn user_name(id: u32, users: &str) -> String {
    let id = id.to_string();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == id).then(|| name.to_owned())
    });
    name.unwrap_or(id)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{create, named_file, ownership_advice, parents_to_sync, user_name};
    use std::path::Path;

    #[test]
    fn every_folder_with_a_new_entry_is_synced() {
        let root = tempfile::tempdir().unwrap();
        let [a, b, data] = ["a", "a/b", "a/b/data"].map(|path| root.path().join(path));
        assert_eq!(parents_to_sync(&data), [b.clone(), a, root.path().to_owned()]);
        create(&data).unwrap();
        assert!(data.is_dir());
        // The folder exists, but its name may not be durable yet.
        assert_eq!(parents_to_sync(&data), [b]);
        create(&data).unwrap();
    }

    #[test]
    fn the_file_in_an_error_message_is_found() {
        for (message, expected) in [
            ("cannot use node.data_dir /a b/data: Permission denied", Some("/a b/data")),
            ("/a b/data/trust/node.key: Permission denied (os error 13)", Some("/a b/data/trust/node.key")),
            ("While opening a file: /a b/data/raft/LOCK: Permission denied", Some("/a b/data/raft/LOCK")),
            ("/a b/data2/node.key: Permission denied", None),
            ("/etc/portolan/peer.key: Permission denied", None),
        ] {
            assert_eq!(named_file(Path::new("/a b/data"), message).as_deref(), expected.map(Path::new), "{message}");
        }
    }

    #[test]
    fn the_advice_names_owner_user_and_command() {
        let users = "root:x:0:0:root:/root:/bin/bash\nportolan:x:998:998::/var/lib/portolan:/usr/sbin/nologin\n";
        assert_eq!([0, 998, 7].map(|id| user_name(id, users)), ["root", "portolan", "7"]);
        let advice = |path: &str| ownership_advice(Path::new("/data"), Path::new(path), "root", "portolan");
        let chown = "belongs to root, and this process runs as portolan; run `chown -R portolan /data` as root";
        assert_eq!(advice("/data"), format!("it {chown}"));
        assert_eq!(advice("/data/raft"), format!("/data/raft {chown}"));
        assert_eq!(advice("/"), "portolan may not create it; run `install -d -o portolan /data` as root");
    }
}
