//! The regions that an operator has taken out of the routing. Their nodes fail the health check by which DNS and load
//! balancers choose a node. They still serve, store and vote.

use crate::codec::read;
use crate::family::Family;
use crate::key;
use crate::view::{View, ViewError};
use std::collections::BTreeSet;

/// Returns the regions that are out of the routing.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn unrouted_regions(view: &dyn View) -> Result<BTreeSet<String>, ViewError> {
    Ok(read(view, Family::Sys, key::UNROUTED)?.unwrap_or_default())
}
