//! Prevents that two transfers of one blob read through each other.

use std::sync::atomic::{AtomicU8, Ordering};

/// Whether other nodes read through a transfer, or the transfer itself uses a relay. Never both at a time, so that no
/// two nodes wait for each other.
#[derive(Debug, Default)]
pub(crate) struct RelayGate(AtomicU8);

impl RelayGate {
    const FREE: u8 = 0;
    const RELAYING: u8 = 1;
    const SERVED: u8 = 2;

    /// Marks that a peer reads through this transfer, which then uses no relay any more. Returns `false` while it uses
    /// one.
    pub(crate) fn serve(&self) -> bool {
        self.0
            .compare_exchange(Self::FREE, Self::SERVED, Ordering::AcqRel, Ordering::Acquire)
            .map_or_else(|found| found == Self::SERVED, |_| true)
    }

    pub(crate) fn is_served(&self) -> bool {
        self.0.load(Ordering::Acquire) == Self::SERVED
    }

    /// Whether this transfer reads through a relay.
    pub(crate) fn is_relaying(&self) -> bool {
        self.0.load(Ordering::Acquire) == Self::RELAYING
    }

    pub(super) fn begin_relay(&self) -> bool {
        self.0.compare_exchange(Self::FREE, Self::RELAYING, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    pub(super) fn end_relay(&self) {
        // Fails if no relay was in use, which is fine.
        let _ = self.0.compare_exchange(Self::RELAYING, Self::FREE, Ordering::AcqRel, Ordering::Acquire);
    }
}
