//! `XREAD` and `XREADGROUP`. They validate `BLOCK` and never wait: the connection does that.

use std::ops::Range;

use super::id::Id;
use super::stored::{Consumer, ENTRIES, Group, Pending, Stream, write_delivery, write_entry};
use super::{idle, no_key_or_group};
use crate::collections::op::Syntax;
use crate::collections::{self, Args, Direction, Done, Failure, Keyspace, Output, integer, is};
use crate::limits::{STREAM_DELIVERY_BYTES_AIM, STREAM_DELIVERY_ENTRIES_MAX};
use crate::number::parse_i64;

struct Request<'a> {
    /// The most entries of each stream.
    count: u64,
    /// The names of the group and the consumer.
    reader: Option<(&'a [u8], &'a [u8])>,
    needs_ack: bool,
    /// Pending entries that have been idle for this long are claimed first.
    claim_idle_ms: Option<u64>,
    /// The positions of the keys. Their ids follow.
    keys: Range<usize>,
}

impl<'a> Request<'a> {
    fn parse(args: &Args<'a>, syntax: Syntax) -> Result<Self, Failure> {
        let has_group = is(args[0], "XREADGROUP");
        let only_with_group = |option: &str| {
            Err(Failure::new(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )))
        };
        let (mut count, mut reader, mut needs_ack, mut claim_idle_ms) = (0, None, true, None);
        let mut rest = &args[1..];
        let streams = loop {
            rest = match rest {
                [name, timeout, tail @ ..] if is(name, "BLOCK") => {
                    check_timeout(timeout)?;
                    tail
                }
                [name, value, tail @ ..] if is(name, "COUNT") => {
                    count = integer(value)?.max(0).unsigned_abs();
                    tail
                }
                [name, value, tail @ ..] if syntax == Syntax::Level13 && is(name, "CLAIM") => {
                    claim_idle_ms = Some(parse_idle_time(value)?);
                    tail
                }
                [name, tail @ ..] if is(name, "STREAMS") && !tail.is_empty() => break tail.len(),
                [name, group, consumer, tail @ ..] if is(name, "GROUP") => {
                    if !has_group {
                        return only_with_group("GROUP");
                    }
                    reader = Some((*group, *consumer));
                    tail
                }
                [name, tail @ ..] if is(name, "NOACK") => {
                    if !has_group {
                        return only_with_group("NOACK");
                    }
                    needs_ack = false;
                    tail
                }
                _ => return Err(Failure::SYNTAX),
            };
        };
        if !streams.is_multiple_of(2) {
            let (name, id) = [("xread", '$'), ("xreadgroup", '>')][usize::from(has_group)];
            return Err(Failure::new(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{id}' must \
                 be specified."
            )));
        }
        Ok(Self {
            count: if count == 0 { u64::MAX } else { count },
            reader,
            needs_ack,
            claim_idle_ms,
            keys: args.len() - streams..args.len() - streams / 2,
        })
    }

    /// Each key with the text of its id.
    fn streams(&self, args: &Args<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let ids = args[self.keys.end..].iter().copied();
        args[self.keys.clone()].iter().copied().zip(ids)
    }
}

fn check_timeout(text: &[u8]) -> Done {
    match parse_i64(text) {
        Some(0..) => Ok(()),
        Some(_) => Err(Failure::fixed("ERR timeout is negative")),
        None => Err(Failure::fixed("ERR timeout is not an integer or out of range")),
    }
}

fn parse_idle_time(text: &[u8]) -> Result<u64, Failure> {
    let invalid = Failure::fixed("ERR min-idle-time is not an integer or out of range");
    u64::try_from(parse_i64(text).ok_or(invalid)?)
        .map_err(|_| Failure::fixed("ERR min-idle-time must be a positive integer"))
}

pub(super) fn keys(args: &Args<'_>, syntax: Syntax) -> Vec<usize> {
    Request::parse(args, syntax).map_or_else(|_| Vec::new(), |request| request.keys.collect())
}

/// A reply with the entries of each stream that has any; null if none has.
#[derive(Default)]
struct Sections {
    has_any: bool,
}

impl Sections {
    /// Writes a key and opens the array of its entries.
    fn begin(&mut self, key: &[u8], out: &mut Output) {
        if !std::mem::replace(&mut self.has_any, true) {
            out.begin(collections::Group::Entries);
        }
        out.bulk(key);
        out.array();
    }

    fn finish(self, out: &mut Output) {
        if self.has_any {
            out.end();
        } else {
            out.nil_array();
        }
    }
}

pub(super) fn xread(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let request = Request::parse(args, Syntax::Level12)?;
    let mut sections = Sections::default();
    let knows_last = keyspace.rules().knows_last_stream_id();
    for (key, id) in request.streams(args) {
        let stream = Stream::open(keyspace, key)?;
        let id = match id {
            b"$" => continue,
            b"+" if knows_last => None,
            b">" => {
                return Err(Failure::fixed(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP \
                     <group> <consumer> option.",
                ));
            }
            _ => Some(Id::parse(id)?),
        };
        let Some(mut stream) = stream else { continue };
        let ranks = match id {
            Some(id) => stream.ranks_after(id)?,
            None => stream.len().saturating_sub(1)..stream.len(),
        };
        if !ranks.is_empty() {
            sections.begin(key, out);
            stream.write_entries(ranks, Direction::Forward, request.count, out)?;
            out.end();
        }
    }
    sections.finish(out);
    Ok(())
}

pub(super) fn xreadgroup(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
    syntax: Syntax,
) -> Done {
    let request = Request::parse(args, syntax)?;
    let missing = Failure::fixed("ERR Missing GROUP option for XREADGROUP");
    let (group_name, consumer_name) = request.reader.ok_or(missing)?;
    let mut sections = Sections::default();
    for (key, id) in request.streams(args) {
        let (mut stream, mut group) = open_group(keyspace, key, group_name)?;
        let history_start = match id {
            b"$" => {
                return Err(Failure::fixed(
                    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the \
                     history of this consumer by specifying a proper ID, or use the > ID to get new \
                     messages. The $ ID would just return an empty result set.",
                ));
            }
            b">" => None,
            // Redis treats the highest id as `>`.
            _ => Id::parse(id)?.next(),
        };
        let mut consumer = stream.visit_consumer(group, consumer_name)?;
        if let Some(start) = history_start {
            sections.begin(key, out);
            redeliver(&mut stream, group, consumer, start, request.count, out)?;
            out.end();
        } else {
            let mut share = Share::new(&request);
            let due = match request.claim_idle_ms {
                Some(idle_ms) => idle::due(&mut stream, group, idle_ms, share.entries_left)?,
                None => Vec::new(),
            };
            let ranks = stream.ranks_after(group.delivered_id)?;
            if !due.is_empty() || !ranks.is_empty() {
                sections.begin(key, out);
                claim(&mut stream, (group, &mut consumer), &due, &mut share, out)?;
                let ids = write_new(&mut stream, ranks, &request, &mut share, out)?;
                out.end();
                advance(&mut stream, &mut group, &ids)?;
                stream.save_group(group_name, group)?;
                if request.needs_ack {
                    make_pending(&mut stream, group, consumer, &ids)?;
                    consumer.active_ms = Some(stream.now_ms);
                }
            }
        }
        stream.save_consumer(group, consumer_name, consumer)?;
    }
    sections.finish(out);
    Ok(())
}

pub(super) fn open_group<'s, 'k>(
    keyspace: &'s mut Keyspace<'k>,
    key: &'s [u8],
    name: &[u8],
) -> Result<(Stream<'s, 'k>, Group), Failure> {
    let missing = || no_key_or_group(key, name, " in XREADGROUP with GROUP option");
    Stream::with_group(keyspace, key, name)?.ok_or_else(missing)
}

/// What is left of one stream's share of a delivery, which has at least one entry. The limits keep
/// a backlog from stalling the log or exceeding a reply; the next call continues.
struct Share {
    entries_left: usize,
    bytes_left: usize,
    has_any: bool,
}

impl Share {
    fn new(request: &Request<'_>) -> Self {
        let (streams, count) = (request.keys.len(), usize::try_from(request.count));
        Self {
            entries_left: count
                .unwrap_or(usize::MAX)
                .min(STREAM_DELIVERY_ENTRIES_MAX / streams)
                .max(1),
            bytes_left: STREAM_DELIVERY_BYTES_AIM / streams,
            has_any: false,
        }
    }

    /// Counts an entry, unless it does not fit. After that, none does.
    const fn admits(&mut self, fields: &[u8]) -> bool {
        let fits = fields.len() <= self.bytes_left;
        let is_admitted = self.entries_left > 0 && (fits || !self.has_any);
        self.entries_left = if fits { self.entries_left.saturating_sub(1) } else { 0 };
        self.bytes_left = self.bytes_left.saturating_sub(fields.len());
        self.has_any = true;
        is_admitted
    }
}

/// Gives pending entries to a consumer, and writes them with their earlier state.
fn claim(
    stream: &mut Stream<'_, '_>,
    (group, consumer): (Group, &mut Consumer),
    due: &[(Id, Pending)],
    share: &mut Share,
    out: &mut Output,
) -> Done {
    for &(id, old) in due {
        let fields = stream.entry(id)?.ok_or(Failure::CORRUPT)?;
        if !share.admits(&fields) {
            break;
        }
        write_delivery(id, &fields, &[old.idle_ms(stream.now_ms), old.deliveries], out)?;
        let new = Pending {
            consumer: consumer.number,
            delivered_ms: stream.now_ms,
            deliveries: old.deliveries.saturating_add(1),
        };
        stream.change_pending(group, id, Some(old), Some(new))?;
        consumer.active_ms = Some(stream.now_ms);
    }
    Ok(())
}

/// Writes the new entries that fit a share, and returns their ids.
fn write_new(
    stream: &mut Stream<'_, '_>,
    ranks: Range<u64>,
    request: &Request<'_>,
    share: &mut Share,
    out: &mut Output,
) -> Result<Vec<Id>, Failure> {
    let state: &[u64] = if request.claim_idle_ms.is_some() { &[0, 0] } else { &[] };
    let mut ids = Vec::new();
    stream.scan(ENTRIES, ranks, Direction::Forward, |key, fields| {
        if !share.admits(fields) {
            return Ok(false);
        }
        let id = Id::ending(key)?;
        write_delivery(id, fields, state, out)?;
        ids.push(id);
        Ok(share.entries_left > 0)
    })?;
    Ok(ids)
}

/// Moves a group past the entries that it has received.
fn advance(stream: &mut Stream<'_, '_>, group: &mut Group, ids: &[Id]) -> Done {
    let first_id = stream.first_id()?;
    for &id in ids {
        let previous = std::mem::replace(&mut group.delivered_id, id);
        group.entries_read = match group.entries_read {
            Some(read) if stream.is_intact_from(previous, first_id) => Some(read.saturating_add(1)),
            _ => stream.position(id, first_id),
        };
    }
    Ok(())
}

fn make_pending(stream: &mut Stream<'_, '_>, group: Group, owner: Consumer, ids: &[Id]) -> Done {
    let new = Pending { consumer: owner.number, delivered_ms: stream.now_ms, deliveries: 1 };
    for &id in ids {
        // It may be pending already, after `XGROUP SETID` or `XCLAIM FORCE`.
        let old = stream.pending(group, id)?;
        stream.change_pending(group, id, old, Some(new))?;
    }
    Ok(())
}

/// Writes a consumer's pending entries from `start` on, and counts that as a delivery.
fn redeliver(
    stream: &mut Stream<'_, '_>,
    group: Group,
    consumer: Consumer,
    start: Id,
    count: u64,
    out: &mut Output,
) -> Done {
    let ranks = stream.pending_ranks(group, Some(consumer), &(start..=Id::MAX))?;
    for (rank, _) in ranks.zip(0..count) {
        let (id, old) = stream.pending_at(group, Some(consumer), rank)?;
        let Some(fields) = stream.entry(id)? else {
            out.array();
            id.write(out);
            out.nil_array();
            out.end();
            out.check()?;
            continue;
        };
        write_entry(id, &fields, out)?;
        let new = Pending {
            delivered_ms: stream.now_ms,
            deliveries: old.deliveries.saturating_add(1),
            ..old
        };
        stream.change_pending(group, id, Some(old), Some(new))?;
    }
    Ok(())
}

/// `key`: replies with the id that `$` stands for, which is `0-0` if the key is absent.
pub(super) fn last_id(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let stream = Stream::open(keyspace, args[1])?;
    stream.map_or(Id::MIN, |it| it.header.last_id).write(out);
    Ok(())
}

/// `key group`: counts the new entries that `XREADGROUP` could deliver, or fails as it would.
pub(super) fn undelivered(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (mut stream, group) = open_group(keyspace, args[1], args[2])?;
    let ranks = stream.ranks_after(group.delivered_id)?;
    out.count(ranks.end.saturating_sub(ranks.start));
    Ok(())
}
