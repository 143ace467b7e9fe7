//! An opened blob: the type that carries bytes from their source to the HTTP response.

use crate::disk::sendable_file::SendableFile;
use crate::error::BlobReadError;
use bytes::Bytes;
use futures::stream::{BoxStream, iter, try_unfold};
use futures::{Stream, StreamExt};
use portolan_meta::id::NodeId;
use std::fmt;
use std::future::Future;
use std::ops::Range;

/// The source of the bytes of an opened blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlobSource {
    /// A file on the disk of this node. Also used for the empty blob, which needs no source.
    Local,
    /// A transfer that another reader or the worker began.
    Following,
    /// A transfer that this reader began, with its first source.
    Peer(NodeId),
    /// A transfer without local storage: this node has no space or stores no blobs, or the reader needs only a range,
    /// and another node of the region has the blob or fetches it.
    Through(NodeId),
    /// A transfer from the bucket of the region that this reader began.
    Bucket,
}

impl BlobSource {
    /// Returns the label for metrics and logs.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Following => "following",
            Self::Peer(_) => "peer",
            Self::Through(_) => "through",
            Self::Bucket => "bucket",
        }
    }
}

/// The bytes of an opened blob in a form that needs no stream.
pub enum DirectContent {
    /// Bytes in memory.
    Memory(Bytes),
    /// A local file that the kernel can copy to the socket.
    File(SendableFile),
}

/// An opened blob, or parts of it. Dropping it ends the read, but a transfer that a policy requires continues.
///
/// Between nodes a blob is a [`portolan_peer::RemoteBlob`] instead: its receiver still has to verify the bytes, and its
/// errors tell the receiver whether to try the peer again.
pub struct OpenedBlob {
    /// Length of the whole blob in bytes.
    pub size: u64,
    /// Ranges of the blob that `stream` returns, in its order. A whole blob is one part.
    pub parts: Vec<Range<u64>>,
    /// Source of the first part.
    pub source: BlobSource,
    /// The bytes of all parts, without separators. After an error the response must be aborted, never completed.
    pub stream: BoxStream<'static, Result<Bytes, BlobReadError>>,
    /// The same bytes, if this node has them and they are a single part. Use either this or `stream`.
    pub direct: Option<DirectContent>,
}

/// Reads the bytes of a blob in order. It advances only while its caller asks for more.
pub(crate) trait SequentialReader: Send + 'static {
    /// Returns the next bytes; `None` at the end.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, BlobReadError>> + Send;
}

impl OpenedBlob {
    /// Creates a whole blob from its bytes.
    pub(crate) fn in_memory(bytes: Bytes) -> Self {
        let (size, stream) = (bytes.len() as u64, iter([Ok(bytes.clone())]));
        Self { direct: Some(DirectContent::Memory(bytes)), ..Self::new(size, 0..size, BlobSource::Local, stream) }
    }

    /// Creates a blob with a single part, whose bytes a stream returns.
    pub(crate) fn new(
        size: u64,
        range: Range<u64>,
        source: BlobSource,
        stream: impl Stream<Item = Result<Bytes, BlobReadError>> + Send + 'static,
    ) -> Self {
        Self { size, parts: vec![range], source, stream: stream.boxed(), direct: None }
    }

    /// Like [`Self::new`], with the bytes of a reader.
    pub(crate) fn read(size: u64, range: Range<u64>, source: BlobSource, reader: impl SequentialReader) -> Self {
        let stream = try_unfold(reader, |mut reader| async move {
            let next = reader.next().await?;
            Ok(next.map(|bytes| (bytes, reader)))
        });
        Self::new(size, range, source, stream)
    }
}

impl fmt::Debug for OpenedBlob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenedBlob")
            .field("size", &self.size)
            .field("parts", &self.parts)
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}
