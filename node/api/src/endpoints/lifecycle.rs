//! `/api/v1/lifecycle`: retention rules, immutable tags, quota and restore window of repositories, by prefix.

use super::repos::{permit_ends, visible_prefixes};
use super::shared::{
    BAD_DELETION, BAD_REQUEST, DELETION_KEPT, DRY_RUN, IF_MATCH, PREFIX, PREFIX_BELOW, SETTINGS_CHANGED, UPGRADE_FIRST,
};
use crate::endpoint::ParameterKind::Flag;
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, EndpointSubject, OptionalPrefix,
    SubjectScope, TaggedReply,
};
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::Query;
use http::Method;
use portolan_auth::Need;
use portolan_registry::{
    DeletionError, LifecycleChange, LifecyclePrefixes, LifecycleReport, LifecycleSettings, RegistryError, RepoPrefix,
    Role,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] =
    &[&READ_LIFECYCLE, &SET_LIFECYCLE, &CLEAR_LIFECYCLE, &LIST_LIFECYCLES];

pub const LIST_LIFECYCLES: AdminEndpoint<LifecyclePrefixes, (), ListedPrefixes> =
    AdminRoute::new(&Method::GET, "lifecycle/prefixes", "listLifecycles", AdminRight::READERS_OR_OBSERVERS)
        .summary("List the prefixes with retention rules, immutable tags, a quota or a restore window.")
        .takes(&[PREFIX_BELOW, READABLE])
        .returns(&[(200, "The settings of this prefix and below it, confirmed by the leader.")])
        .refuses(&[BAD_REQUEST, UPGRADE_FIRST])
        .handled_by(|call, ListedPrefixes { below, .. }, ()| {
            Box::pin(async move {
                let readable = call.flag("readable")?.then(|| visible_prefixes(&call)).transpose()?;
                Ok(call.registry.lifecycle.prefixes(&below.0, readable.as_deref()).await?)
            })
        });

pub const READ_LIFECYCLE: AdminEndpoint<TaggedReply<LifecycleReport>, (), RepoPrefix> =
    AdminRoute::new(&Method::GET, "lifecycle", "readLifecycle", AdminRight::READERS_OR_OBSERVERS)
        .summary("Get the retention rules, the immutable tags, the quota and the restore window of a prefix.")
        .takes(&[PREFIX])
        .returns(&[(200, "The settings of the prefix, and the effective ones.")])
        .refuses(&[BAD_REQUEST, DELETION_KEPT])
        .handled_by(|call, prefix, ()| {
            Box::pin(async move {
                let report = call.registry.lifecycle.settings(&prefix).await?;
                Ok(TaggedReply(report.settings.digest(), report))
            })
        });

pub const SET_LIFECYCLE: AdminEndpoint<TaggedReply<LifecycleChange>, LifecycleSettings, RepoPrefix> =
    AdminRoute::new(&Method::PUT, "lifecycle", "setLifecycle", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary(
            "Replace these settings. Settings that are absent or null are inherited. A changed quota requires the \
             role operator. To weaken an inherited immutable, restore_ms or keep rule, the client needs its role on the \
             prefix that sets it.",
        )
        .takes(&[PREFIX, DRY_RUN, SET_LIFECYCLE_ALL, EXPIRE_IMMUTABLE, IF_MATCH])
        .accepts("LifecycleWanted")
        .returns(&[(200, "The change is committed, unless it was a dry run. `plan` shows what new rules delete.")])
        .refuses(&[BAD_DELETION, DELETION_KEPT, SETTINGS_CHANGED])
        .handled_by(|call, prefix, wanted| Box::pin(change(call, prefix, wanted)));

pub const CLEAR_LIFECYCLE: AdminEndpoint<TaggedReply<LifecycleChange>, (), RepoPrefix> =
    AdminRoute::new(&Method::DELETE, "lifecycle", "clearLifecycle", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("Remove these settings from a prefix, which then inherits all of them.")
        .takes(&[PREFIX, DRY_RUN, SET_LIFECYCLE_ALL, EXPIRE_IMMUTABLE, IF_MATCH])
        .returns(&[(200, "The settings are removed, unless it was a dry run.")])
        .refuses(&[BAD_DELETION, DELETION_KEPT, SETTINGS_CHANGED])
        .handled_by(|call, prefix, ()| Box::pin(change(call, prefix, LifecycleSettings::default())));

const SET_LIFECYCLE_ALL: ApiParameter = ApiParameter::new(
    "all",
    Flag,
    "true: the response lists all tags that the rules are about. Otherwise it lists some of each kind.",
);

const EXPIRE_IMMUTABLE: ApiParameter = ApiParameter::new(
    "expire_immutable",
    Flag,
    "true: confirms that rules can delete further immutable tags after this change. Otherwise such a change is refused.",
);

const READABLE: ApiParameter = ApiParameter::new(
    "readable",
    Flag,
    "true: list only the prefixes that apply to readable repositories. This needs neither a role on the whole prefix \
     nor a finished upgrade.",
);

/// The prefixes of a list.
pub struct ListedPrefixes {
    below: OptionalPrefix,
    is_filtered: bool,
}

impl EndpointSubject for ListedPrefixes {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        Ok(Self { below: OptionalPrefix::of_query(query)?, is_filtered: query.get("readable") == Some("true") })
    }

    fn scope(&self) -> SubjectScope {
        if self.is_filtered { SubjectScope::Listing } else { self.below.scope() }
    }
}

/// Who changes quotas. Maintainers change everything else in their repositories.
const QUOTA_ROLES: &[Role] = &[Role::Operator];

/// Replaces the settings of a prefix, if they are those that `If-Match` names.
async fn change(
    call: AdminCall,
    prefix: RepoPrefix,
    settings: LifecycleSettings,
) -> Result<TaggedReply<LifecycleChange>, ApiError> {
    let options = (call.is_dry_run()?, call.flag("all")?);
    let is_confirmed = call.flag("expire_immutable")?;
    let fields = audited_fields(&prefix, &settings, options.0);
    call.detail.set(&fields.iter().map(|(name, value)| (*name, value.as_str())).collect::<Vec<_>>());
    let lifecycle = &call.registry.lifecycle;
    let only_if = headers::settings_condition(&call.parts.headers);
    let before = lifecycle.settings(&prefix).await?.settings;
    // First, because a client that has read another quota does not mean to change it.
    if only_if.as_ref().is_some_and(|digests| !digests.contains(&before.digest())) {
        return Err(RegistryError::from(DeletionError::SettingsChanged).into());
    }
    if before.quota_bytes != settings.quota_bytes {
        call.registry.access.permit_need(&call.identity, Need::Cluster(QUOTA_ROLES)).await?;
    }
    permit_ends(&call, lifecycle.guarded_protections(&prefix, &settings).await?).await?;

    // New rules are evaluated for all images below the prefix.
    let _slot = call.transfers.reports.take().await?;
    if !options.0 && !is_confirmed {
        lifecycle.check_immutable_tags(&prefix, &settings).await?;
    }
    let change = match only_if {
        Some(_) => lifecycle.replace(&prefix, &before, settings, options).await?,
        None => lifecycle.set(&prefix, settings, options).await?,
    };
    Ok(TaggedReply(if change.dry_run { change.before.digest() } else { change.settings.digest() }, change))
}

/// What the audit log records about a change. These settings can delete images.
fn audited_fields(prefix: &RepoPrefix, settings: &LifecycleSettings, is_dry_run: bool) -> Vec<(&'static str, String)> {
    let LifecycleSettings { retention, immutable, quota_bytes, restore_ms } = settings;
    let fields = [
        ("prefix", Some(prefix.to_string())),
        ("dry_run", is_dry_run.then(|| "true".to_owned())),
        ("quota_bytes", quota_bytes.map(|bytes| bytes.to_string())),
        ("restore_ms", restore_ms.map(|time| time.to_string())),
        ("immutable", immutable.clone()),
        ("retention", retention.as_ref().map(|rules| rules.join("; "))),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
