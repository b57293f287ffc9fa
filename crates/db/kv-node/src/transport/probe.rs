//! Probes the direct link to each peer, for the [`LinkTable`].
//!
//! Probes have their own connection, which the links thread serves at both ends. So neither a
//! backlog of entries nor a long command delays them.
//!
//! ```text
//! probe    hello's body        the first item; then empty ones. Each is answered by a piece:
//! piece    length u32 | RESP address, or nothing | (node u64 | age of its last answer in ms u64) ..
//! ```
//!
//! In a large cluster, each later probe is `0 u8 | node u64 ..`, and asks only for those nodes' ages.
//!
//! A space and the port for Sentinel clients may follow the RESP address.

use core::convert::Infallible;
use core::time::Duration;
use std::io;

use bytes::{BufMut as _, Bytes};
use listen::Stream;
use shard_core::LinkTable;
use stdx::NodeId;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::clock;
use crate::transport::dial::dial_either;
use crate::transport::frame::{
    FrameError, HEADER_BYTES, ItemBuilder, ItemReader, Kind, PREFACE, put_text, take_text, take_u64,
};
use crate::transport::peers::Transport;

/// A connection without a probe for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A peer's RESP address, and its [`LinkTable::ages`].
type Answer = (String, Vec<(NodeId, Duration)>);

/// Probes one peer, for as long as there is a link to it.
pub(super) async fn run(transport: Transport, peer: NodeId) -> Infallible {
    let (routes, mut connection) = (transport.routes(), None);
    let mut ticks = interval(LinkTable::PROBE_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        connection = probe_and_record(&transport, peer, connection).await;
        routes.probed.send_if_modified(|peers| peers.insert(peer));
    }
}

/// Returns the connection if the peer has answered.
async fn probe_and_record(
    transport: &Transport,
    peer: NodeId,
    connection: Option<ItemReader<Stream>>,
) -> Option<ItemReader<Stream>> {
    let routes = transport.routes();
    routes.update(|table| table.probing(clock::now(), peer));
    match timeout(LinkTable::PROBE_TIMEOUT, probe(transport, peer, connection)).await {
        Ok(Ok((open, (address, ages)))) => {
            routes.update(|table| table.answered(clock::now(), peer, &ages));
            let (address, port) = address.split_once(' ').unwrap_or((&address, ""));
            routes.resp_addresses.lock().insert(peer, address.into());
            routes.sentinel_ports.lock().insert(peer, port.parse().ok());
            return Some(open);
        }
        Ok(Err(error)) if error.is_refusal() => routes.update(|table| table.refused(peer)),
        // The link's own connection logs why a peer is unreachable.
        Ok(Err(_)) | Err(_) => {}
    }
    None
}

async fn probe(
    transport: &Transport,
    peer: NodeId,
    connection: Option<ItemReader<Stream>>,
) -> Result<(ItemReader<Stream>, Answer), FrameError> {
    let (mut item, mut request) = (ItemBuilder::new(Kind::Probe), Vec::new());
    let mut reader = if let Some(reader) = connection {
        if transport.is_large() {
            item.body().put_u8(0);
            for node in transport.routes().doubtful(clock::now()) {
                item.body().put_u64_le(node.get());
            }
        }
        reader
    } else {
        let address = transport.address(peer).ok_or(FrameError::Closed)?;
        let stream = dial_either(transport.tls(), &address).await?;
        stream.socket().set_nodelay(true)?;
        request.extend_from_slice(&PREFACE);
        item.body().put_slice(&transport.hello(peer)[HEADER_BYTES..]);
        ItemReader::new(stream)
    };
    request.extend_from_slice(&item.finish());
    reader.stream().write_all(&request).await?;
    reader.stream().flush().await?;
    match reader.next().await? {
        (Kind::Chunk, body) => Ok((reader, decode_answer(body)?)),
        (_, text) => Err(FrameError::Refused(String::from_utf8_lossy(&text).into())),
    }
}

pub(crate) fn decode_answer(mut body: Bytes) -> Result<Answer, FrameError> {
    let (address, mut ages) = (take_text(&mut body)?, Vec::new());
    while !body.is_empty() {
        let node = NodeId::new(take_u64(&mut body)?);
        ages.push((node, Duration::from_millis(take_u64(&mut body)?)));
    }
    Ok((address, ages))
}

/// Checks a peer's first probe, and passes its connection to the links thread.
pub(super) async fn accept(
    transport: &Transport,
    hello: Bytes,
    mut reader: ItemReader<Stream>,
) -> Result<(), FrameError> {
    let from = match transport.check_hello(Kind::Hello, hello, None) {
        Ok(from) => from,
        Err(error) => {
            let mut refusal = ItemBuilder::new(Kind::Refusal);
            refusal.body().put_slice(error.to_string().as_bytes());
            reader.stream().write_all(&refusal.finish()).await?;
            return Ok(reader.stream().shutdown().await?);
        }
    };
    let answering = transport.clone();
    transport.spawn_link(async move {
        let Err(error) = answer(&answering, from, reader).await;
        tracing::debug!("a connection for probes ended: {error}");
    });
    Ok(())
}

async fn answer(
    transport: &Transport,
    from: NodeId,
    mut reader: ItemReader<Stream>,
) -> Result<Infallible, FrameError> {
    reader.stream().move_to_current_runtime()?;
    let (routes, mut probe) = (transport.routes(), Bytes::new());
    loop {
        if !transport.owner().is_member() {
            // A new node learns the members from its log, but may need one as a relay to get it.
            drop(transport.link(from));
        }
        let mut item = ItemBuilder::new(Kind::Chunk);
        let address = routes.resp_address.get().map_or("", |it| it);
        match routes.sentinel_port.get() {
            Some(port) => put_text(item.body(), &format!("{address} {port}")),
            None => put_text(item.body(), address),
        }
        for (node, age) in routes.ages(clock::now(), &probe) {
            item.body().put_u64_le(node.get());
            item.body().put_u64_le(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        }
        reader.stream().write_all(&item.finish()).await?;
        reader.stream().flush().await?;
        (_, probe) = timeout(IDLE_MAX, reader.next()).await.map_err(io::Error::from)??;
    }
}
