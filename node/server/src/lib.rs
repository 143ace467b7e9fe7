//! A running node. [`assembly`] starts its layers, connects them, and stops them in reverse order.
//!
//! [`enrollment`], `bootstrap` and `boot` make it a member, [`listeners`] and `http_ports` open its ports, `trust`
//! renews its certificates, and [`telemetry`] installs logs, metrics and traces. Use cases belong to `registry`.

pub mod assembly;
mod boot;
mod bootstrap;
pub mod condition;
pub mod enrollment;
pub mod file_limit;
mod folder_history;
pub mod heap;
mod http_ports;
pub mod listeners;
mod log_lines;
pub mod master_key;
pub mod members;
pub mod memory_limit;
mod net;
mod peer_tls;
mod preload;
pub mod public_tls;
mod recorder;
mod recovery;
pub mod reload;
pub mod restart;
pub mod service_manager;
mod stop;
mod storage;
mod task_group;
pub mod telemetry;
mod trust;
