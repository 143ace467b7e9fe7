//! `/api/v1/webhooks`: deliveries of events to other services.

use super::events::{CURSOR_GONE, SINCE, start};
use super::shared::{BAD_ACCESS, CHECK_ONLY, IF_REVISION, PREFIX, PREFIX_BELOW, SETTINGS_CHANGED};
use crate::endpoint::ParameterKind::{Flag, Text, TextUpTo};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, EndpointSubject,
    SubjectScope, one_of,
};
use crate::errors::ApiError;
use crate::protocol::headers::revision_condition;
use crate::protocol::query::Query;
use http::Method;
use portolan_auth::Need;
use portolan_registry::{RepoPrefix, Role, WebhookLog, WebhookName, WebhookSettings, WebhooksReport};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[
    &LIST_WEBHOOKS,
    &SET_WEBHOOK,
    &REMOVE_WEBHOOK,
    &READ_WEBHOOK_LOG,
    &TEST_WEBHOOK,
    &REDELIVER_EVENTS,
    &PAUSE_WEBHOOK,
    &RESUME_WEBHOOK,
];

const NAME: ApiParameter = ApiParameter::new("name", TextUpTo(63), "Name of the webhook.").required().example("ci");
const CHANGED: &[(u16, &str)] = &[(200, "A list with this webhook.")];
const UNKNOWN: ApiRefusal = ApiRefusal(404, "NoWebhook", "There is no such webhook. The code is WEBHOOK_UNFIT.");
const CONFLICT: ApiRefusal = ApiRefusal(
    409,
    "WebhookConflict",
    "The state of the webhooks does not allow it (WEBHOOK_UNFIT), or an upgrade is not finished (NODE_UNFIT).",
);

pub const LIST_WEBHOOKS: AdminEndpoint<WebhooksReport> =
    AdminRoute::new(&Method::GET, "webhooks", "listWebhooks", AdminRight::PRINCIPALS)
        .summary("List the webhooks of the prefixes that the client maintains; for an operator or auditor, all.")
        .takes(&[PREFIX_BELOW])
        .returns(&[(200, "The webhooks of this prefix and below it.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| Box::pin(list(call)));

pub const SET_WEBHOOK: AdminEndpoint<WebhooksReport, WebhookSettings, WebhookName> =
    AdminRoute::new(&Method::PUT, "webhooks", "setWebhook", AdminRight::MAINTAINERS)
        .summary("Create a webhook at the end of the feed, or replace its settings and keep its cursor.")
        .takes(&[PREFIX, NAME, CHECK_ONLY, IF_REVISION])
        .accepts("WebhookWanted")
        .returns(CHANGED)
        .refuses(&[BAD_ACCESS, CONFLICT, SETTINGS_CHANGED])
        .secret()
        .handled_by(|call, name, wanted| Box::pin(set(call, name, wanted)));

pub const REMOVE_WEBHOOK: AdminEndpoint<WebhooksReport, (), WebhookName> =
    AdminRoute::new(&Method::DELETE, "webhooks", "removeWebhook", AdminRight::MAINTAINERS)
        .summary("Remove a webhook with its secret and its log.")
        .takes(&[PREFIX, NAME])
        .returns(&[(200, "An empty list.")])
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, name, ()| Box::pin(async move { Ok(call.registry.events.remove(&name).await?) }));

pub const READ_WEBHOOK_LOG: AdminEndpoint<WebhookLog, (), WebhookName> =
    AdminRoute::new(&Method::GET, "webhooks/log", "readWebhookLog", AdminRight::MAINTAINERS_OR_OBSERVERS)
        .summary("List the last 100 successful and the last 100 failed attempts of a webhook.")
        .takes(&[PREFIX, NAME])
        .returns(&[(200, "The attempts.")])
        .refuses(&[BAD_ACCESS, UNKNOWN])
        .handled_by(|call, name, ()| Box::pin(async move { Ok(call.registry.events.log(&name).await?) }));

pub const TEST_WEBHOOK: AdminEndpoint<WebhookLog, (), WebhookName> =
    AdminRoute::new(&Method::POST, "webhooks/test", "testWebhook", AdminRight::MAINTAINERS)
        .summary("Send a test event, and wait for the attempt.")
        .takes(&[PREFIX, NAME])
        .returns(&[(200, "The attempt, also if it has failed.")])
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, name, ()| {
            Box::pin(async move {
                let _slot = call.transfers.feeds.take().await?;
                Ok(call.registry.events.test(&name).await?)
            })
        });

pub const REDELIVER_EVENTS: AdminEndpoint<WebhooksReport, (), WebhookName> =
    AdminRoute::new(&Method::POST, "webhooks/redeliver", "redeliverEvents", AdminRight::MAINTAINERS)
        .summary("Send past events again, before all others. This replaces an unfinished redelivery.")
        .takes(&[PREFIX, NAME, ApiParameter::new("id", Text, "Select the event with this id."), SINCE])
        .returns(CHANGED)
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT, CURSOR_GONE])
        .handled_by(|call, name, ()| {
            Box::pin(async move {
                let which = start(&call, "id")?.ok_or_else(|| one_of("id or since"))?;
                Ok(call.registry.events.redeliver(&name, which).await?)
            })
        });

pub const PAUSE_WEBHOOK: AdminEndpoint<WebhooksReport, (), WebhookName> =
    AdminRoute::new(&Method::POST, "webhooks/pause", "pauseWebhook", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("Hold back the events of a webhook.")
        .takes(&[PREFIX, NAME])
        .returns(CHANGED)
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, name, ()| Box::pin(async move { Ok(call.registry.events.pause(&name, &call.by()).await?) }));

pub const RESUME_WEBHOOK: AdminEndpoint<WebhooksReport, (), WebhookName> =
    AdminRoute::new(&Method::POST, "webhooks/resume", "resumeWebhook", AdminRight::MAINTAINERS_OR_OPERATORS)
        .summary("End a pause or a backoff, and the warnings about lost events. Repeat the latest rejected events.")
        .takes(&[
            PREFIX,
            NAME,
            ApiParameter::new("skip", Flag, "Give up the event that fails, or else the rejected ones."),
        ])
        .returns(CHANGED)
        .refuses(&[BAD_ACCESS, UNKNOWN, CONFLICT])
        .handled_by(|call, name, ()| {
            Box::pin(async move { Ok(call.registry.events.resume(&name, call.flag("skip")?).await?) })
        });

impl EndpointSubject for WebhookName {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let name = query.get("name").ok_or_else(|| ApiError::missing("name", "give the name of a webhook"))?;
        Ok(Self { prefix: RepoPrefix::of_query(query)?, name: name.to_owned() })
    }

    fn scope(&self) -> SubjectScope {
        self.prefix.scope()
    }
}

async fn list(call: AdminCall) -> Result<WebhooksReport, ApiError> {
    let prefix = RepoPrefix::parse(call.query.get("prefix").unwrap_or_default())?;
    let may_see = |scope| call.registry.access.may_need(&call.identity, &READ_WEBHOOK_LOG.route.right.need(&scope));
    let is_listed = |name: &WebhookName| prefix.contains(&name.prefix) && may_see(name.scope()).unwrap_or(false);
    Ok(call.registry.events.webhooks(&is_listed).await?)
}

async fn set(call: AdminCall, name: WebhookName, mut wanted: WebhookSettings) -> Result<WebhooksReport, ApiError> {
    wanted.registry.get_or_insert_with(|| call.host());
    let is_admin = call.registry.access.may_need(&call.identity, &Need::Cluster(&[Role::Admin]))?;
    let expected = revision_condition(&call.parts.headers);
    let report = call.registry.events.set(name, wanted, expected, call.by(), is_admin, call.is_dry_run()?).await?;
    if let Some(set) = report.webhooks.first() {
        call.detail.set(&[
            ("prefix", &set.prefix),
            ("name", &set.name),
            ("origin", &set.origin),
            ("on", &set.on.join(",")),
        ]);
    }
    Ok(report)
}
