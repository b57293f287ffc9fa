//! A region and its client-serving actors, message by message.

use core::time::Duration;

use geo_core::{
    Change, Config, Down, Entry, Identity, Incarnation, Key, Moment, Origin, Region, Replica,
    Space, Stamp, State, Time, Up,
};
use stdx::Instant;

const START_MS: u64 = 1_800_000_000_000;

fn moment(ms: u64) -> Moment {
    Moment { now: Instant::EPOCH.after(Duration::from_millis(ms)), wall_ms: START_MS + ms }
}

/// The report of an actor whose low-water mark is ten seconds after the start.
fn report(actor: u16, taken: u64, changes: Vec<Change>) -> Up {
    Up {
        start: 1,
        origin: Origin::new(Incarnation::new(1), actor),
        joins: taken == 0,
        changes,
        clear: Time::of_millis(START_MS + 10_000),
        taken,
    }
}

fn make_durable(region: &mut Region) {
    while let Some((ticket, _)) = region.poll_record() {
        region.on_durable(ticket);
    }
}

/// Ticks a region; returns its messages and their recipients.
fn tick(region: &mut Region, ms: u64) -> Vec<(usize, Down)> {
    region.on_tick(moment(ms));
    make_durable(region);
    core::iter::from_fn(|| region.poll_update()).map(inline_table).collect()
}

/// Adds the rows of a shared table to the message's changes.
fn inline_table((at, mut down, share): (usize, Down, geo_core::Share)) -> (usize, Down) {
    down.changes.extend(share.changes());
    (at, down)
}

/// The first actor deletes a key.
fn delete(name: String) -> Change {
    let entry = Entry {
        stamp: Stamp {
            time: Time::of_millis(START_MS + 150),
            origin: Origin::new(Incarnation::new(1), 1),
        },
        seen: Time::ZERO,
        value: None,
    };
    let (space, name) = (Space::Value, name.into());
    Change::new(Key { space, name }, entry)
}

fn deletion() -> Change {
    delete("k".to_owned())
}

/// A region with two joined actors; the second has received a deletion by the first.
fn region() -> Region {
    let mut config = Config::new("a", "a", Incarnation::new(1));
    config.actors = 2;
    config.proven = true;
    let mut region = Region::new(config, State::new(0), moment(0));
    make_durable(&mut region);
    assert!(tick(&mut region, 0).is_empty(), "no actor has joined");
    region.on_up(0, report(1, 0, Vec::new()));
    region.on_up(1, report(2, 0, Vec::new()));
    assert_eq!(tick(&mut region, 110).len(), 2);
    region.on_up(0, report(1, 1, vec![deletion()]));
    region.on_up(1, report(2, 1, Vec::new()));
    let deliveries = tick(&mut region, 220);
    assert!(deliveries.iter().all(|(_, down)| down.start == 1));
    let changes = deliveries.iter().map(|(at, down)| (*at, down.changes.len()));
    assert_eq!(changes.collect::<Vec<_>>(), [(0, 0), (1, 1)]);
    // Both actors get the region's address; the second also the deletion.
    assert_eq!(region.status(moment(220)).told_bytes, (2 * 18 + 17, 0));
    region.on_up(0, report(1, 2, Vec::new()));
    region
}

#[test]
fn a_tombstone_is_collected_when_every_actor_has_it() {
    let mut region = region();
    region.on_up(1, report(2, 1, Vec::new()));
    for second in 1..=3 {
        tick(&mut region, second * 1_000);
    }
    let deleted = |region: &Region| region.status(moment(0)).deleted;
    assert_eq!(deleted(&region), 1, "one has yet to merge it");
    region.on_up(1, report(2, 2, Vec::new()));
    // Once a second.
    tick(&mut region, 3_999);
    assert_eq!(deleted(&region), 1);
    let mut deliveries = tick(&mut region, 4_000);
    assert_eq!(deleted(&region), 0);
    deliveries.extend(tick(&mut region, 4_110));
    let change = deletion();
    let drop = (change.key.clone(), change.entry.stamp);
    let announced = deliveries.iter().filter(|(_, down)| down.drops == [drop.clone()]);
    assert_eq!(announced.map(|(at, _)| *at).collect::<Vec<_>>(), [0, 1]);
}

#[test]
fn a_tombstone_is_kept_while_an_actor_may_write_something_older() {
    for (clear_ms, deleted) in [(149, 1), (150, 0)] {
        let mut region = region();
        let mut up = report(2, 2, Vec::new());
        up.clear = Time::of_millis(START_MS + clear_ms);
        region.on_up(1, up);
        tick(&mut region, 5_000);
        assert_eq!(region.status(moment(0)).deleted, deleted);
    }
}

#[test]
fn actors_have_answered_when_all_have_taken_what_they_were_asked() {
    let mut region = region();
    region.on_up(1, report(2, 2, Vec::new()));
    tick(&mut region, 500);
    assert!(region.have_answered());
    region.ask_actors();
    assert!(!region.have_answered());
    let deliveries = tick(&mut region, 610);
    let numbers: Vec<_> = deliveries.iter().map(|(at, down)| (*at, down.number)).collect();
    assert_eq!(numbers, [(0, 3), (1, 3)]);
    region.on_up(0, report(1, 3, Vec::new()));
    assert!(!region.have_answered());
    // A report from before the actor's last start is ignored.
    let mut early = report(2, 3, Vec::new());
    early.start = 0;
    region.on_up(1, early);
    assert!(!region.have_answered());
    region.on_up(1, report(2, 3, Vec::new()));
    assert!(region.have_answered());
}

#[test]
fn a_large_update_comes_in_parts_and_the_last_has_the_vector() {
    let mut region = region();
    region.on_up(1, report(2, 2, Vec::new()));
    let changes = (0..65_540).map(|number| delete(number.to_string()));
    region.on_up(0, report(1, 2, changes.collect()));
    for (ms, taken, count, is_last) in [(330, 3, 65_536, false), (440, 4, 4, true)] {
        let deliveries = tick(&mut region, ms);
        let (_, down) = deliveries.iter().find(|(at, _)| *at == 1).unwrap();
        assert_eq!((down.number, down.changes.len()), (taken, count));
        assert_eq!(down.known.is_some(), is_last);
        assert!(tick(&mut region, ms + 1).is_empty(), "it has yet to answer");
        region.on_up(1, report(2, taken, Vec::new()));
    }
    // At most ten messages a second, and none to an absent actor.
    region.on_up(0, report(1, 3, vec![delete("more".to_owned())]));
    for (ms, count) in [(500, 0), (549, 0), (550, 1)] {
        let deliveries = tick(&mut region, ms);
        assert_eq!(deliveries.iter().filter(|(at, _)| *at == 1).count(), count);
    }
    // A restarted actor gets the whole table.
    region.on_up(1, report(2, 0, Vec::new()));
    let deliveries = tick(&mut region, 660);
    let (_, down) = deliveries.iter().find(|(at, _)| *at == 1).unwrap();
    assert!(down.changes.len() > 65_540 && down.known.is_some());
}

#[test]
fn an_actor_that_is_far_behind_gets_the_table_and_keeps_its_own_writes() {
    let mut region = region();
    let origin = Origin::new(Incarnation::new(1), 2);
    let mut replica = Replica::new(Identity::new("a", origin, 2, 0));
    let update = |region: &mut Region, replica: &mut Replica, ms| {
        region.on_tick(moment(ms));
        let mut updates = core::iter::from_fn(|| region.poll_update());
        let (_, down, share) = updates.find(|(at, ..)| *at == 1).unwrap();
        assert!(down.changes.is_empty() && down.known.is_some());
        replica.update(down, share);
        let mut seen = 0;
        while replica.merge(100, |_, _| seen += 1) {}
        seen
    };
    region.on_up(1, report(2, 0, Vec::new()));
    update(&mut region, &mut replica, 330);
    assert_eq!(replica.row(b"k").map(|it| it.value), Some(None));
    region.on_up(1, report(2, 1, Vec::new()));
    // The first key does not conflict; the second is newer here, and the third in the region.
    for name in ["own", "1"] {
        let (space, name) = (Space::Value, name.into());
        let key = Key { space, name };
        let change = replica.write(START_MS + 400, key, Some("v".into()), Time::ZERO);
        replica.commit(change);
    }
    let mut older = delete("2".to_owned()).entry.clone();
    (older.stamp.time, older.value) = (Time::of_millis(START_MS), Some("v".into()));
    replica.commit(Change::new(delete("2".to_owned()).key.clone(), older));
    let changes = (0..140_000).map(|number| delete(number.to_string()));
    region.on_up(0, report(1, 2, changes.collect()));
    assert_eq!(update(&mut region, &mut replica, 440), 139_999);
    // So many tombstones start a collection at once. It takes the one that both actors had.
    let is_live = |name: &str| replica.row(name.as_bytes()).map(|it| it.value.is_some());
    assert_eq!(["own", "1", "2", "k"].map(is_live), [Some(true), Some(true), Some(false), None]);
    assert!(region.table().row(Space::Value, b"k").is_none());
    assert_eq!(region.table().deleted(), 140_000);
    assert_eq!(replica.table().len(), region.table().len() + 1);
}
