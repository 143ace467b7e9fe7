//! The requests of sites and of operators, and the health of the sites.

use crate::listing::{SiteReport, SiteState, SitesReport, SitesSubject};
use crate::reports::ReportCollector;
use crate::selection::InventorySelection;
use crate::telemetry;
use crate::waiting::{CompressedInventory, InventoryWaits};
use parking_lot::Mutex;
use portolan_meta::access::principal_id;
use portolan_meta::command::Command;
use portolan_meta::id::PrincipalId;
use portolan_meta::level::SITES;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{HubCommand, SiteName};
use portolan_registry_base::error::{EventError, RegistryError};
use portolan_registry_base::inventory::{InventoryRequest, MAX_PLATFORMS, MAX_WAIT_S};
use portolan_registry_content::services::ContentServices;
use portolan_units::time::parse_moment;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const FEATURE: &str = "sites";
const HEALTH_INTERVAL: Duration = Duration::from_secs(10);
const WARN_AFTER_MS: u64 = 15 * 60_000;
/// Each glob is tried on each repository.
const MAX_GLOBS: usize = 256;

/// Serves the sites that follow this cluster.
pub struct Hub {
    node: Arc<ContentServices>,
    waits: Arc<InventoryWaits>,
    reports: Arc<ReportCollector>,
    failure: Mutex<Option<String>>,
}

impl Hub {
    pub fn start(node: ContentServices, leaving: &CancellationToken, workers: &WorkerSet) -> Arc<Self> {
        telemetry::describe();
        let node = Arc::new(node);
        let (waits, reports) = (InventoryWaits::new(&node, leaving), ReportCollector::new(&node));
        let hub = Arc::new(Self { node, waits, reports, failure: Mutex::default() });
        workers.controller_of("site_revisions", &hub.waits, InventoryWaits::publish);
        workers.controller_of("site_reports", &hub.reports, ReportCollector::commit);
        workers.controller_of("site_health", &hub, Self::check_health);
        hub
    }

    /// Takes the report of a site, and returns its next inventory. The caller checks the rights before and after.
    pub async fn inventory(
        &self,
        sender: Option<PrincipalId>,
        request: InventoryRequest,
    ) -> Result<CompressedInventory, RegistryError> {
        if request.only.len() > MAX_GLOBS {
            return Err(EventError::invalid("only", format_args!("the limit is {MAX_GLOBS} globs")).into());
        }
        if request.platforms.len() > MAX_PLATFORMS {
            return Err(EventError::invalid("platforms", format_args!("the limit is {MAX_PLATFORMS}")).into());
        }

        let selection = InventorySelection::from(&request);
        let InventoryRequest { wait, report, unknown, .. } = request;
        drop(unknown);

        self.node.state.reader.at_level(SITES, FEATURE).await?;
        report.map(|report| self.reports.accept(sender, &selection, report)).transpose()?;
        self.waits.next(&selection, Duration::from_secs(wait.min(MAX_WAIT_S))).await
    }

    /// Shows a known site as failing. The caller has refused its request, and knows that this robot has sent it.
    pub fn note_refusal(&self, robot: &str, prefix: &RepoPrefix, reason: &str) -> Result<(), RegistryError> {
        let Some(principal) = self.node.state.reader.local().read(|view| principal_id(view, robot))? else {
            return Ok(());
        };
        self.reports.note_refusal(&SiteName { principal, prefix: prefix.clone() }, reason)
    }

    /// The leader always confirms the list, because rollouts depend on it.
    pub async fn sites(&self, subject: SitesSubject) -> Result<SitesReport, RegistryError> {
        self.node.state.reader.at_level(SITES, FEATURE).await?;
        self.read(subject).await
    }

    /// Removes the sites of a robot from the list, and returns them.
    pub async fn remove(&self, name: &str, is_dry_run: bool) -> Result<SitesReport, RegistryError> {
        let mut report = self.sites(SitesSubject::Prefix(RepoPrefix::default())).await?;
        report.sites.retain(|site| site.name == name);
        let id = self.node.state.reader.local().read(|view| principal_id(view, name))?;
        let id = id.filter(|_| !report.sites.is_empty()).ok_or_else(|| EventError::UnknownSite(name.to_owned()))?;
        if !is_dry_run {
            self.node.state.writer.commit(Command::Site(HubCommand::Remove(id))).await?;
        }
        Ok(report)
    }

    async fn read(&self, subject: SitesSubject) -> Result<SitesReport, RegistryError> {
        let (state, now_ms) = (self.node.state.reader.local(), self.node.state.reader.now_ms());
        self.node.state.long_reads.run(move || state.read(|view| SitesReport::read(view, &subject, now_ms))).await?
    }

    async fn check_health(self: Arc<Self>) -> Result<Duration, RegistryError> {
        let report = self.read(SitesSubject::Prefix(RepoPrefix::default())).await?;
        for state in SiteState::ALL {
            telemetry::sites(state.name()).set(report.count(state) as f64);
        }
        // All nodes have the same rows, and the status should name a site once.
        let is_leader = self.node.layers.consensus.status().is_leader();
        *self.failure.lock() = lasting_failure(&report.sites, self.node.state.reader.now_ms()).filter(|_| is_leader);
        Ok(HEALTH_INTERVAL)
    }

    /// The first site that needs attention, for pings.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

/// A silent site does not count: ships are offline.
fn lasting_failure(sites: &[SiteReport], now_ms: u64) -> Option<String> {
    let mut failing = sites.iter().filter(|site| {
        let since_ms = site.failing_since.as_deref().and_then(parse_moment);
        site.state == SiteState::Failing && since_ms.is_none_or(|since_ms| since_ms + WARN_AFTER_MS <= now_ms)
    });
    let first = failing.next()?;
    let others = match failing.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!("{}{others}: {:.200}", first.name, first.error.as_deref()?))
}

#[cfg(test)]
mod tests {
    use super::{SiteReport, WARN_AFTER_MS, lasting_failure};
    use portolan_units::time::rfc3339;
    use serde_json::{from_value, json};

    #[test]
    fn a_site_raises_a_warning_after_failing_for_fifteen_minutes_unless_it_is_silent() {
        let site = |name: &str, state: &str, since_ms: u64| -> SiteReport {
            let report = json!({"name": name, "prefix": "", "state": state, "seen_at": "", "version": "",
                "error": "full", "failing_since": rfc3339(since_ms)});
            from_value(report).expect("a report")
        };
        let sites = [site("ship", "silent", 0), site("shop", "failing", 1_000), site("plant", "failing", 2_000)];
        let at = |ms| lasting_failure(&sites, WARN_AFTER_MS + ms);
        assert_eq!(at(0), None);
        assert_eq!(at(1_000).as_deref(), Some("shop: full"));
        assert_eq!(at(2_000).as_deref(), Some("shop and 1 more: full"));
    }
}
