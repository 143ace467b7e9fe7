//! Prefixes whose images come from another registry: caches and migrations.
//!
//! ```text
//! sys   "meta.upstream.revision"                          log index of the last change of an UpstreamRow
//!       "meta.upstream.settings" prefix                   UpstreamRow
//!       "meta.upstream.pending" prefix 0 repo '@' digest  PendingManifest
//!       "meta.upstream.gone" repo:8 tag                   revision of the tag that the upstream no longer has
//!       "meta.upstream.local" repo:8 tag                  revision of the fetched tag that a client has written again
//!       "meta.upstream.deleted" repo:8 'r' digest         id of the migration in which a client deleted it
//!       "meta.upstream.import.pass" prefix                ImportRow
//!       "meta.upstream.import.list" prefix 0 part:1       lines of `--from`
//!       "meta.upstream.staged" prefix 0 part:1            lines of an import that has not replaced the current one yet
//!       "meta.upstream.scope" prefix 0 line               a line of any import of a migration; empty for the catalog
//!       "meta.upstream.finished"                          the latest FinishedMigrations
//! ```
//!
//! A fetched manifest is stored unchanged before its children. It awaits them as a pushed one awaits a foreign layer.

mod rows;

pub use rows::{
    FinishedMigration, FollowSettings, FormerSelection, ImportProgress, ImportRow, PassOmissions, PendingManifest,
    UpstreamChange, UpstreamRow,
};

use crate::codec::{decode, encode, read};
use crate::family::Family;
use crate::gate::GateRow;
use crate::glob;
use crate::id::RepoId;
use crate::key;
use crate::keyring::sealed;
use crate::level::{UPSTREAM_RECORDS, level};
use crate::policy::RepoPrefix;
use crate::query;
use crate::remote::RemoteConnection;
use crate::row::{Child, ChildKind};
use crate::site;
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};

/// The author of fetched tags. No principal has a colon in its name.
pub const UPSTREAM_AUTHOR: &str = "upstream:";
/// The beginning of the author of a deletion by a retention rule. The rule and a quotation mark follow.
pub const RULE_AUTHOR: &str = "the rule \"";
/// Maximum number of upstreams.
pub const MAX_UPSTREAMS: usize = 64;

pub const REVISION: &[u8] = b"meta.upstream.revision";
pub const SETTINGS: &[u8] = b"meta.upstream.settings";
pub const IMPORTS: &[u8] = b"meta.upstream.import.";
pub const FINISHED: &[u8] = b"meta.upstream.finished";
const DELETED: &[u8] = b"meta.upstream.deleted";

#[must_use]
pub fn settings_key(prefix: &RepoPrefix) -> Vec<u8> {
    [SETTINGS, prefix.as_str().as_bytes()].concat()
}

pub fn pending_keys(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.upstream.pending{}\0", prefix.as_str()).into()
}

pub fn pending_key(prefix: &RepoPrefix, repo: &RepoName, digest: &Digest) -> Vec<u8> {
    [pending_keys(prefix), format!("{repo}@{digest}").into()].concat()
}

pub fn gone_key(repo: RepoId, tag: &Tag) -> Vec<u8> {
    [b"meta.upstream.gone".into(), key::tag(repo, tag)].concat()
}

pub fn local_key(repo: RepoId, tag: &Tag) -> Vec<u8> {
    [b"meta.upstream.local".into(), key::tag(repo, tag)].concat()
}

pub fn scope_key(prefix: &RepoPrefix, line: &str) -> Vec<u8> {
    format!("meta.upstream.scope{}\0{line}", prefix.as_str()).into()
}

pub fn deleted_key(repo: RepoId, digest: &Digest) -> Vec<u8> {
    [DELETED, &key::manifest(repo, digest)].concat()
}

pub fn import_key(prefix: &RepoPrefix) -> Vec<u8> {
    [IMPORTS, b"pass", prefix.as_str().as_bytes()].concat()
}

pub fn list_keys(prefix: &RepoPrefix) -> Vec<u8> {
    [IMPORTS, b"list", prefix.as_str().as_bytes(), &[0]].concat()
}

pub fn staged_keys(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.upstream.staged{}\0", prefix.as_str()).into()
}

/// The name of the encrypted `USER:PASSWORD`.
#[must_use]
pub fn credential_name(prefix: &RepoPrefix) -> String {
    format!("upstream/{}", prefix.as_str())
}

pub(crate) fn joined(above: &str, below: &str) -> String {
    format!("{above}/{below}").trim_matches('/').to_owned()
}

pub(crate) fn below<'n>(above: &str, name: &'n str) -> Option<&'n str> {
    let rest = name.strip_prefix(above)?;
    if above.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

/// Whether a repository is below a prefix, and the globs of `--only` select the rest of its name.
#[must_use]
pub fn selects(prefix: &RepoPrefix, only: &[String], repo: &RepoName) -> bool {
    selects_name(prefix, only, repo.as_str())
}

/// [`selects`] for a name that may be invalid.
#[must_use]
pub fn selects_name(prefix: &RepoPrefix, only: &[String], name: &str) -> bool {
    below(prefix.as_str(), name).is_some_and(|rest| matches_only(only, rest))
}

fn matches_only(only: &[String], rest: &str) -> bool {
    glob::selects(only.iter().map(String::as_str), rest)
}

impl UpstreamRow {
    /// The options of its connection. They are fields of this row, because released versions read them there.
    #[must_use]
    pub fn connection(&self) -> RemoteConnection {
        RemoteConnection {
            origin: self.origin.clone(),
            namespace: self.namespace.clone(),
            realm: self.realm.clone(),
            ca: self.ca.clone(),
            allow_hosts: self.allow_hosts.clone(),
            credential_helper: self.credential_helper.clone(),
        }
    }

    /// The host and port, as in the names of its images.
    #[must_use]
    pub fn host(&self) -> &str {
        self.origin.split_once("://").map_or(&self.origin, |(_, host)| host)
    }

    /// Whether it is neither a migration nor a site.
    #[must_use]
    pub const fn is_plain_cache(&self) -> bool {
        !self.migrates && self.follow.is_none()
    }

    /// Whether it is a cache that serves every repository that its login can pull, if it has a login.
    #[must_use]
    pub const fn is_unlimited_cache(&self) -> bool {
        self.is_plain_cache() && self.only.is_empty()
    }

    /// Whether this stored upstream has a login, and serves everything that the login can pull.
    pub fn shares_whole_login(&self, view: &dyn View) -> Result<bool, ViewError> {
        let has_login = self.credential_helper.is_some() || sealed(view, &credential_name(&self.prefix))?.is_some();
        Ok(has_login && self.is_unlimited_cache())
    }

    /// The name of a repository at the upstream, if it is to be fetched.
    #[must_use]
    pub fn remote_name(&self, repo: &RepoName) -> Option<String> {
        let rest = below(self.prefix.as_str(), repo.as_str())?;
        let rest = joined(if self.is_short(rest) { "library" } else { "" }, rest);
        let is_wanted = matches_only(&self.only, &rest);
        Some(joined(&self.namespace, &rest)).filter(|name| is_wanted && !name.is_empty())
    }

    /// Whether a repository belongs to this upstream, and not to one with a longer prefix. `--only` may exclude it.
    ///
    /// # Errors
    /// See [`ViewError`].
    pub fn covers(&self, view: &dyn View, repo: &RepoName) -> Result<bool, ViewError> {
        Ok(upstream_of(view, repo)?.is_some_and(|row| row.id == self.id))
    }

    /// Whether a name below the prefix is Docker Hub's short form of `library/NAME`.
    pub(crate) fn is_short(&self, rest: &str) -> bool {
        self.mirror_of.as_deref() == Some("docker.io")
            && self.namespace.is_empty()
            && !rest.is_empty()
            && !rest.contains('/')
    }

    /// The name here of a repository of the upstream, if it is in the namespace. The result may be no valid name.
    #[must_use]
    pub fn local_name(&self, remote: &str) -> Option<String> {
        Some(joined(self.prefix.as_str(), below(&self.namespace, remote)?))
    }
}

/// Changes with each [`UpstreamRow`], so that one read shows whether a copy of all of them is current.
///
/// # Errors
/// See [`ViewError`].
pub fn revision(view: &dyn View) -> Result<Option<u64>, ViewError> {
    read(view, Family::Sys, REVISION)
}

/// Returns all upstreams. A prefix precedes the longer ones that it contains.
///
/// # Errors
/// See [`ViewError`].
pub fn upstreams(view: &dyn View) -> Result<Vec<UpstreamRow>, ViewError> {
    query::list(view, Family::Sys, SETTINGS, None, MAX_UPSTREAMS, |_, row| Some(row))
}

/// Returns the prefix of a migration in which a gate would refuse tags.
pub fn migration_under(view: &dyn View, gate: &GateRow) -> Result<Option<RepoPrefix>, ViewError> {
    Ok(upstreams(view)?.into_iter().filter(|row| row.migrates).map(|row| row.prefix).find(|at| gate.is_enforced_in(at)))
}

/// Returns the upstream with the longest prefix of a repository.
///
/// # Errors
/// See [`ViewError`].
pub fn upstream_of(view: &dyn View, repo: &RepoName) -> Result<Option<UpstreamRow>, ViewError> {
    if revision(view)?.is_none() {
        return Ok(None);
    }
    let keys: Vec<Vec<u8>> = RepoPrefix::covering(repo).iter().map(settings_key).collect();
    view.multi_get(Family::Sys, &keys)?
        .into_iter()
        .flatten()
        .next_back()
        .map(|row| decode(Family::Sys, SETTINGS, &row))
        .transpose()
}

/// Whether a repository belongs to a cache.
pub fn is_cached(view: &dyn View, repo: &RepoName) -> Result<bool, ViewError> {
    Ok(upstream_of(view, repo)?.is_some_and(|row| !row.migrates))
}

/// A tag, as far as an upstream is concerned.
#[derive(Clone, Copy, Debug, Default)]
pub struct FollowedTag {
    pub digest: Option<Digest>,
    /// Number of its last change; 0 if there was none.
    pub revision: u64,
    /// Whether a client has set or deleted it during a migration. Then the upstream cannot move it.
    pub is_local: bool,
    pub is_gone: bool,
}

/// Returns the state of a tag, which need not exist.
///
/// # Errors
/// See [`ViewError`].
pub fn followed_tag(view: &dyn View, row: &UpstreamRow, repo: &RepoName, tag: &Tag) -> Result<FollowedTag, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(FollowedTag::default()) };
    let Some((revision, last)) = query::tag_moves(view, repo.id, tag, 1)?.pop() else {
        return Ok(FollowedTag::default());
    };
    // A cache that becomes a migration has to fetch again what it has evicted.
    let is_evicted = last.by.starts_with(RULE_AUTHOR) && level(view)? >= UPSTREAM_RECORDS;
    let is_local = row.migrates
        && !is_evicted
        && (last.by != UPSTREAM_AUTHOR || read(view, Family::Sys, &local_key(repo.id, tag))? == Some(revision));
    Ok(FollowedTag { digest: last.digest, revision, is_local, is_gone: is_gone(view, repo.id, tag, revision)? })
}

pub fn is_gone(view: &dyn View, repo: RepoId, tag: &Tag, revision: u64) -> Result<bool, ViewError> {
    Ok(read(view, Family::Sys, &gone_key(repo, tag))? == Some(revision))
}

/// Whether a manifest was purged, or deleted during this migration, and so must not be fetched again.
///
/// # Errors
/// See [`ViewError`].
pub fn is_deleted(view: &dyn View, row: &UpstreamRow, repo: &RepoName, digest: &Digest) -> Result<bool, ViewError> {
    if row.follow.is_some() && site::purged(view, repo, digest)?.is_some_and(|purged| purged.is_from_hub) {
        return Ok(true);
    }
    let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
    Ok(read(view, Family::Sys, &deleted_key(repo.id, digest))? == Some(row.id)
        && query::manifest_row(view, repo.id, digest)?.is_none())
}

/// Returns the first manifests of a repository that [`is_deleted`] may apply to.
pub fn deleted_manifests(view: &dyn View, repo: &RepoName, limit: usize) -> Result<Vec<Digest>, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(Vec::new()) };
    let keys = [DELETED, &key::manifests(repo.id)].concat();
    query::list(view, Family::Sys, &keys, None, limit, |rest, _: u64| Some(key::split_digest(rest)?.0))
}

/// Whether a repository has a manifest, or shows a blob.
///
/// # Errors
/// See [`ViewError`].
pub fn is_stored(view: &dyn View, repo: &RepoName, kind: ChildKind, digest: &Digest) -> Result<bool, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
    Ok(match kind {
        ChildKind::Blob => query::visible_blob_in(view, repo.id, digest)?.is_some(),
        ChildKind::Manifest => view.get(Family::Manifests, &key::manifest(repo.id, digest))?.is_some(),
    })
}

/// Returns the next incomplete manifests of an upstream.
///
/// # Errors
/// See [`ViewError`].
pub fn pending(
    view: &dyn View,
    prefix: &RepoPrefix,
    after: Option<&PendingManifest>,
    limit: usize,
) -> Result<Vec<PendingManifest>, ViewError> {
    let after = after.map(|last| pending_key(prefix, &last.repo, &last.digest));
    query::list(view, Family::Sys, &pending_keys(prefix), after.as_deref(), limit, |_, row| Some(row))
}

/// Returns the children that a fetched manifest still needs.
///
/// # Errors
/// See [`ViewError`].
pub fn missing_children(
    view: &dyn View,
    prefix: &RepoPrefix,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Vec<Child>, ViewError> {
    let row: Option<PendingManifest> = read(view, Family::Sys, &pending_key(prefix, repo, digest))?;
    let mut missing = Vec::new();
    if let Some(row) = row
        && is_stored(view, repo, ChildKind::Manifest, digest)?
    {
        for child in row.children {
            // An entry of an index with an unknown media type may turn out to be a blob.
            if !is_stored(view, repo, child.kind, &child.digest)?
                && !is_stored(view, repo, ChildKind::Blob, &child.digest)?
            {
                missing.push(child);
            }
        }
    }
    Ok(missing)
}

/// Returns a manifest of the repository that awaits this child.
///
/// # Errors
/// See [`ViewError`].
pub fn awaiting_manifest(
    view: &dyn View,
    repo: &RepoName,
    child: &Digest,
) -> Result<Option<query::Manifest>, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(None) };
    let prefix = key::awaited_in(child, repo.id);
    // Any number of them may be in the trash.
    let rows = view.scan(Family::Edges, &prefix, None, usize::MAX)?;
    rows.iter()
        .find_map(|(key, _)| query::manifest_in(view, repo.id, &key::split_digest(&key[prefix.len()..])?.0).transpose())
        .transpose()
}

/// Returns the last import of an upstream.
///
/// # Errors
/// See [`ViewError`].
pub fn import(view: &dyn View, prefix: &RepoPrefix) -> Result<Option<ImportRow>, ViewError> {
    read(view, Family::Sys, &import_key(prefix))
}

/// A number that changes with the settings of an import, and is never 0. Each pass changes the revision of its row, so
/// this is a hash, short enough for the numbers of JavaScript.
#[must_use]
pub fn import_revision(lines: &[String], every_ms: Option<u64>) -> u64 {
    let hash = Digest::sha256_of(&encode(&(lines, every_ms)));
    hash.raw()[..6].iter().fold(1, |number, byte| number << 8 | u64::from(*byte))
}

/// Returns the [`import_revision`] of the stored import; 0 if there is none.
///
/// # Errors
/// See [`ViewError`].
pub fn stored_import_revision(view: &dyn View, prefix: &RepoPrefix) -> Result<u64, ViewError> {
    let Some(row) = import(view, prefix)? else { return Ok(0) };
    Ok(import_revision(&import_list(view, prefix)?, row.every_ms))
}

/// Returns the lines that replace the catalog in imports.
///
/// # Errors
/// See [`ViewError`].
pub fn import_list(view: &dyn View, prefix: &RepoPrefix) -> Result<Vec<String>, ViewError> {
    Ok(query::list(view, Family::Sys, &list_keys(prefix), None, usize::MAX, |_, part: Vec<String>| Some(part))?
        .concat())
}

/// Returns the lines of all imports of a migration. The empty line stands for the catalog.
pub fn import_scope(view: &dyn View, prefix: &RepoPrefix) -> Result<Vec<String>, ViewError> {
    let line = |rest: &[u8], (): ()| String::from_utf8(rest.to_vec()).ok();
    query::list(view, Family::Sys, &scope_key(prefix, ""), None, usize::MAX, line)
}

/// Returns the latest finished migrations, the newest first.
pub fn finished_migrations(view: &dyn View) -> Result<Vec<FinishedMigration>, ViewError> {
    Ok(read(view, Family::Sys, FINISHED)?.unwrap_or_default())
}
