//! Regions with a bucket, on the real apply. `races` is the model of their deletion rules.

mod cluster;
mod conversion;
mod objects;
mod owners;
mod placement;
mod races;
mod stages;
