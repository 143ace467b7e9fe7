//! The services of the two HTTP ports of a node: the public port for clients, and the ops port for monitoring.
//!
//! - `public_service`, `cors`, `health`: the public port.
//! - `starting`: the public port until the node has started.
//! - `ops`: the ops port.

mod cors;
mod health;
pub(crate) mod ops;
pub(crate) mod public_service;
pub(crate) mod starting;
