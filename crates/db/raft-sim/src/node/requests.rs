//! The requests of clients and operators. Replies come in the node's [`super::Outputs`].

use core::convert::Infallible;
use core::ops::Deref;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use group_core::{
    Basis, Evidence, ExecuteError, Freshness, Host as _, InFlight, Inheritance, ReadSet,
};
use kv_core::Batch;
use raft::{MembershipChange, Proposed};
use sim::replay::Topic;
use stdx::{Instant, LogIndex, NodeId};

use super::disk_space::has_room;
use super::{NodeContext, RaftNode};
use crate::database;

impl RaftNode {
    /// Submits commands; false if they are refused at once.
    pub fn submit(&mut self, context: &mut NodeContext<'_>, number: u64, batch: Batch) -> bool {
        self.watch_clock(context);
        if has_room(context) {
            self.group.propose(context.now, [(number, batch)]);
        } else {
            self.group.host.answer(number, Err(ExecuteError::DiskFull));
        }
        let mut ended = self.group.host.outputs.writes.iter();
        let is_taken = ended.all(|end| end.number != number);
        self.turn(context);
        is_taken
    }

    /// Proposes raw bytes in an entry of their own, for scenarios about the log. Returns their
    /// position if accepted.
    ///
    /// # Panics
    ///
    /// When they look like commands.
    pub(crate) fn propose_bytes(
        &mut self,
        context: &mut NodeContext<'_>,
        bytes: Bytes,
    ) -> Option<Proposed> {
        assert!(database::commands(&bytes).is_none(), "bytes that mean nothing");
        if !has_room(context) {
            return None;
        }
        self.input(context, |raft, now| raft.propose(now, bytes)).ok()
    }

    /// Requests a read that the group must confirm. A lagging node batches several.
    pub fn read(&mut self, context: &mut NodeContext<'_>, number: u64) {
        self.readers.push(number);
        if self.config.lag_max.is_zero() {
            self.readers_at = Some(context.now);
            self.input(context, |_, _| ());
        } else if self.readers_at.is_none() {
            let lag = context.prng.duration(Duration::ZERO..self.config.lag_max);
            self.readers_at = Some(context.now.after(lag));
        }
    }

    /// A local read, if the group's published state allows one: the value, the applied index, and
    /// whether only this key is known to be current, as in an inherited read or under a read lease.
    pub fn read_alone(
        &mut self,
        context: &mut NodeContext<'_>,
        key: u8,
    ) -> Option<(Option<Bytes>, LogIndex, bool)> {
        if self.watch_clock(context) {
            self.turn(context);
        }
        self.group.host.was_read = true;
        self.limbo = self.shown.inherited.map(|lease| {
            let known = self.limbo.take().filter(|it| it.is_of(lease));
            known.unwrap_or_else(|| Arc::new(self.group.inheritance(lease)))
        });
        let (evidence, machine) = (Published { node: self, now: context.now }, self.machine());
        let basis = Basis::choose(&evidence, Freshness::Linearizable)?;
        let (time, table) = (machine.database().state().time(), &machine.database().table().0);
        let Ok(is_covered) = basis.covers(&evidence, &ReadSet::Key(&[key]), time, |key| {
            Ok::<_, Infallible>(table.get(key).map(|(meta, value)| (*meta, value.into())))
        });
        let is_per_key = !matches!(basis, Basis::LeaderLease(_));
        (is_covered && basis.confirm(&evidence))
            .then(|| (machine.read(key), machine.base.index, is_per_key))
    }

    /// Requests a membership change. Returns false if it is refused at once.
    pub fn change(&mut self, context: &mut NodeContext<'_>, change: &MembershipChange) -> bool {
        self.watch_clock(context);
        let place = Proposed { index: self.raft().last_index().next(), term: self.raft().term() };
        let ended = self.group.host.outputs.changes.len();
        self.group.change(context.now, change, place);
        let is_taken = self.group.host.outputs.changes.len() == ended;
        if let Some((_, Err(error))) = self.group.host.outputs.changes.get(ended) {
            context.narrate(Topic::Detail, || format!("refuses the membership change: {error}"));
        }
        self.turn(context);
        is_taken
    }

    /// Requests a leadership transfer. Returns false if it is refused at once.
    pub fn transfer(&mut self, context: &mut NodeContext<'_>, to: Option<NodeId>) -> bool {
        self.watch_clock(context);
        let ended = self.group.host.outputs.transfers.len();
        self.group.transfer(context.now, to, Some(()));
        let is_taken = self.group.host.outputs.transfers.len() == ended;
        self.turn(context);
        is_taken
    }
}

/// What a node has published to its readers, at one instant.
struct Published<'a> {
    node: &'a RaftNode,
    now: Instant,
}

impl Evidence for Published<'_> {
    fn leader_lease(&self) -> Option<u64> {
        let shown = &self.node.shown;
        let is_valid = shown.lease.is_some_and(|until| self.now < until)
            && shown.floor.is_none_or(|floor| floor <= shown.applied);
        is_valid.then(|| shown.leadership.term.get())
    }

    fn keeps_leader_lease(&self, epoch: u64) -> bool {
        self.leader_lease() == Some(epoch)
    }

    fn inherited_lease(&self) -> Option<Arc<Inheritance>> {
        self.node.limbo.clone().filter(|it| it.is_valid(self.now))
    }

    fn read_lease(&self) -> Option<impl Deref<Target = InFlight>> {
        Some(self.in_flight()).filter(|it| it.is_valid(self.now))
    }

    fn in_flight(&self) -> impl Deref<Target = InFlight> {
        &self.node.in_flight
    }

    /// Simulated clients read linearizably, so a node keeps no staleness proof.
    fn is_within(&self, _bound: Duration) -> bool {
        false
    }
}
