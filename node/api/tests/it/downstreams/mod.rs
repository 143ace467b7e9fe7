//! Downstreams, with a second cluster as the other registry. The tests that need a mock are black-box tests, beside
//! those of upstreams.

mod administration;
mod held;
mod pair;
mod restrictions;
mod selection;
