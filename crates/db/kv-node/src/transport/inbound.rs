//! The links that other nodes dialled. The Raft thread polls them between its iterations, so a
//! message reaches its core, and an outcome its socket, without waking another thread.

use std::net::SocketAddr;
use std::sync::Arc;

use listen::{ReadHalf, Stream};
use stdx::NodeId;
use tokio::sync::mpsc;

use crate::transport::frame::{FrameError, ItemReader, Kind, decode_heartbeat, decode_raft};
use crate::transport::link::{decode_forward, write_items};
use crate::transport::outbox::Outbox;
use crate::transport::peers::Transport;
use crate::transport::read_leases::decode_read_leases;
use crate::transport::received::Received;
use crate::transport::submission::{Responder, Submission};

/// Takes links from the listener to the Raft thread.
pub(crate) type PeerQueue = mpsc::Sender<Inbound>;

/// A link whose handshake is complete.
#[derive(Debug)]
pub(crate) struct Inbound {
    pub(super) from: NodeId,
    pub(super) peer: SocketAddr,
    pub(super) reader: ItemReader<Stream>,
}

/// Serves each link in a task of the current runtime. The tasks end with that runtime.
pub(crate) async fn serve_inbound(transport: Transport, mut links: mpsc::Receiver<Inbound>) {
    while let Some(Inbound { from, peer, reader }) = links.recv().await {
        let transport = transport.clone();
        tokio::spawn(async move {
            if let Err(error) = exchange(&transport, from, reader).await {
                log_end(peer, &error);
            }
        });
    }
}

/// Logs why an accepted connection ended.
pub(super) fn log_end(peer: SocketAddr, error: &FrameError) {
    match error {
        // The peer reconnects and logs the reason, including a refusal; logging it here would
        // duplicate that.
        FrameError::Closed | FrameError::Refused(_) => {}
        FrameError::Io(error) => tracing::debug!("connection from {peer} ended: {error}"),
        error => tracing::warn!("refused the connection from {peer}: {error}"),
    }
}

async fn exchange(
    transport: &Transport,
    from: NodeId,
    mut reader: ItemReader<Stream>,
) -> Result<(), FrameError> {
    reader.stream().move_to_current_runtime()?;
    let (mut reader, writer) = reader.into_split();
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

async fn read_items(
    reader: &mut ItemReader<ReadHalf>,
    transport: &Transport,
    from: NodeId,
    outbox: &Arc<Outbox>,
) -> FrameError {
    let receive = |messages, read_leases, heartbeat, bytes| {
        let received = Received { from, messages, read_leases, heartbeat, bytes };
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
                transport.owner().submit(Submission { group, batch, responder });
            }),
            Ok((Kind::Book, mut body)) => {
                (transport.off_thread(move |it| it.take_book(from, &mut body))).await
            }
            Ok(_) => Err(FrameError::Malformed { what: "an item on an accepted connection" }),
            Err(error) => Err(error),
        };
        if let Err(error) = handled {
            return error;
        }
    }
}
