//! Pings the peers of `ping_plan`, keeps their connections open, and asks a voter about all other members.

use crate::background::ping_plan::{RegionDistances, remote_peers};
use crate::group::RaftGroup;
use crate::members::member_list::MemberList;
use crate::reports::ping_reports::PingReports;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::{Member, PeerQuestion, PingReply, QuestionHandlers};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

/// Interval at which a node measures its distance to one region in which it pings nobody.
const PROBE_INTERVAL_MS: u64 = 10_000;
/// Number of complete replies in one report. In a larger cluster the nodes take turns.
const REPLIES_PER_REPORT: usize = 32;
/// Number of remote peers while no voter reports, as after the loss of the majority.
const UNREPORTED_PEERS: usize = 64;

/// Asks a voter which members are silent, and for the last ping replies of these nodes.
#[derive(Serialize, Deserialize)]
struct PingsQuestion(Vec<NodeId>);

impl PeerQuestion for PingsQuestion {
    const TOPIC: &'static str = "ping_reports";
    type Answer = (BTreeSet<NodeId>, BTreeMap<NodeId, Bytes>);
}

#[derive(Default)]
struct PingPlan {
    pinged: BTreeSet<NodeId>,
    /// The nodes of other regions to which a connection for blobs stays open.
    remote: BTreeSet<NodeId>,
    voters: BTreeSet<NodeId>,
    unpinged: Vec<Member>,
    distances: RegionDistances,
    /// Number of consecutive reports that have failed.
    failed_reports: u32,
}

pub(crate) struct PeerPings {
    group: Arc<RaftGroup>,
    members: Arc<MemberList>,
    reports: Arc<PingReports>,
    plan: Mutex<PingPlan>,
}

impl PeerPings {
    pub(crate) fn new(group: &Arc<RaftGroup>, members: &Arc<MemberList>, reports: &Arc<PingReports>) -> Arc<Self> {
        Arc::new(Self {
            group: Arc::clone(group),
            members: Arc::clone(members),
            reports: Arc::clone(reports),
            plan: Mutex::default(),
        })
    }

    pub(crate) fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, async |own, _, PingsQuestion(nodes)| {
            let (health, within) = (own.group.peers.health(), own.group.config.answers_within());
            let mut silent = own.members.ids();
            silent.retain(|node| *node != own.group.node && !health.answers(*node, within));
            let replies = nodes
                .into_iter()
                .take(REPLIES_PER_REPORT)
                .filter_map(|node| Some((node, own.reports.last_reply(node)?.reply.encode())));
            Ok((silent, replies.collect()))
        });
    }

    /// The nodes whose clocks and replica digests decide by their majority. The peers of a node that does not ping
    /// everybody are mostly in its own region, which may share one wrong time source. So it counts only the voters.
    pub(crate) fn compared(&self) -> BTreeSet<NodeId> {
        let plan = self.plan.lock();
        if plan.unpinged.is_empty() {
            self.members.ids()
        } else {
            plan.voters.iter().copied().chain([self.group.node]).collect()
        }
    }

    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.ping_planned(), self.fetch_reports(), self.probe_regions());
    }

    /// Each peer has its own loop, so that a silent one delays no other.
    async fn ping_planned(&self) {
        let (mut members, mut ticks) = (self.members.subscribe(), ticks(self.group.config.ping_interval_ms));
        let (mut running, mut loops) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            self.replan();
            loops.extend(
                self.plan.lock().pinged.iter().filter(|node| running.insert(**node)).map(|node| self.ping_one(*node)),
            );
            self.group.count_clocks(self.compared().len());
            tokio::select! {
                _ = members.changed() => {}
                _ = ticks.tick() => self.group.peers.close_idle_connections(),
                Some(ended) = loops.next() => { running.remove(&ended); }
            }
        }
    }

    fn replan(&self) {
        let (members, node) = (self.members.current(), self.group.node);
        let voters: BTreeSet<NodeId> = self.group.synced.voters().into_iter().flatten().map(NodeId).collect();
        let own = members.iter().find(|member| member.node == node);
        let pings_all = own.is_none() || voters.is_empty() || voters.contains(&node) || !self.group.has_geo_reads();
        let mut plan = self.plan.lock();
        let select = |count| own.map(|own| remote_peers(own, &members, &plan.distances, count)).unwrap_or_default();
        let remote = select(self.group.config.remote_peers);
        let mut wanted = if plan.failed_reports >= 2 { select(UNREPORTED_PEERS) } else { BTreeSet::new() };
        wanted.extend(remote.iter().chain(&voters).copied().chain(self.members.neighbours()));
        let (pinged, unpinged): (Vec<Member>, _) =
            self.members.others().into_iter().partition(|member| pings_all || wanted.contains(&member.node));
        (plan.pinged, plan.unpinged) = (pinged.iter().map(|member| member.node).collect(), unpinged);
        (plan.remote, plan.voters) = (remote, voters);
    }

    fn limit(&self) -> Duration {
        Duration::from_millis(self.group.config.ping_timeout_ms.max(1))
    }

    /// Pings a node while it is in the plan.
    async fn ping_one(&self, id: NodeId) -> NodeId {
        let mut ticks = ticks(self.group.config.ping_interval_ms);
        loop {
            ticks.tick().await;
            if !self.plan.lock().pinged.contains(&id) {
                return id;
            }
            self.ping(id).await;
        }
    }

    async fn ping(&self, id: NodeId) {
        let (group, sent) = (&self.group, Instant::now());
        let reply = match group.peers.ping(id, self.limit()).await {
            Ok(reply) => reply,
            Err(error) => {
                tracing::debug!(%error, peer = %id, "a ping failed");
                return group.peers.health().missed_ping(id, &error);
            }
        };
        let (took, mut plan) = (sent.elapsed(), self.plan.lock());
        if let Some(member) = self.members.current().iter().find(|member| member.node == id) {
            plan.distances.entry(member.region.clone()).and_modify(|known| *known = took.min(*known)).or_insert(took);
        }
        if let Some(clock) = reply.clock.filter(|_| plan.unpinged.is_empty() || plan.voters.contains(&id)) {
            group.clock.record_peer(id, clock, took);
        }
        if let Some(position) = reply.durable_position {
            group.peers.acknowledged(id, position);
        }
        if let Some(replica) = reply.replica {
            group.notifier.replicas.record_peer(id, replica);
        }
        self.reports.record_reply(id, reply);
        if group.leads() || plan.voters.contains(&id) && plan.voters.contains(&group.node) {
            group.peers.open_raft_connections(id, self.limit());
        }
        if plan.remote.contains(&id) {
            group.peers.open_bulk_connection(id, self.limit());
        }
    }

    async fn fetch_reports(&self) {
        let (health, mut ticks) =
            (self.group.peers.health(), ticks(self.group.config.ping_interval_ms.saturating_mul(2)));
        for turn in 0..usize::MAX {
            ticks.tick().await;
            let (voter, wanted) = {
                let plan = self.plan.lock();
                let rank =
                    |node: &NodeId| (health.is_silent(*node), health.contact(*node).and_then(|contact| contact.rtt));
                let voter = plan.voters.iter().copied().filter(|node| *node != self.group.node).min_by_key(rank);
                let mut pages = plan.unpinged.chunks(REPLIES_PER_REPORT);
                let page = pages.nth(turn % pages.len().max(1)).unwrap_or_default();
                (
                    voter.filter(|_| !page.is_empty() || plan.failed_reports > 0),
                    page.iter().map(|member| member.node).collect(),
                )
            };
            let Some(voter) = voter else { continue };
            let report = self.group.peers.ask(voter, &PingsQuestion(wanted), self.limit()).await;
            let mut plan = self.plan.lock();
            plan.failed_reports = if report.is_ok() { 0 } else { plan.failed_reports.saturating_add(1) };
            let Ok((silent, replies)) = report else { continue };
            for Member { node, region, .. } in &plan.unpinged {
                health.reported(*node, !silent.contains(node), plan.distances.get(region).copied());
                let reply = replies.get(node).and_then(|bytes| PingReply::decode(bytes));
                if let Some(reply) =
                    reply.or_else(|| Some(self.reports.last_reply(*node)?.reply)).filter(|_| !silent.contains(node))
                {
                    self.reports.record_reply(*node, reply);
                }
            }
        }
    }

    async fn probe_regions(&self) {
        let mut ticks = ticks(PROBE_INTERVAL_MS);
        for turn in 0..usize::MAX {
            ticks.tick().await;
            let target = {
                let (plan, members) = (self.plan.lock(), self.members.current());
                let mut regions: BTreeMap<&str, NodeId> =
                    plan.unpinged.iter().map(|member| (member.region.as_str(), member.node)).collect();
                for member in members.iter().filter(|member| plan.pinged.contains(&member.node)) {
                    regions.remove(member.region.as_str());
                }
                regions.values().nth(turn % regions.len().max(1)).copied()
            };
            if let Some(node) = target {
                // The first ping includes the handshake.
                self.ping(node).await;
                self.ping(node).await;
            }
        }
    }
}

/// Ticks that do not catch up after a delay.
pub(crate) fn ticks(interval_ms: u64) -> Interval {
    let mut ticks = interval(Duration::from_millis(interval_ms.max(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
