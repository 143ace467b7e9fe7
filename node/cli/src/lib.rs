//! The command line, and the commands that are clients of the admin API.
//!
//! [`cli`] defines the arguments of all commands, and [`commands`] runs them. [`endpoint_request`] creates their
//! requests, and [`client`] sends these with [`credentials`]. Commands that run a node or open its data belong to the
//! crate `portolan`.

pub mod cli;
pub mod client;
pub mod commands;
pub mod credentials;
pub mod endpoint_request;
#[doc(hidden)]
pub mod fake_node;
mod known_servers;
mod lenient;
pub mod member_client;
pub mod node_connection;
pub mod node_route;
mod printable_report;
pub mod request;
mod response_warnings;
