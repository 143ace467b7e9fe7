//! Decides what a site does next, and what it reports: [`decide`]. It reads one snapshot of the state, and nothing else.
//!
//! An inventory only adds to the open work. Each decision compares that work with the state, so it does not matter
//! which steps of the previous one were carried out.
//!
//! Reading order: `terms`; `failures`; `sources`; `lost`; `memory`; `orders`; `survey`; `releases`; `slots`; `deletions`;
//! `room`; `decision`. The test in `model` runs it against a hub.

mod decision;
mod deletions;
mod failures;
mod lost;
mod memory;
#[cfg(test)]
mod model;
mod orders;
mod releases;
mod room;
mod slots;
mod sources;
mod survey;
mod terms;

pub(super) use decision::decide;
pub(super) use failures::backoff_ms;
pub(super) use memory::FollowMemory;
pub(super) use orders::kept_layers;
pub(super) use room::lack_of_room;
pub(super) use survey::ImageSurvey;
pub(super) use terms::{
    FailureKind, FetchPlan, FetchResult, FollowDecision, FollowEvent, FollowStep, HubOrder, Release, ReleaseMove,
    SiteFacts, SiteTag, StepFailure, UnusedContent, WantedTag,
};
