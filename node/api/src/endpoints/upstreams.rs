//! `/api/v1/upstreams`: caches of other registries, imports and migrations.

use super::shared::{BAD_ACCESS, CHECK_ONLY, DRY_RUN, IF_REVISION, PREFIX, SETTINGS_CHANGED};
use crate::endpoint::ParameterKind::Flag;
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, EndpointSubject};
use crate::protocol::headers::revision_condition;
use http::Method;
use portolan_registry::{ImportRequest, RepoPrefix, UpstreamSettings, UpstreamsReport};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&LIST_UPSTREAMS, &SET_UPSTREAM, &REMOVE_UPSTREAM, &COMPARE_UPSTREAM, &START_IMPORT, &CANCEL_IMPORT];

const ALL: &[(u16, &str)] = &[(200, "All upstreams.")];
const UNKNOWN: ApiRefusal = ApiRefusal(404, "NoUpstream", "The prefix has no upstream. The code is UPSTREAM_UNFIT.");
const CONFLICT: ApiRefusal = ApiRefusal(
    409,
    "UpstreamConflict",
    "The change conflicts with images or upstreams (UPSTREAM_UNFIT), or an upgrade is not finished (NODE_UNFIT).",
);
const FORCE: ApiParameter =
    ApiParameter::new("force", Flag, "Remove it immediately, and leave its images as they are.");

const UNGATED: ApiParameter =
    ApiParameter::new("ungated", Flag, "true: create the cache even if a gate of its repositories checks no caches.");

pub const LIST_UPSTREAMS: AdminEndpoint<UpstreamsReport> =
    AdminRoute::new(&Method::GET, "upstreams", "listUpstreams", AdminRight::OBSERVERS)
        .summary("List the upstreams, with their states and imports.")
        .returns(ALL)
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.upstreams.report().await?) }));

pub const SET_UPSTREAM: AdminEndpoint<UpstreamsReport, UpstreamSettings> =
    AdminRoute::new(&Method::PUT, "upstreams", "setUpstream", AdminRight::ADMINS)
        .summary("Sign in at a registry, and make it the upstream of a prefix.")
        .takes(&[PREFIX, UNGATED, CHECK_ONLY, IF_REVISION])
        .accepts("UpstreamWanted")
        .returns(ALL)
        .refuses(&[BAD_ACCESS, CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let prefix = RepoPrefix::of_query(&call.query)?;
                let url = wanted.url.clone();
                let migrate = wanted.migrate.to_string();
                let helper = wanted.credential_helper.clone().unwrap_or_default();
                let follow = if wanted.follow == Some(true) { "true" } else { "" };
                let expected = revision_condition(&call.parts.headers);
                let is_ungated = call.flag("ungated")?;
                let is_dry_run = call.is_dry_run()?;
                let report =
                    call.registry.upstreams.set(prefix.clone(), wanted, expected, is_ungated, is_dry_run).await?;
                // A URL that was refused may contain a password.
                call.detail.set(&[("prefix", prefix.as_str()), ("url", &url), ("migrate", &migrate)]);
                call.detail.add(&[("credential_helper", &helper), ("follow", follow)]);
                Ok(report)
            })
        });

pub const REMOVE_UPSTREAM: AdminEndpoint<UpstreamsReport> =
    AdminRoute::new(&Method::DELETE, "upstreams", "removeUpstream", AdminRight::ADMINS)
        .summary("End a migration with a last pass, or a cache by moving its images to the trash.")
        .takes(&[PREFIX, FORCE, DRY_RUN])
        .returns(&[(200, "All upstreams. This one is listed until it has ended.")])
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                Ok(call
                    .registry
                    .upstreams
                    .remove(RepoPrefix::of_query(&call.query)?, call.flag("force")?, call.is_dry_run()?)
                    .await?)
            })
        });

/// The dry run of [`REMOVE_UPSTREAM`] has a path of its own, because a node of version 0.3 ignores that parameter.
pub const COMPARE_UPSTREAM: AdminEndpoint<UpstreamsReport> =
    AdminRoute::new(&Method::POST, "upstreams/compare", "compareUpstream", AdminRight::ADMINS)
        .summary("Start to compare every tag of a migration's old registry with the cluster. This changes nothing.")
        .takes(&[PREFIX])
        .returns(&[(200, "All upstreams. Their list shows the progress and the result in `comparison`.")])
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                Ok(call.registry.upstreams.remove(RepoPrefix::of_query(&call.query)?, false, true).await?)
            })
        });

pub const START_IMPORT: AdminEndpoint<UpstreamsReport, ImportRequest> =
    AdminRoute::new(&Method::PUT, "upstreams/import", "startImport", AdminRight::ADMINS)
        .summary("Copy the images of an upstream in the background. The request may have 4 MiB.")
        .takes(&[PREFIX, IF_REVISION])
        .accepts("UpstreamImportWanted")
        .up_to(4 << 20)
        .returns(ALL)
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let expected = revision_condition(&call.parts.headers);
                Ok(call.registry.upstreams.import(RepoPrefix::of_query(&call.query)?, Some(wanted), expected).await?)
            })
        });

pub const CANCEL_IMPORT: AdminEndpoint<UpstreamsReport> =
    AdminRoute::new(&Method::DELETE, "upstreams/import", "cancelImport", AdminRight::ADMINS)
        .summary("Cancel an import. The copied images stay.")
        .takes(&[PREFIX])
        .returns(ALL)
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                Ok(call.registry.upstreams.import(RepoPrefix::of_query(&call.query)?, None, None).await?)
            })
        });
