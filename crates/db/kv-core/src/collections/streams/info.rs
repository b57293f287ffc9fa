//! `XPENDING` and `XINFO`.

use std::ops::RangeInclusive;

use super::id::Id;
use super::stored::{CONSUMERS, Consumer, GROUPS, Group, Pending, Stream};
use super::{no_group, no_key_or_group, subcommand_syntax};
use crate::collections::{self, Args, Direction, Done, Failure, Keyspace, Output, integer, is};

/// The default `COUNT` of `XINFO STREAM FULL`.
const FULL_COUNT: u64 = 10;

/// The arguments of the extended form of `XPENDING`.
struct Filter<'a> {
    idle_ms_min: u64,
    ids: RangeInclusive<Id>,
    count: u64,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn parse(options: &Args<'a>) -> Result<Self, Failure> {
        let unsigned = |text: &[u8]| integer(text).map(|it| it.max(0).unsigned_abs());
        let (idle_ms_min, rest) = match options {
            _ if !(3..=6).contains(&options.len()) => return Err(Failure::SYNTAX),
            [name, value, rest @ ..] if is(name, "IDLE") => (unsigned(value)?, rest),
            _ => (0, options),
        };
        let [start, end, count, rest @ ..] = rest else {
            return Err(Failure::SYNTAX);
        };
        Ok(Self {
            idle_ms_min,
            count: unsigned(count)?,
            ids: Id::parse_range(start, end)?,
            consumer: rest.first().copied(),
        })
    }
}

pub(super) fn xpending(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let filter = (args.len() > 3).then(|| Filter::parse(&args[3..]));
    let filter = filter.transpose()?;
    let (mut stream, group) = Stream::with_group(keyspace, args[1], args[2])?
        .ok_or_else(|| no_key_or_group(args[1], args[2], ""))?;
    out.array();
    match filter {
        Some(filter) => list_pending(&mut stream, group, &filter, out)?,
        None => summarize_pending(&mut stream, group, out)?,
    }
    out.end();
    Ok(())
}

fn list_pending(
    stream: &mut Stream<'_, '_>,
    group: Group,
    filter: &Filter<'_>,
    out: &mut Output,
) -> Done {
    let owner = match filter.consumer.map(|name| stream.consumer(group, name)) {
        Some(Ok(None)) => return Ok(()),
        found => found.transpose()?.flatten(),
    };
    let mut ranks = stream.pending_ranks(group, owner, &filter.ids)?;
    let (mut left, now_ms) = (filter.count, stream.now_ms);
    let is_recent = |pending: Pending| pending.idle_ms(now_ms) < filter.idle_ms_min;
    while left > 0
        && let Some(rank) = ranks.next()
    {
        let (id, pending) = stream.pending_at(group, owner, rank)?;
        if is_recent(pending) {
            // Usually most entries are recent, and a scan passes them without a descent for each.
            if owner.is_none() {
                stream
                    .scan_pending(ranks.clone(), |_, it| is_recent(it) && ranks.next().is_some())?;
            }
            continue;
        }
        left -= 1;
        out.array();
        id.write(out);
        out.bulk(&stream.consumer_name(group, pending.consumer)?);
        out.count(pending.idle_ms(stream.now_ms));
        out.count(pending.deliveries);
        out.end();
        out.check()?;
    }
    Ok(())
}

fn summarize_pending(stream: &mut Stream<'_, '_>, group: Group, out: &mut Output) -> Done {
    let ranks = stream.pending_ranks(group, None, &(Id::MIN..=Id::MAX))?;
    out.count(ranks.end - ranks.start);
    if ranks.is_empty() {
        out.nil();
        out.nil();
        out.nil_array();
        return Ok(());
    }
    for rank in [ranks.start, ranks.end - 1] {
        stream.pending_at(group, None, rank)?.0.write(out);
    }
    out.array();
    for rank in stream.group_ranks(CONSUMERS, group)? {
        let (name, consumer) = stream.consumer_at(rank)?;
        let count = stream.pending_count(group, Some(consumer))?;
        if count > 0 {
            out.array();
            out.bulk(&name);
            out.bulk(count.to_string().as_bytes());
            out.end();
            out.check()?;
        }
    }
    out.end();
    Ok(())
}

/// Writes the key of a map's next pair.
fn field<'o>(out: &'o mut Output, name: &str) -> &'o mut Output {
    out.bulk(name.as_bytes());
    out
}

pub(super) fn stream(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut stream = Stream::open(keyspace, args[2])?.ok_or(Failure::NO_SUCH_KEY)?;
    let full_count = match args[3..] {
        [] => None,
        [full] if is(full, "FULL") => Some(FULL_COUNT),
        [full, name, count] if is(full, "FULL") && is(name, "COUNT") => match integer(count)? {
            0 => Some(u64::MAX),
            count => Some(u64::try_from(count).unwrap_or(FULL_COUNT)),
        },
        _ => return Err(subcommand_syntax("XINFO", args)),
    };
    let (length, header) = (stream.len(), stream.header);
    out.begin(collections::Group::Map);
    field(out, "length").count(length);
    // Clients require these two fields. The values estimate what Redis would use.
    field(out, "radix-tree-keys").count(length.div_ceil(100));
    field(out, "radix-tree-nodes").count(length.div_ceil(100) + 1);
    header.last_id.write(field(out, "last-generated-id"));
    let deleted_id_max = header.deleted_id_max;
    deleted_id_max.write(field(out, "max-deleted-entry-id"));
    field(out, "entries-added").count(header.entries_added);
    let first_id = stream.first_id()?;
    first_id.write(field(out, "recorded-first-entry-id"));
    if let Some(count) = full_count {
        field(out, "entries").array();
        stream.write_entries(0..length, Direction::Forward, count, out)?;
        out.end();
        write_groups(&mut stream, field(out, "groups"), |stream, group, out| {
            write_full_group(stream, group, count, out)
        })?;
    } else {
        field(out, "groups").count(stream.keyspace.len(stream.map(GROUPS)));
        for (name, direction) in
            [("first-entry", Direction::Forward), ("last-entry", Direction::Backward)]
        {
            match length {
                0 => field(out, name).nil(),
                _ => stream.write_entries(0..length, direction, 1, field(out, name))?,
            }
        }
    }
    out.end();
    Ok(())
}

pub(super) fn groups(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut stream = Stream::open(keyspace, args[2])?.ok_or(Failure::NO_SUCH_KEY)?;
    write_groups(&mut stream, out, |stream, group, out| {
        let consumers = stream.group_ranks(CONSUMERS, group)?;
        field(out, "consumers").count(consumers.end - consumers.start);
        field(out, "pending").count(stream.pending_count(group, None)?);
        write_progress(stream, group, out)
    })
}

pub(super) fn consumers(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut stream = Stream::open(keyspace, args[2])?.ok_or(Failure::NO_SUCH_KEY)?;
    let group = stream.group(args[3])?.ok_or_else(|| no_group(args))?;
    write_consumers(&mut stream, group, out, |stream, consumer, out| {
        field(out, "pending").count(stream.pending_count(group, Some(consumer))?);
        let since = |date_ms: u64| stream.now_ms.saturating_sub(date_ms);
        field(out, "idle").count(since(consumer.seen_ms));
        write_time(consumer.active_ms.map(since), field(out, "inactive"));
        Ok(())
    })
}

/// Writes an array with a map for each group: its name, and the fields that `describe` writes.
fn write_groups(
    stream: &mut Stream<'_, '_>,
    out: &mut Output,
    describe: impl Fn(&mut Stream<'_, '_>, Group, &mut Output) -> Done,
) -> Done {
    let groups = stream.map(GROUPS);
    out.array();
    for rank in 0..stream.keyspace.len(groups) {
        let (name, value) = stream.keyspace.nth(groups, rank)?.ok_or(Failure::CORRUPT)?;
        out.begin(collections::Group::Map);
        field(out, "name").bulk(&name);
        describe(stream, Group::decode(&value)?, out)?;
        out.end();
        out.check()?;
    }
    out.end();
    Ok(())
}

/// As [`write_groups`], for the consumers of a group.
fn write_consumers(
    stream: &mut Stream<'_, '_>,
    group: Group,
    out: &mut Output,
    describe: impl Fn(&mut Stream<'_, '_>, Consumer, &mut Output) -> Done,
) -> Done {
    out.array();
    for rank in stream.group_ranks(CONSUMERS, group)? {
        let (name, consumer) = stream.consumer_at(rank)?;
        out.begin(collections::Group::Map);
        field(out, "name").bulk(&name);
        describe(stream, consumer, out)?;
        out.end();
        out.check()?;
    }
    out.end();
    Ok(())
}

fn write_progress(stream: &mut Stream<'_, '_>, group: Group, out: &mut Output) -> Done {
    let (id, first_id) = (group.delivered_id, stream.first_id()?);
    id.write(field(out, "last-delivered-id"));
    match group.entries_read {
        Some(read) => field(out, "entries-read").count(read),
        None => field(out, "entries-read").nil(),
    }
    let added = stream.header.entries_added;
    let is_reliable = stream.len() > 0 && stream.is_intact_from(id, first_id);
    let read = group.entries_read.filter(|_| is_reliable);
    match read.or_else(|| stream.position(id, first_id)) {
        _ if stream.len() == 0 => field(out, "lag").count(0),
        // Negative if a client has set `ENTRIESREAD` too high.
        Some(read) => field(out, "lag").integer(added.wrapping_sub(read).cast_signed()),
        None => field(out, "lag").nil(),
    }
    Ok(())
}

fn write_full_group(
    stream: &mut Stream<'_, '_>,
    group: Group,
    count: u64,
    out: &mut Output,
) -> Done {
    write_progress(stream, group, out)?;
    write_full_pending(stream, group, None, count, out)?;
    let out = field(out, "consumers");
    write_consumers(stream, group, out, |stream, consumer, out| {
        field(out, "seen-time").count(consumer.seen_ms);
        write_time(consumer.active_ms, field(out, "active-time"));
        write_full_pending(stream, group, Some(consumer), count, out)
    })
}

fn write_full_pending(
    stream: &mut Stream<'_, '_>,
    group: Group,
    owner: Option<Consumer>,
    count: u64,
    out: &mut Output,
) -> Done {
    let ranks = stream.pending_ranks(group, owner, &(Id::MIN..=Id::MAX))?;
    field(out, "pel-count").count(ranks.end - ranks.start);
    field(out, "pending").array();
    for (rank, _) in ranks.zip(0..count) {
        let (id, pending) = stream.pending_at(group, owner, rank)?;
        out.array();
        id.write(out);
        if owner.is_none() {
            out.bulk(&stream.consumer_name(group, pending.consumer)?);
        }
        out.count(pending.delivered_ms);
        out.count(pending.deliveries);
        out.end();
        out.check()?;
    }
    out.end();
    Ok(())
}

/// Writes milliseconds, or -1 for never.
fn write_time(ms: Option<u64>, out: &mut Output) {
    match ms {
        Some(ms) => out.count(ms),
        None => out.integer(-1),
    }
}
