//! Uniform random choice of elements, for `SPOP`, `SRANDMEMBER`, `HRANDFIELD` and `ZRANDMEMBER`.

use core::ops::Range;
use std::collections::BTreeSet;

use smallvec::{SmallVec, smallvec};

use super::arguments::negatable;
use super::{Args, Done, Failure, Group, Keyspace, Output, is};
use crate::limits::SAMPLE_ELEMENTS_MAX;

/// Chosen elements, as ranges of ranks.
type Ranks = SmallVec<[Range<u64>; 1]>;

/// The arguments of a command that reads random elements.
pub(super) struct Sample {
    /// Negative if elements may repeat. Without a count, the reply is one element or null.
    count: Option<i64>,
    pub(super) with_values: bool,
}

impl Sample {
    /// Parses `key [count [option]]`.
    pub(super) fn parse(args: &Args<'_>, option: &str) -> Result<Self, Failure> {
        let count = args.get(2).map(|count| negatable(count)).transpose()?;
        let with_values = match args.get(3..).unwrap_or_default() {
            [] => false,
            [word] if is(word, option) => true,
            _ => return Err(Failure::SYNTAX),
        };
        if with_values && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
            return Err(Failure::fixed("ERR value is out of range"));
        }
        Ok(Self { count, with_values })
    }

    /// Writes the reply for a collection of `len` elements. `write` writes a range of them.
    pub(super) fn write(
        &self,
        keyspace: &mut Keyspace<'_>,
        len: u64,
        out: &mut Output,
        mut write: impl FnMut(&mut Keyspace<'_>, Range<u64>, &mut Output) -> Done,
    ) -> Done {
        let Some(count) = self.count else {
            return match distinct(keyspace, len, 1)?.pop() {
                Some(ranks) => write(keyspace, ranks, out),
                None => self.write_empty(out),
            };
        };
        let chosen = match u64::try_from(count) {
            Ok(count) => distinct(keyspace, len, count)?,
            Err(_) => repeating(keyspace, len, count.unsigned_abs())?,
        };
        out.begin(pairs_if(self.with_values));
        for ranks in chosen {
            write(keyspace, ranks, out)?;
            out.check()?;
        }
        out.end();
        Ok(())
    }

    /// Writes the reply for a key that does not exist.
    pub(super) fn write_empty(&self, out: &mut Output) -> Done {
        if self.count.is_some() {
            out.array();
            out.end();
        } else {
            out.nil();
        }
        Ok(())
    }
}

/// The group for elements with or without their values.
pub(super) const fn pairs_if(with_values: bool) -> Group {
    if with_values { Group::Pairs } else { Group::Array }
}

/// Chooses `count` different ranks below `len`, or all of them, in ascending order.
pub(super) fn distinct(
    keyspace: &mut Keyspace<'_>,
    len: u64,
    count: u64,
) -> Result<Ranks, Failure> {
    if len == 0 {
        return Ok(Ranks::new());
    }
    if count >= len {
        return Ok(smallvec![0..len]);
    }
    if count == 1 {
        return repeating(keyspace, len, 1);
    }
    // Floyd's algorithm: one random number per element, however close `count` is to `len`.
    let (prng, mut chosen) = (keyspace.random(), BTreeSet::new());
    for last in len - bounded(count)?..len {
        if !chosen.insert(prng.below(last + 1)) {
            chosen.insert(last);
        }
    }
    Ok(chosen.into_iter().map(|rank| rank..rank + 1).collect())
}

fn repeating(keyspace: &mut Keyspace<'_>, len: u64, count: u64) -> Result<Ranks, Failure> {
    let count = if len == 0 { 0 } else { bounded(count)? };
    let prng = keyspace.random();
    let ranks = (0..count).map(|_| prng.below(len));
    Ok(ranks.map(|rank| rank..rank + 1).collect())
}

fn bounded(count: u64) -> Result<u64, Failure> {
    let refusal = "ERR value is out of range, at most 1,048,576 random elements at a time";
    let count = Some(count).filter(|count| *count <= SAMPLE_ELEMENTS_MAX);
    count.ok_or_else(|| Failure::fixed(refusal))
}
