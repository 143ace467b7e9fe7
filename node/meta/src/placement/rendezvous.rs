//! Weighted rendezvous hashing with integer arithmetic. Floating-point logarithms may differ between machines, and
//! nodes that disagree about a target would wait for each other.
//!
//! The hash of digest and store gives each store a number u in (0, 1]. The stores with the smallest -log2(u) / weight
//! are selected. So the probability of a store is proportional to its weight, and a new or removed store moves only its
//! own copies.

use crate::id::{NodeId, StoreId};
use portolan_oci::Digest;
use sha2::{Digest as _, Sha256};
use std::cmp::Ordering;

/// Number of fractional bits of a logarithm.
const FRACTION_BITS: u32 = 32;

/// Returns the best `count` stores for a digest, best first. Stores with weight zero are never selected.
pub(super) fn best(digest: &Digest, stores: &[(StoreId, u32)], count: usize) -> Vec<StoreId> {
    let mut scored: Vec<(u64, u32, StoreId)> = stores
        .iter()
        .filter(|(_, weight)| *weight > 0)
        .map(|&(store, weight)| (minus_log2(draw(digest, store)), weight, store))
        .collect();
    scored.sort_unstable_by(by_cost);
    scored.into_iter().take(count).map(|(_, _, store)| store).collect()
}

/// Compares cost / weight by cross multiplication. For equal values the lower id wins.
fn by_cost(a: &(u64, u32, StoreId), b: &(u64, u32, StoreId)) -> Ordering {
    let left = u128::from(a.0) * u128::from(b.1);
    let right = u128::from(b.0) * u128::from(a.1);
    left.cmp(&right).then(a.2.cmp(&b.2))
}

fn draw(digest: &Digest, store: StoreId) -> u64 {
    let hash = Sha256::new().chain_update(digest.raw()).chain_update(store.0.to_be_bytes()).finalize();
    hash.iter().take(8).fold(0, |number, &byte| number << 8 | u64::from(byte))
}

/// -log2((draw + 1) / 2^64) with [`FRACTION_BITS`] fractional bits, by repeated squaring.
fn minus_log2(draw: u64) -> u64 {
    let number = u128::from(draw) + 1;
    let whole = number.ilog2();
    // The mantissa is in [1, 2) and has 63 fractional bits.
    let mut mantissa: u128 = if whole >= 63 { number >> (whole - 63) } else { number << (63 - whole) };
    let mut log = u64::from(whole);
    for _ in 0..FRACTION_BITS {
        mantissa = (mantissa * mantissa) >> 63;
        log <<= 1;
        if mantissa >= 1 << 64 {
            mantissa >>= 1;
            log |= 1;
        }
    }
    (64_u64 << FRACTION_BITS) - log
}

/// Orders nodes for a named task: the same on all nodes, and stable when others join or leave.
#[must_use]
pub fn rendezvous_rank(name: &str, node: NodeId) -> u64 {
    draw(&Digest::sha256_of(name.as_bytes()), node.into())
}
#[cfg(test)]
mod tests {
    use super::{FRACTION_BITS, minus_log2};

    #[test]
    fn the_integer_logarithm_matches_floating_point() {
        for draw in [0, 1, 2, 3, 1 << 20, 12_345_678_901_234_567, u64::MAX / 3, u64::MAX - 1, u64::MAX] {
            let exact = 64.0 - (draw as f64 + 1.0).log2();
            let computed = minus_log2(draw) as f64 / f64::from(FRACTION_BITS).exp2();
            assert!((exact - computed).abs() < 1e-8, "{draw}: {exact} against {computed}");
        }
    }
}
