//! `/api/v1/quarantine`: images that must not be pulled.

use super::catalog::readable;
use super::gates::{GATE_CONFLICT, NO_GATE, edit, listed, prefixes_of};
use super::shared::{AFTER, BAD_DELETION, BAD_REQUEST, DRY_RUN, IMAGE, PREFIX_BELOW, PREFIX_PATTERN};
use crate::endpoint::ParameterKind::NameMatching;
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, EndpointSubject,
    SubjectScope,
};
use crate::errors::ApiError;
use crate::protocol::query::Query;
use http::Method;
use portolan_registry::gates::{QuarantineChange, QuarantineRequest, QuarantinesReport};
use portolan_registry::{ImageRef, RepoPrefix};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&LIST_QUARANTINES, &QUARANTINE_IMAGE, &LIFT_QUARANTINE];

/// Not `prefix`: a change with both `image` and `prefix` needs a role in the cluster.
const BELOW: ApiParameter = ApiParameter::new(
    "below",
    NameMatching(PREFIX_PATTERN),
    "The prefix that the quarantine covers; empty for all repositories. Default: the repository of the image.",
)
.example("team");

pub const LIST_QUARANTINES: AdminEndpoint<AgedReply<QuarantinesReport>> =
    AdminRoute::new(&Method::GET, "quarantine", "listQuarantines", AdminRight::LISTERS)
        .summary("List the quarantines in the repositories that the client may read.")
        .takes(&[PREFIX_BELOW, AFTER])
        .returns(&[(200, "A page of the quarantines at, above and below the prefix.")])
        .refuses(&[BAD_REQUEST])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let after = call.after().map(str::parse).transpose()?;
                let (report, stale) = call.registry.gates.quarantines.list(&listed(&call)?, after.as_ref()).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const QUARANTINE_IMAGE: AdminEndpoint<QuarantineChange, QuarantineRequest, QuarantineSubject> =
    AdminRoute::new(&Method::PUT, "quarantine", "quarantineImage", AdminRight::MAINTAINERS)
        .summary("Refuse pulls of an image and of its platforms, and tags for it. Waits for all nodes.")
        .takes(&[IMAGE, BELOW, DRY_RUN])
        .accepts("QuarantineWanted")
        .returns(&[(200, "The quarantine, and the images that it affects.")])
        .refuses(&[BAD_DELETION, NO_GATE, GATE_CONFLICT])
        .handled_by(|call, subject, wanted| Box::pin(change(call, subject, Some(wanted))));

pub const LIFT_QUARANTINE: AdminEndpoint<QuarantineChange, (), QuarantineSubject> =
    AdminRoute::new(&Method::DELETE, "quarantine", "liftQuarantine", AdminRight::MAINTAINERS)
        .summary("Lift a quarantine. Waits for all nodes.")
        .takes(&[IMAGE, BELOW, DRY_RUN])
        .returns(&[(200, "The lifted quarantine, and the images that it has affected.")])
        .refuses(&[BAD_DELETION, NO_GATE, GATE_CONFLICT])
        .handled_by(|call, subject, ()| Box::pin(change(call, subject, None)));

/// An image, and the prefix of its quarantine. The use case checks that the prefix contains the image.
pub struct QuarantineSubject(ImageRef, RepoPrefix);

impl EndpointSubject for QuarantineSubject {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let image = ImageRef::of_query(query)?;
        let prefix = query.get("below").map_or_else(|| Ok(RepoPrefix::from(&image.repo)), RepoPrefix::parse)?;
        Ok(Self(image, prefix))
    }

    fn scope(&self) -> SubjectScope {
        self.1.scope()
    }
}

async fn change(
    call: AdminCall,
    QuarantineSubject(image, prefix): QuarantineSubject,
    wanted: Option<QuarantineRequest>,
) -> Result<QuarantineChange, ApiError> {
    let quarantines = &call.registry.gates.quarantines;
    let changed = match &wanted {
        Some(wanted) => {
            quarantines.order((&image, &prefix), &wanted.reason, prefixes_of(readable(&call)?), edit(&call)?).await?
        }
        None => quarantines.lift((&image, &prefix), edit(&call)?).await?,
    };
    call.detail.add(&[("digest", &changed.quarantine.digest.to_string()), ("reason", &changed.quarantine.reason)]);
    Ok(changed)
}
