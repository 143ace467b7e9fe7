//! gRPC service for blobs.

use super::common::{HandlersCell, caller, ready};
use crate::blob::frames_with_waits;
use crate::blob_batch;
use crate::convert::{digest_from_wire, read_from_wire};
use crate::delta::{DeltaFrame, ReadDeltaCall};
use crate::status::to_status;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use portolan_proto::v1::blobs_server::Blobs;
use portolan_proto::v1::{
    self, AccuseReply, AccuseRequest, BlobFrame, EraseReply, EraseRequest, ManyFrame, ReadBlobRequest,
    ReadDeltaRequest, ReadManyRequest, SumsReply, SumsRequest, TransfersReply, TransfersRequest,
};
use tonic::{Request, Response, Status};

pub(crate) struct BlobsService {
    pub(crate) handlers: HandlersCell,
    pub(crate) chunk: usize,
}

#[tonic::async_trait]
impl Blobs for BlobsService {
    type ReadStream = BoxStream<'static, Result<BlobFrame, Status>>;
    type ReadManyStream = BoxStream<'static, Result<ManyFrame, Status>>;
    type ReadDeltaStream = BoxStream<'static, Result<v1::DeltaFrame, Status>>;

    async fn read(&self, request: Request<ReadBlobRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let from = caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let read = read_from_wire(request.get_ref()).map_err(|error| to_status(&error))?;
        let offset = read.offset;
        let blob = handler.read_blob(from, read).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(frames_with_waits(blob, offset, self.chunk, request.get_ref().accepts_waiting).boxed()))
    }

    async fn read_delta(&self, request: Request<ReadDeltaRequest>) -> Result<Response<Self::ReadDeltaStream>, Status> {
        caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let frames = ReadDeltaCall::from_wire(request.get_ref()).and_then(|call| handler.read_delta(call));
        let frames = frames.map_err(|error| to_status(&error))?;
        Ok(Response::new(frames.map_ok(DeltaFrame::into_wire).map_err(|error| to_status(&error)).boxed()))
    }

    async fn accuse(&self, request: Request<AccuseRequest>) -> Result<Response<AccuseReply>, Status> {
        let from = caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let digest = digest_from_wire(&request.get_ref().digest).map_err(|error| to_status(&error))?;
        let result = handler.accuse(from, digest).await;
        result.map(|()| Response::new(AccuseReply {})).map_err(|error| to_status(&error))
    }

    async fn sums(&self, request: Request<SumsRequest>) -> Result<Response<SumsReply>, Status> {
        let from = caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let digest = digest_from_wire(&request.get_ref().digest).map_err(|error| to_status(&error))?;
        let sums = handler.sums(from, digest).await;
        sums.map(|sums| Response::new(blob_batch::sums_to_wire(sums))).map_err(|error| to_status(&error))
    }

    async fn read_many(&self, request: Request<ReadManyRequest>) -> Result<Response<Self::ReadManyStream>, Status> {
        let from = caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let digests = blob_batch::digests_from_wire(&request.get_ref().digests).map_err(|error| to_status(&error))?;
        let count = digests.len();
        let blobs = handler.read_many(from, digests).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(blob_batch::frames(blobs, count).boxed()))
    }

    async fn transfers(&self, request: Request<TransfersRequest>) -> Result<Response<TransfersReply>, Status> {
        let from = caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let digests = blob_batch::digests_from_wire(&request.get_ref().digests).map_err(|error| to_status(&error))?;
        let transfers = handler.transfers(from, digests).await;
        transfers.map(|found| Response::new(blob_batch::transfers_to_wire(found))).map_err(|error| to_status(&error))
    }

    async fn erase(&self, request: Request<EraseRequest>) -> Result<Response<EraseReply>, Status> {
        let from = caller(request.extensions())?;
        let handler = &ready(&self.handlers)?.blobs;
        let digests = blob_batch::digests_from_wire(&request.get_ref().digests).map_err(|error| to_status(&error))?;
        let remaining = handler.erase(from, digests).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(EraseReply { digests: remaining.iter().map(ToString::to_string).collect() }))
    }
}
