//! Reads whose replies may have any size, wherever their keys are.
//!
//! Each group pins its keys at its own instant. With several groups, one cross-shard read then
//! checks that no version has changed, so all pins show the state at the instant of that read.
//! Listings, which cannot be pinned, are a part of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use group_core::Freshness;
use kv_core::streamed::Piece;
use kv_core::{Batch, Command, Compare, Operand, Reply, Transaction};
use listen::Boxed;
use shard_core::Group;
use stdx::GroupId;

use crate::api::Database;
use crate::ids::HOME_GROUP;
use crate::replica::handle::check_size;
use crate::shards::backoff::Backoff;
use crate::streamed::{PieceStream, text};

/// The replies to some reads, all from one instant. Errors are texts for the client.
pub struct ReplyStream {
    groups: BTreeMap<GroupId, PieceStream>,
    /// The group of each read that is not answered yet.
    order: VecDeque<GroupId>,
    /// The replies to the listings.
    listed: VecDeque<Reply>,
}

impl ReplyStream {
    /// Begins to answer reads, each of which has its keys in one group.
    ///
    /// # Errors
    ///
    /// When the keys stay unavailable or keep changing.
    #[must_use]
    pub fn open<'a>(
        database: &'a Database,
        reads: &'a [Command<'a>],
        freshness: Freshness,
    ) -> Boxed<'a, Result<Self, String>> {
        Self::with_listings(database, reads, &[], freshness)
    }

    /// As [`Self::open`], and runs keyspace-wide reads at the same instant.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    #[must_use]
    pub fn with_listings<'a>(
        database: &'a Database,
        reads: &'a [Command<'a>],
        listings: &'a [Command<'a>],
        freshness: Freshness,
    ) -> Boxed<'a, Result<Self, String>> {
        Box::pin(async move {
            let (mut backoff, mut attempt) = (Backoff::new(database.execute_timeout()), 0);
            loop {
                let opened = Self::attempt(database, reads, listings, freshness, attempt).await;
                if opened.is_ok() || !backoff.wait().await {
                    return opened;
                }
                attempt += 1;
            }
        })
    }

    /// For tests: this node and its present replicas stream longer replies than this, from now on.
    pub fn scale_down(database: &Database, bytes: usize) {
        let node = &database.node;
        node.shards.reply_bytes_max.get_or_init(|| bytes);
        for replica in node.shared().replicas.all() {
            replica.unclaimed.iter().for_each(|it| it.scale_down(bytes));
        }
    }

    /// That size, or else the greatest number.
    #[inline]
    #[must_use]
    pub fn scaled_bytes_max(database: &Database) -> usize {
        database.node.shards.reply_bytes_max.get().copied().unwrap_or(usize::MAX)
    }

    /// The next piece.
    ///
    /// # Errors
    ///
    /// When a replica has failed, or has lost its pin.
    pub async fn next_piece(&mut self) -> Result<Piece, String> {
        let stream = self.order.front().and_then(|group| self.groups.get_mut(group));
        let piece = stream.ok_or("all reads are answered")?.next().await?;
        if piece.is_last() {
            self.order.pop_front();
        }
        Ok(piece)
    }

    /// The reply to the next listing.
    pub fn next_listing(&mut self) -> Option<Reply> {
        self.listed.pop_front()
    }

    async fn attempt<'a>(
        database: &Database,
        reads: &[Command<'a>],
        listings: &[Command<'a>],
        freshness: Freshness,
        attempt: usize,
    ) -> Result<Self, String> {
        let known = database.node.shards.known().filter(|_| database.is_sharded());
        let freshness = if known.is_some() { Freshness::Linearizable } else { freshness };
        let mut shares = BTreeMap::<GroupId, (BTreeSet<&[u8]>, Batch)>::new();
        let mut order = VecDeque::new();
        for read in reads {
            let slot = read.first_key().map_or(0, kv_core::hash_slot);
            let group = known.as_ref().map_or(HOME_GROUP, |it| it.at(attempt).holder(slot));
            let (keys, batch) = shares.entry(group).or_default();
            read.for_each_key(&mut |key| keys.extend([key]));
            batch.push(read);
            order.push_back(group);
        }
        let (is_single, mut groups, mut compares) =
            (shares.len() == 1 && listings.is_empty(), BTreeMap::new(), Vec::new());
        // In the order of the groups, so that two reads cannot wait for each other's threads.
        for (group, (keys, share)) in shares {
            let (keys, mut batch) = (if is_single { BTreeSet::new() } else { keys }, Batch::new());
            keys.iter().for_each(|key| batch.push(&Command::Look { key, with_value: false }));
            batch.append(&share);
            let mut stream = open_group(database, (group, attempt), batch, freshness).await?;
            for key in keys {
                let version = match stream.next().await? {
                    Piece::Last(seen) => Operand::watched(&seen),
                    _ => None,
                };
                compares.push(Compare::unchanged(key, version.ok_or("a key has no version")?));
            }
            groups.insert(group, stream);
        }
        let listed = read_if(database, compares, listings.to_vec()).await?;
        Ok(Self { groups, order, listed: listed.ok_or("its keys keep changing")?.into() })
    }

    /// Evaluates comparisons at one instant.
    ///
    /// # Errors
    ///
    /// When their keys are unavailable.
    pub async fn all_hold(database: &Database, compares: Vec<Compare<'_>>) -> Result<bool, String> {
        Ok(read_if(database, compares, Vec::new()).await?.is_some())
    }
}

impl core::fmt::Debug for ReplyStream {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("ReplyStream").finish_non_exhaustive()
    }
}

/// Runs reads at an instant at which some comparisons hold; `None` if they do not.
async fn read_if<'a>(
    database: &Database,
    compares: Vec<Compare<'a>>,
    then: Vec<Command<'a>>,
) -> Result<Option<Vec<Reply>>, String> {
    if compares.is_empty() && then.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let (mut batch, otherwise) = (Batch::new(), Vec::new());
    batch.push(&Command::Transaction(Box::new(Transaction { compares, then, otherwise })));
    match database.reads(Freshness::Linearizable).query(batch).await.map_err(text)?.0.pop() {
        Some(Reply::Transaction(done)) => Ok(done.succeeded.then_some(done.replies)),
        Some(Reply::Error(error)) => Err(text(error)),
        _ => Err("a comparison has no result".to_owned()),
    }
}

/// Uses this node's replica, or else another one for each attempt.
async fn open_group(
    database: &Database,
    (group, attempt): (GroupId, usize),
    reads: Batch,
    freshness: Freshness,
) -> Result<PieceStream, String> {
    let node = &database.node;
    if let Some(replica) = node.near(group).filter(|it| !it.is_left_behind()) {
        return PieceStream::local(&replica, reads, freshness).await;
    }
    check_size(&reads).map_err(text)?;
    let mut nodes: Vec<_> = match node.shards.known() {
        Some(known) => {
            known.configuration.groups.get(&group).into_iter().flat_map(Group::hosts).collect()
        }
        None => node.home.replica.published.leadership().leader.into_iter().collect(),
    };
    let live = node.transport().live_nodes();
    nodes.retain(|it| *it != node.id() && live.contains(it));
    let peer = nodes.get(attempt % nodes.len().max(1)).ok_or("no replica is reachable")?;
    PieceStream::remote(node.transport(), (*peer, group), &reads).await
}
