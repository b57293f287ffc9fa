//! Adding, listing and trimming entries.

use std::ops::RangeInclusive;

use super::id::Id;
use super::stored::{ENTRIES, Stream};
use crate::collections::{Args, Direction, Done, Failure, Keyspace, Output, integer, is};

/// Approximate trimming removes whole blocks of this many entries or bytes, as Redis does with its
/// default node size. Most calls then leave the oldest pages untouched.
const BLOCK_ENTRIES_MAX: u64 = 100;
const BLOCK_BYTES: u64 = 4_096;

/// The default `LIMIT` of approximate trimming.
const TRIM_LIMIT: u64 = 100 * BLOCK_ENTRIES_MAX;

#[derive(Clone, Copy)]
enum Threshold {
    Length(u64),
    Id(Id),
}

#[derive(Clone, Copy)]
enum NewId {
    Automatic,
    /// `ms-*`.
    Within(u64),
    Explicit(Id),
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<u64>,
    needs_stream: bool,
}

impl Options {
    /// Consumes options up to the first other argument.
    fn parse(rest: &mut &Args<'_>, is_add: bool) -> Result<Self, Failure> {
        let mut options = Self::default();
        loop {
            *rest = match *rest {
                [name, first, tail @ ..] if is(name, "MAXLEN") || is(name, "MINID") => {
                    let (value, tail) = match (*first, tail) {
                        (b"~" | b"=", [value, tail @ ..]) => (value, tail),
                        _ => (first, tail),
                    };
                    options.set_threshold(name, value)?;
                    options.is_approximate = *first == b"~";
                    tail
                }
                [name, limit, tail @ ..] if is(name, "LIMIT") => {
                    options.limit = Some(unsigned(limit, "ERR The LIMIT argument must be >= 0.")?);
                    tail
                }
                [name, tail @ ..] if is_add && is(name, "NOMKSTREAM") => {
                    options.needs_stream = true;
                    tail
                }
                _ => return Ok(options),
            };
        }
    }

    fn set_threshold(&mut self, name: &[u8], value: &[u8]) -> Done {
        if self.threshold.is_some() {
            return Err(Failure::fixed(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        self.threshold = Some(if is(name, "MAXLEN") {
            Threshold::Length(unsigned(value, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Threshold::Id(Id::parse(value)?)
        });
        Ok(())
    }

    fn check(&self, is_add: bool) -> Done {
        Err(Failure::fixed(match (self.threshold, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if !is_add => {
                "ERR syntax error, XTRIM must be called with a trimming strategy"
            }
            (_, Some(_)) if !self.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }

    /// Removes the oldest entries, and returns their number.
    fn trim(&self, stream: &mut Stream<'_, '_>) -> Result<u64, Failure> {
        let mut excess = match self.threshold {
            None => return Ok(0),
            Some(Threshold::Length(length)) => stream.len().saturating_sub(length),
            Some(Threshold::Id(id)) => stream.keyspace.rank(stream.map(ENTRIES), &id.bytes())?.0,
        };
        if self.is_approximate {
            let limit = self.limit.unwrap_or(TRIM_LIMIT);
            excess = whole_blocks(stream, if limit == 0 { excess } else { excess.min(limit) })?;
        }
        if excess > 0 {
            stream.keyspace.remove_range(stream.map(ENTRIES), 0..excess)?;
            stream.notify("xtrim");
        }
        Ok(excess)
    }
}

/// Rounds a number of oldest entries down to the end of a block.
fn whole_blocks(stream: &mut Stream<'_, '_>, count: u64) -> Result<u64, Failure> {
    if count == 0 || count == stream.len() {
        return Ok(count);
    }
    let mut block = BLOCK_ENTRIES_MAX;
    stream.scan(ENTRIES, 0..1, Direction::Forward, |_, fields| {
        block = (BLOCK_BYTES / (fields.len() as u64).max(1)).clamp(1, BLOCK_ENTRIES_MAX);
        Ok(false)
    })?;
    let end = stream.header.entries_added.saturating_sub(stream.len()) + count;
    Ok(count.saturating_sub(end % block))
}

fn unsigned(text: &[u8], if_negative: &'static str) -> Result<u64, Failure> {
    u64::try_from(integer(text)?).map_err(|_| Failure::fixed(if_negative))
}

impl NewId {
    fn parse(text: &[u8]) -> Result<Self, Failure> {
        Ok(match Id::parse_ms_only(text) {
            Some(ms) => Self::Within(ms),
            None if text == b"*" => Self::Automatic,
            None => Self::Explicit(Id::parse(text)?),
        })
    }

    fn resolve(self, last_id: Id, now_ms: u64) -> Result<Id, Failure> {
        let next = last_id.next().ok_or(Failure::fixed(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        let id = match self {
            Self::Automatic => next.max(Id::new(now_ms, 0)),
            Self::Within(ms) if ms == next.ms => next,
            Self::Within(ms) => Id::new(ms, 0),
            Self::Explicit(id) => id,
        };
        (id > last_id).then_some(id).ok_or(Failure::fixed(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ))
    }
}

pub(super) fn xadd(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut fields = &args[2..];
    let options = Options::parse(&mut fields, true)?;
    let id = fields.split_off_first().map(|text| NewId::parse(text));
    let id = id.transpose()?;
    options.check(true)?;
    let id = id.filter(|_| !fields.is_empty() && fields.len().is_multiple_of(2));
    let id = id.ok_or_else(|| Failure::wrong_arity("xadd"))?;
    if matches!(id, NewId::Explicit(Id::MIN)) {
        return Err(Failure::fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }
    if options.needs_stream && keyspace.kind(args[1])?.is_none() {
        out.nil();
        return Ok(());
    }
    let mut stream = Stream::open_or_create(keyspace, args[1])?;
    let id = id.resolve(stream.header.last_id, stream.now_ms)?;
    stream.append(id, fields)?;
    stream.notify("xadd");
    options.trim(&mut stream)?;
    id.write(out);
    Ok(())
}

pub(super) fn xtrim(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut rest = &args[2..];
    let options = Options::parse(&mut rest, false)?;
    if !rest.is_empty() {
        return Err(Failure::SYNTAX);
    }
    options.check(false)?;
    out.count(match Stream::open(keyspace, args[1])? {
        Some(mut stream) => options.trim(&mut stream)?,
        None => 0,
    });
    Ok(())
}

pub(super) fn xlen(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.count(Stream::open(keyspace, args[1])?.map_or(0, |stream| stream.len()));
    Ok(())
}

pub(super) fn xrange(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let ids = Id::parse_range(args[2], args[3])?;
    range(keyspace, args, &ids, Direction::Forward, out)
}

pub(super) fn xrevrange(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let ids = Id::parse_range(args[3], args[2])?;
    range(keyspace, args, &ids, Direction::Backward, out)
}

fn range(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    ids: &RangeInclusive<Id>,
    direction: Direction,
    out: &mut Output,
) -> Done {
    let mut count = u64::MAX;
    for option in args[4..].chunks(2) {
        match option {
            [name, value] if is(name, "COUNT") => count = integer(value)?.max(0).unsigned_abs(),
            _ => return Err(Failure::SYNTAX),
        }
    }
    let stream = Stream::open(keyspace, args[1])?;
    if stream.is_some() && count == 0 {
        out.nil_array();
        return Ok(());
    }
    out.array();
    if let Some(mut stream) = stream {
        let ranks = stream.entry_ranks(ids)?;
        stream.write_entries(ranks, direction, count, out)?;
    }
    out.end();
    Ok(())
}

pub(super) fn xsetid(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let too_small = |subject: &str, bound: &str| {
        Err(Failure::new(format!("ERR The {subject} specified in XSETID is smaller than {bound}")))
    };
    let id = Id::parse(args[2])?;
    let (mut entries_added, mut deleted_id_max) = (None, Id::MIN);
    for option in args[3..].chunks(2) {
        match option {
            [name, value] if is(name, "ENTRIESADDED") => {
                entries_added = Some(unsigned(value, "ERR entries_added must be positive")?);
            }
            [name, value] if is(name, "MAXDELETEDID") => {
                deleted_id_max = Id::parse(value)?;
                if id < deleted_id_max {
                    return too_small("ID", "the provided max_deleted_entry_id");
                }
            }
            _ => return Err(Failure::SYNTAX),
        }
    }
    let mut stream = Stream::open(keyspace, args[1])?.ok_or(Failure::NO_SUCH_KEY)?;
    if id < stream.header.deleted_id_max {
        return too_small("ID", "current max_deleted_entry_id");
    }
    if !stream.ranks_after(id)?.is_empty() {
        return too_small("ID", "the target stream top item");
    }
    if entries_added.is_some_and(|added| added < stream.len()) {
        return too_small("entries_added", "the target stream length");
    }
    stream.header.last_id = id;
    stream.header.entries_added = entries_added.unwrap_or(stream.header.entries_added);
    if deleted_id_max != Id::MIN {
        stream.header.deleted_id_max = deleted_id_max;
    }
    stream.save_header()?;
    stream.notify("xsetid");
    out.ok();
    Ok(())
}
