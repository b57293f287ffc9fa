//! A region's hub: the merged state of all regions, and what each peer and actor still lacks.
//!
//! Inputs are `on_..` methods. Outputs are then polled until none remain: log records, messages for
//! the region's actors, and packets for other regions. Changes from another region are logged first
//! and take effect in [`Region::on_durable`], so a region reports only durable state.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use stdx::Instant;

use crate::change::{Change, Entry, Key, Space};
use crate::codec::Record;
use crate::message::{Down, Note, PACKET_BYTES_MAX};
use crate::moment::{Correction, Moment};
use crate::planted::planted;
use crate::replica::is_idempotency_record;
use crate::share::Share;
use crate::old_data::Shift;
use crate::stamp::{Clock, Incarnation, Origin, Stamp, Time};
use crate::state::is_forgotten;
use crate::table::{Row, TOGETHER, Table};
use crate::text::text_of;
use crate::tree::{Tree, hash_of};
use crate::vector::Vector;

mod actors;
mod admission;
mod barrier;
mod claims;
mod clocks;
mod horizon;
mod lifecycle;
mod maintenance;
mod members;
mod outage;
mod packets;
mod peer;
mod repair;
mod sessions;
mod standing;
mod status;
mod transfer;

use clocks::Clocks;
use horizon::Horizons;
use members::Takeovers;
use peer::{Peer, Seed};
use sessions::Inquiry;
use standing::Membership;
pub use standing::{Access, CONTACT_WAIT};
pub use status::{PeerStatus, Status, Warning};

/// The minimum interval between messages from one actor or region to another, which keeps them
/// below ten a second.
pub const GAP: Duration = Duration::from_millis(110);

/// The most peers of one region.
pub(crate) const REGIONS_MAX: usize = 64;

/// The limit on recorded conflicts.
const NOTES_MAX: usize = 1_000;

/// The limit on the keys and values of remembered conflicts. One response lists them all.
const NOTES_BYTES_MAX: usize = 8 << 20;

/// A region's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Its unique name.
    pub region: Box<str>,
    /// Its advertised address.
    pub address: Box<str>,
    /// The `--join` addresses.
    pub joins: Vec<Box<str>>,
    /// The number of query actors.
    pub actors: usize,
    /// The IDs of its actors' parts of counters: see [`Identity`](crate::Identity).
    pub writers: Vec<u64>,
    /// This incarnation: a random number.
    pub life: Incarnation,
    /// The data directory is the original, and so the newest. A copy may be stale.
    pub proven: bool,
    /// The limit on bytes of changes in one packet; a single change may exceed it. It also scales
    /// the backlog at which actors get the whole table. Simulations use a small value.
    pub packet_bytes: usize,
    /// A planted bug.
    #[cfg(feature = "planted")]
    pub planted: Option<crate::PlantedBug>,
}

impl Config {
    /// A region with one actor and no `--join` addresses.
    #[must_use]
    pub fn new(region: &str, address: &str, incarnation: Incarnation) -> Self {
        Self {
            region: region.into(),
            address: address.into(),
            joins: Vec::new(),
            actors: 1,
            writers: Vec::new(),
            life: incarnation,
            proven: false,
            packet_bytes: PACKET_BYTES_MAX,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

/// The state of a region.
#[derive(Debug)]
pub struct Region {
    config: Config,
    table: Table,
    tree: Tree,
    /// The durable version vector.
    known: Vector,
    /// The time up to which each origin's tombstones were collected.
    collected: Vector,
    /// Uncollected tombstones, oldest first.
    tombstones: VecDeque<Change>,
    /// Those of evictions. They join the others while every region is reachable.
    evictions: VecDeque<Change>,
    /// Writes superseded by another region's, until all peers know them: see `packets`.
    hidden: BTreeMap<Key, Vector>,
    clock: Clock,
    /// The origin of the hub's own writes.
    origin: Origin,
    clocks: Clocks,
    /// The clock correction when the actors were last sent a message for its sake.
    announced_correction: Correction,
    horizons: Horizons,
    /// Incomplete transfers, by sending region.
    transfers: BTreeMap<Box<str>, Transfer>,
    /// The last ticket of the latest transfer that took several records.
    torn_through: u64,
    /// The timestamp corrections of old data, until their writes are in the version vector.
    shifts: Vec<Shift>,
    actors: Vec<Local>,
    peers: BTreeMap<Box<str>, Peer>,
    seeds: Vec<Seed>,
    notes: VecDeque<Note>,
    /// Stale copies of own parts, until the owner has restamped them.
    claims: BTreeMap<Key, Change>,
    membership: Membership,
    takeovers: Takeovers,
    inquiry: Inquiry,
    /// Idempotency records, oldest first, with the time at which this process got them.
    receipts: VecDeque<(Instant, Change)>,
    /// No other region knows of payments under this name that this one lacks, so it may spend.
    confirmed: bool,
    /// Bytes sent to its own actors, and to other regions.
    sent_bytes: (u64, u64),
    packets_sent: u64,
    /// Records that are not durable yet.
    pending_records: VecDeque<PendingRecord>,
    tickets: u64,
    upkept: Instant,
    is_collection_behind: bool,
    /// Samples of the feed's last position, which give the age of unacknowledged changes.
    marks: VecDeque<(Instant, u64)>,
    records: VecDeque<(u64, Record)>,
    downs: VecDeque<(usize, Down, Share)>,
    packets: VecDeque<(Box<str>, Bytes)>,
}

/// The hub's state for one query actor.
#[derive(Debug, Default)]
struct Local {
    start: u64,
    has_joined: bool,
    origin: Origin,
    /// Its low-water mark: it will write nothing older.
    clear: Time,
    /// The last message to it, and the last that it has merged.
    number: u64,
    taken: u64,
    /// Positions in the feed: through the last message, and through the last merged one.
    sent_through: u64,
    taken_through: u64,
    sent_at: Option<Instant>,
    /// While its messages end before the feed does: the position before the first of them.
    behind_since: Option<u64>,
    /// The generation of the segments that it was last sent.
    generation: u64,
    announced: Arc<Vector>,
    was_confirmed: bool,
    /// The message that made it current while no peer knew more about this region. From then on it
    /// can tell stale copies from newer data.
    judges_from: Option<u64>,
    drops: Vec<(Key, Stamp)>,
    /// A message is due even if there is nothing new.
    asked: bool,
}

/// The effects of a record, applied once it is durable.
#[derive(Debug)]
struct PendingRecord {
    ticket: u64,
    changes: Vec<Change>,
    repairs: Vec<Change>,
    known: Vector,
    /// The packet that it came with.
    packet: Option<peer::Arrival>,
}

/// The changes that a peer has sent since its feed last ended. They outlast replication sessions.
#[derive(Debug)]
struct Transfer {
    sender: Incarnation,
    since: Instant,
    changes: BTreeMap<Key, Change>,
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
        self.log_record(changes, Vec::new(), known, None);
    }

    fn log_record(
        &mut self,
        changes: Vec<Change>,
        repairs: Vec<Change>,
        known: Vector,
        packet: Option<peer::Arrival>,
    ) {
        self.tickets += 1;
        let ticket = self.tickets;
        let record = Record {
            changes: changes.clone(),
            repairs: repairs.clone(),
            known: known.clone(),
            ..Record::default()
        };
        self.pending_records.push_back(PendingRecord { ticket, changes, repairs, known, packet });
        if record.is_empty() && self.pending_records.len() == 1 {
            // There is nothing to log, and no earlier record to wait for.
            self.on_durable(ticket);
        } else {
            self.records.push_back((ticket, record));
        }
    }

    /// Applies the records up to this one, which are durable.
    pub fn on_durable(&mut self, ticket: u64) {
        while let Some(pending) =
            self.pending_records.pop_front_if(|pending| pending.ticket <= ticket)
        {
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
        let note = match self.table.merge(&row, mark, |it| Replaced::of(&row, it)) {
            Ok(before) => {
                let hash = hash_of(space, name);
                if row.value.is_some() {
                    self.tree.toggle(hash, stamp);
                    if is_idempotency_record(space, name) {
                        self.receipts.push_back((self.upkept, row.to_change()));
                    }
                } else if row.is_eviction() {
                    self.evictions.push_back(row.to_change());
                } else if space != Space::Region {
                    self.tombstones.push_back(row.to_change());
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
            self.remember(note);
        }
    }

    /// Records that the key of `row` has superseded a write of another region.
    fn hide(&mut self, row: &Row<'_>, superseded: Stamp) {
        // Without peers, the next round of upkeep would forget it anyway.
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

    fn remember(&mut self, note: Note) {
        let same = |known: &Note| known.key == note.key && known.loser.stamp == note.loser.stamp;
        if self.notes.iter().any(same) {
            return;
        }
        self.notes.push_back(note);
        let mut bytes: usize = self.notes.iter().map(Note::bytes).sum();
        while (self.notes.len() > NOTES_MAX || bytes > NOTES_BYTES_MAX)
            && let Some(oldest) = self.notes.pop_front()
        {
            bytes -= oldest.bytes();
        }
    }

    /// Sets the write clock back to this region's wall clock, for an operator. Returns the step in
    /// milliseconds.
    ///
    /// # Errors
    ///
    /// If the other regions' clocks would undo the step, with the reason.
    pub fn confirm_clock(&mut self, moment: Moment) -> Result<i64, &'static str> {
        self.horizons.reading = None;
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
        self.records.pop_front()
    }

    /// The next message for an actor, and the data that it may share with the region.
    pub fn poll_update(&mut self) -> Option<(usize, Down, Share)> {
        self.downs.pop_front()
    }

    /// The next packet, and its destination address.
    pub fn poll_packet(&mut self) -> Option<(Box<str>, Bytes)> {
        self.packets.pop_front()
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
        &self.collected
    }

    /// Resolved conflicts, oldest first.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        self.notes.iter()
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

/// The conflict between a winning and a losing write, if they were concurrent.
fn judge(winner: &Change, loser: &Change) -> Option<Note> {
    // Clients see neither the deadline of a value nor the generation of a member.
    let shown: fn(Bytes) -> Bytes = match winner.key.space {
        Space::Value => text_of,
        Space::Member => |_| Bytes::new(),
        _ => return None,
    };
    let shown = |it: &Change| Entry { value: it.entry.value.clone().map(shown), ..it.entry };
    let note = Note { key: winner.key.clone(), winner: shown(winner), loser: shown(loser) };
    note.winner.conflicts(&note.loser).then_some(note)
}
