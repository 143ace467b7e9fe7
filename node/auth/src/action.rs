//! Actions: all requests that the API knows.

use crate::need::Need;
use portolan_meta::row::Role;
use portolan_oci::{Digest, Reference, RepoName, Tag};

/// A request to `/v2/` or `/api/v1/`, with the parameters of its path and query. HEAD is the same action as GET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// `GET /v2/`: checks that the registry supports the protocol.
    Base,
    /// `GET /v2/token` and `POST /v2/token`: issues an access token.
    IssueToken,
    /// `GET /v2/_catalog`.
    ListRepositories,
    /// `GET /v2/NAME/tags/list`.
    ListTags {
        /// The repository.
        repo: RepoName,
    },
    /// `GET /v2/NAME/referrers/DIGEST`.
    ListReferrers {
        /// The repository.
        repo: RepoName,
        /// Digest of the subject, which need not exist.
        subject: Digest,
    },
    /// `GET /v2/NAME/manifests/REFERENCE`.
    ReadManifest {
        /// The repository.
        repo: RepoName,
        /// Tag or digest of the manifest.
        reference: Reference,
    },
    /// `PUT /v2/NAME/manifests/REFERENCE`.
    PutManifest {
        /// The repository.
        repo: RepoName,
        /// Tag or digest under which the manifest is pushed.
        reference: Reference,
    },
    /// `DELETE /v2/NAME/manifests/TAG`.
    DeleteTag {
        /// The repository.
        repo: RepoName,
        tag: Tag,
    },
    /// `DELETE /v2/NAME/manifests/DIGEST`.
    DeleteManifest {
        /// The repository.
        repo: RepoName,
        /// Digest of the manifest.
        digest: Digest,
    },
    /// `GET /v2/NAME/blobs/DIGEST`.
    ReadBlob {
        /// The repository.
        repo: RepoName,
        /// Digest of the blob.
        digest: Digest,
    },
    /// `DELETE /v2/NAME/blobs/DIGEST`.
    DeleteBlob {
        /// The repository.
        repo: RepoName,
        /// Digest of the blob.
        digest: Digest,
    },
    /// `POST /v2/NAME/blobs/uploads/`, without a body or with the whole blob.
    StartUpload {
        /// The repository.
        repo: RepoName,
    },
    /// `POST /v2/NAME/blobs/uploads/?mount=DIGEST&from=NAME`: shows a blob of another repository in this one. Without
    /// `from`, the blob may be in any repository from which the client may read blobs.
    MountBlob {
        /// Repository that will show the blob.
        repo: RepoName,
        /// Repository that shows the blob now, if the request names it.
        from: Option<RepoName>,
        /// Digest of the blob.
        digest: Digest,
    },
    /// `GET /v2/NAME/blobs/uploads/SESSION`.
    ReadUpload {
        /// The repository.
        repo: RepoName,
        /// Id of the upload session, as in the request.
        session: String,
    },
    /// `PATCH /v2/NAME/blobs/uploads/SESSION`.
    AppendUpload {
        /// The repository.
        repo: RepoName,
        /// Id of the upload session, as in the request.
        session: String,
    },
    /// `PUT /v2/NAME/blobs/uploads/SESSION`.
    FinishUpload {
        /// The repository.
        repo: RepoName,
        /// Id of the upload session, as in the request.
        session: String,
    },
    /// `DELETE /v2/NAME/blobs/uploads/SESSION`.
    CancelUpload {
        /// The repository.
        repo: RepoName,
        /// Id of the upload session, as in the request.
        session: String,
    },
    /// `GET /api/v1/RESOURCE`.
    ReadAdmin { need: Need<'static>, audit: AdminAudit },
    /// Any other method on `/api/v1/RESOURCE`.
    ChangeAdmin { need: Need<'static>, audit: AdminAudit },
}

/// The permitted requests for an operation of the admin API that the audit log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminAudit {
    /// Changes, unless the mode is `open`.
    Usual,
    /// Reads, too.
    EveryRead,
    /// Changes, also in the mode `open`.
    InEveryMode,
    /// Only those that the handler describes.
    Described,
}

/// The permission that an action requires in the mode `open`. In the other modes, [`Action::need`] decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read without changes.
    Read,
    /// Add content or move tags.
    Write,
    /// Delete content.
    Delete,
    /// Change the cluster.
    Administer,
}

impl Action {
    /// Returns what the action requires in the modes `rehearse` and `enforce`. The deletion of an immutable tag also
    /// requires the role `maintainer`, which depends on the state.
    #[must_use]
    pub const fn need(&self) -> Need<'_> {
        match self {
            Self::IssueToken => Need::Nothing,
            Self::Base | Self::ListRepositories => Need::SignIn,
            Self::ListTags { repo }
            | Self::ListReferrers { repo, .. }
            | Self::ReadManifest { repo, .. }
            | Self::ReadBlob { repo, .. } => Need::Repository { repo, role: Role::Reader },
            Self::PutManifest { repo, .. }
            | Self::StartUpload { repo }
            | Self::MountBlob { repo, .. }
            | Self::ReadUpload { repo, .. }
            | Self::AppendUpload { repo, .. }
            | Self::FinishUpload { repo, .. }
            | Self::CancelUpload { repo, .. }
            | Self::DeleteTag { repo, .. } => Need::Repository { repo, role: Role::Writer },
            Self::DeleteManifest { repo, .. } | Self::DeleteBlob { repo, .. } => {
                Need::Repository { repo, role: Role::Maintainer }
            }
            Self::ReadAdmin { need, .. } | Self::ChangeAdmin { need, .. } => *need,
        }
    }

    /// Returns the required permission.
    #[must_use]
    pub const fn access(&self) -> Access {
        match self {
            // The changes in this list only sign the client in.
            Self::Base
            | Self::IssueToken
            | Self::ListRepositories
            | Self::ListTags { .. }
            | Self::ListReferrers { .. }
            | Self::ReadManifest { .. }
            | Self::ReadBlob { .. }
            | Self::ReadAdmin { .. }
            | Self::ChangeAdmin { need: Need::Nothing, .. } => Access::Read,
            Self::PutManifest { .. }
            | Self::StartUpload { .. }
            | Self::MountBlob { .. }
            | Self::ReadUpload { .. }
            | Self::AppendUpload { .. }
            | Self::FinishUpload { .. }
            | Self::CancelUpload { .. } => Access::Write,
            Self::DeleteTag { .. } | Self::DeleteManifest { .. } | Self::DeleteBlob { .. } => Access::Delete,
            Self::ChangeAdmin { .. } => Access::Administer,
        }
    }

    /// Returns the repository of the action, if it has one.
    #[must_use]
    pub const fn repo(&self) -> Option<&RepoName> {
        match self {
            Self::Base
            | Self::IssueToken
            | Self::ListRepositories
            | Self::ReadAdmin { .. }
            | Self::ChangeAdmin { .. } => None,
            Self::ListTags { repo }
            | Self::ListReferrers { repo, .. }
            | Self::ReadManifest { repo, .. }
            | Self::PutManifest { repo, .. }
            | Self::DeleteTag { repo, .. }
            | Self::DeleteManifest { repo, .. }
            | Self::ReadBlob { repo, .. }
            | Self::DeleteBlob { repo, .. }
            | Self::StartUpload { repo }
            | Self::MountBlob { repo, .. }
            | Self::ReadUpload { repo, .. }
            | Self::AppendUpload { repo, .. }
            | Self::FinishUpload { repo, .. }
            | Self::CancelUpload { repo, .. } => Some(repo),
        }
    }

    /// Whether the action belongs to an upload session that exists. Such a request counts for a while after its token
    /// has expired, so that long uploads can be completed.
    #[must_use]
    pub const fn is_of_session(&self) -> bool {
        matches!(
            self,
            Self::ReadUpload { .. } | Self::AppendUpload { .. } | Self::FinishUpload { .. } | Self::CancelUpload { .. }
        )
    }

    /// Returns a stable name for logs and audits.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Base => "base",
            Self::IssueToken => "token.issue",
            Self::ListRepositories => "catalog.list",
            Self::ListTags { .. } => "tags.list",
            Self::ListReferrers { .. } => "referrers.list",
            Self::ReadManifest { .. } => "manifest.read",
            Self::PutManifest { .. } => "manifest.put",
            Self::DeleteTag { .. } => "tag.delete",
            Self::DeleteManifest { .. } => "manifest.delete",
            Self::ReadBlob { .. } => "blob.read",
            Self::DeleteBlob { .. } => "blob.delete",
            Self::StartUpload { .. } => "upload.start",
            Self::MountBlob { .. } => "blob.mount",
            Self::ReadUpload { .. } => "upload.read",
            Self::AppendUpload { .. } => "upload.append",
            Self::FinishUpload { .. } => "upload.finish",
            Self::CancelUpload { .. } => "upload.cancel",
            Self::ReadAdmin { .. } => "admin.read",
            Self::ChangeAdmin { .. } => "admin.change",
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Access, Action, AdminAudit, Need, Role};
    use portolan_oci::{Digest, RepoName};

    #[test]
    fn open_mode_requires_the_admin_token_only_for_cluster_changes() {
        let repo: RepoName = "a".parse().unwrap();
        let digest = Digest::sha256_of(b"");
        let mount = Action::MountBlob { repo: repo.clone(), from: Some("b".parse().unwrap()), digest };
        for (action, access) in [
            (Action::Base, Access::Read),
            (Action::IssueToken, Access::Read),
            (Action::ListTags { repo: repo.clone() }, Access::Read),
            (Action::StartUpload { repo: repo.clone() }, Access::Write),
            (mount, Access::Write),
            (Action::DeleteBlob { repo, digest }, Access::Delete),
            (Action::ReadAdmin { need: Need::Handler, audit: AdminAudit::Usual }, Access::Read),
            (Action::ChangeAdmin { need: Need::Handler, audit: AdminAudit::Usual }, Access::Administer),
            (Action::ChangeAdmin { need: Need::Nothing, audit: AdminAudit::Usual }, Access::Read),
        ] {
            assert_eq!(action.access(), access, "{}", action.name());
        }
    }

    #[test]
    fn content_requires_a_role_on_its_repository() {
        let name: RepoName = "team/app".parse().unwrap();
        let (repo, digest, session) = (|| name.clone(), Digest::sha256_of(b""), String::new);
        for (action, role, is_of_session) in [
            (Action::ListTags { repo: repo() }, Role::Reader, false),
            (Action::ListReferrers { repo: repo(), subject: digest }, Role::Reader, false),
            (Action::ReadManifest { repo: repo(), reference: "v1".parse().unwrap() }, Role::Reader, false),
            (Action::ReadBlob { repo: repo(), digest }, Role::Reader, false),
            (Action::PutManifest { repo: repo(), reference: "v1".parse().unwrap() }, Role::Writer, false),
            (Action::StartUpload { repo: repo() }, Role::Writer, false),
            (Action::MountBlob { repo: repo(), from: Some("x".parse().unwrap()), digest }, Role::Writer, false),
            (Action::ReadUpload { repo: repo(), session: session() }, Role::Writer, true),
            (Action::AppendUpload { repo: repo(), session: session() }, Role::Writer, true),
            (Action::FinishUpload { repo: repo(), session: session() }, Role::Writer, true),
            (Action::CancelUpload { repo: repo(), session: session() }, Role::Writer, true),
            (Action::DeleteTag { repo: repo(), tag: "v1".parse().unwrap() }, Role::Writer, false),
            (Action::DeleteManifest { repo: repo(), digest }, Role::Maintainer, false),
            (Action::DeleteBlob { repo: repo(), digest }, Role::Maintainer, false),
        ] {
            assert_eq!(action.need(), Need::Repository { repo: &name, role }, "{}", action.name());
            assert_eq!(action.is_of_session(), is_of_session, "{}", action.name());
        }
        for (action, need) in [
            (Action::Base, Need::SignIn),
            (Action::ListRepositories, Need::SignIn),
            (Action::IssueToken, Need::Nothing),
        ] {
            assert_eq!(action.need(), need, "{}", action.name());
        }
    }
}
