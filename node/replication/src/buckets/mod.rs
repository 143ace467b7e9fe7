//! The buckets of this node's region. [`portolan_meta::storage`] has the rules that make deletion safe.
//!
//! - `clients`: the connections, and what this node has observed.
//! - `owner`: their markers. `stored_keys`: their data keys.
//! - `faults`: the failures of real operations. `health`: probes the buckets, and commits the result.
//! - `suspects`: the objects that this node doubts.
//! - `reader`, `writer`: objects as a source, and as a target.
//! - `upkeep`: deletes, lists, verifies and converts objects.
//! - `backlog`: the bytes that wait for their conversion.

pub(crate) mod backlog;
pub(crate) mod clients;
mod faults;
pub(crate) mod health;
mod owner;
pub(crate) mod reader;
mod stored_keys;
mod suspects;
pub(crate) mod upkeep;
pub(crate) mod writer;
