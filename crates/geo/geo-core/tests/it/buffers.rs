//! Changes that share a block behave like separately allocated ones.

use geo_core::{
    Change, Entry, Identity, Incarnation, Key, Origin, Record, Replica, Space, Stamp, Table, Time,
    WriteBuffer,
};
use stdx::Prng;

/// Runs of one space, with rows on both sides of the limit for inline rows.
fn draw_changes(prng: &mut Prng) -> Vec<Change> {
    let mut space = Space::Value;
    let draw = |step| {
        if prng.chance(1, 40) {
            space = Space::ALL[prng.index(3)];
        }
        let length = [0, 1, 100, 100, 100, 2_030][prng.index(6)];
        let entry = Entry {
            stamp: Stamp {
                time: Time::of_millis(step + prng.below(50)),
                origin: Origin::from_raw(step),
            },
            seen: Time::of_millis(step / 2),
            value: (!prng.chance(1, 10)).then(|| vec![b'v'; length].into()),
        };
        let name = prng.below(110).to_string().into();
        Change::new(Key { space, name }, entry)
    };
    (1..400).map(draw).collect()
}

#[test]
fn buffered_changes_are_read_encoded_and_merged_like_their_originals() {
    for seed in 0..20 {
        let mut prng = Prng::from_seed(seed);
        let (originals, mut buffer) = (draw_changes(&mut prng), WriteBuffer::new());
        for (at, change) in originals.iter().enumerate() {
            match prng.below(100) {
                0 => buffer.push(change.clone()),
                1 => {
                    buffer.copy(&change.row());
                    assert_eq!(buffer.changes(), &originals[..=at]);
                }
                _ => buffer.copy(&change.row()),
            }
        }
        let changes = buffer.into_changes();
        let encode = |changes: &[Change]| {
            let record = Record { changes: changes.to_vec(), ..Record::default() };
            record.encode()
        };
        assert_eq!(encode(&changes), encode(&originals));
        let (mut table, mut expected) = (Table::new(seed), Table::new(seed));
        for (change, original) in changes.iter().zip(&originals) {
            let applied = table.apply(change.clone(), 0);
            assert_eq!(applied, expected.apply(original.clone(), 0));
            assert_eq!(**change, **original);
            assert_eq!(format!("{change:?}"), format!("{original:?}"));
        }
        assert!(table.iter().eq(expected.iter()));
    }
}

#[test]
fn a_run_of_small_rows_is_contiguous_and_a_copy_does_not_keep_it() {
    let identity = Identity::new("eu", Origin::new(Incarnation::new(1), 1), 1, 0);
    let (mut replica, mut twin) = (Replica::new(identity.clone()), Replica::new(identity));
    let (mut buffer, mut expected) = (WriteBuffer::new(), Vec::new());
    for name in ["a", "b", "c", "a", "d"] {
        let (space, value) = (Space::Value, Some("value".into()));
        let key = Key { space, name: name.into() };
        let change = twin.write(7, key, value, Time::ZERO);
        let bytes = replica.put(7, name.as_bytes(), b"value", &mut buffer);
        assert_eq!(bytes, change.bytes());
        expected.push(change);
    }
    let changes = buffer.into_changes();
    assert_eq!(changes, expected);
    let address = |change: &Change| change.row().name.as_ptr().addr();
    let block = address(&changes[0])..=address(&changes[4]);
    assert!(block.end() - block.start() <= 4 * 40, "{block:?}");
    assert!(!block.contains(&address(&changes[2].row().to_change())));
    replica.commit_all(&changes);
    assert_eq!(replica.get(b"a"), Some(&expected[3].entry));
    assert_eq!(replica.table().len(), 4);
}
