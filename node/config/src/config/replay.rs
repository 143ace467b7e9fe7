//! Replays the configurations that the fuzz target in `node/oci/fuzz` has found, with the same properties.

#[path = "../../../oci/fuzz/properties/corpus.rs"]
mod corpus;

use super::properties::{check, write_certificate_files};
use std::path::Path;

#[test]
fn inputs_of_the_fuzz_target_satisfy_all_properties() {
    let certificates = tempfile::tempdir().expect("a temporary folder");
    write_certificate_files(certificates.path()).expect("files in a temporary folder");
    let fuzz = concat!(env!("CARGO_MANIFEST_DIR"), "/../oci/fuzz");
    corpus::replay(Path::new(fuzz), "config", |input| check(input, certificates.path()));
}
