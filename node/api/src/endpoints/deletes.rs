//! `DELETE` of `/api/v1/tags` and `/api/v1/images`. Unlike `/v2/`, they accept each login of the command line.

use super::shared::{BAD_DELETION, DELETION_KEPT, IMAGE, NO_SUCH_IMAGE};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use crate::errors::ApiError;
use http::Method;
use portolan_oci::Reference;
use portolan_registry::ImageRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&DELETE_TAG, &DELETE_IMAGE];

/// A tag or an image that has gone to the trash.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeletedReference {
    /// `REPOSITORY:TAG` or `REPOSITORY@DIGEST`, as a restore takes it.
    pub image: String,
    /// Of an image: up to 100 of the tags that it had.
    pub tags: Vec<String>,
    /// The nodes that may serve it a little longer.
    pub unconfirmed: Vec<String>,
}

pub const DELETE_TAG: AdminEndpoint<DeletedReference, (), ImageRef> =
    AdminRoute::new(&Method::DELETE, "tags", "deleteTag", AdminRight::WRITERS)
        .summary("Move a tag to the trash. Its image stays. An immutable tag requires the role maintainer.")
        .takes(&[IMAGE])
        .returns(&[(200, "The tag is deleted.")])
        .refuses(&[BAD_DELETION, NO_SUCH_IMAGE, DELETION_KEPT])
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let Reference::Tag(tag) = &image.reference else {
                    return Err(ApiError::Query {
                        key: "image",
                        reason: "must name a tag; `portolan image rm` takes a digest".to_owned(),
                    });
                };

                call.registry.access.permit_tag_deletion(&call.identity, &image.repo, tag).await?;
                delete(&call, image).await
            })
        });

pub const DELETE_IMAGE: AdminEndpoint<DeletedReference, (), ImageRef> =
    AdminRoute::new(&Method::DELETE, "images", "deleteImage", AdminRight::MAINTAINERS)
        .summary("Move an image with all its tags to the trash.")
        .takes(&[IMAGE])
        .returns(&[(200, "The image is deleted.")])
        .refuses(&[BAD_DELETION, NO_SUCH_IMAGE, DELETION_KEPT])
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let (digest, tags) = call.registry.repositories.image_of(&image).await?;
                let deleted = delete(&call, ImageRef { reference: digest.into(), ..image }).await?;
                Ok(DeletedReference { tags: tags.iter().map(ToString::to_string).collect(), ..deleted })
            })
        });

async fn delete(call: &AdminCall, image: ImageRef) -> Result<DeletedReference, ApiError> {
    call.detail.set(&[("delete", &image.to_string())]);
    let deleted = call.registry.repositories.delete_manifest(&image.repo, &image.reference, &call.by()).await?;
    call.detail.add(&[("digest", &deleted.untagged.map(|digest| digest.to_string()).unwrap_or_default())]);
    Ok(DeletedReference { image: image.to_string(), tags: Vec::new(), unconfirmed: deleted.silent })
}
