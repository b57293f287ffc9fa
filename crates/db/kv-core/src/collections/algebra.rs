//! Unions, intersections and differences of sets and sorted sets.
//!
//! One implementation serves both types: the members of a set have the score 1.

mod input;

use core::ops::Range;

use self::Operator::{Difference, Intersection, Union};
use self::input::Input;
use super::arguments::{at_least, key_count};
use super::budget::Budget;
use super::dictionary::Dictionary;
use super::members::Members;
use super::sample::pairs_if;
use super::{
    Args, Collection, Done, Failure, Group, KeySpec, Keyspace, Op, Output, integer, is, sorted_sets,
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

/// With a limit, an intersection begins with this many members, and then doubles their number.
const CHUNK_ELEMENTS: u64 = 128;

/// A difference counts the inputs that are this many times smaller than its first as read once,
/// instead of counting a lookup of every member in each of them.
const SMALL_INPUT_RATIO: u64 = 16;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Operator {
    Union,
    Intersection,
    Difference,
}

/// An operator with its operands and options.
struct Expression {
    operator: Operator,
    /// Never empty. Each has a weight.
    inputs: Vec<(Input, f64)>,
    aggregate: fn(f64, f64) -> f64,
    /// [`Self::count`] ends at this many members; 0 means no limit.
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
        self.sort_inputs(keyspace);
        match self.operator {
            Union => self.unite(keyspace),
            Intersection | Difference => self.filter(keyspace, 0..u64::MAX, &mut Budget::default()),
        }
    }

    /// The size of an intersection, up to the limit.
    fn count(&mut self, keyspace: &mut Keyspace<'_>) -> Result<u64, Failure> {
        if self.limit == 0 {
            return Ok(self.evaluate(keyspace)?.len() as u64);
        }
        self.sort_inputs(keyspace);
        let (mut count, mut chunk, mut budget) = (0, 0..CHUNK_ELEMENTS, Budget::default());
        while count < self.limit && chunk.start < self.inputs[0].0.positions(keyspace) {
            count += self.filter(keyspace, chunk.clone(), &mut budget)?.len() as u64;
            chunk = chunk.end..2 * chunk.end;
        }
        Ok(count.min(self.limit))
    }

    /// An intersection begins with its smallest input. Sums are rounded in this order in Redis.
    fn sort_inputs(&mut self, keyspace: &Keyspace<'_>) {
        if self.operator != Difference {
            self.inputs.sort_by_key(|(input, _)| input.len(keyspace));
        }
    }

    fn unite(&self, keyspace: &mut Keyspace<'_>) -> Result<Members, Failure> {
        let (mut members, mut budget) = (Members::default(), Budget::default());
        for (input, _) in &self.inputs {
            budget.spend(input.len(keyspace), 0)?;
        }
        for (input, weight) in &self.inputs {
            input.read(keyspace, (0..u64::MAX, *weight), &mut members, &mut budget)?;
        }
        members.unite(self.aggregate);
        if !members.are_built_in_bulk(keyspace) {
            members.sort_by_name();
        }
        Ok(members)
    }

    /// The members at some positions of the first input that all others have, or that none has.
    fn filter(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        positions: Range<u64>,
        budget: &mut Budget,
    ) -> Result<Members, Failure> {
        let (mut members, (first, weight)) = (Members::default(), self.inputs[0]);
        let mut small_len_max = None;
        if self.operator == Difference && keyspace.rules().reads_small_inputs_once() {
            small_len_max = Some(first.len(keyspace) / SMALL_INPUT_RATIO);
        }
        let small = self.inputs.extract_if(1.., |it| Some(it.0.len(keyspace)) <= small_len_max);
        let small: Vec<_> = small.collect();
        // Each member of the first input that no small one has is counted below.
        let excluded_max = small.iter().map(|it| it.0.len(keyspace)).sum();
        let len = first.len(keyspace).min(positions.end - positions.start);
        Budget::default().spend(len.saturating_sub(excluded_max), 0)?;
        budget.spend(excluded_max, 0)?;
        first.read(keyspace, (positions, weight), &mut members, budget)?;
        members.sort_by_hash();
        for (input, _) in small {
            input.scan(keyspace, 0..u64::MAX, |name, _| {
                members.search(name).into_iter().for_each(|it| it.is_found = true);
                budget.spend(0, name.bytes.len()).is_ok()
            })?;
            budget.check()?;
        }
        members.list.retain(|it| !it.is_found);
        budget.spend(members.len() as u64, 0)?;
        for (input, weight) in &self.inputs[1..] {
            if members.list.is_empty() {
                break;
            }
            budget.spend(members.len() as u64, 0)?;
            input.find(keyspace, &mut members, |it, score| {
                (it.is_found, it.score) = (true, (self.aggregate)(it.score, score * weight));
            })?;
            let keeps_found = self.operator == Intersection;
            members.list.retain_mut(|it| core::mem::take(&mut it.is_found) == keeps_found);
        }
        members.sort_by_arrival();
        Ok(members)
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
        members.fill_set(keyspace, Dictionary(set))?;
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
    out.count(expression.count(keyspace)?);
    Ok(())
}

fn zintercard(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let words = (args[0], &args[1..]);
    let mut expression = Expression::parse(keyspace, Intersection, words, &["LIMIT"])?;
    out.count(expression.count(keyspace)?);
    Ok(())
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
    members.sort_by_score();
    out.begin(pairs_if(expression.with_scores));
    for (member, score) in members.iter() {
        out.bulk(member);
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
    if !members.are_built_in_bulk(keyspace) {
        members.sort_by_score();
    }
    let event = match by {
        Union => "zunionstore",
        Intersection => "zinterstore",
        Difference => "zdiffstore",
    };
    sorted_sets::store(keyspace, args[1], event, members, out)
}
