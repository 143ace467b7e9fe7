//! Replays the inputs of the fuzz targets.

#[path = "../../../oci/fuzz/properties/corpus.rs"]
mod corpus;
#[path = "../../../oci/fuzz/properties/delta_blob.rs"]
mod delta_blob;
#[path = "../../../oci/fuzz/properties/delta_segment.rs"]
mod delta_segment;

#[test]
fn inputs_of_the_fuzz_targets_satisfy_all_properties() {
    let fuzz = concat!(env!("CARGO_MANIFEST_DIR"), "/../oci/fuzz").as_ref();
    corpus::replay(fuzz, "delta_blob", delta_blob::check);
    corpus::replay(fuzz, "delta_segment", delta_segment::check);
}
