//! `SORT` and `SORT_RO`. Text is compared as bytes, so that replicas agree whatever their locale.

use core::cmp::Ordering;
use core::ops::Range;

use super::algebra::target;
use super::arguments::window;
use super::budget::Budget;
use super::dictionary::Dictionary;
use super::sorted_set::SortedSet;
use super::{Args, Direction, Done, Failure, KeySpec, Keyspace, Op, Output, hashes, integer, is};
use crate::database::split;
use crate::number::parse_f64;
use crate::value::Kind;

pub(super) const OPS: &[Op] = &[
    Op::write(500, "sort", -2, sort)
        .keys(KeySpec::Found(key_positions))
        .unnamed_keys(reads_unnamed_keys),
    Op::read(501, "sort_ro", -2, sort).unnamed_keys(reads_unnamed_keys),
];

/// The argument of `BY` or `GET`.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`.
    Element,
    /// Without `*`: it names no key.
    Constant,
    /// The key `prefix*suffix`, and `->field` if that is a hash.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8]) -> Self {
        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return if text == b"#" { Self::Element } else { Self::Constant };
        };
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        let arrow = rest.windows(2).position(|pair| pair == b"->");
        let arrow = arrow.filter(|at| at + 2 < rest.len());
        Self::Key {
            prefix,
            suffix: &rest[..arrow.unwrap_or(rest.len())],
            field: arrow.map(|at| &rest[at + 2..]),
        }
    }

    const fn names_keys(self) -> bool {
        matches!(self, Self::Key { .. })
    }

    /// The value for an element. A key of another type counts as absent.
    fn look_up(
        self,
        keyspace: &mut Keyspace<'_>,
        element: &[u8],
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let found = match self {
            Self::Element => Ok(Some(element.to_vec())),
            Self::Constant => Ok(None),
            Self::Key { prefix, suffix, field } => {
                let key = [prefix, element, suffix].concat();
                budget.spend(0, key.len())?;
                match field {
                    // Permissions are checked for the command's database, so no pattern leaves it.
                    _ if split(&key).0 != 0 => Ok(None),
                    Some(field) => hashes::value(keyspace, &key, field),
                    None => keyspace.string(&key),
                }
            }
        };
        let value = match found {
            Err(failure) if failure == Failure::WRONG_TYPE => None,
            found => found?,
        };
        budget.spend(1, value.as_ref().map_or(0, Vec::len))?;
        Ok(value)
    }
}

struct Options<'a> {
    direction: Direction,
    is_alphabetic: bool,
    is_sorted: bool,
    by: Option<Pattern<'a>>,
    gets: Vec<Pattern<'a>>,
    skip: u64,
    take: u64,
    /// The position of the argument of `STORE`.
    target: Option<usize>,
}

impl<'a> Options<'a> {
    fn parse(args: &Args<'a>) -> Result<Self, Failure> {
        let mut options = Self {
            direction: Direction::Forward,
            is_alphabetic: false,
            is_sorted: true,
            by: None,
            gets: Vec::new(),
            skip: 0,
            take: u64::MAX,
            target: None,
        };
        let mut rest = &args[2..];
        while let Some(word) = rest.split_off_first() {
            let mut values = |count| rest.split_off(..count).ok_or(Failure::SYNTAX);
            if is(word, "ASC") {
                options.direction = Direction::Forward;
            } else if is(word, "DESC") {
                options.direction = Direction::Backward;
            } else if is(word, "ALPHA") {
                options.is_alphabetic = true;
            } else if is(word, "LIMIT") {
                let limit = values(2)?;
                options.skip = u64::try_from(integer(limit[0])?).unwrap_or(0);
                options.take = u64::try_from(integer(limit[1])?).unwrap_or(u64::MAX);
            } else if is(word, "BY") {
                options.by = Some(Pattern::parse(values(1)?[0])).filter(|it| it.names_keys());
                options.is_sorted &= options.by.is_some();
            } else if is(word, "GET") {
                options.gets.push(Pattern::parse(values(1)?[0]));
            } else if is(word, "STORE") && is(args[0], "SORT") {
                values(1)?;
                options.target = Some(args.len() - rest.len() - 1);
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(options)
    }
}

fn key_positions(args: &Args<'_>) -> Vec<usize> {
    let target = Options::parse(args).ok().and_then(|options| options.target);
    [1].into_iter().chain(target).collect()
}

fn reads_unnamed_keys(args: &Args<'_>) -> bool {
    Options::parse(args).is_ok_and(|it| it.by.iter().chain(&it.gets).any(|it| it.names_keys()))
}

fn sort(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (mut options, mut budget) = (Options::parse(args)?, Budget::default());
    // A set has no order of its own, so it gets one that is the same everywhere.
    if !options.is_sorted && keyspace.kind(args[1])? == Some(Kind::Set) {
        (options.is_sorted, options.is_alphabetic, options.by) = (true, true, None);
    }
    let elements = match options.is_sorted {
        true => sorted(keyspace, args[1], &options, &mut budget)?,
        false => read(keyspace, args[1], options.direction, &mut budget, |len| {
            window(0..len, options.direction, options.skip, options.take)
        })?,
    };
    let mut values = Vec::new();
    for element in elements {
        for get in &options.gets {
            values.push(get.look_up(keyspace, &element, &mut budget)?);
        }
        values.extend(options.gets.is_empty().then_some(Some(element)));
    }
    let Some(at) = options.target else {
        out.array();
        values.iter().for_each(|it| out.optional_bulk(it.as_deref()));
        out.end();
        return Ok(());
    };
    let event = (b'l', "sortstore");
    if let Some(list) = target(keyspace, args[at], Kind::List, event, values.len(), out)? {
        for (rank, value) in (0..).zip(values) {
            keyspace.insert_at(list.map(0), rank, &[], &value.unwrap_or_default())?;
        }
    }
    Ok(())
}

/// Reads the ranks that `select` chooses for the length of a list, set or sorted set.
fn read(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    direction: Direction,
    budget: &mut Budget,
    select: impl FnOnce(u64) -> Range<u64>,
) -> Result<Vec<Vec<u8>>, Failure> {
    let kind = keyspace.kind(key)?;
    let kind = kind.filter(|kind| matches!(kind, Kind::Set | Kind::SortedSet));
    let Some(collection) = keyspace.open(key, kind.unwrap_or(Kind::List))? else {
        return Ok(Vec::new());
    };
    let (ranks, mut elements) = (select(keyspace.len(collection.map(0))), Vec::new());
    budget.spend(ranks.end - ranks.start, 0)?;
    let mut keep = |element: &[u8]| {
        elements.push(element.to_vec());
        budget.spend(0, element.len()).is_ok()
    };
    match kind {
        Some(Kind::Set) => Dictionary(collection).scan(keyspace, ranks, |it, _| keep(it))?,
        Some(_) => SortedSet(collection).scan(keyspace, ranks, direction, |it, _| keep(it))?,
        None => keyspace.scan(collection.map(0), ranks, direction, |_, it| keep(it))?,
    }
    budget.check().map(|()| elements)
}

/// The elements that the limit selects, in order. Ties are broken by the elements themselves.
fn sorted(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    options: &Options<'_>,
    budget: &mut Budget,
) -> Result<Vec<Vec<u8>>, Failure> {
    let mut rows = Vec::new();
    for element in read(keyspace, key, Direction::Forward, budget, |len| 0..len)? {
        let weight = match options.by {
            Some(by) => by.look_up(keyspace, &element, budget)?,
            None => None,
        };
        rows.push(match (options.is_alphabetic, options.by) {
            (true, _) => (0.0, weight, element),
            (false, Some(_)) => (number(&weight.unwrap_or_default())?, None, element),
            (false, None) => (number(&element)?, None, element),
        });
    }
    rows.sort_unstable_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    if options.direction == Direction::Backward {
        rows.reverse();
    }
    let [skip, take] = [options.skip, options.take].map(usize::try_from);
    let rows = rows.into_iter().skip(skip.unwrap_or(usize::MAX));
    Ok(rows.take(take.unwrap_or(usize::MAX)).map(|row| row.2).collect())
}

fn number(text: &[u8]) -> Result<f64, Failure> {
    if text.is_empty() {
        return Ok(0.0);
    }
    let refusal = "ERR One or more scores can't be converted into double";
    parse_f64(text.trim_ascii_start()).ok_or_else(|| Failure::fixed(refusal))
}
