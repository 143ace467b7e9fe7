//! The folder or bucket of a backup.

use super::error::BackupError;
use portolan_backup::{BackupTarget, BucketAccess, TARGET_FILE};
use portolan_store::FolderIdentity;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

/// Folders of a target that contain images and secrets; see [`portolan_backup`].
const PRIVATE: [&str; 4] = ["backups", "blobs", "keys", "logs"];

/// Opens the target of a new backup. Creates a folder, but not the one above it: that may be a disk that is not
/// mounted. For the same reason, refuses a new folder on the disk with `data`, the data folder of a node.
///
/// # Errors
/// The target cannot be used.
pub(super) fn open_target(
    place: &str,
    access: BucketAccess<'_>,
    data: Option<&Path>,
) -> Result<BackupTarget, BackupError> {
    if !place.contains("://") {
        create_folder(Path::new(place), data)?;
    }
    Ok(BackupTarget::open(place, access)?)
}

fn create_folder(folder: &Path, data: Option<&Path>) -> Result<(), BackupError> {
    let failed = |source| BackupError::Folder { folder: folder.to_owned(), source };
    let absolute = std::path::absolute(folder).map_err(failed)?;
    // The name may be a link to a folder elsewhere.
    let real = match (absolute.canonicalize(), absolute.parent(), absolute.file_name()) {
        (Err(error), Some(parent), Some(name)) if error.kind() == io::ErrorKind::NotFound => {
            parent.canonicalize().map_err(failed)?.join(name)
        }
        (real, ..) => real.map_err(failed)?,
    };
    let is_data_folder = |folder: &Path| FolderIdentity::load(folder).is_ok_and(|identity| identity.is_some());
    if real.ancestors().any(is_data_folder) {
        return Err(BackupError::InDataFolder(folder.to_owned()));
    }
    if let Some(data) = data
        && !real.join(TARGET_FILE).exists()
        && disk_of(&real).is_some_and(|disk| disk_of(data) == Some(disk))
    {
        return Err(BackupError::OnDataDisk { folder: folder.to_owned(), data: data.to_owned() });
    }
    // The target itself may be the root of a disk, which every user can read.
    for folder in [real.clone()].into_iter().chain(PRIVATE.map(|name| real.join(name))) {
        match DirBuilder::new().mode(0o700).create(folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(failed(error)),
            _ => {}
        }
    }
    Ok(())
}

/// The file system of a folder, or of the one in which it would be created.
fn disk_of(folder: &Path) -> Option<u64> {
    folder.ancestors().find_map(|existing| Some(existing.metadata().ok()?.dev()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupError, Path, TARGET_FILE, create_folder};
    use portolan_meta::id::NodeId;
    use portolan_store::FolderIdentity;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn a_folder_is_created_unless_it_would_share_the_fate_of_a_node() {
        let root = tempfile::tempdir().unwrap();
        let [new, data, link] = ["new", "data", "link"].map(|name| root.path().join(name));
        create_folder(&new, None).unwrap();
        create_folder(&new, None).unwrap();
        let mode = |folder: &Path| std::fs::metadata(folder).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&new), 0o700);
        let disk = root.path().join("disk");
        std::fs::create_dir(&disk).unwrap();
        std::fs::set_permissions(&disk, std::fs::Permissions::from_mode(0o755)).unwrap();
        create_folder(&disk, None).unwrap();
        assert_eq!((mode(&disk), mode(&disk.join("backups")), mode(&disk.join("blobs"))), (0o755, 0o700, 0o700));
        let missing = create_folder(&root.path().join("not-mounted/backup"), None);
        assert!(matches!(missing, Err(BackupError::Folder { .. })), "{missing:?}");

        std::fs::create_dir(&data).unwrap();
        let identity = FolderIdentity {
            upgraded: None,
            cluster_id: "c".to_owned(),
            node_id: NodeId(1),
            storage_uuid: FolderIdentity::fresh_storage_uuid(),
            incarnation: 1,
        };
        identity.save(&data).unwrap();
        symlink(&data, &link).unwrap();
        for folder in [data.clone(), data.join("backup"), link.join("backup")] {
            let refused = create_folder(&folder, None);
            assert!(matches!(refused, Err(BackupError::InDataFolder(_))), "{refused:?}");
        }
        assert!(!data.join("backup").exists());
    }

    #[test]
    fn a_disk_that_is_not_mounted_does_not_fill_that_of_the_node() {
        let root = tempfile::tempdir().unwrap();
        let (data, mount_point) = (root.path().join("data"), root.path().join("backup"));
        std::fs::create_dir(&data).unwrap();
        for folder in [mount_point.clone(), mount_point.join("cluster")] {
            let refused = create_folder(&folder, Some(&data));
            assert!(matches!(refused, Err(BackupError::OnDataDisk { .. })), "{refused:?}");
            assert!(!folder.exists());
            std::fs::create_dir(folder).unwrap();
        }
        // The operator has permitted it before.
        std::fs::write(mount_point.join(TARGET_FILE), "{}").unwrap();
        create_folder(&mount_point, Some(&data)).unwrap();
        create_folder(&root.path().join("other"), Some(Path::new("/proc"))).unwrap();
    }
}
