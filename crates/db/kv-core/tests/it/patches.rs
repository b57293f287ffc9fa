//! The history of large strings that are changed in place, against copies of their values.

use bytes::BytesMut;
use kv_core::command::AppendReturning;
use kv_core::{
    Change, Command, Deadline, ExpireCondition, History, Recorded, Recording, Table, begin_payload,
};
use stdx::{ByteSize, LogIndex, Prng};

use crate::calls::{Replica, call};

struct Watched {
    replica: Replica,
    changes: Recording,
    history: History,
}

impl Watched {
    fn new(history_bytes: ByteSize) -> Self {
        Self {
            replica: Replica::default(),
            changes: Recording::default(),
            history: History::new(history_bytes, LogIndex::ZERO),
        }
    }

    /// Applies an entry. Returns the value of `key` after each command that changed it.
    fn apply(&mut self, commands: &[(&[u8], Command<'_>)], copies: bool) -> Vec<Vec<u8>> {
        let Replica(machine, table) = &mut self.replica;
        let changes = &mut self.changes;
        let (mut table, mut entry) = (Recorded { table, changes }, BytesMut::new());
        begin_payload(&mut entry, machine.now_ms() + 1);
        machine.apply_entry(&mut table, &entry, None).unwrap();
        let mut values = Vec::new();
        for (key, command) in commands {
            let key = table.key(key);
            let Ok(old) = table.get(key).map(|it| it.map(|it| it.meta.version));
            let Ok(_) = machine.execute(&mut table, command, false);
            let Ok(new) = table.get(key);
            let new = new.filter(|it| copies && Some(it.meta.version) != old);
            values.extend(new.map(|it| it.value.to_vec()));
        }
        let effects = self.changes.finish(self.history.next(), (false, false));
        self.history.record(&effects);
        values
    }

    fn values_since(&self, from: LogIndex) -> Vec<Vec<u8>> {
        let revisions = self.history.since(from, usize::MAX).unwrap().revisions;
        let changes = revisions.iter().flat_map(|it| Change::all(&it.changes));
        let values = changes.filter_map(|change| match change {
            Change::Put { value, .. } => Some(value.to_vec()),
            _ => None,
        });
        values.collect()
    }
}

const fn append<'a>(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
    Command::Append { key, value, returning: AppendReturning::NewLength }
}

#[test]
fn an_append_retains_little_however_long_the_string_is() {
    let mut watched = Watched::new(ByteSize::mib(64));
    watched.apply(&[(b"log", append(b"log", &vec![b'x'; 250_000]))], false);
    for _ in 0..500 {
        watched.apply(&[(b"log", append(b"log", b"line"))], false);
    }
    assert!(watched.history.bytes() < 3 * 250_000);
    let last = watched.values_since(LogIndex::new(501));
    assert!(last == [[vec![b'x'; 250_000], b"line".repeat(500)].concat()]);
}

#[test]
fn new_deadlines_retain_one_copy_of_each_of_many_strings() {
    let mut watched = Watched::new(ByteSize::mib(64));
    let keys = Vec::from_iter((0..1_500_u32).map(u32::to_le_bytes));
    watched
        .apply(&Vec::from_iter(keys.iter().map(|key| (&key[..], append(key, &[7; 8_000])))), false);
    for round in 1..=5 {
        let (deadline, condition) = (Deadline::After(round * 1_000), ExpireCondition::Always);
        let expiries =
            keys.iter().map(|key| (&key[..], Command::Expire { key, deadline, condition }));
        watched.apply(&expiries.collect::<Vec<_>>(), false);
    }
    assert!(watched.history.bytes() < 1_500 * 8_000 * 5 / 2);
    assert!(watched.values_since(LogIndex::new(6)) == vec![vec![7; 8_000]; 1_500]);
}

#[test]
fn only_the_values_under_a_prefix_are_built() {
    let mut watched = Watched::new(ByteSize::mib(1));
    let (long, keys) = ([7; 5_000], [&b"ax"[..], b"bx"]);
    watched.apply(&keys.map(|key| (key, append(key, &long))), false);
    watched.apply(&keys.map(|key| (key, append(key, b"!"))), false);
    for (prefix, lengths) in [(None, [0, 0]), (Some(&b"b"[..]), [0, 5_001])] {
        let piece = watched.history.unresolved_since(LogIndex::new(2), usize::MAX);
        let piece = piece.unwrap();
        assert!(piece.lacks_values());
        let revisions = piece.resolve_under(prefix).unwrap().revisions;
        let found = Change::all(&revisions[0].changes).map(|change| match change {
            Change::Put { value, .. } => value.len(),
            other => panic!("{other:?}"),
        });
        assert!(found.eq(lengths), "{prefix:?}");
    }
}

#[test]
fn a_watch_gets_every_value_from_any_retained_revision() {
    let (mut prng, mut watched) = (Prng::from_seed(7), Watched::new(ByteSize::kib(60)));
    let mut expected = Vec::new();
    for round in 0..200 {
        let lines: Vec<_> = (0..=prng.below(5))
            .map(|_| {
                let (key, at) = (*prng.choose(&["a", "b"]).unwrap(), prng.below(9_000));
                let line = match prng.below(2) {
                    0 => format!("setbit {key} {} 1", at * 8),
                    _ => format!("bitfield {key} INCRBY u63 {} 77 SET u8 9 1", at * 8),
                };
                (key.as_bytes(), at, line, prng.below(40))
            })
            .collect();
        let commands = lines.iter().map(|&(key, offset, ref line, choice)| {
            let value = line.as_bytes();
            let command = match choice {
                0 => Command::Put(kv_core::Put::new(key, &[7; 5_000])),
                1 => Command::Delete { keys: vec![key] },
                2..12 => Command::SetRange { key, offset, value },
                12..20 => append(key, value),
                20..26 => {
                    let deadline = Deadline::After(1_000_000 + offset.cast_signed());
                    Command::Expire { key, deadline, condition: ExpireCondition::Always }
                }
                _ => call(line),
            };
            (key, command)
        });
        expected.push(watched.apply(&commands.collect::<Vec<_>>(), true));
        assert!(watched.history.bytes() <= 60 << 10);
        let oldest = watched.history.since(LogIndex::new(1), 0).err();
        let first = oldest.map_or(1, |gone| gone.first.get());
        let from = first + prng.below(round + 2 - first);
        let values = expected[usize::try_from(from).unwrap() - 1..].concat();
        assert!(watched.values_since(LogIndex::new(from)) == values, "{round}");
    }
}

#[test]
fn a_write_of_one_bit_retains_little_however_long_the_string_is() {
    let mut watched = Watched::new(ByteSize::mib(64));
    let lines: Vec<_> = (0..500).map(|it| format!("setbit b {it} 1")).collect();
    watched.apply(&[(b"b", call("setbit b 2000000 1"))], false);
    for line in &lines {
        watched.apply(&[(b"b", call(line))], false);
    }
    assert!(watched.history.bytes() < 3 * 250_000);
    let last = watched.values_since(LogIndex::new(501));
    assert_eq!((last[0].len(), last[0][61], last[0][62]), (250_001, 255, 240));

    watched.history.limit(ByteSize::bytes(1_000));
    watched.apply(&[(b"c", call("setbit c 0 1"))], false);
    assert!(watched.history.bytes() < 100);
}

#[test]
fn an_entry_with_too_many_versions_of_a_large_string_resets_watches() {
    let mut watched = Watched::new(ByteSize::mib(64));
    let lines: Vec<_> = (0..2_100).map(|at| format!("setbit a {} 1", (8 << 20) - at)).collect();
    let commands: Vec<_> = lines.iter().map(|it| (&b"a"[..], call(it))).collect();
    watched.apply(&commands, false);
    assert!(watched.history.since(LogIndex::new(1), 1).is_err());
}
