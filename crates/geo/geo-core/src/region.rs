//! A region's hub: the merged state of all regions, and what each peer and actor still lacks.
//!
//! Inputs are `on_..` methods. Outputs are then polled until none remain: log records, messages for
//! the region's actors, and packets for other regions. Changes from another region are logged first
//! and take effect in [`Region::on_durable`], so a region reports only durable state.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use stdx::Instant;

use crate::change::{Change, Entry, Key, Space};
use crate::codec::Record;
use crate::message::{Down, Note};
use crate::moment::{Correction, Moment};
use crate::old_data::Shift;
use crate::planted::planted;
use crate::replica::is_idempotency_record;
use crate::share::Share;
use crate::stamp::{Clock, Origin, Stamp, Time};
use crate::state::is_forgotten;
use crate::table::{Row, TOGETHER, Table};
use crate::tree::{Tree, hash_of};
use crate::vector::Vector;

mod absences;
mod actors;
mod admission;
mod barrier;
mod claims;
mod clocks;
mod config;
mod conflicts;
mod delivery;
mod horizon;
mod lifecycle;
mod link;
mod local;
mod maintenance;
mod members;
mod outbox;
mod overwrites;
mod packets;
mod peer;
mod relay;
mod repair;
mod sessions;
mod stale;
mod standing;
mod status;
mod tombstones;
mod transfer;

use clocks::Clocks;
pub use config::Config;
use conflicts::{Conflicts, judge};
use horizon::Horizons;
pub use link::GAP;
use link::Lasting;
use local::Local;
pub use members::Removal;
use members::Takeovers;
pub use outbox::Lane;
use outbox::{Effects, LogQueue, Outbox};
use peer::{Peer, Seed};
use sessions::Inquiry;
use standing::Membership;
pub use standing::{Access, CONTACT_WAIT};
pub use status::{PeerStatus, Status, Warning};
use tombstones::Tombstones;
use transfer::Transfers;

/// The most peers of one region.
pub(crate) const REGIONS_MAX: usize = 64;

/// The limit on recorded conflicts.
const NOTES_MAX: usize = 1_000;

/// The limit on the keys and values of remembered conflicts. One response lists them all.
const NOTES_BYTES_MAX: usize = 8 << 20;

/// The state of a region.
#[derive(Debug)]
pub struct Region {
    config: Config,
    table: Table,
    tree: Tree,
    /// The durable version vector.
    known: Vector,
    tombstones: Tombstones,
    /// Writes superseded by another region's, until all peers know them: see `packets`.
    hidden: BTreeMap<Key, Vector>,
    clock: Clock,
    /// The origin of the hub's own writes.
    origin: Origin,
    clocks: Clocks,
    /// The clock correction when the actors were last sent a message for its sake.
    announced_correction: Correction,
    horizons: Horizons,
    /// A peer hears a region that this one does not, and no report has been written since.
    unreported: Lasting,
    transfers: Transfers,
    /// The timestamp corrections of old data, until their writes are in the version vector.
    shifts: Vec<Shift>,
    actors: Vec<Local>,
    peers: BTreeMap<Box<str>, Peer>,
    seeds: Vec<Seed>,
    conflicts: Conflicts,
    /// Stale copies of own parts, until the owner has restamped them.
    claims: BTreeMap<Key, Change>,
    membership: Membership,
    takeovers: Takeovers,
    inquiry: Inquiry,
    /// Idempotency records, oldest first, with the time at which this process got them.
    receipts: VecDeque<(Instant, Change)>,
    /// No other region knows of payments under this name that this one lacks, so it may spend.
    confirmed: bool,
    /// The last round of the work that is due once a second.
    maintained_at: Instant,
    /// Samples of the feed's last position, which give the age of unacknowledged changes.
    feed_samples: VecDeque<(Instant, u64)>,
    log: LogQueue,
    outbox: Outbox,
}

impl Region {
    /// Stamps a write by the hub itself.
    fn write(&mut self, moment: Moment, key: Key, value: Option<Bytes>) -> Change {
        let before = self.table.row(key.space, &key.name);
        let seen = before.map_or(Time::ZERO, |row| row.stamp.time);
        self.clock.observe(seen);
        let time = self.clock.tick(self.clocks.reference_ms(moment));
        let stamp = Stamp { time, origin: self.origin };
        Change::new(key, Entry { stamp, seen, value })
    }

    /// Logs own changes. They take effect once they are durable.
    fn log_changes(&mut self, changes: Vec<Change>, known: Option<Vector>) {
        let stamps = changes.iter().map(|change| change.entry.stamp);
        let known = known.unwrap_or_else(|| stamps.map(|s| (s.origin, s.time)).collect());
        self.log_record(Effects { changes, known, ..Effects::default() });
    }

    fn log_record(&mut self, effects: Effects) {
        if !self.log.push(effects) {
            self.on_durable(self.log.last_ticket());
        }
    }

    /// Applies the records up to this one, which are durable.
    pub fn on_durable(&mut self, ticket: u64) {
        while let Some(pending) = self.log.pop_durable(ticket) {
            for (at, change) in pending.changes.iter().enumerate() {
                if at.is_multiple_of(TOGETHER) {
                    self.table.fetch_changes(&pending.changes[at..]);
                }
                if planted!(self.config, OldNewsTaken)
                    || !is_forgotten(&self.table, &self.known, change)
                {
                    self.apply_change(change);
                }
            }
            for change in &pending.repairs {
                self.apply_change(change);
            }
            self.known.join(&pending.known);
            if let Some(arrival) = pending.packet {
                self.on_packet_durable(&arrival);
            }
        }
    }

    /// Applies a change, and updates everything that is derived from the table.
    fn apply_change(&mut self, change: &Change) {
        let row = change.row();
        let (space, name, stamp) = (row.space, row.name, row.stamp);
        if row.is_data() {
            self.clocks.see(stamp.time);
        }
        let mark = self.table.position() + 1;
        let replace = |before: Option<Row<'_>>| {
            self.horizons.overwrites.on_replaced(&row, before.as_ref()?);
            Replaced::of(&row, before)
        };
        let note = match self.table.merge(&row, mark, replace) {
            Ok(before) => {
                let hash = hash_of(space, name);
                if row.value.is_some() {
                    self.tree.toggle(hash, stamp);
                    if is_idempotency_record(space, name) {
                        self.receipts.push_back((self.maintained_at, row.to_change()));
                    }
                } else if row.is_eviction() || space != Space::Region {
                    self.tombstones.push(&row);
                }
                if let Some(before) = &before {
                    let hidden = before.stamp;
                    if before.is_live {
                        self.tree.toggle(hash, hidden);
                    }
                    if hidden.origin.life() != stamp.origin.life() {
                        self.hide(&row, hidden);
                    }
                }
                let note = before.and_then(|before| before.conflict.map(|note| *note));
                if space == Space::Region {
                    self.meet_member(&change.key.name);
                } else if space == Space::Account {
                    self.takeovers.on_account(&change.key.name);
                }
                note
            }
            Err(winner) if winner != stamp => {
                let winner = self.table.row(space, name).map(|it| it.to_change());
                winner.and_then(|winner| self.on_lost(&row, &winner))
            }
            Err(_) => None,
        };
        if let Some(note) = note {
            for peer in self.peers.values_mut() {
                peer.tell(&note);
            }
            self.conflicts.record(note);
        }
    }

    /// Records that the key of `row` has superseded a write of another region.
    fn hide(&mut self, row: &Row<'_>, superseded: Stamp) {
        // Without peers, the next round of maintenance would forget it anyway.
        if !self.peers.is_empty() {
            let all = self.hidden.entry(row.to_key()).or_default();
            all.raise(superseded.origin, superseded.time);
        }
    }

    /// Handles a write that is superseded on arrival. Peers will count it as known, so they must
    /// get the winner first, even if the feed has passed it.
    fn on_lost(&mut self, loser: &Row<'_>, winner: &Change) -> Option<Note> {
        let is_foreign = winner.entry.stamp.origin.life() != loser.stamp.origin.life();
        if is_foreign && !self.known.covers(loser.stamp) {
            self.hide(loser, loser.stamp);
            self.table.republish(winner);
        }
        judge(winner, &loser.to_change())
    }

    /// Sets the write clock back to this region's wall clock, for an operator. Returns the step in
    /// milliseconds.
    ///
    /// # Errors
    ///
    /// If the other regions' clocks would undo the step, with the reason.
    pub fn confirm_clock(&mut self, moment: Moment) -> Result<i64, &'static str> {
        self.horizons.on_clock_confirmed();
        self.clocks.confirm(moment, &mut self.peers)
    }

    /// Asks every actor to report its durable writes: see [`have_answered`](Self::have_answered).
    pub fn ask_actors(&mut self) {
        for local in &mut self.actors {
            local.asked = true;
        }
    }

    /// Whether all actors have reported since they were last asked.
    #[must_use]
    pub fn have_answered(&self) -> bool {
        let mut actors = self.actors.iter();
        actors.all(|local| !local.asked && local.taken == local.number)
    }

    /// The next record to log, with its ticket for [`on_durable`](Self::on_durable).
    pub fn poll_record(&mut self) -> Option<(u64, Record)> {
        self.log.poll()
    }

    /// The next message for an actor, and the data that it may share with the region.
    pub fn poll_update(&mut self) -> Option<(usize, Down, Share)> {
        self.outbox.updates.pop_front()
    }

    /// The next packet, with its destination address and its lane.
    pub fn poll_packet(&mut self) -> Option<(Box<str>, Lane, Bytes)> {
        self.outbox.packets.pop_front()
    }

    /// Its table.
    #[must_use]
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// The number of changes that have taken effect, including the keys that it started with.
    #[must_use]
    pub const fn changes(&self) -> u64 {
        self.table.position()
    }

    /// Its version vector.
    #[must_use]
    pub const fn known(&self) -> &Vector {
        &self.known
    }

    /// The timestamp corrections of old data, which a checkpoint must include.
    pub fn shifts(&self) -> impl Iterator<Item = &Shift> {
        self.shifts.iter()
    }

    /// The time up to which each origin's tombstones were collected.
    #[must_use]
    pub const fn collected(&self) -> &Vector {
        self.tombstones.collected()
    }

    /// Resolved conflicts, oldest first.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        self.conflicts.iter()
    }
}

/// The hub's view of a row that a change replaces.
struct Replaced {
    stamp: Stamp,
    is_live: bool,
    conflict: Option<Box<Note>>,
}

impl Replaced {
    #[inline]
    fn of(winner: &Row<'_>, row: Option<Row<'_>>) -> Option<Self> {
        let row = row?;
        let is_concurrent = winner.seen < row.stamp.time && winner.stamp.origin != row.stamp.origin;
        let conflict = is_concurrent.then(|| judge(&winner.to_change(), &row.to_change()));
        Some(Self {
            stamp: row.stamp,
            is_live: row.value.is_some(),
            conflict: conflict.flatten().map(Box::new),
        })
    }
}
