//! Sizes, rates, durations and times as text: `10GiB`, `200Mbit/s`, `1h30m`.
//!
//! Configuration, command line, API, logs, tests and benchmarks all use these functions, so a value that one of them
//! prints can be given to another. Only a number with a fixed unit needs none of them.
//!
//! In reading order:
//! - [`parse`]: from text;
//! - [`exact`]: to text that parses to the same value;
//! - [`rounded`]: to text for people, with about three digits;
//! - [`time`]: dates and times of day;
//! - [`network`]: networks such as `10.0.0.0/8`;
//! - [`text`]: texts of other people, for terminals.

pub mod exact;
pub mod network;
pub mod parse;
pub mod rounded;
pub mod text;
pub mod time;

#[cfg(test)]
mod tests;
