//! `/api/v1/inventory` and `/api/v1/sites`: the clusters that follow this one.

use super::shared::{ACCOUNT_PATTERN, BAD_ACCESS, DRY_RUN, NO_SUCH_IMAGE, PREFIX_BELOW, UPGRADE_FIRST};
use crate::endpoint::ParameterKind::{Matching, Text};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, EndpointReply,
    EndpointSubject, OptionalPrefix, SubjectScope, one_of,
};
use crate::errors::ApiError;
use crate::identification::identify;
use crate::protocol::headers;
use crate::protocol::query::Query;
use crate::server::client_info::ClientInfo;
use axum::body::Body;
use futures::stream;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, Method, Response};
use portolan_auth::{Action, AdminAudit, Credentials, Defect, Identity, Need, Who};
use portolan_oci::RepoName;
use portolan_registry::inventory::{Inventory, InventoryRequest};
use portolan_registry::{CompressedInventory, ImageRef, RegistryError, RepoPrefix, Role, SitesReport, SitesSubject};
use std::sync::Arc;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_INVENTORY, &LIST_SITES, &REMOVE_SITE];

pub const READ_INVENTORY: AdminEndpoint<InventoryReply, InventoryRequest> =
    AdminRoute::new(&Method::POST, "inventory", "readInventory", AdminRight::Fixed(Need::Handler))
        .summary("Wait for changes below a prefix, and get the changed repositories. Needs `reader` on all of it.")
        .accepts("InventoryWanted")
        .up_to(512 << 10)
        .audited(AdminAudit::Described)
        .returns(&[(200, "The changes; none at the end of the wait.")])
        .refuses(&[BAD_ACCESS, UPGRADE_FIRST])
        .handled_by(|call, (), request| Box::pin(inventory(call, request)));

pub const LIST_SITES: AdminEndpoint<SitesReport, (), SitesSubject> =
    AdminRoute::new(&Method::GET, "sites", "listSites", AdminRight::READERS_OR_OBSERVERS)
        .summary("List the sites that follow this cluster, and whether they have an image.")
        .takes(&[PREFIX_BELOW, ApiParameter::new("image", Text, "`REPO:TAG` or `REPO@DIGEST`, instead of `prefix`.")])
        .returns(&[(200, "The sites whose prefixes overlap the prefix or the repository.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_IMAGE, UPGRADE_FIRST])
        .expensive()
        .handled_by(|call, subject, ()| Box::pin(list(call, subject)));

pub const REMOVE_SITE: AdminEndpoint<SitesReport> =
    AdminRoute::new(&Method::DELETE, "sites/{name}", "removeSite", AdminRight::OPERATORS)
        .summary("Remove the sites of a robot from the list, until they report again.")
        .takes(&[ApiParameter::new("name", Matching(ACCOUNT_PATTERN), "Name of the robot.").in_path(), DRY_RUN])
        .returns(&[(200, "The removed sites.")])
        .refuses(&[BAD_ACCESS, ApiRefusal(404, "NoSite", "No site has this name."), UPGRADE_FIRST])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.hub.remove(&call.name, call.is_dry_run()?).await?) })
        });

impl EndpointSubject for SitesSubject {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        match (query.get("image"), query.get("prefix")) {
            (Some(_), Some(_)) => Err(one_of("image or prefix")),
            (Some(_), None) => ImageRef::of_query(query).map(Self::Image),
            (None, _) => Ok(Self::Prefix(OptionalPrefix::of_query(query)?.0)),
        }
    }

    fn scope(&self) -> SubjectScope {
        match self {
            Self::Image(image) => image.scope(),
            Self::Prefix(prefix) => prefix.scope(),
        }
    }
}

/// An inventory whose bytes equal requests share.
pub struct InventoryReply {
    body: CompressedInventory,
    is_compressed: bool,
}

impl EndpointReply for InventoryReply {
    type Report = Inventory;

    fn into_response(self) -> Response<Body> {
        let mut response = Response::new(if self.is_compressed {
            Body::from(self.body.0)
        } else {
            Body::from_stream(stream::iter(self.body.decompressed()))
        });
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().extend(self.is_compressed.then(|| (CONTENT_ENCODING, HeaderValue::from_static("gzip"))));
        response
    }

    fn content(schemas: &mut schemars::SchemaGenerator) -> serde_json::Value {
        Inventory::content(schemas)
    }
}

async fn inventory(call: AdminCall, request: InventoryRequest) -> Result<InventoryReply, ApiError> {
    let prefix = request.prefix.clone();
    if let Err(error) = permit_prefix(&call, &call.identity, &prefix).await {
        let is_denial = matches!(error, ApiError::Registry(RegistryError::Denied(_)));
        if let Some((robot, reason)) = refused_site(&call.identity).filter(|_| is_denial && request.report.is_some()) {
            call.registry.hub.note_refusal(robot, &prefix, reason)?;
        }
        return Err(error);
    }

    let sender = call.identity.principal().filter(|_| call.identity.defect.is_none()).map(|principal| principal.id);
    let body = call.registry.hub.inventory(sender, request).await?;
    // The secret or the role may have ended during the wait.
    let action = Action::ChangeAdmin { need: Need::Handler, audit: AdminAudit::Described };
    let identity = match call.parts.extensions.get::<Arc<ClientInfo>>() {
        Some(client) => identify(&call.registry, &action, (&call.parts, client), Credentials::None).await?,
        None => Arc::clone(&call.identity),
    };
    permit_prefix(&call, &identity, &prefix).await?;
    Ok(InventoryReply { body, is_compressed: headers::accepts_gzip(&call.parts.headers) })
}

/// The account behind a refused request and the reason, unless anybody could have sent the request.
fn refused_site(identity: &Identity) -> Option<(&str, &'static str)> {
    let reason = match identity.defect {
        None => "its robot lacks the role reader; see `portolan role grant`",
        Some(Defect::Ended { .. }) => "its secret has ended; give it a new one from `portolan robot rotate`",
        Some(Defect::Disabled | Defect::Lapsed) => "its account is disabled, or its provider no longer confirms it",
        Some(Defect::WrongNetwork { .. }) => "its secret does not work from the network from which it calls",
        Some(_) => return None,
    };
    Some((&identity.principal()?.name, reason))
}

/// A list of only the readable repositories would make a site delete the others.
async fn permit_prefix(call: &AdminCall, identity: &Identity, prefix: &RepoPrefix) -> Result<(), ApiError> {
    let (access, repo) = (&call.registry.access, prefix.as_str().parse::<RepoName>().ok());
    let need = match &repo {
        // Even if everybody may read it: as an anonymous client, a site would disappear from the list unnoticed.
        _ if identity.defect.is_some() => Need::Principal,
        _ if matches!(identity.who, Who::AdminToken) => Need::Nothing,
        Some(repo) => Need::Repository { repo, role: Role::Reader },
        None => Need::RepositoryOrCluster { repo: None, role: Role::Reader, roles: &[Role::Reader] },
    };
    access.permit_need(identity, need).await.inspect_err(|_| call.detail.set(&[("prefix", prefix.as_str())]))?;
    Ok(())
}

async fn list(call: AdminCall, subject: SitesSubject) -> Result<SitesReport, ApiError> {
    let mut report = call.registry.hub.sites(subject).await?;
    // Errors, withheld tags and kept layers may name any repository of their site.
    for site in &mut report.sites {
        if site.error.is_none() && site.withheld == 0 && site.kept_layers.is_empty() {
            continue;
        }
        if !call.may_inspect(&site.prefix.scope())? {
            site.error = site.error.take().map(|_| "only readers of its whole prefix see the cause".to_owned());
            site.withheld_tags.clear();
            site.kept_layers.clear();
        }
    }
    Ok(report)
}
