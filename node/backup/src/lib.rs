//! The files of a backup, in a folder or in a bucket with the API of S3.
//!
//! ```text
//! portolan-backup.json      the cluster that the backups are of; written first
//! blobs/ALGORITHM/xx/HEX    a blob, written once and shared by all backups
//! backups/ID/state.gz       all rows of the state: gzip over the format of `portolan_meta_archive`
//! backups/ID/blobs.gz       the blobs of the backup: one digest and its size per line
//! backups/ID/backup.json    describes the backup; written last, so a backup without this file is incomplete
//! logs/AFTER-UNTIL.gz       the log entries after an index up to another one, in the same format as the state
//! logs/AFTER-UNTIL.json     describes them; written last
//! keys/ID                   a data key as a JSON string; written before the first description that needs it
//! log-end.json              in an encrypted target: the end of the log entries, so that their removal shows
//! own-key.json              id of the key that encrypts this target while the cluster has no key for backups
//! running/ID.json           a running command that writes here; removed at its end
//! ```
//!
//! An id is the time of the backup, so ids sort by time. Log indexes have 20 digits for the same reason. Later versions
//! read the files of earlier ones: new fields of the descriptions need a default.
//!
//! The list of a backup has the blobs of its state, and those that only log entries since the previous backup need, as
//! far as these are stored. So the lists of all backups and the descriptions of all entries name every blob that is
//! needed.
//!
//! In an encrypted target, blobs and `.gz` files have the format of `portolan_cipher`, and the master key wraps the
//! data keys. Descriptions stay readable, and have the sizes and digests of the plain bytes, and a MAC.
//!
//! Reading order: [`record`], [`error`], [`target`] with `unfinished` and `keys`, `encryption`, `authenticated`,
//! [`reader`], [`stored`].

mod authenticated;
mod encryption;
pub mod error;
mod keys;
pub mod reader;
pub mod record;
pub mod stored;
pub mod target;
mod unfinished;

pub use error::{BackupTargetError, FileDefect};
pub use portolan_bucket::BucketAccess;
pub use reader::FileReader;
pub use record::{
    AUTHENTICATED_FORMAT, BackupFile, BackupRecord, ENCRYPTED_FORMAT, FORMAT, LogRecord, MissingBlob, RunRecord,
    StoredBlob, TARGET_FILE, TargetRecord, backup_folder, backup_format, backup_record_path, blob_path, digest_in,
    indexes_in, key_path, log_path, run_path,
};
pub use stored::{StoredBackups, StoredLog, mark_log_end, stored_backups, stored_log};
pub use target::{BackupTarget, TargetWriter};
