//! Replays the inputs of the fuzz target `cipher`.

#[path = "../../../oci/fuzz/properties/cipher.rs"]
mod cipher;
#[path = "../../../oci/fuzz/properties/corpus.rs"]
mod corpus;

#[test]
fn inputs_of_the_fuzz_target_satisfy_all_properties() {
    corpus::replay(concat!(env!("CARGO_MANIFEST_DIR"), "/../oci/fuzz").as_ref(), "cipher", cipher::check);
}
