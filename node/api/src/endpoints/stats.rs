//! `/api/v1/stats`: pulls, pushes, bytes served, and stored sizes.

use super::catalog::readable;
use super::shared::{BAD_REQUEST, PREFIX_BELOW, REPO_PATTERN, UPGRADE_FIRST};
use crate::endpoint::ParameterKind::{NameMatching, NumberFrom, OneOf, Text};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter};
use crate::errors::ApiError;
use http::Method;
use portolan_auth::Need;
use portolan_oci::{PageSize, RepoName};
use portolan_registry::stats::{DAY_MS, SizesReport, StatsGrouping, StatsReport, StatsSelection, TrendReport};
use portolan_registry::{RepoPrefix, Role};
use portolan_units::parse;
use portolan_units::time::parse_moment;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_STATS, &READ_TREND, &READ_SIZES];

/// The values of the parameter `by`.
pub const GROUPINGS: [&str; 4] = ["repo", "tag", "region", "day"];
const MAX_ROWS: usize = 20_000;
const MAX_SIZES: usize = 100;
const REPO: ApiParameter = ApiParameter::new(
    "repo",
    NameMatching(REPO_PATTERN),
    "One repository without those below it, instead of a prefix.",
);
const SINCE: ApiParameter = ApiParameter::new(
    "since",
    Text,
    "The first day in UTC, such as 2026-12-01, or the number of days including today. Default: 30d.",
)
.example("7d");

pub const READ_STATS: AdminEndpoint<StatsReport> =
    AdminRoute::new(&Method::GET, "stats", "readStats", AdminRight::LISTERS)
        .summary("Get the pulls, pushes and bytes served of the repositories that the client may read.")
        .takes(&[
            PREFIX_BELOW,
            REPO,
            SINCE,
            ApiParameter::new("by", OneOf(&GROUPINGS), "The meaning of a row. Default: repo."),
            ApiParameter::new("n", NumberFrom(0), "Maximum number of rows; at most 20,000, which is the default."),
        ])
        .returns(&[(200, "The reported counts, from the state of this node.")])
        .refuses(&[BAD_REQUEST, UPGRADE_FIRST])
        .expensive()
        .handled_by(|call, (), ()| Box::pin(read_stats(call)));

pub const READ_TREND: AdminEndpoint<TrendReport> =
    AdminRoute::new(&Method::GET, "stats/trend", "readTrend", AdminRight::LISTERS)
        .summary("Get the pulls per day and region of the repositories that the client may read.")
        .takes(&[PREFIX_BELOW, REPO, SINCE])
        .returns(&[(200, "The reported pulls, from the state of this node.")])
        .refuses(&[BAD_REQUEST, UPGRADE_FIRST])
        .expensive()
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.stats.trend(selection(&call)?).await?) }));

pub const READ_SIZES: AdminEndpoint<SizesReport> =
    AdminRoute::new(&Method::GET, "stats/sizes", "readSizes", AdminRight::LISTERS)
        .summary("Get the daily stored size of repositories, quotas and regions, and the days until they are full.")
        .takes(&[ApiParameter::new("n", NumberFrom(0), "Number of repositories; at most 100, which is the default.")])
        .returns(&[(
            200,
            "The sizes that the client may read; for auditors and operators also all quotas and regions.",
        )])
        .refuses(&[BAD_REQUEST, UPGRADE_FIRST])
        .expensive()
        .handled_by(|call, (), ()| Box::pin(read_sizes(call)));

async fn read_stats(call: AdminCall) -> Result<StatsReport, ApiError> {
    let by = match call.query.get("by") {
        None | Some("repo") => StatsGrouping::Repo,
        Some("tag") => StatsGrouping::Tag,
        Some("region") => StatsGrouping::Region,
        Some("day") => StatsGrouping::Day,
        Some(_) => return Err(ApiError::Query { key: "by", reason: "must be repo, tag, region or day".to_owned() }),
    };
    let n = PageSize::parse(call.query.get("n"), MAX_ROWS)?.get();
    Ok(call.registry.stats.counts(selection(&call)?, by, n).await?)
}

async fn read_sizes(call: AdminCall) -> Result<SizesReport, ApiError> {
    let n = PageSize::parse(call.query.get("n"), MAX_SIZES)?.get();
    let is_observer = call.registry.access.has(&call.identity, &Need::Cluster(&[Role::Auditor, Role::Operator]))?;
    Ok(call.registry.stats.sizes(readable(&call)?, is_observer, n).await?)
}

fn selection(call: &AdminCall) -> Result<StatsSelection, ApiError> {
    let repo: Option<RepoName> = call.query.get("repo").map(str::parse).transpose()?;
    let prefix = call.query.get("prefix").unwrap_or_default();
    if repo.is_some() && !prefix.is_empty() {
        return Err(ApiError::Query { key: "repo", reason: "cannot be combined with prefix".to_owned() });
    }
    let since = first_day(call.query.get("since").unwrap_or("30d"), call.registry.now_ms());
    Ok(StatsSelection {
        prefix: RepoPrefix::parse(repo.as_ref().map_or(prefix, RepoName::as_str))?,
        is_exact: repo.is_some(),
        readable: readable(call)?,
        since: since.map_err(|reason| ApiError::Query { key: "since", reason: reason.to_owned() })?,
    })
}

/// Parses the parameter `since` to days since the Unix epoch.
///
/// # Errors
/// The text is neither a duration nor a time.
pub fn first_day(since: &str, now_ms: u64) -> Result<u64, &'static str> {
    let at_ms = match parse::milliseconds(since) {
        // Today is one of the days.
        Ok(ms) if ms.is_multiple_of(DAY_MS) => now_ms.saturating_sub(ms.saturating_sub(DAY_MS)),
        Ok(ms) => now_ms.saturating_sub(ms),
        Err(_) => parse_moment(since).ok_or("must be a duration such as 30d, or a day such as 2026-12-01")?,
    };
    Ok(at_ms / DAY_MS)
}
