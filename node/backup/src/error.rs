//! Errors of targets.

use portolan_bucket::BackupBucketError;
use std::io::{self, ErrorKind};
use thiserror::Error;

/// The difference between a file and its description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FileDefect {
    /// The file does not exist.
    #[error("the file is missing")]
    Missing,
    /// The file has another size.
    #[error("it has {found} bytes instead of {expected}")]
    Size {
        /// The size in bytes.
        found: u64,
        /// The size in the description.
        expected: u64,
    },
    /// The digest does not match.
    #[error("its content has changed")]
    Content,
    /// The header of an encrypted file names a key that the target does not have.
    #[error("its header or its data key in keys/ is damaged or missing")]
    Key,
    #[error("its MAC is missing or wrong, so somebody without the master key has changed it")]
    Forged,
}

/// The reason why a target cannot be used.
#[derive(Debug, Error)]
pub enum BackupTargetError {
    /// The text names no target.
    #[error("{0} is not a backup target; give a folder, or s3://BUCKET/PREFIX")]
    Invalid(String),
    /// There are no credentials or CA certificates for the bucket.
    #[error(transparent)]
    Bucket(BackupBucketError),
    /// The folder or the server failed.
    #[error("{place}: {source}")]
    Store {
        /// The target.
        place: String,
        /// The cause.
        source: object_store::Error,
    },
    /// A description is not valid.
    #[error("{path} in {place} is damaged: {source}")]
    Damaged {
        /// The target.
        place: String,
        /// Path of the description.
        path: String,
        /// The cause.
        source: serde_json::Error,
    },
    /// A file does not match its description.
    #[error("{path} in {place} is damaged: {defect}")]
    Defect {
        /// The target.
        place: String,
        /// Path of the file.
        path: String,
        /// The difference.
        defect: FileDefect,
    },
    /// The target returns other files, but not this one: its disk has a defect there, or the file is in an archive.
    #[error("{path} in {place} cannot be read: {source}")]
    Unreadable {
        /// The target.
        place: String,
        /// Path of the file.
        path: String,
        /// The cause.
        source: object_store::Error,
    },
    /// The command lacks the master key that wraps a data key.
    #[error("{path} in {place} needs the master key {fingerprint}")]
    Locked { place: String, path: String, fingerprint: String },
    /// A newer version has written the description.
    #[error("{path} in {place} has the format {format}; install the version that wrote it, or a later one")]
    Newer {
        /// The target.
        place: String,
        /// Path of the description.
        path: String,
        /// Version of its format.
        format: u32,
    },
}

impl BackupTargetError {
    /// Whether a file is damaged, so that a repetition does not help.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Defect { .. } | Self::Unreadable { .. })
    }

    /// Whether the disk of the target is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(self);
        while let Some(error) = cause {
            let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
            if matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)) {
                return true;
            }
            cause = error.source();
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupTargetError, ErrorKind, io};

    #[test]
    fn a_full_disk_is_recognised_by_the_innermost_cause() {
        for (kind, is_full) in
            [(ErrorKind::StorageFull, true), (ErrorKind::QuotaExceeded, true), (ErrorKind::PermissionDenied, false)]
        {
            let source = object_store::Error::Generic { store: "test", source: io::Error::from(kind).into() };
            let error = BackupTargetError::Store { place: "/mnt".to_owned(), source };
            assert_eq!(error.is_full(), is_full, "{kind}");
        }
    }
}
