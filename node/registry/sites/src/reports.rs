//! Collects the reports of the sites at this node, and commits them together.

use crate::selection::InventorySelection;
use parking_lot::Mutex;
use portolan_meta::codec::encode;
use portolan_meta::command::Command;
use portolan_meta::id::PrincipalId;
use portolan_meta::level::{FLEETS, KEPT_LAYERS, SITE_RESIDENCY, level};
use portolan_meta::limits::LOG_ENTRY_BYTES;
use portolan_meta::row::ChildKind;
use portolan_meta::site::{
    self, FollowerRun, HubCommand, MAX_SITES, REPORTS_PER_COMMAND, SITES_PER_PRINCIPAL, SiteName, SiteStatement,
};
use portolan_meta::upstream::is_stored;
use portolan_oci::Reference;
use portolan_registry_base::error::{EventError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::inventory::{ERROR_CHARS, MAX_LACKING, MAX_PULLED, SiteProgressReport};
use portolan_registry_base::tasks::unless_leaderless;
use portolan_registry_content::services::ContentServices;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const COMMIT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval grows by this with each site, so a few sites show their changes sooner.
const INTERVAL_PER_SITE: Duration = Duration::from_millis(500);
/// Time after which a report without a change is committed too.
const REFRESH_MS: u64 = 10 * 60_000;
const MAX_REPORT_BYTES: usize = 64 << 10;
const COMMAND_BYTES: usize = LOG_ENTRY_BYTES - 4_096;

pub(crate) struct ReportCollector {
    node: Arc<ContentServices>,
    /// The last reports of up to two senders, in their order. The state has to see that two use one name.
    pending: Mutex<BTreeMap<SiteName, Vec<SiteStatement>>>,
    added: Notify,
}

impl ReportCollector {
    pub(crate) fn new(node: &Arc<ContentServices>) -> Arc<Self> {
        Arc::new(Self { node: Arc::clone(node), pending: Mutex::default(), added: Notify::new() })
    }

    /// Counts the pulls in a report, and keeps the rest if its sender has a name.
    pub(crate) fn accept(
        &self,
        sender: Option<PrincipalId>,
        selection: &InventorySelection,
        report: SiteProgressReport,
    ) -> Result<(), RegistryError> {
        let state = self.node.state.reader.local();
        let now_ms = self.node.state.reader.now_ms();
        if report.pulled.len() > MAX_PULLED || report.lacking.len() > MAX_LACKING {
            let limits = format!("the limits are {MAX_PULLED} pulled images and {MAX_LACKING} lacking tags");
            return Err(EventError::invalid("report", limits).into());
        }
        for image in &report.pulled {
            if let Ok(ImageRef { repo, reference: Reference::Digest(digest) }) = image.parse()
                && selection.prefix.covers(&repo)
                && state.read(|view| is_stored(view, &repo, ChildKind::Manifest, &digest))?
            {
                self.node.pull_times.record(&repo, &digest, false);
            }
        }
        let Some(principal) = sender else { return Ok(()) };
        let began_ms = now_ms.saturating_sub(report.following_ms);
        let statement = SiteStatement {
            name: SiteName { principal, prefix: selection.prefix.clone() },
            cluster: format!("{:.64}", report.cluster),
            version: format!("{:.32}", report.version),
            done: report.done,
            current_ms: report.lag_ms.map(|lag_ms| now_ms.saturating_sub(lag_ms)),
            only: selection.only.clone(),
            tags: selection.tags.clone(),
            lacking: report.lacking,
            is_busy: report.busy,
            saved_bytes: Some(report.delta_saved_bytes).filter(|saved| *saved > 0),
            error: report.error.map(|error| format!("{error:.ERROR_CHARS$}")),
            platforms: selection.platforms.clone(),
            without_platform: Some(report.without_platform).filter(|tags| *tags > 0),
            follower: report.follower.map(|id| FollowerRun { id, began_ms, reported_ms: now_ms }),
            regions: if state.read(level)? >= SITE_RESIDENCY { report.regions } else { BTreeSet::new() },
            kept_layers: if state.read(level)? >= KEPT_LAYERS { report.kept_layers } else { BTreeMap::new() },
        };
        self.keep(if state.read(level)? >= FLEETS { statement } else { statement.for_level_4() })
    }

    /// Repeats the last report of a site with an error. Nothing in a refused request counts.
    pub(crate) fn note_refusal(&self, name: &SiteName, reason: &str) -> Result<(), RegistryError> {
        let Some(known) = self.node.state.reader.local().read(|view| site::site(view, name))? else { return Ok(()) };
        self.keep(SiteStatement { error: Some(format!("{reason:.ERROR_CHARS$}")), ..known.last })
    }

    fn keep(&self, report: SiteStatement) -> Result<(), RegistryError> {
        let (state, now_ms) = (self.node.state.reader.local(), self.node.state.reader.now_ms());
        if encode(&report).len() > MAX_REPORT_BYTES {
            return Err(EventError::invalid("report", "it exceeds 64 KiB together with `only`").into());
        }
        let known = state.read(|view| site::site(view, &report.name))?;
        if known.is_none() && !state.read(|view| site::has_room(view, report.name.principal))? {
            let limits = format!("a hub has up to {MAX_SITES} sites, and a robot {SITES_PER_PRINCIPAL} prefixes");
            return Err(EventError::invalid("report", format_args!("{limits}; see `portolan site rm`")).into());
        }
        let is_recorded = known.is_some_and(|row| is_repeated(&report, &row.last) && now_ms < row.seen_ms + REFRESH_MS);

        let mut pending = self.pending.lock();
        if pending.contains_key(&report.name) || !is_recorded && pending.len() < MAX_SITES {
            let waiting = pending.entry(report.name.clone()).or_default();
            waiting.retain(|earlier| sender(earlier) != sender(&report));
            waiting.truncate(1);
            waiting.push(report);
            self.added.notify_one();
        }
        Ok(())
    }

    /// A step of the controller. A site repeats a report that is lost here within a minute.
    pub(crate) async fn commit(self: Arc<Self>) -> Result<Duration, RegistryError> {
        self.added.notified().await;
        let mut rest: Vec<SiteStatement> = self.pending.lock().values().flatten().cloned().collect();
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |report: &&SiteStatement| {
                bytes += encode(report).len();
                bytes <= COMMAND_BYTES
            };
            let count = rest.iter().take(REPORTS_PER_COMMAND).take_while(fits).count();
            let reports: Vec<SiteStatement> = rest.drain(..count).collect();
            let result = self.node.state.writer.commit(Command::Site(HubCommand::Record(reports.clone()))).await;
            self.forget(&reports);
            unless_leaderless(result)?;
        }
        let sites = self.node.state.reader.local().read(site::count)?;
        Ok(COMMIT_INTERVAL.min(INTERVAL_PER_SITE * sites as u32))
    }

    /// Reports stay pending during their commit. Otherwise a return to the recorded state would pass for no change.
    fn forget(&self, committed: &[SiteStatement]) {
        let mut pending = self.pending.lock();
        for report in committed {
            let Some(waiting) = pending.get_mut(&report.name) else { continue };
            waiting.retain(|other| other != report);
            if waiting.is_empty() {
                pending.remove(&report.name);
            }
        }
    }
}

fn sender(report: &SiteStatement) -> (&str, Option<u32>) {
    (&report.cluster, report.follower.map(|follower| follower.id))
}

/// Whether a report differs from the last one only in its times.
fn is_repeated(report: &SiteStatement, last: &SiteStatement) -> bool {
    let with_new_times = SiteStatement { current_ms: report.current_ms, follower: report.follower, ..last.clone() };
    sender(report) == sender(last) && with_new_times == *report
}
