//! The data that the view draws.

use crate::model::Model;
use crate::order::SortKey;
use std::time::Duration;

/// A model, with the state of the screen.
#[derive(Clone, Debug)]
pub(crate) struct ViewModel<'a> {
    /// The cluster.
    pub(crate) model: &'a Model,
    /// Interval between samples.
    pub(crate) interval: Duration,
    /// Why the data is old; `None` if it is current.
    pub(crate) stale: Option<StaleReason<'a>>,
    /// Sort key of regions and nodes.
    pub(crate) sort: SortKey,
    /// Number of lines about nodes that are scrolled away.
    pub(crate) skipped: usize,
    /// Whether the updates are paused.
    pub(crate) paused: bool,
    /// Whether the help is shown.
    pub(crate) help: bool,
    /// Whether the view is interactive.
    pub(crate) is_interactive: bool,
    /// Whether to use colours.
    pub(crate) colours: bool,
}

/// Why the data is old.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StaleReason<'a> {
    pub(crate) reason: &'a str,
    /// Age of the newest sample.
    pub(crate) age: Duration,
}
