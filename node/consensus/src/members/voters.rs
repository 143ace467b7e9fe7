//! The selection of voters is a pure function of the candidates, the current voters and the settings:
//! - [`VoterCandidate`]: a member as the leader sees it;
//! - [`plan_voters`]: the voters that the cluster should have next, and why;
//! - [`check_change`]: whether a change of the voters is safe, whether planned or made by an operator;
//! - [`fault_tolerance`]: the failures that the voters survive;
//! - [`better_leaders`]: the voters that should lead instead of the current leader.

mod candidate;
mod check;
mod leader;
mod plan;
mod selection;
#[cfg(test)]
mod tests;
mod tolerance;

pub use candidate::{CandidateHealth, VoterCandidate};
pub use check::{VoterObjection, check_change};
pub use leader::{LeaderRank, better_leaders};
pub use plan::{VoterPlan, VoterPlanReason, plan_voters};
pub use tolerance::{FaultTolerance, fault_tolerance};
