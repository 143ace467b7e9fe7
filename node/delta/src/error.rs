//! The reasons why a delta ends early.

/// Why a delta has ended. In each case, transfer the rest of the blob as it is.
#[derive(Debug, thiserror::Error)]
pub enum DeltaError {
    /// One of the given readers has failed.
    #[error("cannot read the blob or its base")]
    Read(#[source] std::io::Error),
    /// From the encoder. Another base would not help.
    #[error("the blob has gzip data that is invalid or cannot be reproduced")]
    Unreproducible,
    /// From the encoder: the last 16 MiB of the blob have cost over 85 % of their size.
    #[error("the delta saves too few bytes")]
    NotWorthwhile,
    /// From the decoder. The segment or the base of either side is damaged.
    #[error("a segment of the delta is malformed, or does not fit the base or the size of the blob")]
    InvalidSegment,
    /// From the decoder, with the same causes, or because segments are out of order.
    #[error("the bytes rebuilt from the delta have a wrong checksum")]
    WrongChecksum,
}
