//! Two regions, without actors, that get each other's packets at once.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use geo_core::{
    Change, Config, Entry, GAP, Identity, Incarnation, Key, Moment, Origin, Record, Region,
    Replica, Session, Space, State, Time, Up,
};
use stdx::Instant;

/// A region with one client-serving actor, driven as the shell would drive them.
pub(crate) struct Pair {
    pub(crate) region: Region,
    pub(crate) replica: Replica,
    wrote: Vec<Change>,
    reported_taken: u64,
    joins: bool,
    /// The actor's reports are delayed.
    pub(crate) is_silent: bool,
    pub(crate) sent: Vec<(Box<str>, Bytes)>,
    /// The region's durable log.
    pub(crate) log: Vec<Record>,
    /// The ID of its part in every counter.
    writer: u64,
}

impl Pair {
    fn new(name: &str, joins: &[&str], incarnation: u64, bytes: usize, moment: Moment) -> Self {
        let incarnation = Incarnation::new(incarnation);
        let mut config = Config::new(name, name, incarnation);
        config.packet_bytes = bytes;
        config.writers = vec![incarnation.raw()];
        config.joins = joins.iter().map(|name| (*name).into()).collect();
        Self {
            region: Region::new(config, State::new(0), moment),
            replica: Replica::new(Identity::new(
                name,
                Origin::new(incarnation, 1),
                incarnation.raw(),
                0,
            )),
            wrote: Vec::new(),
            reported_taken: 0,
            joins: true,
            is_silent: false,
            sent: Vec::new(),
            log: Vec::new(),
            writer: incarnation.raw(),
        }
    }

    /// Restarts from the durable state alone. An old copy gets a new counter part.
    fn restart(&mut self, mut config: Config, moment: Moment) {
        let incarnation = config.life;
        if !config.proven {
            self.writer = incarnation.raw();
        }
        config.writers = vec![self.writer];
        let name = config.region.clone();
        let mut state = State::new(0);
        for record in &self.log {
            state.apply(record.clone());
        }
        self.region = Region::new(config, state, moment);
        let identity = Identity::new(&name, Origin::new(incarnation, 1), self.writer, 0);
        self.replica = Replica::new(identity);
        (self.reported_taken, self.joins) = (0, true);
        self.wrote.clear();
    }

    /// Commits one of the actor's own changes.
    pub(crate) fn submit(&mut self, change: Change) {
        let stamp = change.entry.stamp;
        self.log.push(Record {
            changes: vec![change.clone()],
            known: [(stamp.origin, stamp.time)].into_iter().collect(),
            ..Record::default()
        });
        self.replica.commit(change.clone());
        self.wrote.push(change);
    }

    pub(crate) fn put(&mut self, wall_ms: u64, name: &str, value: Option<&str>) {
        let key = Key { space: Space::Value, name: name.to_owned().into() };
        let value = value.map(|value| value.to_owned().into());
        let change = self.replica.write(wall_ms, key, value, Time::ZERO);
        self.submit(change);
    }

    fn report(&mut self) {
        let up = Up {
            start: 1,
            origin: self.replica.origin(),
            joins: core::mem::take(&mut self.joins),
            changes: core::mem::take(&mut self.wrote),
            clear: self.replica.clear(),
            taken: self.replica.taken(),
        };
        if up.joins || !up.changes.is_empty() || up.taken != self.reported_taken {
            self.reported_taken = up.taken;
            self.region.on_up(0, up);
        }
    }

    pub(crate) fn tick(&mut self, moment: Moment) {
        if !self.is_silent {
            self.report();
        }
        self.region.on_tick(moment);
        while let Some((ticket, record)) = self.region.poll_record() {
            self.log.push(record);
            self.region.on_durable(ticket);
        }
        while let Some((_, down, share)) = self.region.poll_update() {
            self.replica.update(down, share);
        }
        while self.replica.merge(1_000, |_, _| {}) {}
        for change in self.replica.take_back(moment.wall_ms) {
            self.submit(change);
        }
        while let Some((to, _, packet)) = self.region.poll_packet() {
            self.sent.push((to, packet));
        }
    }

    pub(crate) fn contents(&self) -> Vec<(Bytes, Entry)> {
        let all = self.replica.table().range(Space::Value, b"", None);
        let live = all.filter(|(_, entry)| entry.value.is_some());
        live.map(|(name, entry)| (name.clone(), entry.clone())).collect()
    }
}

/// Stamps an increment of the replica's own part of a counter.
pub(crate) fn add(replica: &mut Replica, wall_ms: u64, counter: &[u8], by: i64) -> Change {
    let name = geo_core::prefixed_name(b"", counter, &replica.writer().to_be_bytes());
    let before = replica.table().row(Space::Count, &name).and_then(|row| row.value);
    let total = before.map_or(0, |it| i64::from_le_bytes(it.try_into().unwrap())) + by;
    let value = Bytes::copy_from_slice(&total.to_le_bytes());
    replica.write(wall_ms, Key { space: Space::Count, name }, Some(value), Time::ZERO)
}

pub(crate) struct World {
    pub(crate) pairs: BTreeMap<Box<str>, Pair>,
    pub(crate) now: Instant,
    /// Drops all packets.
    pub(crate) is_cut: bool,
    /// The offsets of some regions' wall clocks, in milliseconds.
    pub(crate) ahead_ms: BTreeMap<Box<str>, u64>,
    /// These two are partitioned from each other.
    pub(crate) partitioned: Option<[&'static str; 2]>,
    /// Every packet arrives twice.
    pub(crate) is_doubled: bool,
    /// This region receives no packets.
    pub(crate) deaf: Option<&'static str>,
    /// Larger packets are lost.
    pub(crate) carried_bytes_max: usize,
    /// The latency, and the packets in flight.
    pub(crate) trip: Duration,
    in_flight: VecDeque<(Instant, Box<str>, Bytes)>,
    packet_bytes: usize,
    /// The size of the largest packet delivered, in bytes.
    pub(crate) largest_packet: usize,
    restarts: u64,
}

impl World {
    pub(crate) fn new(names: &[&str]) -> Self {
        Self::with_packets_of(4 << 20, names)
    }

    /// Creates regions with this packet size.
    pub(crate) fn with_packets_of(packet_bytes: usize, names: &[&str]) -> Self {
        let mut world = Self {
            pairs: BTreeMap::new(),
            now: Instant::EPOCH,
            is_cut: false,
            ahead_ms: BTreeMap::new(),
            partitioned: None,
            is_doubled: false,
            deaf: None,
            carried_bytes_max: usize::MAX,
            trip: Duration::ZERO,
            in_flight: VecDeque::new(),
            packet_bytes,
            largest_packet: 0,
            restarts: 0,
        };
        for (at, name) in names.iter().enumerate() {
            world.add(name, &names[..at]);
        }
        world
    }

    /// Adds a joining region.
    pub(crate) fn add(&mut self, name: &str, joins: &[&str]) {
        let incarnation = self.pairs.len() as u64 + 1;
        let pair = Pair::new(name, joins, incarnation, self.packet_bytes, self.moment_of(name));
        self.pairs.insert(name.into(), pair);
    }

    /// Starts a region with an empty disk at an address, replacing any region that was there.
    pub(crate) fn add_at(&mut self, address: &str, name: &str, joins: &[&str]) {
        self.restarts += 1;
        let (incarnation, moment) = (1_000 + self.restarts, self.moment_of(address));
        let mut pair = Pair::new(name, joins, incarnation, self.packet_bytes, moment);
        let mut config = Config::new(name, address, Incarnation::new(incarnation));
        config.joins = joins.iter().map(|address| (*address).into()).collect();
        pair.restart(config, moment);
        self.pairs.insert(address.into(), pair);
    }

    /// Restarts a region with other addresses in `--join`.
    pub(crate) fn rejoin(&mut self, name: &str, joins: &[&str]) {
        self.start_again(name, true, joins);
    }

    /// Crashes and restarts a region.
    pub(crate) fn restart(&mut self, name: &str) {
        self.start_again(name, true, &[]);
    }

    /// Restarts a region from an old copy of its disk.
    pub(crate) fn restore(&mut self, name: &str, copy: Vec<Record>) {
        self.restore_joining(name, copy, &[]);
    }

    /// As `restore`, with addresses in `--join`.
    pub(crate) fn restore_joining(&mut self, name: &str, copy: Vec<Record>, joins: &[&str]) {
        self.pairs.get_mut(name).unwrap().log = copy;
        self.start_again(name, false, joins);
    }

    fn start_again(&mut self, name: &str, proven: bool, joins: &[&str]) {
        self.restarts += 1;
        let mut config = Config::new(name, name, Incarnation::new(1_000 + self.restarts));
        (config.packet_bytes, config.proven) = (self.packet_bytes, proven);
        config.is_copy = !proven;
        config.joins = joins.iter().map(|address| (*address).into()).collect();
        let moment = self.moment_of(name);
        self.pairs.get_mut(name).unwrap().restart(config, moment);
    }

    /// A reading of a region's clocks.
    pub(crate) fn moment_of(&self, name: &str) -> Moment {
        let mut moment = self.moment();
        moment.wall_ms += self.ahead_ms.get(name).copied().unwrap_or(0);
        moment
    }

    pub(crate) fn moment(&self) -> Moment {
        Moment { now: self.now, wall_ms: 1_800_000_000_000 + self.now.as_nanos() / 1_000_000 }
    }

    /// Advances time; packets arrive with the next tick, or after their latency.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        while self.now < end {
            self.now = self.now.after(GAP);
            let moments: Vec<_> = self.pairs.keys().map(|name| self.moment_of(name)).collect();
            let due = self.now.after(self.trip);
            for ((name, pair), moment) in self.pairs.iter_mut().zip(moments) {
                pair.tick(moment);
                for (to, packet) in pair.sent.drain(..) {
                    let both = [&**name, &*to];
                    let are =
                        |[one, other]: [&str; 2]| both == [one, other] || both == [other, one];
                    let is_lost = self.is_cut
                        || self.deaf == Some(&*to)
                        || packet.len() > self.carried_bytes_max;
                    if !is_lost && !self.partitioned.is_some_and(are) {
                        self.in_flight.push_back((due, to, packet));
                    }
                }
            }
            let now = self.now;
            while let Some((_, to, packet)) = self.in_flight.pop_front_if(|(due, ..)| *due <= now) {
                let moment = self.moment_of(&to);
                self.largest_packet = self.largest_packet.max(packet.len());
                // Some packets are addressed to regions that never existed.
                if let Some(pair) = self.pairs.get_mut(&to) {
                    pair.region.on_packet(moment, &packet).unwrap();
                    if self.is_doubled {
                        pair.region.on_packet(moment, &packet).unwrap();
                    }
                }
            }
        }
    }

    /// Runs a client operation in a region and commits its change.
    pub(crate) fn act(&mut self, region: &str, act: impl FnOnce(&mut Replica, u64) -> Change) {
        let wall_ms = self.read_clocks(region);
        let pair = self.pairs.get_mut(region).unwrap();
        let change = act(&mut pair.replica, wall_ms);
        pair.submit(change);
    }

    pub(crate) fn put(&mut self, region: &str, name: &str, value: Option<&str>) {
        let wall_ms = self.read_clocks(region);
        self.pairs.get_mut(region).unwrap().put(wall_ms, name, value);
    }

    /// Has a region's actor read its clocks, as it does before every request.
    pub(crate) fn read_clocks(&mut self, region: &str) -> u64 {
        let moment = self.moment_of(region);
        self.pairs.get_mut(region).unwrap().replica.on_time(moment);
        moment.wall_ms
    }
}

#[test]
fn three_regions_converge_within_a_second_and_collect_tombstones() {
    let mut world = World::new(&["a", "b", "c"]);
    world.run(Duration::from_secs(2));
    for number in 0..100 {
        world.put(["a", "b", "c"][number % 3], &format!("k{number}"), Some("v"));
    }
    world.put("a", "k1", None);
    world.run(Duration::from_secs(1));
    let first = world.pairs["a"].contents();
    assert_eq!(first.len(), 99);
    for pair in world.pairs.values() {
        assert_eq!(pair.contents(), first);
    }
    world.run(Duration::from_secs(5));
    let moment = world.moment();
    for pair in world.pairs.values() {
        let status = pair.region.status(moment);
        assert_eq!((status.keys, status.deleted), (99, 0), "{status:?}");
        assert!(status.peers.iter().all(|peer| peer.is_heard && peer.lacks.0 == 0), "{status:?}");
        assert_eq!(pair.replica.table().deleted(), 0);
    }
}

#[test]
fn idle_regions_send_few_packets() {
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(10));
    let packets = |world: &World| {
        let moment = world.moment();
        let statuses = world.pairs.values().map(|pair| pair.region.status(moment));
        statuses.map(|status| (status.packets, status.told_bytes.1)).collect::<Vec<_>>()
    };
    let before = packets(&world);
    world.run(Duration::from_secs(60));
    for (before, after) in before.into_iter().zip(packets(&world)) {
        // One packet per second.
        let packets = after.0 - before.0;
        assert!((50..=62).contains(&packets), "{packets} in a minute");
        assert!(after.1 - before.1 <= 62 * 100, "{} bytes in a minute", after.1 - before.1);
    }
}

#[test]
fn a_region_tells_its_actors_nothing_when_nothing_is_new() {
    let mut world = World::new(&["a", "b"]);
    world.put("a", "k", Some("v"));
    world.run(Duration::from_secs(10));
    let taken = |world: &World| world.pairs["b"].replica.taken();
    let before = taken(&world);
    world.run(Duration::from_secs(60));
    assert_eq!(taken(&world), before);
}

#[test]
fn each_region_logs_a_change_once() {
    for is_doubled in [false, true] {
        let mut world = World::new(&["a", "b"]);
        world.is_doubled = is_doubled;
        world.run(Duration::from_secs(10));
        let records = |world: &World| ["a", "b"].map(|region| world.pairs[region].log.len());
        let before = records(&world);
        for number in 1..=10 {
            world.put("a", "k", Some("v"));
            world.run(Duration::from_secs(5));
            let after = records(&world);
            let written = [after[0] - before[0], after[1] - before[1]];
            assert_eq!(written, [number, number], "{is_doubled}");
        }
    }
}

#[test]
fn a_region_that_joins_only_itself_collects_tombstones() {
    let mut world = World::new(&[]);
    world.add("a", &["a"]);
    world.add("b", &["b", "a"]);
    world.run(Duration::from_secs(3));
    world.put("a", "k", None);
    world.run(Duration::from_secs(5));
    for pair in world.pairs.values() {
        assert_eq!(pair.region.status(world.moment()).deleted, 0);
    }
}

#[test]
fn a_session_goes_on_elsewhere_when_what_it_wrote_has_lost() {
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(3));
    world.is_cut = true;
    world.put("b", "k", Some("one"));
    let stamp = world.pairs["b"].replica.get(b"k").unwrap().stamp;
    let seen = [(stamp.origin, stamp.time)].into_iter().collect();
    let session = Session { seen };
    world.run(Duration::from_secs(1));
    world.put("a", "k", Some("two"));
    world.run(Duration::from_secs(1));
    assert!(!world.pairs["a"].replica.covers(&session));
    world.is_cut = false;
    world.run(Duration::from_secs(5));
    assert!(world.pairs["a"].replica.covers(&session));
    assert_eq!(world.pairs["a"].contents(), world.pairs["b"].contents());
}

/// The write of `a` waits for its disk while a newer one arrives from `b`, which `c` cannot reach.
#[test]
fn a_session_sees_the_winner_of_a_write_that_lost_on_arrival() {
    let mut world = World::new(&["a", "b", "c"]);
    world.run(Duration::from_secs(3));
    world.put("c", "k", Some("old"));
    world.run(Duration::from_secs(1));
    let (space, name, wall_ms) = (Space::Value, "k".into(), world.moment().wall_ms);
    let a = &mut world.pairs.get_mut("a").unwrap().replica;
    let loser = a.write(wall_ms, Key { space, name }, Some("lost".into()), Time::ZERO);
    let stamp = loser.entry.stamp;
    let seen = [(stamp.origin, stamp.time)].into_iter().collect();
    let session = Session { seen };
    world.run(GAP);
    world.partitioned = Some(["b", "c"]);
    world.put("b", "k", Some("won"));
    world.run(5 * GAP);
    world.pairs.get_mut("a").unwrap().submit(loser);
    world.run(8 * GAP);
    let c = &world.pairs["c"].replica;
    assert!(c.covers(&session));
    assert_eq!(c.get(b"k").unwrap().value.as_deref(), Some(&b"won"[..]));
}

#[test]
fn regions_agree_a_few_seconds_after_an_hour_without_each_other() {
    let mut world = World::new(&["eu", "us"]);
    world.run(Duration::from_secs(3));
    world.is_cut = true;
    for minute in 0..60 {
        for region in ["eu", "us"] {
            world.put(region, &format!("{region}-{minute}"), Some("v"));
        }
        world.run(Duration::from_mins(1));
    }
    world.is_cut = false;
    world.run(Duration::from_secs(4));
    let contents = ["eu", "us"].map(|region| world.pairs[region].contents());
    assert_eq!(contents[0].len(), 120);
    assert_eq!(contents[0], contents[1]);
}

#[test]
fn tombstones_of_a_wrong_clock_are_collected() {
    let mut world = World::new(&["a", "b"]);
    world.run(Duration::from_secs(3));
    world.ahead_ms.insert("a".into(), 3_600_000);
    world.run(Duration::from_millis(200));
    world.put("a", "k", Some("v"));
    world.put("a", "k", None);
    world.run(Duration::from_secs(1));
    world.ahead_ms.clear();
    world.run(Duration::from_secs(20));
    let moment = world.moment();
    for pair in world.pairs.values() {
        let status = pair.region.status(moment);
        assert_eq!((status.keys, status.deleted), (0, 0), "{status:?}");
    }
}

#[test]
fn keys_deleted_before_regions_met_stay_deleted() {
    let mut world = World::new(&["a", "b"]);
    world.is_cut = true;
    world.put("a", "k", Some("v"));
    world.run(Duration::from_secs(1));
    world.put("b", "k", None);
    world.run(Duration::from_secs(10));
    world.is_cut = false;
    world.run(Duration::from_secs(10));
    let moment = world.moment();
    for pair in world.pairs.values() {
        let status = pair.region.status(moment);
        assert_eq!((status.keys, status.deleted), (0, 0), "{status:?}");
    }
}

#[test]
fn evictions_replicate_and_are_collected_during_an_outage() {
    let mut world = World::new(&["a", "b", "c"]);
    world.put("a", "0", Some("old"));
    world.run(Duration::from_secs(5));
    let absent = world.pairs.remove("c").unwrap();
    world.run(Duration::from_secs(10));
    (0..100).for_each(|it| world.put("a", &it.to_string(), Some("v")));
    world.run(Duration::from_secs(20));
    for (name, Entry { stamp, .. }) in world.pairs["b"].contents() {
        let entry = Entry { stamp, seen: stamp.time, value: None };
        world.act("b", |_, _| Change::new(Key { space: Space::Value, name }, entry));
    }
    world.run(Duration::from_secs(5));
    for table in world.pairs.values().flat_map(|it| [it.region.table(), it.replica.table()]) {
        assert_eq!(table.rows(Space::Value, b"", None).count(), 0);
    }
    world.pairs.insert("c".into(), absent);
    world.put("c", "concurrent", Some("v"));
    world.run(Duration::from_secs(15));
    for pair in world.pairs.values() {
        assert_eq!(pair.contents().into_iter().map(|it| it.0).collect::<Vec<_>>(), ["concurrent"]);
    }
}
