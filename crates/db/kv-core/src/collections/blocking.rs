//! The blocking pops, as they run in the log: each pops at once or replies null.
//!
//! That is also their behaviour inside transactions and scripts. A connection does the waiting.

use core::time::Duration;

use super::{Args, Blocking, Done, Failure, KeySpec, Keyspace, Op, Output, Token, tokens};
use crate::extended::Extended;
use crate::reply::Reply;
use crate::value::Kind;

const ALL_BUT_LAST: KeySpec = KeySpec::Range(1, -2);
const TWO: KeySpec = KeySpec::Range(1, 2);
const COUNTED: KeySpec = KeySpec::Found(counted_keys);

pub(super) const OPS: &[Op] = &[
    Op::free(900, "blpop", -3, pop).keys(ALL_BUT_LAST).blocks(Blocking::Pop(Kind::List)),
    Op::free(901, "brpop", -3, pop).keys(ALL_BUT_LAST).blocks(Blocking::Pop(Kind::List)),
    Op::free(902, "bzpopmin", -3, pop).keys(ALL_BUT_LAST).blocks(Blocking::Pop(Kind::SortedSet)),
    Op::free(903, "bzpopmax", -3, pop).keys(ALL_BUT_LAST).blocks(Blocking::Pop(Kind::SortedSet)),
    Op::free(904, "blmpop", -5, multi_pop).keys(COUNTED).blocks(Blocking::MultiPop(Kind::List)),
    Op::free(905, "bzmpop", -5, multi_pop)
        .keys(COUNTED)
        .blocks(Blocking::MultiPop(Kind::SortedSet)),
    Op::free(906, "brpoplpush", 4, transfer).keys(TWO).blocks(Blocking::Move),
    Op::free(907, "blmove", 6, transfer).keys(TWO).blocks(Blocking::Move),
];

/// Parses a timeout in seconds, and rounds it up to milliseconds. Zero means no timeout.
///
/// # Errors
///
/// When it is negative, too large or not a number.
pub fn parse_timeout(text: &[u8]) -> Result<Duration, Failure> {
    const OUT_OF_RANGE: Failure = Failure::fixed("ERR timeout is out of range");
    let not_a_float = Failure::fixed("ERR timeout is not a float or out of range");
    let decimal = Extended::parse(text).ok_or(not_a_float)?.format();
    let decimal = decimal.ok_or(OUT_OF_RANGE)?;
    let (whole, fraction) = decimal.split_once('.').unwrap_or((&decimal, ""));
    if whole.starts_with('-') {
        return Err(Failure::fixed("ERR timeout is negative"));
    }
    let millis: i64 = (format!("{whole}{fraction:0<3.3}").parse()).map_err(|_| OUT_OF_RANGE)?;
    let has_rest = fraction.bytes().skip(3).any(|digit| digit != b'0');
    let millis = millis.cast_unsigned() + u64::from(has_rest);
    Ok(Duration::from_millis(millis))
}

fn counted_keys(args: &Args<'_>) -> Vec<usize> {
    let count = super::integer(args[2]).ok();
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count <= args.len() - 3).unwrap_or(0);
    (3..3 + count).collect()
}

/// Runs the command whose name is that of the blocking one without its `b`.
fn run_plain(keyspace: &mut Keyspace<'_>, name: &[u8], rest: &Args<'_>, out: &mut Output) -> Done {
    let op = match name {
        b"blpop" => const { Op::named("lpop") },
        b"brpop" => const { Op::named("rpop") },
        b"bzpopmin" => const { Op::named("zpopmin") },
        b"bzpopmax" => const { Op::named("zpopmax") },
        b"blmpop" => const { Op::named("lmpop") },
        b"bzmpop" => const { Op::named("zmpop") },
        b"brpoplpush" => const { Op::named("rpoplpush") },
        _ => const { Op::named("lmove") },
    };
    (op.run)(keyspace, &[&[op.name.as_bytes()], rest].concat(), out)
}

fn pop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let last = args.len() - 1;
    parse_timeout(args[last])?;
    let kind = match args[0] {
        b"blpop" | b"brpop" => Kind::List,
        _ => Kind::SortedSet,
    };
    for key in &args[1..last] {
        if keyspace.open(key, kind)?.is_none() {
            continue;
        }
        // It has one element, and `out` limits the reply.
        let mut popped = Output::new(true).limited(usize::MAX);
        run_plain(keyspace, args[0], &[key], &mut popped)?;
        let Reply::Output(popped) = popped.finish() else {
            return Err(Failure::CORRUPT);
        };
        out.array();
        out.bulk(key);
        for token in tokens(&popped) {
            match token {
                Token::Bulk(element) => out.bulk(element),
                Token::Double(score) => out.double(score),
                Token::Decimal(score) => out.decimal(score),
                _ => {}
            }
        }
        out.end();
        return Ok(());
    }
    out.nil_array();
    Ok(())
}

/// Redis reports other errors before that of the timeout. A failure discards the pop.
fn multi_pop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    match run_plain(keyspace, args[0], &args[2..], out) {
        result if result.is_ok() || result == Err(Failure::WRONG_TYPE) => {
            parse_timeout(args[1]).and(result)
        }
        invalid => invalid,
    }
}

fn transfer(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let last = args.len() - 1;
    match run_plain(keyspace, args[0], &args[1..last], out) {
        Err(invalid) if invalid == Failure::SYNTAX => Err(invalid),
        result => parse_timeout(args[last]).and(result),
    }
}
