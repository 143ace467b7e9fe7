//! Names, digests, ranges, manifests and errors of the OCI distribution specification 1.1.
//!
//! [`RepoName`], [`Tag`] and [`Digest`] have private fields and one validating constructor, so the code that uses them
//! never validates again. This crate is pure: no IO, no clock, no async, and no HTTP except the header values that the
//! specification defines.
//!
//! In reading order:
//! - [`invalid`]: errors of invalid strings;
//! - [`name`], [`tag`], [`digest`], [`reference`]: the names in a request;
//! - [`hasher`]: an incremental digest, which can be saved and resumed;
//! - [`range`], [`page`]: ranges of blobs, and pages of lists;
//! - [`media_type`], [`descriptor`], [`manifest`], [`platform`]: the content of manifests;
//! - [`error`]: error codes and the body of error responses.

pub mod descriptor;
pub mod digest;
pub mod error;
pub mod hasher;
pub mod invalid;
pub mod manifest;
pub mod media_type;
pub mod name;
pub mod page;
pub mod platform;
pub mod range;
pub mod reference;
pub mod tag;
mod text;

pub use descriptor::Descriptor;
pub use digest::{Algorithm, Digest};
pub use error::{ErrorBody, ErrorCode, ErrorEntry};
pub use hasher::Hasher;
pub use invalid::ParseError;
pub use manifest::{ManifestError, ManifestKind, ParsedManifest};
pub use name::RepoName;
pub use page::{PageRequest, PageSize};
pub use platform::{EntryWithPlatform, InvalidPlatform, OtherPlatforms, Platform};
pub use range::{ByteRange, ByteRanges, ContentRange, UnsatisfiableRange};
pub use reference::Reference;
pub use tag::Tag;
