//! The requests of clients and operators. Replies come in the node's [`super::Outputs`].

use core::time::Duration;

use bytes::Bytes;
use group_core::{ExecuteError, Host as _, index_entry};
use kv_core::Batch;
use raft::{MembershipChange, Proposed};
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
    pub fn propose_bytes(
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
        let shown = self.shown;
        let inherits = shown.lease.is_none_or(|until| until <= context.now)
            || shown.floor.is_some_and(|floor| shown.applied < floor);
        if inherits && !self.is_leased(context.now, &[key]) {
            let inherited = shown.inherited.filter(|it| context.now < it.until)?;
            if self.limbo.as_ref().map(|(of, _)| *of) != Some(inherited) {
                let index = self.group.raft.limbo_index(inherited, |payload, limbo| {
                    if index_entry(payload, limbo).is_err() {
                        limbo.add_everything();
                    }
                });
                self.limbo = Some((inherited, index));
            }
            let (_, limbo) = self.limbo.as_ref()?;
            if limbo.holds_key(&[key]) {
                return None;
            }
        }
        let machine = self.machine();
        Some((machine.read(key), machine.base.index, inherits))
    }

    /// Whether this node's read lease covers a read of a key at `now`.
    fn is_leased(&self, now: Instant, key: &[u8]) -> bool {
        self.in_flight.is_valid(now) && !self.in_flight.touches_key(key)
    }

    /// Requests a membership change. Returns false if it is refused at once.
    pub fn change(&mut self, context: &mut NodeContext<'_>, change: &MembershipChange) -> bool {
        self.watch_clock(context);
        let place = Proposed { index: self.raft().last_index().next(), term: self.raft().term() };
        let ended = self.group.host.outputs.changes.len();
        self.group.change(context.now, change, place);
        let is_taken = self.group.host.outputs.changes.len() == ended;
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
