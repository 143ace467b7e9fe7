//! `/api/v1/history`: the manifests that a tag has pointed at.

use super::shared::BAD_REQUEST;
use crate::endpoint::ParameterKind::NameMatching;
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, ApiRefusal,
};
use crate::errors::ApiError;
use http::Method;
use portolan_oci::Reference;
use portolan_registry::{ImageRef, TagHistory};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_HISTORY];

pub const READ_HISTORY: AdminEndpoint<AgedReply<TagHistory>, (), ImageRef> =
    AdminRoute::new(&Method::GET, "history", "readHistory", AdminRight::READERS)
        .summary("Get the changes of a tag, also of a removed one.")
        .takes(&[TAGGED_IMAGE])
        .returns(&[(
            200,
            "The changes of the tag, newest first. They are as current as tag reads of the repository, and marked in \
             the same way if no leader confirmed them.",
        )])
        .refuses(&[BAD_REQUEST, NEVER_SUCH_TAG])
        .handled_by(|call, image, ()| Box::pin(read_history(call, image)));

const TAGGED_IMAGE: ApiParameter = ApiParameter::new(
    "image",
    NameMatching(
        "^(([A-Za-z0-9.-]+|\\[[0-9A-Fa-f:]+\\]):[0-9]{1,5}/)?[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*\
         (/[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*)*(:[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?$",
    ),
    "repository:tag. The default tag is latest. A digest is refused, because only tags have a history. A registry \
     address before the repository is ignored if it has a port.",
)
.required()
.example("team/app:v1");

const NEVER_SUCH_TAG: ApiRefusal = ApiRefusal(
    404,
    "NeverSuchTag",
    "The repository has never had content, or has never had this tag. The code is NAME_UNKNOWN or MANIFEST_UNKNOWN.",
);

async fn read_history(call: AdminCall, image: ImageRef) -> Result<AgedReply<TagHistory>, ApiError> {
    let Reference::Tag(tag) = image.reference else {
        let reason = "has a digest, but only tags have a history; give repository:tag".to_owned();
        return Err(ApiError::Query { key: "image", reason });
    };
    let answer = call.registry.lists.tag_history(&image.repo, &tag).await?;
    Ok(AgedReply::new(&answer.report, answer.stale))
}
