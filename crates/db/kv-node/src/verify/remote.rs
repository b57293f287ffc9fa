//! A verification's session at a peer, on a dedicated connection.
//!
//! The first item opens it, and each later one is a chunk with a step's number. The peer answers
//! each with a chunk, or with a refusal that ends the session.

use bytes::{BufMut as _, Bytes};
use listen::{ReadHalf, WriteHalf};
use stdx::{GroupId, NodeId};
use tokio::io::AsyncWriteExt as _;

use crate::node::handle::ReplicaHandle;
use crate::shards::supply::remote::silence;
use crate::transport::frame::{FrameError, HEADER_BYTES, ItemBuilder, ItemReader, Kind, take_u64};
use crate::transport::peers::Transport;
use crate::transport::stream;
use crate::verify::session::{Session, Step, StepReply};

const MALFORMED: FrameError = FrameError::Malformed { what: "an item of a session" };

/// The coordinator's end.
pub(super) struct Remote {
    transport: Transport,
    node: NodeId,
    reader: ItemReader<ReadHalf>,
    writer: WriteHalf,
}

impl Remote {
    pub(super) async fn open(
        transport: &Transport,
        node: NodeId,
        group: GroupId,
        id: u64,
    ) -> Result<Self, String> {
        let mut item = ItemBuilder::new(Kind::Verify);
        item.body().put_u64_le(group.get());
        item.body().put_u64_le(id);
        item.body().put_slice(&transport.hello(node)[HEADER_BYTES..]);
        let opened = stream::open(transport, node, item.finish()).await;
        let (reader, writer) = opened.map_err(|error| format!("it is unreachable: {error}"))?;
        let mut remote = Self { transport: transport.clone(), node, reader, writer };
        remote.reply().await?;
        Ok(remote)
    }

    pub(super) async fn run(&mut self, step: Step) -> StepReply {
        let sent = send(&mut self.writer, Kind::Chunk, &[step as u8]).await;
        sent.map_err(|error| error.to_string())?;
        self.reply().await
    }

    async fn reply(&mut self) -> StepReply {
        let reply = receive(&self.transport, self.node, &mut self.reader).await;
        reply.map_err(|error| error.to_string())
    }
}

/// Runs a coordinator's steps until it disconnects.
pub(crate) async fn answer_verify(
    home: &ReplicaHandle,
    body: Bytes,
    reader: &mut ItemReader<ReadHalf>,
    mut writer: WriteHalf,
) -> Result<(), FrameError> {
    match serve(home, body, reader, &mut writer).await {
        Err(FrameError::Refused(why)) => send(&mut writer, Kind::Refusal, why.as_bytes()).await,
        Err(FrameError::Closed) => Ok(()),
        other => other,
    }
}

async fn serve(
    home: &ReplicaHandle,
    mut body: Bytes,
    reader: &mut ItemReader<ReadHalf>,
    writer: &mut WriteHalf,
) -> Result<(), FrameError> {
    let refused = |why: String| FrameError::Refused(why.into());
    let (group, id) = (GroupId::new(take_u64(&mut body)?), take_u64(&mut body)?);
    let peer = home.transport.check_hello(Kind::Hello, body, None)?;
    let mut session = Session::open(home, group, id).await.map_err(refused)?;
    let mut reply = Bytes::new();
    loop {
        send(writer, Kind::Chunk, &reply).await?;
        let step = Step::decode(&receive(&home.transport, peer, reader).await?).ok_or(MALFORMED)?;
        reply = tokio::select! {
            reply = session.run(step) => reply.map_err(refused)?,
            ended = receive(&home.transport, peer, reader) => return ended.and(Err(MALFORMED)),
        };
    }
}

pub(crate) async fn send(
    writer: &mut WriteHalf,
    kind: Kind,
    body: &[u8],
) -> Result<(), FrameError> {
    let mut item = ItemBuilder::new(kind);
    item.body().put_slice(body);
    writer.write_all(&item.finish()).await?;
    Ok(writer.flush().await?)
}

/// Waits for a peer's next chunk, for as long as the peer is live.
pub(crate) async fn receive(
    transport: &Transport,
    peer: NodeId,
    reader: &mut ItemReader<ReadHalf>,
) -> Result<Bytes, FrameError> {
    tokio::select! {
        item = reader.next() => match item? {
            (Kind::Chunk, body) => Ok(body),
            (Kind::Refusal, why) => Err(FrameError::Refused(String::from_utf8_lossy(&why).into())),
            _ => Err(MALFORMED),
        },
        () = silence(|| transport.live_nodes().contains(&peer)) => {
            Err(FrameError::Refused(format!("node {} does not respond", peer.get()).into()))
        }
    }
}
