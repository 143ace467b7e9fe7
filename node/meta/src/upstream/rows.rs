//! Rows and commands of caches and migrations.

use crate::gate::TagEvidence;
use crate::keyring::Sealed;
use crate::policy::RepoPrefix;
use crate::row::Child;
use portolan_oci::{Digest, RepoName, Tag};
use serde::{Deserialize, Serialize};

/// The registry behind a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamRow {
    pub prefix: RepoPrefix,
    /// Scheme, host and port.
    pub origin: String,
    /// Replaces the prefix in names at the upstream.
    pub namespace: String,
    /// URL of its token service, with the parameter `service`. No other origin gets the credentials.
    pub realm: Option<String>,
    pub ca: Option<String>,
    /// Further `HOST:PORT` that may be private.
    pub allow_hosts: Vec<String>,
    pub check_ms: u64,
    pub keep_ms: u64,
    /// Whether the prefix accepts pushes and keeps everything. Otherwise it is a cache.
    pub migrates: bool,
    /// Regions whose nodes connect to it; empty for all.
    pub via: Vec<String>,
    /// Globs for the names below the prefix; empty for all.
    pub only: Vec<String>,
    pub mirror_of: Option<String>,
    pub mirror_host: Option<String>,
    /// Log indices of the first and of the last `upstream set`.
    pub id: u64,
    pub revision: u64,
    /// Since when it fails, and why. Nothing is evicted meanwhile.
    pub trouble: Option<(u64, String)>,
    /// Whether the images of a cache are being deleted, after which it ends.
    pub is_ending: bool,
}

/// An import, with its current or last pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRow {
    /// Log index of the last change. A step counts only if it continues from there.
    pub revision: u64,
    pub every_ms: Option<u64>,
    /// Whether the migration ends if this pass succeeds.
    pub is_last: bool,
    pub began_ms: u64,
    pub ended_ms: Option<u64>,
    pub progress: ImportProgress,
}

/// What a pass has done. In a command, the counts and lists are those since the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportProgress {
    /// The repository, and the last finished reference in it. Without one, the repository is finished.
    pub cursor: (String, Option<String>),
    /// Estimate of the finished part.
    pub permille: u64,
    pub repositories: u64,
    pub tags: u64,
    pub bytes: u64,
    /// References, each with its error.
    pub failed: Vec<(String, String)>,
    pub conflicts: Vec<String>,
}

/// A fetched manifest with the children that it lacked. Platforms count only in a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingManifest {
    pub repo: RepoName,
    pub digest: Digest,
    pub children: Vec<Child>,
}

/// A change of the upstream of a prefix. Requires level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpstreamChange {
    Set {
        row: Box<UpstreamRow>,
        credentials: Option<Sealed>,
    },
    /// Records why the settings of this revision fail, or that they work again.
    SetTrouble {
        revision: u64,
        error: Option<String>,
    },
    /// Begins the deletion of the images of a cache, or the last pass of a migration.
    End,
    /// Removes the upstream, if it has ended in order or with `force`. The outcome is `MoreToDo` until it is gone.
    Remove {
        force: bool,
    },
    /// Points a tag to a stored manifest, or marks it as gone. Has no effect if the tag has changed or is immutable,
    /// or if the manifest is quarantined.
    Follow {
        repo: RepoName,
        tag: Tag,
        revision: u64,
        to: Option<Digest>,
        /// Gates apply only if there is evidence: to an import, but not to a pull.
        evidence: Option<TagEvidence>,
    },
    /// Removes the [`PendingManifest`] of each of these manifests that needs nothing any more.
    Settle(Vec<(RepoName, Digest)>),
    /// Removes the import and its list.
    CancelImport,
    SetImportList {
        part: u8,
        lines: Vec<String>,
    },
    /// Begins a pass, unless the import has changed since `revision`; 0 stands for none.
    BeginPass {
        revision: u64,
        every_ms: Option<u64>,
    },
    RecordPass {
        revision: u64,
        step: ImportProgress,
        is_done: bool,
    },
}
