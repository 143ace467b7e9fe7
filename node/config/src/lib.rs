//! The configuration of a node, and the files and addresses that it names. Nothing here starts a node.
//!
//! [`config`] reads and checks it, [`data_dir`] and [`peer_files`] open its files, and [`own_node`] finds the node of
//! this machine. [`text_file`] reads the files of operators.

pub mod config;
pub mod data_dir;
pub mod own_address;
pub mod own_node;
pub mod peer_files;
pub mod service_variables;
pub mod text_file;

pub use config::master_key;
