//! Redeems the handles that stand for large replies of logged commands: see [`kv_core::pinned`].

use std::collections::{BTreeMap, VecDeque};

use kv_core::limits::LOGGED_REPLY_BYTES_MAX;
use kv_core::pinned::Handle;
use kv_core::streamed::{Assembly, Piece};
use kv_core::{Reply, ReplyError};
use listen::Boxed;
use stdx::NodeId;

use crate::api::Database;
use crate::streamed::{LOST, PieceStream};

/// The most pins that one request to a peer claims.
const CLAIMED_MAX: usize = 1 << 20;

/// The most bytes of replies that are put together for one batch.
const COLLECTED_BYTES_MAX: usize = 2 * LOGGED_REPLY_BYTES_MAX;

/// The replies behind some handles. Dropping this releases their pins.
#[derive(Default)]
pub struct PinnedReplies {
    /// Each has the replies of one node, or the reason why they are lost.
    streams: Vec<Result<PieceStream, String>>,
    /// The handles that are not answered yet, each with its stream.
    order: VecDeque<(Handle, usize)>,
}

impl PinnedReplies {
    /// Claims the pins of handles, so that they last as long as the result. A failure shows when
    /// its reply is read.
    #[must_use]
    pub fn claim(database: &Database, handles: Vec<Handle>) -> Boxed<'_, Self> {
        Box::pin(async move {
            let (mut claims, mut open) = (Vec::<(_, Vec<_>)>::new(), BTreeMap::new());
            let mut order = VecDeque::with_capacity(handles.len());
            for handle in handles {
                // A pin of every replica is claimed by itself, since any node may lack it.
                let joined = handle.node.and_then(|node| open.get(&node).copied());
                let at = joined.filter(|at: &usize| claims[*at].1.len() < CLAIMED_MAX);
                let at = at.unwrap_or_else(|| {
                    claims.push((handle.node, Vec::new()));
                    claims.len() - 1
                });
                open.extend(handle.node.map(|node| (node, at)));
                claims[at].1.push(handle.id);
                order.push_back((handle, at));
            }
            let mut streams = Vec::with_capacity(claims.len());
            for (node, ids) in claims {
                streams.push(open_stream(database, node.map(NodeId::new), &ids).await);
            }
            Self { streams, order }
        })
    }

    /// Whether no pin is left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// The next piece of a reply. It skips what is left of the replies before it.
    ///
    /// # Errors
    ///
    /// When the node that has the pin has failed, or has lost it.
    pub async fn next_piece(&mut self, wanted: Handle) -> Result<Piece, String> {
        loop {
            let (handle, at) = *self.order.front().ok_or("its pin was not claimed")?;
            let piece = match &mut self.streams[at] {
                Ok(stream) => stream.next().await,
                Err(why) => Err(why.clone()),
            };
            if let Err(why) = &piece {
                self.streams[at] = Err(why.clone());
            }
            if piece.as_ref().ok().is_none_or(Piece::is_last) {
                self.order.pop_front();
            }
            match piece {
                _ if handle != wanted => {}
                Ok(LOST) => return Err("its pin was lost".to_owned()),
                piece => return piece,
            }
        }
    }

    /// Replaces the handles among some replies by their replies, for a caller that cannot stream.
    #[inline]
    pub async fn collect(database: &Database, replies: Vec<Reply>) -> Vec<Reply> {
        match replies.iter().any(Handle::is_in) {
            true => Self::collect_all(database, replies).await,
            false => replies,
        }
    }

    /// For tests: the number of pins on this node that wait to be claimed.
    #[must_use]
    pub fn unclaimed_count(database: &Database) -> usize {
        let replicas = database.node.shared().replicas.all();
        replicas.iter().filter_map(|it| it.unclaimed.as_ref()).map(|it| it.count()).sum()
    }

    fn collect_all(database: &Database, mut replies: Vec<Reply>) -> Boxed<'_, Vec<Reply>> {
        Box::pin(async move {
            let mut pinned = Self::claim(database, Handle::all_in(&replies).collect()).await;
            let mut room = COLLECTED_BYTES_MAX;
            for reply in &mut replies {
                let parts = match reply {
                    Reply::Transaction(done) => &mut done.replies[..],
                    reply => core::slice::from_mut(reply),
                };
                for part in parts {
                    let Some(handle) = Handle::of(part) else { continue };
                    let whole = pinned.assemble(handle, room.min(LOGGED_REPLY_BYTES_MAX)).await;
                    // Skipping the rest of a reply that is too large would take long.
                    room = whole.as_ref().map_or(0, |it| room.saturating_sub(it.payload_bytes()));
                    *part = whole.unwrap_or(Reply::Error(match handle.is_write {
                        true => ReplyError::Undecided,
                        false => ReplyError::AnswerTooLarge,
                    }));
                }
            }
            replies
        })
    }

    /// A whole reply; `None` if it exceeds `bytes_max`.
    async fn assemble(&mut self, handle: Handle, bytes_max: usize) -> Option<Reply> {
        let mut assembly = Assembly::default();
        while assembly.bytes() < bytes_max {
            match self.next_piece(handle).await {
                Ok(piece) => {
                    if let Some(reply) = assembly.push(piece) {
                        return Some(reply);
                    }
                }
                Err(why) => {
                    tracing::warn!("cannot fetch a large reply: {why}");
                    return Some(Reply::Error(ReplyError::Undecided));
                }
            }
        }
        None
    }
}

impl core::fmt::Debug for PinnedReplies {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PinnedReplies").finish_non_exhaustive()
    }
}

/// Claims pins at their node. Without one, it asks this node and then all others.
async fn open_stream(
    database: &Database,
    owner: Option<NodeId>,
    ids: &[u64],
) -> Result<PieceStream, String> {
    let (node, own) = (&database.node, database.node.id());
    let others = || node.transport().live_nodes().into_iter().filter(|it| *it != own);
    let nodes = owner.map_or_else(|| [own].into_iter().chain(others()).collect(), |it| vec![it]);
    let mut opened = Err(String::new());
    for holder in nodes {
        opened = match holder == own {
            true => PieceStream::claim_local(node.shared(), ids),
            false => PieceStream::claim_remote(node.transport(), holder, ids).await,
        };
        if opened.is_ok() {
            break;
        }
    }
    opened
}
