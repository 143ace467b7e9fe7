//! What a serving node and the commands for operators share.
//!
//! [`error`] has the messages and exit codes, [`shutdown`] the signals. [`config_file`] and [`setup`] turn a
//! configuration into the settings of a start, and [`sabotage`] keeps the two binaries apart.

pub mod admin;
pub mod client_error;
pub mod config_file;
pub mod docker_config;
pub mod error;
pub mod restored_data;
pub mod sabotage;
pub mod setup;
pub mod shutdown;
