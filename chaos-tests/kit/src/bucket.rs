//! Servers for object storage on loopback: [`Minio`] for S3, behind a [`BucketProxy`] that counts requests
//! and injects faults, and [`Azurite`] for Azure.

mod azurite;
mod minio;
mod proxy;
mod wire;

pub use azurite::Azurite;
pub use minio::Minio;
pub use proxy::{BucketFault, BucketProxy, RequestCounts};
pub use wire::StoredObject;
