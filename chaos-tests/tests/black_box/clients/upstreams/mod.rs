//! Caches and migrations, with Debian's docker-registry or a second cluster as the upstream.

mod backups;
mod cache;
mod eviction;
mod guards;
mod migration;
mod mirror_clients;
pub(crate) mod origin;
