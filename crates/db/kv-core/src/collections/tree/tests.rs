//! Single-descent edits against the general splice.

use core::convert::Infallible;
use std::collections::BTreeMap;
use std::sync::Arc;

use stdx::Prng;

use crate::allowance::Allowance;
use crate::batch::Rules;
use crate::collections::{Done, Keyspace, Map, is_reserved, transact};
use crate::execution::Execution;
use crate::limits::VALUE_BYTES_MAX;
use crate::opcode::{Found, Records};
use crate::{ClusterTime, Kind, MapTable, Table};

fn on_map(table: &mut MapTable, work: impl FnMut(&mut Keyspace<'_>, Map) -> Done) {
    on_map_under(Rules::BoundedCleanup, table, work);
}

fn on_map_under(
    rules: Rules,
    table: &mut MapTable,
    mut work: impl FnMut(&mut Keyspace<'_>, Map) -> Done,
) {
    let mut execution = Execution {
        table,
        time: ClusterTime::default(),
        versions: &mut None,
        locks: &mut Arc::default(),
        allowance: &mut Allowance::new(rules),
        wanted: true,
    };
    let Ok(writes) = transact(&mut execution, &mut |keyspace| {
        let collection = keyspace.open_or_create(b"key", Kind::Stream)?;
        // Marks the head as written, which using its tree directly does not.
        keyspace.set_header(collection, b"")?;
        work(keyspace, collection.map(0))
    });
    let Ok(()) = writes.unwrap().apply(&mut execution);
}

fn expect<'k>(keyspace: &mut Keyspace<'_>, map: Map, keys: impl Iterator<Item = &'k Vec<u8>>) {
    keyspace.look_ahead(b"key", |_, _, lookahead| {
        keys.for_each(|key| assert!(lookahead.expect(map, &[], key)));
    });
}

/// Sizes that fill nodes by count or by bytes, and elements that need a leaf of their own.
fn random_value(prng: &mut Prng, seed: u64) -> Vec<u8> {
    let len_max = match prng.below(100) {
        0 => 2_000,
        _ if seed.is_multiple_of(2) => 3,
        _ => 200,
    };
    vec![7; prng.index(len_max)]
}

#[test]
fn edits_by_key_leave_the_pages_of_the_general_splice() {
    for (seed, shared) in [(0, 0), (1, 0), (2, 61), (3, 70)] {
        let (mut fast, mut general) = (MapTable::default(), MapTable::default());
        let (mut prng, mut model) = (Prng::from_seed(seed), BTreeMap::new());
        for round in 0..160 {
            let mut edits = Vec::new();
            for _ in 0..40 {
                let mut key = vec![b'k'; shared];
                key.extend(prng.below(4_000).to_string().bytes());
                let is_put = prng.chance(if round < 70 { 95 } else { 5 }, 100);
                let next = model.range(key.clone()..).next().map(|(key, ())| key);
                let key = next.filter(|_| !is_put).cloned().unwrap_or(key);
                let existed = match is_put {
                    true => model.insert(key.clone(), ()).is_some(),
                    false => model.remove(&key).is_some(),
                };
                edits.push((key, is_put.then(|| random_value(&mut prng, seed)), existed));
            }
            on_map(&mut fast, |keyspace, map| {
                for (nth, (key, value, existed)) in edits.iter().enumerate() {
                    if prng.chance(1, 15) {
                        let keys = edits[nth..].iter().map(|it| &it.0);
                        expect(keyspace, map, keys.filter(|_| prng.chance(9, 10)));
                    }
                    assert_eq!(keyspace.contains(map, key)?, *existed);
                    match value {
                        Some(value) => assert_ne!(keyspace.put(map, key, value)?, *existed),
                        None => assert_eq!(keyspace.remove(map, key)?, *existed),
                    }
                }
                Ok(())
            });
            on_map(&mut general, |keyspace, map| {
                for (key, value, existed) in edits.iter().filter(|it| it.1.is_some() || it.2) {
                    let (rank, _) = keyspace.rank(map, key)?;
                    let element = value.as_deref().map(|value| (&key[..], value));
                    let ranks = rank..rank + u64::from(*existed);
                    keyspace.tree(map)?.splice_range(ranks, element)?;
                }
                Ok(())
            });
            assert!(fast == general, "seed {seed}, round {round}");
        }
    }
}

#[test]
fn long_elements_among_short_ones_match_a_model_and_leave_no_pieces_behind() {
    let long: Vec<u8> = (0..=250).cycle().take(VALUE_BYTES_MAX + 64).collect();
    let (mut table, mut model) = (MapTable::default(), BTreeMap::<[u8; 1], &[u8]>::new());
    let mut prng = Prng::from_seed(1);
    on_map_under(Rules::RecentRemovals, &mut table, |keyspace, map| {
        assert!(keyspace.put(map, b"k", &long).is_err());
        Ok(())
    });
    for _ in 0..150 {
        let key = [prng.below(12).to_le_bytes()[0]];
        let value = match prng.below(8) {
            0 => Some(&long[prng.index(64)..]),
            1 | 2 => None,
            _ => Some(&long[..prng.index(600)]),
        };
        let by_rank = prng.chance(1, 2);
        on_map_under(Rules::Level12, &mut table, |keyspace, map| {
            assert!(keyspace.get(map, &key)?.as_deref() == model.get(&key).copied());
            let rank = model.range(..key).count() as u64;
            match value {
                Some(value) if !by_rank => keyspace.put(map, &key, value).map(drop),
                Some(value) if model.contains_key(&key) => keyspace.set_at(map, rank, &key, value),
                Some(value) => keyspace.insert_at(map, rank, &key, value),
                None => keyspace.remove(map, &key).map(drop),
            }
        });
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
        let lengths = || table.0.values().map(|(_, value)| value.len());
        assert!(lengths().all(|it| it <= VALUE_BYTES_MAX));
        let surplus = lengths().sum::<usize>() - model.values().map(|it| it.len()).sum::<usize>();
        assert!(surplus < 1_024, "{surplus} bytes belong to no element");
    }
}

/// Counts the pages that are read one at a time.
struct Counted<'t>(&'t MapTable, usize);

impl Records for Counted<'_> {
    type Error = Infallible;

    fn time(&self) -> ClusterTime {
        ClusterTime::default()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Infallible> {
        self.1 += usize::from(is_reserved(key));
        Ok(self.0.0.get(key).map(|(meta, value)| (*meta, value.clone().into())))
    }

    fn peek_pages(&self, keys: &[&[u8]], visit: &mut dyn FnMut(Option<&[u8]>)) {
        self.0.peek_pages(keys, visit);
    }
}

#[test]
fn a_simple_edit_of_an_expected_key_reads_no_page_on_its_own() {
    let (mut table, key) = (MapTable::default(), |nth| format!("{nth:060}").into_bytes());
    on_map(&mut table, |keyspace, map| {
        (0..1_000).try_for_each(|nth| keyspace.put(map, &key(nth), b"a").map(drop))
    });
    let keys = [key(101), key(501), key(901)];
    let reads = [0, keys.len()].map(|expected| {
        let mut counted = Counted(&table, 0);
        let Ok(writes) = transact(&mut counted, &mut |keyspace| {
            let map = keyspace.open_or_create(b"key", Kind::Stream)?.map(0);
            expect(keyspace, map, keys[..expected].iter());
            keys.iter().try_for_each(|key| keyspace.put(map, key, b"b").map(drop))
        });
        assert!(writes.is_ok());
        counted.1
    });
    assert_eq!(reads, [2 * keys.len(), 0]);
}

#[test]
fn edits_by_rank_leave_the_pages_of_the_general_splice() {
    for seed in 0..4 {
        let (mut fast, mut general) = (MapTable::default(), MapTable::default());
        let (mut prng, mut len) = (Prng::from_seed(seed), 0);
        for round in 0..150 {
            let mut edits = Vec::new();
            for _ in 0..100 {
                let places = [0, len, len.max(1) - 1, prng.below(len + 1)];
                let start = places[prng.index(if seed < 2 { 3 } else { 4 })];
                let is_put = prng.chance(if round < 70 { 95 } else { 5 }, 100);
                let end = len.min(start + u64::from(!is_put || prng.chance(1, 10)));
                len = len + u64::from(is_put) - (end - start);
                edits.push((start..end, is_put.then(|| random_value(&mut prng, seed))));
            }
            edits.retain(|(ranks, value)| value.is_some() || !ranks.is_empty());
            for (table, is_fast) in [(&mut fast, true), (&mut general, false)] {
                on_map(table, |keyspace, map| {
                    for (ranks, value) in &edits {
                        let element = value.as_deref().map(|value| (&b""[..], value));
                        match is_fast {
                            true => keyspace.tree(map)?.splice(ranks.clone(), element)?,
                            false => keyspace.tree(map)?.splice_range(ranks.clone(), element)?,
                        }
                    }
                    assert_eq!(keyspace.len(map), len);
                    Ok(())
                });
            }
            assert!(fast == general, "seed {seed}, round {round}");
        }
    }
}
