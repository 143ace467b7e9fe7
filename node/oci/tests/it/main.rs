//! Tests of the whole workspace. They are in this crate because it has the fewest dependencies and so compiles within
//! seconds.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod replay;
mod setup;
mod shared_build;
mod skips;
mod tidy;
