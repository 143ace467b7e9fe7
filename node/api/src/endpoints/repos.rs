//! `/api/v1/repos`: settings of repositories, by prefix.

use super::gates::{is_observer, prefixes_of};
use super::shared::{
    BAD_REQUEST, BAD_SETTINGS, DRY_RUN, IF_MATCH, NOT_HERE, PREFIX, PREFIX_PATTERN, REPO_PATTERN, SETTINGS_CHANGED,
};
use crate::endpoint::ParameterKind::{NameMatching, NumberFrom};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AgedTaggedReply, AnyEndpoint, ApiParameter,
    ApiRefusal, EndpointSubject, SubjectScope, TaggedReply,
};
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::{Query, encode};
use http::Method;
use portolan_auth::{AccessDenied, Who};
use portolan_oci::RepoName;
use portolan_registry::protections::EndedProtection;
use portolan_registry::{Readable, RegistryError, RepoPrefix, RepoSettings, ReposReport, SettingsChange};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_REPOS, &SET_REPOS, &CLEAR_REPOS];

pub const READ_REPOS: AdminEndpoint<AgedTaggedReply<ReposReport>, (), ReposSubject> =
    AdminRoute::new(&Method::GET, "repos", "readRepos", AdminRight::READERS_OR_OBSERVERS)
        .summary("List the prefixes with settings, and the readable repositories with their effective settings.")
        .takes(&[PAGE_SIZE, LAST, NAME, PREFIX_ASKED])
        .returns(&[(200, "The page, or the requested repository or prefix.")])
        .refuses(&[BAD_REQUEST])
        .expensive()
        .handled_by(|call, subject, ()| Box::pin(read(call, subject)));

pub const SET_REPOS: AdminEndpoint<TaggedReply<SettingsChange>, RepoSettings, RepoPrefix> =
    AdminRoute::new(&Method::PUT, "repos", "setRepos", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary(
            "Replace the settings of a prefix. Settings that are absent or null are inherited. To weaken an inherited \
             never_outside or ack, the client needs its role on the prefix that sets it.",
        )
        .takes(&[PREFIX, DRY_RUN, IF_MATCH])
        .accepts("SettingsWanted")
        .returns(&[(
            200,
            "The change is committed. It applies on every node that the warnings do not name. A node that lags \
             behind or is disconnected uses the previous settings until it has received the change.",
        )])
        .refuses(&[BAD_SETTINGS, NOT_HERE, SETTINGS_CHANGED])
        .handled_by(|call, prefix, wanted| Box::pin(set(call, prefix, wanted)));

pub const CLEAR_REPOS: AdminEndpoint<TaggedReply<SettingsChange>, (), RepoPrefix> =
    AdminRoute::new(&Method::DELETE, "repos", "clearRepos", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("Remove the settings of a prefix, which then inherits all of them.")
        .takes(&[PREFIX, DRY_RUN, IF_MATCH])
        .returns(&[(200, "The settings are removed on every node that the warnings do not name.")])
        .refuses(&[BAD_REQUEST, NO_SETTINGS, NOT_HERE, SETTINGS_CHANGED])
        .handled_by(|call, prefix, ()| Box::pin(clear(call, prefix)));

const PAGE_SIZE: ApiParameter = ApiParameter::new(
    "n",
    NumberFrom(0),
    "Maximum number of repositories in the page. The upper bound is limits.page_entries.",
);
const LAST: ApiParameter = ApiParameter::new(
    "last",
    NameMatching("^([a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*)*)?$"),
    "Return the repositories after this one. An empty value starts at the beginning.",
);
const NAME: ApiParameter = ApiParameter::new(
    "name",
    NameMatching(REPO_PATTERN),
    "Return only this repository and the prefixes that cover it. The repository need not exist.",
);
const PREFIX_ASKED: ApiParameter = ApiParameter::new(
    "prefix",
    NameMatching(PREFIX_PATTERN),
    "Return only this prefix, with the ETag of its settings. The parameter name takes precedence.",
);

const NO_SETTINGS: ApiRefusal = ApiRefusal(404, "NoSettings", "The prefix has no settings. The code is NAME_UNKNOWN.");

/// The repositories of a report.
pub enum ReposSubject {
    Repository(RepoName),
    Prefix(RepoPrefix),
    All,
}

impl EndpointSubject for ReposSubject {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        Ok(match (query.get("name"), query.get("prefix")) {
            (Some(name), _) => Self::Repository(name.parse()?),
            (None, Some(prefix)) => Self::Prefix(RepoPrefix::parse(prefix)?),
            (None, None) => Self::All,
        })
    }

    fn scope(&self) -> SubjectScope {
        match self {
            Self::Repository(name) => name.scope(),
            Self::Prefix(prefix) => prefix.scope(),
            Self::All => SubjectScope::Listing,
        }
    }
}

async fn set(
    call: AdminCall,
    prefix: RepoPrefix,
    wanted: RepoSettings,
) -> Result<TaggedReply<SettingsChange>, ApiError> {
    let is_dry_run = call.is_dry_run()?;
    let only_if = headers::settings_condition(&call.parts.headers);
    let settings = &call.registry.settings;

    permit_ends(&call, settings.guarded_protections(&prefix, &wanted).await?).await?;
    Ok(tagged(settings.set_repos(&prefix, wanted, only_if.as_deref(), is_dry_run).await?, is_dry_run))
}

async fn clear(call: AdminCall, prefix: RepoPrefix) -> Result<TaggedReply<SettingsChange>, ApiError> {
    let is_dry_run = call.is_dry_run()?;
    let only_if = headers::settings_condition(&call.parts.headers);
    Ok(tagged(call.registry.settings.clear_repos(&prefix, only_if.as_deref(), is_dry_run).await?, is_dry_run))
}

fn tagged(change: SettingsChange, is_dry_run: bool) -> TaggedReply<SettingsChange> {
    TaggedReply(if is_dry_run { change.before.digest() } else { change.settings.digest() }, change)
}

/// Checks that the client may change the settings of each prefix whose protection it would end.
pub(super) async fn permit_ends(call: &AdminCall, ended: Vec<EndedProtection>) -> Result<(), ApiError> {
    if matches!(call.identity.who, Who::AdminToken) {
        return Ok(());
    }

    for EndedProtection { prefix, options, .. } in ended {
        let scope = prefix.scope();
        let need = AdminRight::MAINTAINERS_OR_OPERATORS.need(&scope);
        call.registry.access.permit_need(&call.identity, need).await.map_err(|error| match error {
            RegistryError::Denied(AccessDenied::Forbidden { .. }) => {
                AccessDenied::InheritedProtection { prefix: prefix.as_argument().to_owned(), protection: options }
                    .into()
            }
            other => other,
        })?;
    }
    Ok(())
}

async fn read(call: AdminCall, subject: ReposSubject) -> Result<AgedTaggedReply<ReposReport>, ApiError> {
    // Every parameter is validated, even if another one takes precedence.
    let n = call.page_size()?;
    let last = call.query.get("last").filter(|last| !last.is_empty()).map(str::parse).transpose()?;
    call.query.get("prefix").map(RepoPrefix::parse).transpose()?;
    let is_of_prefix = matches!(subject, ReposSubject::Prefix(_));
    let answer = match subject {
        ReposSubject::Repository(name) => call.registry.settings.repo_settings(&name).await?,
        ReposSubject::Prefix(prefix) => call.registry.settings.prefix_settings(&prefix).await?,
        ReposSubject::All => call.registry.settings.repos(Some(n), last.as_ref(), visible_prefixes(&call)?).await?,
    };
    let mut reply = AgedReply::new(&answer.report, answer.stale);
    if is_of_prefix {
        let own = answer.report.prefixes.first().map(|one| one.settings.clone()).unwrap_or_default();
        headers::etag(reply.0.headers_mut(), &own.digest());
    }
    if let Some(next) = &answer.report.next {
        let n = call.query.get("n").map(|n| format!("n={}&", encode(n))).unwrap_or_default();
        headers::next_page(reply.0.headers_mut(), &format!("/api/v1/repos?{n}last={}", encode(next)));
    }
    Ok(AgedTaggedReply(reply))
}

/// The prefixes whose settings the client may see.
pub(super) fn visible_prefixes(call: &AdminCall) -> Result<Vec<RepoPrefix>, ApiError> {
    Ok(prefixes_of(if is_observer(call)? { Readable::All } else { call.registry.access.readable(&call.identity)? }))
}
