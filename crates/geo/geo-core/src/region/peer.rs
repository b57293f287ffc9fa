//! The state kept for each other region, including both replication streams.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use stdx::Instant;

use crate::change::Key;
use crate::marks::{Marks, Stage};
use crate::message::{Data, Hello, Listing, Note, Packet};
use crate::region::clocks::OffsetSamples;
use crate::region::link::{GAP, Link, Report};
use crate::stamp::Incarnation;
use crate::table::Table;
use crate::vector::Vector;

/// After this much silence, a peer counts as unreachable.
pub(super) const SILENCE: Duration = Duration::from_secs(3);

/// The minimum retransmission timeout. A busy peer gets longer.
const ACK_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const ACK_TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// The time that a peer gets to make a payload durable, once that has left a long queue.
const DURABLE_WITHIN: Duration = Duration::from_secs(5);

/// With a payload unacknowledged for this long, the next heartbeat still arrives within [`SILENCE`].
const HELD_UP: Duration = Duration::from_millis(900);

/// The limit on conflicts queued for a peer.
const NOTES_MAX: usize = 256;

/// With this many bytes of conflicts queued, further ones are not reported. One packet carries them
/// all, and one that the transport refuses for its size would be retransmitted forever.
const NOTES_BYTES_MAX: usize = 1 << 20;

/// A `--join` address.
#[derive(Debug)]
pub(super) struct Seed {
    pub(super) address: Box<str>,
    pub(super) dialed_at: Option<Instant>,
    pub(super) is_found: bool,
    /// A region of a different store has answered.
    pub(super) is_other_store: bool,
}

impl Seed {
    pub(super) fn new(address: &str) -> Self {
        Self { address: address.into(), dialed_at: None, is_found: false, is_other_store: false }
    }

    pub(super) fn is_answered_by(&self, hello: &Hello) -> bool {
        [&hello.address, &hello.reached].contains(&&self.address)
    }
}

/// Another region.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one peer")]
pub(super) struct Peer {
    /// Its address, once it is known.
    pub(super) address: Option<Box<str>>,
    /// Its current incarnation; `None` before its first packet.
    pub(super) incarnation: Option<Incarnation>,
    /// Its durable version vector, as it last reported it.
    pub(super) known: Vector,
    /// Its version vector in its greeting.
    pub(super) knew: Vector,
    /// Its stage in that greeting.
    pub(super) stage: Stage,
    /// `knew` is too old to rely on, so packets ask for a new greeting.
    pub(super) is_stale: bool,
    /// Its last packet was addressed to this process, so it has our greeting.
    pub(super) knows_us: bool,
    /// It suspects that another process runs under this region's name.
    pub(super) contests_us: bool,
    pub(super) rival: Option<Rival>,
    /// The incarnations from which it receives directly.
    pub(super) hears: Vec<Incarnation>,
    pub(super) last_packet_at: Option<Instant>,
    pub(super) offsets: OffsetSamples,
    /// Its wall clock in its newest packet, and when that arrived.
    pub(super) clock: Option<(u64, Instant)>,
    /// The same for each lane alone. The main lane's is echoed, to tell a loss from congestion.
    pub(super) echo: Option<(u64, Instant)>,
    express: Option<(u64, Instant)>,
    pub(super) sent_at: Option<Instant>,
    /// It has requested a greeting.
    pub(super) greet: bool,
    /// The address that it dialled, which the next greeting echoes.
    pub(super) reached: Box<str>,
    /// An acknowledgement is due.
    pub(super) owes: bool,
    /// This region's lag behind it, as it reports it.
    pub(super) lacks: (u64, u64),
    /// See [`Marks::bounds_lag`].
    pub(super) bounds_lag: bool,
    /// Its Merkle root in its last packet.
    pub(super) root: u64,
    pub(super) compared_at: Option<Instant>,
    pub(super) link: Link,
    /// Its progress, while that arrives only through other regions.
    pub(super) report: Option<Report>,
    pub(super) out: Outgoing,
    pub(super) coming: Incoming,
}

/// A second process that uses a peer's name.
#[derive(Debug)]
pub(super) struct Rival {
    pub(super) incarnation: Incarnation,
    pub(super) address: Box<str>,
    pub(super) last_packet_at: Instant,
    /// When the current process took its place. `None` if the rival is the rejected newcomer.
    pub(super) replaced_at: Option<Instant>,
}

/// The outgoing replication stream.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one stream")]
pub(super) struct Outgoing {
    pub(super) session: u64,
    pub(super) number: u64,
    /// Positions in the feed: sent through here, and acknowledged through here.
    pub(super) cursor: u64,
    pub(super) confirmed: u64,
    pub(super) flights: VecDeque<Flight>,
    /// The version vector sent in this session so far.
    pub(super) announced: Vector,
    /// The session is a full resync.
    pub(super) full: bool,
    pub(super) end: End,
    /// The fixed end of the current transfer, if that is atomic or slow. It outlasts sessions.
    pub(super) snapshot: Option<Box<Snapshot>>,
    /// Tombstones were collected without the peer, so a new session must follow what is being sent.
    pub(super) needs_session: bool,
    /// The session has begun.
    pub(super) is_open: bool,
    losses: u32,
    /// The last round-trip time.
    trip: Duration,
    /// The end of the peer's last silence, and the limit on round trips that include it. The silence
    /// was probably an outage. If it was a slow link, the limit doubles each time.
    outage: Option<(Instant, Duration)>,
    /// The age, at some instant, of the last packet that the peer is known to have received.
    pub(super) echoed: Option<(Instant, Duration)>,
    /// The last time at which a payload was still in a long queue.
    queued_at: Option<Instant>,
    /// The previous session, if its packets timed out: their acknowledgements may only be late.
    former: (u64, VecDeque<Flight>),
    /// It has acknowledged everything up to this position, except the writes of these incarnations,
    /// from which it no longer receives directly.
    settled: u64,
    left_out: BTreeSet<Incarnation>,
    pub(super) repairs: BTreeSet<Key>,
    pub(super) notes: VecDeque<Note>,
    pub(super) leaves: bool,
    pub(super) listings: Vec<Listing>,
}

/// A copy-on-write clone of the hub's table, and the version vectors that belong to it.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) table: Table,
    pub(super) known: Vector,
    pub(super) collected: Vector,
}

/// Whether the peer knows that it has the whole feed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum End {
    #[default]
    Announced,
    /// It has a part, and must be told when it has the rest, even in an otherwise empty packet.
    Owed,
}

/// An unacknowledged packet.
#[derive(Debug)]
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) through: u64,
    pub(super) sent_at: Instant,
    /// The conflicts that it reports.
    pub(super) notes: Vec<Note>,
}

/// The incoming replication stream.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    pub(super) session: u64,
    /// The number of the next expected packet.
    pub(super) next: u64,
    /// The last one that is durable.
    pub(super) durable: u64,
    /// The peer's version vector, as sent in this session.
    pub(super) announced: Vector,
    /// The local keys that a full resync has not sent yet.
    pub(super) missing: Option<BTreeSet<Key>>,
    /// The oldest and the newest pending entries. Under load, the newest alone might wait forever.
    forwarded: Vec<Forwarded>,
}

/// A peer's vector entries of other incarnations than its own.
#[derive(Debug)]
struct Forwarded {
    entries: Vector,
    /// The writes that it had by then but left out. They may have superseded those of `entries`.
    left_out: Vector,
}

impl Incoming {
    /// The stream has had all changes of this `incarnation`, but those of `except`. Returns
    /// the entries to add to `known` once they are durable.
    pub(super) fn on_end_of_feed(
        &mut self,
        incarnation: Incarnation,
        except: &[Incarnation],
        known: &Vector,
    ) -> Vector {
        let new = self.announced.beyond(known);
        let part = |is_in: &dyn Fn(Incarnation) -> bool| -> Vector {
            let entries = new.iter().filter(|(origin, _)| is_in(origin.life()));
            entries.collect()
        };
        let entries = part(&|it| it != incarnation && !except.contains(&it));
        if !entries.is_empty() {
            let left_out = part(&|it| it != incarnation && except.contains(&it));
            self.forwarded.truncate(1);
            self.forwarded.push(Forwarded { entries, left_out });
        }
        let mut given = self.take_forwarded(known);
        given.join(&part(&|it| it == incarnation && !except.contains(&it)));
        given
    }

    /// Removes the forwarded entries for which `known` has all that was left out.
    pub(super) fn take_forwarded(&mut self, known: &Vector) -> Vector {
        let mut all = self.forwarded.iter();
        let Some(last) = all.rposition(|it| known.dominates(&it.left_out)) else {
            return Vector::default();
        };
        let ready = self.forwarded.drain(..=last).next_back();
        ready.map_or_else(Vector::default, |it| it.entries.beyond(known))
    }
}

/// A packet being written to disk.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) from: Box<str>,
    pub(super) incarnation: Incarnation,
    pub(super) session: u64,
    pub(super) number: u64,
    pub(super) knows: Vector,
}

impl Peer {
    pub(super) fn is_reachable(&self, now: Instant) -> bool {
        self.last_packet_at.is_some_and(|at| now.since(at) < SILENCE)
    }

    /// Whether the process that had this peer's name before may still be running.
    pub(super) fn is_contested(&self, now: Instant) -> bool {
        let rival = self.rival.as_ref();
        rival.is_some_and(|rival| {
            rival.replaced_at.is_some() && now.since(rival.last_packet_at) < SILENCE
        })
    }

    /// Remembers the current process when another one takes its name at a different address.
    fn replace(&mut self, now: Instant, address: &str) {
        if let (Some(incarnation), Some(former), Some(last_packet_at)) =
            (self.incarnation, &self.address, self.last_packet_at)
            && **former != *address
            && self.is_reachable(now)
            && !self.is_contested(now)
        {
            self.rival = Some(Rival {
                incarnation,
                address: former.clone(),
                last_packet_at,
                replaced_at: Some(now),
            });
        }
    }

    /// Requests a new greeting.
    pub(super) const fn ask(&mut self) {
        (self.is_stale, self.owes) = (true, true);
    }

    /// Processes the greeting and the marks of an admitted packet.
    pub(super) fn on_admitted(&mut self, now: Instant, packet: &Packet, marks: Marks) {
        let stage = marks.stage;
        // The predecessor's last writes may have arrived since the greeting.
        if self.contests_us && !marks.is_contested || stage != self.stage {
            self.ask();
        }
        self.contests_us = marks.is_contested;
        self.bounds_lag = marks.bounds_lag;
        let Some(hello) = &packet.hello else {
            return;
        };
        if self.incarnation == Some(packet.life) {
            self.known.join(&hello.known);
        } else {
            self.replace(now, &hello.address);
            self.begin(packet.life, &hello.known);
        }
        if core::mem::take(&mut self.is_stale) {
            self.knew = hello.known.clone();
        }
        self.stage = stage;
        if !hello.dialed.is_empty() {
            self.reached = hello.dialed.clone();
        }
        self.address = Some(hello.address.clone());
    }

    /// Resets the state for a new incarnation: after a restart, or on the peer's first packet.
    fn begin(&mut self, incarnation: Incarnation, known: &Vector) {
        self.incarnation = Some(incarnation);
        // This is less than before if it was restored from an old copy.
        self.known = known.clone();
        self.knew = known.clone();
        self.out.restart_from(0);
        (self.out.settled, self.out.left_out) = (0, BTreeSet::new());
        (self.coming, self.express) = (Incoming::default(), None);
    }

    /// Queues a conflict for it.
    pub(super) fn tell(&mut self, note: &Note) {
        queue_note(&mut self.out.notes, note);
    }

    /// Processes an acknowledgement.
    pub(super) fn on_receipt(&mut self, now: Instant, (session, number): (u64, u64)) {
        let out = &mut self.out;
        let flights = if session == out.session {
            &mut out.flights
        } else if session == out.former.0 && !out.full {
            &mut out.former.1
        } else {
            return;
        };
        while let Some(flight) = flights.pop_front_if(|flight| flight.number <= number) {
            out.confirmed = out.confirmed.max(flight.through);
            let trip = now.since(flight.sent_at);
            let outage = out.outage.filter(|(end, _)| flight.sent_at < *end);
            out.trip = outage.map_or(trip, |(_, trip_max)| trip.min(trip_max));
            out.losses = 0;
        }
        if !out.full {
            // Packets that timed out have arrived after all.
            out.cursor = out.cursor.max(out.confirmed);
        }
    }

    /// Whether an overdue packet may still be queued on the link, because the peer has received no
    /// later one. Anything that is sent now, also a retransmission, would only lengthen that queue.
    pub(super) fn is_congested(&self, now: Instant) -> bool {
        self.out.flights.front().zip(self.out.echoed).is_some_and(|(oldest, (at, age))| {
            let is_overtaken = at.since(oldest.sent_at) > age + GAP / 2;
            now.since(oldest.sent_at) > ACK_TIMEOUT_MIN && !is_overtaken
        })
    }

    /// As [`is_congested`](Self::is_congested), and notes the time. The heartbeats behind a payload
    /// are echoed before that is durable, which must not pass for its loss.
    pub(super) fn observe_congestion(&mut self, now: Instant) -> bool {
        let is_congested = self.is_congested(now);
        if is_congested && self.out.has_long_queue() {
            self.out.queued_at = Some(now);
        }
        is_congested
    }

    /// Makes its next session a full resync, if it lacks a tombstone that was collected. What is
    /// being sent goes on, because on a slow link a restarted transfer might never end.
    pub(super) fn on_collected_without(&mut self, now: Instant) {
        if self.out.snapshot.is_some() || self.is_reachable(now) && self.is_congested(now) {
            self.out.needs_session = true;
        } else {
            self.out.restart_from(self.out.confirmed);
        }
    }

    /// Whether a packet must have been lost.
    pub(super) fn has_lost(&self, now: Instant) -> bool {
        let timeout = ACK_TIMEOUT_MIN.max(self.out.trip * 2);
        let timeout = (timeout * 2_u32.pow(self.out.losses.min(8))).min(ACK_TIMEOUT_MAX);
        let oldest = self.out.flights.front();
        oldest.is_some_and(|flight| now.since(flight.sent_at) > timeout)
            && self.out.queued_at.is_none_or(|at| now.since(at) > DURABLE_WITHIN)
    }

    /// Whether a packet is the next one of its session.
    pub(super) fn expects(&mut self, data: &Data) -> bool {
        if data.session > self.coming.session && data.number == 1 {
            self.coming = Incoming { session: data.session, next: 1, ..Incoming::default() };
        }
        data.session == self.coming.session && data.number == self.coming.next
    }

    /// Records the sender's state from a packet. Returns false if an express packet has overtaken
    /// it, so that its state is stale.
    pub(super) fn observe(&mut self, now: Instant, packet: &Packet, marks: Marks) -> bool {
        // A peer that is back need not wait out the backoff of its absence.
        if !self.is_reachable(now) {
            self.link = Link { exposed_at: self.link.exposed_at, ..Link::default() };
            self.out.losses = 0;
            self.owes |= !self.out.flights.is_empty();
            self.out.outage = Some((now, ACK_TIMEOUT_MIN.max(self.out.trip * 2)));
        }
        self.last_packet_at = Some(now);
        self.greet |= packet.asks;
        let clock = Some((packet.wall_ms, now));
        if marks.is_express {
            self.express = clock;
        } else {
            self.echo = clock;
            // The time limit covers a clock that is set back.
            if self.express.is_some_and(|(ms, at)| packet.wall_ms <= ms && now.since(at) < SILENCE)
            {
                return false;
            }
        }
        (self.clock, self.lacks, self.root) = (clock, packet.behind, packet.root);
        self.link.has_slow_source = marks.has_slow_source;
        // Writes that it no longer receives directly must be forwarded.
        let direct = self.hears.iter().copied();
        let lost: Vec<Incarnation> =
            direct.filter(|incarnation| !packet.hears.contains(incarnation)).collect();
        if !lost.is_empty() {
            self.out.resend_writes_of(lost);
        }
        self.hears.clone_from(&packet.hears);
        true
    }
}

impl Outgoing {
    /// Whether a payload may be holding up the main lane.
    pub(super) fn is_held_up(&self, now: Instant) -> bool {
        self.flights.front().is_some_and(|oldest| now.since(oldest.sent_at) >= HELD_UP)
    }

    /// Whether the last round trip took longer than any distance explains.
    pub(super) fn has_long_queue(&self) -> bool {
        self.trip > ACK_TIMEOUT_MIN
    }

    /// Begins a session. A full resync starts at the beginning of the feed.
    pub(super) fn open(&mut self, now: Instant, full: bool) {
        (self.is_open, self.number, self.full) = (true, 0, full);
        self.end = End::Announced;
        // Unique, because time has advanced since the last session.
        self.session = now.as_nanos() + 1;
        if full {
            // The snapshot may be older than the collection that makes the resync necessary.
            (self.cursor, self.snapshot) = (0, None);
        }
    }

    /// Begins a new session after a position in the feed.
    pub(super) fn restart_from(&mut self, position: u64) {
        self.requeue_notes();
        self.is_open = false;
        self.flights.clear();
        self.former = (0, VecDeque::new());
        self.announced = Vector::default();
        self.confirmed = position;
        self.cursor = position;
    }

    /// Retransmits from the last acknowledged position.
    pub(super) fn recover(&mut self) {
        self.requeue_notes();
        self.losses += 1;
        let position = if self.full { 0 } else { self.confirmed };
        let former = (self.session, core::mem::take(&mut self.flights));
        self.restart_from(position);
        self.former = former;
    }

    /// Requeues the conflicts in unacknowledged packets, since nothing else repeats them.
    fn requeue_notes(&mut self) {
        for flight in &mut self.flights {
            for note in flight.notes.drain(..) {
                queue_note(&mut self.notes, &note);
            }
        }
    }

    /// Resends the writes that were left to these incarnations to send.
    fn resend_writes_of(&mut self, incarnations: Vec<Incarnation>) {
        if self.confirmed >= self.settled {
            (self.settled, self.left_out) = (self.confirmed, BTreeSet::new());
        }
        self.left_out.extend(incarnations);
        if self.full && self.is_open {
            // It leaves out nothing, and on a slow link a restarted one might never end.
            self.confirmed = 0;
        } else {
            self.restart_from(0);
        }
    }

    /// Whether it has acknowledged an incarnation's write at a position in the feed.
    pub(super) fn has_had(&self, position: u64, incarnation: Incarnation) -> bool {
        position <= self.settled && !self.left_out.contains(&incarnation)
    }
}

/// Queues a conflict for a peer, unless the queue is full.
fn queue_note(notes: &mut VecDeque<Note>, note: &Note) {
    if notes.len() < NOTES_MAX && notes.iter().map(Note::bytes).sum::<usize>() < NOTES_BYTES_MAX {
        notes.push_back(note.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::{Origin, Time};

    /// A vector with entries for the sender, a region that we receive from directly, and one that
    /// we do not.
    fn vector(times: [u64; 3]) -> Vector {
        let entries = (1..).zip(times).filter(|(_, ms)| *ms > 0);
        let entry = |(incarnation, ms)| {
            (Origin::new(Incarnation::new(incarnation), 1), Time::of_millis(ms))
        };
        entries.map(entry).collect()
    }

    #[test]
    fn a_packet_that_waited_out_a_partition_does_not_delay_retransmission() {
        let at = |seconds| Instant::EPOCH.after(Duration::from_secs(seconds));
        let flight = |number, seconds| Flight {
            number,
            through: number,
            sent_at: at(seconds),
            notes: Vec::new(),
        };
        for (is_silent, timeout) in [(true, 4), (false, 30)] {
            let mut peer = Peer::default();
            peer.out.flights.extend([flight(1, 1), flight(2, 20)]);
            for second in (0..=20).filter(|it| !is_silent || it % 20 == 0) {
                peer.observe(at(second), &Packet::default(), Marks::default());
            }
            peer.on_receipt(at(20), (0, 1));
            assert!(!peer.has_lost(at(20 + timeout)));
            assert!(peer.has_lost(at(21 + timeout)));
        }
    }

    #[test]
    fn a_packet_that_has_just_left_a_long_queue_is_not_lost() {
        let at = |seconds| Instant::EPOCH.after(Duration::from_secs(seconds));
        let mut peer = Peer::default();
        let flight = |number| Flight { number, through: number, sent_at: at(1), notes: Vec::new() };
        peer.out.flights.extend([flight(1), flight(2)]);
        peer.on_receipt(at(21), (0, 1));
        peer.out.echoed = Some((at(40), Duration::from_secs(39)));
        assert!(peer.observe_congestion(at(40)));
        peer.out.echoed = Some((at(41), Duration::ZERO));
        assert!(!peer.observe_congestion(at(41)) && !peer.has_lost(at(41)));
        assert!(peer.has_lost(at(46)));
    }

    #[test]
    fn forwarded_entries_wait_for_the_changes_that_were_left_out() {
        let (mut coming, known) = (Incoming::default(), vector([1, 1, 1]));
        for ms in 2..=4 {
            coming.announced = vector([ms; 3]);
            let given = coming.on_end_of_feed(Incarnation::new(1), &[Incarnation::new(2)], &known);
            assert_eq!(given, vector([ms, 0, 0]));
        }
        assert!(coming.take_forwarded(&known).is_empty());
        assert_eq!(coming.take_forwarded(&vector([4, 3, 1])), vector([0, 0, 2]));
        assert_eq!(coming.take_forwarded(&vector([4, 4, 2])), vector([0, 0, 4]));
    }
}
