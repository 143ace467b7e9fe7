//! A view of the state with the current cluster time. The state's own clock stands still while nothing is written.

use bytes::Bytes;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::view::{Row, View, ViewError};

pub(super) struct ClockView<'a> {
    view: &'a dyn View,
    clock: [u8; 8],
}

impl<'a> ClockView<'a> {
    pub(super) fn new(view: &'a dyn View, now_ms: u64) -> Self {
        Self { view, clock: now_ms.to_be_bytes() }
    }
}

impl View for ClockView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        if family == Family::Sys && key == key::CLOCK {
            return Ok(Some(Bytes::copy_from_slice(&self.clock)));
        }
        self.view.get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, ViewError> {
        self.view.multi_get(family, keys)
    }

    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError> {
        self.view.scan(family, prefix, after, limit)
    }
}
