//! The decision: orders, then moves, then deletions, then room.

use super::memory::{FollowMemory, OpenOrders};
use super::releases::{ComparedTag, PlannedReleases, open_moves};
use super::survey::ImageObstacle;
use super::terms::{
    Deletion, FailureKind, FetchPlan, FollowDecision, FollowEvent, FollowStep, HubOrder, SiteFacts, SiteTag, WorkItem,
};
use super::{deletions, lost, orders, room};
use portolan_meta::level::{FLEETS, level};
use portolan_meta::site::{self, FollowChange, FollowProgress, OriginAges, SiteCursor};
use portolan_meta::view::ViewError;
use portolan_oci::RepoName;
use portolan_registry_base::inventory::{ERROR_CHARS, MAX_LACKING, SiteProgressReport};
use portolan_units::text::printable;
use std::collections::{BTreeMap, BTreeSet};

/// Interval at which an idle site records that it is current.
const RECORD_INTERVAL_MS: u64 = 10 * 60_000;
/// Time after which the usage of a quota shows that a site has made room.
const MEASURED_AFTER_MS: u64 = 15_000;
/// Number of deletions in one decision.
const MAX_DELETIONS: usize = 1_024;

/// Returns the next steps of a site and the state that it reports, from what has happened since the previous call.
pub(crate) fn decide(
    memory: &mut FollowMemory,
    events: Vec<FollowEvent>,
    site: &SiteFacts<'_>,
) -> Result<FollowDecision, ViewError> {
    let recorded = site::progress(site.view, &site.row.prefix)?;
    let mut progress = recorded.clone();
    memory.status.current_ms = memory.status.current_ms.or(recorded.current_ms);
    for event in events {
        memory.note(event, site, &mut progress)?;
    }

    // Each of these changes what everything after it would be compared with.
    let update = std::mem::take(&mut memory.residency);
    let mut marks = orders::in_chunks(std::mem::take(&mut memory.lost), FollowChange::MarkLost);
    marks.extend(orders::in_chunks(update.repeated, FollowChange::UnmarkLost));
    let residency = update.rules.map(FollowChange::SetResidency);
    let outcome = if !marks.is_empty() || residency.is_some() {
        Assessment { is_busy: true, ..Assessment::default() }
    } else if let Some(orders) = memory.due_orders(site)? {
        Assessment::of_orders(orders, &mut progress)
    } else {
        memory.assess(site)?
    };
    let report = memory.conclude(site, &outcome, &mut progress);

    if level(site.view)? < FLEETS {
        progress.origins = OriginAges::default();
    }
    let is_old = recorded.current_ms.map(|recorded_ms| recorded_ms + RECORD_INTERVAL_MS) < memory.status.current_ms;
    if progress != recorded || is_old || memory.status.outage.is_some() {
        progress.current_ms = memory.status.current_ms;
    }

    // Once the progress is recorded, no later inventory shows that orders were lost. New rules may end this follower.
    let records = marks.into_iter().chain((progress != recorded).then_some(FollowChange::Record(progress)));
    let steps = records.chain(residency).map(FollowStep::Record).chain(outcome.steps).collect();
    let fetches = outcome.fetches;
    Ok(FollowDecision { steps, fetches, status: memory.status.clone(), report, rejection: memory.rejection.clone() })
}

/// The open work beside the state.
#[derive(Default)]
struct Assessment {
    steps: Vec<FollowStep>,
    fetches: Option<FetchPlan>,
    /// Whether work is left that the site could do. Holds and the quarantines of the hub may leave differences.
    is_busy: bool,
    /// The tags that the site does not serve as the hub does.
    lacking: Vec<SiteTag>,
    /// Those of them that wait for a quarantine of the hub. Empty while the site refuses an image itself.
    withheld: Vec<SiteTag>,
    /// The refusal of an image by the site.
    refusal: Option<String>,
    /// Whether it skips repositories that the hub expects it to have. `lacking` omits their tags.
    skips_repositories: bool,
    pending_bytes: u64,
}

impl Assessment {
    fn of_orders(orders: Vec<HubOrder>, progress: &mut FollowProgress) -> Self {
        // After a crash, only a complete inventory would readmit what a purge has barred on its way.
        if orders.iter().any(|order| matches!(order, HubOrder::Purge(..))) {
            progress.done = None;
        }
        Self { steps: vec![FollowStep::Obey(orders)], is_busy: true, ..Self::default() }
    }
}

impl FollowMemory {
    fn due_orders(&mut self, site: &SiteFacts<'_>) -> Result<Option<Vec<HubOrder>>, ViewError> {
        if self.work.orders.is_empty() || !self.failures.is_due(&WorkItem::Orders, site.now_ms) {
            return Ok(None);
        }

        let orders = orders::lacking(site, &self.work.orders)?;
        if orders.is_empty() {
            self.work.orders = OpenOrders::default();
        }
        Ok(Some(orders).filter(|orders| !orders.is_empty()))
    }

    fn assess(&mut self, site: &SiteFacts<'_>) -> Result<Assessment, ViewError> {
        let compared: Vec<ComparedTag> =
            self.work.tags.values().map(|open| ComparedTag::of(site, &open.wanted)).collect::<Result<_, _>>()?;
        let lacking: Vec<&ComparedTag> = compared.iter().filter(|tag| !tag.is_in_place()).collect();
        let planned = PlannedReleases::of(&compared);
        let deletions = self.close_finished(site, &compared)?;

        let (moves, fetches) = self.schedule(site, &planned.possible, &lacking)?;
        let mut steps: Vec<FollowStep> = moves.into_iter().map(FollowStep::Move).collect();
        if self.status.outage.is_none() {
            steps.extend(self.due_deletions(site, &planned, &deletions)?.into_iter().map(FollowStep::Delete));
            if steps.is_empty() {
                steps.extend(self.room_step(site, &planned)?);
            }
        }

        let refusal = planned.blocked.iter().find_map(|tag| match &tag.survey.obstacle {
            Some(ImageObstacle::Refused(reason)) => Some(format!("{}: {reason}", tag.name())),
            _ => None,
        });
        let restriction = lost::kept_restriction(site)?;
        let skips_repositories = restriction.is_some();
        let refusal = refusal.or(restriction);

        let is_held =
            |deletion: &Deletion| self.failures.kind(&WorkItem::Deletion(deletion.clone())) == Some(FailureKind::Held);
        let is_busy = !planned.possible.is_empty()
            || refusal.is_some()
            || !deletions.iter().all(is_held)
            || !self.work.orders.is_empty()
            || !self.work.unnamed.is_empty();

        let arriving = planned.possible.iter().flat_map(|release| &release.0);
        let images: BTreeMap<_, _> = arriving.map(|tag| (tag.wanted.listed.digest, tag.pending_bytes(site))).collect();
        Ok(Assessment {
            steps,
            fetches: Some(fetches),
            is_busy,
            lacking: lacking.iter().map(|tag| tag.name().clone()).collect(),
            withheld: planned.blocked.iter().filter(|_| refusal.is_none()).map(|tag| tag.name().clone()).collect(),
            refusal,
            skips_repositories,
            pending_bytes: images.into_values().fold(0, u64::saturating_add),
        })
    }

    /// Forgets the work that the state shows as done. Returns the deletions that are left.
    fn close_finished(&mut self, site: &SiteFacts<'_>, compared: &[ComparedTag]) -> Result<Vec<Deletion>, ViewError> {
        let mut left = Vec::new();
        for name in std::mem::take(&mut self.work.deleted) {
            if deletions::is_left(site, &name)? {
                left.push(Deletion::Tag(name.clone()));
                self.work.deleted.insert(name);
            }
        }

        let open_moves = open_moves(compared);
        let mut lacking = BTreeSet::new();
        for tag in compared {
            if !tag.is_in_place() {
                lacking.insert(tag.name());
                continue;
            }
            if site.selection().lacks_platform(site.view, &tag.name().repo, tag.wanted.listed.digest)? {
                self.work.without_platform.insert(tag.name().clone(), tag.wanted.listed.digest);
            }

            // The end of a quarantine lists no tag, so one with a quarantined attachment stays open.
            let surplus = deletions::surplus(site, tag)?;
            if surplus.is_empty()
                && tag.survey.left_out.is_empty()
                && tag.wanted.listed.earlier.is_disjoint(&open_moves)
            {
                self.work.tags.remove(tag.name());
            }
            left.extend(surplus);
        }

        let mut distinct = BTreeSet::new();
        left.retain(|deletion| distinct.insert(deletion.clone()));
        let has_orders = !self.work.orders.is_empty();
        self.fetched.retain(|(name, _)| lacking.contains(name));
        self.failures.retain(|item, _| match item {
            WorkItem::Orders => has_orders,
            WorkItem::Tag(name) => lacking.contains(name),
            WorkItem::Deletion(deletion) => distinct.contains(deletion),
            WorkItem::Room => !lacking.is_empty(),
        });
        Ok(left)
    }

    fn failure_of(&self, tag: &ComparedTag) -> Option<FailureKind> {
        self.failures.kind(&WorkItem::Tag(tag.name().clone()))
    }

    /// A repository keeps its old tags until its new ones have arrived, because the link may fail before that. If the
    /// new ones wait for room, it keeps only its last tag.
    fn due_deletions(
        &self,
        site: &SiteFacts<'_>,
        planned: &PlannedReleases<'_>,
        deletions: &[Deletion],
    ) -> Result<Vec<Deletion>, ViewError> {
        let mut arriving = BTreeSet::<&RepoName>::new();
        let mut lacks_room = false;
        for release in &planned.possible {
            let has_failed = |kind| release.0.iter().any(|tag| self.failure_of(tag) == Some(kind));
            lacks_room |= has_failed(FailureKind::NoRoom);
            if !has_failed(FailureKind::Refused) {
                arriving.extend(release.0.iter().map(|tag| &tag.name().repo));
            }
        }

        let mut kept = BTreeSet::new();
        for repo in BTreeSet::from_iter(deletions.iter().map(Deletion::repo)) {
            if lacks_room && arriving.remove(repo) {
                kept.extend(deletions::last_tag(site, repo, &self.work.deleted)?);
            }
        }

        let due = deletions.iter().filter(|deletion| {
            !arriving.contains(deletion.repo())
                && !kept.contains(deletion)
                && self.failures.is_due(&WorkItem::Deletion((*deletion).clone()), site.now_ms)
        });
        Ok(due.take(MAX_DELETIONS).cloned().collect())
    }

    /// Makes room for a release that has lacked it although the site has had time to measure the last step.
    fn room_step(&self, site: &SiteFacts<'_>, planned: &PlannedReleases<'_>) -> Result<Option<FollowStep>, ViewError> {
        let measured_ms = self.freed_ms.map_or(0, |freed_ms| freed_ms + MEASURED_AFTER_MS);
        let lacks_room = |tag: &&ComparedTag| {
            let failed = self.failures.get(&WorkItem::Tag(tag.name().clone()));
            failed.is_some_and(|failed| failed.kind == FailureKind::NoRoom && failed.at_ms >= measured_ms)
        };
        if !self.failures.is_due(&WorkItem::Room, site.now_ms) {
            return Ok(None);
        }

        // If the smallest one does not fit, no other one does.
        let needy = planned.possible.iter().filter(|release| release.0.iter().any(lacks_room));
        let smallest = needy
            .min_by_key(|release| release.0.iter().map(|tag| tag.pending_bytes(site)).fold(0, u64::saturating_add));
        let Some(release) = smallest else { return Ok(None) };

        let arriving: Vec<&ComparedTag> = planned.possible.iter().flat_map(|release| release.0.clone()).collect();
        Ok(room::unused_content(site, &arriving, release)?.map(FollowStep::Free))
    }

    /// Updates the status and the progress, and returns the report.
    fn conclude(
        &mut self,
        site: &SiteFacts<'_>,
        outcome: &Assessment,
        progress: &mut FollowProgress,
    ) -> SiteProgressReport {
        if outcome.fetches.is_some() && self.heard.is_some() {
            self.describe(outcome);
        }
        self.status.is_current = self.heard.is_some() && !outcome.is_busy && self.status.outage.is_none();

        if let Some(heard) = self.heard.as_ref().filter(|_| !outcome.is_busy) {
            self.status.current_ms = Some(heard.at_ms);
            for (hub, offered) in &heard.origins {
                progress.origins.hubs.entry(hub.clone()).and_modify(|age| age.reached = offered.reached);
            }
            if self.work.is_empty() {
                progress.done = Some(heard.cursor);
            }
        }

        if outcome.fetches.is_some() {
            let carried_out = self.carried_out(site, &outcome.lacking).filter(|_| !outcome.skips_repositories);
            self.reported = carried_out.unwrap_or((progress.done, Vec::new()));
        }

        let (done, lacking) = self.reported.clone();
        let error = self.rejection.as_ref().or(self.status.failure.as_ref());
        SiteProgressReport {
            done,
            lacking,
            busy: outcome.is_busy,
            error: error.map(|error| format!("{:.ERROR_CHARS$}", printable(error))),
            delta_saved_bytes: progress.saved_bytes,
            without_platform: self.work.without_platform.len(),
            ..SiteProgressReport::default()
        }
    }

    /// The last cursor, with the names at the hub of the tags that are missing of it. `None` if they cannot be named.
    fn carried_out(&self, site: &SiteFacts<'_>, lacking: &[SiteTag]) -> Option<(Option<SiteCursor>, Vec<String>)> {
        let heard = self.heard.as_ref().filter(|_| lacking.len() <= MAX_LACKING && self.work.unnamed.is_empty())?;

        // A hub of version 0.4 would take an image without a selected platform for a finished rollout.
        let unfit = self.work.without_platform.keys().filter(|_| !heard.is_hub_upgraded);
        let remote = |name: &SiteTag| Some(format!("{}:{}", site.row.remote_name(&name.repo)?, name.tag));
        Some((Some(heard.cursor), lacking.iter().chain(unfit).take(MAX_LACKING).filter_map(remote).collect()))
    }

    fn describe(&mut self, outcome: &Assessment) {
        let unnamed = self.work.unnamed.keys().next().map(|name| {
            format!("{name} would have an invalid name here, or one of another upstream; exclude it with --only")
        });

        // A site that is making room does not fail.
        let makes_room = outcome.steps.iter().any(|step| matches!(step, FollowStep::Free(_)));
        let failed = self.failures.error(|kind| kind != FailureKind::NoRoom || !makes_room);

        let [only, tags] = &self.unmatched;
        let options =
            only.iter().map(|glob| format!("--only {glob}")).chain(tags.iter().map(|glob| format!("--tags {glob}")));

        let status = &mut self.status;
        status.failure = failed.cloned().or(unnamed).or(outcome.refusal.clone());
        status.pending_bytes = Some(outcome.pending_bytes);
        status.withheld = outcome.withheld.iter().take(MAX_LACKING).map(SiteTag::to_string).collect();
        status.without_platform = self.work.without_platform.keys().take(MAX_LACKING).map(SiteTag::to_string).collect();
        status.unmatched = options.collect();
    }
}
