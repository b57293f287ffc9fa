//! The directory of subscriptions: which nodes have subscribers of a channel.
//!
//! A directory is soft state at each voter of the home group, and belongs to one [`View`]. It
//! starts empty, and reports a node as *unknown* until that node has loaded all its subscriptions
//! into it. A publisher skips a node only if a quorum of directories rules that node out
//! ([`Lookup`]), and a subscription is confirmed only once a quorum has it ([`crate::Registrar`]).
//! The two quorums intersect, so a lost request, a restart or a membership change can add receivers
//! but never hide one.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use stdx::{Instant, NodeId};

use crate::subscriptions::{Kind, Message, Name, Subscriptions, literal_prefix};
use crate::view::View;
use crate::wire::{Response, Update};

/// How often a directory asks the unknown nodes for their subscriptions, while there are lookups.
const RELOAD_PERIOD: Duration = Duration::from_millis(250);

/// The bytes of a pattern's literal prefix by which it is indexed.
const PREFIX_BYTES_MAX: usize = 64;

/// One voter's table of the subscriptions of all nodes.
#[derive(Debug, Default)]
pub struct Directory {
    view: u64,
    nodes: BTreeMap<NodeId, Registered>,
    index: Index,
    /// The members whose subscriptions are not all here.
    unknown: BTreeSet<NodeId>,
    /// Those of them that were live when they were last asked.
    awaited: BTreeSet<NodeId>,
    asked_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Registered {
    /// Of the last accepted update.
    version: u64,
    names: BTreeSet<Name>,
}

/// The nodes that subscribe to each name.
#[derive(Debug, Default)]
struct Index {
    channels: Subscriptions<NodeId>,
    /// By the length of their literal prefix, and by that prefix, so that a lookup does not try all
    /// patterns of the cluster. No inner collection is empty.
    patterns: BTreeMap<usize, BTreeMap<Bytes, Subscriptions<NodeId>>>,
}

impl Directory {
    /// Forgets everything, unless the view is the current one.
    pub fn set_view(&mut self, view: &View) {
        if self.view != view.id() {
            *self = Self { view: view.id(), unknown: view.members().clone(), ..Self::default() };
        }
    }

    /// Applies a node's update, unless it is of another view or out of sequence.
    pub fn update(&mut self, node: NodeId, update: Update) -> Response {
        let version = self.nodes.get(&node).map(|it| it.version);
        let is_next = match update.is_first {
            true => version.is_none_or(|it| it < update.version),
            false => version.and_then(|it| it.checked_add(1)) == Some(update.version),
        };
        let is_member = version.is_some() || self.unknown.contains(&node);
        if update.view != self.view || !is_member || !is_next {
            return Response { counts: vec![0, version.unwrap_or(0)], names: Vec::new() };
        }
        let registered = self.nodes.entry(node).or_default();
        registered.version = update.version;
        if update.is_first {
            core::mem::take(&mut registered.names)
                .iter()
                .for_each(|it| self.index.remove(it, node));
            self.unknown.insert(node);
        }
        for (name, is_subscribed) in update.changes {
            if is_subscribed {
                self.index.add(&name, node);
                registered.names.insert(name);
            } else if registered.names.remove(&name) {
                self.index.remove(&name, node);
            }
        }
        if update.is_last {
            self.unknown.remove(&node);
            self.awaited.remove(&node);
        }
        Response { counts: vec![1, update.version], names: Vec::new() }
    }

    /// The nodes that must now be asked for their subscriptions. Call it before each lookup.
    pub fn take_due(
        &mut self,
        now: Instant,
        live: impl FnOnce() -> BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        if self.unknown.is_empty() || self.asked_at.is_some_and(|at| now.since(at) < RELOAD_PERIOD)
        {
            return BTreeSet::new();
        }
        (self.asked_at, self.awaited) = (Some(now), &self.unknown & &live());
        self.awaited.clone()
    }

    /// Answers a [`crate::wire::Request::Lookup`]. The response to one of another view is empty.
    #[must_use]
    pub fn answer(&self, view: u64, channels: &[Name]) -> Response {
        if view != self.view {
            return Response::default();
        }
        let mut counts = vec![u64::from(!self.awaited.is_empty())];
        let mut put = |nodes: &BTreeSet<NodeId>| {
            counts.push(nodes.len() as u64);
            counts.extend(nodes.iter().map(|it| it.get()));
        };
        put(&self.unknown);
        channels.iter().for_each(|channel| put(&self.index.nodes(channel)));
        Response { counts, names: Vec::new() }
    }
}

impl Index {
    fn add(&mut self, (kind, name): &Name, node: NodeId) {
        let names = match kind {
            Kind::Pattern => {
                let prefix = name.slice_ref(indexed_prefix(name));
                self.patterns.entry(prefix.len()).or_default().entry(prefix).or_default()
            }
            Kind::Channel | Kind::Shard => &mut self.channels,
        };
        names.add(*kind, name.clone(), node.get(), node);
    }

    fn remove(&mut self, (kind, name): &Name, node: NodeId) {
        if *kind != Kind::Pattern {
            return self.channels.remove(*kind, name, node.get());
        }
        let prefix = indexed_prefix(name);
        let Some(prefixes) = self.patterns.get_mut(&prefix.len()) else { return };
        let Some(patterns) = prefixes.get_mut(prefix) else { return };
        patterns.remove(*kind, name, node.get());
        if patterns.names(*kind).len() == 0 {
            prefixes.remove(prefix);
        }
        if prefixes.is_empty() {
            self.patterns.remove(&prefix.len());
        }
    }

    fn nodes(&self, (kind, channel): &Name) -> BTreeSet<NodeId> {
        let message = Message { kind: *kind, channel: channel.clone(), payload: Bytes::new() };
        let lengths = self.patterns.range(..=channel.len());
        let patterns = lengths.filter_map(|(length, prefixes)| prefixes.get(&channel[..*length]));
        let receivers = patterns.chain([&self.channels]).flat_map(|it| it.receivers(&message));
        receivers.map(|(node, _)| *node).collect()
    }
}

fn indexed_prefix(pattern: &[u8]) -> &[u8] {
    literal_prefix(&pattern[..pattern.len().min(PREFIX_BYTES_MAX)])
}

/// The directories' answers to one lookup of a publisher.
#[derive(Debug)]
pub struct Lookup<'a> {
    view: &'a View,
    channel_count: usize,
    answers: BTreeMap<NodeId, Answer>,
}

#[derive(Debug)]
struct Answer {
    /// The directory expects to know more nodes soon.
    is_loading: bool,
    unknown: BTreeSet<NodeId>,
    /// For each channel.
    subscribed: Vec<BTreeSet<NodeId>>,
}

impl<'a> Lookup<'a> {
    /// A lookup of this many channels, without any answer.
    #[must_use]
    pub const fn new(view: &'a View, channel_count: usize) -> Self {
        Self { view, channel_count, answers: BTreeMap::new() }
    }

    /// Takes a directory's response. Returns false if it is a refusal, or is still loading.
    pub fn add(&mut self, directory: NodeId, response: &Response) -> bool {
        let Some(answer) = Answer::read(&response.counts, self.channel_count) else {
            return false;
        };
        let is_final = !answer.is_loading;
        self.answers.insert(directory, answer);
        is_final
    }

    /// Whether further answers would rule out no live node.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.view.is_quorum(|it| self.answers.get(&it).is_some_and(|answer| !answer.is_loading))
    }

    /// The nodes that may have a subscriber of the `nth` channel. This is correct at any time:
    /// without a quorum of answers, it is all members.
    #[must_use]
    pub fn receivers(&self, nth: usize) -> BTreeSet<NodeId> {
        if !self.view.is_quorum(|it| self.answers.contains_key(&it)) {
            return self.view.members().clone();
        }
        let named = self.answers.values().flat_map(|it| it.unknown.union(&it.subscribed[nth]));
        let mut nodes: BTreeSet<_> = named.copied().collect();
        nodes.retain(|node| {
            let rules_out =
                |it: &Answer| !it.unknown.contains(node) && !it.subscribed[nth].contains(node);
            !self.view.is_quorum(|directory| self.answers.get(&directory).is_some_and(rules_out))
        });
        nodes
    }
}

impl Answer {
    fn read(mut counts: &[u64], channel_count: usize) -> Option<Self> {
        let is_loading = *counts.split_off_first()? != 0;
        let mut take = || -> Option<BTreeSet<NodeId>> {
            let length = usize::try_from(*counts.split_off_first()?).ok()?;
            Some(counts.split_off(..length)?.iter().copied().map(NodeId::new).collect())
        };
        let unknown = take()?;
        let subscribed = (0..channel_count).map(|_| take()).collect::<Option<_>>()?;
        Some(Self { is_loading, unknown, subscribed })
    }
}
