//! The times at which images were last used. A pull writes nothing: each node remembers the images that were requested
//! from it, and reports them together. The reports also carry the counts of the usage statistics.

use super::counter::UseCounter;
use super::shards::ThreadMaps;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::codec;
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::deletion;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::{DELETION, SCANNING, level};
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::limits::{PULL_INTERVAL_MS, PULLS_PER_RECORD};
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, ManifestUseRow, RetentionAge, RetentionRule};
use portolan_meta::scan::{self, DAY_MS};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{StateServices, StateWriter, refused};
use portolan_registry_base::tasks::outcome;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// Maximum number of remembered images, and of images in a report.
const MAX_IMAGES: usize = 100_000;
/// Number of images at which a report does not wait any longer.
const MANY_IMAGES: usize = MAX_IMAGES / 2;
/// Maximum number of images whose repeated pulls one thread recognizes.
const MAX_IMAGES_PER_THREAD: usize = 7_000;
/// Time between two reports. Shorter if a retention rule is about a shorter time.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Time between two checks whether a report is due.
const TICK: Duration = Duration::from_secs(1);
/// Time between two checks for the first pull of an image in this region, which a search for vulnerabilities shows.
const FIRST_PULL_INTERVAL: Duration = Duration::from_secs(4);
/// Time between two collections of the counts.
const COLLECT_INTERVAL: Duration = Duration::from_secs(3);
/// Time between two reports while there are new counts.
const COUNTS_INTERVAL: Duration = Duration::from_secs(10);
/// The same if they need several log entries.
const MANY_COUNTS_INTERVAL: Duration = Duration::from_secs(40);
/// Time from the start of the node to the first report, and from a failed report to the next one.
const RETRY: Duration = Duration::from_secs(10);
/// Time for the last report before the node stops. A node without a leader must not delay its stop for long.
const LAST_REPORT: Duration = Duration::from_millis(500);

/// Records which images were pulled through this node, and reports them to the cluster.
pub struct PullTimes {
    consensus: Arc<Consensus>,
    writer: StateWriter,
    uses: RecentUses,
    /// Time until which the reports do not count as complete, because this node has lost uses. Rules about pulls wait
    /// meanwhile, so that clients can use these images again.
    incomplete_until_ms: AtomicU64,
    pub counter: Arc<UseCounter>,
}

type ImageKey = (RepoName, Digest);

/// How an image was used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ImageUse {
    is_pulled: bool,
    is_pushed: bool,
}

/// How images were used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ImageUses {
    images: HashMap<ImageKey, ImageUse>,
    has_pushes: bool,
    /// Pulled images that were not compared with the state yet.
    unchecked: Vec<ImageKey>,
    /// Whether uses were lost because there were too many.
    is_incomplete: bool,
}

/// The uses that the cluster does not know yet.
#[derive(Debug, Default, PartialEq, Eq)]
struct UnknownUses {
    /// The images, and whether the use is a push.
    images: Vec<(ManifestPlace, bool)>,
    /// The time of the last report of this node.
    known_ms: u64,
}

impl ImageUses {
    fn record(&mut self, image: ImageKey, used: ImageUse) {
        if self.images.len() >= MAX_IMAGES && !self.images.contains_key(&image) {
            self.is_incomplete = true;
            return;
        }
        let entry = self.images.entry(image);
        let is_known = matches!(&entry, Entry::Occupied(known) if known.get().is_pulled);
        self.unchecked.extend((used.is_pulled && !is_known).then(|| entry.key().clone()));
        let known = entry.or_default();
        known.is_pulled |= used.is_pulled;
        known.is_pushed |= used.is_pushed;
        self.has_pushes |= used.is_pushed;
    }

    /// Whether the next report must not wait for its interval. Rules about pushes wait for no report, so a rule could
    /// delete an image that a client has just pushed again.
    fn is_urgent(&self) -> bool {
        self.has_pushes || self.images.len() >= MANY_IMAGES
    }

    fn extend(&mut self, other: Self) {
        self.is_incomplete |= other.is_incomplete;
        for (image, used) in other.images {
            self.record(image, used);
        }
    }
}

/// The uses since the beginning of the last report.
#[derive(Default)]
struct RecentUses {
    all: Mutex<ImageUses>,
    /// The pulls that each thread has added to `all`, so that a repeated pull does not take its lock.
    pulled: ThreadMaps<ImageKey, ()>,
}

impl RecentUses {
    fn record(&self, image: ImageKey, is_push: bool) {
        let mut pulled = self.pulled.lock();
        if !is_push {
            if pulled.contains_key(&image) {
                return;
            }
            if pulled.len() < MAX_IMAGES_PER_THREAD {
                pulled.insert(image.clone(), ());
            }
        }
        self.all.lock().record(image, ImageUse { is_pulled: !is_push, is_pushed: is_push });
    }

    fn take(&self) -> ImageUses {
        let uses = std::mem::take(&mut *self.all.lock());
        // In the other order, a pull between the two steps would hide its image from the whole next report.
        drop(self.pulled.take());
        uses
    }
}

/// Decides when a report is due.
struct ReportSchedule {
    /// The last report, or the start of the node.
    last: Instant,
    /// Whether the last report failed. Also set before the first one.
    has_failed: bool,
    /// When to determine the interval again. Reading all rules every second would cost too much.
    check_at: Instant,
}

impl ReportSchedule {
    fn new(now: Instant) -> Self {
        Self { last: now, has_failed: true, check_at: now }
    }

    /// `is_urgent`: see [`ImageUses::is_urgent`]. `interval`: the time between two reports according to the current
    /// rules.
    fn is_due(&mut self, now: Instant, is_urgent: bool, interval: impl FnOnce() -> Duration) -> bool {
        if is_urgent && !self.has_failed {
            return true;
        }
        if now < self.check_at {
            return false;
        }
        let interval = if self.has_failed { RETRY.min(interval()) } else { interval() };
        let elapsed = now.duration_since(self.last);
        self.check_at = self.last + interval.min(elapsed * 2);
        elapsed >= interval
    }

    fn reported(&mut self, now: Instant, has_failed: bool) {
        *self = Self { last: now, has_failed, check_at: now };
    }
}

impl PullTimes {
    pub fn new(consensus: &Arc<Consensus>, state: &StateServices) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            writer: state.writer.clone(),
            uses: RecentUses::default(),
            incomplete_until_ms: AtomicU64::default(),
            counter: Arc::default(),
        })
    }

    /// Records a pull, or a push of an image that exists.
    pub fn record(&self, repo: &RepoName, manifest: &Digest, is_push: bool) {
        self.uses.record((repo.clone(), *manifest), is_push);
    }

    /// Reports the uses to the cluster at an interval, and once more at the end. A leaving node reports immediately and
    /// then at each tick, because the cluster has no leader at the end if all nodes stop together. `leaving` must be
    /// a child of `stop`.
    pub async fn run_until(self: Arc<Self>, leaving: CancellationToken, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut schedule = ReportSchedule::new(Instant::now());
        // The uses of the current report, and of a failed one.
        let mut reported: Arc<ImageUses> = Arc::default();
        let (mut checked, mut collected) = (Instant::now(), Instant::now());
        while leaving.run_until_cancelled(ticks.tick()).await.is_some() {
            // Also without a leader, so that the counts keep their day.
            if collected.elapsed() >= COLLECT_INTERVAL {
                self.collect_counts().await;
                collected = Instant::now();
            }
            let mut is_urgent = self.uses.all.lock().is_urgent() || self.are_counts_due(schedule.last);
            if checked.elapsed() >= FIRST_PULL_INTERVAL && self.can_report() {
                is_urgent |= self.has_first_pulls().await.unwrap_or_default();
                checked = Instant::now();
            }
            if !self.can_report() || !schedule.is_due(Instant::now(), is_urgent, || self.interval()) {
                continue;
            }
            let report = self.report(&mut reported, self.writer.deadline());
            let Some(report) = leaving.run_until_cancelled(report).await else { break };
            if let Err(error) = &report {
                tracing::debug!(%error, "cannot report the pulls through this node; it will retry");
            }
            schedule.reported(Instant::now(), report.is_err());
        }
        ticks.reset_immediately();
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            self.collect_counts().await;
            stop.run_until_cancelled(self.report_news(&mut reported, self.writer.deadline())).await;
        }
        self.collect_counts().await;
        self.report_news(&mut reported, Instant::now() + LAST_REPORT).await;
    }

    async fn report_news(&self, reported: &mut Arc<ImageUses>, deadline: Instant) {
        let has_uses = !reported.images.is_empty() || !self.uses.all.lock().images.is_empty();
        if (has_uses || self.counter.pending_batches() > 0)
            && self.can_report()
            && let Err(error) = self.report(reported, deadline).await
        {
            tracing::debug!(%error, "cannot report the last pulls through this node");
        }
    }

    async fn collect_counts(&self) {
        let (state, counter, now_ms) = (self.consensus.local(), Arc::clone(&self.counter), self.consensus.time().at_ms);
        let task = tokio::task::spawn_blocking(move || state.read(|view| counter.collect(view, now_ms)));
        if let Ok(Err(error)) = outcome(task).await {
            tracing::warn!(%error, "cannot count the latest pulls through this node");
        }
    }

    fn are_counts_due(&self, last_report: Instant) -> bool {
        let batches = self.counter.pending_batches();
        batches > 0 && last_report.elapsed() >= if batches == 1 { COUNTS_INTERVAL } else { MANY_COUNTS_INTERVAL }
    }

    fn can_report(&self) -> bool {
        let start = (self.consensus.node(), self.consensus.incarnation());
        let accepts_reports = self.consensus.local().read(|view| accepts_reports(view, start)).unwrap_or_default();
        accepts_reports && self.consensus.status().leader.is_some()
    }

    /// Whether the cluster scans images, and does not know that this region has pulled one of them today.
    async fn has_first_pulls(&self) -> Result<bool, RegistryError> {
        let (state, node, now_ms) = (self.consensus.local(), self.consensus.node(), self.consensus.time().at_ms);
        let pulled = std::mem::take(&mut self.uses.all.lock().unchecked);
        if pulled.is_empty() || state.read(scan::settings)?.is_none() {
            return Ok(false);
        }
        let read = move |view: &dyn View| {
            let region = recorded_region(view, node)?;
            for (repo, digest) in pulled {
                let place = query::repo(view, &repo)?.map(|repo| ManifestPlace { repo: repo.id, digest });
                if place.map(|place| is_first_pull(view, &place, region.as_ref(), now_ms)).transpose()? == Some(true) {
                    return Ok(true);
                }
            }
            Ok::<_, ViewError>(false)
        };
        Ok(outcome(tokio::task::spawn_blocking(move || state.read(read))).await??)
    }

    /// The time between two reports: rules about pulls wait until all nodes have reported.
    fn interval(&self) -> Duration {
        let shortest = self.consensus.local().read(shortest_rule).unwrap_or_default();
        shortest.map_or(INTERVAL, |ms| (Duration::from_millis(ms) / 4).clamp(TICK, INTERVAL))
    }

    /// Moves the recorded uses to `reported`, and clears it once the cluster knows them.
    async fn report(&self, reported: &mut Arc<ImageUses>, deadline: Instant) -> Result<(), RegistryError> {
        // All uses before this time are in the report.
        let now_ms = self.consensus.time().at_ms;
        let merged = Arc::make_mut(reported);
        merged.extend(self.uses.take());
        if std::mem::take(&mut merged.is_incomplete) {
            self.incomplete_until_ms.store(now_ms + deletion::DOWNTIME_WAIT_MS, Ordering::Relaxed);
            tracing::warn!(
                "clients used more than {MAX_IMAGES} images since the last report; rules about pulls wait for 7 days"
            );
        }
        let (state, node, uses) = (self.consensus.local(), self.consensus.node(), Arc::clone(reported));
        let read = tokio::task::spawn_blocking(move || state.read(|view| unknown_uses(view, node, &uses, now_ms)));
        let UnknownUses { images, known_ms } = outcome(read).await??;
        let complete_ms = if now_ms < self.incomplete_until_ms.load(Ordering::Relaxed) { known_ms } else { now_ms };
        let (mut rest, mut is_first) = (images.as_slice(), true);
        // A report without uses has the time alone.
        while is_first || !rest.is_empty() {
            let (next, others) = rest.split_at(rest.len().min(PULLS_PER_RECORD));
            // Only the last command completes the report.
            let reported_ms = if others.is_empty() { complete_ms } else { known_ms };
            self.propose(next, reported_ms, deadline).await?;
            (rest, is_first) = (others, false);
        }
        *reported = Arc::default();
        while self.counter.pending_batches() > 0 {
            self.propose(&[], complete_ms, deadline).await?;
        }
        Ok(())
    }

    async fn propose(
        &self,
        images: &[(ManifestPlace, bool)],
        reported_ms: u64,
        deadline: Instant,
    ) -> Result<(), RegistryError> {
        let of_kind =
            |is_push: bool| images.iter().filter(|(_, pushed)| *pushed == is_push).map(|(place, _)| *place).collect();
        let counts = self.counter.batch(self.consensus.incarnation());
        let command =
            DeletionCommand::RecordPulls { pulled: of_kind(false), pushed: of_kind(true), reported_ms, counts };
        match self.writer.propose_until(Command::Deletion(Box::new(command)), deadline).await? {
            Outcome::Done => {
                self.counter.confirm_batch();
                Ok(())
            }
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("RecordPulls")),
        }
    }
}

/// The shortest time in the rules about pulls, in milliseconds.
fn shortest_rule(view: &dyn View) -> Result<Option<u64>, ViewError> {
    let lifecycles = Lifecycles::with_upstreams(view)?;
    let rules = lifecycles.iter().flat_map(|(_, row)| row.retention.iter().flatten());
    let times = rules.filter_map(|rule| match rule {
        RetentionRule::Expire { after: RetentionAge::Unused, ms, .. } | RetentionRule::Untagged { ms } => Some(*ms),
        _ => None,
    });
    Ok(times.min())
}

/// Whether the cluster accepts reports of a start of a node: it has recorded the start and finished the upgrade. The
/// first release cannot decode a report.
fn accepts_reports(view: &dyn View, (node, incarnation): (NodeId, u64)) -> Result<bool, ViewError> {
    Ok(level(view)? >= DELETION && query::node(view, node)?.is_some_and(|row| row.incarnation == incarnation))
}

/// The region of a node, if the cluster records the regions of pulls.
fn recorded_region(view: &dyn View, node: NodeId) -> Result<Option<String>, ViewError> {
    Ok(if level(view)? < SCANNING { None } else { query::node(view, node)?.map(|row| row.region) })
}

fn is_first_pull(
    view: &dyn View,
    place: &ManifestPlace,
    region: Option<&String>,
    now_ms: u64,
) -> Result<bool, ViewError> {
    let Some(region) = region else { return Ok(false) };
    Ok(scan::pull_days(view, place)?.get(region).is_none_or(|day| *day < now_ms / DAY_MS))
}

/// Returns the uses that the cluster has to know.
fn unknown_uses(view: &dyn View, node: NodeId, uses: &ImageUses, now_ms: u64) -> Result<UnknownUses, ViewError> {
    let known_ms = deletion::reported_pulls(view)?.into_iter().find(|(found, _)| *found == node);
    let mut unknown = UnknownUses { images: Vec::new(), known_ms: known_ms.map_or(0, |(_, until_ms)| until_ms) };
    let region = recorded_region(view, node)?;
    for ((repo, digest), used) in &uses.images {
        let Some(repo) = query::repo(view, repo)? else { continue };
        let place = ManifestPlace { repo: repo.id, digest: *digest };
        if used.is_pushed {
            unknown.images.push((place, true));
        }
        if used.is_pulled {
            let known: Option<ManifestUseRow> = codec::read(view, Family::Manifests, &key::deletion::uses(&place))?;
            let pulled_ms = known.map_or(0, |row| row.pulled_ms);
            if pulled_ms == 0
                || pulled_ms.saturating_add(PULL_INTERVAL_MS) <= now_ms
                || is_first_pull(view, &place, region.as_ref(), now_ms)?
            {
                unknown.images.push((place, false));
            }
        }
    }
    Ok(unknown)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        Command, DeletionCommand, Duration, ImageKey, ImageUse, ImageUses, Instant, MANY_IMAGES, MAX_IMAGES,
        MAX_IMAGES_PER_THREAD, ManifestPlace, NodeId, PULL_INTERVAL_MS, RecentUses, ReportSchedule, UnknownUses,
        accepts_reports, query, shortest_rule, unknown_uses,
    };
    use crate::lifecycle::rules::parse_rule;
    use crate::lifecycle::usage::fixtures::{TestRegistry, digest};
    use portolan_meta::policy::RepoPrefix;
    use portolan_meta::row::LifecycleRow;

    const PULL: ImageUse = ImageUse { is_pulled: true, is_pushed: false };
    const PUSH: ImageUse = ImageUse { is_pulled: false, is_pushed: true };

    fn key(repo: &str, image: &str) -> ImageKey {
        (repo.parse().unwrap(), digest(image))
    }

    #[test]
    fn uses_of_one_image_are_combined_and_their_number_is_limited() {
        let (mut failed, mut new) = (ImageUses::default(), ImageUses::default());
        failed.record(key("a", "1"), PULL);
        new.record(key("a", "1"), PUSH);
        new.record(key("a", "2"), PUSH);
        failed.extend(new);
        assert_eq!(failed.images[&key("a", "1")], ImageUse { is_pulled: true, is_pushed: true });
        assert_eq!((failed.images[&key("a", "2")], failed.is_incomplete), (PUSH, false));
        for image in 0..MAX_IMAGES {
            failed.record(key("b", &image.to_string()), PULL);
        }
        assert_eq!((failed.images.len(), failed.is_incomplete), (MAX_IMAGES, true));
        failed.record(key("b", "0"), PUSH);
        assert!(failed.images[&key("b", "0")].is_pushed, "a known image can still be updated");
    }

    #[test]
    fn a_repeated_pull_is_in_each_report_and_hides_no_other_use() {
        let uses = RecentUses::default();
        for _ in 0..2 {
            for (repo, is_push) in [("a", false), ("a", false), ("a", true), ("b", true), ("b", false), ("c", false)] {
                uses.record(key(repo, "1"), is_push);
            }
            let (images, both) = (uses.take().images, ImageUse { is_pulled: true, is_pushed: true });
            assert_eq!(["a", "b", "c"].map(|repo| images[&key(repo, "1")]), [both, both, PULL]);
        }
        for image in 0..=MAX_IMAGES_PER_THREAD {
            uses.record(key("a", &image.to_string()), false);
        }
        assert_eq!(uses.pulled.lock().len(), MAX_IMAGES_PER_THREAD);
        assert_eq!(uses.take().images.len(), MAX_IMAGES_PER_THREAD + 1);
    }

    #[test]
    fn only_pushes_and_many_images_make_a_report_urgent() {
        let mut uses = ImageUses::default();
        for image in 1..MANY_IMAGES {
            uses.record(key("a", &image.to_string()), PULL);
        }
        assert!(!uses.is_urgent());
        uses.record(key("a", "0"), PULL);
        assert!(uses.is_urgent());
        let mut uses = ImageUses::default();
        uses.record(key("a", "0"), PUSH);
        assert!(uses.is_urgent());
    }

    #[test]
    fn a_report_is_due_after_its_interval_or_if_it_is_urgent() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let is_due = |schedule: &mut ReportSchedule, second, is_urgent, interval| {
            schedule.is_due(start + seconds(second), is_urgent, || seconds(interval))
        };
        let mut schedule = ReportSchedule::new(start);
        // The first report has a shorter interval, even if it is urgent.
        for (second, is_urgent, expected) in [(0, true, false), (9, true, false), (10, false, true)] {
            assert_eq!(is_due(&mut schedule, second, is_urgent, 600), expected, "after {second} s");
        }
        schedule.reported(start + seconds(10), false);
        for (second, is_urgent, expected) in
            [(11, false, false), (12, true, true), (609, false, false), (610, false, true)]
        {
            assert_eq!(is_due(&mut schedule, second, is_urgent, 600), expected, "after {second} s");
        }
        // A new rule about a short time takes effect soon.
        schedule.reported(start + seconds(610), false);
        let due = (611..).find(|second| is_due(&mut schedule, *second, false, if *second < 630 { 600 } else { 1 }));
        assert!(due.is_some_and(|second| second <= 650), "{due:?}");
    }

    #[test]
    fn a_pull_is_reported_once_a_day_and_a_push_always() {
        let mut registry = TestRegistry::new();
        registry.push("a", "1", &[("layer", 1)], &["v1"]);
        let repo = query::repo(&registry.state, &"a".parse().unwrap()).unwrap().unwrap().id;
        let place = ManifestPlace { repo, digest: digest("1") };
        let unknown = |registry: &TestRegistry, used| {
            let images = [(key("a", "1"), used), (key("unknown", "1"), used)].into();
            let uses = ImageUses { images, ..ImageUses::default() };
            unknown_uses(&registry.state, NodeId(1), &uses, registry.now_ms).unwrap()
        };
        assert_eq!(unknown(&registry, PULL), UnknownUses { images: vec![(place, false)], known_ms: 0 });
        let reported_ms = registry.now_ms;
        let record =
            DeletionCommand::RecordPulls { pulled: vec![place], pushed: Vec::new(), reported_ms, counts: None };
        registry.run(Command::Deletion(Box::new(record)));
        registry.now_ms += PULL_INTERVAL_MS - 1;
        assert_eq!(unknown(&registry, PULL), UnknownUses { images: Vec::new(), known_ms: reported_ms });
        assert_eq!(unknown(&registry, PUSH).images, [(place, true)]);
        registry.now_ms += 1;
        assert_eq!(unknown(&registry, PULL).images, [(place, false)]);
    }

    #[test]
    fn reports_begin_with_the_recorded_start_and_follow_the_shortest_rule() {
        let mut registry = TestRegistry::new();
        let accepts = |node, incarnation| accepts_reports(&registry.state, (NodeId(node), incarnation)).unwrap();
        assert_eq!([accepts(1, 1), accepts(1, 2), accepts(2, 1)], [true, false, false]);
        assert_eq!(shortest_rule(&registry.state).unwrap(), None);
        for (prefix, rules) in
            [("a", ["untagged 8s", "expire * older 1s"]), ("b", ["expire * unused 5s", "untagged 7d"])]
        {
            let retention = Some(rules.map(|rule| parse_rule(rule).unwrap()).into());
            let row = LifecycleRow { retention, ..LifecycleRow::default() };
            let command =
                DeletionCommand::SetLifecycle { prefix: RepoPrefix::parse(prefix).unwrap(), row, expected: None };
            registry.run(Command::Deletion(Box::new(command)));
        }
        assert_eq!(shortest_rule(&registry.state).unwrap(), Some(5_000));
    }
}
