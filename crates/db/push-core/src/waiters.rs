//! The order of blocked clients, across all nodes.
//!
//! The replicas of a key mirror its queues; in a small cluster, all nodes do. Any other node queues
//! only its own clients, and asks a replica for their [`Rivals`].
//!
//! A waiter is never handed an element: it is woken when it heads the queue of a changed key, and
//! then runs an ordinary, atomic pop. If the key has more elements, it takes the pops of its
//! [successors](WaitQueues::successors) along. So these queues decide only fairness. If the mirrors
//! disagree, no element is lost or duplicated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use stdx::NodeId;

use crate::wire::Response;

/// The most rivals that one response names, so that it stays far below the limit of an item.
const RIVALS_MAX: usize = 1 << 20;

/// A waiter's identity and its position in the arrival order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Ticket {
    /// A hybrid logical clock: above that of every waiter that the node had heard of.
    pub stamp: u64,
    /// The node of the client's connection.
    pub node: NodeId,
}

/// What a client waits for. Clients that wait for the same thing at a key share a queue.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Wanted {
    /// An element of a list.
    List,
    /// A member of a sorted set.
    SortedSet,
    /// Stream entries for the consumer group of this name.
    Group(Bytes),
    /// Stream entries, which it does not consume. These clients do not compete: all are woken.
    Entries,
}

impl Wanted {
    /// Returns true if waiters consume the elements and so compete for them. A probe then counts
    /// the elements.
    #[must_use]
    pub const fn is_counted(&self) -> bool {
        !matches!(self, Self::Entries)
    }
}

/// A blocked client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Waiter {
    /// Its identity.
    pub ticket: Ticket,
    /// What it waits for.
    pub wanted: Wanted,
    /// The keys, in the order of the client's preference.
    pub keys: Vec<Bytes>,
}

/// The waiters of other nodes that are ahead of one, at the keys that its node does not mirror.
#[derive(Debug, Default)]
pub struct Rivals {
    /// No set is empty.
    ahead: BTreeMap<Bytes, BTreeSet<Ticket>>,
    /// The highest stamp of another node's waiter at those keys.
    latest: u64,
}

impl Rivals {
    /// Takes a mirror's response to a [`crate::wire::Request::Rivals`] for these keys.
    pub fn add(&mut self, keys: &[Bytes], response: &Response) {
        let mut counts = &response.counts[..];
        self.latest = self.latest.max(counts.split_off_first().copied().unwrap_or(0));
        for key in keys {
            let length = counts.split_off_first().and_then(|it| usize::try_from(*it).ok());
            let Some(numbers) = length.and_then(|it| counts.split_off(..it.saturating_mul(2)))
            else {
                return;
            };
            for &[stamp, node] in numbers.as_chunks::<2>().0 {
                let ticket = Ticket { stamp, node: NodeId::new(node) };
                self.ahead.entry(key.clone()).or_default().insert(ticket);
            }
        }
    }

    /// Whether no such waiter is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ahead.is_empty()
    }
}

/// One node's mirror of wait queues. Methods that remove waiters return the waiters to wake.
#[derive(Debug)]
pub struct WaitQueues {
    node: NodeId,
    /// The highest stamp issued or seen.
    clock: u64,
    waiters: BTreeMap<Ticket, Waiter>,
    /// An index of `waiters` by key. No inner map or set is empty.
    queues: BTreeMap<Bytes, BTreeMap<Wanted, BTreeSet<Ticket>>>,
}

impl WaitQueues {
    /// The empty mirror of a node.
    #[must_use]
    pub const fn new(node: NodeId) -> Self {
        Self { node, clock: 0, waiters: BTreeMap::new(), queues: BTreeMap::new() }
    }

    /// Queues a client of this node behind all known waiters. `now_us` is the wall-clock time,
    /// which orders concurrent arrivals on different nodes.
    pub fn arrive(&mut self, now_us: u64, wanted: Wanted, keys: Vec<Bytes>) -> Ticket {
        let ticket = Ticket { stamp: now_us.max(self.clock.saturating_add(1)), node: self.node };
        self.join(Waiter { ticket, wanted, keys });
        ticket
    }

    /// Moves a new client of this node behind its rivals, whose nodes may have faster clocks.
    /// Returns its ticket, and the waiters to wake. No other node may know of it yet.
    pub fn requeue(&mut self, ticket: Ticket, rivals: &Rivals) -> (Ticket, BTreeSet<Ticket>) {
        let waiter = self.waiters.get(&ticket).filter(|_| ticket.stamp <= rivals.latest);
        let Some(Waiter { wanted, keys, .. }) = waiter.cloned() else {
            return (ticket, BTreeSet::new());
        };
        let woken = self.leave(ticket);
        (self.arrive(rivals.latest.saturating_add(1), wanted, keys), woken)
    }

    /// Answers a [`crate::wire::Request::Rivals`]. The waiter's node knows its own clients better.
    #[must_use]
    pub fn rivals(&self, limit: u64, waiter: &Waiter) -> Response {
        let Waiter { ticket, wanted, keys } = waiter;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let (mut counts, mut left) = (vec![0], RIVALS_MAX);
        for key in keys {
            let ahead = || self.ahead(*ticket, wanted, key).filter(|it| it.node != ticket.node);
            counts[0] = counts[0].max(ahead().next_back().map_or(0, |it| it.stamp));
            let named = Vec::from_iter(ahead().take(limit.min(left)));
            left -= named.len();
            counts.push(named.len() as u64);
            counts.extend(named.iter().flat_map(|it| [it.stamp, it.node.get()]));
        }
        Response { counts, names: Vec::new() }
    }

    /// Queues a waiter that another node announced. A repeated announcement changes nothing.
    pub fn join(&mut self, waiter: Waiter) {
        self.clock = self.clock.max(waiter.ticket.stamp);
        if self.waiters.contains_key(&waiter.ticket) {
            return;
        }
        for key in &waiter.keys {
            let queues = self.queues.entry(key.clone()).or_default();
            let queue = queues.entry(waiter.wanted.clone()).or_default();
            queue.insert(waiter.ticket);
        }
        self.waiters.insert(waiter.ticket, waiter);
    }

    /// Removes a waiter. Its successors are woken, because it may have left elements behind.
    pub fn leave(&mut self, ticket: Ticket) -> BTreeSet<Ticket> {
        let mut woken = BTreeSet::new();
        let Some(Waiter { wanted, keys, .. }) = self.waiters.remove(&ticket) else {
            return woken;
        };
        for key in &keys {
            let Some(queues) = self.queues.get_mut(key) else {
                continue;
            };
            let Some(queue) = queues.get_mut(&wanted) else {
                continue;
            };
            let was_first = queue.first() == Some(&ticket);
            queue.remove(&ticket);
            if was_first && wanted != Wanted::Entries {
                woken.extend(queue.first());
            }
            if queue.is_empty() {
                queues.remove(&wanted);
            }
            if queues.is_empty() {
                self.queues.remove(key);
            }
        }
        woken
    }

    /// Removes the waiters of a node that has failed or does not answer.
    pub fn forget(&mut self, node: NodeId) -> BTreeSet<Ticket> {
        let tickets: Vec<_> = self.of_node(node).map(|it| it.ticket).collect();
        let woken = tickets.into_iter().flat_map(|ticket| self.leave(ticket));
        woken.filter(|ticket| ticket.node != node).collect()
    }

    /// The waiters to wake after a key has changed.
    pub fn changed(&self, key: &[u8]) -> impl Iterator<Item = Ticket> {
        self.queues.get(key).into_iter().flat_map(heads)
    }

    /// The waiters to wake if any key may have changed.
    pub fn all_changed(&self) -> impl Iterator<Item = Ticket> {
        self.queues.values().flat_map(heads)
    }

    /// The index of the key that a waiter may take from, given the elements that each key has.
    ///
    /// A waiter that has blocked must head the key's queue. A new one may also take a surplus that
    /// the waiters ahead of it do not need. Otherwise a backlog would be served one commit at a
    /// time, for as long as anyone is queued.
    #[must_use]
    pub fn choose(&self, ticket: Ticket, available: &[u64], is_new: bool) -> Option<usize> {
        self.choose_among(ticket, available, is_new, &Rivals::default())
    }

    /// As [`Self::choose`], with waiters that this mirror lacks.
    #[must_use]
    pub fn choose_among(
        &self,
        ticket: Ticket,
        available: &[u64],
        is_new: bool,
        rivals: &Rivals,
    ) -> Option<usize> {
        let waiter = self.waiters.get(&ticket)?;
        let may_take = |(key, &available): (&Bytes, &u64)| {
            let mut ahead = self.all_ahead(waiter, key, rivals);
            let surplus = match (available, &waiter.wanted) {
                (0, _) => return false,
                (_, Wanted::Entries) => return true,
                _ if is_new => usize::try_from(available - 1).unwrap_or(usize::MAX),
                _ => 0,
            };
            ahead.nth(surplus).is_none()
        };
        waiter.keys.iter().zip(available).position(may_take)
    }

    /// Whether another waiter is ahead of this one for the same elements. A change of their key
    /// does not wake this one.
    #[must_use]
    pub fn is_behind(&self, ticket: Ticket) -> bool {
        let Some(Waiter { wanted, keys, .. }) = self.waiters.get(&ticket) else {
            return false;
        };
        wanted.is_counted()
            && keys.iter().any(|key| self.ahead(ticket, wanted, key).next().is_some())
    }

    /// The waiters behind one, in their order, if it heads the queue of its key with this index.
    pub fn successors(&self, ticket: Ticket, nth: usize) -> impl Iterator<Item = Ticket> {
        let waiter = self.waiters.get(&ticket).filter(|it| it.wanted.is_counted());
        let queue = waiter.and_then(|it| self.queues.get(it.keys.get(nth)?)?.get(&it.wanted));
        let queue = queue.filter(|queue| queue.first() == Some(&ticket));
        queue.into_iter().flatten().copied().skip(1)
    }

    /// The mirrored waiters and the rivals that are ahead of one at a key, each once.
    fn all_ahead(&self, of: &Waiter, key: &[u8], rivals: &Rivals) -> impl Iterator<Item = Ticket> {
        let rivals = rivals.ahead.get(key);
        let mirrored = self.ahead(of.ticket, &of.wanted, key);
        let others = mirrored.filter(move |it| rivals.is_none_or(|rivals| !rivals.contains(it)));
        others.chain(rivals.into_iter().flatten().copied())
    }

    /// The waiters that are ahead of a ticket in one queue.
    fn ahead(
        &self,
        ticket: Ticket,
        wanted: &Wanted,
        key: &[u8],
    ) -> impl DoubleEndedIterator<Item = Ticket> {
        let queue = self.queues.get(key).and_then(|it| it.get(wanted));
        queue.into_iter().flat_map(move |queue| queue.range(..ticket).copied())
    }

    /// A waiter, if it is queued.
    #[must_use]
    pub fn get(&self, ticket: Ticket) -> Option<&Waiter> {
        self.waiters.get(&ticket)
    }

    /// The waiters of one node, in arrival order.
    pub fn of_node(&self, node: NodeId) -> impl Iterator<Item = &Waiter> {
        let waiters = self.waiters.values();
        waiters.filter(move |waiter| waiter.ticket.node == node)
    }

    /// The nodes that have waiters.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.waiters.keys().map(|it| it.node).collect()
    }

    /// Whether no client of any node waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }
}

/// The waiters whose turn it is at one key.
fn heads(queues: &BTreeMap<Wanted, BTreeSet<Ticket>>) -> impl Iterator<Item = Ticket> {
    queues.iter().flat_map(|(wanted, queue)| {
        let count = match wanted {
            Wanted::Entries => queue.len(),
            _ => 1,
        };
        queue.iter().copied().take(count)
    })
}
