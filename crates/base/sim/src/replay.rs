//! A run as typed events, from which its narration and its replay page are rendered.
//!
//! Recording only observes: it draws no random number and leaves the trace's hash unchanged. While
//! it is off, no text is formatted.

use std::collections::{BTreeMap, BTreeSet};

use stdx::{Instant, NodeId};

use crate::world::Liveness;

/// The most events in one replay. Later ones are dropped.
pub const EVENTS_MAX: usize = 1_000_000;

/// The kind of a narrated event.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Topic {
    /// Commentary of a script, or a phase of the run.
    Story,
    /// The start or end of an injected fault.
    Fault,
    /// A notable step of the protocol, such as an election.
    Protocol,
    /// A routine step of the protocol.
    Detail,
}

/// The outcome of a client's operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Status {
    /// It was answered.
    Ok,
    /// It was refused, and had no effect.
    Failed,
    /// It got no reply, and may or may not take effect.
    Unknown,
}

/// A client's operation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Operation {
    /// The client's name.
    pub client: String,
    /// The node that it contacted, if there was only one.
    pub node: Option<NodeId>,
    /// The time of the call.
    pub called: Instant,
    /// The request, such as `put x=1`.
    pub request: String,
    /// The reply, or the reason why there was none.
    pub reply: String,
    /// The outcome.
    pub status: Status,
}

/// A message, including its fate.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Transmission {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The scheduled arrival; `None` if it was dropped when it was sent.
    pub arrives: Option<Instant>,
    /// It is never delivered.
    pub is_lost: bool,
    /// Its type as one word, then its fields.
    pub text: String,
}

/// One element of a node's log, table or window.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Cell {
    /// Its position in a replicated log. Equal indexes are drawn in one column.
    pub index: Option<u64>,
    /// Selects its colour: a log entry's term, for example.
    pub shade: u64,
    /// Its contents.
    pub text: String,
    /// It is committed or otherwise final.
    pub is_final: bool,
}

/// The visible state of a node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    /// Its role. The page highlights `leader`.
    pub role: &'static str,
    /// Short facts, such as `term 3`.
    pub facts: Vec<String>,
    /// The end of its lease: on its own clock from a process, on the world's in a replay.
    pub lease_until: Option<Instant>,
    /// The end of its log, or its data.
    pub cells: Vec<Cell>,
}

/// A recorded event.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A sentence. With a node, that is its subject and the text its predicate.
    Note(Topic, Option<NodeId>, String),
    /// A message was sent.
    Message(Transmission),
    /// A node's visible state changed.
    View(NodeId, View),
    /// A node started, paused or stopped.
    Liveness(NodeId, Liveness),
    /// From now on, these directed links are cut.
    Cuts(BTreeSet<(NodeId, NodeId)>),
    /// A client's operation ended.
    Operation(Operation),
}

/// The events of a run in time order. The default one records nothing.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Replay {
    is_on: bool,
    names: BTreeMap<NodeId, String>,
    events: Vec<(Instant, Event)>,
    views: BTreeMap<NodeId, View>,
    timers: BTreeMap<NodeId, Vec<(Instant, Option<Instant>)>>,
    cuts: BTreeSet<(NodeId, NodeId)>,
}

impl Replay {
    /// An empty replay that records.
    #[must_use]
    pub fn on() -> Self {
        Self { is_on: true, ..Self::default() }
    }

    /// Returns true while events are recorded.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.is_on && !self.is_full()
    }

    /// Returns true if it has reached [`EVENTS_MAX`].
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.events.len() >= EVENTS_MAX
    }

    /// The nodes and their names.
    #[must_use]
    pub const fn names(&self) -> &BTreeMap<NodeId, String> {
        &self.names
    }

    /// A node's name.
    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.names.get(&node).map_or("?", String::as_str)
    }

    /// The events in time order.
    #[must_use]
    pub fn events(&self) -> &[(Instant, Event)] {
        &self.events
    }

    /// Adds a node.
    pub fn add_node(&mut self, node: NodeId, name: String) {
        self.names.insert(node, name);
    }

    /// Records an event, and returns its position.
    pub fn push(&mut self, at: Instant, event: Event) -> Option<usize> {
        self.is_on().then(|| {
            self.events.push((at, event));
            self.events.len() - 1
        })
    }

    /// Records a sentence: see [`Event::Note`].
    pub fn note(
        &mut self,
        at: Instant,
        topic: Topic,
        node: Option<NodeId>,
        text: impl FnOnce() -> String,
    ) {
        if !self.is_on() {
            return;
        }
        let note = Event::Note(topic, node, text());
        // Retries would repeat a routine step many times.
        let mut events = self.events.iter().rev().map(|(_, event)| event);
        let is_note = |event: &&Event| matches!(event, Event::Note(..));
        if topic != Topic::Detail || events.find(is_note) != Some(&note) {
            self.push(at, note);
        }
    }

    /// Records the end of a client's operation.
    pub fn operation(&mut self, at: Instant, operation: impl FnOnce() -> Operation) {
        if self.is_on() {
            self.push(at, Event::Operation(operation()));
        }
    }

    /// Records a node's state, if it has changed.
    pub fn view(&mut self, at: Instant, node: NodeId, view: View) {
        if self.is_on() && self.views.get(&node) != Some(&view) {
            self.views.insert(node, view.clone());
            self.push(at, Event::View(node, view));
        }
    }

    /// Records the end of a node's election timeout, if it has changed.
    pub fn timer(&mut self, at: Instant, node: NodeId, end: Option<Instant>) {
        // Converting a deadline from a drifting clock rounds it differently each time.
        let millis = |end: Option<Instant>| end.map(|it| it.as_nanos() / 1_000_000);
        let known = self.timers(node).last().and_then(|(_, end)| *end);
        if self.is_on() && millis(known) != millis(end) && self.timers(node).len() < EVENTS_MAX {
            self.timers.entry(node).or_default().push((at, end));
        }
    }

    /// Each time at which a node's election timer changed, with its new end.
    #[must_use]
    pub fn timers(&self, node: NodeId) -> &[(Instant, Option<Instant>)] {
        self.timers.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Records and narrates the cut links, if they have changed.
    pub fn cuts(&mut self, at: Instant, cuts: &BTreeSet<(NodeId, NodeId)>) {
        if self.is_on() && self.cuts != *cuts {
            self.cuts.clone_from(cuts);
            self.push(at, Event::Cuts(cuts.clone()));
            self.push(at, Event::Note(Topic::Fault, None, self.describe_cuts()));
        }
    }

    /// Marks the message at a position as lost in flight.
    pub fn lose(&mut self, position: usize) {
        if let Some((_, Event::Message(message))) = self.events.get_mut(position) {
            message.is_lost = true;
        }
    }

    /// Drops the events after a time.
    pub fn truncate(&mut self, end: Instant) {
        self.events.retain(|(at, _)| *at <= end);
    }

    /// Names the sides of a clean partition, and otherwise the links.
    fn describe_cuts(&self) -> String {
        if self.cuts.is_empty() {
            return "The network is healed.".to_owned();
        }
        let is_cut = |from: NodeId, to: NodeId| self.cuts.contains(&(from, to));
        let nodes = || self.names.keys().copied();
        let list = |nodes: &[NodeId]| {
            let names: Vec<_> = nodes.iter().map(|node| self.name(*node)).collect();
            names.join(", ")
        };
        let reachable = |from| nodes().filter(|to| !is_cut(from, *to)).collect::<Vec<_>>();
        let sides: BTreeSet<_> = nodes().map(reachable).collect();
        if sides.iter().map(Vec::len).sum::<usize>() == self.names.len() {
            let sides: Vec<_> = sides.iter().map(|side| list(side)).collect();
            return format!("Network partition: {{{}}}.", sides.join("} | {"));
        }
        let mut parts = Vec::new();
        for from in nodes() {
            let cut = nodes().filter(|to| is_cut(from, *to));
            let (mut both, one_way): (Vec<_>, Vec<_>) = cut.partition(|to| is_cut(*to, from));
            both.retain(|to| from < *to);
            for (targets, verb) in [(both, "is disconnected from"), (one_way, "cannot send to")] {
                if !targets.is_empty() {
                    parts.push(format!("{} {verb} {}", self.name(from), list(&targets)));
                }
            }
        }
        format!("Partial partition: {}.", parts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(cuts: &[(u64, u64)]) -> String {
        let mut replay = Replay::on();
        for number in 1..=3 {
            replay.add_node(NodeId::new(number), format!("n{number}"));
        }
        let link = |&(from, to): &(u64, u64)| (NodeId::new(from), NodeId::new(to));
        replay.cuts(Instant::EPOCH, &cuts.iter().map(link).collect());
        replay.describe_cuts()
    }

    #[test]
    fn partitions_are_described_by_their_sides_or_their_links() {
        assert_eq!(describe(&[]), "The network is healed.");
        assert_eq!(
            describe(&[(1, 2), (2, 1), (1, 3), (3, 1)]),
            "Network partition: {n1} | {n2, n3}."
        );
        assert_eq!(
            describe(&[(1, 2), (2, 1), (3, 1)]),
            "Partial partition: n1 is disconnected from n2; n3 cannot send to n1."
        );
    }

    #[test]
    fn a_replay_that_is_off_formats_nothing() {
        let mut replay = Replay::default();
        replay.note(Instant::EPOCH, Topic::Story, None, || panic!("formatted"));
        assert_eq!(replay.events(), []);
    }
}
