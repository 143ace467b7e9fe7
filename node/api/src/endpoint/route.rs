//! Method, path, required right and description of an operation.

use super::parameter::{ApiParameter, ParameterPlace};
use super::subject::SubjectScope;
use crate::limits::request_body::SMALL_BODY_BYTES;
use crate::protocol::query::encode;
use http::Method;
use portolan_auth::{AdminAudit, Need};
use portolan_registry::Role;

/// The clients that may call an operation. Admins always may.
#[derive(Clone, Copy)]
pub enum AdminRight {
    /// The same for all requests.
    Fixed(Need<'static>),
    /// `role` on the subject of the request, or one of `roles` in the cluster.
    OnSubject { role: Role, roles: &'static [Role] },
}

/// Roles for reports about the cluster. The first one permits less, so refusals name it.
const OBSERVING: &[Role] = &[Role::Auditor, Role::Operator];

impl AdminRight {
    pub(crate) const EVERYBODY: Self = Self::Fixed(Need::Nothing);
    /// The use case checks the rest.
    pub(crate) const PRINCIPALS: Self = Self::Fixed(Need::Principal);
    /// The use case omits what the client may not read.
    pub(crate) const LISTERS: Self = Self::Fixed(Need::Listing);
    pub(crate) const OBSERVERS: Self = Self::Fixed(Need::Cluster(OBSERVING));
    pub(crate) const AUDITORS: Self = Self::Fixed(Need::Cluster(&[Role::Auditor]));
    pub(crate) const OPERATORS: Self = Self::Fixed(Need::Cluster(&[Role::Operator]));
    pub(crate) const ADMINS: Self = Self::Fixed(Need::Cluster(&[Role::Admin]));
    pub(crate) const READERS: Self = Self::OnSubject { role: Role::Reader, roles: &[] };
    pub(crate) const READERS_OR_OBSERVERS: Self = Self::OnSubject { role: Role::Reader, roles: OBSERVING };
    pub(crate) const WRITERS: Self = Self::OnSubject { role: Role::Writer, roles: &[Role::Admin] };
    pub(crate) const MAINTAINERS: Self = Self::OnSubject { role: Role::Maintainer, roles: &[Role::Admin] };
    pub(crate) const MAINTAINERS_OR_OBSERVERS: Self = Self::OnSubject { role: Role::Maintainer, roles: OBSERVING };
    pub(crate) const MAINTAINERS_OR_OPERATORS: Self =
        Self::OnSubject { role: Role::Maintainer, roles: &[Role::Operator] };

    /// The need of a request with a subject of this scope.
    pub(crate) const fn need(self, scope: &SubjectScope) -> Need<'_> {
        match (self, scope) {
            (Self::Fixed(need), _) => need,
            (_, SubjectScope::EachRepository) => Need::Principal,
            (_, SubjectScope::Listing) => Need::Listing,
            (Self::OnSubject { role, roles: [] }, SubjectScope::Repository(repo)) => Need::Repository { repo, role },
            // No role fits, and the request fails before its handler.
            (Self::OnSubject { roles: [], .. }, SubjectScope::Invalid) => Need::Nothing,
            (Self::OnSubject { roles: [], .. }, SubjectScope::Cluster) => Need::Cluster(&[Role::Admin]),
            (Self::OnSubject { role, roles }, SubjectScope::Repository(repo)) => {
                Need::RepositoryOrCluster { repo: Some(repo), role, roles }
            }
            (Self::OnSubject { role, roles }, _) => Need::RepositoryOrCluster { repo: None, role, roles },
        }
    }
}

/// An error response: its status, its name in `openapi.json`, and its description.
#[derive(Clone, Copy)]
pub struct ApiRefusal(pub u16, pub &'static str, pub &'static str);

/// An operation without its handler. The functions that set the fields describe them.
#[derive(Clone, Copy)]
pub struct AdminRoute {
    pub method: &'static Method,
    pub path: &'static str,
    pub id: &'static str,
    pub right: AdminRight,
    pub other_methods: Option<AdminRight>,
    pub audit: AdminAudit,
    pub is_expensive: bool,
    pub is_secret: bool,
    pub summary: &'static str,
    pub parameters: &'static [ApiParameter],
    pub body: Option<&'static str>,
    /// Maximum size of the request body.
    pub body_bytes: usize,
    pub replies: &'static [(u16, &'static str)],
    pub refusals: &'static [ApiRefusal],
}

impl AdminRoute {
    /// `path` is below `/api/v1/`, and may have one variable segment in braces. `id` names the operation in generated
    /// clients, so it never changes. GET includes HEAD.
    pub(crate) const fn new(method: &'static Method, path: &'static str, id: &'static str, right: AdminRight) -> Self {
        Self {
            method,
            path,
            id,
            right,
            other_methods: None,
            audit: AdminAudit::Usual,
            is_expensive: false,
            is_secret: false,
            summary: "",
            parameters: &[],
            body: None,
            body_bytes: SMALL_BODY_BYTES,
            replies: &[],
            refusals: &[],
        }
    }

    pub(crate) const fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    /// All parameters, including those of the subject.
    pub(crate) const fn takes(self, parameters: &'static [ApiParameter]) -> Self {
        Self { parameters, ..self }
    }

    /// The request has a JSON body, whose schema gets this name.
    pub(crate) const fn accepts(self, schema: &'static str) -> Self {
        Self { body: Some(schema), ..self }
    }

    pub(crate) const fn up_to(self, body_bytes: usize) -> Self {
        Self { body_bytes, ..self }
    }

    /// The statuses that come with the reply, and their descriptions.
    pub(crate) const fn returns(self, replies: &'static [(u16, &'static str)]) -> Self {
        Self { replies, ..self }
    }

    /// Errors besides those that follow from the right, from the body, and from the limits of a node.
    pub(crate) const fn refuses(self, refusals: &'static [ApiRefusal]) -> Self {
        Self { refusals, ..self }
    }

    /// The report reads so much that only a few may run at the same time.
    pub(crate) const fn expensive(self) -> Self {
        Self { is_expensive: true, ..self }
    }

    /// The reply may contain a token or a code, so nobody may store it.
    pub(crate) const fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    pub(crate) const fn audited(self, audit: AdminAudit) -> Self {
        Self { audit, ..self }
    }

    /// The clients that get 405 instead of 401 or 403 if the path has no read (by default observers) or no change (by
    /// default admins).
    pub(crate) const fn other_methods(self, right: AdminRight) -> Self {
        Self { other_methods: Some(right), ..self }
    }

    /// Whether the operation has a parameter with this name in its path or its query.
    #[must_use]
    pub fn declares(&self, name: &str) -> bool {
        self.parameters.iter().any(|parameter| parameter.name == name && parameter.place != ParameterPlace::Header)
    }

    /// Path and query of a request with these parameters.
    ///
    /// # Panics
    /// Panics if the operation does not declare one of them, because a node would ignore it. The names are static, so
    /// no input can cause that.
    #[must_use]
    pub fn target(&self, parameters: &[(&'static str, &str)]) -> String {
        let mut target = format!("/api/v1/{}", self.path);
        for (name, value) in parameters {
            // Not `debug_assert!`: the profile of the tests turns those off.
            assert!(self.declares(name), "{} does not declare the parameter {name}", self.id);
            let (variable, separator) = (format!("{{{name}}}"), if target.contains('?') { '&' } else { '?' });
            target = if target.contains(&variable) {
                target.replace(&variable, &encode(value).replace('/', "%2F"))
            } else {
                format!("{target}{separator}{name}={}", encode(value))
            };
        }
        target
    }
}
