//! The CAs of the cluster. Their keys are in the data folders of the voters.

use crate::codec::read;
use crate::family::Family;
use crate::id::NodeId;
use crate::key;
use crate::row::TrustRow;
use crate::view::{View, ViewError};

/// Returns the CAs of the cluster; `None` if an operator creates the certificates of the nodes.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn trust(view: &dyn View) -> Result<Option<TrustRow>, ViewError> {
    read(view, Family::Sys, key::TRUST)
}

/// Whether a compromised node may have had the key with this fingerprint. Thefts below level 5 are not recorded.
///
/// # Errors
/// See [`trust`].
pub fn is_stolen(view: &dyn View, fingerprint: &[u8; 32]) -> Result<bool, ViewError> {
    Ok(read::<NodeId>(view, Family::Sys, &key::stolen_authority(fingerprint))?.is_some())
}
