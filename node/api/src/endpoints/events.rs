//! `/api/v1/events`: the feed.

use super::audit::time;
use super::shared::{BAD_ACCESS, PREFIX_BELOW, UPGRADE_FIRST};
use crate::endpoint::ParameterKind::{NumberFrom, Text, Time};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, ApiRefusal,
};
use crate::errors::ApiError;
use http::Method;
use portolan_auth::Need;
use portolan_oci::{PageSize, RepoName};
use portolan_registry::{EventId, EventsPage, FeedRequest, FeedStart, RepoPrefix, Role, parse_filter};
use portolan_units::parse;
use std::time::Duration;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&LIST_EVENTS];

const MAX_EVENTS: usize = 1_000;
const MAX_WAIT: Duration = Duration::from_secs(60);
pub(super) const SINCE: ApiParameter = ApiParameter::new("since", Time, "Select the events from this time on.");
pub(super) const CURSOR_GONE: ApiRefusal = ApiRefusal(
    410,
    "CursorGone",
    "Events have expired, or a recovery has undone this one. `detail.oldest` is the oldest valid cursor.",
);

pub const LIST_EVENTS: AdminEndpoint<AgedReply<EventsPage>> =
    AdminRoute::new(&Method::GET, "events", "listEvents", AdminRight::Fixed(Need::SignIn))
        .summary("List the events of the repositories that the client may pull; for an auditor, of all.")
        .takes(&[
            ApiParameter::new("after", Text, "The id of an event, or `next` of a page. Default: the oldest cursor."),
            SINCE,
            PREFIX_BELOW,
            ApiParameter::new("on", Text, "Types of events, separated by commas. Default: all."),
            ApiParameter::new("tags", Text, "Globs for tags, separated by commas."),
            ApiParameter::new("n", NumberFrom(0), "Maximum number of events; at most 1,000, which is the default."),
            ApiParameter::new("wait", Text, "Time to wait for a first event, such as 30s; at most 60s."),
        ])
        .returns(&[(200, "The page. It may be empty although the feed continues.")])
        .refuses(&[BAD_ACCESS, UPGRADE_FIRST, CURSOR_GONE])
        .handled_by(|call, (), ()| Box::pin(list(call)));

/// Reads the id in the parameter `key`, or `since`.
pub(super) fn start(call: &AdminCall, key: &'static str) -> Result<Option<FeedStart>, ApiError> {
    let invalid = |reason: &str| ApiError::Query { key, reason: reason.to_owned() };
    Ok(match (call.query.get(key).filter(|id| !id.is_empty()), call.query.get("since")) {
        (Some(_), Some(_)) => return Err(invalid("cannot be combined with since")),
        (Some(id), None) => {
            Some(FeedStart::Id(EventId::parse(id).ok_or_else(|| invalid("must be the id of an event"))?))
        }
        (None, since) => since.map(|since| time("since", since)).transpose()?.map(FeedStart::Since),
    })
}

async fn list(call: AdminCall) -> Result<AgedReply<EventsPage>, ApiError> {
    let given = |key| call.query.get(key).filter(|value| !value.is_empty());
    let on: Vec<&str> = given("on").iter().flat_map(|on| on.split(',')).collect();
    let wait = given("wait").map_or(Ok(0), parse::milliseconds).ok().map(Duration::from_millis);
    let too_long = || ApiError::Query { key: "wait", reason: "must be a duration of at most 60s".to_owned() };
    let request = FeedRequest {
        filter: parse_filter(RepoPrefix::parse(given("prefix").unwrap_or_default())?, &on, given("tags"))?,
        start: start(&call, "after")?.unwrap_or(FeedStart::Since(0)),
        limit: PageSize::parse(given("n"), MAX_EVENTS)?.get(),
        wait: wait.filter(|wait| *wait <= MAX_WAIT).ok_or_else(too_long)?,
        registry: call.host(),
    };
    let (_slot, access) = (call.transfers.feeds.take().await?, &call.registry.access);
    let may_read = |repo: &RepoName| {
        Ok(access.may_read(&call.identity, repo)? || access.has(&call.identity, &Need::Cluster(&[Role::Auditor]))?)
    };
    let (page, stale) = call.registry.events.page(request, &may_read).await?;
    Ok(AgedReply::new(&page, stale))
}
