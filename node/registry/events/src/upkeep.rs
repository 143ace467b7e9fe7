//! The leader announces replicated images, and removes old events.

use crate::service::EventService;
use portolan_meta::command::Command;
use portolan_meta::events::{self, EventRow, FeedCommand, MARKS_PER_COMMAND};
use portolan_meta::view::View;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::replicated_in;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
/// While a region is down, the checks take at most a tenth of a processor.
const PAUSE_FACTOR: u32 = 10;

impl EventService {
    pub(crate) async fn keep_feed(self: Arc<Self>) -> Result<Duration, RegistryError> {
        if !self.consensus.status().is_leader() || self.state.reader.is_cut_off() {
            return Ok(INTERVAL);
        }
        let own = Arc::clone(&self);
        let step = async {
            let plan = move || own.state.reader.local().read(|view| plan(view, &mut own.examined.lock()));
            let (commands, pause) = self.state.long_reads.run(plan).await??;
            for command in commands {
                self.state.writer.commit(Command::Feed(command)).await?;
            }
            Ok(pause)
        };
        match step.await {
            Err(RegistryError::NoQuorum | RegistryError::Busy(_) | RegistryError::Stopping) => Ok(INTERVAL),
            result => result,
        }
    }
}

/// Returns the commands of one step, and the pause after them.
fn plan(view: &dyn View, examined: &mut Option<EventRow>) -> Result<(Vec<FeedCommand>, Duration), RegistryError> {
    let (began, mut by_regions) = (Instant::now(), BTreeMap::<_, Vec<_>>::new());
    for event in candidates(view, examined)? {
        if let (Some(repo), Some(tag), Some(digest)) = (event.repo, event.tag, event.digest)
            && let Some(regions) = replicated_in(view, &repo, &digest)?
        {
            by_regions.entry(regions).or_default().push((repo, tag, event.id.number));
        }
    }
    let mut commands = Vec::from_iter(events::needs_trim(view)?.then_some(FeedCommand::Trim));
    let has_more = !commands.is_empty() || by_regions.values().flatten().count() >= MARKS_PER_COMMAND;
    for (regions, tags) in by_regions {
        let parts = tags.chunks(MARKS_PER_COMMAND);
        commands
            .extend(parts.map(|tags| FeedCommand::MarkReplicated { regions: regions.clone(), tags: tags.to_vec() }));
    }
    Ok((commands, if has_more { Duration::ZERO } else { INTERVAL.max(PAUSE_FACTOR * began.elapsed()) }))
}

/// The next page of pending moves. If there are several pages, also the newest moves, so that they need not queue.
fn candidates(view: &dyn View, examined: &mut Option<EventRow>) -> Result<Vec<EventRow>, RegistryError> {
    let mut moves = events::pending(view, examined.as_ref())?;
    let before = std::mem::replace(examined, moves.get(MARKS_PER_COMMAND - 1).cloned());
    if before.is_some() || examined.is_some() {
        let from = events::range(view)?.last.number.saturating_sub(MARKS_PER_COMMAND as u64);
        for (repo, tag) in
            events::after(view, from, MARKS_PER_COMMAND)?.into_iter().filter_map(|event| event.repo.zip(event.tag))
        {
            moves.extend(events::pending_of(view, &repo, &tag)?);
        }
    }
    moves.sort_by_key(|event| event.id.number);
    moves.dedup();
    Ok(moves)
}
