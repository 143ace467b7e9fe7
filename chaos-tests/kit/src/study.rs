//! Sizes and popularity as in production, from a study of IBM's registries over 75 days (Anwar et al., "Improving
//! Docker Registry Design based on Production Workload Analysis", FAST 2018): at least nine of ten requests are reads,
//! half of the layers are smaller than 4 MiB with a tail up to 1 GiB, and few objects get most of the pulls.

use crate::content::mix_bits;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Distribution, LogNormal, Zipf};

/// Median size of a layer.
pub const MEDIAN_LAYER: u64 = 4 << 20;

/// Maximum size of a layer.
pub const LARGEST_LAYER: u64 = 1 << 30;

/// Standard deviation of the logarithm of a layer's size. With this value, a few of a thousand layers reach the
/// maximum.
const SPREAD: f64 = 2.0;

/// Skew of the popularity: the exponent of Zipf's law.
const SKEW: f64 = 1.0;

/// Sizes of configurations. They are small and therefore not scaled.
const CONFIG: std::ops::Range<u64> = 500..8_000;

/// Draws random sizes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    layers: LogNormal<f64>,
    scale: f64,
}

impl Sizes {
    /// The sizes of the study, multiplied by `scale`.
    ///
    /// # Errors
    /// When the scale is not a positive number.
    pub fn new(scale: f64) -> crate::Result<Self> {
        if !(scale.is_finite() && scale > 0.0) {
            return Err(format!("a scale of {scale}").into());
        }
        Ok(Self { layers: LogNormal::new((MEDIAN_LAYER as f64).ln(), SPREAD)?, scale })
    }

    /// A random layer size in bytes, at least one.
    pub fn layer(&self, rng: &mut impl RngExt) -> u64 {
        let size = self.layers.sample(rng).min(LARGEST_LAYER as f64);
        ((size * self.scale) as u64).max(1)
    }

    /// The size of a base layer, which depends only on its number.
    #[must_use]
    pub fn numbered(&self, seed: u64) -> u64 {
        self.layer(&mut StdRng::seed_from_u64(mix_bits(seed)))
    }

    /// A random size of a configuration, in bytes.
    pub fn config(rng: &mut impl RngExt) -> u64 {
        rng.random_range(CONFIG)
    }
}

/// Draws random indexes. The first one is the most popular.
#[derive(Clone, Copy, Debug)]
pub struct Popularity(Zipf<f64>);

impl Popularity {
    /// Indexes below `count`.
    ///
    /// # Errors
    /// When `count` is 0.
    pub fn among(count: usize) -> crate::Result<Self> {
        Ok(Self(Zipf::new(count as f64, SKEW)?))
    }

    /// A random index from 0.
    pub fn draw(&self, rng: &mut impl RngExt) -> usize {
        // The distribution starts at 1.
        self.0.sample(rng) as usize - 1
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]
mod tests {
    use super::{LARGEST_LAYER, MEDIAN_LAYER, Popularity, Sizes};
    use crate::seed;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    const DRAWS: usize = 50_000;
    const MIB: u64 = 1 << 20;

    fn share(sizes: &[u64], test: impl Fn(u64) -> bool) -> f64 {
        sizes.iter().filter(|size| test(**size)).count() as f64 / sizes.len() as f64
    }

    #[test]
    fn layer_sizes_have_a_median_of_4_mib_and_a_tail_up_to_1_gib() {
        let mut rng = StdRng::seed_from_u64(seed());
        let sizes = Sizes::new(1.0).unwrap();
        let drawn: Vec<u64> = (0..DRAWS).map(|_| sizes.layer(&mut rng)).collect();
        let below = |size| share(&drawn, |drawn| drawn < size);
        eprintln!("below 1 MiB {:.3}, 4 MiB {:.3}, 64 MiB {:.3}", below(MIB), below(4 * MIB), below(64 * MIB));
        assert!((0.48..0.52).contains(&below(MEDIAN_LAYER)), "{}", below(MEDIAN_LAYER));
        assert!((0.20..0.30).contains(&below(MIB)), "{}", below(MIB));
        assert!((0.88..0.94).contains(&below(64 * MIB)), "{}", below(64 * MIB));
        let largest = share(&drawn, |size| size == LARGEST_LAYER);
        assert!((0.001..0.006).contains(&largest), "{largest}");
    }

    #[test]
    fn a_scale_reduces_all_sizes_by_the_same_factor() {
        let seed = seed();
        let (real, small) = (Sizes::new(1.0).unwrap(), Sizes::new(1.0 / 256.0).unwrap());
        for number in 0..100 {
            let (real, small) = (real.numbered(seed ^ number), small.numbered(seed ^ number));
            assert!(small == (real / 256).max(1), "{real} became {small}");
        }
        assert!(Sizes::new(0.0).is_err() && Sizes::new(f64::NAN).is_err());
    }

    #[test]
    fn few_objects_get_most_pulls_and_every_object_gets_some() {
        let mut rng = StdRng::seed_from_u64(seed());
        let popularity = Popularity::among(1000).unwrap();
        let mut pulls = vec![0_usize; 1000];
        (0..DRAWS * 4).for_each(|_| pulls[popularity.draw(&mut rng)] += 1);
        let of_first = |count: usize| pulls[..count].iter().sum::<usize>() as f64 / (DRAWS * 4) as f64;
        eprintln!("the first 1 % got {:.3}, the first 10 % {:.3}", of_first(10), of_first(100));
        // Harmonic numbers: H(10) / H(1000) = 0.391, H(100) / H(1000) = 0.693.
        assert!((0.38..0.40).contains(&of_first(10)), "{}", of_first(10));
        assert!((0.68..0.71).contains(&of_first(100)), "{}", of_first(100));
        assert!(pulls.iter().all(|pulls| *pulls > 0));
        assert!(Popularity::among(0).is_err());
    }
}
