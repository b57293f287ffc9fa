//! Tunnels a connection through a third node, while the direct link is broken.
//!
//! The relay only copies bytes, so every kind of traffic works as on a direct connection, and the
//! two ends check each other's hello. It dials the target directly: a tunnel has one relay.
//!
//! ```text
//! relay    target u64 | hello's body     the first item. An empty piece confirms the tunnel
//! ```
//!
//! A node that asks to join has no hello, and knows no ids. It sends only the target 0, which
//! stands for the home group's leader.

use std::io;

use bytes::{BufMut as _, Bytes};
use listen::{Stream, Tls};
use socket2::SockRef;
use stdx::NodeId;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::time::timeout;

use crate::transport::dial::{Attempt, CONNECT_TIMEOUT, dial, dial_either, keep_alive, prepare};
use crate::transport::frame::{
    FrameError, HEADER_BYTES, ItemBuilder, ItemReader, Kind, PREFACE, take_u64,
};
use crate::transport::peers::Transport;

/// A tunnel's buffer in each direction.
const BUFFER_BYTES: usize = 32 << 10;

/// The target that stands for the home group's leader.
const LEADER: NodeId = NodeId::ZERO;

/// Connects to a peer at `address`, or through a relay.
pub(super) async fn connect(
    transport: &Transport,
    (peer, address): (NodeId, &str),
    relay: Option<NodeId>,
    attempt: Attempt,
) -> io::Result<Stream> {
    let Some(relay) = relay else {
        return dial(transport.tls(), address, attempt).await;
    };
    let address = transport.address(relay).ok_or(io::ErrorKind::NotConnected)?;
    let stream = dial(transport.tls(), &address, attempt).await?;
    let mut item = ItemBuilder::new(Kind::Relay);
    item.body().put_u64_le(peer.get());
    item.body().put_slice(&transport.hello(relay)[HEADER_BYTES..]);
    request(stream, item.finish(), &relay.to_string()).await
}

/// Connects to the home group's leader through the member at `relay`.
pub(super) async fn connect_to_leader(tls: Option<&Tls>, relay: &str) -> io::Result<Stream> {
    let mut item = ItemBuilder::new(Kind::Relay);
    item.body().put_u64_le(LEADER.get());
    request(dial_either(tls, relay).await?, item.finish(), relay).await
}

async fn request(mut stream: Stream, item: Bytes, relay: &str) -> io::Result<Stream> {
    stream.write_all(&[&PREFACE[..], &item].concat()).await?;
    stream.flush().await?;
    // The target says nothing before it is asked, so this reads nothing ahead.
    let confirmed = ItemReader::new(&mut stream).next().await;
    match confirmed {
        Ok((Kind::Chunk, _)) => Ok(stream),
        _ => Err(io::Error::other(format!("{relay} cannot relay to it"))),
    }
}

/// Opens the tunnel that a peer asks for, and passes it to the links thread.
pub(super) fn accept(
    transport: &Transport,
    mut request: Bytes,
    mut origin: ItemReader<Stream>,
) -> Result<(), FrameError> {
    let target = NodeId::new(take_u64(&mut request)?);
    let target = if target == LEADER {
        transport.owner().leader().ok_or(FrameError::Closed)?
    } else {
        transport.check_hello(Kind::Hello, request, None)?;
        target
    };
    let address = transport.address(target).ok_or(FrameError::Closed)?;
    let relay = transport.clone();
    transport.spawn_link(async move {
        if let Err(error) = tunnel(&relay, origin.stream(), &address).await {
            tracing::debug!("a tunnel to {target} ended: {error}");
        }
    });
    Ok(())
}

async fn tunnel(transport: &Transport, origin: &mut Stream, address: &str) -> io::Result<()> {
    origin.move_to_current_runtime()?;
    // Both hops are encrypted or neither, so a tunnel gets around no node's demand for TLS.
    let tls = transport.tls().filter(|_| origin.is_encrypted());
    let mut target = timeout(CONNECT_TIMEOUT, dial(tls, address, Attempt::First)).await??;
    prepare(target.socket())?;
    keep_alive(target.socket())?;
    keep_alive(origin.socket())?;
    // The origin may leave a snapshot unread for long, as on a direct connection.
    SockRef::from(origin.socket()).set_tcp_user_timeout(None)?;
    origin.write_all(&ItemBuilder::new(Kind::Chunk).finish()).await?;
    origin.flush().await?;
    copy_bidirectional_with_sizes(origin, &mut target, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
}
