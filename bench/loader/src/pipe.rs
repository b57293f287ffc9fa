//! `Pipeline` streams: one per client, or one that the clients of a connection share.

use std::sync::mpsc as fifo;

use kv_proto::kv::v1::kv_client::KvClient;
use kv_proto::kv::v1::operation::Operation as Kind;
use kv_proto::kv::v1::{BatchRequest, BatchResponse, Operation};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// The maximum number of clients of a shared stream. More requests in flight would end it.
const CLIENTS_MAX: usize = 4_096;

/// A client's end of a stream. Each client has one request in flight.
#[derive(Debug)]
pub enum Pipe {
    Own(mpsc::Sender<BatchRequest>, Box<Streaming<BatchResponse>>),
    Shared(mpsc::Sender<(BatchRequest, oneshot::Sender<BatchResponse>)>),
}

impl Pipe {
    pub async fn own(mut client: KvClient<Channel>) -> Result<Self, Status> {
        let (requests, stream) = mpsc::channel(1);
        let responses = client.pipeline(ReceiverStream::new(stream)).await?;
        Ok(Self::Own(requests, Box::new(responses.into_inner())))
    }

    pub async fn shared(mut client: KvClient<Channel>) -> Result<Self, Status> {
        let (requests, stream) = mpsc::channel(CLIENTS_MAX);
        // Responses come in request order. This holds at most one caller per client.
        let (sent, callers) = fifo::sync_channel::<oneshot::Sender<BatchResponse>>(CLIENTS_MAX);
        let stream = ReceiverStream::new(stream)
            .map_while(move |(request, caller)| sent.try_send(caller).ok().map(|()| request));
        let mut responses = client.pipeline(stream).await?.into_inner();
        tokio::spawn(async move {
            // After a failure the callers are dropped, and each counts an error.
            while let Ok(Some(response)) = responses.message().await {
                drop(callers.try_recv().map(|caller| caller.send(response)));
            }
        });
        Ok(Self::Shared(requests))
    }

    /// Sends one operation and waits for its response.
    pub async fn ask(&mut self, kind: Kind) -> Result<BatchResponse, Status> {
        let operations = vec![Operation {
            operation: Some(kind),
        }];
        let (request, gone) = (BatchRequest { operations }, || {
            Status::unavailable("the call has ended")
        });
        match self {
            Self::Own(requests, responses) => {
                requests.send(request).await.map_err(|_| gone())?;
                responses.message().await?.ok_or_else(gone)
            }
            Self::Shared(requests) => {
                let (caller, response) = oneshot::channel();
                requests.send((request, caller)).await.map_err(|_| gone())?;
                response.await.map_err(|_| gone())
            }
        }
    }

    /// As [`Self::ask`], but a failed operation is an error.
    pub async fn run(&mut self, kind: Kind) -> Result<(), Status> {
        crate::calls::check(self.ask(kind).await?)
    }
}
