//! Finds the newest lines of the audit log of one node.
//!
//! The API answers from the oldest line on. So this searches one span of time after the other, each before the last
//! one, until a page is full. Many lines have the same time, so a position in the log is a time and a number.

use super::line::ShownAuditLine;
use crate::console::address::with_query;
use crate::console::client::{ApiClient, non_empty};
use crate::console::refusal::PageRefusal;
use portolan_api::endpoints::audit::READ_AUDIT;
use portolan_api::query::Query;
use portolan_units::time::{parse_moment, rfc3339};
use std::ops::Range;

/// Number of lines on a page.
const ROWS: usize = 50;
/// Length of the first span.
const FIRST_SPAN_MS: u64 = 10_000;
/// How much longer the next span is, if the last one had few lines.
const GROWTH: u64 = 8;
/// Number of requests after which a page is complete, even if it is not full. A search for rare lines in a large log
/// would take too long.
const REQUESTS: usize = 24;
/// Number of requests for a span after which a shorter one is searched. After a quiet time, a span can contain most of
/// a large log. The first span is always searched as a whole, so that each page makes progress.
const SPAN_REQUESTS: usize = 4;

/// Names of the periods in addresses, what they mean, and their length. The first one is the default.
pub(super) const PERIODS: [(&str, &str, u64); 4] = [
    ("1h", "Last hour", 3_600_000),
    ("24h", "Last 24 hours", 86_400_000),
    ("7d", "Last 7 days", 7 * 86_400_000),
    ("30d", "Last 30 days", 30 * 86_400_000),
];

/// A position in the merged logs of all nodes. Their lines are ordered by time, then by node, then by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AuditPosition {
    /// All lines before it are older than this time, in milliseconds since the Unix epoch.
    until_ms: u64,
    /// The id of a node, and the number of a line in its log. [`ANY`]: the time alone decides.
    node: u64,
    before: u64,
}

const ANY: u64 = u64::MAX;

impl AuditPosition {
    const fn until(until_ms: u64) -> Self {
        Self { until_ms, node: ANY, before: ANY }
    }

    /// The position before a line; `None` if somebody has damaged it.
    pub(super) fn of(line: &ShownAuditLine) -> Option<Self> {
        Some(Self { until_ms: parse_moment(&line.time)?.saturating_add(1), node: line.node_id, before: line.seq? })
    }
}

/// What a person looks for. The texts are as in the address; the API checks them.
#[derive(Clone, Copy, Debug)]
pub(super) struct AuditSearch<'q> {
    pub(super) principal: &'q str,
    pub(super) repo: &'q str,
    pub(super) decision: &'q str,
    /// Name of the node whose log is searched; empty for all.
    pub(super) node: &'q str,
    /// Name of the period.
    pub(super) period: &'static str,
    since_ms: u64,
    /// Where the page begins.
    pub(super) position: AuditPosition,
}

/// A page of lines.
pub(super) struct FoundAuditLines {
    /// The newest one first.
    pub(super) lines: Vec<ShownAuditLine>,
    /// Where the next page begins; `None` at the end of the period.
    pub(super) next: Option<AuditPosition>,
}

impl FoundAuditLines {
    /// The first page of these lines. `rest`: the position after all of them.
    pub(super) fn page(mut lines: Vec<ShownAuditLine>, rest: Option<AuditPosition>) -> Self {
        if lines.len() <= ROWS {
            return Self { lines, next: rest };
        }
        lines.truncate(ROWS);
        Self { next: lines.iter().rev().find_map(AuditPosition::of).or(rest), lines }
    }
}

impl<'q> AuditSearch<'q> {
    /// Reads the parameters of the page.
    pub(super) fn of(query: &'q Query, now_ms: u64) -> Self {
        let text = |key: &str| query.get(key).unwrap_or_default().trim();
        let number = |key| text(key).parse().unwrap_or(ANY);
        let period = PERIODS.into_iter().find(|(name, ..)| *name == text("since"));
        let (period, _, length_ms) = period.unwrap_or(PERIODS[0]);
        let until_ms = parse_moment(text("until")).unwrap_or(now_ms.saturating_add(1));
        Self {
            principal: text("principal"),
            repo: text("repo"),
            decision: text("decision"),
            node: text("node"),
            period,
            since_ms: now_ms.saturating_sub(length_ms),
            position: AuditPosition { until_ms, node: number("at"), before: number("before") },
        }
    }

    /// The same search in the log of one node.
    pub(super) const fn at(self, node: &'q str) -> Self {
        Self { node, ..self }
    }

    /// The address of this search at a page of the console, which may be that of another node.
    pub(super) fn address(&self, page: &str, position: Option<AuditPosition>) -> String {
        let address = with_query(&with_query(page, &self.conditions()), &[("since", self.period)]);
        let Some(AuditPosition { until_ms, node, before }) = position else { return address };
        let [node, before] =
            [node, before].map(|number| if number == ANY { String::new() } else { number.to_string() });
        with_query(&address, &[("until", &rfc3339(until_ms)), ("at", &node), ("before", &before)])
    }

    fn conditions(&self) -> [(&'static str, &'q str); 4] {
        [("principal", self.principal), ("repo", self.repo), ("decision", self.decision), ("node", self.node)]
    }

    /// Finds the newest lines of the node, which has this id.
    pub(super) async fn run(&self, api: &ApiClient, node_id: u64) -> Result<FoundAuditLines, PageRefusal> {
        let (mut end, mut span, mut growth, mut requests) = (self.position.until_ms, FIRST_SPAN_MS, GROWTH, 0);
        let mut lines: Vec<ShownAuditLine> = Vec::new();
        while end > self.since_ms && lines.len() <= ROWS && requests < REQUESTS {
            let start = end.saturating_sub(span).max(self.since_ms);
            let limit = if span > FIRST_SPAN_MS { SPAN_REQUESTS } else { usize::MAX };
            let (found, sent) = self.newest_between(api, node_id, start..end, (ROWS + 1 - lines.len(), limit)).await?;
            requests += sent;
            let Some(found) = found else {
                (span, growth) = (span / GROWTH, 1);
                continue;
            };
            lines.extend(found);
            // The second request says that there are no further lines.
            if sent <= 2 {
                span = span.saturating_mul(growth);
            }
            end = start;
        }
        let rest = (end > self.since_ms).then_some(AuditPosition::until(end));
        Ok(FoundAuditLines::page(lines, rest))
    }

    /// The newest lines of a period, the newest first, and the number of requests for them. At most `most` lines stay
    /// in memory. `None` if the period has more lines than `limit` requests read.
    async fn newest_between(
        &self,
        api: &ApiClient,
        node_id: u64,
        period: Range<u64>,
        (most, limit): (usize, usize),
    ) -> Result<(Option<Vec<ShownAuditLine>>, usize), PageRefusal> {
        let is_before = |line: &ShownAuditLine| AuditPosition::of(line).is_none_or(|position| position < self.position);
        let (since, until) = (rfc3339(period.start), rfc3339(period.end));
        let (mut newest, mut after, mut requests) = (Vec::new(), String::new(), 0);
        loop {
            let parameters = [("since", since.as_str()), ("until", until.as_str()), ("after", after.as_str())];
            let page = api.call(&READ_AUDIT, &non_empty(&[&self.conditions()[..], &parameters].concat())).await?;
            requests += 1;
            let lines = page
                .lines
                .iter()
                .rev()
                .map(|line| ShownAuditLine::parse(line).in_log(node_id, &page.node))
                .filter(is_before);
            newest = lines.chain(newest).take(most).collect();
            let next = page.next.to_string();
            if page.next == 0 || next == after {
                return Ok((Some(newest), requests));
            }
            if requests >= limit {
                return Ok((None, requests));
            }
            after = next;
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ApiClient, AuditSearch, Query, REQUESTS, ROWS, SPAN_REQUESTS, rfc3339};
    use crate::console::address::AUDIT;
    use axum::Router;
    use axum::body::Body;
    use axum::extract::Request;
    use http::{Extensions, Response};
    use portolan_auth::Identity;
    use portolan_registry::AuditPage;
    use serde_json::json;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    const NOW_MS: u64 = 1_763_724_031_999;
    const HOUR_MS: u64 = 3_600_000;
    const LINES: u64 = 1_000;
    /// Number of lines in a response.
    const PAGE: usize = 150;

    /// Time of a line. Groups of 200 lines have the same time, ten minutes apart; the last ones are from now.
    fn time(line: u64) -> String {
        rfc3339(NOW_MS - (LINES - line) / 200 * 600_000)
    }

    /// Answers like `/api/v1/audit`.
    async fn log(request: Request) -> Response<Body> {
        let query = Query::of(request.uri());
        let after = query.get("after").map_or(0, |after| after.parse().unwrap());
        let (since, until) = (query.get("since").unwrap(), query.get("until").unwrap());
        let found = (after + 1..=LINES).filter(|line| time(*line).as_str() >= since && time(*line).as_str() < until);
        let found: Vec<u64> = found.take(PAGE).collect();
        let lines = found.iter().map(|line| json!({"seq": line, "time": time(*line)}).to_string()).collect();
        let next = found.last().copied().unwrap_or(after);
        let page = AuditPage { node: "eu-1".to_owned(), lines, next, first: 1 };
        Response::new(Body::from(serde_json::to_vec(&page).unwrap()))
    }

    fn api() -> ApiClient {
        ApiClient::new(Router::new().fallback(log), "eu.reg", Extensions::new(), Identity::admin_token().into())
    }

    #[tokio::test]
    async fn the_pages_have_each_line_of_the_period_once_and_the_newest_first() {
        for period in ["1h", "24h"] {
            let mut target = format!("since={period}&principal=ci");
            let mut found = Vec::new();
            loop {
                let query = Query::parse(&target);
                let search = AuditSearch::of(&query, NOW_MS);
                let page = search.run(&api(), 1).await.unwrap();
                assert!(page.lines.len() <= ROWS);
                found.extend(page.lines.iter().map(|line| line.seq.unwrap()));
                let Some(next) = page.next else { break };
                let address = search.address(AUDIT, Some(next));
                target = address.split_once('?').unwrap().1.to_owned();
                assert!(target.starts_with(&format!("principal=ci&since={period}&until=2025-11-21T")), "{target}");
            }
            assert_eq!(found, (1..=LINES).rev().collect::<Vec<_>>(), "{period}");
        }
    }

    #[tokio::test]
    async fn of_a_period_with_many_lines_only_the_newest_stay_in_memory() {
        let query = Query::parse("at=1&before=900");
        let search = AuditSearch::of(&query, NOW_MS);
        let (lines, requests) = search.newest_between(&api(), 1, 0..NOW_MS + 1, (200, 8)).await.unwrap();
        let found: Vec<u64> = lines.unwrap().iter().map(|line| line.seq.unwrap()).collect();
        assert_eq!(found, (700..900).rev().collect::<Vec<_>>());
        assert_eq!(requests, 8, "seven with lines, and one that finds no more");
        let (lines, requests) = search.newest_between(&api(), 1, 0..NOW_MS + 1, (200, 7)).await.unwrap();
        assert_eq!((lines.is_none(), requests), (true, 7), "a shorter period needs fewer requests");
    }

    /// A log whose newest lines are an hour old. Before that, it has a line every millisecond.
    async fn busy_log(request: Request) -> Response<Body> {
        let query = Query::of(request.uri());
        let time = |key: &str| super::parse_moment(query.get(key).unwrap()).unwrap();
        let (newest, after) = (NOW_MS - HOUR_MS, query.get("after").map_or(0, |after| after.parse().unwrap()));
        // The number of a line is its time.
        let found: Vec<u64> = (time("since").max(after + 1)..time("until").min(newest + 1)).take(10_000).collect();
        let lines = found.iter().map(|at| json!({"seq": at, "time": rfc3339(*at)}).to_string()).collect();
        let page = AuditPage { node: "eu-1".to_owned(), lines, next: found.last().copied().unwrap_or(after), first: 1 };
        Response::new(Body::from(serde_json::to_vec(&page).unwrap()))
    }

    #[tokio::test]
    async fn a_page_reads_little_of_a_busy_log_after_a_quiet_time() {
        let (requests, query) = (Arc::new(AtomicUsize::new(0)), Query::parse("since=30d"));
        let counted = Arc::clone(&requests);
        let log = Router::new().fallback(move |request: Request| {
            counted.fetch_add(1, Ordering::Relaxed);
            busy_log(request)
        });
        let api = ApiClient::new(log, "eu.reg", Extensions::new(), Identity::admin_token().into());
        let page = AuditSearch::of(&query, NOW_MS).run(&api, 1).await.unwrap();
        let found: Vec<u64> = page.lines.iter().map(|line| line.seq.unwrap()).collect();
        let newest = NOW_MS - HOUR_MS;
        assert_eq!(found, (newest + 1 - ROWS as u64..=newest).rev().collect::<Vec<_>>());
        let requests = requests.load(Ordering::Relaxed);
        assert!(requests <= REQUESTS + SPAN_REQUESTS, "{requests} requests");
    }

    #[test]
    fn an_unknown_period_is_the_last_hour() {
        for (query, expected) in [("", "1h"), ("since=7d", "7d"), ("since=yesterday&until=x&before=y", "1h")] {
            let query = Query::parse(query);
            let search = AuditSearch::of(&query, NOW_MS);
            assert_eq!((search.period, search.position.until_ms), (expected, NOW_MS + 1));
        }
    }
}
