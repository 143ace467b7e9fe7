//! The descriptions of a backup, as JSON, and the paths of its files.

use portolan_oci::Digest;
use serde::{Deserialize, Serialize};

/// Version of the format of targets and log entries, and of backups up to level 2.
pub const FORMAT: u32 = 1;

/// Version of the format of encrypted targets, and the lowest one of their backups.
pub const ENCRYPTED_FORMAT: u32 = 2;

/// From this version on, the descriptions of an encrypted backup and of its log entries need a MAC.
pub const AUTHENTICATED_FORMAT: u32 = backup_format(4);

/// This software reads all versions of the format up to this one.
pub(crate) const NEWEST_FORMAT: u32 = backup_format(6);

/// Version of the format of a backup whose state has this committed level. The layout is the same, but software that
/// does not know the level must refuse the backup: it would apply other rules to the state.
#[must_use]
pub const fn backup_format(level: u32) -> u32 {
    if level > 2 { level - 1 } else { FORMAT }
}

/// File with the [`TargetRecord`].
pub const TARGET_FILE: &str = "portolan-backup.json";

/// The cluster whose backups a target has. Backups of other clusters need a target of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRecord {
    /// Version of the format.
    pub format: u32,
    pub cluster_id: String,
    /// Whether the target gets only data keys that a master key encrypts. False for a target from before version 0.6,
    /// whose operator may rely on its plain keys.
    #[serde(default)]
    pub omits_plain_keys: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFile {
    /// Path in the target.
    pub path: String,
    /// Size in bytes.
    pub size: u64,
    /// SHA-256 of the content, such as `sha256:…`.
    pub digest: Digest,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// Version of the format.
    pub format: u32,
    pub id: String,
    /// Version of the software that created it.
    pub version: String,
    pub cluster_id: String,
    /// Epoch of the cluster.
    pub epoch: u64,
    /// Newest log index that the state includes.
    pub index: u64,
    /// Time of the state, by the cluster's clock in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The rows of the state.
    pub state: BackupFile,
    /// The list of the blobs; `None` if the backup has only metadata.
    pub blobs: Option<BackupFile>,
    /// Blobs that the cluster itself could not read.
    pub missing: Vec<MissingBlob>,
}

/// A blob with its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBlob {
    pub digest: Digest,
    /// Size in bytes.
    pub size: u64,
}

/// A blob that a backup lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingBlob {
    pub digest: Digest,
    /// An image that needs it, as `REPOSITORY:TAG` or `REPOSITORY@DIGEST`. Empty in an encrypted target.
    pub image: String,
}

/// Log entries that follow a backup or other log entries without a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRecord {
    /// Version of the format.
    pub format: u32,
    /// Epoch of the cluster. A log index means different entries in different epochs.
    pub epoch: u64,
    /// The entries begin after this log index.
    pub after: u64,
    /// Newest log index that is included.
    pub until: u64,
    /// Time by the cluster's clock up to which all changes are included, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub entries: BackupFile,
    /// Blobs in the target that the entries refer to. The next backup may not need them any more, but the moments
    /// before it do.
    #[serde(default)]
    pub blobs: Vec<StoredBlob>,
}

/// A running command that writes to the target. Others must not remove blobs meanwhile: it may rely on them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// Time of the last sign of life, by the clock of its machine in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the command removes old backups. Others must not begin meanwhile.
    pub is_removing: bool,
}

#[must_use]
pub fn blob_path(digest: &Digest) -> String {
    let text = digest.to_string();
    let (algorithm, hex) = text.split_once(':').unwrap_or(("sha256", &text));
    format!("blobs/{algorithm}/{}/{hex}", &hex[..2])
}

#[must_use]
pub fn backup_folder(id: &str) -> String {
    format!("backups/{id}")
}

#[must_use]
pub fn backup_record_path(id: &str) -> String {
    format!("{}/backup.json", backup_folder(id))
}

/// Returns the path of the log entries after an index up to another one, without its extension.
#[must_use]
pub fn log_path(after: u64, until: u64) -> String {
    format!("logs/{after:020}-{until:020}")
}

#[must_use]
pub fn key_path(id: &str) -> String {
    format!("keys/{id}")
}

/// Returns the name to which the header of an encrypted file binds it.
pub(crate) fn encrypted_name(path: &str) -> String {
    digest_in(path).map_or_else(|| path.to_owned(), |digest| digest.to_string())
}

/// Returns the path of the record of a running command.
#[must_use]
pub fn run_path(id: &str) -> String {
    format!("running/{id}.json")
}

/// Returns the digest of the blob with this path; `None` if it is that of another file.
#[must_use]
pub fn digest_in(path: &str) -> Option<Digest> {
    let mut parts = path.strip_prefix("blobs/")?.split('/');
    let (algorithm, _, hex) = (parts.next()?, parts.next()?, parts.next()?);
    format!("{algorithm}:{hex}").parse().ok()
}

/// Returns the log indexes in a path of [`log_path`], with any extension.
#[must_use]
pub fn indexes_in(path: &str) -> Option<(u64, u64)> {
    let name = path.strip_prefix("logs/")?.split('.').next()?;
    let (after, until) = name.split_once('-')?;
    Some((after.parse().ok()?, until.parse().ok()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        BackupFile, BackupRecord, Digest, LogRecord, MissingBlob, StoredBlob, blob_path, digest_in, indexes_in,
        log_path,
    };
    use serde_json::json;

    const HEX: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";

    #[test]
    fn paths_sort_and_spread() {
        let digest = Digest::sha256_of(b"x");
        assert_eq!(blob_path(&digest), format!("blobs/sha256/2d/{HEX}"));
        assert_eq!(digest_in(&blob_path(&digest)), Some(digest));
        for path in ["blobs/sha256/2d", "blobs/sha256/2d/x", "logs/sha256/2d/x"] {
            assert_eq!(digest_in(path), None, "{path}");
        }
        assert_eq!(log_path(1_234, 1_300), "logs/00000000000000001234-00000000000000001300");
        assert!(log_path(999, 2_000) < log_path(1_000, 1_001));
        assert_eq!(indexes_in(&format!("{}.json", log_path(7, 9))), Some((7, 9)));
        assert_eq!(indexes_in("logs/readme.txt"), None);
    }

    /// The descriptions in the targets of format 1, which every later version reads.
    #[test]
    fn descriptions_of_format_1_stay_readable() {
        let digest: Digest = format!("sha256:{HEX}").parse().unwrap();
        let file = |path: &str| BackupFile { path: path.to_owned(), size: 9, digest };
        let file_json = |path: &str| json!({ "path": path, "size": 9, "digest": format!("sha256:{HEX}") });
        let backup = json!({
            "format": 1, "id": "2026-12-18T093011.042Z", "version": "0.2.0", "cluster_id": "01K", "epoch": 0,
            "index": 70, "at_ms": 5, "state": file_json("backups/a/state.gz"), "blobs": file_json("backups/a/blobs.gz"),
            "missing": [{ "digest": format!("sha256:{HEX}"), "image": "team/app:v1" }],
        });
        let expected = BackupRecord {
            format: 1,
            id: "2026-12-18T093011.042Z".to_owned(),
            version: "0.2.0".to_owned(),
            cluster_id: "01K".to_owned(),
            epoch: 0,
            index: 70,
            at_ms: 5,
            state: file("backups/a/state.gz"),
            blobs: Some(file("backups/a/blobs.gz")),
            missing: vec![MissingBlob { digest, image: "team/app:v1".to_owned() }],
        };
        assert_eq!(serde_json::to_value(&expected).unwrap(), backup);
        assert_eq!(serde_json::from_value::<BackupRecord>(backup).unwrap(), expected);
        let log = json!({
            "format": 1, "epoch": 0, "after": 70, "until": 80, "at_ms": 6, "entries": file_json("logs/a.gz"),
            "blobs": [{ "digest": format!("sha256:{HEX}"), "size": 3 }],
        });
        let blobs = vec![StoredBlob { digest, size: 3 }];
        let expected =
            LogRecord { format: 1, epoch: 0, after: 70, until: 80, at_ms: 6, entries: file("logs/a.gz"), blobs };
        assert_eq!(serde_json::to_value(&expected).unwrap(), log);
        assert_eq!(serde_json::from_value::<LogRecord>(log).unwrap(), expected);
    }
}
