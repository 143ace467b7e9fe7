//! `portolan`: runs a node or a whole development cluster, and has the commands for operators.

use std::process::ExitCode;

// Only their features matter: see Cargo.toml.
use {chrono as _, nix as _, rand09 as _, subtle as _};

fn main() -> ExitCode {
    portolan::main()
}
