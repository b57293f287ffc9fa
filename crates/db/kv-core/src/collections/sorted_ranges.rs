//! The commands on ranges of a sorted set. Every kind of range is first turned into ranks.

use core::ops::{Range, RangeInclusive};

use super::Direction::{Backward, Forward};
use super::arguments::{indexes, ranks_of, window};
use super::budget::Budget;
use super::members::{Members, Name};
use super::sample::pairs_if;
use super::sorted_set::SortedSet;
use super::sorted_sets::{store, write_range};
use super::{Args, Direction, Done, Failure, KeySpec, Keyspace, Op, Output, integer, is};
use crate::number::parse_f64_lenient;

#[rustfmt::skip]
pub(super) const OPS: &[Op] = &[
    Op::read(420, "zrange", -4, |k, a, o| range(k, a, o, None)),
    Op::read(421, "zrevrange", -4, |k, a, o| range(k, a, o, Some((By::Rank, Backward)))),
    Op::read(422, "zrangebyscore", -4, |k, a, o| range(k, a, o, Some((By::Score, Forward)))),
    Op::read(423, "zrevrangebyscore", -4, |k, a, o| range(k, a, o, Some((By::Score, Backward)))),
    Op::read(424, "zrangebylex", -4, |k, a, o| range(k, a, o, Some((By::Member, Forward)))),
    Op::read(425, "zrevrangebylex", -4, |k, a, o| range(k, a, o, Some((By::Member, Backward)))),
    Op::write(426, "zrangestore", -5, zrangestore).keys(KeySpec::Range(1, 2)),
    Op::read(427, "zcount", 4, |k, a, o| count(k, a, o, By::Score)),
    Op::read(428, "zlexcount", 4, |k, a, o| count(k, a, o, By::Member)),
    Op::free(429, "zremrangebyrank", 4, |k, a, o| remove(k, a, o, By::Rank)).bounded(),
    Op::free(430, "zremrangebyscore", 4, |k, a, o| remove(k, a, o, By::Score)).bounded(),
    Op::free(431, "zremrangebylex", 4, |k, a, o| remove(k, a, o, By::Member)),
];

#[derive(Clone, Copy, Eq, PartialEq)]
enum By {
    Rank,
    Score,
    Member,
}

/// A position between two elements.
#[derive(Clone, Copy)]
enum Cut<'a> {
    Start,
    End,
    /// Before all members with this score, or after them.
    Score {
        score: f64,
        is_after: bool,
    },
    Member {
        member: &'a [u8],
        is_after: bool,
    },
}

impl<'a> Cut<'a> {
    fn parse_score(text: &[u8], is_upper: bool) -> Result<Self, Failure> {
        let exclusive = text.strip_prefix(b"(");
        let score = parse_f64_lenient(exclusive.unwrap_or(text));
        Ok(Self::Score {
            score: score.ok_or(Failure::fixed("ERR min or max is not a float"))?,
            is_after: is_upper == exclusive.is_none(),
        })
    }

    fn parse_member(text: &'a [u8], is_upper: bool) -> Result<Self, Failure> {
        match text {
            b"-" => Ok(Self::Start),
            b"+" => Ok(Self::End),
            [bracket @ (b'[' | b'('), member @ ..] => {
                Ok(Self::Member { member, is_after: is_upper == (*bracket == b'[') })
            }
            _ => Err(Failure::fixed("ERR min or max not valid string range item")),
        }
    }

    /// The number of elements before it.
    fn rank(self, keyspace: &mut Keyspace<'_>, set: SortedSet) -> Result<u64, Failure> {
        match self {
            Self::Start => Ok(0),
            Self::End => Ok(set.len(keyspace)),
            Self::Score { score, is_after } if is_after => set.count_up_to(keyspace, score),
            Self::Score { score, .. } => set.count_below(keyspace, score),
            Self::Member { member, is_after } => rank_by_member(keyspace, set, member, is_after),
        }
    }
}

fn rank_by_member(
    keyspace: &mut Keyspace<'_>,
    set: SortedSet,
    member: &[u8],
    is_after: bool,
) -> Result<u64, Failure> {
    let (mut low, mut high) = (0, set.len(keyspace));
    let (_, score) = set.nth(keyspace, 0)?;
    if set.count_up_to(keyspace, score)? == high {
        let (rank, exists) = set.rank(keyspace, score, member)?;
        return Ok(rank + u64::from(exists && is_after));
    }
    // Redis specifies only equal scores, but also works if the members ascend with their scores.
    while low < high {
        let middle = low.midpoint(high);
        let (other, _) = set.nth(keyspace, middle)?;
        if *other < *member || is_after && other == member {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

enum Bounds<'a> {
    Indexes(RangeInclusive<i64>),
    Cuts(Cut<'a>, Cut<'a>),
}

impl<'a> Bounds<'a> {
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, Failure> {
        Ok(match by {
            By::Rank => Self::Indexes(indexes(min, max)?),
            By::Score => Self::Cuts(Cut::parse_score(min, false)?, Cut::parse_score(max, true)?),
            By::Member => Self::Cuts(Cut::parse_member(min, false)?, Cut::parse_member(max, true)?),
        })
    }

    fn ranks(&self, keyspace: &mut Keyspace<'_>, set: SortedSet) -> Result<Range<u64>, Failure> {
        match self {
            Self::Indexes(indexes) => Ok(ranks_of(indexes, set.len(keyspace))),
            Self::Cuts(lower, upper) => {
                let (start, end) = (lower.rank(keyspace, set)?, upper.rank(keyspace, set)?);
                Ok(start.min(end)..end)
            }
        }
    }
}

/// The arguments of `ZRANGE` and its relatives.
struct Query<'a> {
    bounds: Bounds<'a>,
    direction: Direction,
    offset: i64,
    limit: i64,
    with_scores: bool,
}

impl<'a> Query<'a> {
    /// Parses the bounds and options. The name of an older command implies two options.
    fn parse(
        words: &Args<'a>,
        implied: Option<(By, Direction)>,
        allows_scores: bool,
    ) -> Result<Self, Failure> {
        let (mut by, mut direction) = implied.unzip();
        let (mut offset, mut limit, mut with_scores) = (0, -1, false);
        let mut rest = &words[2..];
        while let Some(word) = rest.split_off_first() {
            match rest {
                [first, second, tail @ ..] if is(word, "LIMIT") => {
                    (offset, limit, rest) = (integer(first)?, integer(second)?, tail);
                }
                _ if allows_scores && is(word, "WITHSCORES") => with_scores = true,
                _ if direction.is_none() && is(word, "REV") => direction = Some(Backward),
                _ if by.is_none() && is(word, "BYSCORE") => by = Some(By::Score),
                _ if by.is_none() && is(word, "BYLEX") => by = Some(By::Member),
                _ => return Err(Failure::SYNTAX),
            }
        }
        let (by, direction) = (by.unwrap_or(By::Rank), direction.unwrap_or(Forward));
        if by == By::Rank && limit != -1 {
            return Err(Failure::fixed(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or \
                 BYLEX",
            ));
        }
        if by == By::Member && with_scores {
            return Err(Failure::fixed(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let bounds = match direction == Backward && by != By::Rank {
            true => Bounds::parse(by, words[1], words[0])?,
            false => Bounds::parse(by, words[0], words[1])?,
        };
        Ok(Self { bounds, direction, offset, limit, with_scores })
    }

    fn ranks(&self, keyspace: &mut Keyspace<'_>, set: SortedSet) -> Result<Range<u64>, Failure> {
        let ranks = self.bounds.ranks(keyspace, set)?;
        // A negative offset skips everything, and a negative limit takes everything.
        let all_if_negative = |count| u64::try_from(count).unwrap_or(u64::MAX);
        let (among, skip, take) = match self.bounds {
            Bounds::Indexes(_) => (0..set.len(keyspace), ranks.start, ranks.end - ranks.start),
            Bounds::Cuts(..) => (ranks, all_if_negative(self.offset), all_if_negative(self.limit)),
        };
        Ok(window(among, self.direction, skip, take))
    }
}

fn range(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
    implied: Option<(By, Direction)>,
) -> Done {
    let query = Query::parse(&args[2..], implied, true)?;
    out.begin(pairs_if(query.with_scores));
    if let Some(set) = SortedSet::open(keyspace, args[1])? {
        let ranks = query.ranks(keyspace, set)?;
        write_range(keyspace, set, ranks, query.direction, query.with_scores, out)?;
    }
    out.end();
    Ok(())
}

fn zrangestore(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let query = Query::parse(&args[3..], None, false)?;
    let (mut members, mut budget) = (Members::default(), Budget::default());
    if let Some(set) = SortedSet::open(keyspace, args[2])? {
        let ranks = query.ranks(keyspace, set)?;
        budget.spend(ranks.end - ranks.start, 0)?;
        set.scan(keyspace, ranks, Forward, |member, score| {
            members.push(Name::of(member), score);
            budget.spend(0, member.len()).is_ok()
        })?;
    }
    budget.check()?;
    store(keyspace, args[1], "zrangestore", members, out)
}

fn count(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, by: By) -> Done {
    let bounds = Bounds::parse(by, args[2], args[3])?;
    let set = SortedSet::open(keyspace, args[1])?;
    let ranks = set.map_or(Ok(0..0), |set| bounds.ranks(keyspace, set))?;
    out.count(ranks.end - ranks.start);
    Ok(())
}

fn remove(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, by: By) -> Done {
    let bounds = Bounds::parse(by, args[2], args[3])?;
    let set = SortedSet::open(keyspace, args[1])?;
    let ranks = set.map_or(Ok(0..0), |set| bounds.ranks(keyspace, set))?;
    out.count(ranks.end - ranks.start);
    if let Some(set) = set.filter(|_| !ranks.is_empty()) {
        set.remove_ranks(keyspace, ranks)?;
        let event = match by {
            By::Rank => "zremrangebyrank",
            By::Score => "zremrangebyscore",
            By::Member => "zremrangebylex",
        };
        keyspace.notify(b'z', event, args[1]);
    }
    Ok(())
}
