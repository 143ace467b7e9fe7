//! The frequency of each kind of call.

use rand::RngExt;

/// The task of a client in one turn. Each kind has its own file next to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Pushes a complete image.
    Push,
    /// Moves a tag to a new manifest with existing layers.
    Tag,
    /// Pulls an image.
    Pull,
    /// Reads ranges of layers.
    Range,
    /// Deletes a tag or a manifest.
    Delete,
    /// Uploads a blob in chunks to changing nodes.
    UploadChunks,
    /// Lists tags or repositories.
    List,
    /// Attaches an artifact, or lists the attached ones.
    Refer,
    /// Deletes an image, and restores it.
    Restore,
    /// Pushes an image long after one of its layers.
    PushLate,
    /// Pushes an image again when a retention rule deletes its first tag.
    Renew,
}

impl Kind {
    pub const ALL: [Self; 11] = [
        Self::Push,
        Self::Tag,
        Self::Pull,
        Self::Range,
        Self::Delete,
        Self::UploadChunks,
        Self::List,
        Self::Refer,
        Self::Restore,
        Self::PushLate,
        Self::Renew,
    ];
}

/// The frequency of each kind of turn and its variants. `turns` has relative weights, `blobs` is a number, and all
/// other values are percentages of the turns of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    /// Relative weights of the kinds.
    pub turns: Vec<(Kind, u32)>,
    /// Pushes of an index with two images.
    pub indexes: u32,
    /// New layers that are long enough for mirrors.
    pub large_layers: u32,
    /// New layers that resemble each other, and are long enough for deltas.
    pub similar_layers: u32,
    /// Tag moves that two clients make at the same time.
    pub races: u32,
    /// Tag moves to an unchanged image, in repositories with retention rules.
    pub repeats: u32,
    /// Maximum number of blobs in a pull. The client has the others in its cache, as in production.
    pub blobs: usize,
    /// Reads by a known digest instead of a tag.
    pub by_digest: u32,
    /// Deletes of a manifest instead of a tag.
    pub manifests: u32,
    /// Chunks whose connection is cut.
    pub cuts: u32,
    /// Lists of repositories instead of tags.
    pub catalogs: u32,
    /// Attached artifacts, as opposed to lists of them.
    pub attached: u32,
    /// Acknowledged tag writes that the same client immediately reads from another node.
    pub read_back: u32,
}

impl Mix {
    /// The mix of the study: about 19 of 20 calls are reads.
    #[must_use]
    pub fn study() -> Self {
        Self::of([8, 20, 640, 140, 7, 6, 90, 40, 2, 0, 0])
    }

    /// Many writes of all kinds.
    #[must_use]
    pub fn writes() -> Self {
        Self::of([200, 250, 200, 60, 60, 80, 60, 90, 30, 0, 0])
    }

    /// Tags that are moved, deleted and read, with the smallest possible number of blobs.
    #[must_use]
    pub fn tags() -> Self {
        Self {
            blobs: 1,
            by_digest: 10,
            manifests: 20,
            read_back: 50,
            ..Self::of([20, 400, 400, 0, 80, 0, 60, 40, 5, 0, 0])
        }
    }

    /// Mainly uploads in chunks.
    #[must_use]
    pub fn uploads() -> Self {
        Self { cuts: 30, ..Self::of([150, 50, 200, 100, 10, 400, 30, 60, 10, 0, 0]) }
    }

    /// Images that are pushed, deleted and restored, so that blobs often lose their last image.
    #[must_use]
    pub fn deletes() -> Self {
        Self { indexes: 10, manifests: 80, ..Self::of([250, 100, 200, 20, 250, 60, 30, 30, 60, 5, 0]) }
    }

    fn of(weights: [u32; 11]) -> Self {
        Self {
            turns: Kind::ALL.into_iter().zip(weights).collect(),
            indexes: 15,
            large_layers: 0,
            similar_layers: 0,
            races: 30,
            repeats: 30,
            blobs: 3,
            by_digest: 40,
            manifests: 35,
            cuts: 15,
            catalogs: 25,
            attached: 15,
            read_back: 25,
        }
    }

    /// A random kind by weight. `Pull` if all weights are 0.
    pub(super) fn draw(&self, rng: &mut impl RngExt) -> Kind {
        let all: u32 = self.turns.iter().map(|(_, weight)| weight).sum();
        let mut remaining = rng.random_range(0..all.max(1));
        for (kind, weight) in &self.turns {
            if remaining < *weight {
                return *kind;
            }
            remaining -= weight;
        }
        Kind::Pull
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Mix};
    use portolan_test_kit::seed;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    #[test]
    fn turns_follow_their_weights_and_weight_zero_never_occurs() {
        let mut rng = StdRng::seed_from_u64(seed());
        let mixes = [
            ("study", Mix::study()),
            ("writes", Mix::writes()),
            ("tags", Mix::tags()),
            ("uploads", Mix::uploads()),
            ("deletes", Mix::deletes()),
        ];
        for (name, mix) in mixes {
            let all: u32 = mix.turns.iter().map(|(_, weight)| weight).sum();
            let drawn: Vec<Kind> = (0..50_000).map(|_| mix.draw(&mut rng)).collect();
            for (kind, weight) in &mix.turns {
                let share = drawn.iter().filter(|drawn| *drawn == kind).count() as f64 / 50_000.0;
                let wanted = f64::from(*weight) / f64::from(all);
                assert!((share - wanted).abs() < 0.01, "{name}: {kind:?} {share:.3} instead of {wanted:.3}");
                assert_eq!(share > 0.0, *weight > 0, "{name}: {kind:?}");
            }
        }
    }
}
