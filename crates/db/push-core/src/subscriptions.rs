//! The subscriptions of one node's clients.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::glob_match;

/// The three namespaces of pub/sub.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    /// `SUBSCRIBE` and `PUBLISH`.
    Channel,
    /// `PSUBSCRIBE`: a glob pattern over channels.
    Pattern,
    /// `SSUBSCRIBE` and `SPUBLISH`. Patterns do not match shard channels.
    Shard,
}

impl Kind {
    /// All kinds, in the order of their numbers on the wire.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// False if a subscription certainly matches no channel of keyspace events.
    #[must_use]
    pub fn may_hear_events(self, name: &[u8]) -> bool {
        const PREFIX: &[u8] = b"__key";
        let literal = literal_prefix(name);
        match self {
            Self::Channel => name.starts_with(PREFIX),
            Self::Pattern => literal.starts_with(PREFIX) || PREFIX.starts_with(literal),
            Self::Shard => false,
        }
    }

    /// The only key whose events a subscription can receive, if there is one.
    #[must_use]
    pub fn event_key(self, name: &[u8]) -> Option<&[u8]> {
        let rest = name.strip_prefix(b"__keyspace@").filter(|_| self == Self::Channel)?;
        rest.splitn(2, |byte| *byte == b':').nth(1)
    }
}

/// A channel or a pattern.
pub type Name = (Kind, Bytes);

/// The bytes with which every channel that matches a pattern begins.
pub(crate) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

/// A published message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Message {
    /// [`Kind::Channel`] or [`Kind::Shard`].
    pub kind: Kind,
    /// The channel's name.
    pub channel: Bytes,
    /// The content.
    pub payload: Bytes,
}

impl Message {
    /// Copies its arguments, so that a queued message keeps no larger buffer alive.
    #[must_use]
    pub fn new(kind: Kind, channel: &[u8], payload: &[u8]) -> Self {
        Self {
            kind,
            channel: Bytes::copy_from_slice(channel),
            payload: Bytes::copy_from_slice(payload),
        }
    }
}

/// Maps channels and patterns to subscribers. A subscriber has an id and an address of type `T`.
#[derive(Debug)]
pub struct Subscriptions<T> {
    /// By [`Kind`]. No inner map is empty.
    names: [BTreeMap<Bytes, BTreeMap<u64, T>>; 3],
}

impl<T> Default for Subscriptions<T> {
    fn default() -> Self {
        Self { names: Default::default() }
    }
}

impl<T> Subscriptions<T> {
    /// Subscribes a client.
    pub fn add(&mut self, kind: Kind, name: Bytes, id: u64, address: T) {
        let subscribers = self.names[kind as usize].entry(name).or_default();
        subscribers.insert(id, address);
    }

    /// Unsubscribes a client, if it is subscribed.
    pub fn remove(&mut self, kind: Kind, name: &[u8], id: u64) {
        let names = &mut self.names[kind as usize];
        if let Some(subscribers) = names.get_mut(name) {
            subscribers.remove(&id);
            if subscribers.is_empty() {
                names.remove(name);
            }
        }
    }

    /// The deliveries of a message: to the channel's subscribers, then once per matching pattern.
    pub fn receivers<'a>(
        &'a self,
        message: &'a Message,
    ) -> impl Iterator<Item = (&'a T, Option<&'a Bytes>)> {
        let exact = self.names[message.kind as usize].get(&message.channel);
        let exact = exact.into_iter().flat_map(BTreeMap::values);
        let patterns = (message.kind == Kind::Channel).then(|| &self.names[Kind::Pattern as usize]);
        let matching = patterns
            .into_iter()
            .flatten()
            .filter(|(pattern, _)| glob_match(pattern, &message.channel))
            .flat_map(|(pattern, all)| all.values().map(move |it| (it, Some(pattern))));
        exact.map(|it| (it, None)).chain(matching)
    }

    /// Every subscription.
    pub fn all(&self) -> impl Iterator<Item = (Kind, &Bytes, &T)> {
        Kind::ALL.into_iter().zip(&self.names).flat_map(|(kind, names)| {
            names.iter().flat_map(move |(name, all)| all.values().map(move |it| (kind, name, it)))
        })
    }

    /// The channels or patterns that have a subscriber, in order.
    #[must_use]
    pub fn names(&self, kind: Kind) -> impl ExactSizeIterator<Item = &Bytes> {
        self.names[kind as usize].keys()
    }

    /// The number of clients that subscribe to exactly this name.
    #[must_use]
    pub fn count(&self, kind: Kind, name: &[u8]) -> usize {
        self.names[kind as usize].get(name).map_or(0, BTreeMap::len)
    }
}
