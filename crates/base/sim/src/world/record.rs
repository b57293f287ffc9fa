//! Records a world's events for a replay.

use stdx::{Instant, NodeId};

use super::World;
use crate::process::{Message as _, Process};
use crate::replay::{Event, Operation, Replay, Topic, Transmission};

impl<P: Process, T> World<P, T> {
    /// Starts to record a replay, from the present state of all nodes.
    pub fn record(&mut self) {
        self.replay = Replay::on();
        for (id, host) in &self.hosts {
            self.replay.add_node(*id, P::name(*id, &host.config));
        }
        for id in self.hosts().collect::<Vec<_>>() {
            self.record_liveness(id, None);
            self.record_view(id);
        }
    }

    /// Stops recording, and returns the replay.
    pub fn take_replay(&mut self) -> Replay {
        core::mem::take(&mut self.replay)
    }

    /// Narrates an event of the harness: see [`Event::Note`].
    pub fn narrate(&mut self, topic: Topic, node: Option<NodeId>, text: impl FnOnce() -> String) {
        self.record_cuts();
        self.replay.note(self.now, topic, node, text);
    }

    /// Records a client's operation that ends now.
    pub fn record_operation(&mut self, operation: impl FnOnce() -> Operation) {
        self.replay.operation(self.now, operation);
    }

    /// The harness changes links directly, so they are compared before time advances.
    pub(super) fn record_cuts(&mut self) {
        self.replay.cuts(self.now, self.network.cuts());
    }

    pub(super) fn record_liveness(&mut self, id: NodeId, predicate: Option<&str>) {
        if let Some(predicate) = predicate {
            self.narrate(Topic::Fault, Some(id), || predicate.to_owned());
        }
        let liveness = self.liveness(id);
        self.replay.push(self.now, Event::Liveness(id, liveness));
    }

    pub(super) fn record_view(&mut self, id: NodeId) {
        if self.replay.is_on()
            && let Some(host) = self.hosts.get(&id)
            && let Some(process) = &host.process
        {
            let mut view = process.view();
            let until = view.lease_until.map(|it| host.clock.world(it, self.now));
            view.lease_until = until.filter(|until| *until > self.now);
            self.replay.view(self.now, id, view);
            let timer = process.election_timer();
            self.replay.timer(self.now, id, timer.map(|it| host.clock.world(it, self.now)));
        }
    }

    pub(super) fn record_message(
        &mut self,
        (from, to): (NodeId, NodeId),
        message: &P::Message,
        arrives: Option<Instant>,
    ) -> Option<usize> {
        if !self.replay.is_on() {
            return None;
        }
        let transmission = Transmission {
            from,
            to,
            arrives,
            is_lost: arrives.is_none(),
            text: message.describe(),
        };
        self.replay.push(self.now, Event::Message(transmission))
    }
}
