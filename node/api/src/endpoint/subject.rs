//! The image, repository or prefix that a request is about. If permission and handler parsed it separately, a
//! difference would let a client use one repository with its role on another.

use crate::errors::ApiError;
use crate::protocol::query::Query;
use portolan_oci::RepoName;
use portolan_registry::{ImageRef, RepoPrefix, TrashTarget};

/// The repositories on which a client needs its role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubjectScope {
    /// This one and those below it.
    Repository(RepoName),
    /// All of them.
    Cluster,
    /// The handler checks each repository that it finds.
    EachRepository,
    /// The handler lists the repositories that the client may read, as the catalog does.
    Listing,
    /// The subject is missing or malformed, so the handler does not run.
    Invalid,
}

/// The subject of an operation. It is separate from the other parameters, because a client without the role gets 403
/// even if one of those is malformed.
pub trait EndpointSubject: Sized + Send + Sync {
    /// # Errors
    /// A parameter is missing or malformed.
    fn of_query(query: &Query) -> Result<Self, ApiError>;

    fn scope(&self) -> SubjectScope;
}

impl EndpointSubject for () {
    fn of_query(_: &Query) -> Result<Self, ApiError> {
        Ok(())
    }

    fn scope(&self) -> SubjectScope {
        SubjectScope::Cluster
    }
}

impl EndpointSubject for RepoName {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        Ok(query.get("repo").ok_or_else(|| ApiError::missing("repo", "give the name of a repository"))?.parse()?)
    }

    fn scope(&self) -> SubjectScope {
        SubjectScope::Repository(self.clone())
    }
}

impl EndpointSubject for ImageRef {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let image = query.get("image").filter(|image| !image.is_empty());
        Ok(image.ok_or_else(|| ApiError::missing("image", "give repository:tag"))?.parse()?)
    }

    fn scope(&self) -> SubjectScope {
        self.repo.scope()
    }
}

impl EndpointSubject for RepoPrefix {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let advice = "give a prefix of repository names, or an empty value for all repositories";
        Ok(Self::parse(query.get("prefix").ok_or_else(|| ApiError::missing("prefix", advice))?)?)
    }

    fn scope(&self) -> SubjectScope {
        self.as_str().parse().map_or(SubjectScope::Cluster, SubjectScope::Repository)
    }
}

/// The parameter `prefix`, or all repositories without it.
pub struct OptionalPrefix(pub(crate) RepoPrefix);

impl EndpointSubject for OptionalPrefix {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        Ok(Self(RepoPrefix::parse(query.get("prefix").unwrap_or_default())?))
    }

    fn scope(&self) -> SubjectScope {
        self.0.scope()
    }
}

impl EndpointSubject for TrashTarget {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        match (query.get("image"), query.get("prefix")) {
            (Some(_), None) => ImageRef::of_query(query).map(Self::Image),
            (None, Some(_)) => RepoPrefix::of_query(query).map(Self::Below),
            _ => Err(one_of("image or prefix")),
        }
    }

    fn scope(&self) -> SubjectScope {
        match self {
            Self::Image(image) => image.scope(),
            Self::Below(prefix) => prefix.scope(),
        }
    }
}

pub(crate) fn one_of(key: &'static str) -> ApiError {
    ApiError::Query { key, reason: "is missing, or there are several; give one of them".to_owned() }
}
