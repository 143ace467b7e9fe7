//! The digest of a replica: a hash chain over all changes, by which nodes detect that their states differ.

use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{REPLICA_DIGEST, level};
use portolan_meta::query;
use portolan_meta::view::{RowWrite, View, ViewError, Writes};
use sha2::{Digest as _, Sha256};

/// Adds the changes of an entry to the chain, from level 2 on. Replicas that have applied the same entries to the same
/// state have the same digest. After a single different change, their digests differ permanently.
pub(super) fn extend(view: &dyn View, index: u64, writes: &mut Writes) -> Result<(), ViewError> {
    if level(view)? < REPLICA_DIGEST {
        return Ok(());
    }
    let mut chain = Sha256::new();
    chain.update(query::replica_digest(view)?.unwrap_or_default());
    chain.update(index.to_be_bytes());
    for write in &writes.rows {
        let (family, key, value) = match write {
            RowWrite::Put(family, key, value) => (family, key, Some(value)),
            RowWrite::Delete(family, key) => (family, key, None),
        };
        // The lengths separate keys and values, so that different rows never have the same encoding.
        chain.update(family.name());
        chain.update([0, u8::from(value.is_some())]);
        chain.update((key.len() as u64).to_be_bytes());
        chain.update(key);
        if let Some(value) = value {
            chain.update((value.len() as u64).to_be_bytes());
            chain.update(value);
        }
    }
    writes.rows.push(RowWrite::Put(Family::Sys, key::REPLICA_DIGEST.to_vec(), chain.finalize().to_vec()));
    Ok(())
}
