//! Tests of the stored formats. The tests of the rules are in the crate `apply`.

mod released;
