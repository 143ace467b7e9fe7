//! The commands that run a node or work with its files.

pub(crate) mod backup;
mod blocked_pushes;
pub(crate) mod config;
pub(crate) mod create;
mod demo;
pub(crate) mod dev;
pub(crate) mod drill;
pub(crate) mod init;
pub(crate) mod join;
mod local_cluster;
mod new_node;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod serve;
