//! Chaos tests: real `portolan` processes, real clients, and faults. The invariants check the promises of the design.
//!
//! `portolan-test-kit` has the test clusters, the emulated WAN and the charts. The only crate of the node that is used
//! here is `oci`, for digests, so that a test sees exactly what a user sees. Reading order:
//!
//! - [`workload`] simulates clients, and [`run_content`] has the content that they should see;
//! - [`faults`] has the kinds of faults, [`fault`] is one of them with its arguments, and [`schedule`] plans them;
//! - [`history`] records the responses to clients, [`invariants`] check them, and [`shrink`] prints the shortest
//!   history that shows a violation, found by [`delta_debugging`];
//! - [`report`] writes the report of a run;
//! - [`scenario`] defines a named run, [`scenarios`] lists all of them, and [`run`] executes one, for the program
//!   `portolan-chaos`; [`run_bucket`] is its bucket, if it has one, and [`release_content`] has the images of its pipeline;
//! - [`sabotage`] verifies that the invariants detect broken promises.

pub mod delta_debugging;
pub mod fault;
pub mod faults;
pub mod history;
pub mod invariants;
pub mod receiver;
pub mod release_content;
pub mod report;
pub mod run;
pub mod run_bucket;
pub mod run_content;
pub mod sabotage;
pub mod scenario;
pub mod scenarios;
pub mod schedule;
pub mod shrink;
pub mod workload;

pub use portolan_test_kit::{Error, Result};
