//! Text descriptions of endpoints, datagrams and events, for a replay.

use core::time::Duration;
use std::collections::BTreeMap;

use lsp_core::{Endpoint, Event, Message, wire};
use sim::Liveness;
use sim::replay::{self, Replay, Topic, Transmission};
use stdx::{Instant, NodeId};

use crate::net::SERVER;
use crate::windows::{Windows, describe};

/// A node's first losses and retransmissions are notable. Later ones are routine, and summed up.
const NOTABLE_MAX: u32 = 8;
const SUMMARY_INTERVAL: Duration = Duration::from_secs(5);

/// Records a network. The default one records nothing.
#[derive(Default)]
pub(crate) struct Narrator {
    pub(crate) replay: Replay,
    senders: BTreeMap<usize, Sender>,
}

#[derive(Default)]
struct Sender {
    windows: Windows,
    /// The description of its latest message.
    latest: String,
    notes: u32,
    tally: Tally,
}

/// A node's datagrams since its last summary.
#[derive(Default)]
struct Tally {
    since: Instant,
    sent: u64,
    lost: u64,
    resent: u64,
}

impl Sender {
    const fn next_topic(&mut self, notable: Topic) -> Topic {
        self.notes += 1;
        if self.notes <= NOTABLE_MAX { notable } else { Topic::Detail }
    }
}

impl Narrator {
    /// Starts to record these endpoints.
    pub(crate) fn on<'a>(now: Instant, endpoints: impl Iterator<Item = &'a Endpoint>) -> Self {
        let mut narrator = Self { replay: Replay::on(), senders: BTreeMap::new() };
        for (node, endpoint) in endpoints.enumerate() {
            narrator.senders.insert(node, Sender::default());
            narrator.replay.add_node(id(node), name(node));
            narrator.replay.push(now, replay::Event::Liveness(id(node), Liveness::Up));
            narrator.view(now, node, endpoint);
        }
        narrator
    }

    /// Records an endpoint's send windows, and now and then a summary.
    pub(crate) fn view(&mut self, now: Instant, node: usize, endpoint: &Endpoint) {
        let Some(Sender { windows, tally, .. }) = self.senders.get_mut(&node) else {
            return;
        };
        self.replay.view(now, id(node), windows.view(endpoint, node == SERVER));
        if now.since(tally.since) < SUMMARY_INTERVAL {
            return;
        }
        let Tally { since, sent, lost, resent } =
            core::mem::replace(tally, Tally { since: now, ..Tally::default() });
        let connections = endpoint.handles().filter_map(|it| endpoint.connection(it));
        let busy = connections.filter(|it| it.unsent_or_unacked() > 0);
        let mut parts: Vec<_> = busy.map(describe).collect();
        if lost + resent > 0 || !parts.is_empty() {
            let period = now.since(since);
            let counts = format!("{lost} lost, {resent} retransmissions");
            parts.insert(0, format!("sent {sent} datagrams in {period:.0?} ({counts})"));
            self.replay.note(now, Topic::Protocol, Some(id(node)), || parts.join("; "));
        }
    }

    pub(crate) fn event(&mut self, now: Instant, node: usize, event: Event) {
        if let Some(text) = predicate(event, node == SERVER) {
            self.replay.note(now, Topic::Protocol, Some(id(node)), || text.to_owned());
        }
    }

    pub(crate) fn received(&mut self, node: usize, message: &Message) {
        if let Some(sender) = self.senders.get_mut(&node) {
            sender.windows.on_received(message);
        }
    }

    /// A node writes a message. [`Self::datagram`] follows for each copy.
    pub(crate) fn written(&mut self, now: Instant, node: usize, message: &Message) {
        let Some(sender) = self.senders.get_mut(&node) else {
            return;
        };
        let (text, retransmission) = sender.windows.on_sent(message);
        sender.latest = text;
        sender.tally.sent += 1;
        if let Some(note) = retransmission {
            sender.tally.resent += 1;
            self.replay.note(now, sender.next_topic(Topic::Protocol), Some(id(node)), || note);
        }
    }

    pub(crate) fn datagram(
        &mut self,
        now: Instant,
        (from, to): (usize, Option<usize>),
        bytes: &[u8],
        arrives: Option<Instant>,
    ) {
        let (Some(sender), Some(to)) = (self.senders.get_mut(&from), to) else {
            return;
        };
        let (is_lost, is_corrupted) = (arrives.is_none(), wire::decode(bytes).is_err());
        let mut text = sender.latest.clone();
        if is_lost || is_corrupted {
            sender.tally.lost += 1;
            let fate = if is_lost { "lost" } else { "corrupted" };
            let note = || format!("sends {text} to {}, but it is {fate}", name(to));
            self.replay.note(now, sender.next_topic(Topic::Fault), Some(id(from)), note);
        }
        if is_corrupted {
            "Corrupted (the checksum does not match)".clone_into(&mut text);
        }
        let message = Transmission { from: id(from), to: id(to), arrives, is_lost, text };
        self.replay.push(now, replay::Event::Message(message));
    }
}

pub(crate) const fn id(node: usize) -> NodeId {
    NodeId::new(node as u64)
}

pub(crate) fn name(node: usize) -> String {
    match node {
        SERVER => "server".to_owned(),
        client => format!("client {client}"),
    }
}

/// The predicate of a sentence about an event, unless it is routine.
pub(crate) const fn predicate(event: Event, is_server: bool) -> Option<&'static str> {
    Some(match event {
        Event::Connected if is_server => "accepts a connection",
        Event::Connected => "is connected",
        Event::Closed => "has closed a connection",
        Event::Lost => "declares a connection lost: its peer was silent for the epoch limit",
        Event::Unnumbered | Event::Readable | Event::Writable => return None,
    })
}
