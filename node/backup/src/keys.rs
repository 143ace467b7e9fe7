//! The keys of an encrypted target, in memory.

use portolan_keyring::{DataKey, MasterKeys};
use std::collections::HashMap;
use std::fmt::{self, Debug, Formatter};

#[derive(Default)]
pub(crate) struct TargetKeys {
    pub(crate) masters: MasterKeys,
    /// The keys that were read from the target or added, by id. Only these decrypt, so a verification also covers their files.
    pub(crate) opened: HashMap<String, DataKey>,
    /// The key of new files.
    pub(crate) active: Option<DataKey>,
}

impl Debug for TargetKeys {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("TargetKeys").finish_non_exhaustive()
    }
}
