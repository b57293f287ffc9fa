//! Tables against a model. Unit tests have segments of 16 rows, so that splits and joins are
//! common.

use std::collections::BTreeMap;
use std::sync::Arc;

use stdx::Prng;

use super::*;
use crate::stamp::Origin;

/// Each key's change, and its position in the feed.
type Model = BTreeMap<Key, (Change, u64)>;

fn draw_family(prng: &mut Prng) -> (Space, &'static [u8]) {
    let families: [(_, &[u8]); 4] = [
        (Space::Count, b"\x01a"),
        (Space::Count, b"\x01b"),
        (Space::Wish, b"\0\xfb\x01a"),
        (Space::Wish, b"\0\xfa\x01a\x01f"),
    ];
    families[prng.index(4)]
}

fn draw_collection(prng: &mut Prng) -> (Space, Vec<u8>) {
    let key = [1, b'a' + u8::try_from(prng.index(6)).unwrap()];
    let (space, start) = [(Space::Member, &[][..]), (Space::Wish, b"\0\xfa")][prng.index(2)];
    (space, [start, &key].concat())
}

fn draw_key(prng: &mut Prng) -> Key {
    if prng.chance(1, 6) {
        // The collections range from one element to several segments.
        let (space, mut name) = draw_collection(prng);
        let size = 1 << (name[name.len() - 1] - b'a');
        name.extend([1, u8::try_from(prng.index(size)).unwrap()]);
        return Key { space, name: name.into() };
    }
    if prng.chance(1, 6) {
        let (space, prefix) = draw_family(prng);
        return Key { space, name: [prefix, &[b'w'; 20][..prng.index(20)]].concat().into() };
    }
    // Names that differ before, at and after the end of a fence.
    let prefix = ["", "k", "sixteen bytes: ", "a prefix as long as two fences "][prng.index(4)];
    let suffix = prng.below(60).checked_sub(1).map(|it| it.to_string());
    Key {
        space: [Space::Value, Space::Member][prng.index(2)],
        name: format!("{prefix}{}", suffix.unwrap_or_default()).into(),
    }
}

fn draw_change(prng: &mut Prng, step: u64, deletes_per_ten: u64) -> Change {
    let length = [0, 1, 100, 3_000][prng.index(4)];
    let entry = Entry {
        stamp: Stamp {
            time: Time::of_millis(step + prng.below(500)),
            origin: Origin::from_raw(step),
        },
        seen: Time::of_millis(step),
        value: (!prng.chance(deletes_per_ten, 10)).then(|| vec![b'v'; length].into()),
    };
    Change::new(draw_key(prng), entry)
}

fn apply(table: &mut Table, model: &mut Model, change: &Change, mark: u64) {
    let before = model.get(&change.key).map(|(before, _)| before.clone());
    let expected = match before {
        Some(before) if before == *change => Applied::Same,
        Some(before) if before.entry.beats(&change.entry) => Applied::Lost(change.clone()),
        before => {
            model.insert(change.key.clone(), (change.clone(), mark));
            Applied::Won(before)
        }
    };
    assert_eq!(table.apply(change.clone(), mark), expected);
}

fn drop_deleted(table: &mut Table, model: &mut Model, key: &Key) {
    let entry = model.get(key).map(|(change, _)| change.entry.clone());
    let is_tombstone = entry.as_ref().is_some_and(|entry| entry.value.is_none());
    assert!(!table.drop_deleted(key, Stamp::default()));
    let stamp = entry.map(|entry| entry.stamp).unwrap_or_default();
    assert_eq!(table.drop_deleted(key, stamp), is_tombstone);
    if is_tombstone {
        model.remove(key);
    }
}

fn check(table: &Table, model: &Model, prng: &mut Prng) {
    let changes = || model.values().map(|(change, _)| change);
    assert!(table.all().map(|row| row.to_change()).eq(changes().cloned()));
    let deleted = changes().filter(|it| it.entry.value.is_none()).count();
    assert_eq!((table.len(), table.deleted()), (model.len(), deleted));
    let (key, after) = (draw_key(prng), draw_key(prng).name);
    let entry = model.get(&key).map(|(change, _)| &change.entry);
    assert_eq!(table.get(key.space, &key.name), entry);
    let prefix = &key.name[..prng.index(key.name.len() + 1)];
    let expected = changes().filter(|it| {
        it.key.space == key.space && it.key.name.starts_with(prefix) && it.key.name > after
    });
    assert!(table.changes(key.space, prefix, Some(&after)).eq(expected));
    let ((space, prefix), mut family) = (draw_family(prng), Vec::new());
    table.visit_family(space, prefix, |row| family.push(row.to_change()));
    family.sort_by_key(|it| it.key.clone());
    assert!(table.changes(space, prefix, None).eq(&family));
    let (space, prefix) = draw_collection(prng);
    let expected = changes().filter(|it| it.key.space == space && it.key.name.starts_with(&prefix));
    assert!(table.changes(space, &prefix, None).eq(expected));
}

fn check_feed(table: &Table, model: &Model, prng: &mut Prng) {
    let position = prng.below(table.position() + 1);
    let mut expected: Vec<_> = model.values().filter(|it| it.1 > position).collect();
    expected.sort_by_key(|(_, mark)| *mark);
    assert!(table.count_after(position) >= expected.len());
    let found = table.feed(position).map(|(at, row)| (row.to_change(), at));
    assert!(found.eq(expected.into_iter().cloned()));
    let key = draw_key(prng);
    assert_eq!(table.position_of(&key), model.get(&key).map(|it| it.1));
}

/// The actor gets most, but not all, of the hub's changes, and adopts segments of any age.
#[test]
fn packing_and_adopting_never_change_the_contents() {
    for seed in 0..8 {
        let mut prng = Prng::from_seed(seed);
        let (mut hub, mut actor) = (Table::new(seed), Table::new(seed));
        let (mut hub_model, mut actor_model) = (Model::new(), Model::new());
        let mut adoption = Adoption::from(hub.segments());
        for step in 1..6_000 {
            // The tables grow and shrink in turn.
            let change = draw_change(&mut prng, step, if step / 1_500 % 2 == 0 { 1 } else { 10 });
            let key = draw_key(&mut prng);
            if prng.chance(19, 20) {
                let mark = hub.position() + 1;
                apply(&mut hub, &mut hub_model, &change, mark);
                drop_deleted(&mut hub, &mut hub_model, &key);
            }
            for _ in 0..[0, 1, 1, 1, 1, 2][prng.index(6)] {
                apply(&mut actor, &mut actor_model, &change, 0);
                drop_deleted(&mut actor, &mut actor_model, &key);
            }
            if prng.chance(1, 10) {
                hub.pack_some(1);
            }
            if actor.adopt(&mut adoption).is_none() && prng.chance(1, 30) {
                adoption = hub.segments().into();
            }
            if step % 40 == 0 {
                check(&hub, &hub_model, &mut prng);
                check_feed(&hub, &hub_model, &mut prng);
                check(&actor, &actor_model, &mut prng);
            }
        }
        assert!(hub.generation() > 100);
    }
}

/// As above, but keys are mostly overwritten, so that segments are patched.
#[test]
fn patching_and_adopting_patches_never_change_the_contents() {
    let (mut prng, mut patches) = (Prng::from_seed(3), 0);
    let (mut hub, mut actor) = (Table::new(3), Table::new(3));
    let (mut hub_model, mut actor_model) = (Model::new(), Model::new());
    for step in 1..20_000 {
        let mut change = draw_change(&mut prng, step, 1);
        while change.bytes() > 1_000 && prng.chance(99, 100) {
            change = draw_change(&mut prng, step, 1);
        }
        if prng.chance(19, 20) {
            let mark = hub.position() + 1;
            apply(&mut hub, &mut hub_model, &change, mark);
        }
        if prng.chance(19, 20) {
            apply(&mut actor, &mut actor_model, &change, 0);
        }
        if prng.chance(1, 20) {
            drop_deleted(&mut actor, &mut actor_model, &draw_key(&mut prng));
            hub.pack_some(1);
        }
        if prng.chance(1, 100) {
            let pairs = hub.partitions().zip(actor.partitions());
            patches += (pairs
                .filter(|(new, old)| new.segment.patched_since(&old.segment).is_some()))
            .count();
            let mut adoption = Adoption::from(hub.segments());
            while actor.adopt(&mut adoption).is_some() {}
            check(&hub, &hub_model, &mut prng);
            check_feed(&hub, &hub_model, &mut prng);
            check(&actor, &actor_model, &mut prng);
        }
    }
    assert!(patches > 500, "{patches}");
}

#[test]
fn a_delta_is_compacted_while_its_rows_change_size() {
    let (mut prng, mut table, mut model) = (Prng::from_seed(4), Table::new(4), Model::new());
    for step in 1..20_000 {
        apply(&mut table, &mut model, &draw_change(&mut prng, step, 1), 0);
    }
    check(&table, &model, &mut prng);
    let small = table.rows(Space::Value, b"", None).filter(record::is_inline);
    let addresses: Vec<_> = small.map(|row| row.name.as_ptr().addr()).collect();
    let extent = addresses.iter().max().unwrap() - addresses.iter().min().unwrap();
    assert!(extent < 64 << 10, "{extent}");
}

#[test]
fn fences_are_counted_as_by_a_binary_search() {
    for length in 0..70 {
        let fences: Vec<u128> = (0..length).map(|it| it / 2 * 2 + 1).collect();
        for wanted in 0..length + 3 {
            let expected = fences.partition_point(|it| *it <= wanted);
            assert_eq!(count_up_to(&fences, wanted), expected);
        }
    }
}

#[test]
fn an_idle_actor_holds_nothing_but_the_hubs_segments() {
    let mut prng = Prng::from_seed(1);
    let (mut hub, mut actor) = (Table::new(1), Table::new(1));
    for step in 1..2_000 {
        let change = draw_change(&mut prng, step, 1);
        hub.apply(change.clone(), step);
        actor.apply(change, 0);
    }
    for _ in 0..10 {
        hub.pack_some(1);
    }
    let mut adoption = Adoption::from(hub.segments());
    while actor.adopt(&mut adoption).is_some() {}
    assert!(hub.partitions().count() > 20);
    assert_eq!(hub.partitions().count(), actor.partitions().count());
    for (left, right) in hub.partitions().zip(actor.partitions()) {
        assert!(Arc::ptr_eq(&left.segment, &right.segment));
        assert_eq!((left.waste, right.waste), (0, 0));
    }
}

#[test]
fn the_segments_of_dropped_keys_are_released() {
    let (mut prng, mut table) = (Prng::from_seed(2), Table::new(2));
    for step in 1..2_000 {
        table.apply(draw_change(&mut prng, step, 10), 0);
    }
    table.publish_all();
    let tombstones: Vec<_> = table.feed(0).map(|(_, row)| row.to_change()).collect();
    for tombstone in &tombstones {
        assert!(table.drop_deleted(&tombstone.key, tombstone.entry.stamp));
    }
    table.pack_all();
    assert!(table.is_empty());
    assert_eq!(table.partitions().count(), Space::ALL.len());
}
