//! Proves that deletion never removes a blob that an image needs, and leaves no garbage.
//!
//! - `metadata`: the replicated metadata as the world sees them, and the safeguards of the design.
//! - `world`: clients, the log, disks and time around them. `promises`: what must hold in every state of it.
//! - `small_state`: the metadata in a few bytes. `model`: explores all reachable states of a small world with it.
//! - `real_state`: the real apply. `simulation`: walks at random, and compares both after every entry.
//!
//! `buckets` tests regions with a bucket, and has a model of their deletion.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod buckets;
mod metadata;
mod model;
mod promises;
mod real_state;
mod simulation;
mod small_state;
mod world;
