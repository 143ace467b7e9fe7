//! Signatures, gates, promotion and quarantine with cosign, docker and oras.

mod caches;
mod oracle;
mod page;
