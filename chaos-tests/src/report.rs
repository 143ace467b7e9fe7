//! The report of a run: one page for people, and the same figures as JSON. Pure except for [`Report::write`]. Reading
//! order:
//!
//! - [`run`] has the facts about a run that are not evidence, and [`figures`] everything that the report shows;
//! - [`calls`] classifies calls as pulls, pushes and failures, and describes them;
//! - [`series`] has the figures over time, and [`impact`] the effect of each kind of fault on clients, from the gaps of
//!   [`acks`]; [`periods`] shows whether a cluster ages;
//! - [`page`] is the page: `svg` draws its timeline with `curves`, `spacetime` the calls of a violation, `tables` its
//!   tables, and `colors` has the colors of regions and faults;
//! - [`json`] writes and reads the files;
//! - [`table`] is the summary for a terminal, and [`dr`] the table of DR numbers of several runs.

pub mod acks;
pub mod calls;
mod colors;
mod curves;
pub mod dr;
pub mod figures;
pub mod impact;
pub mod json;
pub mod page;
pub mod periods;
pub mod run;
pub mod series;
mod spacetime;
mod svg;
pub mod table;
mod tables;

#[cfg(test)]
mod sample;
#[cfg(test)]
mod tests;

pub use figures::Report;
pub use run::{InvariantCheck, Run};
