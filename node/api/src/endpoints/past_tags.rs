//! `/api/v1/past-tags`: the tags of a moment in the past, and the way back to them.

use super::gates::overriding;
use super::shared::{AFTER, BAD_REQUEST, DELETION_KEPT, DRY_RUN, ENTRIES, NO_SUCH_IMAGE, PREFIX_BELOW};
use crate::endpoint::ParameterKind::{TextUpTo, Time};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, EndpointSubject, OptionalPrefix,
    SubjectScope,
};
use crate::errors::ApiError;
use crate::protocol::query::Query;
use http::Method;
use portolan_oci::{Reference, Tag};
use portolan_registry::{ImageRef, PastTagsReport, TrashTarget};
use portolan_units::time::parse_moment;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_PAST_TAGS, &ROLL_BACK_TAGS];

pub const READ_PAST_TAGS: AdminEndpoint<PastTagsReport, (), PastSubject> =
    AdminRoute::new(&Method::GET, "past-tags", "readPastTags", AdminRight::READERS_OR_OBSERVERS)
        .summary("Get the tags below a prefix, or of a repository, as of an earlier time.")
        .takes(&[PAST_TAGS_AT, PREFIX_BELOW, PAST_TAGS_IMAGE, ENTRIES, AFTER])
        .returns(&[(200, "The page.")])
        .refuses(&[BAD_REQUEST])
        .expensive()
        .handled_by(|call, subject, ()| {
            Box::pin(async move {
                let (at_ms, n, past) = (moment(&call)?, call.page_size()?, &call.registry.recovery.past);
                Ok(match subject.0 {
                    TrashTarget::Image(image) => past.tag(&image.repo, named_tag(&call, &image)?, at_ms).await?,
                    TrashTarget::Below(prefix) => past.list(&prefix, at_ms, call.after(), n).await?,
                })
            })
        });

pub const ROLL_BACK_TAGS: AdminEndpoint<PastTagsReport, (), ImageRef> =
    AdminRoute::new(&Method::POST, "past-tags", "rollBackTags", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary(
            "Roll back a tag, or all tags of a repository, to the manifests of an earlier time. Restores these from \
             the trash.",
        )
        .takes(&[ROLL_BACK_TAGS_IMAGE, PAST_TAGS_AT, OVERRIDE, DRY_RUN])
        .returns(&[(200, "The tags that changed, or would change.")])
        .refuses(&[BAD_REQUEST, NO_SUCH_IMAGE, DELETION_KEPT])
        .handled_by(|call, image, ()| Box::pin(roll_back(call, image)));

const PAST_TAGS_AT: ApiParameter =
    ApiParameter::new("at", Time, "The time, in the format of RFC 3339.").required().example("2025-11-21T11:20:31Z");
const PAST_TAGS_IMAGE: ApiParameter =
    ApiParameter::new("image", TextUpTo(512), "repository:tag, for this tag only.").example("team/app:v1");
const ROLL_BACK_TAGS_IMAGE: ApiParameter =
    ApiParameter::new("image", TextUpTo(512), "repository:tag, or the repository for all its tags.")
        .required()
        .example("team/app:v1");
const OVERRIDE: ApiParameter = ApiParameter::new(
    "override",
    TextUpTo(256),
    "A reason to pass gates that refuse. It needs the role `maintainer` on the prefix of each.",
);

/// The tag of an image without one.
const LATEST: &str = "latest";

/// The image in the query, or else the prefix.
pub struct PastSubject(TrashTarget);

impl EndpointSubject for PastSubject {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        Ok(Self(match query.get("image") {
            Some(_) => TrashTarget::Image(ImageRef::of_query(query)?),
            None => TrashTarget::Below(OptionalPrefix::of_query(query)?.0),
        }))
    }

    fn scope(&self) -> SubjectScope {
        self.0.scope()
    }
}

/// Without a tag in the request, all tags of the repository return.
async fn roll_back(call: AdminCall, image: ImageRef) -> Result<PastTagsReport, ApiError> {
    let (at_ms, is_dry_run, tag) = (moment(&call)?, call.is_dry_run()?, named_tag(&call, &image)?);
    let text = call.query.get("image").unwrap_or_default();
    let is_given = tag.as_str() != LATEST || text.ends_with(&format!(":{LATEST}"));
    let given = ["image", "at", "dry_run", "override"].into_iter().filter_map(|key| Some((key, call.query.get(key)?)));
    call.detail.set(&given.collect::<Vec<_>>());
    let (registry, by) = (&call.registry, call.by());
    let use_cases = (registry.gc.as_ref(), registry.pushes.as_ref());
    let overriding = overriding(&call, call.query.get("override"), [&image.repo].into_iter())?;
    let report = registry.recovery.past.roll_back(
        use_cases,
        (&image.repo, is_given.then_some(tag)),
        at_ms,
        (&by, overriding.as_ref(), is_dry_run),
    );
    let report = Box::pin(report).await?;
    let moved = report.tags.iter().filter(|tag| tag.error.is_none());
    call.detail.set_affected(moved.filter_map(|one| Some(format!("{}@{}", one.tag, one.digest?))));
    let messages = report.tags.iter().flat_map(|tag| tag.error.iter().chain(&tag.warnings));
    let gates: Vec<&str> = messages.map(String::as_str).filter(|message| message.starts_with("gate ")).collect();
    call.detail.add(&[("gate", &gates.join(". "))]);
    Ok(report)
}

/// The tag of the image. A rollback declares no prefix, but must not ignore one, so this reads the whole query.
fn named_tag<'i>(call: &AdminCall, image: &'i ImageRef) -> Result<&'i Tag, ApiError> {
    if Query::of(&call.parts.uri).get("prefix").is_some() {
        let reason = "is not possible together with image; give one of them".to_owned();
        return Err(ApiError::Query { key: "prefix", reason });
    }
    let Reference::Tag(tag) = &image.reference else {
        let reason = "has a digest, but only tags have a past; give repository:tag".to_owned();
        return Err(ApiError::Query { key: "image", reason });
    };
    Ok(tag)
}

fn moment(call: &AdminCall) -> Result<u64, ApiError> {
    let advice = "give a time with Z or an offset, such as 2026-12-18T09:30Z";
    let at = call.required("at", advice)?;
    parse_moment(at).ok_or_else(|| ApiError::Query { key: "at", reason: format!("is not a time; {advice}") })
}
