//! Regions and nodes: whether pushes and pulls work, how far the regions are apart, and what the failure of each one
//! would destroy.
//!
//! `map` draws the picture, and `losses` describes the data that depends on one region.

mod losses;
mod map;

use super::address::{ACTIVITY, REGIONS};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, cards, counted, empty, facts, live, mark, notice, section, size, table, with_commands};
use super::refusal::PageRefusal;
use super::serve::{PageResult, get_page, reasons};
use super::state::{ConsoleSection, ConsoleState};
use super::times::duration;
use axum::Router;
use losses::{MayOpen, failure, lost_blobs, unreadable};
use map::{MOST_PLACES, MapLink, MapPlace, compact_map, map};
use maud::{Html, html};
use portolan_api::endpoints::cluster::READ_CLUSTER;
use portolan_api::endpoints::encryption::READ_ENCRYPTION;
use portolan_api::endpoints::images::READ_REPLICATION;
use portolan_api::endpoints::rpo::READ_RPO;
use portolan_api::endpoints::storage::READ_STORAGE;
use portolan_registry::warnings::Severity;
use portolan_registry::{
    ClusterHealth, ClusterReport, HealthState, LagReport, NodeReport, OpenEnum, RegionFailureReport, RegionStorage,
    RpoReport, StorageState,
};
use std::sync::Arc;

pub(crate) const SECTION: ConsoleSection =
    ConsoleSection { title: "Regions", address: REGIONS, needs: Some(&READ_CLUSTER.route) };

/// Number of nodes in a card, and of connections in the table.
const LISTED_NODES: usize = 12;
const LISTED_PAIRS: usize = 60;

const UNROUTED: &str = "out of the routing";

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(REGIONS, get_page(show))
}

/// `GET /ui/regions`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let cluster = call.api.call(&READ_CLUSTER, &[]).await?;
    // The status has to appear even if the node cannot create the second report now.
    let losses = call.api.call(&READ_RPO, &[]).await;
    let storage = call.api.call(&READ_STORAGE, &[("brief", "true")]).await.map(|report| report.regions);
    let encryption = encryption_section(&call).await.unwrap_or_default();
    let may_open = |image: &str| call.may_call(&READ_REPLICATION.route, &[("image", image)]);
    let pairs = region_pairs(&cluster);
    let content = html! {
        (live("status", &status(&cluster)))
        (live("map", &picture(&cluster, losses.as_ref().ok(), &pairs, map)))
        (live("unreadable", &html! { @if let Ok(losses) = &losses { (unreadable(losses, &may_open)) } }))
        (live("regions", &section("Nodes and possible losses", &region_cards(&cluster, &losses, &may_open))))
        (live("storage", &storage_section(&storage.unwrap_or_default())))
        (live("encryption", &encryption))
        (live("links", &html! { @if !pairs.is_empty() { (section("Connections", &connections(&cluster, &pairs))) } }))
    };
    Ok(ConsolePage::new("Regions", content).into())
}

/// Whether the cluster works, and which failures it survives.
pub(crate) fn status(report: &ClusterReport) -> Html {
    let tone = match &report.health {
        OpenEnum::Known(ClusterHealth::Ok) => Tone::Good,
        OpenEnum::Known(ClusterHealth::Critical) => Tone::Bad,
        OpenEnum::Known(ClusterHealth::Warning) | OpenEnum::Unknown(_) => Tone::Warning,
    };
    // A summary that begins with the name of a node stays as it is.
    let summary = report.summary.strip_prefix("pushes").map(|rest| format!("Pushes{rest}"));
    let warnings = report.issues.iter().filter(|issue| issue.severity != Severity::Notice).count();
    let content = html! {
        p { strong { (with_commands(summary.as_ref().unwrap_or(&report.summary))) } }
        p { "Survives: " (report.tolerance.summary) }
        @if warnings > 0 { p { a href=(ACTIVITY) { (counted(warnings as u64, "warning")) ", and what to do" } } }
    };
    notice(tone, &content)
}

/// The picture for the overview, and a list for the screens and clusters that have no picture.
pub(crate) fn summary(report: &ClusterReport) -> Html {
    html! {
        (picture(report, None, &region_pairs(report), compact_map))
        ul.places {
            @for region in &report.tolerance.regions {
                @let (tone, nodes) = answering(&nodes_of(report, &region.region));
                li {
                    strong { (region.region) } " " (mark(tone, &nodes))
                    @if report.unrouted_regions.contains(&region.region) { " " (mark(Tone::Warning, UNROUTED)) }
                }
            }
        }
    }
}

/// Where each region stores its blobs. Empty for a cluster without a bucket.
fn storage_section(regions: &[RegionStorage]) -> Html {
    let row = |storage: &RegionStorage| {
        let tone = if storage.error.is_some() { Tone::Warning } else { Tone::Good };
        let tone = if storage.state == StorageState::Down { Tone::Bad } else { tone };
        vec![
            html! { (storage.region) },
            html! {
                @if let Some(url) = &storage.url { code { (url) } } @else { "disks" }
                @for url in &storage.leaving { ", leaving " code { (url) } }
            },
            html! { (mark(tone, &storage.state.to_string())) " " (storage.error.as_deref().unwrap_or_default()) },
        ]
    };
    let rows: Vec<_> = regions.iter().map(row).collect();
    html! {
        @if regions.iter().any(|storage| storage.url.is_some() || storage.moving) {
            (section("Storage", &table("Storage of the regions", &["Region", "Storage", "State"], &rows)))
        }
    }
}

/// The settings of encryption at rest, for admins of a cluster that has a master key.
async fn encryption_section(call: &PageCall) -> Option<Html> {
    if !call.may_call(&READ_ENCRYPTION.route, &[]) {
        return None;
    }
    let report = call.api.call(&READ_ENCRYPTION, &[("brief", "true")]).await.ok()?;
    let master_key = report.master_key.as_ref()?;
    let settings = [
        ("Scopes", html! { (report.scopes_text()) }),
        ("Metadata", html! { "not encrypted by Portolan" }),
        ("Master key fingerprint", html! { code { (master_key) } }),
        ("Conversion", with_commands("see `portolan cluster encryption status`")),
    ];
    Some(section("Encryption at rest", &facts(&settings)))
}

fn nodes_of<'r>(report: &'r ClusterReport, region: &str) -> Vec<&'r NodeReport> {
    report.nodes.iter().filter(|node| node.region == region).collect()
}

/// How many of these nodes answer: `1 of 2 nodes answers`.
fn answering(nodes: &[&NodeReport]) -> (Tone, String) {
    let answering = nodes.iter().filter(|node| node.answers).count();
    let tone = match answering {
        0 => Tone::Bad,
        all if all == nodes.len() => Tone::Good,
        _ => Tone::Warning,
    };
    (tone, format!("{answering} of {} nodes answer{}", nodes.len(), if answering == 1 { "s" } else { "" }))
}

fn region_cards(report: &ClusterReport, losses: &Result<RpoReport, PageRefusal>, may_open: MayOpen<'_>) -> Html {
    let regions = &report.tolerance.regions;
    if regions.is_empty() {
        return empty("This node knows no nodes yet.", &html! { p { "They appear when it has joined the cluster." } });
    }
    let card = |region: &RegionFailureReport| region_card(report, region, losses.as_ref().ok(), may_open);
    html! {
        (cards(&regions.iter().map(card).collect::<Vec<_>>()))
        @if let Err(refusal) = losses {
            p { strong { "The images that would be lost are unknown now." } }
            (reasons(refusal))
        }
        @if losses.as_ref().is_ok_and(|losses| losses.incomplete) {
            p { small { "The losses may be too low: this node has not examined all blobs since its start." } }
        }
    }
}

fn region_card(
    report: &ClusterReport,
    region: &RegionFailureReport,
    losses: Option<&RpoReport>,
    may_open: MayOpen<'_>,
) -> Html {
    let mut nodes = nodes_of(report, &region.region);
    let (tone, answering) = answering(&nodes);
    // A long list has to contain those that need attention.
    nodes.sort_by_key(|node| node.answers);
    html! {
        h3 { (region.region) }
        p { (mark(tone, &answering)) }
        @if report.unrouted_regions.contains(&region.region) { p { (mark(Tone::Warning, UNROUTED)) } }
        ul {
            @for node in nodes.iter().take(LISTED_NODES) { li { (node_line(node, report.leader == Some(node.id))) } }
            @if let Some(more) = nodes.len().checked_sub(LISTED_NODES).filter(|more| *more > 0) {
                li { "and " (more) " more: " code { "portolan cluster status" } " lists them" }
            }
        }
        @if nodes.iter().any(|node| node.answers) { (failure(region, report.leader.is_some(), losses, may_open)) }
    }
}

fn node_line(node: &NodeReport, is_leader: bool) -> Html {
    let (tone, state) = node_state(node);
    html! {
        code { (node.name) } " " (mark(tone, &state)) " "
        small { @if is_leader { strong { "leader" } ", " } (node_details(node).join(", ")) }
    }
}

/// The state of a node in one or two words. A node that does not answer may work, so it is silent, not down.
fn node_state(node: &NodeReport) -> (Tone, String) {
    let (state, intent) = (node.state.to_string(), node.intent.to_string());
    match (intent.as_str(), state.as_str()) {
        ("lost", _) => (Tone::Warning, intent),
        _ if !node.answers => (Tone::Bad, "silent".to_owned()),
        ("removing", _) => (Tone::Busy, intent),
        (_, "up") => (Tone::Good, state),
        (_, "draining") => (Tone::Busy, state),
        // The cluster has not noticed yet that it answers again.
        (_, "down" | "out") => (Tone::Busy, "returning".to_owned()),
        _ => (Tone::Idle, state),
    }
}

fn node_details(node: &NodeReport) -> Vec<String> {
    let mut details = Vec::new();
    if !node.answers {
        details.extend(node.last_seen_ms.map(|silent_ms| format!("for {}", duration(silent_ms))));
    } else if node.health.state.is_reported() && node.health.state != HealthState::Ok {
        details.push(node.health.state.to_string().replace('_', " "));
    }
    details.extend(node.voter.then(|| "voter".to_owned()));
    let role = node.role.to_string();
    details.extend((role != "full").then_some(role));
    details.push(format!("version {}", node.version));
    details.extend(node.copies_left.map(|copies| format!("copies left: {copies}")));
    let entries = |lag: u64| format!("{lag} log {} behind", if lag == 1 { "entry" } else { "entries" });
    details.extend(node.lag.filter(|lag| *lag > 0).map(entries));
    let free = node.load.as_ref().and_then(|load| load.disk_free_bytes);
    details.extend(free.map(|bytes| format!("{} free", size(bytes))));
    details
}

/// Two regions, with the connection between them.
struct RegionPair<'r> {
    /// Their positions in the list of regions.
    ends: [usize; 2],
    names: [&'r str; 2],
    /// `None`: neither gets answers from the other.
    rtt_ms: Option<f64>,
    /// Blobs that one of them lacks.
    lags: Vec<&'r LagReport>,
}

fn region_pairs(report: &ClusterReport) -> Vec<RegionPair<'_>> {
    let names: Vec<&str> = report.tolerance.regions.iter().map(|region| region.region.as_str()).collect();
    let ends = (0..names.len()).flat_map(|from| (from + 1..names.len()).map(move |to| [from, to]));
    let pair = |ends: [usize; 2]| {
        let [first, second] = ends.map(|end| names[end]);
        let is_between = |from: &str, to: &str| (from == first && to == second) || (from == second && to == first);
        let mut links = report.region_links.iter().filter(|link| is_between(&link.from, &link.to));
        let lags = report.lags.iter().filter(|lag| lag.blobs > 0 && is_between(&lag.from, &lag.to));
        RegionPair { ends, names: [first, second], rtt_ms: links.find_map(|link| link.rtt_ms), lags: lags.collect() }
    };
    ends.map(pair).collect()
}

/// The round trip between two regions, with about two digits.
fn round_trip(rtt_ms: f64) -> String {
    if rtt_ms < 9.95 { format!("{rtt_ms:.1} ms") } else { format!("{rtt_ms:.0} ms") }
}

fn picture(
    report: &ClusterReport,
    losses: Option<&RpoReport>,
    pairs: &[RegionPair<'_>],
    draw: fn(&[MapPlace<'_>], &[MapLink]) -> Html,
) -> Html {
    let regions = &report.tolerance.regions;
    if !(2..=MOST_PLACES).contains(&regions.len()) {
        return html! {};
    }
    let link = |pair: &RegionPair<'_>| {
        let (tone, text) = match pair.rtt_ms.map(round_trip) {
            None => (Tone::Bad, "no answer".to_owned()),
            Some(trip) if pair.lags.is_empty() => (Tone::Idle, trip),
            Some(trip) => {
                let bytes = pair.lags.iter().map(|lag| lag.bytes).sum();
                (Tone::Busy, format!("{trip} · {} on its way", size(bytes)))
            }
        };
        MapLink { ends: pair.ends, tone, text }
    };
    let places: Vec<_> = regions.iter().map(|region| map_place(report, region, losses)).collect();
    draw(&places, &pairs.iter().map(link).collect::<Vec<_>>())
}

fn map_place<'r>(report: &ClusterReport, region: &'r RegionFailureReport, losses: Option<&RpoReport>) -> MapPlace<'r> {
    let nodes = nodes_of(report, &region.region);
    let has_leader = nodes.iter().any(|node| report.leader == Some(node.id));
    let lost_blobs = nodes.iter().any(|node| node.answers).then(|| lost_blobs(region, losses));
    let (tone, nodes) = answering(&nodes);
    MapPlace { name: &region.region, tone, nodes, lost_blobs, has_leader }
}

/// The connections as a table.
fn connections(report: &ClusterReport, pairs: &[RegionPair<'_>]) -> Html {
    let row = |pair: &RegionPair<'_>| {
        let trip = pair.rtt_ms.map(round_trip);
        let oldest_ms = pair.lags.iter().map(|lag| lag.age_ms).max();
        vec![
            html! { (pair.names.join(" – ")) },
            html! { @if let Some(trip) = trip { (trip) } @else { (mark(Tone::Bad, "no answer")) } },
            html! {
                @for lag in &pair.lags {
                    div { (size(lag.bytes)) " in " (counted(lag.blobs, "blob")) " to " code { (lag.to) } }
                }
                @if pair.lags.is_empty() { "nothing" }
            },
            html! { @if let Some(oldest_ms) = oldest_ms { (duration(oldest_ms)) } @else { "–" } },
        ]
    };
    let asked = report.nodes.iter().find(|node| node.id == report.asked);
    let rows: Vec<_> = pairs.iter().take(LISTED_PAIRS).map(row).collect();
    html! {
        (table("Connections between regions", &["Regions", "Round trip", "On its way", "Oldest blob"], &rows))
        @if pairs.len() > rows.len() {
            p { "The list is not complete: " code { "portolan cluster status --verbose" } " has all regions." }
        }
        @if let Some(asked) = asked { p { small { "As the node " (asked.name) " knows it." } } }
    }
}

#[cfg(test)]
mod tests;
