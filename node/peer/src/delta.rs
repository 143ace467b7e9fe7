//! The call for a delta. This crate passes its bytes on without checking them.

use crate::blob_batch::{digests_from_wire, digests_to_wire};
use crate::convert::digest_from_wire;
use crate::error::PeerError;
use bytes::Bytes;
use futures::stream::BoxStream;
use portolan_oci::Digest;
use portolan_proto::v1::{self, Waiting, delta_frame::Frame};

/// Asks for a blob as its difference from another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadDeltaCall {
    pub digest: Digest,
    /// Size of the blob in bytes.
    pub size: u64,
    /// Blobs that the region of the caller has, the likeliest base first.
    pub candidates: Vec<Digest>,
    pub format: u32,
}

/// A part of the response. The sender sends at least one per second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeltaFrame {
    /// It waits for a free job.
    Queued,
    /// It chooses the base, or encodes a segment.
    Working,
    /// The chosen candidate. It precedes all bytes.
    Base(Digest),
    Bytes(Bytes),
}

pub type DeltaFrames = BoxStream<'static, Result<DeltaFrame, PeerError>>;

impl ReadDeltaCall {
    pub(crate) fn to_wire(&self) -> Result<v1::ReadDeltaRequest, PeerError> {
        let candidates = digests_to_wire(&self.candidates)?;
        Ok(v1::ReadDeltaRequest { digest: self.digest.to_string(), size: self.size, candidates, format: self.format })
    }

    pub(crate) fn from_wire(request: &v1::ReadDeltaRequest) -> Result<Self, PeerError> {
        let candidates = digests_from_wire(&request.candidates)?;
        Ok(Self { digest: digest_from_wire(&request.digest)?, size: request.size, candidates, format: request.format })
    }
}

impl DeltaFrame {
    pub(crate) fn into_wire(self) -> v1::DeltaFrame {
        let frame = match self {
            Self::Queued => Frame::Queued(Waiting {}),
            Self::Working => Frame::Working(Waiting {}),
            Self::Base(base) => Frame::Base(base.to_string()),
            Self::Bytes(bytes) => Frame::Bytes(bytes),
        };
        v1::DeltaFrame { frame: Some(frame) }
    }

    pub(crate) fn from_wire(frame: v1::DeltaFrame) -> Result<Self, PeerError> {
        Ok(match frame.frame {
            Some(Frame::Queued(_)) => Self::Queued,
            Some(Frame::Working(_)) => Self::Working,
            Some(Frame::Base(base)) => Self::Base(digest_from_wire(&base)?),
            Some(Frame::Bytes(bytes)) if !bytes.is_empty() => Self::Bytes(bytes),
            _ => return Err(PeerError::Malformed("a frame of the delta is empty".to_owned())),
        })
    }
}
