//! Reads the metadata for backups, and begins a cluster again from a backup or after the loss of a majority.
//!
//! - `export`: reads the state and the log.
//! - `log_position`, `survey`: the end of the own log, and of the logs of all members.
//! - `founding`: begins a cluster with a state on disk.
//! - `epoch`: lets only one of several recoveries do so.

pub(crate) mod epoch;
pub(crate) mod export;
pub(crate) mod founding;
pub(crate) mod log_position;
pub(crate) mod survey;
