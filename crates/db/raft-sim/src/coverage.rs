//! Coverage counters: a simulation that never meets a snapshot proves nothing about snapshots.

use core::fmt;

use raft::{Event, RoleKind};

use crate::node::Outputs;

/// How often each notable event occurred.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Coverage {
    /// Leaders elected.
    pub elections: u64,
    /// Logs truncated because they conflicted with a leader's.
    pub truncations: u64,
    /// Snapshots that replaced a follower's state.
    pub snapshots: u64,
    /// Snapshots that came from another member than the leader.
    pub pulled: u64,
    /// Membership changes committed, counted once per member.
    pub changes: u64,
    /// Leadership transfers that ended, successfully or not.
    pub transfers: u64,
    /// Disk stalls that were detected.
    pub stalls: u64,
    /// New leaders that had to wait for an old lease.
    pub lease_waits: u64,
    /// Processes that ended: crashes, full disks, failed syncs.
    pub deaths: u64,
    /// Leaders that quiesced.
    pub quiescences: u64,
    /// Entries with more than one submission.
    pub packed: u64,
    /// Membership changes and leadership transfers that were acknowledged.
    pub done: u64,
}

impl Coverage {
    /// Counts a node's outputs.
    pub fn hear(&mut self, outputs: &Outputs) {
        self.pulled += outputs.pulled;
        self.quiescences += outputs.quiescences;
        self.packed += outputs.packed;
        let changes = outputs.changes.iter().filter(|(_, end)| end.is_ok());
        self.done += (changes.count() + outputs.transfers.iter().flatten().count()) as u64;
        for event in &outputs.events {
            match event {
                Event::RoleChanged { to: RoleKind::Leader, .. } => self.elections += 1,
                Event::Truncated { .. } => self.truncations += 1,
                Event::MembershipCommitted { .. } => self.changes += 1,
                Event::TransferEnded { .. } => self.transfers += 1,
                Event::SnapshotInstalled { .. } => self.snapshots += 1,
                Event::DiskStalled { .. } => self.stalls += 1,
                Event::LeaseWait { .. } => self.lease_waits += 1,
                _ => {}
            }
        }
    }

    /// Adds another run's counts.
    pub const fn add(&mut self, other: Self) {
        self.elections += other.elections;
        self.truncations += other.truncations;
        self.snapshots += other.snapshots;
        self.pulled += other.pulled;
        self.changes += other.changes;
        self.transfers += other.transfers;
        self.stalls += other.stalls;
        self.lease_waits += other.lease_waits;
        self.deaths += other.deaths;
        self.quiescences += other.quiescences;
        self.packed += other.packed;
        self.done += other.done;
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            elections,
            truncations,
            snapshots,
            pulled,
            changes,
            transfers,
            stalls,
            lease_waits,
            deaths,
            quiescences,
            packed,
            done,
        } = self;
        write!(
            f,
            "{elections} elections, {truncations} truncations, {snapshots} snapshots installed, {pulled} pulled, \
             {changes} member changes, {transfers} transfers, {stalls} disk stalls, \
             {lease_waits} lease waits, {deaths} deaths, {quiescences} times quiesced, {packed} batched entries, \
             {done} admin requests"
        )
    }
}
