//! The commands on single members of sorted sets, and their pops.
//!
//! Ranges are in [`super::sorted_ranges`], and unions and the like in [`super::algebra`].

use core::ops::Range;

use smallvec::SmallVec;

use super::Direction::{Backward, Forward};
use super::arguments::{MultiPop, non_negative, window};
use super::cursor::{Page, Scan, parse_cursor};
use super::insertable::{IfPresent, Insertion};
use super::lookahead::{KEYS_MAX, Lookahead};
use super::members::Members;
use super::op::Predecessor;
use super::sample::{Sample, pairs_if};
use super::sorted_set::SortedSet;
use super::{Args, Collection, Direction, Done, Failure, KeySpec, Keyspace, Op, Output, is};
use crate::number::parse_f64;
use crate::value::Kind;

const ZADD: Insertion = Insertion {
    kind: Kind::SortedSet,
    class: b'z',
    maps: 2,
    if_present: IfPresent::RunBuffered,
    entries: |header, args, maps| match args {
        [_, _, score, member] => SortedSet::push_entries(header, member, parse_f64(score)?, maps),
        _ => None,
    },
};

pub(super) const OPS: &[Op] = &[
    Op::write(400, "zadd", -4, zadd)
        .expects(expect_added)
        .inserts(&ZADD)
        .bounded()
        .changes_if_positive(),
    Op::write(401, "zincrby", 4, zadd).expects(expect_added).bounded(),
    Op::free(402, "zrem", -3, zrem).expects(expect_removed).bounded().changes_if_positive(),
    Op::free(403, "zpopmin", -2, |k, a, o| pop(k, a, o, Forward))
        .expects(|k, c, a, l| expect_popped(k, c, a, l, Forward)),
    Op::free(404, "zpopmax", -2, |k, a, o| pop(k, a, o, Backward))
        .expects(|k, c, a, l| expect_popped(k, c, a, l, Backward)),
    Op::free(405, "zmpop", -4, zmpop).keys(KeySpec::Counted(1)),
    Op::read(406, "zcard", 2, zcard),
    Op::read(407, "zscore", 3, zscore),
    Op::read(408, "zmscore", -3, zmscore),
    Op::read(409, "zrank", -3, |k, a, o| rank(k, a, o, Forward)),
    Op::read(410, "zrevrank", -3, |k, a, o| rank(k, a, o, Backward)),
    Op::read(411, "zrandmember", -2, zrandmember).random(),
    Op::read(413, "zscan", -3, |k, a, o| zscan(k, a, o, Some("NOSCORES"))).succeeds(&Predecessor {
        op: Op::read(412, "zscan", -3, |k, a, o| zscan(k, a, o, None)),
        options: &["NOSCORES"],
        parses: |args| Scan::parse(0, args, None).is_ok(),
    }),
];

/// The arguments for a score and its member.
type Pair<'a> = [&'a [u8]; 2];

/// The options of `ZADD`, one bit each.
#[derive(Clone, Copy)]
struct Options(u8);

impl Options {
    const NAMES: [&str; 6] = ["NX", "XX", "GT", "LT", "CH", "INCR"];
    const NX: u8 = 1;
    const XX: u8 = 1 << 1;
    const GT: u8 = 1 << 2;
    const LT: u8 = 1 << 3;
    const CH: u8 = 1 << 4;
    const INCR: u8 = 1 << 5;

    /// Also returns the scores and members.
    fn parse<'a>(args: &'a Args<'a>) -> Result<(Self, &'a [Pair<'a>]), Failure> {
        let mut options = Self(if args[0] == b"zincrby" { Self::INCR } else { 0 });
        let mut rest = &args[2..];
        while let [word, tail @ ..] = rest
            && let Some(bit) = Self::NAMES.iter().position(|name| is(word, name))
        {
            (options.0, rest) = (options.0 | 1 << bit, tail);
        }
        let (pairs @ [_, ..], []) = rest.as_chunks::<2>() else {
            return Err(Failure::SYNTAX);
        };
        let refusal = if options.has(Self::NX) && options.has(Self::XX) {
            "ERR XX and NX options at the same time are not compatible"
        } else if (options.0 & (Self::NX | Self::GT | Self::LT)).count_ones() > 1 {
            "ERR GT, LT, and/or NX options at the same time are not compatible"
        } else if options.has(Self::INCR) && pairs.len() > 1 {
            "ERR INCR option supports a single increment-element pair"
        } else {
            return Ok((options, pairs));
        };
        Err(Failure::fixed(refusal))
    }

    const fn has(self, bit: u8) -> bool {
        self.0 & bit != 0
    }

    /// A member's new score, unless the options leave it alone.
    fn resolve(self, old: Option<f64>, given: f64) -> Result<Option<f64>, Failure> {
        let Some(old) = old else {
            return Ok((!self.has(Self::XX)).then_some(given));
        };
        if self.has(Self::NX) {
            return Ok(None);
        }
        let new = if self.has(Self::INCR) { old + given } else { given };
        if new.is_nan() {
            return Err(Failure::fixed("ERR resulting score is not a number (NaN)"));
        }
        let is_refused = self.has(Self::GT) && new <= old || self.has(Self::LT) && new >= old;
        Ok((!is_refused).then_some(new))
    }
}

pub(super) fn zadd(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (options, pairs) = Options::parse(args)?;
    let scores = pairs.iter().map(|[score, _]| parse_f64(score));
    let scores: SmallVec<[f64; 4]> = scores.collect::<Option<_>>().ok_or(Failure::NOT_A_FLOAT)?;
    let set = match options.has(Options::XX) {
        true => SortedSet::open(keyspace, args[1])?,
        false => Some(SortedSet::open_or_create(keyspace, args[1])?),
    };
    let (mut added, mut changed, mut last) = (0, 0, None);
    if let Some(set) = set {
        for ([_, member], given) in pairs.iter().zip(scores) {
            let old;
            [old, last] = set.update(keyspace, member, |old| options.resolve(old, given))?;
            if last.is_some() && last != old {
                added += u64::from(old.is_none());
                changed += 1;
            }
        }
    }
    let is_increment = options.has(Options::INCR);
    if changed > 0 {
        keyspace.notify(b'z', if is_increment { "zincr" } else { "zadd" }, args[1]);
    }
    match is_increment {
        true => write_score(last, out),
        false => out.count(if options.has(Options::CH) { changed } else { added }),
    }
    Ok(())
}

fn expect_added(_: &mut Keyspace<'_>, set: Collection, calls: &[&Args<'_>], ahead: &mut Lookahead) {
    for args in calls {
        // Options are not scores, and an increment is not the new score.
        let (_, pairs) = args.get(2..).unwrap_or_default().as_rchunks();
        let is_increment = args[0] == b"zincrby";
        let mut pairs =
            pairs.iter().filter_map(|[score, member]| Some((parse_f64(score)?, member)));
        pairs.all(|(score, it)| SortedSet(set).expect(ahead, it, (!is_increment).then_some(score)));
    }
}

fn expect_removed(
    _: &mut Keyspace<'_>,
    set: Collection,
    calls: &[&Args<'_>],
    ahead: &mut Lookahead,
) {
    let mut members = calls.iter().flat_map(|args| args.iter().skip(2));
    members.all(|member| SortedSet(set).expect(ahead, member, None));
}

fn expect_popped(
    keyspace: &mut Keyspace<'_>,
    set: Collection,
    calls: &[&Args<'_>],
    ahead: &mut Lookahead,
    end: Direction,
) {
    let count = |args: &Args<'_>| args.get(2).map_or(1, |it| non_negative(it).unwrap_or(0));
    let count = calls.iter().map(|it| count(it)).fold(0, u64::saturating_add);
    let set = SortedSet(set);
    let ranks = window(0..set.len(keyspace), end, 0, count.min(KEYS_MAX as u64));
    let _reported_by_the_pop = set.expect_popped(keyspace, ranks, end, ahead);
}

/// Replaces a key by a sorted set of distinct members, and writes their number. An empty result
/// deletes the key.
pub(super) fn store(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    event: &'static str,
    members: Members,
    out: &mut Output,
) -> Done {
    let (event, len) = ((b'z', event), members.len());
    if let Some(target) = super::algebra::target(keyspace, key, Kind::SortedSet, event, len, out)? {
        members.fill_sorted_set(keyspace, SortedSet(target))?;
    }
    Ok(())
}

fn zrem(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut removed = 0;
    if let Some(set) = SortedSet::open(keyspace, args[1])? {
        for member in &args[2..] {
            removed += u64::from(set.remove(keyspace, member)?);
        }
    }
    if removed > 0 {
        keyspace.notify(b'z', "zrem", args[1]);
    }
    out.count(removed);
    Ok(())
}

/// Writes the members in a range of ranks, each followed by its score if `with_scores`.
pub(super) fn write_range(
    keyspace: &mut Keyspace<'_>,
    set: SortedSet,
    ranks: Range<u64>,
    direction: Direction,
    with_scores: bool,
    out: &mut Output,
) -> Done {
    set.scan(keyspace, ranks, direction, |member, score| {
        out.bulk(member);
        if with_scores {
            out.double(score);
        }
        out.has_room()
    })
}

fn write_score(score: Option<f64>, out: &mut Output) {
    match score {
        Some(score) => out.double(score),
        None => out.nil(),
    }
}

/// Pops members from an end. `write` writes one, and returns false if the reply is full.
fn pop_each(
    keyspace: &mut Keyspace<'_>,
    (key, set): (&[u8], SortedSet),
    end: Direction,
    count: u64,
    write: impl FnMut(&[u8], f64) -> bool,
) -> Done {
    let ranks = window(0..set.len(keyspace), end, 0, count);
    if ranks.is_empty() {
        return Ok(());
    }
    keyspace.notify(b'z', if end == Forward { "zpopmin" } else { "zpopmax" }, key);
    set.drain(keyspace, ranks, end, write)
}

fn pop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, end: Direction) -> Done {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(non_negative(count)?),
        _ => return Err(Failure::SYNTAX),
    };
    out.begin(pairs_if(count.is_some()));
    if let Some(set) = SortedSet::open(keyspace, args[1])? {
        pop_each(keyspace, (args[1], set), end, count.unwrap_or(1), |member, score| {
            out.bulk(member);
            out.double(score);
            out.has_room()
        })?;
    }
    out.end();
    Ok(())
}

fn zmpop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let MultiPop { keys, end, count } = MultiPop::parse(args, ["MIN", "MAX"])?;
    for key in keys {
        let Some(set) = SortedSet::open(keyspace, key)? else {
            continue;
        };
        out.array();
        out.bulk(key);
        out.array();
        pop_each(keyspace, (key, set), end, count, |member, score| {
            out.array();
            out.bulk(member);
            out.double(score);
            out.end();
            out.has_room()
        })?;
        out.end();
        out.end();
        return Ok(());
    }
    out.nil_array();
    Ok(())
}

fn zcard(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.count(SortedSet::open(keyspace, args[1])?.map_or(0, |set| set.len(keyspace)));
    Ok(())
}

fn zscore(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let set = SortedSet::open(keyspace, args[1])?;
    for member in &args[2..] {
        write_score(set.map_or(Ok(None), |set| set.score(keyspace, member))?, out);
    }
    Ok(())
}

fn zmscore(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.array();
    zscore(keyspace, args, out)?;
    out.end();
    Ok(())
}

fn rank(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, end: Direction) -> Done {
    let with_score = match &args[3..] {
        [] => false,
        [word] if is(word, "WITHSCORE") => true,
        [_] => return Err(Failure::SYNTAX),
        _ => return Err(Failure::wrong_arity(&String::from_utf8_lossy(args[0]))),
    };
    let set = SortedSet::open(keyspace, args[1])?;
    let score = set.map_or(Ok(None), |set| set.score(keyspace, args[2]))?;
    let Some((set, score)) = set.zip(score) else {
        match with_score {
            true => out.nil_array(),
            false => out.nil(),
        }
        return Ok(());
    };
    let (rank, _) = set.rank(keyspace, score, args[2])?;
    let rank = match end {
        Forward => rank,
        Backward => set.len(keyspace).saturating_sub(rank + 1),
    };
    if with_score {
        out.array();
        out.count(rank);
        out.double(score);
        out.end();
    } else {
        out.count(rank);
    }
    Ok(())
}

fn zrandmember(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let sample = Sample::parse(args, "WITHSCORES")?;
    let Some(set) = SortedSet::open(keyspace, args[1])? else {
        return sample.write_empty(out);
    };
    sample.write(keyspace, set.len(keyspace), out, |keyspace, ranks, out| {
        write_range(keyspace, set, ranks, Forward, sample.with_values, out)
    })
}

fn zscan(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
    names_only: Option<&str>,
) -> Done {
    let cursor = parse_cursor(args[2])?;
    let Some(set) = SortedSet::open(keyspace, args[1])? else {
        return Page::write_empty(out);
    };
    let mut scan = Scan::parse(cursor, args, names_only)?;
    // The scores are read in any case, because they reveal the stale entries of the index.
    let with_scores = core::mem::replace(&mut scan.with_values, true);
    let page = set.page(keyspace, &scan)?;
    page.write(out, |member, encoded, out| {
        if let Some(score) = set.confirm(keyspace, member, encoded)? {
            out.bulk(member);
            if with_scores {
                out.bulk(resp::format_f64(score).as_bytes());
            }
        }
        Ok(())
    })
}
