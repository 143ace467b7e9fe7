//! `/api/v1/`: state and settings of the cluster.

use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::listing::{JSON, json};
use crate::route::RouteError;
use crate::{
    access, audit, backup, bandwidth, catalog, device, drill, gc, history, holds, images, leader, lifecycle, nodes,
    openapi, past_tags, principals, providers, recovery, repos, roles, scrub, tokens, trust, upgrade, usage,
};
use axum::body::Body;
use futures::FutureExt;
use http::Response;
use portolan_auth::AdminResource;
use portolan_registry::PrincipalKind;

pub(crate) async fn read(call: AuthorizedRequest, resource: AdminResource) -> Result<Response<Body>, ApiError> {
    // The slot is held until the report is complete.
    let _slot = if is_expensive(resource) { Some(call.transfers.reports.take().await?) } else { None };
    match resource {
        AdminResource::Cluster => Ok(json(&call.registry.reports.cluster()?, JSON)),
        AdminResource::Leader => leader::read(&call),
        AdminResource::Upgrade => upgrade::read(call).boxed().await,
        AdminResource::Nodes => nodes::list(&call),
        AdminResource::Node => nodes::show(&call),
        AdminResource::NodeChange(_)
        | AdminResource::TrustChange(_)
        | AdminResource::RotateKeys
        | AdminResource::DeviceLogin
        | AdminResource::DeviceToken
        | AdminResource::GcRun
        | AdminResource::GcPause
        | AdminResource::GcRestore
        | AdminResource::Purge => Err(RouteError::Method { allow: "POST" }.into()),
        AdminResource::Voters => nodes::voters(&call),
        AdminResource::Tokens => tokens::list(&call),
        AdminResource::Token => tokens::show(&call),
        AdminResource::Trust => trust::read(&call),
        AdminResource::Repos => repos::read(call).boxed().await,
        AdminResource::Replication => images::status(call).boxed().await,
        AdminResource::Wait => images::wait(call).boxed().await,
        AdminResource::History => history::read(call).boxed().await,
        AdminResource::Rpo => Ok(json(&*call.registry.reports.rpo().await?, JSON)),
        AdminResource::Bandwidth => bandwidth::read(call).boxed().await,
        AdminResource::OpenApi => Ok(openapi::description()),
        AdminResource::Access => access::read(&call),
        AdminResource::Users => principals::list(call, PrincipalKind::User).boxed().await,
        AdminResource::User => principals::show(call, PrincipalKind::User).boxed().await,
        AdminResource::Robots => principals::list(call, PrincipalKind::Robot).boxed().await,
        AdminResource::Robot => principals::show(call, PrincipalKind::Robot).boxed().await,
        AdminResource::Groups => principals::list(call, PrincipalKind::Group).boxed().await,
        AdminResource::Group => principals::show(call, PrincipalKind::Group).boxed().await,
        AdminResource::Secrets => Err(RouteError::Method { allow: principals::SECRETS }.into()),
        AdminResource::Roles => roles::list(call).boxed().await,
        AdminResource::Explain => roles::explain(call).boxed().await,
        AdminResource::Providers => providers::list(&call),
        AdminResource::Provider => providers::show(&call),
        AdminResource::Audit => audit::read(call).boxed().await,
        AdminResource::AuditHeads => audit::heads(&call),
        AdminResource::Gc => gc::status(call).boxed().await,
        AdminResource::GcExplain => gc::explain(call).boxed().await,
        AdminResource::Usage => usage::read(call).boxed().await,
        AdminResource::Lifecycle => lifecycle::read(call).boxed().await,
        AdminResource::Holds => holds::list(call).boxed().await,
        AdminResource::Search => catalog::search(call).boxed().await,
        AdminResource::Folders => catalog::folders(call).boxed().await,
        AdminResource::Tags => catalog::tags(call).boxed().await,
        AdminResource::Images => catalog::details(call).boxed().await,
        AdminResource::Backup => backup::read(call).boxed().await,
        AdminResource::Recovery => recovery::read(call).boxed().await,
        AdminResource::PastTags => past_tags::read(call).boxed().await,
        AdminResource::Decisions => recovery::read_decisions(call).boxed().await,
        AdminResource::Scrub => scrub::read(call).boxed().await,
        AdminResource::Drill => drill::read(&call),
    }
}

/// Whether a report reads so much that only a few may run at the same time. Every client may request these.
const fn is_expensive(resource: AdminResource) -> bool {
    matches!(
        resource,
        AdminResource::Repos
            | AdminResource::Replication
            | AdminResource::Rpo
            | AdminResource::GcExplain
            | AdminResource::Usage
            | AdminResource::Holds
            | AdminResource::Search
            | AdminResource::Folders
            | AdminResource::Tags
            | AdminResource::Images
            | AdminResource::PastTags
    )
}

/// Handles all methods except GET and HEAD. Unsupported ones are refused here, after the permission check.
pub(crate) async fn change(call: AuthorizedRequest, resource: AdminResource) -> Result<Response<Body>, ApiError> {
    match resource {
        AdminResource::Repos => repos::change(call).boxed().await,
        AdminResource::Bandwidth => bandwidth::change(call).boxed().await,
        AdminResource::Leader => leader::change(call).boxed().await,
        AdminResource::Upgrade => upgrade::change(call).boxed().await,
        AdminResource::NodeChange(action) => nodes::change(call, action).boxed().await,
        AdminResource::Voters => nodes::set_voters(call).boxed().await,
        AdminResource::Tokens => tokens::create(call).boxed().await,
        AdminResource::Token => tokens::remove(call).boxed().await,
        AdminResource::TrustChange(action) => trust::change(call, action).boxed().await,
        AdminResource::Access => access::change(call).boxed().await,
        AdminResource::RotateKeys => access::rotate_keys(call).boxed().await,
        AdminResource::Users => principals::create(call, PrincipalKind::User).boxed().await,
        AdminResource::User => principals::change(call, PrincipalKind::User).boxed().await,
        AdminResource::Robots => principals::create(call, PrincipalKind::Robot).boxed().await,
        AdminResource::Robot => principals::change(call, PrincipalKind::Robot).boxed().await,
        AdminResource::Groups => principals::create(call, PrincipalKind::Group).boxed().await,
        AdminResource::Group => principals::change(call, PrincipalKind::Group).boxed().await,
        AdminResource::Secrets => principals::secrets(call).boxed().await,
        AdminResource::Roles => roles::change(call).boxed().await,
        AdminResource::Provider => providers::change(call).boxed().await,
        AdminResource::DeviceLogin => device::begin_device(call).boxed().await,
        AdminResource::DeviceToken => device::poll_device(call).boxed().await,
        AdminResource::GcRun => gc::run(call).boxed().await,
        AdminResource::GcPause => gc::pause(call).boxed().await,
        AdminResource::GcRestore => gc::restore(call).boxed().await,
        AdminResource::Purge => gc::purge(call).boxed().await,
        AdminResource::Lifecycle => lifecycle::change(call).boxed().await,
        AdminResource::Holds => holds::change(call).boxed().await,
        AdminResource::Recovery => recovery::change(call).boxed().await,
        AdminResource::PastTags => past_tags::change(call).boxed().await,
        AdminResource::Decisions => recovery::change_decisions(call).boxed().await,
        AdminResource::Backup => backup::change(call).boxed().await,
        AdminResource::Scrub => scrub::change(call).boxed().await,
        AdminResource::Drill => drill::change(call).boxed().await,
        AdminResource::Cluster
        | AdminResource::Nodes
        | AdminResource::Node
        | AdminResource::Trust
        | AdminResource::Replication
        | AdminResource::Wait
        | AdminResource::History
        | AdminResource::Rpo
        | AdminResource::OpenApi
        | AdminResource::Explain
        | AdminResource::Providers
        | AdminResource::Audit
        | AdminResource::AuditHeads
        | AdminResource::Gc
        | AdminResource::GcExplain
        | AdminResource::Usage
        | AdminResource::Search
        | AdminResource::Folders
        | AdminResource::Tags
        | AdminResource::Images => Err(RouteError::Method { allow: "GET, HEAD" }.into()),
    }
}
