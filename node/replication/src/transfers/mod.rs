//! One transfer of one blob into a growing file. Several streams fill the file in parallel, and the ranges that readers
//! wait for come first. `fetch` begins and ends the transfers of the node.
//!
//! - `transfer`: the state that the readers and the streams share.
//! - `segments`, `demand`: the remaining bytes, and the ranges of waiting readers.
//! - `fill`: the streams that write the file.

pub(crate) mod demand;
pub(crate) mod fill;
pub(crate) mod segments;
pub(crate) mod transfer;
