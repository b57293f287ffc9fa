//! A long turn, as for a large entry: inputs wait, and only the keepalive thread acts.

use core::time::Duration;

use group_core::{Keepalives, ThreadState};
use sim::replay::Topic;
use stdx::{Instant, NodeId};

use super::{NodeContext, RaftNode};
use crate::wire::Packet;

/// Further packets are dropped, as by a full inbox.
const PACKETS_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct LongTurn {
    began: Instant,
    ends: Instant,
    state: ThreadState,
    /// When the keepalive thread wakes next.
    check_at: Instant,
    packets: Vec<(NodeId, Packet)>,
    /// The number of syncs that have completed meanwhile.
    pub(super) syncs: usize,
}

impl LongTurn {
    pub(super) fn queue(&mut self, from: NodeId, packet: Packet) {
        if self.packets.len() < PACKETS_MAX {
            self.packets.push((from, packet));
        }
    }

    pub(super) fn timeout(&self) -> Instant {
        self.check_at.min(self.ends)
    }
}

impl RaftNode {
    /// Runs a turn that takes `length`.
    pub fn begin_long_turn(
        &mut self,
        context: &mut NodeContext<'_>,
        length: Duration,
        state: ThreadState,
    ) {
        self.input(context, |_, _| ());
        context.trace("busy", &[], || format!("{length:?} {state:?}"));
        context.narrate(Topic::Fault, || format!("is busy with one entry for {length:.0?}"));
        let phase = context.prng.duration(Duration::ZERO..self.config.raft.heartbeat_interval);
        self.long_turn = Some(LongTurn {
            began: context.now,
            ends: context.now.after(length),
            state,
            check_at: context.now.after(phase),
            packets: Vec::new(),
            syncs: 0,
        });
    }

    pub(crate) const fn is_in_long_turn(&self) -> bool {
        self.long_turn.is_some()
    }

    /// Wakes the keepalive thread, or ends the turn.
    pub(super) fn continue_long_turn(&mut self, context: &mut NodeContext<'_>, mut turn: LongTurn) {
        let now = context.now;
        if now < turn.ends {
            if Keepalives::are_due(&self.config.raft, now.since(turn.began), turn.state) {
                self.send_keepalives(context);
            }
            turn.check_at = now.after(self.config.raft.heartbeat_interval);
            self.long_turn = Some(turn);
            return;
        }
        self.group.on_pause(now);
        self.watch_clock(context);
        // As on a real node, no timer fires before all inputs are read.
        for _ in 0..turn.syncs {
            self.end_batch(context);
        }
        for (from, packet) in turn.packets {
            self.receive(context, from, packet);
        }
        self.turn(context);
    }

    fn send_keepalives(&self, context: &mut NodeContext<'_>) {
        for (_, to, message) in self.keepalives.messages() {
            context.send(to, Packet::encode(message));
        }
        if let Some(heartbeat) = &self.keepalives.heartbeat {
            for to in &self.config.heartbeats_to {
                context.send(*to, Packet::of_heartbeat(heartbeat));
            }
        }
    }
}
