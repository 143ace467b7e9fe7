//! The reasons why content was deleted, or cannot be deleted, restored or replaced.

use super::settings::shown_prefix;
use portolan_meta::outcome::DeletionRefusal;
use portolan_meta::policy::RepoPrefix;
use portolan_oci::{Digest, RepoName, Tag};
use portolan_units::rounded;
use portolan_units::time::rfc3339;

/// Why a request failed because of a deletion, or why a deletion or a restore failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeletionError {
    /// The image is in the trash.
    #[error(
        "{image} was deleted on {at}{}; restore it until {until} with `portolan gc restore {image}`",
        by_rule(.rule.as_deref())
    )]
    InTrash {
        /// Name of the image as in the request.
        image: String,
        /// Digest of the manifest.
        digest: Digest,
        /// Text of the retention rule that deleted the image, if one did.
        rule: Option<String>,
        /// Date of the deletion.
        at: String,
        /// End of the restore window.
        until: String,
    },
    /// The image was removed permanently, on this date.
    #[error("manifest {digest} not found in repository {repo}; it was purged on {at}")]
    Purged { repo: RepoName, digest: Digest, at: String },
    /// A hold protects the image.
    #[error(
        "the image is held as {name}{}; end the hold with `portolan image release IMAGE --as {name}`",
        until_end(.until.as_deref())
    )]
    Held {
        /// Name of the hold.
        name: String,
        /// End of the hold; `None` if only a client ends it.
        until: Option<String>,
    },
    /// The tag can never point to another image.
    #[error("the tag {tag} is immutable and points to {digest}; push the image under another tag")]
    Immutable {
        tag: Tag,
        /// The manifest that the tag points to, or pointed to before its deletion.
        digest: Digest,
    },
    /// A purge of the tag is unfinished, and the tag points to another image by now.
    #[error(
        "the purge of {image} began with {purged}, but the tag points to {current} by now; give the digest of the \
         image to purge, as in {repo}@{purged}"
    )]
    TagMoved {
        /// Name of the image as in the request.
        image: String,
        /// The repository.
        repo: RepoName,
        /// The manifest of the unfinished purge.
        purged: Digest,
        /// The manifest that the tag points to.
        current: Digest,
    },
    /// The repositories below the prefix use their whole quota.
    #[error(
        "the quota of {} is full: {} of {} are in use; `portolan repo usage` shows what to delete",
        shown_prefix(.prefix), rounded::size(*.used_bytes as f64), rounded::size(*.quota_bytes as f64)
    )]
    QuotaFull {
        /// The prefix with the quota.
        prefix: RepoPrefix,
        /// Measured size in bytes.
        used_bytes: u64,
        quota_bytes: u64,
    },
    /// The image or the tag is not in the trash.
    #[error("{0} is not in the trash; `portolan gc explain REPOSITORY` lists what can be restored")]
    NotInTrash(String),
    /// No repository has the blob. Clients often give the digest of an image.
    #[error("no repository has the blob {0}; give an image as REPOSITORY@DIGEST")]
    UnknownBlob(Digest),
    /// The image is about to be removed permanently.
    #[error("the restore window of {0} has ended; push the image again")]
    RestoreExpired(String),
    /// Manifests that the image lists were removed permanently.
    #[error(
        "{image} cannot be restored, because {} of its manifests were removed permanently, such as {}; push the image \
         again",
        .lacks.len(), .lacks.first().map(Digest::to_string).unwrap_or_default()
    )]
    Incomplete {
        /// Name of the image.
        image: String,
        /// Digests of the missing manifests.
        lacks: Vec<Digest>,
    },
    /// An operator has paused the garbage collection.
    #[error("garbage collection is paused until {until}; resume it with `portolan gc pause --for 0s`")]
    Paused {
        /// End of the pause.
        until: String,
    },
    /// The upgrade of the cluster is not finished, or the leader still repairs manifests of the first release.
    #[error("the data of the cluster is still being upgraded; `portolan gc status` shows when this is possible")]
    NotReady,
    /// Members have neither returned nor left since a recovery.
    #[error(
        "after the recovery of the cluster, no files are deleted until {nodes} return or leave; start them or run \
         `portolan cluster remove NODE --lost`, then `portolan cluster recover --finish`"
    )]
    AwaitsMembers { nodes: String },
    /// Members that have returned after a recovery may have images that the cluster lacks.
    #[error(
        "after the recovery of the cluster, no files are deleted until the old metadata of {nodes} is compared with the \
         cluster; `portolan cluster status` shows the command. To give up that data, run \
         `portolan cluster recover --finish`"
    )]
    AwaitsComparison { nodes: String },
    /// The wait after a recovery is not over.
    #[error(
        "after the recovery of the cluster, no files are deleted until {until}, because lost images may need them; \
         end the wait with `portolan cluster recover --finish`"
    )]
    AfterRecovery { until: String },
    /// Images look unused because nobody could use them.
    #[error(
        "the cluster was off, or its clocks jumped, after {since}, so retention rules and the trash delete nothing \
         until {until}. Check what the rules will delete with `portolan gc explain REPOSITORY`, and hold the images \
         that you need. To end the wait, run `portolan gc run --end-wait`"
    )]
    AfterDowntime { since: String, until: String },
    /// A value in the request is invalid.
    #[error("invalid {what}: {reason}")]
    Invalid {
        /// Name of the value.
        what: &'static str,
        /// The reason, with the value and what is valid.
        reason: String,
    },
    /// Another client has changed the lifecycle settings of the prefix.
    #[error("the settings have changed since you read them; read them again, then repeat the change")]
    SettingsChanged,
}

fn by_rule(rule: Option<&str>) -> String {
    rule.map(|rule| format!(" by the rule {rule:?}")).unwrap_or_default()
}

fn until_end(until: Option<&str>) -> String {
    until.map(|until| format!(" until {until}")).unwrap_or_default()
}

/// For use cases that do not name the image themselves.
impl From<DeletionRefusal> for DeletionError {
    fn from(refusal: DeletionRefusal) -> Self {
        let image = || "the image".to_owned();
        match refusal {
            DeletionRefusal::NotReady => Self::NotReady,
            DeletionRefusal::Paused { until_ms } => Self::Paused { until: rfc3339(until_ms) },
            DeletionRefusal::Held { name, until_ms } => Self::Held { name, until: until_ms.map(rfc3339) },
            DeletionRefusal::Immutable { tag, digest } => Self::Immutable { tag, digest },
            DeletionRefusal::NotInTrash => Self::NotInTrash(image()),
            DeletionRefusal::RestoreExpired => Self::RestoreExpired(image()),
            DeletionRefusal::LacksManifests(lacks) => Self::Incomplete { image: image(), lacks },
            DeletionRefusal::Invalid(reason) => Self::Invalid { what: "request", reason },
            DeletionRefusal::SettingsChanged => Self::SettingsChanged,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{DeletionError, DeletionRefusal, Digest, RepoPrefix};

    #[test]
    fn an_error_says_what_to_do_next() {
        let (image, digest) = ("team/app:v1".to_owned(), Digest::sha256_of(b"x"));
        let in_trash = |rule: Option<&str>| DeletionError::InTrash {
            image: image.clone(),
            digest,
            rule: rule.map(str::to_owned),
            at: "2026-12-18".to_owned(),
            until: "2026-12-25".to_owned(),
        };
        let quota_full = |prefix| DeletionError::QuotaFull {
            prefix: RepoPrefix::parse(prefix).unwrap(),
            used_bytes: 2_100_000_000,
            quota_bytes: 2_000_000_000,
        };
        for (error, expected) in [
            (
                in_trash(None),
                "team/app:v1 was deleted on 2026-12-18; restore it until 2026-12-25 with `portolan gc restore \
                 team/app:v1`",
            ),
            (
                in_trash(Some("expire v* unused 90d")),
                "team/app:v1 was deleted on 2026-12-18 by the rule \"expire v* unused 90d\"; restore it until \
                 2026-12-25 with `portolan gc restore team/app:v1`",
            ),
            (
                quota_full("team"),
                "the quota of \"team\" is full: 2.1 GB of 2.0 GB are in use; `portolan repo usage` shows what \
                 to delete",
            ),
            (
                quota_full(""),
                "the quota of all repositories is full: 2.1 GB of 2.0 GB are in use; `portolan repo usage` shows what \
                 to delete",
            ),
            (
                DeletionRefusal::Held { name: "prod-eu".to_owned(), until_ms: Some(0) }.into(),
                "the image is held as prod-eu until 1970-01-01T00:00:00.000Z; end the hold with `portolan image \
                 release IMAGE --as prod-eu`",
            ),
            (
                DeletionRefusal::Held { name: "legal".to_owned(), until_ms: None }.into(),
                "the image is held as legal; end the hold with `portolan image release IMAGE --as legal`",
            ),
        ] {
            assert_eq!(error.to_string(), expected);
        }
    }
}
