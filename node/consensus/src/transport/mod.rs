//! Sends Raft's messages to the other nodes through `portolan-peer`. `handle::server` receives them.
//!
//! - `network`: openraft's network traits.
//! - `pipeline`: the flow control of appends.
//! - `announcer`: reports to a follower what the leader has fsynced.
//! - `unreachable_followers`: ends the backoff for a follower that is back.

mod announcer;
pub(crate) mod network;
mod pipeline;
pub(crate) mod unreachable_followers;
