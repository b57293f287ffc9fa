//! Streams a group's changes from a peer, on a dedicated connection.
//!
//! ```text
//! follow   group u64 | kind u8 | from u64 | length u32 | prefix or migration id u64
//!          | hello's body     the first item
//! answer   a batch with a position u64, then batches with changes; or a refusal: code u8 | a number u64 | text
//! changes  through u64 | (revision u64 | length u32 | changes) ..
//! ```

use core::time::Duration;

use bytes::{BufMut, Bytes};
use kv_core::{HistoryGone, Piece};
use listen::{ReadHalf, WriteHalf};
use stdx::{GroupId, LogIndex, NodeId};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::replica::watches::{PROGRESS_PERIOD, Subject, WatchError};
use crate::shards::follow::{Delivery, FollowError, begin_here, leaves_here};
use crate::shards::handle::NodeHandle;
use crate::transport::frame::{
    FrameError, HEADER_BYTES, ITEM_BYTES_MAX, ItemBuilder, ItemReader, Kind, put_chunk, put_text,
    take_chunk, take_text, take_u8, take_u64,
};
use crate::transport::peers::Transport;
use crate::transport::stream::{open, put_revisions, take_revisions};

const FOLLOW: u8 = 1;
const LEAVES: u8 = 2;
const FOLLOW_KEYS: u8 = 3;

const GONE: u8 = 1;
const TOO_MANY: u8 = 2;
const FUTURE: u8 = 3;
const OTHER: u8 = 4;

/// How often either end checks whether another replica should serve the stream.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// A request to a peer about a group.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    /// Its changes from a revision on, or from now on.
    Follow { from: Option<LogIndex>, subject: Subject },
    /// Whether slots leave it in a migration, at or after a revision.
    Leaves { from: LogIndex, shift: u64 },
}

/// A stream of a group's changes from a peer.
pub(crate) struct Answers {
    group: GroupId,
    transport: Transport,
    node: NodeId,
    /// All nodes with a replica.
    nodes: Vec<NodeId>,
    reader: ItemReader<ReadHalf>,
    /// Closing this ends the peer's stream.
    _writer: WriteHalf,
}

/// Sends a request to a node that has a replica. The first reply is a position: where the changes
/// begin, or whether slots leave.
pub(crate) async fn ask(
    node: &NodeHandle,
    group: GroupId,
    question: &Question,
) -> Result<(LogIndex, Answers), FollowError> {
    let away = |reason| FollowError::Away { group, reason };
    let known = node.shards.known();
    let nodes = known.and_then(|known| {
        let group = known.configuration.groups.get(&group)?;
        Some(group.nodes.clone())
    });
    let (mut nodes, live) = (nodes.unwrap_or_default(), node.transport().live_nodes());
    nodes.retain(|it| *it != node.id());
    nodes.sort_by_key(|it| (!live.contains(it), *it));
    let mut failure = away("no other node has it".into());
    for &peer in &nodes {
        let asked = ask_one(node.transport(), (peer, &nodes), group, question);
        let answered = timeout(node.config().read_timeout, asked).await;
        let error = match answered {
            Ok(Ok(Ok(answer))) => return Ok(answer),
            Ok(Ok(Err(refused))) => refused,
            Ok(Err(error)) => away(error.to_string().into()),
            Err(_) => away("it timed out".into()),
        };
        // A node that is down must not hide the others' answer, such as that the history is gone.
        let is_away = |error: &FollowError| matches!(error, FollowError::Away { .. });
        if is_away(&failure) || !is_away(&error) {
            failure = error;
        }
    }
    Err(failure)
}

async fn ask_one(
    transport: &Transport,
    (node, nodes): (NodeId, &[NodeId]),
    group: GroupId,
    question: &Question,
) -> Result<Result<(LogIndex, Answers), FollowError>, FrameError> {
    let mut item = ItemBuilder::new(Kind::Follow);
    let body = item.body();
    body.put_u64_le(group.get());
    match question {
        Question::Follow { from, subject } => {
            body.put_u8(match subject {
                Subject::Prefix(_) => FOLLOW,
                Subject::Keys => FOLLOW_KEYS,
            });
            body.put_u64_le(from.map_or(0, LogIndex::get));
            put_chunk(body, &subject.prefix());
        }
        Question::Leaves { from, shift } => {
            body.put_u8(LEAVES);
            body.put_u64_le(from.get());
            put_chunk(body, &shift.to_le_bytes());
        }
    }
    body.put_slice(&transport.hello(node)[HEADER_BYTES..]);
    let (mut reader, writer) = open(transport, node, item.finish()).await?;
    Ok(match reader.next().await? {
        (Kind::Chunk, mut body) => {
            let place = LogIndex::new(take_u64(&mut body)?);
            let answers = Answers {
                group,
                transport: transport.clone(),
                node,
                nodes: nodes.to_vec(),
                reader,
                _writer: writer,
            };
            Ok((place, answers))
        }
        (Kind::Refusal, body) => Err(refused(group, body)?),
        _ => return Err(FrameError::Malformed { what: "an answer" }),
    })
}

impl Answers {
    /// Forwards the received changes, one batch per request.
    pub(crate) async fn forward(
        mut self,
        sender: mpsc::Sender<Delivery>,
        mut asked: mpsc::Receiver<()>,
    ) {
        loop {
            let batch = self.next().await;
            let is_over = batch.is_err();
            let sent = sender.send((self.group, batch)).await;
            if sent.is_err() || is_over || asked.recv().await.is_none() {
                return;
            }
        }
    }

    async fn next(&mut self) -> Result<Piece, FollowError> {
        let group = self.group;
        let away =
            |error: FrameError| FollowError::Away { group, reason: error.to_string().into() };
        // The peer reports progress even without changes. An idle socket would never show its loss.
        let is_outlived = || {
            let live = self.transport.live_nodes();
            !live.contains(&self.node) && self.nodes.iter().any(|node| live.contains(node))
        };
        let item = tokio::select! {
            item = timeout(3 * PROGRESS_PERIOD, self.reader.next()) => item,
            () = until(is_outlived) => return Err(away(FrameError::Closed)),
        };
        let item = item.unwrap_or_else(|silence| Err(FrameError::Io(silence.into())));
        match item.map_err(away)? {
            (Kind::Chunk, body) => take_revisions(body).map_err(away),
            (Kind::Refusal, body) => Err(refused(group, body).unwrap_or_else(away)),
            _ => Err(away(FrameError::Malformed { what: "an answer" })),
        }
    }
}

async fn until(holds: impl Fn() -> bool) {
    loop {
        sleep(CHECK_PERIOD).await;
        if holds() {
            return;
        }
    }
}

fn refusal(error: &FollowError) -> Bytes {
    let (code, number) = match error {
        FollowError::Watch(WatchError::Gone(gone)) => (GONE, gone.first.get()),
        FollowError::Watch(WatchError::TooMany) => (TOO_MANY, 0),
        FollowError::Future { latest, .. } => (FUTURE, latest.get()),
        _ => (OTHER, 0),
    };
    let mut item = ItemBuilder::new(Kind::Refusal);
    item.body().put_u8(code);
    item.body().put_u64_le(number);
    put_text(item.body(), &error.to_string());
    item.finish()
}

fn refused(group: GroupId, mut body: Bytes) -> Result<FollowError, FrameError> {
    let code = take_u8(&mut body)?;
    let number = LogIndex::new(take_u64(&mut body)?);
    let text = take_text(&mut body)?;
    Ok(match code {
        GONE => WatchError::Gone(HistoryGone { first: number }).into(),
        TOO_MANY => WatchError::TooMany.into(),
        FUTURE => FollowError::Future { from: number.next(), latest: number },
        _ => FollowError::Away { group, reason: text.into() },
    })
}

/// Serves a peer's request about a group until the peer disconnects.
pub(crate) async fn answer_follow(
    node: &NodeHandle,
    mut body: Bytes,
    reader: &mut ItemReader<ReadHalf>,
    mut writer: WriteHalf,
) -> Result<(), FrameError> {
    let group = GroupId::new(take_u64(&mut body)?);
    let what = take_u8(&mut body)?;
    let from = LogIndex::new(take_u64(&mut body)?);
    let mut about = take_chunk(&mut body)?;
    let known = node.transport().check_hello(Kind::Hello, body, None);
    let handle = node.of_group(group);
    let behind = || FollowError::Away { group, reason: "it cannot write its log".into() };
    let end = match (known, handle, what) {
        (Err(error), ..) => Some(FollowError::Away { group, reason: error.to_string().into() }),
        (_, None, _) => Some(FollowError::Away { group, reason: "it has no replica".into() }),
        (_, Some(handle), _) if handle.is_left_behind() => Some(behind()),
        (_, Some(handle), LEAVES) => {
            match leaves_here(&handle, from, take_u64(&mut about)?).await {
                Ok(found) => {
                    writer.write_all(&place(u64::from(found))).await?;
                    None
                }
                Err(error) => Some(error),
            }
        }
        (_, Some(handle), _) => {
            let from = (from > LogIndex::ZERO).then_some(from);
            let subject = match what {
                FOLLOW_KEYS => Subject::Keys,
                _ => Subject::Prefix(about),
            };
            match begin_here(handle.clone(), subject, from).await {
                Ok(mut watch) => {
                    writer.write_all(&place(watch.place().get())).await?;
                    loop {
                        writer.flush().await?;
                        let batch = tokio::select! {
                            batch = watch.next() => batch,
                            // The requester sends nothing more, so this is a disconnect.
                            _ = reader.next() => return Ok(()),
                            () = until(|| handle.is_left_behind()) => break Some(behind()),
                        };
                        match batch.and_then(|batch| item_of(&batch)) {
                            Ok(item) => writer.write_all(&item).await?,
                            Err(error) => break Some(error.into()),
                        }
                    }
                }
                Err(error) => Some(error),
            }
        }
    };
    if let Some(error) = end {
        writer.write_all(&refusal(&error)).await?;
    }
    Ok(writer.shutdown().await?)
}

/// Changes that exceed an item are a gap to the peer, which could only ask for them again and again.
fn item_of(batch: &Piece) -> Result<Bytes, WatchError> {
    let first = batch.through.next();
    let item = Some(put_revisions(batch)).filter(|it| it.len() <= ITEM_BYTES_MAX);
    item.ok_or(WatchError::Gone(HistoryGone { first }))
}

fn place(number: u64) -> Bytes {
    let mut item = ItemBuilder::new(Kind::Chunk);
    item.body().put_u64_le(number);
    item.finish()
}
