//! Refuses requests that would exceed a limit of the node, before they take its memory or its time.
//!
//! - `request_limits`, `concurrency`: concurrent requests, uploads and downloads.
//! - `rates`: the rate of each user or robot.
//! - `request_body`: the size of a body that is read into memory.

pub mod concurrency;
pub(crate) mod rates;
pub mod request_body;
pub(crate) mod request_limits;
