//! Serves a blob to a client or to another node, wherever its bytes are: in a local file, in a transfer that is still
//! running, or only on other nodes.
//!
//! - `open`: the entry point for pulls, which chooses among the following readers.
//! - `follow`, `steer`: read a running transfer, from its beginning or in a range.
//! - `passthrough`, `direct`, `read_ahead`: forward bytes that this node cannot or must not store, with bounded memory.
//! - `ranged`: reads a range from any of these.
//! - `prefetch`: fetches the later layers of an image before a client requests them.
//! - `serve`: answers the reads of other nodes.
//! - `duplicate`: verifies the copies of a blob that a client uploads again.

mod direct;
pub(crate) mod duplicate;
mod follow;
pub(crate) mod open;
pub(crate) mod passthrough;
pub(crate) mod prefetch;
pub(crate) mod ranged;
pub(crate) mod read_ahead;
pub(crate) mod serve;
mod steer;
