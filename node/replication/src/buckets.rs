//! The buckets of this node's region. [`portolan_meta::storage`] has the rules that make deletion safe.
//!
//! - `clients`: the connections, and what this node has observed.
//! - `health`: probes them, and commits the result.
//! - `reader`, `writer`: objects as a source, and as a target.
//! - `upkeep`: deletes, lists, verifies and converts objects.
//! - `backlog`: the bytes that wait for their conversion.

pub(crate) mod backlog;
pub(crate) mod clients;
pub(crate) mod health;
pub(crate) mod reader;
pub(crate) mod upkeep;
pub(crate) mod writer;
