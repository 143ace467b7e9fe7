//! The HTTP server: accepts connections, bounds their number and their idle time, and closes them without losing a
//! response. It knows no routes; `ports` has the services that it runs.
//!
//! - `incoming`, `serve`, `service`: from a TCP port to the service of that port.
//! - `connections`, `activity`, `connection_traffic`, `stall`: find idle and stalled clients.
//! - `body`, `deferred`, `linger`: send a blob, run work after a response, and close.
//! - `client_info`: the client of a request.

mod activity;
pub(crate) mod body;
pub mod client_info;
mod connection_traffic;
mod connections;
pub(crate) mod deferred;
pub(crate) mod incoming;
mod linger;
pub(crate) mod serve;
pub(crate) mod service;
mod stall;
