//! Rows and commands of caches and migrations.

use crate::gate::TagEvidence;
use crate::keyring::Sealed;
use crate::policy::RepoPrefix;
use crate::row::Child;
use crate::site::FollowChange;
use crate::tag_pattern::TagPattern;
use portolan_oci::{Digest, Platform, RepoName, Tag};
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
    /// Name of the program that supplies its login. Requires level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential_helper: Option<String>,
    /// Present if the cache is a site of its upstream. Requires level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<FollowSettings>,
}

/// What a site fetches ahead of any pull.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowSettings {
    /// `None` for all.
    pub tags: Option<TagPattern>,
    /// Limit of each node.
    pub bytes_per_second: Option<u64>,
    /// Empty for all. Requires level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<Platform>,
    /// The selections that have ended within `keep_ms`, the oldest first. The apply records them from level 5 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<FormerSelection>,
}

impl FollowSettings {
    /// The former selections whose images a site still keeps.
    pub fn recent_selections(&self, keep_ms: u64, now_ms: u64) -> impl Iterator<Item = &FormerSelection> {
        self.former.iter().filter(move |former| former.ended_ms + keep_ms > now_ms)
    }
}

/// A selection that a site had. Its images may still run without a pull, so their time without use counts from its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSelection {
    pub only: Vec<String>,
    pub tags: Option<TagPattern>,
    pub ended_ms: u64,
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
    /// Requires level 4.
    #[serde(default, skip_serializing_if = "PassOmissions::is_empty")]
    pub omitted: PassOmissions,
    /// Number of images that wait for their age or their scan. Requires level 5.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub withheld: u64,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// What the lists of a pass leave out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassOmissions {
    pub failures: u64,
    pub conflicts: u64,
    /// Whether a comparison had no catalog, and so knows only some repositories.
    pub catalog: bool,
}

impl PassOmissions {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl ImportProgress {
    /// Number of failures and of conflicts that a pass lists.
    const MAX_LISTED: usize = 1_000;

    /// Adds the next step of the pass.
    pub fn add(&mut self, step: Self) {
        (self.cursor, self.permille) = (step.cursor, step.permille);
        self.repositories += step.repositories;
        self.tags += step.tags;
        self.withheld += step.withheld;
        self.bytes = self.bytes.saturating_add(step.bytes);
        self.failed.extend(step.failed);
        self.conflicts.extend(step.conflicts);
        self.omitted.catalog |= step.omitted.catalog;
        self.shorten(Self::MAX_LISTED);
    }

    /// Keeps the first entries of both lists, and counts the others.
    pub fn shorten(&mut self, length: usize) {
        self.omitted.failures += self.failed.len().saturating_sub(length) as u64;
        self.omitted.conflicts += self.conflicts.len().saturating_sub(length) as u64;
        self.failed.truncate(length);
        self.conflicts.truncate(length);
    }
}

/// A migration whose upstream was removed after a successful last pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedMigration {
    pub prefix: RepoPrefix,
    pub pass: ImportRow,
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
        /// From level 5 on, the change is refused unless the settings have this revision; 0 if they must not exist.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected: Option<u64>,
        /// From level 6 on, a site skips the images that `never-outside` at its hub forbids in its regions.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        respects_residency: bool,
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
    /// or if the manifest is quarantined. Under a gate for caches, only a [`crate::cache_gate::CacheAdmission`] moves
    /// a tag.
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
    /// Replaces the follower of a site that has these settings. The outcome has its `run`.
    BeginFollowing {
        revision: u64,
    },
    Following {
        run: u64,
        change: FollowChange,
    },
    /// Lets a site follow a source that is older than what it has seen. Requires level 5. From level 6 on, the site also
    /// gives up the orders that its hub has lost.
    AcceptOlderSource,
    /// Stores a part of the list for the next [`Self::ReplaceImport`]. The import does not change. Requires level 6.
    StageImportList {
        part: u8,
        lines: Vec<String>,
    },
    /// Replaces the import of a cache in one step, with the first `parts` staged parts as its list. Requires level 6.
    ReplaceImport {
        parts: u8,
        every_ms: Option<u64>,
        /// The [revision](crate::upstream::import_revision) of the new settings. It differs if another client has staged
        /// a part meanwhile.
        revision: u64,
        /// The change is refused unless the old settings have this revision; 0 if there must be no import.
        expected: Option<u64>,
    },
}
