//! Deltas between similar blobs. A receiver that has an earlier layer, the *base*, rebuilds a new one bit for bit,
//! whichever encoder has compressed it. The README describes the format.
//!
//! 1. The sender reads a [`BlobProbe`] of the blob and of each candidate, and calls [`BlobProbe::best_base`].
//! 2. It sends each segment of a [`DeltaEncoder`]. The transport must keep their order and their boundaries.
//! 3. The receiver passes them to a [`DeltaDecoder`] until that is complete, then checks the digest of the blob.
//!
//! After a [`DeltaError`], drop the encoder or decoder. The bytes that it has yielded remain valid, so an ordinary
//! transfer can continue behind them.
//!
//! The crate has no files, threads or runtime. Its calls block on their readers and use the CPU, so run them on blocking
//! threads. Readers need no buffer. An encoder or decoder needs at most 96 MiB for a blob of any size.
//!
//! | modules | content |
//! |---|---|
//! | `error`, `varint`, `bits`, `huffman` | errors and encodings |
//! | `piece`, `tokenizer`, `rebuild` | from a blob to tokens and framing, and back |
//! | `fingerprint`, `probe` | the choice of the base |
//! | `window`, `lookahead` | the part of the base that is in memory |
//! | `index`, `matcher`, `patch` | tokens as copies from that part |
//! | `segment`, `encoder`, `decoder` | the delta |

mod bits;
mod decoder;
mod encoder;
mod error;
mod fingerprint;
mod huffman;
mod index;
mod lookahead;
mod matcher;
mod patch;
mod piece;
mod probe;
mod rebuild;
mod segment;
#[cfg(test)]
mod tests;
mod tokenizer;
mod varint;
mod window;

pub use decoder::DeltaDecoder;
pub use encoder::DeltaEncoder;
pub use error::DeltaError;
pub use probe::BlobProbe;
pub use segment::{FORMAT, MAX_SEGMENT_BYTES};
