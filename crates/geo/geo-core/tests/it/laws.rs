//! Merging is commutative, associative and idempotent, for every small case.

use geo_core::{Change, Entry, Incarnation, Key, Origin, Space, Stamp, State, Table, Time, Vector};

/// Every write over a few times, writers and values.
///
/// In practice a stamp has one value; here it may have several, because the order must be total for
/// any input.
fn entries() -> Vec<Entry> {
    let mut entries = Vec::new();
    for time in 1..=3 {
        for origin in 1..=2 {
            for value in [None, Some("x"), Some("y")] {
                entries.push(Entry {
                    stamp: Stamp { time: Time::of_millis(time), origin: Origin::from_raw(origin) },
                    seen: Time::ZERO,
                    value: value.map(Into::into),
                });
            }
        }
    }
    entries
}

fn table(entries: &[&Entry]) -> Option<Entry> {
    let mut table = Table::new(0);
    for entry in entries {
        let name = "k".into();
        let space = Space::Value;
        table.apply(Change::new(Key { space, name }, (*entry).clone()), 0);
    }
    table.get(Space::Value, b"k").cloned()
}

#[test]
fn merging_is_commutative_associative_and_idempotent() {
    let entries = entries();
    let mut cases = 0;
    for a in &entries {
        assert_eq!(table(&[a, a]), table(&[a]));
        for b in &entries {
            assert_eq!(table(&[a, b]), table(&[b, a]));
            assert_eq!(table(&[a, b, a, b]), table(&[a, b]));
            assert!(!(a.beats(b) && b.beats(a)));
            for c in &entries {
                let all = table(&[a, b, c]);
                for order in [[a, c, b], [b, a, c], [b, c, a], [c, a, b], [c, b, a]] {
                    assert_eq!(table(&order), all);
                }
                assert!(!(a.beats(b) && b.beats(c)) || a.beats(c), "an order is transitive");
                cases += 1;
            }
        }
    }
    assert_eq!(cases, 18 * 18 * 18);
}

#[test]
fn a_table_counts_live_keys_and_tombstones() {
    let mut table = Table::new(0);
    assert!(table.is_empty());
    let write = |table: &mut Table, name: &'static str, ms, value: Option<&'static str>| {
        let origin = Origin::from_raw(1);
        let time = Time::of_millis(ms);
        let entry =
            Entry { stamp: Stamp { time, origin }, seen: Time::ZERO, value: value.map(Into::into) };
        let (space, name) = (Space::Value, name.into());
        let key = Key { space, name };
        table.apply(Change::new(key.clone(), entry.clone()), 0);
        (key, entry.stamp)
    };
    let counts = |table: &Table| (table.len(), table.live(Space::Value), table.deleted());
    write(&mut table, "a", 1, Some("v"));
    let (key, live) = write(&mut table, "b", 2, Some("v"));
    assert_eq!(counts(&table), (2, 2, 0));
    assert!(!table.drop_deleted(&key, live), "it is there");
    let (_, gone) = write(&mut table, "b", 3, None);
    assert_eq!(counts(&table), (2, 1, 1));
    assert!(!table.drop_deleted(&key, live), "it was deleted later");
    assert!(table.drop_deleted(&key, gone) && !table.drop_deleted(&key, gone));
    assert_eq!(counts(&table), (1, 1, 0));
    assert!(!table.is_empty() && table.live(Space::Count) == 0);
}

#[test]
fn vectors_form_a_lattice() {
    let mut all = Vec::new();
    for first in 0..3 {
        for second in 0..3 {
            let times = [(1, first), (2, second)];
            let times =
                times.map(|(origin, time)| (Origin::from_raw(origin), Time::of_millis(time)));
            all.push(times.into_iter().collect::<Vector>());
        }
    }
    let join = |a: &Vector, b: &Vector| {
        let mut joined = a.clone();
        joined.join(b);
        joined
    };
    for a in &all {
        for b in &all {
            let joined = join(a, b);
            assert_eq!(joined, join(b, a));
            assert!(joined.dominates(a) && joined.dominates(b));
            assert_eq!(join(&joined, a), joined);
            assert_eq!(a.dominates(b), join(a, b) == *a);
            assert_eq!(join(a, &b.beyond(a)), joined);
            for c in &all {
                assert_eq!(join(&join(a, b), c), join(a, &join(b, c)));
            }
        }
    }
}

#[test]
fn a_vector_yields_differences_and_incarnations() {
    let origin = |incarnation, number| Origin::new(Incarnation::new(incarnation), number);
    let [one, two] = [1, 2].map(Time::of_millis);
    let mut vector = Vector::default();
    assert!(vector.is_empty() && !vector.raise(origin(1, 1), Time::ZERO));
    assert!(vector.is_empty());
    for (time, is_news) in [(two, true), (two, false), (one, false), (two.next(), true)] {
        assert_eq!(vector.raise(origin(1, 1), time), is_news);
    }
    let others = [(origin(2, 0), one), (origin(2, 9), two), (origin(3, 0), one)];
    let others: Vector = others.into_iter().collect();
    assert!(vector.join(&others) && !vector.join(&others));
    assert!(!vector.is_empty());
    let of_life = vector.of_life(Incarnation::new(2));
    let expected = [(origin(2, 0), one), (origin(2, 9), two)];
    assert!(of_life.iter().eq(expected));
    assert!(vector.of_life(Incarnation::new(4)).is_empty());
}

#[test]
fn an_obsolete_write_to_a_collected_key_is_ignored() {
    let origin = Origin::from_raw(1);
    for (ms, is_taken) in [(4, false), (5, false), (6, true)] {
        let mut state = State::new(0);
        state.known.raise(origin, Time::of_millis(5));
        let time = Time::of_millis(ms);
        let entry =
            Entry { stamp: Stamp { time, origin }, seen: Time::ZERO, value: Some("v".into()) };
        let (space, name) = (Space::Value, "k".into());
        state.apply(geo_core::Record {
            changes: vec![Change::new(Key { space, name }, entry)],
            ..geo_core::Record::default()
        });
        assert_eq!(state.table.len(), usize::from(is_taken));
    }
}

#[test]
fn records_in_any_order_give_the_same_state_as_long_as_each_writers_own_are_in_theirs() {
    use geo_core::Record;
    let record = |time, origin, name: &'static str| {
        let stamp = Stamp { time: Time::of_millis(time), origin: Origin::from_raw(origin) };
        let entry = Entry { stamp, seen: Time::ZERO, value: (time % 3 > 0).then(|| "v".into()) };
        let key = Key { space: Space::Value, name: name.into() };
        Record {
            changes: vec![Change::new(key, entry)],
            known: [(stamp.origin, stamp.time)].into_iter().collect(),
            ..Record::default()
        }
    };
    let one = [record(1, 1, "a"), record(3, 1, "b"), record(5, 1, "a")];
    let two = [record(2, 2, "b"), record(4, 2, "a"), record(6, 2, "c")];
    let mut first = None;
    // Every interleaving of the two: the first takes three of six positions.
    for places in 0_u32..64 {
        if places.count_ones() != 3 {
            continue;
        }
        let (mut one, mut two) = (one.iter(), two.iter());
        let mut state = State::new(0);
        for place in 0..6 {
            let next = if places >> place & 1 == 1 { one.next() } else { two.next() };
            state.apply(next.unwrap().clone());
        }
        let seen: Vec<_> =
            state.table.iter().map(|(_, name, entry)| (name.clone(), entry.clone())).collect();
        assert_eq!(*first.get_or_insert_with(|| seen.clone()), seen);
    }
}
