//! The verdicts of retention rules, and the times that determine them.

use portolan_meta::deletion::{self, ImageAges};
use portolan_meta::query;
use portolan_meta::row::TagRow;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Tag};

/// The times that determine ages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionClock {
    /// The state's clock. Rules about pushes use it.
    pub now_ms: u64,
    /// Time until which all nodes have reported their pulls. Rules about pulls use it, so they never overlook a pull in
    /// a region that is cut off.
    pub reported_ms: u64,
}

impl RetentionClock {
    /// Reads the times.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn read(view: &dyn View) -> Result<Self, ViewError> {
        let now_ms = query::clock_ms(view)?;
        let reported_ms = deletion::reported_pulls(view)?.into_iter().map(|(_, until_ms)| until_ms).min();
        Ok(Self { now_ms, reported_ms: reported_ms.unwrap_or(0).min(now_ms) })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagVerdict {
    pub tag: Tag,
    pub row: TagRow,
    /// The last uses of its image. The push may be before uses were recorded, but its age counts from then on.
    pub ages: ImageAges,
    pub verdict: RetentionVerdict,
}

/// A page of images without a tag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UntaggedPage {
    /// The images, with the platforms, signatures and SBOMs of other images.
    pub images: Vec<UntaggedVerdict>,
    /// The last manifest that was read, if there may be more.
    pub next: Option<Digest>,
}

/// The verdict for an image without a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UntaggedVerdict {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Its last uses.
    pub ages: ImageAges,
    pub verdict: RetentionVerdict,
}

/// The verdict of the rules for a tag or an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionVerdict {
    /// Time at which the tag or the image expires if nothing changes; `None` if it stays.
    pub expires_ms: Option<u64>,
    /// Whether it has expired. The `reason` is then the rule.
    pub is_due: bool,
    pub reason: RetentionReason,
}

impl RetentionVerdict {
    /// The verdict for content that no rule deletes.
    #[must_use]
    pub const fn stays(reason: RetentionReason) -> Self {
        Self { expires_ms: None, is_due: false, reason }
    }
}

/// The reason for a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetentionReason {
    /// No rule selects it.
    NoRule,
    /// The rule at this position decides.
    Rule(usize),
    /// A rule keeps a number of images, and this is one of them.
    Ranked {
        /// Position of the rule.
        rule: usize,
        /// Rank of the image, from 1.
        rank: u32,
    },
    /// A hold protects the image longer than the rules.
    Held {
        /// Name of the hold.
        name: String,
        /// End of the hold; `None` if only a client ends it.
        until_ms: Option<u64>,
    },
    /// It belongs to this image, and goes with it.
    Attached(Digest),
}
