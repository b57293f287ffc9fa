//! `XREAD` and `XREADGROUP`. They validate `BLOCK` and never wait: the connection does that.

use std::ops::Range;

use super::id::Id;
use super::no_key_or_group;
use super::stored::{Consumer, ENTRIES, Group, Pending, Stream, write_entry};
use crate::collections::{self, Args, Direction, Done, Failure, Keyspace, Output, integer, is};
use crate::limits::{STREAM_DELIVERY_BYTES_AIM, STREAM_DELIVERY_ENTRIES_MAX};
use crate::number::parse_i64;

struct Request<'a> {
    /// The most entries of each stream.
    count: u64,
    /// The names of the group and the consumer.
    reader: Option<(&'a [u8], &'a [u8])>,
    needs_ack: bool,
    /// The positions of the keys. Their ids follow.
    keys: Range<usize>,
}

impl<'a> Request<'a> {
    fn parse(args: &Args<'a>) -> Result<Self, Failure> {
        let has_group = is(args[0], "XREADGROUP");
        let only_with_group = |option: &str| {
            Err(Failure::new(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )))
        };
        let (mut count, mut reader, mut needs_ack) = (0, None, true);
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

pub(super) fn keys(args: &Args<'_>) -> Vec<usize> {
    Request::parse(args).map_or_else(|_| Vec::new(), |request| request.keys.collect())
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
    let request = Request::parse(args)?;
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

pub(super) fn xreadgroup(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let request = Request::parse(args)?;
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
        } else if let ranks = stream.ranks_after(group.delivered_id)?
            && !ranks.is_empty()
        {
            sections.begin(key, out);
            let ids = write_new(&mut stream, ranks, &request, out)?;
            out.end();
            advance(&mut stream, &mut group, &ids)?;
            stream.save_group(group_name, group)?;
            if request.needs_ack {
                make_pending(&mut stream, group, consumer, &ids)?;
                consumer.active_ms = Some(stream.now_ms);
            }
        }
        stream.save_consumer(group, consumer_name, consumer)?;
    }
    sections.finish(out);
    Ok(())
}

fn open_group<'s, 'k>(
    keyspace: &'s mut Keyspace<'k>,
    key: &'s [u8],
    name: &[u8],
) -> Result<(Stream<'s, 'k>, Group), Failure> {
    let missing = || no_key_or_group(key, name, " in XREADGROUP with GROUP option");
    Stream::with_group(keyspace, key, name)?.ok_or_else(missing)
}

/// Writes one stream's share of a delivery, at least one entry, and returns the ids. The limits
/// keep a backlog from stalling the log or exceeding a reply; the next call continues.
fn write_new(
    stream: &mut Stream<'_, '_>,
    ranks: Range<u64>,
    request: &Request<'_>,
    out: &mut Output,
) -> Result<Vec<Id>, Failure> {
    let streams = request.keys.len();
    let count = request.count.min((STREAM_DELIVERY_ENTRIES_MAX / streams) as u64);
    let (mut ids, mut bytes) = (Vec::new(), 0);
    stream.scan(ENTRIES, ranks, Direction::Forward, |key, fields| {
        bytes += fields.len();
        if bytes > STREAM_DELIVERY_BYTES_AIM / streams && !ids.is_empty() {
            return Ok(false);
        }
        let id = Id::ending(key)?;
        write_entry(id, fields, out)?;
        ids.push(id);
        Ok((ids.len() as u64) < count)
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
