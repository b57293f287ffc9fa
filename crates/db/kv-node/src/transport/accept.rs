//! The node's port: other nodes and gRPC clients come to the same one.

use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use listen::{Connection, Entrance, Handshakes, Listener, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::transport::authorize::{is_authorized, refuse};
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, PREFACE, decode_heartbeat, decode_raft,
};
use crate::transport::join::answer_ask;
use crate::transport::link::{decode_forward, prepare, write_items};
use crate::transport::outbox::Outbox;
use crate::transport::peers::Transport;
use crate::transport::read_leases::decode_read_leases;
use crate::transport::received::Received;
use crate::transport::submission::{Responder, Submission};

/// How long a new connection may take to say what it is.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// Where clients of gRPC go: sockets as they are, and those with something around them.
#[derive(Clone, Debug)]
pub(crate) struct GrpcQueues {
    pub(crate) plain: mpsc::Sender<TcpStream>,
    pub(crate) others: mpsc::Sender<Stream>,
}

impl GrpcQueues {
    /// A closed channel means that this node has no gRPC frontend.
    async fn send(&self, stream: Stream) {
        match stream.into_plain() {
            Ok(stream) => drop(self.plain.send(stream).await),
            Err(stream) => drop(self.others.send(*stream).await),
        }
    }
}

/// Accepts connections for ever: other nodes are served here, all others go to `grpc`.
pub(crate) async fn serve(
    transport: Transport,
    mut listener: Listener,
    entrance: Entrance,
    grpc: GrpcQueues,
) {
    let handshakes = Handshakes::default();
    loop {
        let Connection { stream, peer, .. } = listener.accept().await;
        let handshake = handshakes.begin(peer);
        let task_transport = transport.clone();
        let (entrance, grpc) = (entrance.clone(), grpc.clone());
        transport.spawn(async move {
            let greeting = async {
                prepare(&stream)?;
                let mut stream = entrance.identify(stream, peer).await?;
                let first = stream.first_byte().await?;
                // HTTP/2 begins with "PRI".
                Ok::<_, std::io::Error>((stream, first))
            };
            let greeted = timeout(FIRST_BYTES_TIMEOUT, handshake.run(greeting)).await;
            match greeted {
                Ok(Ok((stream, Some(first)))) if first == PREFACE[0] => {
                    if !is_authorized(&stream) {
                        return refuse(stream, peer).await;
                    }
                    serve_peer(&task_transport, stream).await;
                }
                Ok(Ok((stream, Some(_)))) => match entrance.admit(stream, peer) {
                    Ok(stream) => grpc.send(stream).await,
                    Err(error) => tracing::debug!("{peer} was not let in: {error}"),
                },
                // The client has disconnected or is silent.
                Ok(Ok((_, None))) | Err(_) => {}
                Ok(Err(error)) => tracing::debug!("{peer} was not let in: {error}"),
            }
        });
    }
}

async fn serve_peer(transport: &Transport, stream: Stream) {
    let address = stream
        .peer_addr()
        .map_or_else(|_| "?".to_owned(), |address| address.to_string());
    match converse(transport, stream).await {
        // The other side dials again and says why it went, also if it was refused; a line here
        // would repeat it.
        Ok(()) | Err(FrameError::Closed | FrameError::Refused(_)) => {}
        Err(FrameError::Io(error)) => {
            tracing::debug!("connection from {address} ended: {error}");
        }
        Err(error) => tracing::warn!("refused the connection from {address}: {error}"),
    }
}

/// What a node of another release is told. Nodes of both go on as two parts of a divided cluster: the
/// majority serves, the others catch up once they are of the same release.
fn refuse_release(preface: [u8; PREFACE.len()]) -> Option<Bytes> {
    let ([name @ .., version], [own_name @ .., own_version]) = (preface, PREFACE);
    let mut refusal = ItemBuilder::new(Kind::Refusal);
    let text = format!(
        "this node runs another release (version {own_version} between nodes, not {version}): \
         restart the nodes one after the other with the same release"
    );
    refusal.body().extend_from_slice(text.as_bytes());
    (name == own_name).then(|| refusal.finish())
}

async fn converse(transport: &Transport, stream: Stream) -> Result<(), FrameError> {
    let (mut reader, mut writer) = stream.into_split();
    let mut preface = [0; PREFACE.len()];
    timeout(FIRST_BYTES_TIMEOUT, reader.read_exact(&mut preface))
        .await
        .map_err(|_| FrameError::Closed)??;
    if preface != PREFACE {
        if let Some(refusal) = refuse_release(preface) {
            writer.write_all(&refusal).await?;
            writer.shutdown().await?;
        }
        return Err(FrameError::Malformed {
            what: "the preface (another version?)",
        });
    }
    let mut reader = ItemReader::new(reader);
    let first = timeout(FIRST_BYTES_TIMEOUT, reader.next()).await;
    let (kind, body) = first.map_err(|_| FrameError::Closed)??;
    if kind == Kind::Ask {
        let answer = answer_ask(transport, body).await?;
        writer.write_all(&answer).await?;
        writer.shutdown().await?;
        return Ok(());
    }
    if matches!(kind, Kind::Fetch | Kind::Follow | Kind::Push) {
        let owner = transport.owner();
        return owner.serve_stream((kind, body), &mut reader, writer).await;
    }
    let from = match transport.check_hello(kind, body, None) {
        Ok(from) => from,
        Err(error) => {
            let mut refusal = ItemBuilder::new(Kind::Refusal);
            refusal
                .body()
                .extend_from_slice(error.to_string().as_bytes());
            writer.write_all(&refusal.finish()).await?;
            writer.shutdown().await?;
            return Err(error);
        }
    };
    writer.write_all(&transport.hello(from)).await?;
    writer.flush().await?;
    let outbox = Arc::new(Outbox::new(transport.queue_bytes_max()));
    outbox.open(None);
    let result = tokio::select! {
        error = read_items(&mut reader, transport, from, &outbox) => Err(error),
        result = write_items(writer, &outbox) => result.map_err(FrameError::Io),
    };
    // Nothing is forwarded on this side of a connection.
    drop(outbox.close());
    result
}

async fn read_items<R: tokio::io::AsyncRead + Unpin>(
    reader: &mut ItemReader<R>,
    transport: &Transport,
    from: stdx::NodeId,
    outbox: &Arc<Outbox>,
) -> FrameError {
    let receive = |messages, read_leases, heartbeat, bytes| {
        let received = Received {
            from,
            messages,
            read_leases,
            heartbeat,
            bytes,
        };
        if !transport.deliver(received) {
            metrics::counter!("kontiki_peer_received_dropped_total").increment(1);
        }
    };
    loop {
        let handled = match reader.next().await {
            Ok((Kind::Raft, body)) => {
                let bytes = body.len();
                decode_raft(body).map(|messages| receive(messages, Vec::new(), None, bytes))
            }
            Ok((Kind::NodeHeartbeat, body)) => {
                let bytes = body.len();
                decode_heartbeat(body)
                    .map(|heartbeat| receive(Vec::new(), Vec::new(), Some(heartbeat), bytes))
            }
            Ok((Kind::ReadLeases, body)) => {
                let bytes = body.len();
                decode_read_leases(body).map(|messages| receive(Vec::new(), messages, None, bytes))
            }
            Ok((Kind::Forward, body)) => decode_forward(body).map(|(id, group, batch)| {
                let connection = Arc::clone(outbox);
                let responder = Responder::Remote { connection, id };
                transport.owner().submit(Submission {
                    group,
                    batch,
                    responder,
                });
            }),
            Ok((Kind::Book, mut body)) => transport.take_book(from, &mut body),
            Ok(_) => Err(FrameError::Malformed {
                what: "an item on an accepted connection",
            }),
            Err(error) => Err(error),
        };
        if let Err(error) = handled {
            return error;
        }
    }
}
