//! Measures changes of the members of a cluster: its creation, joins, and the removal of its leader; and a node with
//! many manifests. Reading order:
//!
//! - [`plan`]: size of the load; [`cluster`]: joins to a cluster; [`writes`]: writes at fixed times;
//!   [`fill`]: a node with many manifests;
//! - [`create`], [`join`], [`tenth`], [`remove`] and [`growth`]: the scenarios.

pub mod cluster;
pub mod create;
pub mod fill;
pub mod growth;
pub mod join;
pub mod plan;
pub mod remove;
pub mod tenth;
pub mod writes;

use crate::compare::bench::Bench;
use plan::MembersPlan;

/// Runs the selected scenarios.
pub async fn scenarios(bench: &mut Bench<MembersPlan>) {
    bench.run("create", create::run).await;
    bench.run("join", join::run).await;
    bench.run("tenth", tenth::run).await;
    bench.run("remove", remove::run).await;
    // It takes ten minutes and 15 GB of disk space.
    if bench.selection.names("growth") {
        bench.run("growth", growth::run).await;
    }
}
