//! `/api/v1/downstreams`: the registries to which the cluster pushes the tags of a prefix.

use super::shared::{
    BAD_ACCESS, CHECK_ONLY, DRY_RUN, IF_REVISION, NO_SUCH_IMAGE, PREFIX, PREFIX_BELOW, SETTINGS_CHANGED, UPGRADE_FIRST,
};
use crate::endpoint::ParameterKind::{Matching, Text};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, EndpointSubject,
};
use crate::errors::ApiError;
use crate::protocol::headers::revision_condition;
use http::Method;
use portolan_registry::{
    DownstreamComparison, DownstreamError, DownstreamName, DownstreamSettings, DownstreamsReport, RegistryError,
    RepoPrefix, SitesSubject,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&LIST_DOWNSTREAMS, &SET_DOWNSTREAM, &REMOVE_DOWNSTREAM, &SYNC_DOWNSTREAM, &COMPARE_DOWNSTREAM];

const NAME: ApiParameter =
    ApiParameter::new("name", Matching(DownstreamName::PATTERN), "Name of the downstream within its prefix.").in_path();
const IMAGE: ApiParameter = ApiParameter::new(
    "image",
    Text,
    "`REPO:TAG` or `REPO@DIGEST`, instead of `prefix`. Each downstream that selects the image is asked for it.",
);
const AROUND: &[(u16, &str)] = &[(200, "The downstreams whose prefixes overlap the prefix.")];
const UNKNOWN: ApiRefusal =
    ApiRefusal(404, "NoDownstream", "The prefix has no downstream of this name. The code is DOWNSTREAM_UNFIT.");
const CONFLICT: ApiRefusal = ApiRefusal(
    409,
    "DownstreamConflict",
    "The prefix is a cache, or there are too many downstreams (DOWNSTREAM_UNFIT), or an upgrade is not finished \
     (NODE_UNFIT).",
);

pub const LIST_DOWNSTREAMS: AdminEndpoint<DownstreamsReport, (), SitesSubject> =
    AdminRoute::new(&Method::GET, "downstreams", "listDownstreams", AdminRight::READERS_OR_OBSERVERS)
        .summary("List the registries to which the cluster pushes, and whether they have an image.")
        .takes(&[PREFIX_BELOW, IMAGE])
        .returns(&[(200, "The downstreams whose prefixes overlap the prefix or the repository.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_IMAGE])
        .expensive()
        .handled_by(|call, subject, ()| Box::pin(list(call, subject)));

pub const SET_DOWNSTREAM: AdminEndpoint<DownstreamsReport, DownstreamSettings> =
    AdminRoute::new(&Method::PUT, "downstreams/{name}", "setDownstream", AdminRight::ADMINS)
        .summary("Sign in at a registry, and push the selected tags of a prefix into it from now on.")
        .takes(&[NAME, PREFIX, CHECK_ONLY, IF_REVISION])
        .accepts("DownstreamWanted")
        .returns(AROUND)
        .refuses(&[BAD_ACCESS, CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let expected = revision_condition(&call.parts.headers);
                Ok(call.registry.downstreams.set(name_of(&call)?, wanted, expected, call.is_dry_run()?).await?)
            })
        });

pub const REMOVE_DOWNSTREAM: AdminEndpoint<DownstreamsReport> =
    AdminRoute::new(&Method::DELETE, "downstreams/{name}", "removeDownstream", AdminRight::ADMINS)
        .summary("Stop pushing into a registry. The images stay there.")
        .takes(&[NAME, PREFIX, DRY_RUN])
        .returns(AROUND)
        .refuses(&[BAD_ACCESS, UNKNOWN, UPGRADE_FIRST])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.downstreams.remove(name_of(&call)?, call.is_dry_run()?).await?) })
        });

pub const SYNC_DOWNSTREAM: AdminEndpoint<DownstreamsReport> =
    AdminRoute::new(&Method::POST, "downstreams/{name}/sync", "syncDownstream", AdminRight::OPERATORS)
        .summary("Start a full pass, which sends all selected tags that the downstream lacks. This ends a pause.")
        .takes(&[NAME, PREFIX])
        .returns(&[(
            200,
            "The downstreams whose prefixes overlap the prefix. Their list shows the progress in `pass`.",
        )])
        .refuses(&[BAD_ACCESS, UNKNOWN, UPGRADE_FIRST])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.downstreams.sync(name_of(&call)?).await?) }));

pub const COMPARE_DOWNSTREAM: AdminEndpoint<DownstreamComparison> =
    AdminRoute::new(&Method::POST, "downstreams/{name}/compare", "compareDownstream", AdminRight::OPERATORS)
        .summary("Compare the next selected tags with a downstream. This changes nothing.")
        .takes(&[NAME, PREFIX, ApiParameter::new("after", Text, "The value `next` of the previous page.")])
        .returns(&[(200, "The tags of this page that the downstream lacks.")])
        .refuses(&[BAD_ACCESS, UNKNOWN, UPGRADE_FIRST])
        .handled_by(|call, (), ()| {
            Box::pin(
                async move { Ok(call.registry.downstreams.compare(name_of(&call)?, call.query.get("after")).await?) },
            )
        });

fn name_of(call: &AdminCall) -> Result<DownstreamName, ApiError> {
    let name = DownstreamName::parse(RepoPrefix::of_query(&call.query)?, &call.name);
    Ok(name.map_err(|error| RegistryError::from(DownstreamError::invalid("name", error)))?)
}

async fn list(call: AdminCall, subject: SitesSubject) -> Result<DownstreamsReport, ApiError> {
    let mut report = call.registry.downstreams.report(subject).await?;
    // The globs may name any repository of their prefix.
    for downstream in report.downstreams.iter_mut().filter(|downstream| !downstream.only.is_empty()) {
        let may_read = call.may_inspect(&downstream.prefix.scope())?;
        downstream.only.retain(|_| may_read);
    }
    Ok(report)
}
