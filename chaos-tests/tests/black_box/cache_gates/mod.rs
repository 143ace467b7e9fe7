//! Gates on caches, with docker-registry as the upstream, and with cosign, Trivy and current clients.
//!
//! An image that must be refused meets a minimum age of an hour or more, which the test shortens later. So a slow
//! machine changes no result.

mod age;
mod costs;
mod dry_runs;
mod engines;
mod findings;
mod outages;
mod platforms;
mod setup;
mod signatures;
