//! A blob handler between a node and its peers that can misbehave, and counts the transferred bytes.

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, unfold};
use parking_lot::Mutex;
use portolan_oci::Digest;
use portolan_peer::{
    BlobHandler, DeltaFrames, HandlerFuture, PeerError, PeerIdentity, ReadBlobCall, ReadDeltaCall, RelayMode,
    RemoteBlob, TransferState,
};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;

/// How a node sends blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behaviour {
    /// Correctly.
    Honest,
    /// With one flipped bit in the byte at this offset.
    Flips(u64),
    /// Only up to this offset, followed by a regular end.
    EndsAt(u64),
    /// With this number of additional bytes.
    Adds(usize),
    /// With a wrong size in the header.
    Resizes,
    /// Up to this offset, and then nothing until the behaviour changes.
    HoldsAt(u64),
    /// All bytes except those between these offsets, until the behaviour changes.
    HoldsWithin(u64, u64),
    /// Like a version that does not relay ranges.
    RelaysNoRanges,
    /// As if the node had no blobs: streams end, and new reads wait until the behaviour changes, and then get "not
    /// found".
    Withholds,
}

impl Behaviour {
    /// Returns the range of bytes that is withheld.
    fn holds(self) -> Option<Range<u64>> {
        match self {
            Self::HoldsAt(limit) => Some(limit..u64::MAX),
            Self::HoldsWithin(from, to) => Some(from..to),
            _ => None,
        }
    }
}

/// Changes the response to a call for a delta.
type DeltaFilter = Box<dyn Fn(DeltaFrames) -> DeltaFrames + Send>;

/// The state of the handler, and its records.
pub(crate) struct Tamper {
    inner: Mutex<Option<Arc<dyn BlobHandler>>>,
    behaviour: watch::Sender<Behaviour>,
    reads: Mutex<Vec<ReadBlobCall>>,
    batches: Mutex<Vec<Vec<Digest>>>,
    bytes: Mutex<u64>,
    tables: Mutex<usize>,
    accusations: Mutex<Vec<Digest>>,
    deltas: Mutex<usize>,
    delta_filter: Mutex<DeltaFilter>,
}

impl Tamper {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::default(),
            behaviour: watch::Sender::new(Behaviour::Honest),
            reads: Mutex::default(),
            batches: Mutex::default(),
            bytes: Mutex::default(),
            tables: Mutex::default(),
            accusations: Mutex::default(),
            deltas: Mutex::default(),
            delta_filter: Mutex::new(Box::new(|frames| frames)),
        })
    }

    pub(crate) fn wrap(&self, inner: Arc<dyn BlobHandler>) {
        *self.inner.lock() = Some(inner);
    }

    pub(crate) fn set(&self, behaviour: Behaviour) {
        self.behaviour.send_replace(behaviour);
    }

    /// Returns all reads so far.
    pub(crate) fn reads(&self) -> Vec<ReadBlobCall> {
        self.reads.lock().clone()
    }

    /// Returns the digests of all batches so far.
    pub(crate) fn batches(&self) -> Vec<Vec<Digest>> {
        self.batches.lock().clone()
    }

    /// Returns the number of bytes sent so far.
    pub(crate) fn bytes(&self) -> u64 {
        *self.bytes.lock()
    }

    /// Returns the number of requests for checksum tables so far.
    pub(crate) fn tables(&self) -> usize {
        *self.tables.lock()
    }

    pub(crate) fn accusations(&self) -> Vec<Digest> {
        self.accusations.lock().clone()
    }

    /// Returns the number of calls for deltas so far.
    pub(crate) fn deltas(&self) -> usize {
        *self.deltas.lock()
    }

    pub(crate) fn filter_deltas(&self, filter: impl Fn(DeltaFrames) -> DeltaFrames + Send + 'static) {
        *self.delta_filter.lock() = Box::new(filter);
    }

    fn inner(&self) -> Arc<dyn BlobHandler> {
        Arc::clone(self.inner.lock().as_ref().expect("the handler must be set before the server starts"))
    }

    fn stream(self: Arc<Self>, remote: RemoteBlob, offset: u64) -> BoxStream<'static, Result<Bytes, PeerError>> {
        let state = (self, remote.stream, offset, false);
        unfold(state, |(tamper, mut inner, offset, ended)| async move {
            if ended {
                return None;
            }
            let mut changes = tamper.behaviour.subscribe();
            let Some(held) = changes.borrow_and_update().holds() else {
                return tamper.pass(inner, offset).await;
            };
            if held.contains(&offset) {
                changes.changed().await.expect("the tampering handler was dropped");
                return tamper.pass(inner, offset).await;
            }
            if offset >= held.end {
                return tamper.pass(inner, offset).await;
            }
            let limit = held.start;
            let bytes = inner.next().await?.ok()?;
            let kept = bytes.len().min(usize::try_from(limit - offset).unwrap());
            tamper.count(kept);
            let rest = match bytes.slice(kept..) {
                rest if rest.is_empty() => inner,
                rest => futures::stream::iter([Ok(rest)]).chain(inner).boxed(),
            };
            Some((Ok(bytes.slice(..kept)), (tamper, rest, offset + kept as u64, false)))
        })
        .boxed()
    }

    async fn pass(self: Arc<Self>, mut inner: BoxStream<'static, Result<Bytes, PeerError>>, offset: u64) -> Passed {
        let behaviour = *self.behaviour.borrow();
        if behaviour == Behaviour::Withholds {
            return None;
        }
        let Some(item) = inner.next().await else {
            let Behaviour::Adds(count) = behaviour else { return None };
            return Some((Ok(Bytes::from(vec![7; count])), (self, inner, offset, true)));
        };
        let Ok(bytes) = item else { return Some((item, (self, inner, offset, true))) };
        let end = offset + bytes.len() as u64;
        let bytes = match behaviour {
            Behaviour::Flips(at) if (offset..end).contains(&at) => {
                let mut wrong = bytes.to_vec();
                wrong[usize::try_from(at - offset).unwrap()] ^= 1;
                Bytes::from(wrong)
            }
            Behaviour::EndsAt(at) if end > at => {
                let kept = bytes.slice(..usize::try_from(at.saturating_sub(offset)).unwrap());
                return Some((Ok(kept), (self, inner, at, true)));
            }
            _ => bytes,
        };
        self.count(bytes.len());
        Some((Ok(bytes), (self, inner, end, false)))
    }

    fn small(
        self: Arc<Self>,
        inner: BoxStream<'static, Result<Option<Bytes>, PeerError>>,
    ) -> BoxStream<'static, Result<Option<Bytes>, PeerError>> {
        let state = (self, inner);
        unfold(state, |(tamper, mut inner)| async move {
            let mut changes = tamper.behaviour.subscribe();
            let holds = changes.borrow_and_update().holds().is_some();
            if holds {
                changes.changed().await.expect("the tampering handler was dropped");
            }
            let item = inner.next().await?;
            let Ok(Some(bytes)) = item else { return Some((item, (tamper, inner))) };
            let behaviour = *tamper.behaviour.borrow();
            let bytes = match behaviour {
                Behaviour::Flips(at) => {
                    let mut wrong = bytes.to_vec();
                    let at = usize::try_from(at).unwrap() % wrong.len().max(1);
                    wrong.get_mut(at).into_iter().for_each(|byte| *byte ^= 1);
                    Some(Bytes::from(wrong))
                }
                Behaviour::EndsAt(_) => return None,
                Behaviour::Adds(count) => Some(Bytes::from([&bytes[..], &vec![7; count]].concat())),
                Behaviour::Withholds => None,
                Behaviour::Honest
                | Behaviour::Resizes
                | Behaviour::RelaysNoRanges
                | Behaviour::HoldsAt(_)
                | Behaviour::HoldsWithin(..) => Some(bytes),
            };
            tamper.count(bytes.as_ref().map_or(0, Bytes::len));
            Some((Ok(bytes), (tamper, inner)))
        })
        .boxed()
    }

    fn count(&self, bytes: usize) {
        *self.bytes.lock() += bytes as u64;
    }
}

type State = (Arc<Tamper>, BoxStream<'static, Result<Bytes, PeerError>>, u64, bool);
type Passed = Option<(Result<Bytes, PeerError>, State)>;

/// The handler for the peer server. Separate, because the trait has no methods with `Arc<Self>`.
pub(crate) struct Gate(pub(crate) Arc<Tamper>);

impl BlobHandler for Gate {
    fn read_blob(&self, from: PeerIdentity, read: ReadBlobCall) -> HandlerFuture<'_, RemoteBlob> {
        let tamper = Arc::clone(&self.0);
        Box::pin(async move {
            tamper.reads.lock().push(read.clone());
            let mut changes = tamper.behaviour.subscribe();
            if *changes.borrow_and_update() == Behaviour::Withholds {
                changes.changed().await.expect("the tampering handler was dropped");
                return Err(PeerError::NotFound);
            }
            let mut request = read.clone();
            if *changes.borrow() == Behaviour::RelaysNoRanges && read.relay == RelayMode::Range {
                request.relay = RelayMode::Never;
            }
            let remote = tamper.inner().read_blob(from, request).await?;
            let size = match *tamper.behaviour.borrow() {
                Behaviour::Resizes => remote.size + 1,
                // Wrong content still has the size that was announced.
                _ => remote.size,
            };
            Ok(RemoteBlob { size, stream: tamper.stream(remote, read.offset) })
        })
    }

    fn read_delta(&self, call: ReadDeltaCall) -> Result<DeltaFrames, PeerError> {
        *self.0.deltas.lock() += 1;
        self.0.inner().read_delta(call).map(&*self.0.delta_filter.lock())
    }

    fn accuse(&self, from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, ()> {
        self.0.accusations.lock().push(digest);
        let tamper = Arc::clone(&self.0);
        Box::pin(async move { tamper.inner().accuse(from, digest).await })
    }

    fn sums(&self, from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, Vec<u32>> {
        *self.0.tables.lock() += 1;
        let tamper = Arc::clone(&self.0);
        Box::pin(async move { tamper.inner().sums(from, digest).await })
    }

    /// Applies the behaviour to each blob separately. The batch ends where a single stream would end early.
    fn read_many(
        &self,
        from: PeerIdentity,
        digests: Vec<Digest>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Option<Bytes>, PeerError>>> {
        let tamper = Arc::clone(&self.0);
        Box::pin(async move {
            tamper.batches.lock().push(digests.clone());
            let inner = tamper.inner().read_many(from, digests).await?;
            Ok(tamper.small(inner))
        })
    }

    fn transfers(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<TransferState>> {
        let tamper = Arc::clone(&self.0);
        Box::pin(async move { tamper.inner().transfers(from, digests).await })
    }

    fn erase(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<Digest>> {
        let tamper = Arc::clone(&self.0);
        Box::pin(async move { tamper.inner().erase(from, digests).await })
    }
}
