//! Webhooks and the feed, with real clusters and receivers.

mod delivery;
mod formats;
