//! Tests of apply, one file per area. `world` is the state for the tests, and `invariants` checks it after each step.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod access;
mod admins;
mod automatic;
mod blob;
mod cache_gates;
mod children;
mod conditions;
mod decisions;
mod dedupe;
mod delegation;
mod delete;
mod deletion;
mod events;
mod founding;
mod gates;
mod invariants;
mod join;
mod keyring;
mod lease;
mod level;
mod limits;
mod location;
mod maintenance;
mod manifest;
mod member;
mod mirrors;
mod node;
mod property;
mod recovery;
mod removal;
mod repair;
mod rights;
mod scans;
mod settings;
mod stats;
mod trust;
mod unwritable;
mod upstreams;
mod world;
