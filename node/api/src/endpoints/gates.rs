//! `/api/v1/signers`, `/api/v1/gates` and `/api/v1/signatures`: who has to sign an image before it gets a tag.

use super::catalog::readable;
use super::shared::{
    AFTER, BAD_ACCESS, BAD_DELETION, DRY_RUN, IF_MATCH, IF_REVISION, IMAGE, NO_SUCH_IMAGE, PREFIX, PREFIX_BELOW,
    SETTINGS_CHANGED,
};
use crate::endpoint::ParameterKind::{Flag, TextUpTo};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, ApiRefusal,
    EndpointSubject, RevisedReply, SubjectScope,
};
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::Query;
use http::Method;
use portolan_auth::Who;
use portolan_oci::RepoName;
use portolan_registry::gates::{
    GateCheckReport, GateEdit, GateOverride, GateReport, GateSettings, GatesReport, LongName, OverrideReport,
    OverrideRequest, SignaturesReport, SignerName, SignerReport, SignerSettings, SignersReport, SurveyRequest,
    WithheldReport,
};
use portolan_registry::{ImageRef, Readable, RepoPrefix};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[
    &VERIFY_SIGNATURES,
    &LIST_SIGNERS,
    &SET_SIGNER,
    &REMOVE_SIGNER,
    &LIST_GATES,
    &SET_GATE,
    &REMOVE_GATE,
    &CHECK_GATES,
    &LIST_WITHHELD,
    &OVERRIDE_GATES,
];

/// A trusted root of 64 KiB as a text in JSON.
const SIGNER_BODY_BYTES: usize = 160 << 10;
const MAX_OVERRIDE_BYTES: usize = 256;

const SIGNER: ApiParameter =
    ApiParameter::new("name", TextUpTo(63), "Name of the signer.").required().example("release");
const TRY_GATE: ApiParameter =
    ApiParameter::new("dry_run", Flag, "true: change nothing, and return a page of the tags that would not pass.");
pub(super) const NO_GATE: ApiRefusal = ApiRefusal(
    404,
    "NoGate",
    "The signer, the gate or the quarantine does not exist (GATE_UNFIT), or the image (MANIFEST_UNKNOWN).",
);
pub(super) const GATE_CONFLICT: ApiRefusal = ApiRefusal(
    409,
    "GateConflict",
    "A limit or a migration does not allow it (GATE_UNFIT), or an upgrade is not finished (NODE_UNFIT).",
);

pub const VERIFY_SIGNATURES: AdminEndpoint<AgedReply<SignaturesReport>, (), ImageRef> =
    AdminRoute::new(&Method::GET, "signatures", "verifySignatures", AdminRight::READERS)
        .summary("Verify the signatures and attestations of an image with the signers of its repository.")
        .takes(&[IMAGE])
        .returns(&[(200, "The verdicts, also if no signature is valid.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_IMAGE])
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let (report, stale) = call.registry.gates.verify(&image).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const LIST_SIGNERS: AdminEndpoint<AgedReply<SignersReport>> =
    AdminRoute::new(&Method::GET, "signers", "listSigners", AdminRight::LISTERS)
        .summary("List the signers of the repositories that the client may read.")
        .takes(&[PREFIX_BELOW])
        .returns(&[(200, "The signers at, above and below the prefix.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let (report, stale) = call.registry.gates.admin.signers(&listed(&call)?).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const SET_SIGNER: AdminEndpoint<RevisedReply<SignerReport>, SignerSettings, SignerName> =
    AdminRoute::new(&Method::PUT, "signers", "setSigner", AdminRight::MAINTAINERS)
        .summary("Create or replace a signer.")
        .takes(&[PREFIX, SIGNER, DRY_RUN, IF_REVISION])
        .accepts("SignerWanted")
        .up_to(SIGNER_BODY_BYTES)
        .returns(&[(200, "The signer.")])
        .refuses(&[BAD_ACCESS, GATE_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, name, wanted| {
            Box::pin(async move {
                let report = call.registry.gates.admin.set_signer(&name, &wanted, edit(&call)?).await?;
                call.detail.add(&[("trust", &report.trust())]);
                Ok(RevisedReply(report.revision, report))
            })
        });

pub const REMOVE_SIGNER: AdminEndpoint<SignerReport, (), SignerName> =
    AdminRoute::new(&Method::DELETE, "signers", "removeSigner", AdminRight::MAINTAINERS)
        .summary("Remove a signer, also if gates use it. Its signatures then satisfy none of them.")
        .takes(&[PREFIX, SIGNER, DRY_RUN, IF_MATCH])
        .returns(&[(200, "The removed signer.")])
        .refuses(&[BAD_ACCESS, NO_GATE, GATE_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, name, ()| {
            Box::pin(async move { Ok(call.registry.gates.admin.remove_signer(&name, edit(&call)?).await?) })
        });

pub const LIST_GATES: AdminEndpoint<AgedReply<GatesReport>> =
    AdminRoute::new(&Method::GET, "gates", "listGates", AdminRight::LISTERS)
        .summary("List the gates of the repositories that the client may read.")
        .takes(&[PREFIX_BELOW])
        .returns(&[(200, "The gates at, above and below the prefix.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let (report, stale) = call.registry.gates.admin.gates(&listed(&call)?).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const SET_GATE: AdminEndpoint<RevisedReply<GateReport>, GateSettings, RepoPrefix> =
    AdminRoute::new(&Method::PUT, "gates", "setGate", AdminRight::MAINTAINERS)
        .summary("Create or replace the gate of a prefix. It refuses no pull of an image that has been served.")
        .takes(&[PREFIX, TRY_GATE, AFTER, IF_REVISION])
        .accepts("GateWanted")
        .returns(&[(200, "The gate.")])
        .refuses(&[BAD_ACCESS, GATE_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, prefix, wanted| Box::pin(set_gate(call, prefix, wanted)));

pub const REMOVE_GATE: AdminEndpoint<GateReport, (), RepoPrefix> =
    AdminRoute::new(&Method::DELETE, "gates", "removeGate", AdminRight::MAINTAINERS)
        .summary("Remove the gate of a prefix.")
        .takes(&[PREFIX, DRY_RUN, IF_MATCH])
        .returns(&[(200, "The removed gate.")])
        .refuses(&[BAD_ACCESS, NO_GATE, GATE_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, prefix, ()| {
            Box::pin(async move { Ok(call.registry.gates.admin.remove_gate(&prefix, edit(&call)?).await?) })
        });

pub const CHECK_GATES: AdminEndpoint<GateCheckReport, (), RepoPrefix> =
    AdminRoute::new(&Method::GET, "gates/check", "checkGatedTags", AdminRight::READERS_OR_OBSERVERS)
        .summary("Find the tags below a prefix that would not pass their gates now, also rehearsed ones.")
        .takes(&[PREFIX, AFTER])
        .returns(&[(200, "The result for the next 256 tags.")])
        .refuses(&[BAD_ACCESS, NO_GATE])
        .expensive()
        .handled_by(|call, prefix, ()| {
            Box::pin(async move { Ok(call.registry.gates.admin.check(&survey_request(&call, &prefix)?).await?) })
        });

pub const LIST_WITHHELD: AdminEndpoint<AgedReply<WithheldReport>> =
    AdminRoute::new(&Method::GET, "gates/withheld", "listWithheldImages", AdminRight::LISTERS)
        .summary("List the images that gates withhold in the caches that the client may read.")
        .takes(&[PREFIX_BELOW, AFTER])
        .returns(&[(200, "A page of the images below the prefix.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let wanted = RepoPrefix::parse(call.query.get("prefix").unwrap_or_default())?;
                let readable = prefixes_of(readable(&call)?);
                let (report, stale) = call.registry.gates.withheld.list(&wanted, &readable, call.after()).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const OVERRIDE_GATES: AdminEndpoint<OverrideReport, OverrideRequest, ImageRef> =
    AdminRoute::new(&Method::POST, "gates/override", "overrideGates", AdminRight::MAINTAINERS)
        .summary(
            "Let an image in a cache pass its gates from now on, with its platforms. Needs a digest, and `maintainer` \
             on the prefix of each gate. It lifts no quarantine.",
        )
        .takes(&[IMAGE, DRY_RUN])
        .accepts("OverrideWanted")
        .returns(&[(200, "The image passes, or would.")])
        .refuses(&[BAD_DELETION, NO_GATE, GATE_CONFLICT])
        .handled_by(|call, image, wanted| Box::pin(override_gates(call, image, wanted)));

impl EndpointSubject for SignerName {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let name = query.get("name").ok_or_else(|| ApiError::missing("name", "give the name of a signer"))?;
        Ok(Self { prefix: RepoPrefix::of_query(query)?, name: name.to_owned() })
    }

    fn scope(&self) -> SubjectScope {
        self.prefix.scope()
    }
}

fn survey_request<'a>(call: &'a AdminCall, prefix: &'a RepoPrefix) -> Result<SurveyRequest<'a>, ApiError> {
    let long_name = match call.registry.upstreams.long_name_of_prefix(prefix) {
        Some(repo) => Some(LongName { is_readable: call.may_inspect(&repo.scope())?, repo }),
        None => None,
    };
    Ok(SurveyRequest { prefix, long_name, after: call.after() })
}

async fn set_gate(
    call: AdminCall,
    prefix: RepoPrefix,
    wanted: GateSettings,
) -> Result<RevisedReply<GateReport>, ApiError> {
    let (admin, edit) = (&call.registry.gates.admin, edit(&call)?);
    if edit.is_dry_run {
        let _slot = call.transfers.reports.take().await?;
        return Ok(RevisedReply(0, admin.try_gate(&survey_request(&call, &prefix)?, &wanted).await?));
    }
    let report = admin.set_gate(&prefix, &wanted, edit).await?;
    call.detail.add(&[
        ("rehearse", &report.rehearse.to_string()),
        ("tags", report.tags.as_deref().unwrap_or("*")),
        ("caches", &report.caches.as_ref().map(ToString::to_string).unwrap_or_default()),
        ("requires", &report.requires()),
    ]);
    Ok(RevisedReply(report.revision, report))
}

async fn override_gates(call: AdminCall, image: ImageRef, wanted: OverrideRequest) -> Result<OverrideReport, ApiError> {
    call.detail.add(&[("reason", &wanted.reason)]);
    let withheld = &call.registry.gates.withheld;
    let client = override_rights(&call, ("reason", &wanted.reason), withheld.names(&image.repo)?.iter())?;
    Ok(Box::pin(withheld.override_gates(&image, &client, call.is_dry_run()?)).await?)
}

pub(super) fn edit(call: &AdminCall) -> Result<GateEdit, ApiError> {
    let expected = headers::revision_condition(&call.parts.headers);
    Ok(GateEdit { by: call.by(), expected, is_dry_run: call.is_dry_run()? })
}

pub(super) fn is_observer(call: &AdminCall) -> Result<bool, ApiError> {
    Ok(matches!(call.identity.who, Who::AdminToken)
        || call.registry.access.may_need(&call.identity, &AdminRight::OBSERVERS.need(&SubjectScope::Cluster))?)
}

pub(super) fn prefixes_of(readable: Readable) -> Vec<RepoPrefix> {
    match readable {
        Readable::All => vec![RepoPrefix::default()],
        Readable::Below(prefixes) => prefixes,
    }
}

/// Selects the prefixes whose settings apply to something that the client has asked for, and may read.
pub(super) fn listed(call: &AdminCall) -> Result<impl Fn(&RepoPrefix) -> bool + Sync + use<>, ApiError> {
    let wanted = RepoPrefix::parse(call.query.get("prefix").unwrap_or_default())?;
    let readable = if is_observer(call)? { Readable::All } else { readable(call)? };
    let overlap = |one: &RepoPrefix, other: &RepoPrefix| one.contains(other) || other.contains(one);
    Ok(move |prefix: &RepoPrefix| {
        overlap(prefix, &wanted)
            && match &readable {
                Readable::All => true,
                Readable::Below(own) => own.iter().any(|own| overlap(prefix, own)),
            }
    })
}

/// Returns the gates that the client may override in some repositories, if it has given a reason.
pub(super) fn overriding<'r>(
    call: &AdminCall,
    reason: Option<&str>,
    repos: impl Iterator<Item = &'r RepoName>,
) -> Result<Option<GateOverride>, ApiError> {
    reason.map(|reason| override_rights(call, ("override", reason), repos)).transpose()
}

/// `key` is the name of the reason in the request.
fn override_rights<'r>(
    call: &AdminCall,
    (key, reason): (&'static str, &str),
    repos: impl Iterator<Item = &'r RepoName>,
) -> Result<GateOverride, ApiError> {
    if reason.trim().is_empty() || reason.len() > MAX_OVERRIDE_BYTES {
        let reason = format!("needs a reason of up to {MAX_OVERRIDE_BYTES} bytes for the audit log");
        return Err(ApiError::Query { key, reason });
    }
    let mut prefixes = Vec::new();
    for prefix in repos.flat_map(RepoPrefix::covering) {
        if matches!(call.identity.who, Who::AdminToken)
            || call.registry.access.may_need(&call.identity, &AdminRight::MAINTAINERS.need(&prefix.scope()))?
        {
            prefixes.push(prefix);
        }
    }
    Ok(GateOverride { by: call.by(), prefixes })
}
