//! `/api/v1/holds`: protection of images from deletion.

use super::catalog::readable;
use super::gates::prefixes_of;
use super::shared::{AFTER, BAD_ACCESS, BAD_DELETION, DELETION_KEPT, ENTRIES, IMAGE, NOT_IN_TRASH, PREFIX_BELOW};
use crate::endpoint::ParameterKind::{Flag, Text, TextUpTo};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, EndpointSubject, OptionalPrefix,
    SubjectScope,
};
use crate::errors::ApiError;
use crate::protocol::query::Query;
use http::Method;
use portolan_auth::Who;
use portolan_oci::RepoName;
use portolan_registry::{HoldReport, HoldRequest, HoldsReport, ImageRef};
use std::sync::Arc;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&LIST_HOLDS, &HOLD_IMAGES, &RELEASE_IMAGE];

/// Holds have reasons, so reading them requires the same role as holding images.
pub const LIST_HOLDS: AdminEndpoint<HoldsReport, (), OptionalPrefix> =
    AdminRoute::new(&Method::GET, "holds", "listHolds", AdminRight::MAINTAINERS_OR_OBSERVERS)
        .summary("List the holds on images below a prefix, except for those that have ended.")
        .takes(&[PREFIX_BELOW, ENTRIES, AFTER])
        .returns(&[(200, "The page.")])
        .refuses(&[BAD_ACCESS])
        .expensive()
        .handled_by(|call, prefix, ()| {
            Box::pin(async move { Ok(call.registry.holds.list(&prefix.0, call.after(), call.page_size()?).await?) })
        });

pub const HOLD_IMAGES: AdminEndpoint<HoldReport, HoldRequest, HoldSubject> =
    AdminRoute::new(&Method::POST, "holds", "holdImages", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("Protect images from deletion by clients and retention rules.")
        .takes(&[HOLD_PREFIX, EVERYWHERE])
        .accepts("HoldWanted")
        .returns(&[(200, "The held images.")])
        .refuses(&[BAD_DELETION, NOT_IN_TRASH, DELETION_KEPT])
        .handled_by(|call, repo, wanted| Box::pin(hold(call, repo.0, wanted)));

pub const RELEASE_IMAGE: AdminEndpoint<HoldReport, (), ImageRef> =
    AdminRoute::new(&Method::DELETE, "holds", "releaseImage", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("End a hold on an image.")
        .takes(&[IMAGE, HOLD_NAME])
        .returns(&[(200, "The released image.")])
        .refuses(&[BAD_DELETION, NOT_IN_TRASH, DELETION_KEPT])
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let name = call.required("name", "give the name of a hold")?;
                Ok(call.registry.holds.release(&image, name).await?)
            })
        });

const HOLD_PREFIX: ApiParameter =
    ApiParameter::new("prefix", TextUpTo(255), "Name of the repository. Required without `everywhere`.")
        .example("team/app");
const EVERYWHERE: ApiParameter = ApiParameter::new(
    "everywhere",
    Flag,
    "Instead of `prefix`: the images are digests of manifests, platforms or configurations, and are held in each \
     repository in which the client may hold images.",
);
const HOLD_NAME: ApiParameter = ApiParameter::new("name", Text, "Name of the hold.").required().example("prod-eu");

/// The repository of the images. `None`: any repository that has their digests.
pub struct HoldSubject(Option<RepoName>);

impl EndpointSubject for HoldSubject {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        match ["prefix", "everywhere", "image"].map(|key| query.get(key)) {
            [Some(repo), ..] => Ok(Self(Some(repo.parse()?))),
            [None, Some("true"), None] => Ok(Self(None)),
            _ => Err(ApiError::missing("prefix", "give the name of a repository")),
        }
    }

    fn scope(&self) -> SubjectScope {
        self.0.as_ref().map_or(SubjectScope::EachRepository, RepoName::scope)
    }
}

async fn hold(call: AdminCall, repo: Option<RepoName>, wanted: HoldRequest) -> Result<HoldReport, ApiError> {
    call.flag("everywhere")?;
    let (images, prefix) = (wanted.images.join(","), repo.as_ref().map_or("", RepoName::as_str));
    call.detail.set(&[("prefix", prefix), ("name", &wanted.name), ("reason", &wanted.reason), ("images", &images)]);
    if let Some(repo) = repo {
        return Ok(call.registry.holds.hold(&repo, &wanted, &call.by()).await?);
    }
    let (access, identity) = (Arc::clone(&call.registry.access), Arc::clone(&call.identity));
    let may_hold = move |repo: &RepoName| {
        Ok(matches!(identity.who, Who::AdminToken)
            || access.may_need(&identity, &AdminRight::MAINTAINERS_OR_OPERATORS.need(&repo.scope()))?)
    };
    Ok(call.registry.holds.hold_everywhere(&wanted, &call.by(), prefixes_of(readable(&call)?), may_hold).await?)
}
