//! Replays the inputs of the fuzz target in `node/oci/fuzz`, with the same properties.

#[path = "../../oci/fuzz/properties/corpus.rs"]
mod corpus;
#[path = "../../oci/fuzz/properties/bucket.rs"]
mod properties;

#[test]
fn inputs_of_the_fuzz_target_satisfy_all_properties() {
    corpus::replay(concat!(env!("CARGO_MANIFEST_DIR"), "/../oci/fuzz").as_ref(), "bucket", properties::check);
}
