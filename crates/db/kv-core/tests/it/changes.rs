//! The changes that watches receive, and those recorded for slot migration.

use kv_core::shards::ShiftStep;
use kv_core::{
    Change, Command, Deadline, Expiry, Kind, ListQuery, Meta, Once, Put, Recorded, Recording,
    Reply, RequestName, Shift, SlotSet, StateMachine, Table as _, Touched, hash_slot,
};

use crate::table::{MapTable, apply, record};

/// A table with two nested change recorders.
#[derive(Default)]
struct World {
    machine: StateMachine,
    table: MapTable,
    changes: [Recording; 2],
    now_ms: u64,
}

fn watched<R>(
    table: &mut MapTable,
    [near, far]: &mut [Recording; 2],
    act: impl FnOnce(&mut Recorded<'_, Recorded<'_, MapTable>>) -> R,
) -> R {
    let mut table = Recorded { table, changes: near };
    act(&mut Recorded { table: &mut table, changes: far })
}

impl World {
    fn apply(&mut self, command: &Command<'_>) -> Reply {
        watched(&mut self.table, &mut self.changes, |table| {
            apply(&mut self.machine, table, self.now_ms, command)
        })
    }

    fn put(&mut self, key: &str, value: &str) {
        let put = Put::new(key.as_bytes(), value.as_bytes());
        assert_eq!(self.apply(&Command::Put(put)), Reply::Ok);
    }

    fn put_for(&mut self, key: &str, value: &str, span_ms: i64) {
        let put = Put {
            expiry: Expiry::Set(Deadline::After(span_ms)),
            ..Put::new(key.as_bytes(), value.as_bytes())
        };
        assert_eq!(self.apply(&Command::Put(put)), Reply::Ok);
    }

    fn tick(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.apply(&Command::Tick);
    }

    /// The changes that both recorded since the last call.
    fn take_changes(&mut self) -> Vec<String> {
        let [near, far] = self.changes.each_mut().map(Recording::take);
        assert_eq!(near, far);
        Change::all(&near).map(say).collect()
    }

    /// The keys that both saw touched since the last call, and whether everything was cleared.
    fn touched(&mut self) -> (Vec<String>, bool) {
        let [near, far] = self.changes.each_mut().map(Recording::take_touched);
        assert_eq!(near, far);
        let Touched { keys, everything, .. } = near;
        let keys = keys.iter().map(|key| String::from_utf8_lossy(key).into());
        (keys.collect(), everything)
    }
}

/// Formats a change: key, event and version.
fn say(change: Change<'_>) -> String {
    let key = change.key().map_or_else(|| "everything".into(), String::from_utf8_lossy);
    match change {
        Change::Put { value, version, .. } => {
            format!("{key} = {} ({version})", String::from_utf8_lossy(value))
        }
        Change::Deleted { version, .. } => format!("{key} deleted ({version})"),
        Change::Expired { version, .. } => format!("{key} expired ({version})"),
        Change::Cleared => format!("{key} cleared"),
        Change::Left { shift } => format!("slots left in {shift}"),
        Change::Came { shift } => format!("slots came in {shift}"),
    }
}

#[test]
fn who_watches_is_told_every_change_in_order() {
    let mut world = World::default();
    world.put("a", "1");
    world.put_for("b", "2", 500);
    world.put("a", "3");
    let keys = vec![&b"a"[..], b"none"];
    assert_eq!(world.apply(&Command::Delete { keys }), Reply::Integer(1));
    world.put("c", "4");
    world.put("a", "5");
    let expected =
        ["a = 1 (1)", "b = 2 (1)", "a = 3 (2)", "a deleted (2)", "c = 4 (1)", "a = 5 (3)"];
    assert_eq!(world.take_changes(), expected);
    world.tick(500);
    assert_eq!(world.take_changes(), ["b expired (1)"]);
    let (key, value) = ("k".repeat(100), "v".repeat(1_000));
    world.put(&key, &value);
    assert_eq!(world.take_changes(), [format!("{key} = {value} (1)")]);
    world.apply(&Command::Clear);
    assert_eq!(world.take_changes(), ["everything cleared"]);
    assert_eq!(world.take_changes(), [""; 0]);
}

/// Until the target owns the slots, the source reports their changes.
#[test]
fn changes_are_reported_by_the_group_that_serves_the_slot() {
    fn shift(world: &mut World, step: ShiftStep<'_>) {
        let shift = Shift { id: 7, step };
        assert_eq!(world.apply(&Command::Shift(Box::new(shift))), Reply::Ok);
    }
    let slots = || SlotSet::from_iter([hash_slot(b"key")]);
    let (mut from, mut to) = (World::default(), World::default());
    for (key, span_ms) in [("key", 900), ("{key}1", 600), ("{key}2", 600)] {
        from.put_for(key, "x", span_ms);
    }
    from.take_changes();
    let records = |world: &World| {
        let records = world.table.0.iter();
        let records = records.map(|(key, (meta, value))| record(key, *meta, value));
        records.collect::<Vec<_>>().concat()
    };
    shift(&mut to, ShiftStep::Found);
    shift(&mut to, ShiftStep::Open { slots: slots() });
    let bring = |world: &mut World, round, records: &[u8], gone| {
        let now_ms = 0;
        let step = ShiftStep::Records { round, now_ms, records, gone };
        shift(world, step);
    };
    bring(&mut to, 0, &records(&from), Vec::new());
    let gone = vec![&b"{key}2"[..]];
    from.apply(&Command::Delete { keys: gone.clone() });
    shift(&mut from, ShiftStep::Freeze { slots: slots() });
    assert_eq!(from.take_changes(), ["{key}2 deleted (1)", "slots left in 7"]);
    // Two keys pass their deadline in both groups; the source has already deleted one of them.
    to.tick(700);
    from.tick(700);
    bring(&mut to, 1, &[], gone);
    shift(&mut to, ShiftStep::Seal { versions: vec![] });
    assert_eq!([from.take_changes(), to.take_changes()], [[""; 0]; 2]);
    shift(&mut to, ShiftStep::Take);
    assert_eq!(to.take_changes(), ["slots came in 7", "{key}1 expired (1)"]);
    shift(&mut from, ShiftStep::Drop { count_max: 10 });
    to.tick(900);
    assert_eq!(to.take_changes(), ["key expired (1)"]);
    assert_eq!(from.take_changes(), [""; 0]);
    // A flush of an empty group is no change.
    to.apply(&Command::Clear);
    assert_eq!(to.changes.each_mut().map(Recording::take_lost), [false; 2]);
    to.put("key", "again");
    assert_eq!(to.take_changes().len(), 1);
    // Other groups still have keys.
    to.apply(&Command::Clear);
    assert_eq!(to.changes.each_mut().map(Recording::take_lost), [true; 2]);
    assert_eq!(to.take_changes(), [""; 0]);
}

#[test]
fn answers_to_repeated_requests_are_no_changes() {
    let mut world = World::default();
    let mut request = |sequence, previous, key| {
        let name = RequestName { bytes: b"session", sequence, previous, keep_ms: 1_000 };
        let command = Command::Increment { key, by: 1 };
        let once = Command::Once(Box::new(Once { name, command }));
        assert_eq!(world.apply(&once), Reply::Integer(1));
    };
    request(1, None, b"a");
    request(2, Some(hash_slot(b"a")), b"b");
    assert_eq!(world.table.answers().0, 1, "the first one was dropped");
    world.tick(1_000);
    assert_eq!(world.table.answers().0, 0, "the other one's time is over");
    assert_eq!(world.take_changes(), ["a = 1 (1)", "b = 1 (1)"]);
}

#[test]
fn watches_do_not_change_a_tables_replies() {
    let mut world = World::default();
    // Records of the first release, which kept no version floors.
    for (key, version) in [("a", 5), ("b", 3)] {
        let meta = Meta { kind: Kind::String, version, expires_ms: 0 };
        let record = (meta, b"old".to_vec());
        world.table.0.insert(key.as_bytes().to_vec(), record);
    }
    assert_eq!(world.apply(&Command::Count), Reply::Integer(2));
    let list = Command::List(ListQuery::new(b"", None, 10));
    let Reply::Listing(page) = world.apply(&list) else {
        panic!("it lists nothing");
    };
    assert_eq!(page.items.len(), 2);
    world.apply(&Command::Clear);
    world.put("a", "new");
    assert_eq!(world.take_changes(), ["everything cleared", "a = new (6)"]);
}

#[test]
fn what_is_written_of_slots_that_are_copied_is_noted() {
    let mut world = World::default();
    let track = |world: &mut World, slots: &SlotSet| {
        let changes = world.changes.iter_mut();
        changes.for_each(|changes| changes.track(slots.clone()));
    };
    let slots = |key: &str| SlotSet::from_iter([hash_slot(key.as_bytes())]);
    let keys = |keys: &[&str]| keys.iter().map(ToString::to_string).collect::<Vec<_>>();
    world.put("key", "before");
    assert_eq!(world.touched(), (keys(&[]), false));

    track(&mut world, &slots("key"));
    world.put("key", "1");
    world.put_for("{key}2", "2", 500);
    world.put("other", "3");
    world.put("{other}2", "4");
    assert_eq!(world.touched(), (keys(&["key", "{key}2"]), false));
    world.tick(500);
    assert_eq!(world.touched(), (keys(&["{key}2"]), false));
    let delete = vec![&b"key"[..]];
    world.apply(&Command::Delete { keys: delete });
    assert_eq!(world.touched(), (keys(&["key"]), false));

    let remove = |world: &mut World, of: &str| {
        watched(&mut world.table, &mut world.changes, |table| table.remove_slots(&slots(of), 10))
    };
    assert_eq!(remove(&mut world, "other"), Ok(2));
    assert_eq!(world.touched(), (keys(&[]), false));
    assert_eq!(remove(&mut world, "key"), Ok(0));
    assert_eq!(world.touched(), (keys(&[]), true));
    world.apply(&Command::Clear);
    assert_eq!(world.touched(), (keys(&[]), true));
    // A snapshot replaces everything.
    let begin = world.changes.iter_mut();
    begin.for_each(|changes| changes.begin(None, true));
    assert_eq!(world.touched(), (keys(&[]), true));

    track(&mut world, &SlotSet::default());
    world.put("key", "after");
    assert_eq!(world.touched(), (keys(&[]), false));
}

#[test]
fn the_changes_of_many_entries_share_their_memory() {
    let mut changes = Recording::default();
    let entries: Vec<_> = (1..=255)
        .map(|version| {
            changes.push(Change::Deleted { key: b"key", version });
            changes.take()
        })
        .collect();
    let are_neighbours = |two: &[bytes::Bytes]| two[0].as_ptr_range().end == two[1].as_ptr();
    // Each chunk has twice the capacity of the previous one.
    for count in [2, 4, 8, 16, 32, 64, 128] {
        let piece = &entries[count - 1..2 * count - 1];
        assert!(piece.windows(2).all(are_neighbours), "{count}");
    }
}
