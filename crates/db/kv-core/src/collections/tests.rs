//! The storage of collections against models, and the reclamation of their pages.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use stdx::Prng;

use super::generic::estimate;
use super::{Direction, Done, Failure, Keyspace, Map, is_reserved, transact};
use crate::allowance::Allowance;
use crate::batch::Rules;
use crate::execution::Execution;
use crate::limits::ELEMENT_BYTES_MAX;
use crate::shards::{Shift, ShiftStep};
use crate::versions::Versions;
use crate::{
    Command, Deadline, ExpireCondition, Expiry, Kind, MapTable, Put, Recorded, Recording, Reply,
    ReplyError, SlotSet, StateMachine, Table, begin_payload, hash_slot,
};

const KEY: &[u8] = b"key";

#[derive(Default)]
struct Replica {
    machine: StateMachine,
    table: MapTable,
    /// Replaces the state machine's versions in [`Self::work`].
    versions: Option<Versions>,
}

impl Replica {
    /// With a list of `len` elements.
    fn with_list(len: u64) -> Self {
        let mut replica = Self::default();
        replica.on_map(KEY, |keyspace, map| {
            (0..len).try_for_each(|rank| keyspace.insert_at(map, rank, b"", &rank.to_be_bytes()))
        });
        replica
    }

    /// Returns the number of records that were written or removed.
    fn work(&mut self, mut work: impl FnMut(&mut Keyspace<'_>) -> Done) -> Result<usize, Failure> {
        let mut changes = Recording::default();
        changes.track(SlotSet::all());
        self.versions.get_or_insert_default();
        let mut execution = Execution {
            table: &mut Recorded { table: &mut self.table, changes: &mut changes },
            time: self.machine.time(),
            versions: &mut self.versions,
            locks: &mut Arc::default(),
            allowance: &mut Allowance::new(Rules::NEWEST),
            wanted: true,
        };
        let Ok(writes) = transact(&mut execution, &mut work);
        let Ok(()) = writes?.apply(&mut execution);
        Ok(changes.take_touched().keys.len())
    }

    fn on_map(
        &mut self,
        key: &[u8],
        mut work: impl FnMut(&mut Keyspace<'_>, Map) -> Done,
    ) -> usize {
        let done = self.work(|keyspace| {
            let map = keyspace.open_or_create(key, Kind::List)?.map(0);
            work(keyspace, map)
        });
        done.unwrap()
    }

    /// Applies an entry some time after the last one.
    fn apply(&mut self, after_ms: u64, command: &Command<'_>) -> Reply {
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        begin_payload(&mut entry, self.machine.now_ms() + after_ms);
        command.encode(&mut entry);
        let applied = self.machine.apply_entry(&mut self.table, &entry, Some(&mut replies));
        applied.unwrap();
        replies.remove(0)
    }

    fn pages(&self) -> usize {
        self.table.0.keys().filter(|key| is_reserved(key)).count()
    }

    /// Advances time until no page has a deadline. Returns the most pages that one entry freed.
    fn reclaim(&mut self) -> usize {
        let mut most = 0;
        while self.table.0.values().any(|(it, _)| it.kind == Kind::Page && it.expires_ms != 0) {
            let before = self.pages();
            self.apply(1, &Command::Tick);
            most = most.max(before - self.pages());
        }
        most
    }

    fn elements(&mut self, key: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        self.on_map(key, |keyspace, map| {
            keyspace.scan(map, 0..u64::MAX, Direction::Forward, |key, value| {
                found.push((key.to_vec(), value.to_vec()));
                true
            })
        });
        found
    }
}

fn random_value(prng: &mut Prng) -> Vec<u8> {
    let len_max = *prng.choose(&[4, 4, 40, 40, 40, 400, 3_000]).unwrap();
    let mut value = vec![0; prng.index(len_max)];
    prng.fill(&mut value);
    value
}

/// Short keys, and keys that share a prefix as long as a separator or end exactly there.
fn random_key(prng: &mut Prng) -> Vec<u8> {
    let mut key = vec![b'5'; *prng.choose(&[0, 0, 61, 62, 64, 200]).unwrap()];
    key.extend(prng.below(600).to_string().bytes());
    key
}

fn random_ranks(prng: &mut Prng, len: usize) -> (usize, usize) {
    let (start, width_max) = (prng.index(len + 2), *prng.choose(&[2, 8, 400]).unwrap());
    (start, start + prng.index(width_max))
}

fn assert_scan(
    (keyspace, map): (&mut Keyspace<'_>, Map),
    prng: &mut Prng,
    model: &[(&[u8], &[u8])],
) -> Done {
    let (start, end) = random_ranks(prng, model.len());
    let mut expected: Vec<_> = model.iter().take(end).skip(start).copied().collect();
    let direction = *prng.choose(&[Direction::Forward, Direction::Backward]).unwrap();
    if direction == Direction::Forward {
        expected.reverse();
    }
    keyspace.scan(map, start as u64..end as u64, direction, |key, value| {
        assert_eq!(Some((key, value)), expected.pop());
        true
    })?;
    assert_eq!((expected.len(), keyspace.len(map)), (0, model.len() as u64));
    Ok(())
}

#[test]
fn a_map_behaves_as_an_ordered_map_and_leaks_no_page() {
    for seed in 0..3 {
        let (mut replica, mut prng) = (Replica::default(), Prng::from_seed(seed));
        let mut model = BTreeMap::<Vec<u8>, Vec<u8>>::new();
        for round in 0..400 {
            let puts = if round < 250 { 90 } else { 10 };
            replica.on_map(KEY, |keyspace, map| {
                for _ in 0..prng.below(20) {
                    let key = random_key(&mut prng);
                    let rank = model.range(..key.clone()).count() as u64;
                    assert_eq!(keyspace.rank(map, &key)?, (rank, model.contains_key(&key)));
                    assert_eq!(keyspace.get(map, &key)?.as_ref(), model.get(&key));
                    if prng.chance(puts, 100) {
                        let value = random_value(&mut prng);
                        let is_new = keyspace.put(map, &key, &value)?;
                        assert_eq!(is_new, model.insert(key, value).is_none());
                    } else {
                        assert_eq!(keyspace.remove(map, &key)?, model.remove(&key).is_some());
                    }
                }
                if prng.chance(10, puts * 4) {
                    let (start, end) = random_ranks(&mut prng, model.len());
                    let keys: Vec<_> = model.keys().take(end).skip(start).cloned().collect();
                    let count = keyspace.remove_range(map, start as u64..end as u64)?;
                    assert_eq!(count, keys.len() as u64);
                    keys.iter().for_each(|key| drop(model.remove(key)));
                }
                let model: Vec<_> = model.iter().map(|(k, v)| (&k[..], &v[..])).collect();
                assert_scan((keyspace, map), &mut prng, &model)
            });
            replica.apply(1, &Command::Tick);
        }
        assert_eq!(replica.elements(KEY), Vec::from_iter(model));
        replica.on_map(KEY, |keyspace, map| keyspace.remove_range(map, 0..u64::MAX).map(drop));
        replica.reclaim();
        assert_eq!(replica.table, MapTable::default(), "seed {seed}");
    }
}

#[test]
fn a_map_behaves_as_a_list_and_leaks_no_page() {
    for seed in 0..3 {
        let (mut replica, mut prng) = (Replica::default(), Prng::from_seed(seed));
        let mut model = Vec::<Vec<u8>>::new();
        for _ in 0..300 {
            replica.on_map(KEY, |keyspace, map| {
                for _ in 0..prng.below(60) {
                    let places = [0, model.len(), prng.index(model.len() + 1)];
                    let (at, value) = (*prng.choose(&places).unwrap(), random_value(&mut prng));
                    if at < model.len() && prng.chance(1, 5) {
                        keyspace.set_at(map, at as u64, b"", &value)?;
                        model[at] = value;
                    } else {
                        keyspace.insert_at(map, at as u64, b"", &value)?;
                        model.insert(at, value);
                    }
                }
                if prng.chance(1, 4) {
                    let (start, end) = random_ranks(&mut prng, model.len());
                    keyspace.remove_range(map, start as u64..end as u64)?;
                    model.drain(start.min(model.len())..end.min(model.len()));
                }
                let model: Vec<_> = model.iter().map(|value| (&b""[..], &value[..])).collect();
                assert_scan((keyspace, map), &mut prng, &model)
            });
        }
        let values = replica.elements(KEY).into_iter().map(|(_, value)| value);
        assert!(values.eq(model));
        replica.apply(1, &Command::Delete { keys: vec![KEY] });
        replica.reclaim();
        assert_eq!(replica.table, MapTable::default(), "seed {seed}");
    }
}

#[test]
fn an_element_or_a_range_costs_a_path_of_records() {
    let mut replica = Replica::with_list(50_000);
    assert!(replica.pages() < 50_000 / 60, "appending fills the pages");
    let written = replica.on_map(KEY, |keyspace, map| keyspace.set_at(map, 25_000, b"", b"x"));
    assert_eq!(written, 2, "an inner node whose counts are unchanged is not written");
    let remove =
        |keyspace: &mut Keyspace<'_>, map| keyspace.remove_range(map, 25_000..25_001).map(drop);
    assert_eq!(replica.on_map(KEY, remove), 3);
    let trim = |keyspace: &mut Keyspace<'_>, map| keyspace.remove_range(map, 10..49_989).map(drop);
    assert!(replica.on_map(KEY, trim) < 100);
    replica.reclaim();
    assert_eq!(replica.elements(KEY).len(), 20);
    assert!(replica.pages() <= 4);
}

#[test]
fn a_queue_keeps_few_pages_and_a_small_collection_none() {
    let mut replica = Replica::with_list(300);
    for _ in 0..3_000 {
        replica.on_map(KEY, |keyspace, map| {
            keyspace.insert_at(map, 300, b"", b"job")?;
            keyspace.remove_range(map, 0..1).map(drop)
        });
        assert!(replica.pages() <= 6);
    }
    replica.on_map(KEY, |keyspace, map| keyspace.remove_range(map, 0..299).map(drop));
    assert_eq!((replica.pages(), replica.table.count()), (0, 1));
}

#[test]
fn every_way_of_losing_a_key_frees_its_pages_gradually() {
    let expire = |after_ms| Command::Expire {
        key: KEY,
        deadline: Deadline::After(after_ms),
        condition: ExpireCondition::Always,
    };
    let keeping = Put { expiry: Expiry::Keep, ..Put::new(KEY, b"string") };
    let filled = Replica::with_list(20_000).table;
    for command in [
        Command::Delete { keys: vec![KEY] },
        Command::Put(Put::new(KEY, b"string")),
        Command::Put(keeping),
        Command::MultiPut { pairs: vec![(KEY, b"string")], only_if_none_exists: false },
        Command::Rename { source: b"other", target: KEY, only_if_absent: false },
        expire(1),
        expire(-1),
    ] {
        let mut replica = Replica::default();
        replica.table.clone_from(&filled);
        replica.apply(1, &Command::Put(Put::new(b"other", b"string")));
        replica.apply(1, &command);
        replica.apply(1, &Command::Tick);
        assert!(replica.pages() > 200, "{command:?}");
        assert!(replica.reclaim() <= 65, "{command:?}");
        assert_eq!(replica.pages(), 0, "{command:?}");
    }
}

#[test]
fn renaming_and_copying_keep_the_elements_in_the_slot_of_the_key() {
    let mut replica = Replica::with_list(5_000);
    let (elements, pages) = (replica.elements(KEY), replica.pages());
    assert_eq!(replica.work(|it| it.rename(KEY, b"{key}2")), Ok(2));
    replica.work(|it| it.copy(b"{key}2", b"copy")).unwrap();
    replica.work(|it| it.rename(b"{key}2", b"moved")).unwrap();
    replica.reclaim();
    assert_eq!(replica.pages(), 2 * pages);
    for key in [&b"copy"[..], b"moved"] {
        replica.table.0.retain(|it, _| hash_slot(it) != hash_slot(KEY));
        assert_eq!(replica.elements(key), elements);
    }
}

#[test]
fn a_size_estimate_reads_no_element_after_a_long_one() {
    let (mut replica, long) = (Replica::default(), vec![0; ELEMENT_BYTES_MAX + 1]);
    replica.on_map(KEY, |keyspace, map| {
        let mut elements = (0..).zip([&b"a"[..], &long, b"b", b"c"]);
        elements.try_for_each(|(rank, value)| keyspace.insert_at(map, rank, b"", value))
    });
    let mut estimated = 0;
    replica.on_map(KEY, |keyspace, _| {
        let list = keyspace.open_or_create(KEY, Kind::List)?;
        estimate(keyspace, list).map(|bytes| estimated = bytes)
    });
    assert_eq!(estimated / long.len() as u64, 2, "half of the samples are long");
}

#[test]
fn a_failed_command_writes_nothing() {
    let mut replica = Replica::with_list(5_000);
    let before = replica.table.clone();
    let failed = replica.work(|keyspace| {
        keyspace.delete(KEY)?;
        Err(Failure::SYNTAX)
    });
    assert_eq!((failed, replica.table), (Err(Failure::SYNTAX), before));
}

#[test]
fn no_command_reaches_a_page() {
    let mut replica = Replica::with_list(500);
    let before = replica.table.clone();
    let key = &before.0.keys().find(|key| is_reserved(key)).unwrap()[..];
    for command in [
        Command::Put(Put::new(key, b"x")),
        Command::Delete { keys: vec![key] },
        Command::Get { key },
        Command::Rename { source: KEY, target: key, only_if_absent: false },
    ] {
        assert_eq!(replica.apply(1, &command), Reply::Error(ReplyError::WrongType));
    }
    assert_eq!(replica.table, before);
}

/// The slot's owner may still extend the key's TTL.
#[test]
fn a_collection_does_not_expire_while_its_slot_is_migrating() {
    let mut replica = Replica::with_list(500);
    replica.work(|it| it.set_deadline(KEY, 100)).unwrap();
    let shift = |step| Command::Shift(Box::new(Shift { id: 1, step }));
    let slots = [hash_slot(KEY)].into_iter().collect();
    assert_eq!(replica.apply(1, &shift(ShiftStep::Freeze { slots })), Reply::Ok);
    assert_eq!(replica.apply(1_000, &shift(ShiftStep::Thaw)), Reply::Ok);
    assert_eq!(replica.elements(KEY).len(), 500);
    replica.apply(1_000, &Command::Tick);
    assert_eq!(replica.table, MapTable::default());
}

#[test]
fn an_alarm_follows_its_key_and_goes_with_it() {
    let mut replica = Replica::with_list(1);
    let alarm = |replica: &mut Replica, key: &[u8], set: Option<u64>| {
        let mut found = 0;
        let done = replica.work(|keyspace| {
            let list = keyspace.open_or_create(key, Kind::List)?;
            found = keyspace.alarm(list);
            set.map_or(Ok(()), |at_ms| keyspace.set_alarm(list, at_ms))
        });
        done.map(|_| found).unwrap()
    };
    alarm(&mut replica, KEY, Some(50));
    replica.work(|it| it.rename(KEY, b"other")).unwrap();
    replica.apply(49, &Command::Tick);
    assert_eq!((alarm(&mut replica, b"other", None), replica.pages()), (50, 1));
    replica.apply(1, &Command::Tick);
    assert_eq!(alarm(&mut replica, b"other", Some(900)), 0);
    replica.apply(1, &Command::Put(Put::new(b"other", b"string")));
    assert_eq!(replica.pages(), 0);
}
