//! The bounded steps of rounds and purges: commands about a number of images, tags or blobs.

use super::writer::DeletionWriter;
use parking_lot::Mutex;
use portolan_consensus::{Consensus, TrialState};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::view::{RowWrite, View, ViewError, Writes};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::refused;
use portolan_registry_base::tasks::outcome;
use portolan_registry_base::telemetry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Longest time that the apply of a command should take where commits are quick. Each node delays all requests
/// meanwhile.
const MAX_APPLY: Duration = Duration::from_millis(1);
/// The same where commits take long, as between continents. There is only about one command per second, which would
/// otherwise delete a few blobs.
const MAX_APPLY_FAR: Duration = Duration::from_millis(10);
/// In between, the apply may take this fraction of a commit, for which each push waits anyway.
const APPLIES_PER_COMMIT: u32 = 20;
/// Number of items below which a command is not split, however long its apply takes. On a busy machine each apply seems
/// slow, and a log entry for each item would make it busier still.
const MIN_ITEMS: usize = 48;
/// Number of commands after which the pauses become longer. Small collections end quickly, and clients hardly notice
/// long ones.
const QUICK_COMMANDS: usize = 4;
/// Length of the longer pauses, relative to the command before.
const LONG_PAUSE: u32 = 3;
/// Minimum length of the longer pauses while somebody else writes too, unless a client waits for the deletion. A push
/// that meets a command waits for one more sync of the log, however short the command is. So only a few commands in a
/// second keep the latency of almost all pushes.
const PAUSE_FOR_OTHERS: Duration = Duration::from_millis(200);
/// Time for which a round makes these pauses. They limit it to a few hundred blobs per second, so it would never catch up
/// with clients that leave more.
const YIELDS_FOR: Duration = Duration::from_secs(3_600);

/// Reads the state, and proposes one command at a time.
#[derive(Clone)]
pub(super) struct DeletionSteps {
    consensus: Arc<Consensus>,
    writer: DeletionWriter,
    /// Duration of the last commit, in microseconds.
    commit_us: Arc<AtomicU64>,
    /// The pace after the last command. A large collection has many short steps.
    pace: Arc<Mutex<CommandPace>>,
    /// The changes of a dry run so far; `None` if the commands are proposed.
    rehearsed: Option<Arc<Mutex<Vec<Writes>>>>,
}

/// The effect that a command would have now.
enum CommandForecast {
    /// The command changes something. Contains the duration of its apply.
    Changes(Duration),
    Nothing,
    /// The apply would read a damaged row, and stop every node.
    Damaged(ViewError),
}

impl DeletionSteps {
    pub(super) fn new(consensus: &Arc<Consensus>, writer: &DeletionWriter) -> Self {
        Self {
            consensus: Arc::clone(consensus),
            writer: writer.clone(),
            commit_us: Arc::default(),
            pace: Arc::default(),
            rehearsed: None,
        }
    }

    /// Returns the same steps for a round that begins now, and that no client waits for.
    pub(super) fn in_background(&self) -> Self {
        let yields_until = Some(Instant::now() + YIELDS_FOR);
        let pace = CommandPace { yields_until, applied: self.applied(), ..CommandPace::default() };
        Self { pace: Arc::new(Mutex::new(pace)), ..self.clone() }
    }

    /// Returns steps that change only what they read themselves.
    pub(super) fn for_dry_run(&self) -> Self {
        Self { rehearsed: Some(Arc::default()), ..self.clone() }
    }

    pub(super) const fn is_dry_run(&self) -> bool {
        self.rehearsed.is_some()
    }

    /// Applies a command of a dry run.
    pub(super) async fn rehearse(&self, command: Command) -> Result<Outcome, RegistryError> {
        let (trial, rehearsed) = (TrialState::new(&self.consensus), self.rehearsed.clone().unwrap_or_default());
        let apply = move || {
            let mut before = rehearsed.lock();
            let (writes, outcome) = trial.apply(&before, command)?;
            before.push(writes);
            Ok::<_, ViewError>(outcome)
        };
        Ok(outcome(spawn_blocking(apply)).await??)
    }

    /// See [`DeletionWriter::now_ms`].
    pub(super) fn now_ms(&self) -> u64 {
        self.writer.now_ms()
    }

    /// Runs a read of the local state outside the async threads.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        if let Some(rehearsed) = self.rehearsed.clone() {
            let trial = TrialState::new(&self.consensus);
            return Ok(outcome(spawn_blocking(move || trial.read(&rehearsed.lock(), read))).await??);
        }
        let state = self.consensus.local();
        Ok(outcome(spawn_blocking(move || state.read(read))).await??)
    }

    /// Proposes commands about some items until nothing is left to do: as many per command as the nodes can apply
    /// within [`apply_limit`]. Skips and logs items with damaged rows. Pauses after each command, so that pushes get
    /// most of the time.
    pub(super) async fn carry_out<T: Clone>(
        &self,
        items: Vec<T>,
        command: impl Fn(Vec<T>) -> DeletionCommand,
    ) -> Result<DeletionProgress, RegistryError> {
        let mut total = DeletionProgress { is_complete: true, ..DeletionProgress::default() };
        while self.is_dry_run() {
            match self.rehearse(Command::Deletion(Box::new(command(items.clone())))).await? {
                Outcome::Deletion(progress) => {
                    add(&mut total, &progress);
                    if progress.is_complete {
                        return Ok(total);
                    }
                }
                Outcome::Refused(Refusal::Deletion(DeletionRefusal::Held { .. })) => return Ok(total),
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Ok(total),
            }
        }
        let (mut pending, mut size) = (vec![items], CommandSize::default());
        let mut pace = self.pace.lock().next_step();
        while let Some(items) = pending.pop() {
            let items = size.split(items, &mut pending);
            let next = command(items.clone());
            match self.forecast(next.clone()).await? {
                CommandForecast::Nothing => {}
                CommandForecast::Damaged(error) if items.len() <= 1 => {
                    tracing::error!(%error, command = next.name(), "skipping content with a damaged row");
                }
                // The damaged item is in one of the halves.
                CommandForecast::Damaged(_) => pending.extend(halves(items)),
                CommandForecast::Changes(apply_time) => {
                    let limit = apply_limit(Duration::from_micros(self.commit_us.load(Ordering::Relaxed)));
                    if !size.adapt(items.len(), apply_time, limit) {
                        pending.push(items);
                        continue;
                    }
                    let began = Instant::now();
                    let progress = self.propose(next).await?;
                    let commit_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
                    self.commit_us.store(commit_us, Ordering::Relaxed);
                    add(&mut total, &progress);
                    if !progress.is_complete {
                        // Shorter commands check fewer items that are done already.
                        pending.extend(halves(items));
                    }
                    let pause = pace.pause(began.elapsed(), self.applied());
                    *self.pace.lock() = pace;
                    sleep(pause).await;
                }
            }
        }
        Ok(total)
    }

    /// Index of the last log entry that this node has applied.
    fn applied(&self) -> u64 {
        *self.consensus.applied().borrow()
    }

    /// Keeps a round from proposing a command that changes nothing, or that would stop each node that applies it.
    async fn forecast(&self, command: DeletionCommand) -> Result<CommandForecast, RegistryError> {
        let trial = TrialState::new(&self.consensus);
        let apply = move || {
            let began = Instant::now();
            (trial.apply(&[], Command::Deletion(Box::new(command))), began.elapsed())
        };
        let (result, apply_time) = outcome(spawn_blocking(apply)).await?;
        match result {
            // Nothing else is left to remove from the trash.
            Ok((_, Outcome::Refused(Refusal::Deletion(DeletionRefusal::Held { .. })))) => Ok(CommandForecast::Nothing),
            Ok((_, Outcome::Refused(refusal))) => Err(refused(refusal)),
            Ok((writes, _)) if has_effect(&writes) => Ok(CommandForecast::Changes(apply_time)),
            Ok(_) => Ok(CommandForecast::Nothing),
            Err(error @ ViewError::Corrupt { .. }) => Ok(CommandForecast::Damaged(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// Proposes a command that removes no content.
    pub(super) async fn record(&self, command: DeletionCommand) -> Result<(), RegistryError> {
        if self.is_dry_run() {
            return Ok(());
        }
        let name = command.name();
        match self.writer.propose(command).await? {
            Outcome::Done => Ok(()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome(name)),
        }
    }

    async fn propose(&self, command: DeletionCommand) -> Result<DeletionProgress, RegistryError> {
        let name = command.name();
        match self.writer.propose(command).await? {
            Outcome::Deletion(progress) => {
                telemetry::collected_blobs().increment(u64::from(progress.blobs));
                telemetry::collected_bytes().increment(progress.bytes);
                Ok(progress)
            }
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome(name)),
        }
    }
}

/// The pauses between commands.
#[derive(Clone, Copy, Default)]
struct CommandPace {
    /// Time until which the steps make [`PAUSE_FOR_OTHERS`]. `None`: a client waits for the deletion.
    yields_until: Option<Instant>,
    /// Number of commands of this step so far.
    commands: usize,
    /// Number of commands of earlier steps.
    earlier_commands: usize,
    /// Index of the last log entry at the end of the last command.
    applied: u64,
}

impl CommandPace {
    const fn next_step(self) -> Self {
        Self { commands: 0, earlier_commands: self.earlier_commands + self.commands, ..self }
    }

    /// Returns the pause after a command that took this time. `applied`: index of the last log entry.
    fn pause(&mut self, duration: Duration, applied: u64) -> Duration {
        // One of the new entries is the command.
        let has_others = applied.saturating_sub(self.applied) > 1;
        (self.commands, self.applied) = (self.commands + 1, applied);
        let pause = if self.commands <= QUICK_COMMANDS { duration } else { duration.saturating_mul(LONG_PAUSE) };
        let is_large = self.earlier_commands + self.commands > QUICK_COMMANDS;
        let yields = self.yields_until.is_some_and(|until| Instant::now() < until);
        if is_large && yields && has_others { pause.max(PAUSE_FOR_OTHERS) } else { pause }
    }
}

/// Returns the longest time that the apply of a command should take, if a commit takes this time.
fn apply_limit(commit_time: Duration) -> Duration {
    (commit_time / APPLIES_PER_COMMIT).clamp(MAX_APPLY, MAX_APPLY_FAR)
}

/// The number of items of a command. It depends on the rows of the items, and on the machine.
struct CommandSize(usize);

impl Default for CommandSize {
    fn default() -> Self {
        Self(usize::MAX)
    }
}

impl CommandSize {
    /// Returns the items of the next command. The others are pending.
    fn split<T>(&self, mut items: Vec<T>, pending: &mut Vec<Vec<T>>) -> Vec<T> {
        if items.len() > self.0 {
            pending.push(items.split_off(self.0));
        }
        items
    }

    /// Learns from the duration of an apply. Returns whether it is short enough; otherwise the next command is shorter.
    fn adapt(&mut self, items: usize, apply_time: Duration, limit: Duration) -> bool {
        if apply_time > limit && items > MIN_ITEMS {
            let fitting = items as u128 * limit.as_nanos() / apply_time.as_nanos();
            self.0 = usize::try_from(fitting).unwrap_or(usize::MAX).max(MIN_ITEMS);
            return false;
        }
        if apply_time < limit / 2 {
            self.0 = self.0.saturating_mul(2);
        }
        true
    }
}

/// Splits items into two parts, the first one last. A single item stays whole.
fn halves<T>(mut items: Vec<T>) -> impl Iterator<Item = Vec<T>> {
    let rest = items.split_off(items.len().div_ceil(2));
    [rest, items].into_iter().filter(|part| !part.is_empty())
}

fn add(total: &mut DeletionProgress, progress: &DeletionProgress) {
    total.tags = total.tags.saturating_add(progress.tags);
    total.images = total.images.saturating_add(progress.images);
    total.blobs = total.blobs.saturating_add(progress.blobs);
    total.bytes = total.bytes.saturating_add(progress.bytes);
}

/// Whether an apply changes more than the rows that every apply changes.
fn has_effect(writes: &Writes) -> bool {
    writes.rows.iter().any(|write| {
        let (RowWrite::Put(family, key, _) | RowWrite::Delete(family, key)) = write;
        match family {
            Family::Dedupe => false,
            Family::Sys => key != key::CLOCK && key != key::REPLICA_DIGEST,
            _ => true,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{
        CommandPace, CommandSize, Duration, Instant, MAX_APPLY, PAUSE_FOR_OTHERS, QUICK_COMMANDS, YIELDS_FOR,
        apply_limit, halves,
    };

    #[test]
    fn the_halves_contain_each_item_once_and_get_shorter() {
        for (items, expected) in [
            (vec![], vec![]),
            (vec![1], vec![vec![1]]),
            (vec![1, 2], vec![vec![2], vec![1]]),
            (vec![1, 2, 3], vec![vec![3], vec![1, 2]]),
        ] {
            assert_eq!(halves(items).collect::<Vec<Vec<i32>>>(), expected);
        }
    }

    #[test]
    fn a_deletion_in_the_background_leaves_the_log_to_others_until_it_is_late() {
        let (duration, later) = (Duration::from_millis(4), Duration::from_millis(12));
        let now = Instant::now();
        for (yields_until, expected) in [(Some(now + YIELDS_FOR), PAUSE_FOR_OTHERS), (Some(now), later), (None, later)]
        {
            let mut pace = CommandPace { yields_until, applied: 10, ..CommandPace::default() };
            for command in 1..=QUICK_COMMANDS as u64 {
                assert_eq!(pace.pause(duration, 10 + 2 * command), duration);
            }
            let applied = pace.applied;
            assert_eq!(pace.pause(duration, applied + 2), expected);
            assert_eq!(pace.pause(duration, applied + 3), later, "nobody else has written since");
            assert_eq!(pace.pause(PAUSE_FOR_OTHERS, applied + 5), 3 * PAUSE_FOR_OTHERS, "a long command needs more");
        }
    }

    #[test]
    fn a_round_of_many_short_steps_leaves_the_log_to_others_too() {
        let duration = Duration::from_millis(4);
        let mut pace = CommandPace { yields_until: Some(Instant::now() + YIELDS_FOR), ..CommandPace::default() };
        let mut step_of_one_command = |entries: u64| {
            pace = pace.next_step();
            pace.pause(duration, pace.applied + entries)
        };
        for _ in 0..QUICK_COMMANDS {
            assert_eq!(step_of_one_command(2), duration);
        }
        assert_eq!(step_of_one_command(2), PAUSE_FOR_OTHERS);
        assert_eq!(step_of_one_command(1), duration, "nobody else has written since");
    }

    /// Applies all items on a machine that needs `item_time` for each, and returns the sizes of the commands.
    fn sizes(items: usize, item_time: Duration, commit_ms: u64) -> Vec<usize> {
        let (mut pending, mut size, mut found) = (vec![vec![0; items]], CommandSize::default(), Vec::new());
        while let Some(items) = pending.pop() {
            let items = size.split(items, &mut pending);
            let apply_time = item_time * u32::try_from(items.len()).unwrap_or(u32::MAX);
            if size.adapt(items.len(), apply_time, apply_limit(Duration::from_millis(commit_ms))) {
                found.push(items.len());
            } else {
                pending.push(items);
            }
        }
        found
    }

    #[test]
    fn a_command_has_as_many_items_as_the_nodes_apply_in_time() {
        for (items, item_time, expected) in [
            (0, MAX_APPLY, vec![0]),
            (1, MAX_APPLY * 9, vec![1]),
            (100, MAX_APPLY * 9, vec![48, 48, 4]),
            (100, MAX_APPLY / 100, vec![100]),
            (200, MAX_APPLY / 80, vec![80, 80, 40]),
        ] {
            assert_eq!(sizes(items, item_time, 2), expected, "{items} items, {item_time:?} each");
        }
    }

    #[test]
    fn commands_are_longer_where_commits_take_long() {
        for (commit_ms, expected) in [(0, 50), (20, 50), (100, 250), (200, 500), (5_000, 500)] {
            assert_eq!(sizes(1_000, MAX_APPLY / 50, commit_ms)[0], expected, "commits of {commit_ms} ms");
        }
    }

    #[test]
    fn a_single_slow_apply_does_not_leave_the_commands_short() {
        let mut size = CommandSize::default();
        assert!(!size.adapt(100, MAX_APPLY * 200, MAX_APPLY));
        assert_eq!(size.0, 48);
        for expected in [96, 192, 384] {
            assert!(size.adapt(size.0, MAX_APPLY / 100, MAX_APPLY));
            assert_eq!(size.0, expected);
        }
    }
}
