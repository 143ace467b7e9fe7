//! `/api/v1/promote`: releases, whose tags move together.

use super::gates::overriding;
use super::shared::{BAD_DELETION, DRY_RUN, NO_SUCH_IMAGE};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiRefusal};
use crate::errors::ApiError;
use crate::protocol::mirror::stored_image;
use http::Method;
use portolan_auth::{Need, Who};
use portolan_oci::Reference;
use portolan_registry::error::promotion_failures;
use portolan_registry::gates::{PromotedPair, Promotion, PromotionReport, PromotionRequest, WantedPromotion};
use portolan_registry::{GateError, ImageRef, RegistryError, Role};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&PROMOTE_IMAGES];

/// 64 pairs with long names.
const BODY_BYTES: usize = 96 << 10;

const NOT_PROMOTED: &[ApiRefusal] = &[
    BAD_DELETION,
    NO_SUCH_IMAGE,
    ApiRefusal(
        409,
        "PromotionConflict",
        "A destination has attachments that cannot be joined (GATE_UNFIT), or an upgrade is not finished (NODE_UNFIT).",
    ),
    ApiRefusal(
        412,
        "TagChanged",
        "A destination does not have the digest in `if_match`. The code is PRECONDITION_FAILED.",
    ),
    ApiRefusal(429, "CopiesPending", "The blobs lack the copies that a destination requires. The code is ACK_PENDING."),
];

pub const PROMOTE_IMAGES: AdminEndpoint<PromotionReport, PromotionRequest> =
    AdminRoute::new(&Method::POST, "promote", "promoteImages", AdminRight::PRINCIPALS)
        .summary(
            "Copy images with their platforms, signatures and SBOMs, and move all their tags or none. Needs `reader` \
             on each source and `writer` on each destination. A gate, a quarantine or an immutable tag causes 403. \
             `detail.reasons` lists all failures, and the first one decides the status.",
        )
        .takes(&[DRY_RUN])
        .accepts("PromotionWanted")
        .up_to(BODY_BYTES)
        .returns(&[(200, "All tags point to their images, or would.")])
        .refuses(NOT_PROMOTED)
        .handled_by(|call, (), wanted| Box::pin(promote(call, wanted)));

fn describe(call: &AdminCall, wanted: &PromotionRequest) {
    let pairs: Vec<String> = wanted.images.iter().map(|one| format!("{}>{}", one.source, one.destination)).collect();
    let (count, pairs) = (pairs.len().to_string(), pairs.join(","));
    // The line is cut at its limit, so the pairs come last.
    let fields = [
        ("dry_run", call.query.get("dry_run")),
        ("override", wanted.override_reason.as_deref()),
        ("count", Some(&count)),
        ("images", Some(&pairs)),
    ];
    call.detail.set(&fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect::<Vec<_>>());
}

async fn promote(call: AdminCall, wanted: PromotionRequest) -> Result<PromotionReport, ApiError> {
    describe(&call, &wanted);
    let pairs = wanted.images.iter().map(|wanted| pair(&call, wanted)).collect::<Result<Vec<_>, _>>()?;
    // Before anything else, because the other failures reveal what a repository has.
    for pair in pairs.iter().filter(|_| !matches!(call.identity.who, Who::AdminToken)) {
        for (repo, role) in [(&pair.source.repo, Role::Reader), (&pair.repo, Role::Writer)] {
            call.registry.access.permit_need(&call.identity, Need::Repository { repo, role }).await?;
        }
    }
    let overriding = overriding(&call, wanted.override_reason.as_deref(), pairs.iter().map(|pair| &pair.repo))?;
    let release = Promotion { pairs, by: call.by(), overriding, is_dry_run: call.is_dry_run()? };
    let outcome = Box::pin(call.registry.gates.promotions.promote(&release)).await;
    match &outcome {
        Ok(report) => {
            call.detail.add(&[("warning", &report.warnings.join(". "))]);
            call.detail.set_affected(report.images.iter().map(|image| image.digest));
        }
        Err(RegistryError::NotPromoted(failures)) => {
            call.detail.add(&[("error", &promotion_failures(failures).join(". "))]);
        }
        Err(_) => {}
    }
    Ok(outcome?)
}

fn pair(call: &AdminCall, wanted: &WantedPromotion) -> Result<PromotedPair, ApiError> {
    match wanted.destination.parse()? {
        // A release must not move `latest` because somebody has forgotten the tag.
        ImageRef { repo, reference: Reference::Tag(tag) } if wanted.destination.ends_with(&format!(":{tag}")) => {
            let source = stored_image(&call.registry.upstreams, wanted.source.parse()?);
            Ok(PromotedPair { source, repo, tag, only_if: wanted.if_match })
        }
        _ => {
            let reason = format!("invalid destination {:?}; give REPOSITORY:TAG", wanted.destination);
            Err(RegistryError::from(GateError::Invalid(reason)).into())
        }
    }
}
