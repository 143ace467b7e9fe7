//! Gates on a cache. [`portolan_meta::cache_gate`] has the rows, and the rules of the minimum age.
//!
//! `documents` finds what always passes, `examination` fetches what a verdict needs, and `withholding` describes a refusal.
//! With them, `tags` moves a tag, and `first_pull` ends the mark of a manifest.
//! `serving` is the side of the node that has taken the pull. `watch` records the changes of waiting tags, and `records`
//! removes old rows. `other_platforms` keeps the old image of a tag whole, and `dry_run` previews a pull.

mod documents;
mod dry_run;
mod examination;
mod first_pull;
mod other_platforms;
mod platform_backlog;
mod records;
mod serving;
mod tags;
mod watch;
mod watch_memory;
mod withholding;

pub use dry_run::PreviewedImage;
pub(crate) use platform_backlog::PlatformBacklog;
pub(crate) use records::CacheRecords;
pub(crate) use tags::{MoveCause, WantedMove};
pub(crate) use watch_memory::TagWatch;
pub(crate) use withholding::Withholding;
