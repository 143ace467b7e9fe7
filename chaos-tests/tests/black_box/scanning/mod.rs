//! Vulnerability scans: with the real Trivy, and with scripts in its place for what it should not do.

mod coverage;
mod faults;
pub(crate) mod fixtures;
mod gates;
mod reports;
mod scale;
