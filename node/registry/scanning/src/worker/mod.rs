//! The work of a scanning node. It follows from the state alone, so a restart or another owner continues it.
//!
//! ```text
//! tag of the database ──▶ databases ──▶ row of this node
//! events, requests, a walk over all manifests ──▶ feeder ──▶ queue ──▶ job ──▶ SBOM, report or failure
//! ```
//!
//! `setup`: what all parts share. `plan`: the next step for an image. `steps`: those that run Trivy. `leftovers`:
//! the files of interrupted jobs. `probe`: whether Trivy works.

mod databases;
mod feeder;
mod job;
mod leftovers;
mod plan;
mod probe;
mod queue;
mod setup;
mod steps;

pub(crate) use databases::database_layer;
pub use setup::WorkerSetup;

use databases::DatabaseKeeper;
use feeder::QueueFeeder;
use job::JobRunner;
use portolan_meta::row::NodeRole;
use portolan_workers::WorkerSet;
use setup::{JOBS, ScanningNode};
use std::sync::Arc;

/// Returns false if this node does not scan.
pub(crate) fn start(setup: WorkerSetup, workers: &WorkerSet) -> bool {
    // A killed node leaves plain layers here, and may return with `scan.work_dir`, or without Trivy.
    leftovers::remove_jobs_or_warn(&setup.data_dir.join(JOBS));
    let Some(program) = setup.config.trivy.clone().filter(|path| !path.as_os_str().is_empty()) else { return false };
    if setup.layers.consensus.role() != NodeRole::Full {
        tracing::warn!("scan.trivy has no effect, because only a full node scans");
        return false;
    }
    let (jobs, node) = (setup.config.jobs, Arc::new(ScanningNode::new(setup, program)));
    let (databases, queue) = (Arc::new(DatabaseKeeper::new(&node)), Arc::default());
    workers.controller_of("scan_databases", &databases, DatabaseKeeper::step);
    workers.controller_of("scan_queue", &Arc::new(QueueFeeder::new(&node, &queue)), QueueFeeder::step);
    let runner = Arc::new(JobRunner::new(node, databases, queue));
    for _ in 0..jobs {
        workers.controller_of("scan_jobs", &runner, JobRunner::step);
    }
    true
}
