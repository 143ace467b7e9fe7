//! Removes safeguards from a node on purpose, to test the black-box tests.
//!
//! A test suite that has never failed proves nothing. Each [`Sabotage`] removes one safeguard of the node, and an
//! invariant of the tests has to detect it. The code of each safeguard has an `if` with [`is`], which is false unless
//! the process has called [`arm`]. Only the main function of `portolan-sabotaged` does (`chaos-tests/sabotaged/`). So
//! the tests run exactly the code that is released, and nothing in the environment or configuration of `portolan` can
//! remove a safeguard. `portolan` runs no node if the variable is set.
//!
//! ```text
//! cargo build --release -p portolan -p portolan-sabotaged
//! PORTOLAN_SABOTAGE=skip-fsync target/release/portolan-sabotaged dev
//! ```
//!
//! `dev` starts all nodes from its own binary, so all nodes of such a cluster have the same sabotage. `--version`, and
//! the versions in `GET /api/v1/cluster`, end with `SABOTAGED (skip-fsync)`.
//!
//! [`Sabotage`] describes each removed safeguard and its effect on clients.
//!
//! Nodes keep small blobs in memory, which hides damaged and missing files. Set `reads.cache_bytes` to 0 to detect
//! them.
//!
//! This crate does not contain the effects. They are in the code of each safeguard, marked by comments with
//! "Sabotaged:".
//!
//! Reading order: [`safeguard`] has the names, [`selection`] reads the selected one.

pub mod safeguard;
pub mod selection;

pub use safeguard::{Sabotage, UnknownSabotage};
pub use selection::{VARIABLE, arm, is, is_armed, selected};
