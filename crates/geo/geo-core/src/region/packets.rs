//! Delta replication between regions.
//!
//! Each direction is a stream of numbered packets. An acknowledgement reports what is durable at
//! the receiver; without one, the stream restarts at the last acknowledged position. A packet has
//! the current state of each key changed since the previous one, and the sender's version vector.
//!
//! A change goes directly from its region to every other: a region announces which regions it
//! hears, and peers forward only the changes of the rest. One exception preserves session
//! guarantees. A superseded write is never sent, so a peer that lacks it and does not hear its
//! writer gets the superseding write from us. A region that forwards may never have seen the
//! superseded write, so forwarded vector entries count only once the changes that it left out have
//! arrived directly.
//!
//! In a store with transactions, peers forward all that the receiver has not reported: a selection
//! could contain a part of a third region's transaction. A transfer of several packets then reads
//! a snapshot, so that it ends however fast clients write: see `transfer`. So does a transfer on a
//! link that is slower than the writes.
//!
//! On such a link, payloads hold up the heartbeats and acknowledgements behind them. That would
//! make the sender look stopped, and stall the opposite direction, so the headers then also take
//! [`Lane::Express`].

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use stdx::Instant;

use crate::change::{Change, Key};
use crate::codec::Malformed;
use crate::marks::{Marks, addressee};
use crate::message::{Data, Hello, Packet};
use crate::meta::has_transactions;
use crate::moment::Moment;
use crate::planted::planted;
use crate::region::admission::Ignored;
use crate::region::link::SLOW_LAG_MS;
use crate::region::outbox::Effects;
use crate::region::peer::{Arrival, End, Flight, Peer, Snapshot};
use crate::region::standing::Standing;
use crate::region::{Config, GAP, Lane, Region, admission, claims, repair, stale};
use crate::stamp::{Incarnation, Origin, Time};
use crate::table::{Row, Table};
use crate::vector::Vector;

/// The heartbeat interval.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// The limit on unacknowledged packets.
const FLIGHTS_MAX: usize = 12;

/// The same on a link where packets queue for seconds. Their changes only grow stale there.
const QUEUED_FLIGHTS_MAX: usize = 2;

/// After this much silence, a peer's snapshot is dropped, because it keeps old rows in memory.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(60);

/// Feed positions examined for one packet.
const SCAN_MAX: usize = 1 << 18;

/// With this many unlogged packets from a peer's earlier sessions, its new ones are treated as lost.
const SUPERSEDED_PACKETS_MAX: usize = 48;

/// A larger transfer takes several log records.
const RECORD_BYTES_MAX: usize = 256 << 20;

impl Region {
    /// Processes a packet from another region.
    ///
    /// # Errors
    ///
    /// If the packet is malformed. It counts as lost, so its sender retransmits it.
    pub fn on_packet(&mut self, moment: Moment, bytes: &[u8]) -> Result<(), Malformed> {
        let (mut packet, marks) = Packet::decode_marked(bytes)?;
        let Some(marks) = marks else {
            // It would misread a rejection. Without an answer, it waits as in a partition.
            self.membership.ignore(moment, &packet.from, Ignored::Outdated);
            return Ok(());
        };
        if !admission::admit(self, moment, &packet, marks) {
            return Ok(());
        }
        let hears_us = packet.hears.contains(&self.config.life);
        // The peer gets this region's writes directly.
        packet.hears.retain(|incarnation| *incarnation != self.config.life);
        let peer = self.peers.entry(packet.from.clone()).or_default();
        peer.on_admitted(moment.now, &packet, marks);
        if let Some(hello) = &packet.hello {
            for seed in &mut self.seeds {
                seed.is_found |= seed.is_answered_by(hello);
            }
        }
        let is_news = peer.observe(moment.now, &packet, marks);
        peer.knows_us = packet.to == self.config.life;
        let echo = packet.echo.filter(|(left, _)| self.clocks.is_continuous(moment, *left));
        if is_news {
            peer.link.one_way.observe(moment.now, !hears_us);
            if let Some(echo) = echo {
                peer.offsets.measure(moment, packet.wall_ms, echo);
            }
        }
        if !peer.knows_us {
            peer.greet = true;
            return Ok(());
        }
        if is_news {
            let age_ms = echo.and_then(|(left, _)| moment.wall_ms.checked_sub(left));
            peer.out.echoed = age_ms.map(|ms| (moment.now, Duration::from_millis(ms)));
        }
        peer.on_receipt(moment.now, packet.ack);
        if let Some(data) = packet.data {
            let is_atomic = marks.has_transactions || has_transactions(&self.table);
            arrive(self, moment.now, packet.from, packet.life, data, is_atomic);
        }
        Ok(())
    }

    /// Whether only some records of a transfer may be durable, so that nothing must be passed on.
    pub(super) fn is_torn(&self) -> bool {
        self.log.awaits(self.transfers.torn_through())
    }

    pub(super) fn on_packet_durable(&mut self, arrival: &Arrival) {
        let Some(peer) = self.peers.get_mut(&arrival.from) else {
            return;
        };
        if peer.incarnation != Some(arrival.incarnation) {
            return;
        }
        peer.known.join(&arrival.knows);
        if peer.coming.session == arrival.session {
            peer.coming.durable = arrival.number;
            peer.owes = true;
        }
    }
}

/// Logs the payload of a packet, if it is the next in its session.
fn arrive(
    hub: &mut Region,
    now: Instant,
    from: Box<str>,
    incarnation: Incarnation,
    mut data: Data,
    is_atomic: bool,
) {
    let Some(peer) = hub.peers.get_mut(&from) else {
        return;
    };
    if !peer.expects(&data) {
        peer.owes = true;
        return;
    }
    // While the disk is full, the sender repeats its backlog in one session after another.
    let superseded = hub.log.arrivals().filter(|it| it.from == from && it.session != data.session);
    if superseded.count() >= SUPERSEDED_PACKETS_MAX {
        return;
    }
    peer.coming.next += 1;
    peer.coming.announced.join(&data.knows);
    let known = match &data.gives {
        Some(except) => peer.coming.on_end_of_feed(incarnation, except, &hub.known),
        None => Vector::default(),
    };
    let is_resync = data.full || peer.coming.missing.is_some();
    if is_resync {
        let ends = data.gives.is_some();
        let announced = peer.coming.announced.clone();
        let mut gone = deleted_at_sender(hub, &from, &data.changes, ends, &announced);
        gone.extend(stale::forgotten_by_sender(&hub.table, &data.changes, &announced));
        let bytes_max = if is_atomic { usize::MAX } else { hub.config.packet_bytes };
        data.changes.extend(log_all_but_last_part(hub, gone, bytes_max));
    }
    if !planted!(hub.config, OldNewsTaken) {
        stale::evict_forgotten(&hub.table, &hub.known, &mut data.changes);
    }
    if is_atomic {
        assemble(hub, now, (&from, incarnation), &mut data);
    } else {
        hub.transfers.discard(&from);
    }
    claims::refuse(hub, &mut data.changes);
    claims::refuse(hub, &mut data.repairs);
    for note in data.notes {
        hub.conflicts.record(note);
    }
    // Until a resync ends, this region has deleted keys that a repair would bring back.
    if !is_resync {
        repair::compare(hub, &from, &data.leaves, &data.listings);
    }
    let (session, number) = (data.session, data.number);
    let arrival = Arrival { from, incarnation, session, number, knows: data.knows };
    if planted!(hub.config, EarlyReceipt)
        && let Some(peer) = hub.peers.get_mut(&arrival.from)
    {
        peer.coming.durable = arrival.number;
        peer.owes = true;
        hub.known.join(&known);
    }
    let (changes, repairs) = (data.changes, data.repairs);
    hub.log_record(Effects { changes, repairs, known, packet: Some(arrival) });
}

/// Takes the changes out of a packet, or if it ends the feed, adds those taken before.
fn assemble(hub: &mut Region, now: Instant, sender: (&str, Incarnation), data: &mut Data) {
    if data.gives.is_some() {
        let mut changes = hub.transfers.finish(now, sender, data);
        changes.append(&mut data.changes);
        let before = hub.log.last_ticket();
        data.changes = log_all_but_last_part(hub, changes, RECORD_BYTES_MAX);
        if hub.log.last_ticket() > before {
            hub.transfers.on_split(hub.log.last_ticket() + 1);
        }
        return;
    }
    // A joining region serves no Redis client until it has these, so they need no second copy.
    let is_loaded_first = |change: &Change| {
        let mut met = hub.peers.values().filter(|it| it.incarnation.is_some());
        hub.membership.standing == Standing::Joining
            && met.all(|it| it.knew.covers(change.entry.stamp))
    };
    let is_new = |change: &Change| {
        let row = change.row();
        !hub.table.row(row.space, row.name).is_some_and(|it| it.has_entry_of(&row))
    };
    let changes = data.changes.extract_if(.., |it| !is_loaded_first(it)).filter(is_new).collect();
    hub.transfers.hold(now, sender, data, changes);
    // The next comparison finds those that the transfer does not bring.
    data.repairs.clear();
}

/// Logs changes in records of about `bytes_max`, because a record's size is limited and their
/// number is not. Returns those that are left for the packet's own record.
fn log_all_but_last_part(
    hub: &mut Region,
    mut changes: Vec<Change>,
    bytes_max: usize,
) -> Vec<Change> {
    claims::refuse(hub, &mut changes);
    let (mut part, mut bytes) = (Vec::new(), 0);
    for change in changes {
        if bytes >= bytes_max {
            hub.log_changes(core::mem::take(&mut part), Some(Vector::default()));
            bytes = 0;
        }
        bytes += change.bytes();
        part.push(change);
    }
    part
}

/// Logs the forwarded vector entries that no longer have to wait.
pub(super) fn accept_forwarded(hub: &mut Region) {
    let mut known = Vector::default();
    for peer in hub.peers.values_mut() {
        known.join(&peer.coming.take_forwarded(&hub.known));
    }
    if !known.is_empty() {
        hub.log_changes(Vec::new(), Some(known));
    }
}

/// Ends a full resync. A key that the sender's vector covers but the sender did not send was
/// deleted there and its tombstone collected, so it is deleted here.
fn deleted_at_sender(
    hub: &mut Region,
    from: &str,
    changes: &[Change],
    ends: bool,
    announced: &Vector,
) -> Vec<Change> {
    let Some(peer) = hub.peers.get_mut(from) else {
        return Vec::new();
    };
    let all = || {
        let live = hub.table.all().filter(|row| row.value.is_some());
        live.map(|row| row.to_key()).collect()
    };
    let missing = peer.coming.missing.get_or_insert_with(all);
    for change in changes {
        missing.remove(&change.key);
    }
    if !ends {
        return Vec::new();
    }
    let missing = peer.coming.missing.take().unwrap_or_default();
    let gone = missing.into_iter().filter_map(|key| {
        let mut entry = hub.table.row(key.space, &key.name)?.to_entry();
        if !announced.covers(entry.stamp) {
            return None;
        }
        // A tombstone with the write's own stamp beats that write, and no newer one.
        entry.value = None;
        if entry.stamp.origin.life() == hub.config.life {
            // The actor that made the write hears of its end only as an eviction.
            entry.seen = entry.stamp.time;
        }
        Some(Change::new(key, entry))
    });
    gone.collect()
}

/// Sends every peer the packet that is due.
pub(super) fn send(hub: &mut Region, moment: Moment) {
    dial(hub, moment);
    let names = hub.peers.keys().filter(|name| !hub.membership.is_outdated(name));
    for name in names.cloned().collect::<Vec<_>>() {
        if let Some((address, packet)) = compose(hub, &name, moment) {
            let peer = &hub.peers[&name];
            let marks = Marks {
                is_contested: peer.is_contested(moment.now),
                has_slow_source: hub
                    .peers
                    .values()
                    .any(|it| it.link.slow_inbound.has_settled(moment.now)),
                addressee: addressee(&name),
                ..marks(hub)
            };
            let is_held_up = peer.out.is_held_up(moment.now) && !planted!(hub.config, OneLane);
            hub.outbox.send(address.clone(), Lane::Main, packet.encode_marked(Some(marks)));
            if is_held_up {
                let header = Packet { asks: false, hello: None, data: None, ..packet };
                let header = header.encode_marked(Some(Marks { is_express: true, ..marks }));
                hub.outbox.send(address, Lane::Express, header);
            }
        }
    }
}

/// Sends greetings to the `--join` addresses.
fn dial(hub: &mut Region, moment: Moment) {
    for at in 0..hub.seeds.len() {
        let seed = &hub.seeds[at];
        let was_dialed = |at| moment.now.since(at) < HEARTBEAT;
        if seed.is_found || seed.dialed_at.is_some_and(was_dialed) {
            continue;
        }
        let address = seed.address.clone();
        let packet = Packet {
            from: hub.config.region.clone(),
            life: hub.config.life,
            wall_ms: moment.wall_ms,
            asks: true,
            hello: Some(hello(hub, address.clone(), "".into())),
            ..Packet::default()
        };
        let packet = packet.encode_marked(Some(marks(hub)));
        hub.outbox.packets.push_back((address, Lane::Main, packet));
        hub.seeds[at].dialed_at = Some(moment.now);
    }
}

fn marks(hub: &Region) -> Marks {
    Marks {
        stage: hub.membership.stage,
        bounds_lag: true,
        has_transactions: has_transactions(&hub.table),
        ..Marks::default()
    }
}

fn hello(hub: &Region, dialed: Box<str>, reached: Box<str>) -> Hello {
    Hello { address: hub.config.address.clone(), dialed, reached, known: hub.known.clone() }
}

/// The next packet for a region, if one is due.
fn compose(hub: &mut Region, name: &str, moment: Moment) -> Option<(Box<str>, Packet)> {
    let data = if hub.is_torn() { None } else { fill(hub, name, moment) };
    let peer = hub.peers.get(name)?;
    let address = peer.address.clone()?;
    let is_quiet = |at| moment.now.since(at) >= HEARTBEAT;
    let is_due = (peer.owes || peer.greet) && !is_early(peer, moment.now);
    if data.is_none() && !is_due && !peer.sent_at.is_none_or(is_quiet) {
        return None;
    }
    // A silent peer may have lost its data, and with it this region's address.
    let asks = peer.incarnation.is_none() || peer.is_stale;
    let greets = peer.greet || asks || !peer.knows_us || !peer.is_reachable(moment.now);
    let held = |at: Instant| u64::try_from(moment.now.since(at).as_millis()).unwrap_or(0);
    let heard = hub.peers.values().filter(|it| it.is_declared_to(peer, moment.now));
    let packet = Packet {
        from: hub.config.region.clone(),
        life: hub.config.life,
        to: peer.incarnation.unwrap_or_default(),
        wall_ms: moment.wall_ms,
        echo: peer.echo.map(|(clock, at)| (clock, held(at))),
        ack: (peer.coming.session, peer.coming.durable),
        // A prompt answer tells a loss from congestion.
        asks: asks || peer.is_congested(moment.now),
        hello: greets.then(|| hello(hub, "".into(), peer.reached.clone())),
        hears: heard.filter_map(|it| it.incarnation).collect(),
        behind: hub.behind(name, moment.now),
        root: hub.tree.root(),
        data,
    };
    let peer = hub.peers.get_mut(name)?;
    (peer.owes, peer.greet) = (false, false);
    peer.sent_at = Some(moment.now);
    Some((address, packet))
}

/// The next payload for a peer, if one is due.
fn fill(hub: &mut Region, name: &str, moment: Moment) -> Option<Data> {
    let is_slow = hub.unacknowledged_ms(hub.peers.get(name)?, moment.now) >= SLOW_LAG_MS
        && !planted!(hub.config, StableLinksOnly);
    let peer = hub.peers.get_mut(name)?;
    let incarnation = peer.incarnation?;
    if !prepare(peer, moment.now, hub.tombstones.collected(), &hub.config) {
        return None;
    }
    let (changes, at_head) =
        read_feed(peer, incarnation, (&hub.table, &hub.hidden), hub.config.packet_bytes);
    let out = &mut peer.out;
    if !at_head && out.snapshot.is_none() && (is_slow || has_transactions(&hub.table)) {
        let (table, known) = (hub.table.share(), hub.known.clone());
        let collected = hub.tombstones.collected().clone();
        out.snapshot = Some(Box::new(Snapshot { table, known, collected }));
    }
    let (known, repairs) = match &out.snapshot {
        // A repair could be a part of a later transaction.
        Some(snapshot) => (&snapshot.known, Vec::new()),
        None => (&hub.known, repairs(&hub.table, &mut out.repairs, hub.config.packet_bytes)),
    };
    let knows = known.beyond(&out.announced);
    out.snapshot.take_if(|_| at_head);
    // A full resync omits nothing.
    let except = || {
        if out.full { Vec::new() } else { peer.hears.clone() }
    };
    let gives = (at_head || planted!(hub.config, HalfIsAll)).then(except);
    let leaves = if core::mem::take(&mut out.leaves) { hub.tree.leaves() } else { &[] };
    let data = Data {
        session: out.session,
        number: out.number + 1,
        full: out.full,
        gives,
        changes,
        repairs,
        notes: out.notes.drain(..).collect(),
        leaves: leaves.to_vec(),
        listings: core::mem::take(&mut out.listings),
        knows,
    };
    if data.says_nothing() && !(at_head && (out.full || out.end == End::Owed)) {
        if out.flights.is_empty() {
            out.confirmed = out.cursor;
        }
        return None;
    }
    out.full &= !at_head;
    out.end = if at_head { End::Announced } else { End::Owed };
    out.number += 1;
    out.announced.join(&data.knows);
    out.flights.push_back(Flight {
        number: out.number,
        through: out.cursor,
        sent_at: moment.now,
        notes: data.notes.clone(),
    });
    Some(data)
}

/// Readies a peer's session for its next payload. Returns false if none may be sent now.
fn prepare(peer: &mut Peer, now: Instant, collected: &Vector, config: &Config) -> bool {
    if peer.last_packet_at.is_some_and(|at| now.since(at) >= SNAPSHOT_SILENCE) {
        peer.out.snapshot = None;
    }
    if !peer.is_connected(now) || is_early(peer, now) || peer.observe_congestion(now) {
        return false;
    }
    if peer.has_lost(now) {
        if planted!(config, LostSkipped) {
            peer.out.confirmed = peer.out.cursor;
        }
        peer.out.recover();
    }
    let out = &mut peer.out;
    let must_restart = out.needs_session && out.snapshot.is_none();
    let flights_max = if out.has_long_queue() { QUEUED_FLIGHTS_MAX } else { FLIGHTS_MAX };
    if out.flights.len() >= if must_restart { 1 } else { flights_max } {
        return false;
    }
    if must_restart {
        out.needs_session = false;
        out.restart_from(out.confirmed);
    }
    if !out.is_open {
        let collected = out.snapshot.as_ref().map_or(collected, |it| &it.collected);
        out.open(now, !peer.known.dominates(collected));
    }
    if out.snapshot.is_none() {
        peer.link.exposed_at = now;
    }
    true
}

/// Reads the feed for a peer. Returns the changes that fit a packet, and whether the feed has
/// ended.
fn read_feed(
    peer: &mut Peer,
    incarnation: Incarnation,
    (current, hidden): (&Table, &BTreeMap<Key, Vector>),
    bytes_max: usize,
) -> (Vec<Change>, bool) {
    let snapshot = peer.out.snapshot.as_ref().map(|it| &it.table);
    let table = snapshot.unwrap_or(current);
    // The peer may have collected the tombstone, and would then take the row for a new write.
    let is_deleted_since = |row: &Row<'_>| {
        let is_known = |it: Row<'_>| it.value.is_none() && peer.known.covers(it.stamp);
        snapshot.is_some()
            && row.value.is_some()
            && current.row(row.space, row.name).is_none_or(is_known)
    };
    let direct = if has_transactions(table) { &[] } else { &peer.hears[..] };
    let skips = |position, row: &Row<'_>| {
        let stamp = row.stamp;
        if peer.known.covers(stamp) || stamp.origin.life() == incarnation {
            return true;
        }
        // With this session, the peer must be able to count writes that it does not get directly as
        // known.
        let lacks = |(origin, time): (Origin, Time)| {
            let writer = origin.life();
            !direct.contains(&writer)
                && peer.known.time(origin) < time
                && !peer.out.has_had(position, writer)
        };
        let hides = || (hidden.get(&row.to_key())).is_some_and(|all| all.iter().any(lacks));
        !lacks((stamp.origin, stamp.time)) && (hidden.is_empty() || !hides())
    };
    let (mut changes, mut bytes) = (Vec::new(), 0);
    let mut cursor = table.position();
    for (scanned, (position, row)) in table.feed(peer.out.cursor).enumerate() {
        if bytes >= bytes_max || scanned == SCAN_MAX {
            cursor = position - 1;
            break;
        }
        if peer.out.full || row.is_eviction() || !skips(position, &row) && !is_deleted_since(&row) {
            bytes += row.bytes();
            changes.push(row.to_change());
        }
    }
    let at_head = cursor == table.position();
    peer.out.cursor = cursor;
    (changes, at_head)
}

/// Whether a packet was sent too recently for another.
fn is_early(peer: &Peer, now: Instant) -> bool {
    peer.sent_at.is_some_and(|at| now.since(at) < GAP)
}

/// The anti-entropy repairs that fit a packet.
fn repairs(table: &Table, keys: &mut BTreeSet<Key>, bytes_max: usize) -> Vec<Change> {
    let (mut changes, mut bytes) = (Vec::new(), 0);
    while bytes < bytes_max
        && let Some(key) = keys.pop_first()
    {
        if let Some(row) = table.row(key.space, &key.name) {
            bytes += row.bytes();
            changes.push(row.to_change());
        }
    }
    changes
}
