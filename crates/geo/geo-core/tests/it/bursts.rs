//! Many actors share a burst of writes with their hub instead of copying it.

use geo_core::{
    Change, Config, GAP, Identity, Incarnation, Key, Moment, Origin, Region, Replica, Space, State,
    Table, Time, Up,
};
use stdx::{Instant, Prng};

const ACTORS: u16 = 8;

/// With this size of packets, a burst is a backlog of more than about twenty keys.
const PACKET_BYTES: usize = 4 << 10;

struct Actor {
    replica: Replica,
    unsent: Vec<Change>,
    /// The number of values that its merges have shown.
    shown: usize,
}

/// A hub and its actors. Only the second actor has watchers.
struct Process {
    region: Region,
    actors: Vec<Actor>,
    moment: Moment,
}

impl Process {
    fn new() -> Self {
        let (incarnation, now, wall_ms) = (Incarnation::new(1), Instant::EPOCH, 1_800_000_000_000);
        let mut config = Config::new("a", "a", incarnation);
        (config.actors, config.proven, config.packet_bytes) = (ACTORS.into(), true, PACKET_BYTES);
        let actor = |at: u16| {
            let identity = Identity::new("a", Origin::new(incarnation, at + 1), at.into(), 0);
            let mut replica = Replica::new(identity);
            replica.set_watched(at == 1);
            let (unsent, shown) = (Vec::new(), 0);
            Actor { replica, unsent, shown }
        };
        let moment = Moment { now, wall_ms };
        let mut process = Self {
            region: Region::new(config, State::new(0), moment),
            actors: (0..ACTORS).map(actor).collect(),
            moment,
        };
        process.tick(|_| true);
        process
    }

    fn write(&mut self, at: usize, make: impl FnOnce(&mut Replica, u64) -> Change) -> Change {
        let actor = &mut self.actors[at];
        let change = make(&mut actor.replica, self.moment.wall_ms);
        actor.replica.commit(change.clone());
        actor.unsent.push(change.clone());
        change
    }

    fn put(&mut self, at: usize, name: u64, value: Option<u64>) -> Change {
        let (space, name) = (Space::Value, name.to_string().into());
        let value = value.map(|it| it.to_string().into());
        self.write(at, |it, now| it.write(now, Key { space, name }, value, Time::ZERO))
    }

    /// The selected actors report, and all merge what the hub sends.
    fn tick(&mut self, mut reports: impl FnMut(usize) -> bool) {
        self.moment.now = self.moment.now.after(GAP);
        self.moment.wall_ms += 110;
        for (at, actor) in self.actors.iter_mut().enumerate() {
            let up = |actor: &mut Actor| Up {
                start: 1,
                origin: actor.replica.origin(),
                joins: !actor.replica.is_ready(),
                changes: core::mem::take(&mut actor.unsent),
                clear: actor.replica.clear(),
                taken: actor.replica.taken(),
            };
            if reports(at) {
                self.region.on_up(at, up(actor));
            }
        }
        self.region.on_tick(self.moment);
        while let Some((ticket, _)) = self.region.poll_record() {
            self.region.on_durable(ticket);
        }
        while let Some((at, down, share)) = self.region.poll_update() {
            let Actor { replica, shown, .. } = &mut self.actors[at];
            replica.update(down, share);
            while replica.merge(7, |key, _| *shown += usize::from(key.space == Space::Value)) {}
        }
    }
}

fn values(table: &Table) -> Vec<Change> {
    let rows = table.rows(Space::Value, b"", None);
    let live = rows.filter(|row| row.value.is_some());
    live.map(|row| row.to_change()).collect()
}

#[test]
fn actors_without_watchers_copy_no_value_of_a_burst() {
    let mut process = Process::new();
    for name in 0..500 {
        process.put(0, name, Some(name));
    }
    process.write(0, |it, now| crate::regions::add(it, now, b"count", 5));
    process.tick(|_| true);
    let addresses = |table: &Table| {
        let rows = table.rows(Space::Value, b"", None);
        rows.map(|row| row.name.as_ptr()).collect::<Vec<_>>()
    };
    let hub = process.region.table();
    for (at, actor) in process.actors.iter().enumerate().skip(1) {
        assert_eq!(values(actor.replica.table()), values(hub));
        assert_eq!(actor.replica.count(b"count"), 5);
        assert_eq!(actor.shown, if at == 1 { 500 } else { 0 });
        assert_eq!(addresses(actor.replica.table()) == addresses(hub), at > 1);
        assert!(actor.replica.clear() >= process.actors[0].replica.clear());
    }
}

#[test]
fn no_actor_loses_a_write_to_a_shared_table() {
    for seed in 0..4 {
        let (mut prng, mut process) = (Prng::from_seed(seed), Process::new());
        let mut model = Table::new(0);
        for _ in 0..60 {
            let mut written = Vec::new();
            for _ in 0..[0, 3, 200][prng.index(3)] {
                let (at, name) = (prng.index(ACTORS.into()), prng.below(300));
                let value = prng.chance(3, 4).then(|| prng.next_u64());
                written.push((at, process.put(at, name, value)));
            }
            process.tick(|_| prng.chance(2, 3));
            for (at, change) in written {
                let row = process.actors[at].replica.row(&change.key.name);
                assert!(row.is_some_and(|row| row.stamp >= change.entry.stamp));
                model.apply(change, 0);
            }
        }
        (0..30).for_each(|_| process.tick(|_| true));
        let hub = process.region.table();
        assert_eq!(values(hub), values(&model));
        for table in process.actors.iter().map(|it| it.replica.table()) {
            assert_eq!(values(table), values(hub), "seed {seed}");
            assert_eq!((table.len(), table.deleted()), (hub.len(), hub.deleted()));
        }
    }
}
