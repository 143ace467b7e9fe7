//! `/api/v1/replication` and `/api/v1/wait`: replication status of an image, and the wait for its arrival.

use super::shared::{BAD_REQUEST, IMAGE, NO_SUCH_IMAGE, WAIT_TIMEOUT};
use crate::endpoint::ParameterKind::Text;
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, ApiRefusal,
};
use crate::errors::ApiError;
use http::{Method, StatusCode};
use portolan_registry::{ImageRef, ImageReport};
use portolan_units::parse;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_REPLICATION, &WAIT_FOR_IMAGE];

pub const READ_REPLICATION: AdminEndpoint<AgedReply<ImageReport>, (), ImageRef> =
    AdminRoute::new(&Method::GET, "replication", "readReplication", AdminRight::READERS)
        .summary("Get the locations of an image in each region, and the progress of its replication.")
        .takes(&[IMAGE])
        .returns(&[(
            200,
            "The image with its child manifests, signatures and SBOMs. This node asks the nodes that fetch blobs for \
             their progress, for at most one second.",
        )])
        .refuses(&[BAD_REQUEST, NO_SUCH_IMAGE])
        .expensive()
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let answer = call.registry.images.status(&image).await?;
                Ok(AgedReply::new(&answer.report, answer.stale))
            })
        });

pub const WAIT_FOR_IMAGE: AdminEndpoint<AgedReply<ImageReport>, (), ImageRef> =
    AdminRoute::new(&Method::GET, "wait", "waitForImage", AdminRight::READERS)
        .summary("Wait until an image is durable in the requested regions.")
        .takes(&[IMAGE, REGIONS, WAIT_TIMEOUT])
        .returns(&[
            (
                200,
                "The image and everything that belongs to it is durable in these regions, with as many copies as the \
                 settings require. One copy is sufficient in a requested region for which the settings require none.",
            ),
            (
                408,
                "The image is not durable in these regions yet. The response shows its current locations. The \
                 request may be repeated.",
            ),
        ])
        .refuses(&[BAD_REQUEST, NO_SUCH_IMAGE, UNWANTED])
        .handled_by(|call, image, ()| Box::pin(wait_for_image(call, image)));

const REGIONS: ApiParameter = ApiParameter::new(
    "regions",
    Text,
    "Regions in which the image must be durable, separated by commas. Default: all regions that the settings of the \
     repository require.",
)
.example("eu-west,us-east");

const UNWANTED: ApiRefusal = ApiRefusal(
    409,
    "Unwanted",
    "The settings of the repository require no copies in these regions, so the image will not arrive there. The code \
     is REGION_UNWANTED.",
);

/// Default time limit of a wait.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time limit that a client may set.
const LONGEST: Duration = Duration::from_secs(3600);

async fn wait_for_image(call: AdminCall, image: ImageRef) -> Result<AgedReply<ImageReport>, ApiError> {
    let (regions, timeout) = (regions(&call), timeout(&call)?);
    let _slot = call.transfers.waits.take().await?;
    let answer = call.registry.images.wait(&image, regions, Instant::now() + timeout).await?;
    let mut reply = AgedReply::new(&answer.report, answer.stale);
    if !answer.report.done {
        *reply.0.status_mut() = StatusCode::REQUEST_TIMEOUT;
    }
    Ok(reply)
}

/// The regions in all `regions` parameters, each of which may be a comma-separated list.
fn regions(call: &AdminCall) -> BTreeSet<String> {
    let lists = call.query.all("regions").flat_map(|list| list.split(','));
    lists.map(str::trim).filter(|region| !region.is_empty()).map(str::to_owned).collect()
}

/// The time limit of a request that waits.
pub(crate) fn timeout(call: &AdminCall) -> Result<Duration, ApiError> {
    let Some(text) = call.query.get("timeout") else { return Ok(TIMEOUT) };
    match parse::milliseconds(text).map(Duration::from_millis) {
        Ok(timeout) if timeout <= LONGEST => Ok(timeout),
        _ => {
            let shown: String = text.chars().take(32).collect();
            let reason = format!("is {shown:?}; give a duration such as 500ms, 60s or 10m, at most 1h per request");
            Err(ApiError::Query { key: "timeout", reason })
        }
    }
}
