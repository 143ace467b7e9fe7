//! The binary under test.

use std::path::PathBuf;

/// `PORTOLAN_BIN`, or the binary next to this program, or in the build folder that contains a test program.
#[must_use]
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("PORTOLAN_BIN") {
        return path.into();
    }
    let program = std::env::current_exe().unwrap_or_default();
    // Test programs are in `build/CRATE/HASH/out`, four folders below the binary.
    let mut beside = program.ancestors().skip(1).take(5).map(|folder| folder.join("portolan"));
    beside.find(|path| path.is_file()).unwrap_or_else(|| "portolan".into())
}
