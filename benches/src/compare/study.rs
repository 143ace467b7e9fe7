//! A load that follows a study of production registries ("Improving Docker Registry Design based on Production Workload
//! Analysis", FAST 2018): about 95 % of the requests are reads, half of the layers are smaller than 4 MiB, the largest
//! have gigabytes, and a few images get most of the pulls. The load depends only on a seed, so that all targets get the
//! same requests.

use portolan_test_kit::study::{MEDIAN_LAYER, Popularity, Sizes};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Layers per image.
pub const LAYERS: usize = 5;

/// Minimum size of a layer in bytes.
const MIN_SIZE: u64 = 512;

/// Fraction of requests that write.
const WRITES: f64 = 0.05;

/// A request of the replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// GET of a manifest by tag.
    Manifest {
        /// Index of the image.
        image: usize,
    },
    /// HEAD of a manifest by tag, as clients do to check for updates.
    Head {
        /// Index of the image.
        image: usize,
    },
    /// GET of a layer.
    Layer {
        /// Index of the image.
        image: usize,
        /// Index of the layer.
        layer: usize,
        /// Whether the client checks the digest.
        verify: bool,
    },
    /// Push of the next new layer.
    PushLayer,
    /// PUT of a manifest under a new tag.
    Tag {
        /// Index of the image.
        image: usize,
    },
}

impl Request {
    /// Whether the request changes content.
    #[must_use]
    pub fn writes(self) -> bool {
        matches!(self, Self::PushLayer | Self::Tag { .. })
    }
}

/// Returns sizes of layers in bytes.
///
/// # Panics
/// Never, because the scale is valid.
#[must_use]
pub fn layer_sizes(seed: u64, count: usize) -> Vec<u64> {
    let (mut rng, sizes) = (StdRng::seed_from_u64(seed), Sizes::new(1.0).expect("1 is a valid scale"));
    (0..count).map(|_| shortened(sizes.layer(&mut rng))).collect()
}

/// Reduces a size above the median: 1 GiB becomes 64 MiB. The order of the sizes stays the same.
fn shortened(size: u64) -> u64 {
    let factor = size as f64 / MEDIAN_LAYER as f64;
    if factor > 1.0 { (MEDIAN_LAYER as f64 * factor.sqrt()) as u64 } else { size.max(MIN_SIZE) }
}

/// Returns the requests of one client, which depend only on the seed. Few images get most of them.
///
/// # Panics
/// Without images.
#[must_use]
pub fn replay(seed: u64, images: usize, count: usize) -> Vec<Request> {
    let (mut rng, popularity) =
        (StdRng::seed_from_u64(seed), Popularity::among(images).expect("there is at least one image"));
    let request = |_| {
        let image = popularity.draw(&mut rng);
        let kind: f64 = rng.random();
        if kind < WRITES / 2.0 {
            Request::PushLayer
        } else if kind < WRITES {
            Request::Tag { image }
        } else if kind < 0.40 {
            Request::Manifest { image }
        } else if kind < 0.45 {
            Request::Head { image }
        } else {
            Request::Layer { image, layer: rng.random_range(0..LAYERS), verify: rng.random_range(0..8) == 0 }
        }
    };
    (0..count).map(request).collect()
}

#[cfg(test)]
mod tests {
    use super::{LAYERS, Request, layer_sizes, replay, shortened};

    #[test]
    fn half_of_the_layers_are_below_4_mib_and_none_is_above_128_mib() {
        let sizes = layer_sizes(1, 20_000);
        let share = |limit: u64| sizes.iter().filter(|size| **size < limit).count() as f64 / sizes.len() as f64;
        assert!((share(4 << 20) - 0.5).abs() < 0.02, "{}", share(4 << 20));
        assert!(share(64 << 10) > 0.01 && share(64 << 10) < 0.04, "small ones: {}", share(64 << 10));
        assert!(share(32 << 20) > 0.95 && share(32 << 20) < 0.99, "large ones: {}", share(32 << 20));
        assert!(sizes.iter().all(|size| (512..=128 << 20).contains(size)));
    }

    #[test]
    fn a_layer_of_1_gib_is_reduced_to_64_mib() {
        assert_eq!(shortened(1 << 30), 64 << 20);
        assert!(shortened(900 << 20) < 64 << 20, "the order of the sizes stays the same");
        assert_eq!((shortened(4 << 20), shortened(1)), (4 << 20, 512));
    }

    #[test]
    fn the_replay_has_95_percent_reads_and_a_few_popular_images() {
        let requests = replay(7, 100, 50_000);
        let writes = requests.iter().filter(|request| request.writes()).count() as f64 / requests.len() as f64;
        assert!((writes - 0.05).abs() < 0.005, "{writes}");
        let of = |request: &Request| match *request {
            Request::Manifest { image }
            | Request::Head { image }
            | Request::Layer { image, .. }
            | Request::Tag { image } => Some(image),
            Request::PushLayer => None,
        };
        let images: Vec<usize> = requests.iter().filter_map(of).collect();
        let top = images.iter().filter(|image| **image < 10).count() as f64 / images.len() as f64;
        // Harmonic numbers of 10 and 100: 2.93 / 5.19.
        assert!((top - 0.565).abs() < 0.02, "{top} of the requests go to a tenth of the images");
        assert!(images.iter().any(|image| *image > 90), "unpopular images get requests too");
    }

    #[test]
    fn the_replay_depends_only_on_the_seed() {
        assert_eq!(replay(3, 10, 200), replay(3, 10, 200));
        assert_ne!(replay(3, 10, 200), replay(4, 10, 200));
        assert_eq!(layer_sizes(3, LAYERS), layer_sizes(3, LAYERS));
    }
}
