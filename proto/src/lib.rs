//! Messages and gRPC stubs for the calls between nodes, generated from `portolan/v1/*.proto`.
//!
//! This crate contains no other code. Only `node/peer` uses it, and converts its types to those that other crates use.

/// Version 1 of the messages. Fields are only added; a change that is not possible in this way needs another version.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code")]
pub mod v1 {
    tonic::include_proto!("portolan.v1");
}

pub use prost::Message;
