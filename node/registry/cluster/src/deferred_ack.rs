//! Lets the pushes of a new cluster wait for two regions, as soon as it has three. Before that they would all fail.
//!
//! The intention is a file of the first node, not a row: without that node, the other regions cannot join anyway.

use portolan_meta::command::Command;
use portolan_meta::placement::Topology;
use portolan_meta::policy::{PolicyRow, RepoPrefix};
use portolan_meta::row::AckPolicy;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateServices;
use portolan_registry_base::tasks::unless_leaderless;
use portolan_workers::WorkerSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

pub struct DeferredAck {
    state: StateServices,
    file: PathBuf,
    is_waiting: AtomicBool,
}

impl DeferredAck {
    /// With these, pushes survive the loss of any one.
    pub const REGIONS: usize = 3;

    pub fn start(state: &StateServices, data_dir: &Path, workers: &WorkerSet) -> Arc<Self> {
        let file = data_dir.join("deferred-ack");
        let own = Arc::new(Self { state: state.clone(), is_waiting: file.exists().into(), file });
        workers.controller_of("deferred_ack", &own, async |own| unless_leaderless(own.step().await).map(|()| INTERVAL));
        own
    }

    /// # Errors
    /// Fails if the file cannot be written.
    pub fn begin(&self) -> io::Result<()> {
        portolan_durable::replace(&self.file, b"", 0o600)?;
        self.is_waiting.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub fn notice(&self) -> Option<String> {
        let text =
            "pushes wait for only one region until the first node has seen three up; run any remaining join command";
        self.is_waiting.load(Ordering::Relaxed).then(|| text.to_owned())
    }

    async fn step(&self) -> Result<(), RegistryError> {
        if !self.is_waiting.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (topology, prefix) = (self.state.reader.linearizable().await?.read(Topology::read)?, RepoPrefix::default());
        let policies = topology.policies();
        let own = policies.iter().find(|(known, _)| **known == prefix).map(|(_, row)| row.clone()).unwrap_or_default();
        // The choice of an operator stays.
        if own.ack.is_none() {
            if topology.all_regions().filter(|region| topology.full_nodes_up(region) > 0).count() < Self::REGIONS {
                return Ok(());
            }
            let is_narrow = |row: &PolicyRow| {
                row.regions.as_ref().and_then(|regions| regions.named()).is_some_and(|named| named.len() < 2)
            };
            // A prefix that was limited to one region meanwhile has to remain writable. Wider prefixes below it must
            // not inherit that exception, so the longest ones come first.
            let narrow: Vec<_> = policies.iter().filter(|(_, row)| is_narrow(row)).map(|(prefix, _)| prefix).collect();
            let exceptions = policies.iter().filter(|(below, row)| {
                row.regions.is_some()
                    && policies.below(below).ack.is_none()
                    && narrow.iter().any(|above| above.contains(below))
            });
            if let Some((below, row)) = exceptions.max_by_key(|(below, _)| below.as_str().len()) {
                return self.set_ack(below, row, if is_narrow(row) { 1 } else { 2 }).await;
            }
            self.set_ack(&prefix, &own, 2).await?;
        }
        match portolan_durable::remove(&self.file) {
            Ok(()) => self.is_waiting.store(false, Ordering::Relaxed),
            Err(error) => tracing::warn!(%error, file = %self.file.display(), "cannot remove a file"),
        }
        Ok(())
    }

    async fn set_ack(&self, prefix: &RepoPrefix, row: &PolicyRow, regions: u32) -> Result<(), RegistryError> {
        let policy = PolicyRow { ack: Some(AckPolicy { regions, copies: 1 }), ..row.clone() };
        self.state.writer.commit(Command::SetPolicy { prefix: prefix.clone(), policy }).await?;
        tracing::info!(%prefix, regions, "the regions have joined; set the ack policy");
        Ok(())
    }
}
