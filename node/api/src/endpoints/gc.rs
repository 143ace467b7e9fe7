//! `/api/v1/gc` and `/api/v1/purge`: the garbage collection, the trash, and permanent removals.

use super::catalog::readable;
use super::gates::prefixes_of;
use super::images::timeout;
use super::shared::{BAD_DELETION, BAD_REQUEST, DELETION_KEPT, DRY_RUN, NOT_IN_TRASH, WAIT_TIMEOUT};
use crate::endpoint::ParameterKind::{Flag, Text, TextUpTo};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, EndpointSubject,
    SubjectScope, one_of,
};
use crate::errors::ApiError;
use crate::protocol::query::Query;
use http::Method;
use portolan_registry::{
    ExplainReport, ExplainSubject, GcPauseRequest, GcReport, GcRunReport, ImageRef, PurgeReport, PurgeRequest,
    RepoPrefix, RestoreReport, RestoreRequest, TrashTarget,
};
use tokio::time::Instant;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&READ_GC, &RUN_GC, &PAUSE_GC, &READ_GC_EXPLANATION, &RESTORE_IMAGES, &PURGE_IMAGES];

pub const READ_GC: AdminEndpoint<GcReport> = AdminRoute::new(&Method::GET, "gc", "readGc", AdminRight::OBSERVERS)
    .summary("Get the state of the garbage collection, and what waits for it.")
    .returns(&[(200, "The state as this node knows it.")])
    .refuses(&[DELETION_KEPT])
    .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.gc.status().await?) }));

pub const RUN_GC: AdminEndpoint<GcRunReport> = AdminRoute::new(&Method::POST, "gc/run", "runGc", AdminRight::OPERATORS)
    .summary("Remove now what is no longer needed. Otherwise the leader does this at an interval.")
    .takes(&[WAIT_TIMEOUT, WAIT, END_WAIT])
    .returns(&[(200, "What was removed. `done` is false if the time was not enough.")])
    .refuses(&[BAD_DELETION, DELETION_KEPT])
    .handled_by(|call, (), ()| Box::pin(run_gc(call)));

pub const PAUSE_GC: AdminEndpoint<GcReport, GcPauseRequest> =
    AdminRoute::new(&Method::POST, "gc/pause", "pauseGc", AdminRight::OPERATORS)
        .summary("Pause the garbage collection, or resume it. A pause ends automatically.")
        .accepts("PauseWanted")
        .returns(&[(200, "The state after the change.")])
        .refuses(&[BAD_DELETION, DELETION_KEPT])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                call.detail.set(&[("for_ms", &wanted.for_ms.to_string()), ("reason", &wanted.reason)]);
                Ok(call.registry.gc.pause(wanted, &call.by()).await?)
            })
        });

pub const READ_GC_EXPLANATION: AdminEndpoint<ExplainReport, (), ExplainSubject> =
    AdminRoute::new(&Method::GET, "gc/explain", "readGcExplanation", AdminRight::READERS_OR_OBSERVERS)
        .summary(
            "Explain what keeps a blob, or what the retention rules decide about an image or a repository. Give one \
             of the parameters.",
        )
        .takes(&[GC_EXPLANATION_IMAGE, GC_EXPLANATION_NAME, DIGEST])
        .returns(&[(200, "The explanation.")])
        .refuses(&[BAD_REQUEST, NOT_IN_TRASH, DELETION_KEPT])
        .expensive()
        .handled_by(|call, subject, ()| {
            Box::pin(async move {
                require_one_subject(&call.query)?;
                Ok(call.registry.gc.explain(&subject).await?)
            })
        });

pub const RESTORE_IMAGES: AdminEndpoint<RestoreReport, RestoreRequest, TrashTarget> =
    AdminRoute::new(&Method::POST, "gc/restore", "restoreImages", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("Restore an image from the trash, or images below a prefix. Give `image` or `prefix`.")
        .takes(&[RESTORE_IMAGE, RESTORE_PREFIX, DRY_RUN])
        .accepts("RestoreWanted")
        .returns(&[(200, "The restored images, and those below the prefix that could not be restored.")])
        .refuses(&[BAD_DELETION, NOT_IN_TRASH, DELETION_KEPT])
        .handled_by(|call, target, wanted| Box::pin(restore_images(call, target, wanted)));

pub const PURGE_IMAGES: AdminEndpoint<PurgeReport, PurgeRequest, TrashTarget> =
    AdminRoute::new(&Method::POST, "purge", "purgeImages", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("Remove an image permanently, or the trash below a prefix, on all nodes. Give `image` or `prefix`.")
        .takes(&[RESTORE_IMAGE, PURGE_PREFIX, DRY_RUN])
        .accepts("PurgeWanted")
        .returns(&[(
            200,
            "What was removed. If `done` is false, repeat the request: a node may still have a part of the image.",
        )])
        .refuses(&[BAD_DELETION, NOT_IN_TRASH, HELD, DELETION_KEPT])
        .handled_by(|call, target, wanted| Box::pin(purge_images(call, target, wanted)));

const WAIT: ApiParameter = ApiParameter::new("wait", Flag, "true: respond once the nodes have deleted the files, too.");
const END_WAIT: ApiParameter =
    ApiParameter::new("end_wait", Flag, "true: first end the wait during which nothing is deleted after a long stop.");
const GC_EXPLANATION_IMAGE: ApiParameter =
    ApiParameter::new("image", TextUpTo(512), "repository:tag or repository@digest.").example("team/app:v1");
const GC_EXPLANATION_NAME: ApiParameter =
    ApiParameter::new("name", TextUpTo(255), "Name of a repository.").example("team/app");
const DIGEST: ApiParameter = ApiParameter::new(
    "digest",
    Text,
    "Digest of a blob. In the mode `enforce`, this requires the role operator or auditor.",
);
const RESTORE_IMAGE: ApiParameter =
    ApiParameter::new("image", TextUpTo(512), "The image: repository:tag or repository@digest.").example("team/app:v1");
const RESTORE_PREFIX: ApiParameter =
    ApiParameter::new("prefix", TextUpTo(255), "Prefix of repository names. The empty prefix covers all repositories.")
        .example("team");
const PURGE_PREFIX: ApiParameter = ApiParameter::new(
    "prefix",
    TextUpTo(255),
    "Prefix of repository names, whose trash is emptied. The empty prefix covers all repositories.",
)
.example("team");

const HELD: ApiRefusal =
    ApiRefusal(405, "Held", "A hold keeps the image, or an index lists it. The code is UNSUPPORTED.");

async fn run_gc(call: AdminCall) -> Result<GcRunReport, ApiError> {
    let deadline = Instant::now() + timeout(&call)?;
    let is_waiting = call.flag("wait")?;

    if call.flag("end_wait")? {
        call.detail.set(&[("end_wait", "true")]);
        call.registry.gc.end_wait(&call.by()).await?;
    }
    Ok(call.registry.gc.run(deadline, is_waiting).await?)
}

async fn restore_images(
    call: AdminCall,
    target: TrashTarget,
    mut wanted: RestoreRequest,
) -> Result<RestoreReport, ApiError> {
    wanted.dry_run |= call.is_dry_run()?;
    let (key, value) = parameter(&target);
    let within_ms = wanted.within_ms.map(|within_ms| within_ms.to_string());
    let flags = [("by_rule", wanted.by_rule), ("dry_run", wanted.dry_run)];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name, "true"));
    let fields = [(key, value.as_str())].into_iter().chain(within_ms.as_deref().map(|time| ("within_ms", time)));
    call.detail.set(&fields.chain(flags).collect::<Vec<_>>());
    let report = call.registry.gc.restore(&target, &wanted, &call.by()).await?;
    call.detail.set_affected(report.restored.iter().map(|one| &one.image));
    Ok(report)
}

async fn purge_images(call: AdminCall, target: TrashTarget, mut wanted: PurgeRequest) -> Result<PurgeReport, ApiError> {
    wanted.dry_run |= call.is_dry_run()?;
    let (key, value) = parameter(&target);
    call.detail.set(&[(key, &value), ("reason", &wanted.reason)]);
    if wanted.dry_run {
        call.detail.add(&[("dry_run", "true")]);
    }

    let cluster_wide = AdminRight::READERS_OR_OBSERVERS.need(&SubjectScope::Cluster);
    let sees_all = call.registry.access.has(&call.identity, &cluster_wide)?;
    let visible = if sees_all { vec![RepoPrefix::default()] } else { prefixes_of(readable(&call)?) };
    let mut report = call.registry.gc.purge_and_find_copies(&target, &wanted, &call.by(), visible).await?;
    call.detail.set_affected(report.digest);
    hide_others(&mut report, |repo| {
        let scope = SubjectScope::Repository(repo.parse()?);
        Ok(call.registry.access.has(&call.identity, &AdminRight::READERS_OR_OBSERVERS.need(&scope))?)
    })?;
    Ok(report)
}

impl EndpointSubject for ExplainSubject {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let subject = match (query.get("digest"), query.get("name")) {
            (Some(digest), _) => digest.parse().map(Self::Blob).map_err(ApiError::from),
            (None, Some(name)) => name.parse().map(Self::Repository).map_err(ApiError::from),
            (None, None) => ImageRef::of_query(query).map(Self::Image),
        };
        subject.or_else(|error| require_one_subject(query).and(Err(error)))
    }

    fn scope(&self) -> SubjectScope {
        match self {
            Self::Image(image) => image.scope(),
            Self::Repository(name) => name.scope(),
            // Any repository may have the blob.
            Self::Blob(_) => SubjectScope::Cluster,
        }
    }
}

fn require_one_subject(query: &Query) -> Result<(), ApiError> {
    let given = ["image", "name", "digest"].into_iter().filter_map(|key| query.get(key));
    if given.count() == 1 { Ok(()) } else { Err(one_of("image, name or digest")) }
}

/// Removes the names of repositories and images that the client may not see. They share blobs with the purged image.
fn hide_others(report: &mut PurgeReport, may_see: impl Fn(&str) -> Result<bool, ApiError>) -> Result<(), ApiError> {
    for blob in &mut report.shared {
        let mut visible = Vec::new();
        for reference in std::mem::take(&mut blob.referenced_by) {
            if may_see(&reference.repository)? {
                visible.push(reference);
            }
        }
        blob.referenced_by = visible;
    }
    Ok(())
}

/// The query parameter for a target, with its value.
fn parameter(target: &TrashTarget) -> (&'static str, String) {
    match target {
        TrashTarget::Image(image) => ("image", image.to_string()),
        TrashTarget::Below(prefix) => ("prefix", prefix.to_string()),
    }
}
