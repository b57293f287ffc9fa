//! Checks list-append transactions for strict serializability, by the method of Elle (Kingsbury and
//! Alvaro, VLDB 2020).
//!
//! Elements are unique and lists only grow, so a key's longest read gives the order of its
//! versions. That yields the dependencies between transactions. Together with their real-time
//! order, these must form no cycle.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::history::Outcome;

/// One operation of a transaction, on a numbered key.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Access {
    Append(u64, u64),
    /// The list is meaningful only if the outcome is `Ok`.
    Read(u64, Vec<u64>),
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Transaction {
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
    pub(super) outcome: Outcome,
    pub(super) accesses: Vec<Access>,
}

/// The kind of a violation, and the positions of the transactions that show it.
pub(super) type Anomaly = (&'static str, Vec<usize>);

/// All accesses to one key, each with the position of its transaction.
#[derive(Default)]
struct Key<'h> {
    writers: BTreeMap<u64, usize>,
    appends: BTreeMap<usize, Vec<u64>>,
    reads: Vec<(usize, &'h [u64])>,
}

pub(super) fn check(history: &[Transaction]) -> Result<(), Anomaly> {
    let mut keys = BTreeMap::<u64, Key<'_>>::new();
    for (at, transaction) in history.iter().enumerate() {
        for access in &transaction.accesses {
            let (Access::Append(key, _) | Access::Read(key, _)) = access;
            let key = keys.entry(*key).or_default();
            let own = key.appends.entry(at).or_default();
            match access {
                Access::Append(_, element) => {
                    assert_eq!(key.writers.insert(*element, at), None, "elements are unique");
                    own.push(*element);
                }
                Access::Read(_, list) if transaction.outcome == Outcome::Ok => {
                    let others = list.strip_suffix(&own[..]);
                    key.reads.push((at, others.ok_or_else(|| ("own write missed", vec![at]))?));
                }
                Access::Read(..) => {}
            }
        }
    }
    let mut edges = real_time_order(history);
    for key in keys.values() {
        dependencies(history, key, &mut edges)?;
    }
    let cycle = find_cycle(2 * history.len(), &edges);
    cycle.map_or(Ok(()), |it| {
        Err(("cycle", it.into_iter().filter(|at| *at < history.len()).collect()))
    })
}

/// Adds the write-write, write-read and read-write dependencies on one key.
fn dependencies(
    history: &[Transaction],
    key: &Key<'_>,
    edges: &mut Vec<(usize, usize)>,
) -> Result<(), Anomaly> {
    let Some(&(witness, order)) = key.reads.iter().max_by_key(|(_, list)| list.len()) else {
        return Ok(());
    };
    let mut unread = key.appends.clone();
    unread.retain(|_, elements| !elements.is_empty());
    // The writer of each element of `order`.
    let mut writers = Vec::new();
    while let rest @ [first, ..] = &order[writers.len()..] {
        let writer = *key.writers.get(first).ok_or_else(|| ("garbage read", vec![witness]))?;
        let anomaly = |kind| (kind, vec![writer, witness]);
        if history[writer].outcome == Outcome::Failed {
            return Err(anomaly("aborted read"));
        }
        let elements = unread.remove(&writer).ok_or_else(|| anomaly("duplicate write"))?;
        if !rest.starts_with(&elements) {
            return Err(anomaly("partial write"));
        }
        edges.extend(writers.last().map(|before| (*before, writer)));
        writers.extend(elements.iter().map(|_| writer));
    }
    // A writer that did not commit gets no outgoing edge, so it is in no cycle.
    let unread = Vec::from_iter(unread.into_keys());
    for &(reader, list) in &key.reads {
        if !order.starts_with(list) {
            return Err(("incompatible order", vec![reader, witness]));
        }
        let (earlier, later) = writers.split_at(list.len());
        edges.extend(earlier.last().map(|writer| (*writer, reader)));
        let next = later.get(..1).unwrap_or(&unread);
        edges.extend(next.iter().filter(|it| **it != reader).map(|writer| (reader, *writer)));
    }
    Ok(())
}

/// Orders transactions through a chain of extra vertices, one for each acknowledgement, which takes
/// a linear number of edges. A transaction with an unknown outcome may commit at any later time.
fn real_time_order(history: &[Transaction]) -> Vec<(usize, usize)> {
    let mut ended =
        Vec::from_iter((0..history.len()).filter(|at| history[*at].outcome == Outcome::Ok));
    ended.sort_by_key(|at| history[*at].end_ns);
    let instant = |nth: usize| history.len() + nth;
    let mut edges = Vec::from_iter((1..ended.len()).map(|nth| (instant(nth - 1), instant(nth))));
    edges.extend(ended.iter().enumerate().map(|(nth, at)| (*at, instant(nth))));
    for (at, transaction) in history.iter().enumerate() {
        let before = ended.partition_point(|it| history[*it].end_ns < transaction.start_ns);
        edges.extend(before.checked_sub(1).map(|nth| (instant(nth), at)));
    }
    edges
}

/// A depth-first search without recursion: paths are as long as the history.
fn find_cycle(vertices: usize, edges: &[(usize, usize)]) -> Option<Vec<usize>> {
    let mut unexplored = vec![Vec::new(); vertices];
    edges.iter().for_each(|(from, to)| unexplored[*from].push(*to));
    for root in 0..vertices {
        let (mut path, mut on_path) = (vec![root], BTreeSet::from([root]));
        while let Some(&last) = path.last() {
            match unexplored[last].pop() {
                Some(next) if on_path.insert(next) => path.push(next),
                Some(next) => return Some(path.into_iter().skip_while(|it| *it != next).collect()),
                None => {
                    on_path.remove(&last);
                    path.pop();
                }
            }
        }
    }
    None
}

mod tests {
    use stdx::Prng;

    use super::*;

    /// `;` separates transactions in real time and `|` concurrent ones. `x+1` appends, `x=12` reads
    /// 1 and 2; `?` marks an unknown outcome and `!` a failure.
    fn parse(text: &str) -> Vec<Transaction> {
        let access = |word: &str| match word.as_bytes() {
            [key, b'+', element] => Some(Access::Append((*key).into(), (*element).into())),
            [key, b'=', list @ ..] => {
                Some(Access::Read((*key).into(), list.iter().copied().map(u64::from).collect()))
            }
            _ => None,
        };
        let timed =
            (0..).zip(text.split(';')).flat_map(|(at, it)| it.split('|').map(move |it| (at, it)));
        Vec::from_iter(timed.map(|(at, text)| Transaction {
            start_ns: at,
            end_ns: at,
            outcome: match text.trim().chars().last() {
                Some('?') => Outcome::Unknown,
                Some('!') => Outcome::Failed,
                _ => Outcome::Ok,
            },
            accesses: text.split(' ').filter_map(access).collect(),
        }))
    }

    #[test]
    fn known_anomalies_are_found() {
        for (name, history, expected) in [
            ("serial", "x+1 y+1; x=1 x+2 x=12; x=12 y=1", None),
            ("concurrent", "x+1 | x= | x=1", None),
            ("late commit", "x+1 ?; x=; x=1", None),
            ("no commit", "x+1 y+1 ? | x+2 !; x= y=", None),
            ("G0", "x+1 y+1 | x+2 y+2; x=12 y=21", Some("cycle")),
            ("G1a", "x+1 ! | x=1", Some("aborted read")),
            ("G1b", "x+1 x+2 | x=1; x=12", Some("cycle")),
            ("G1c", "x+1 y=1 | y+1 x=1", Some("cycle")),
            ("read skew", "x+1 y+1 | x=1 y=", Some("cycle")),
            ("write skew", "x= y+1 | y= x+1", Some("cycle")),
            ("lost update", "x= x+1 | x= x+2; x=12", Some("cycle")),
            ("long fork", "x+1 | y+1 | x=1 y= | x= y=1", Some("cycle")),
            ("stale read", "x+1; y+1; x=; x=1", Some("cycle")),
            ("lost write", "x+1; x+2; x=2", Some("cycle")),
            ("causal reverse", "x+1; x+2; x=21", Some("cycle")),
            ("half committed", "x+1 y+1 ?; x=1; y=", Some("cycle")),
            ("future read", "x=1 x+1", Some("cycle")),
            ("split brain", "x+1 | x+2 | x=1 | x=2", Some("incompatible order")),
            ("retried", "x+1; x=11", Some("duplicate write")),
            ("reordered", "x+1 x+2; x=21", Some("partial write")),
            ("internal", "x+1 x=", Some("own write missed")),
            ("invented", "x=1", Some("garbage read")),
        ] {
            assert_eq!(check(&parse(history)).err().map(|it| it.0), expected, "{name}");
        }
        assert_eq!(check(&parse("y+1; x+1; x=")), Err(("cycle", vec![1, 2])));
    }

    /// The definition: tries every order.
    fn has_serial_order(left: &[&Transaction], lists: &[Vec<u64>; 2]) -> bool {
        let is_ok = |it: &&Transaction| it.outcome == Outcome::Ok;
        let can_be_first = |at| {
            let (mut left, mut lists) = (left.to_vec(), lists.clone());
            let first: &Transaction = left.remove(at);
            let mut fits = !left.iter().any(|it| is_ok(it) && it.end_ns < first.start_ns);
            for access in &first.accesses {
                match access {
                    Access::Append(key, element) => lists[usize::from(*key > 0)].push(*element),
                    Access::Read(key, list) => {
                        fits &= !is_ok(&first) || *list == lists[usize::from(*key > 0)];
                    }
                }
            }
            fits && first.outcome != Outcome::Failed && has_serial_order(&left, &lists)
        };
        !left.iter().any(is_ok) || (0..left.len()).any(can_be_first)
    }

    #[test]
    fn the_verdict_is_that_of_an_exhaustive_search() {
        let mut verdicts = [0; 2];
        for seed in 0..5_000 {
            let (mut prng, mut lists) = (Prng::from_seed(seed), [Vec::new(), Vec::new()]);
            let history = Vec::from_iter((0..4).map(|at| {
                let accesses = Vec::from_iter((0..=prng.below(3)).map(|nth| {
                    let key = prng.below(2);
                    let list = &mut lists[usize::from(key > 0)];
                    if prng.chance(1, 2) {
                        list.extend(prng.chance(9, 10).then_some(3 * at + nth));
                        return Access::Append(key, 3 * at + nth);
                    }
                    let length = list.len().saturating_sub(prng.chance(1, 5).into());
                    Access::Read(key, list[..length].to_vec())
                }));
                let outcomes = [Outcome::Failed, Outcome::Unknown, Outcome::Unknown];
                let outcome = outcomes.get(prng.index(12)).copied().unwrap_or(Outcome::Ok);
                let start_ns = at + prng.below(4);
                Transaction { start_ns, end_ns: start_ns + prng.below(4), outcome, accesses }
            }));
            let expected = has_serial_order(&Vec::from_iter(&history), &[Vec::new(), Vec::new()]);
            assert_eq!(check(&history).is_ok(), expected, "seed {seed}: {history:?}");
            verdicts[usize::from(expected)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 1_000), "{verdicts:?}");
    }
}
