//! Fuzz target for the configuration of a node, from the file and the environment. It includes the config module of the
//! binary. The crates in `settings` replace those whose settings the module imports.
#![no_main]

#[allow(dead_code, unused_imports, reason = "the target uses only a part of the module")]
#[path = "../../../config/src/config/mod.rs"]
mod config;
#[path = "../../../config/src/config/properties.rs"]
mod properties;

use std::path::PathBuf;
use std::sync::LazyLock;

/// Replaces the module of the binary. The target has no files of other users.
mod data_dir {
    use std::io;
    use std::path::Path;

    pub(crate) fn ownership_problem(_: &Path, _: &str) -> Option<io::Error> {
        None
    }
}

/// Folder with the certificates that the configurations refer to.
static CERTIFICATES: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = std::env::temp_dir().join("portolan-fuzz-config");
    properties::write_certificate_files(&folder).expect("cannot write to the temporary folder");
    folder
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| properties::check(input, &CERTIFICATES));
