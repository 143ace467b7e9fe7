//! Measures access control. Reading order:
//!
//! - [`plan`]: size of the load;
//! - [`rates`], [`groups`] and [`revoke`]: the scenarios.

pub mod groups;
pub mod plan;
pub mod rates;
pub mod revoke;

use crate::compare::bench::Bench;
use plan::AccessPlan;

/// Runs the selected scenarios.
pub async fn scenarios(bench: &mut Bench<AccessPlan>) {
    bench.run("rates", rates::run).await;
    bench.run("groups", groups::run).await;
    bench.run("wan-revoke", revoke::run).await;
}
