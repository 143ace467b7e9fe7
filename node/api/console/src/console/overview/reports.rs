//! The reports of the overview. One that fails or is slow does not keep the others from the page.

use crate::console::call::PageCall;
use crate::console::charts::SINCE;
use crate::console::refusal::PageRefusal;
use http::StatusCode;
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_api::endpoints::catalog::READ_HIGHLIGHTS;
use portolan_api::endpoints::cluster::READ_CLUSTER;
use portolan_api::endpoints::stats::{READ_SIZES, READ_STATS, READ_TREND};
use portolan_api::endpoints::upstreams::LIST_UPSTREAMS;
use portolan_api::endpoints::webhooks::LIST_WEBHOOKS;
use portolan_registry::stats::{SizesReport, StatsReport, TrendReport};
use portolan_registry::{ClusterReport, HighlightsReport, UpstreamsReport, WebhooksReport};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::timeout;

/// Number of repositories in a ranking.
const RANKED: (&str, &str) = ("n", "6");
/// Time limits for a report from the state of this node, and for one that asks other nodes.
const LOCAL: Duration = Duration::from_secs(10);
const REMOTE: Duration = Duration::from_millis(1_500);

/// `None`: the person may not read the report.
pub(super) type OptionalReport<T> = Option<Result<T, PageRefusal>>;

pub(super) fn known<T>(report: &OptionalReport<T>) -> Option<&T> {
    report.as_ref()?.as_ref().ok()
}

#[derive(Default)]
pub(super) struct OverviewReports {
    pub(super) cluster: OptionalReport<ClusterReport>,
    pub(super) highlights: OptionalReport<HighlightsReport>,
    pub(super) trend: OptionalReport<TrendReport>,
    pub(super) pulled: OptionalReport<StatsReport>,
    pub(super) sizes: OptionalReport<SizesReport>,
    pub(super) webhooks: OptionalReport<WebhooksReport>,
    pub(super) upstreams: OptionalReport<UpstreamsReport>,
}

impl OverviewReports {
    pub(super) async fn read(call: &PageCall) -> Self {
        let (cluster, highlights, trend, pulled, sizes, webhooks, upstreams) = tokio::join!(
            read(call, &READ_CLUSTER, &[], LOCAL),
            read(call, &READ_HIGHLIGHTS, &[], LOCAL),
            read(call, &READ_TREND, &[SINCE], LOCAL),
            read(call, &READ_STATS, &[SINCE, RANKED], LOCAL),
            read(call, &READ_SIZES, &[RANKED], LOCAL),
            read(call, &LIST_WEBHOOKS, &[], REMOTE),
            read(call, &LIST_UPSTREAMS, &[], REMOTE),
        );
        // During an upgrade, the place of the trend says once why there are no statistics.
        let (pulled, sizes) = (pulled.filter(is_supported), sizes.filter(is_supported));
        Self { cluster, highlights, trend, pulled, sizes, webhooks, upstreams }
    }
}

fn is_supported<T>(report: &Result<T, PageRefusal>) -> bool {
    !report.as_ref().is_err_and(|refusal| refusal.status == StatusCode::CONFLICT)
}

async fn read<R: EndpointReply<Report: DeserializeOwned>, S>(
    call: &PageCall,
    endpoint: &AdminEndpoint<R, (), S>,
    parameters: &[(&'static str, &str)],
    limit: Duration,
) -> OptionalReport<R::Report> {
    // The audit log would record a refused request at each refresh.
    if !call.may_call(&endpoint.route, &[]) {
        return None;
    }
    let late = |_| Err(PageRefusal::new(StatusCode::SERVICE_UNAVAILABLE, "the report took too long"));
    Some(timeout(limit, call.api.call(endpoint, parameters)).await.unwrap_or_else(late))
}
