//! Servers for object storage on loopback: [`Minio`] for S3, behind a [`BucketProxy`] that counts requests
//! and injects faults, [`Seaweed`] as a second S3 server, and [`Azurite`] for Azure.

mod azurite;
mod minio;
mod proxy;
mod s3;
mod seaweed;
mod wire;

pub use azurite::Azurite;
pub use minio::Minio;
pub use proxy::{BucketFault, BucketProxy, RequestCounts};
pub use seaweed::Seaweed;
pub use wire::StoredObject;
