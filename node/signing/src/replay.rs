//! Replays the signatures that the fuzz target in `node/oci/fuzz` has found, with the same properties.

#[path = "../../oci/fuzz/properties/corpus.rs"]
mod corpus;
#[path = "../../oci/fuzz/properties/notation.rs"]
mod notation;
#[path = "../../oci/fuzz/properties/refusal.rs"]
mod refusal;
#[path = "../../oci/fuzz/properties/signature.rs"]
mod signature;

use crate as signing;
use std::path::Path;

#[test]
fn inputs_of_the_fuzz_target_satisfy_all_properties() {
    let fuzz = concat!(env!("CARGO_MANIFEST_DIR"), "/../oci/fuzz");
    corpus::replay(Path::new(fuzz), "signature", signature::check);
    corpus::replay(Path::new(fuzz), "notation", notation::check);
}
