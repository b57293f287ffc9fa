//! Unions, intersections and differences of sets and sorted sets.
//!
//! One implementation serves both types: the members of a set have the score 1.

use core::cmp::Ordering;
use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

use self::Operator::{Difference, Intersection, Union};
use super::arguments::{at_least, key_count};
use super::budget::Budget;
use super::dictionary::Dictionary;
use super::sample::pairs_if;
use super::sorted_set::SortedSet;
use super::{
    Args, Collection, Direction, Done, Failure, Group, KeySpec, Keyspace, Op, Output, integer, is,
    sets, sorted_sets,
};
use crate::number::parse_f64;
use crate::value::Kind;

const ALL: KeySpec = KeySpec::Range(1, -1);
const COUNTED: KeySpec = KeySpec::Counted(1);
const TARGET_AND_COUNTED: KeySpec = KeySpec::Counted(2);

#[rustfmt::skip]
pub(super) const SET_OPS: &[Op] = &[
    Op::read(320, "sunion", -2, |k, a, o| read_set(k, a, o, Union)).keys(ALL),
    Op::read(321, "sinter", -2, |k, a, o| read_set(k, a, o, Intersection)).keys(ALL),
    Op::read(322, "sdiff", -2, |k, a, o| read_set(k, a, o, Difference)).keys(ALL),
    Op::write(323, "sunionstore", -3, |k, a, o| store_set(k, a, o, Union)).keys(ALL),
    Op::write(324, "sinterstore", -3, |k, a, o| store_set(k, a, o, Intersection)).keys(ALL),
    Op::write(325, "sdiffstore", -3, |k, a, o| store_set(k, a, o, Difference)).keys(ALL),
    Op::read(326, "sintercard", -3, sintercard).keys(COUNTED),
];

#[rustfmt::skip]
pub(super) const SORTED_SET_OPS: &[Op] = &[
    Op::read(440, "zunion", -3, |k, a, o| read_sorted(k, a, o, Union)).keys(COUNTED),
    Op::read(441, "zinter", -3, |k, a, o| read_sorted(k, a, o, Intersection)).keys(COUNTED),
    Op::read(442, "zdiff", -3, |k, a, o| read_sorted(k, a, o, Difference)).keys(COUNTED),
    Op::write(443, "zunionstore", -4, |k, a, o| store_sorted(k, a, o, Union))
        .keys(TARGET_AND_COUNTED),
    Op::write(444, "zinterstore", -4, |k, a, o| store_sorted(k, a, o, Intersection))
        .keys(TARGET_AND_COUNTED),
    Op::write(445, "zdiffstore", -4, |k, a, o| store_sorted(k, a, o, Difference))
        .keys(TARGET_AND_COUNTED),
    Op::read(446, "zintercard", -3, zintercard).keys(COUNTED),
];

/// The members that are read at a time, between lookups in other inputs.
const CHUNK_ELEMENTS: u64 = 128;

/// A difference reads the inputs that are this many times smaller than its first, instead of
/// looking up every member in each of them.
const SMALL_INPUT_RATIO: u64 = 16;

type Members = Vec<(Vec<u8>, f64)>;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Operator {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy)]
enum Input {
    Absent,
    Set(Dictionary),
    Sorted(SortedSet),
}

impl Input {
    fn open_set(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Self, Failure> {
        Ok(sets::open(keyspace, key)?.map_or(Self::Absent, Self::Set))
    }

    fn open_either(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Self, Failure> {
        match keyspace.kind(key)? {
            Some(Kind::Set) => Self::open_set(keyspace, key),
            _ => Ok(SortedSet::open(keyspace, key)?.map_or(Self::Absent, Self::Sorted)),
        }
    }

    fn len(self, keyspace: &Keyspace<'_>) -> u64 {
        match self {
            Self::Absent => 0,
            Self::Set(set) => set.len(keyspace),
            Self::Sorted(set) => set.len(keyspace),
        }
    }

    fn score(self, keyspace: &mut Keyspace<'_>, member: &[u8]) -> Result<Option<f64>, Failure> {
        match self {
            Self::Absent => Ok(None),
            Self::Set(set) => Ok(set.contains(keyspace, member)?.then_some(1.0)),
            Self::Sorted(set) => set.score(keyspace, member),
        }
    }

    fn read(
        self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        budget: &mut Budget,
    ) -> Result<Members, Failure> {
        let mut members = Vec::new();
        let mut keep = |member: &[u8], score| {
            members.push((member.to_vec(), score));
            budget.spend(0, member.len()).is_ok()
        };
        match self {
            Self::Absent => {}
            Self::Set(set) => set.scan(keyspace, ranks, |member, _| keep(member, 1.0))?,
            Self::Sorted(set) => set.scan(keyspace, ranks, Direction::Forward, keep)?,
        }
        budget.check().map(|()| members)
    }
}

/// An operator with its operands and options.
struct Expression {
    operator: Operator,
    /// Never empty. Each has a weight.
    inputs: Vec<(Input, f64)>,
    aggregate: fn(f64, f64) -> f64,
    /// An intersection or difference ends with this many members; 0 means no limit.
    limit: u64,
    with_scores: bool,
}

impl Expression {
    fn new(
        keyspace: &mut Keyspace<'_>,
        operator: Operator,
        keys: &Args<'_>,
        open: fn(&mut Keyspace<'_>, &[u8]) -> Result<Input, Failure>,
    ) -> Result<Self, Failure> {
        let inputs = keys.iter().map(|key| Ok((open(keyspace, key)?, 1.0)));
        Ok(Self {
            operator,
            inputs: inputs.collect::<Result<_, Failure>>()?,
            aggregate: sum,
            limit: 0,
            with_scores: false,
        })
    }

    /// Parses a command on sorted sets from its number of keys on. It has only these `options`.
    fn parse(
        keyspace: &mut Keyspace<'_>,
        operator: Operator,
        (name, words): (&[u8], &Args<'_>),
        options: &[&str],
    ) -> Result<Self, Failure> {
        let Ok(count @ 1..) = usize::try_from(integer(words[0])?) else {
            let name = name.escape_ascii();
            return Err(Failure::new(format!(
                "ERR at least 1 input key is needed for '{name}' command"
            )));
        };
        let (keys, mut rest) = words[1..].split_at_checked(count).ok_or(Failure::SYNTAX)?;
        let mut expression = Self::new(keyspace, operator, keys, Input::open_either)?;
        while let Some(word) = rest.split_off_first() {
            let mut values = |count| rest.split_off(..count).ok_or(Failure::SYNTAX);
            match options.iter().copied().find(|option| is(word, option)) {
                Some("WITHSCORES") => expression.with_scores = true,
                Some("LIMIT") => expression.limit = parse_limit(values(1)?[0])?,
                Some(_) if operator == Difference => return Err(Failure::SYNTAX),
                Some("AGGREGATE") => expression.aggregate = parse_aggregate(values(1)?[0])?,
                Some(_) => {
                    let refusal = Failure::fixed("ERR weight value is not a float");
                    for ((_, weight), text) in expression.inputs.iter_mut().zip(values(count)?) {
                        *weight = parse_f64(text).ok_or_else(|| refusal.clone())?;
                    }
                }
                None => return Err(Failure::SYNTAX),
            }
        }
        Ok(expression)
    }

    fn evaluate(&mut self, keyspace: &mut Keyspace<'_>) -> Result<Members, Failure> {
        // An intersection reads only its smallest input. Sums are rounded in this order in Redis.
        if self.operator != Difference {
            self.inputs.sort_by_key(|(input, _)| input.len(keyspace));
        }
        match self.operator {
            Union => self.unite(keyspace),
            Intersection | Difference => self.filter_first(keyspace),
        }
    }

    fn unite(&self, keyspace: &mut Keyspace<'_>) -> Result<Members, Failure> {
        let (mut scores, mut budget) = (BTreeMap::new(), Budget::default());
        for (input, _) in &self.inputs {
            budget.spend(input.len(keyspace), 0)?;
        }
        for (input, weight) in &self.inputs {
            for (member, score) in input.read(keyspace, 0..u64::MAX, &mut budget)? {
                let score = zero_if_nan(score * weight);
                let combine = |total: &mut f64| *total = (self.aggregate)(*total, score);
                scores.entry(member).and_modify(combine).or_insert(score);
            }
        }
        Ok(scores.into_iter().collect())
    }

    /// Keeps the members of the first input that all others have, or that none has.
    fn filter_first(&mut self, keyspace: &mut Keyspace<'_>) -> Result<Members, Failure> {
        let (mut kept, mut budget) = (Vec::new(), Budget::default());
        let excluded = self.take_small_inputs(keyspace, &mut budget)?;
        let ((first, weight), mut start) = (self.inputs[0], 0);
        while start < first.len(keyspace) {
            let chunk = first.read(keyspace, start..start + CHUNK_ELEMENTS, &mut budget)?;
            start += CHUNK_ELEMENTS;
            for (member, score) in chunk.into_iter().filter(|it| !excluded.contains(&it.0)) {
                let score = zero_if_nan(score * weight);
                let score = self.test(keyspace, &member, score, &mut budget)?;
                kept.extend(score.map(|score| (member, score)));
                if self.limit > 0 && kept.len() as u64 == self.limit {
                    return Ok(kept);
                }
            }
        }
        Ok(kept)
    }

    /// Removes the small inputs of a difference, and returns their members.
    fn take_small_inputs(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        budget: &mut Budget,
    ) -> Result<BTreeSet<Vec<u8>>, Failure> {
        let mut members = BTreeSet::new();
        if self.operator == Difference && keyspace.rules().reads_small_inputs_once() {
            let len_max = self.inputs[0].0.len(keyspace) / SMALL_INPUT_RATIO;
            let small = self.inputs.extract_if(1.., |it| it.0.len(keyspace) <= len_max);
            let small: Vec<_> = small.collect();
            for (input, _) in small {
                budget.spend(input.len(keyspace), 0)?;
                let read = input.read(keyspace, 0..u64::MAX, budget)?;
                members.extend(read.into_iter().map(|(member, _)| member));
            }
        }
        Ok(members)
    }

    /// The final score of a member of the first input, if it is in the result.
    fn test(
        &self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
        mut total: f64,
        budget: &mut Budget,
    ) -> Result<Option<f64>, Failure> {
        budget.spend(1, 0)?;
        for (input, weight) in &self.inputs[1..] {
            budget.spend(1, 0)?;
            match (self.operator, input.score(keyspace, member)?) {
                (Difference, None) => {}
                (Difference, Some(_)) | (_, None) => return Ok(None),
                (_, Some(score)) => total = (self.aggregate)(total, score * weight),
            }
        }
        Ok(Some(total))
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn sum(total: f64, score: f64) -> f64 {
    zero_if_nan(total + score)
}

fn parse_aggregate(word: &[u8]) -> Result<fn(f64, f64) -> f64, Failure> {
    // `f64::min` may return either zero, and replicas must agree.
    if is(word, "SUM") {
        Ok(sum)
    } else if is(word, "MIN") {
        Ok(|total, score| if score < total { score } else { total })
    } else if is(word, "MAX") {
        Ok(|total, score| if score > total { score } else { total })
    } else {
        Err(Failure::SYNTAX)
    }
}

fn parse_limit(text: &[u8]) -> Result<u64, Failure> {
    at_least(0, text, "ERR LIMIT can't be negative")
}

/// Prepares a key for a result of `len` elements, emits the event and writes the reply. An empty
/// result deletes the key instead.
pub(super) fn target(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    kind: Kind,
    (class, event): (u8, &'static str),
    len: usize,
    out: &mut Output,
) -> Result<Option<Collection>, Failure> {
    out.count(len as u64);
    if len > 0 {
        keyspace.notify(class, event, key);
        return keyspace.create(key, kind).map(Some);
    }
    if keyspace.delete(key)? {
        keyspace.notify(b'g', "del", key);
    }
    Ok(None)
}

fn read_set(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, by: Operator) -> Done {
    let members = Expression::new(keyspace, by, &args[1..], Input::open_set)?.evaluate(keyspace)?;
    out.begin(Group::Set);
    members.iter().for_each(|(member, _)| out.bulk(member));
    out.end();
    Ok(())
}

fn store_set(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, by: Operator) -> Done {
    let members = Expression::new(keyspace, by, &args[2..], Input::open_set)?.evaluate(keyspace)?;
    let event = match by {
        Union => "sunionstore",
        Intersection => "sinterstore",
        Difference => "sdiffstore",
    };
    if let Some(set) = target(keyspace, args[1], Kind::Set, (b's', event), members.len(), out)? {
        for (member, _) in &members {
            sets::add(keyspace, Dictionary(set), member)?;
        }
    }
    Ok(())
}

fn sintercard(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let refusal = Failure::fixed("ERR Number of keys can't be greater than number of args");
    let (keys, options) = args[2..].split_at_checked(key_count(args[1])?).ok_or(refusal)?;
    let mut limit = 0;
    for option in options.chunks(2) {
        match option {
            [word, value] if is(word, "LIMIT") => limit = parse_limit(value)?,
            _ => return Err(Failure::SYNTAX),
        }
    }
    let mut expression = Expression::new(keyspace, Intersection, keys, Input::open_set)?;
    expression.limit = limit;
    out.count(expression.evaluate(keyspace)?.len() as u64);
    Ok(())
}

fn zintercard(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let words = (args[0], &args[1..]);
    let mut expression = Expression::parse(keyspace, Intersection, words, &["LIMIT"])?;
    out.count(expression.evaluate(keyspace)?.len() as u64);
    Ok(())
}

fn sort_by_score(members: &mut Members) {
    members.sort_unstable_by(|(a, a_score), (b, b_score)| {
        let by_score = a_score.partial_cmp(b_score).unwrap_or(Ordering::Equal);
        by_score.then_with(|| a.cmp(b))
    });
}

fn read_sorted(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
    by: Operator,
) -> Done {
    let options = ["WEIGHTS", "AGGREGATE", "WITHSCORES"];
    let mut expression = Expression::parse(keyspace, by, (args[0], &args[1..]), &options)?;
    let mut members = expression.evaluate(keyspace)?;
    sort_by_score(&mut members);
    out.begin(pairs_if(expression.with_scores));
    for (member, score) in members {
        out.bulk(&member);
        if expression.with_scores {
            out.double(score);
        }
    }
    out.end();
    Ok(())
}

fn store_sorted(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
    by: Operator,
) -> Done {
    let options = ["WEIGHTS", "AGGREGATE"];
    let mut expression = Expression::parse(keyspace, by, (args[0], &args[2..]), &options)?;
    let mut members = expression.evaluate(keyspace)?;
    sort_by_score(&mut members);
    let event = match by {
        Union => "zunionstore",
        Intersection => "zinterstore",
        Difference => "zdiffstore",
    };
    sorted_sets::store(keyspace, args[1], event, &members, out)
}
