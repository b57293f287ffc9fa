//! The listener that peers and gRPC clients share.

use core::time::Duration;
use std::net::SocketAddr;

use bytes::Bytes;
use listen::{Connection, Handshakes, Listener, ListenerPolicy, Stream};
use stdx::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::levels::FULL_STOP;
use crate::transport::authorize::{is_authorized, refuse};
use crate::transport::dial::{keep_alive, prepare};
use crate::transport::frame::{FrameError, ItemBuilder, ItemReader, Kind, PREFACE};
use crate::transport::inbound::{Inbound, PeerQueue, log_end};
use crate::transport::join::answer_ask;
use crate::transport::peers::Transport;
use crate::transport::{probe, relay};

/// The timeout for the first bytes of a new connection, which identify its protocol.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// The queues of gRPC connections: plain sockets, and encrypted or metered streams.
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

/// Accepts connections forever. Peers' links go to `peers`, their other requests are served here,
/// and clients go to `grpc`.
pub(crate) async fn serve(
    transport: Transport,
    mut listener: Listener,
    policy: ListenerPolicy,
    peers: PeerQueue,
    grpc: GrpcQueues,
) {
    let handshakes = Handshakes::default();
    loop {
        let Connection { stream, peer, .. } = listener.accept().await;
        let handshake = handshakes.begin(peer);
        let task_transport = transport.clone();
        let (policy, peers, grpc) = (policy.clone(), peers.clone(), grpc.clone());
        transport.spawn(async move {
            let greeting = async {
                prepare(&stream)?;
                let mut stream = policy.identify(stream, peer).await?;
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
                    serve_peer(&task_transport, stream, peer, &peers).await;
                }
                Ok(Ok((stream, Some(_)))) => match policy.admit(stream, peer) {
                    Ok(stream) => grpc.send(stream).await,
                    Err(error) => tracing::debug!("rejected the connection from {peer}: {error}"),
                },
                // The client has disconnected or is silent.
                Ok(Ok((_, None))) | Err(_) => {}
                Ok(Err(error)) => tracing::debug!("rejected the connection from {peer}: {error}"),
            }
        });
    }
}

async fn serve_peer(transport: &Transport, stream: Stream, peer: SocketAddr, queue: &PeerQueue) {
    match converse(transport, stream).await {
        // A closed queue means that the node has stopped.
        Ok(Some((from, reader))) => drop(queue.send(Inbound { from, peer, reader }).await),
        Ok(None) => {}
        Err(error) => log_end(peer, &error),
    }
}

/// The refusal for a peer with another protocol version.
fn refuse_release(preface: [u8; PREFACE.len()]) -> Option<Bytes> {
    let ([name @ .., version], [own_name @ .., own_version]) = (preface, PREFACE);
    let mut refusal = ItemBuilder::new(Kind::Refusal);
    let text = format!(
        "this node runs another release (version {own_version} between nodes, not {version}): \
         {FULL_STOP}"
    );
    refusal.body().extend_from_slice(text.as_bytes());
    (name == own_name).then(|| refusal.finish())
}

/// Serves a connection, unless it is a member's link: that is returned after the handshake.
async fn converse(
    transport: &Transport,
    mut stream: Stream,
) -> Result<Option<(NodeId, ItemReader<Stream>)>, FrameError> {
    let mut preface = [0; PREFACE.len()];
    timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut preface))
        .await
        .map_err(|_| FrameError::Closed)??;
    if preface != PREFACE {
        if let Some(refusal) = refuse_release(preface) {
            stream.write_all(&refusal).await?;
            stream.shutdown().await?;
        }
        return Err(FrameError::Malformed { what: "the preface (another version?)" });
    }
    let mut reader = ItemReader::new(stream);
    let first = timeout(FIRST_BYTES_TIMEOUT, reader.next()).await;
    let (kind, body) = first.map_err(|_| FrameError::Closed)??;
    match kind {
        Kind::Probe => return probe::accept(transport, body, reader).await.map(|()| None),
        Kind::Relay => return relay::accept(transport, body, reader).map(|()| None),
        _ => {}
    }
    let writer = reader.stream();
    if kind == Kind::Ask {
        let answer = answer_ask(transport, body).await?;
        writer.write_all(&answer).await?;
        writer.shutdown().await?;
        return Ok(None);
    }
    if kind == Kind::Fetch {
        // A backup reads its groups one after another, and Linux applies the timeout also to a
        // receiver that merely does not read. With data in flight, a dead one is then detected
        // only by `tcp_retries2`, after a quarter of an hour.
        socket2::SockRef::from(writer.socket()).set_tcp_user_timeout(None)?;
        keep_alive(writer.socket())?;
    }
    if matches!(
        kind,
        Kind::Fetch
            | Kind::Follow
            | Kind::Push
            | Kind::Control
            | Kind::Read
            | Kind::Verify
            | Kind::Survey
            | Kind::Archive
            | Kind::Claim
    ) {
        let served = transport.owner().serve_stream((kind, body), reader.into_split());
        return served.await.map(|()| None);
    }
    let from = match transport.check_hello(kind, body, None) {
        Ok(from) => from,
        Err(error) => {
            let mut refusal = ItemBuilder::new(Kind::Refusal);
            refusal.body().extend_from_slice(error.to_string().as_bytes());
            writer.write_all(&refusal.finish()).await?;
            writer.shutdown().await?;
            return Err(error);
        }
    };
    writer.write_all(&transport.hello(from)).await?;
    writer.flush().await?;
    Ok(Some((from, reader)))
}
