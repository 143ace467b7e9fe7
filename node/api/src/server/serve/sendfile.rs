//! Sends blob files with `sendfile`: the kernel copies their bytes to the socket, not this process.
//!
//! hyper knows a body only as slices of memory. So [`FileBody`] returns *marks*: slices of an array that nobody reads.
//! hyper keeps their order, counts their bytes and waits for the socket, as for any body. [`SendfileIo`], to which it
//! writes, recognizes a mark by its address, and sends the same number of bytes from the file instead:
//!
//! ```text
//!  FileBody ── mark ─────────────► hyper ── mark ──► SendfileIo ──► socket
//!     └────── piece of the file ─► FileLane ─────────────┘
//! ```
//!
//! The content of a mark must never reach a client. So each mark fits only its own piece, and while a piece waits, a
//! write without its mark fails before it sends anything. If a layer copies, drops or reorders marks, the connection
//! ends.

use crate::limits::concurrency::ConcurrencySlot;
use crate::server::body::BlobBodyError;
use crate::server::incoming::ConnectionIo;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use portolan_replication::{BlobReadError, SendableFile};
use rustix::fs::sendfile;
use rustix::io::{Errno, pread, retry_on_intr};
use rustix::net::{SendFlags, send};
use std::any::Any;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, spawn_blocking};

/// Bytes of a file that one mark stands for, at most.
const PIECE_BYTES: usize = 1 << 20;
/// Number of positions where marks begin, in turn. So a mark does not fit the piece before or after its own.
const MARK_STARTS: usize = 4 << 10;
/// Bytes of files that a connection sends before other tasks get a turn, if it never waits for its client.
const BURST_BYTES: usize = 4 << 20;
/// Bytes per copy where `sendfile` is not supported.
const COPY_BYTES: usize = 16 << 10;

/// All marks are slices of this array. No code reads it, so it takes address space, but no memory.
static MARKS: [u8; PIECE_BYTES + MARK_STARTS] = [0xA5; PIECE_BYTES + MARK_STARTS];

/// Returns the position of a buffer in [`MARKS`]; `None` if the buffer is no mark.
fn mark_position(buffer: &[u8]) -> Option<usize> {
    let position = buffer.as_ptr().addr().checked_sub(MARKS.as_ptr().addr())?;
    (position < MARKS.len() && !buffer.is_empty()).then_some(position)
}

/// The pieces of files whose marks are on their way through one connection, in order. An extension of each HTTP/1
/// request whose connection can send files.
#[derive(Clone, Default)]
pub(crate) struct FileLane(Arc<Mutex<MarkedPieces>>);

#[derive(Default)]
struct MarkedPieces {
    waiting: VecDeque<MarkedPiece>,
    /// Start of the next mark.
    next_start: usize,
}

struct MarkedPiece {
    file: SendableFile,
    /// The bytes that are not sent yet.
    range: Range<u64>,
    /// Position of their mark.
    position: usize,
}

impl FileLane {
    /// Adds a piece, and returns its mark, which must be the next bytes that the connection writes.
    fn mark(&self, file: &SendableFile, range: Range<u64>) -> Bytes {
        let mut pieces = self.0.lock();
        let position = pieces.next_start;
        pieces.next_start = (position + 1) % MARK_STARTS;
        let length = usize::try_from(range.end - range.start).unwrap_or(PIECE_BYTES);
        pieces.waiting.push_back(MarkedPiece { file: file.clone(), range, position });
        Bytes::from_static(&MARKS[position..position + length])
    }
}

impl MarkedPiece {
    /// Whether a mark, or the rest of one, stands for bytes of this piece.
    fn fits(&self, position: usize, length: usize) -> bool {
        self.position == position && length as u64 <= self.range.end - self.range.start
    }

    /// Sends up to `length` bytes. Fails if the file was found damaged or became shorter: the response must not be
    /// completed then (P4 in `node/ARCHITECTURE.md`).
    fn poll_send(&mut self, socket: &TcpStream, cx: &mut Context<'_>, length: usize) -> Poll<io::Result<usize>> {
        self.file.check().map_err(io::Error::other)?;
        let sent = ready!(poll_socket(socket, cx, || send_file(socket, &self.file, self.range.start, length)))?;
        if sent == 0 {
            self.file.report_truncation();
            return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
        }
        self.range.start += sent as u64;
        self.position += sent;
        Poll::Ready(Ok(sent))
    }
}

/// Sends bytes of a file, and returns their number; 0 at the end of the file.
fn send_file(socket: impl AsFd, file: impl AsFd, offset: u64, length: usize) -> Result<usize, Errno> {
    let mut position = offset;
    match sendfile(&socket, &file, Some(&mut position), length) {
        // Some file systems and sandboxes do not support it.
        Err(Errno::INVAL | Errno::NOSYS) => copy_file(socket, file, offset, length),
        sent => sent,
    }
}

/// Like [`send_file`], through memory.
fn copy_file(socket: impl AsFd, file: impl AsFd, offset: u64, length: usize) -> Result<usize, Errno> {
    let mut buffer = [0_u8; COPY_BYTES];
    match pread(file, &mut buffer[..length.min(COPY_BYTES)], offset)? {
        0 => Ok(0),
        read => send(socket, &buffer[..read], SendFlags::NOSIGNAL),
    }
}

/// Calls `write` once the socket accepts bytes.
fn poll_socket(
    socket: &TcpStream,
    cx: &mut Context<'_>,
    write: impl Fn() -> Result<usize, Errno>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.poll_write_ready(cx))?;
        match socket.try_io(Interest::WRITABLE, || retry_on_intr(&write).map_err(io::Error::from)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}

/// Returns the socket if `io` is one. A layer such as TLS has to see the bytes.
fn as_socket(io: &dyn ConnectionIo) -> Option<&TcpStream> {
    let io: &dyn Any = io;
    io.downcast_ref()
}

/// The error for a mark without its piece, or a piece without its mark.
fn mark_lost() -> io::Error {
    tracing::error!("closing a connection: one of its layers changed the body of a response that is sent from a file");
    io::Error::other("the body of a response was changed on its way to the socket")
}

/// A stream that replaces marks with the bytes of files. No layer below it may buffer or encode.
pub(crate) struct SendfileIo {
    io: Box<dyn ConnectionIo>,
    lane: FileLane,
    /// Bytes of files that were sent since the last wait.
    burst: usize,
}

impl SendfileIo {
    pub(crate) fn new(io: Box<dyn ConnectionIo>) -> Self {
        Self { io, lane: FileLane::default(), burst: 0 }
    }

    /// Returns the lane for the bodies of this connection; `None` if it cannot send files.
    pub(crate) fn lane(&self) -> Option<FileLane> {
        as_socket(&*self.io).map(|_| self.lane.clone())
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, buffers: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let Self { io, lane, burst } = self;
        let mut pieces = lane.0.lock();
        let mark = buffers.iter().find_map(|buffer| Some((mark_position(buffer)?, buffer.len())));
        let (piece, length) = match (pieces.waiting.front_mut(), mark) {
            (None, None) => return Pin::new(io).poll_write_vectored(cx, buffers),
            (Some(piece), Some((position, length))) if piece.fits(position, length) => (piece, length),
            _ => return Poll::Ready(Err(mark_lost())),
        };
        // Only sockets have a lane.
        let Some(socket) = as_socket(&**io) else { return Poll::Ready(Err(mark_lost())) };
        if let Some(head) = buffers.iter().find(|buffer| !buffer.is_empty())
            && mark_position(head).is_none()
        {
            // The kernel keeps the head back, to send it in one packet with the first bytes of the file.
            return poll_socket(socket, cx, || send(socket, head, SendFlags::MORE | SendFlags::NOSIGNAL));
        }
        if *burst >= BURST_BYTES {
            *burst = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let Poll::Ready(sent) = piece.poll_send(socket, cx, length) else {
            *burst = 0;
            return Poll::Pending;
        };
        if piece.range.is_empty() {
            pieces.waiting.pop_front();
        }
        *burst += sent.as_ref().copied().unwrap_or_default();
        Poll::Ready(sent)
    }
}

impl AsyncRead for SendfileIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SendfileIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_send(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_send(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper writes all marks before it flushes.
        if !self.lane.0.lock().waiting.is_empty() {
            return Poll::Ready(Err(mark_lost()));
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// A response body that returns the marks of a file. The download slot is released when the body is dropped.
pub(crate) struct FileBody {
    lane: FileLane,
    file: SendableFile,
    remaining: Range<u64>,
    /// Reads the next piece from the disk. Otherwise `sendfile` would block the thread.
    loading: Option<JoinHandle<Result<(), BlobReadError>>>,
    _slot: ConcurrencySlot,
}

impl FileBody {
    /// Must be called inside a tokio runtime. `lane` must belong to the connection of the response.
    pub(crate) fn new(lane: FileLane, file: SendableFile, slot: ConcurrencySlot) -> Self {
        let mut body = Self { lane, remaining: file.range(), file, loading: None, _slot: slot };
        body.load_next();
        body
    }

    /// The next piece. Empty at the end.
    fn next_piece(&self) -> Range<u64> {
        let Range { start, end } = self.remaining;
        start..end.min(start + PIECE_BYTES as u64)
    }

    fn load_next(&mut self) {
        let piece = self.next_piece();
        if !self.file.is_cached(&piece) {
            let file = self.file.clone();
            self.loading = Some(spawn_blocking(move || file.load(&piece)));
        }
    }
}

impl Body for FileBody {
    type Data = Bytes;
    type Error = BlobBodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BlobBodyError>>> {
        if let Some(loading) = &mut self.loading {
            let loaded = ready!(Pin::new(loading).poll(cx)).unwrap_or(Err(BlobReadError::Stopped));
            self.loading = None;
            loaded?;
        }
        let piece = self.next_piece();
        if piece.is_empty() {
            return Poll::Ready(None);
        }
        self.file.check()?;
        self.remaining.start = piece.end;
        let mark = self.lane.mark(&self.file, piece);
        // The disk reads while the client receives.
        self.load_next();
        Poll::Ready(Some(Ok(Frame::data(mark))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining.end - self.remaining.start)
    }
}

#[cfg(test)]
mod tests;
