//! Makes the copies that policies require on this node, without a pull. There is no stored queue: after a restart,
//! `planning` finds the same missing copies again.
//!
//! - `worker`: fetches the missing copies in the order of their urgency.
//! - `batch`: fetches many small blobs in one stream.
//! - `mirrored`: records the copies that arrive during the upload of their blob.
//! - `durability`: waits until blobs satisfy an ack policy.
//! - `late`: copies on disks while a bucket is slow.

pub(crate) mod batch;
pub(crate) mod durability;
pub(crate) mod late;
pub(crate) mod mirrored;
pub(crate) mod worker;
