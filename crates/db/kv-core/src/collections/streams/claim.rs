//! Acknowledging pending entries, and moving them to another consumer.

use super::delete::acknowledge;
use super::id::Id;
use super::stored::{Consumer, Group, Pending, Stream, write_entry};
use super::{no_key_or_group, text};
use crate::collections::{Args, Done, Failure, Keyspace, Output, is};
use crate::limits::STREAM_DELIVERY_ENTRIES_MAX;
use crate::number::parse_i64;

/// `XAUTOCLAIM` examines at most this many pending entries for each one that it may claim.
const ATTEMPTS_PER_ENTRY: u64 = 10;

/// The largest `COUNT` that Redis accepts in `XAUTOCLAIM`.
const COUNT_MAX: i64 = i64::MAX / 16;

/// The effect of a claim on each entry.
struct Claim {
    delivered_ms: u64,
    /// Replaces the delivery count.
    deliveries: Option<u64>,
    /// The reply has ids only, and the claim does not count as a delivery.
    is_id_only: bool,
}

impl Claim {
    /// Gives an existing entry to a consumer, and writes it.
    fn apply(
        &self,
        stream: &mut Stream<'_, '_>,
        (group, consumer): (Group, &mut Consumer),
        (id, old): (Id, Option<Pending>),
        out: &mut Output,
    ) -> Done {
        let before = old.map_or(1, |old| old.deliveries);
        let counted = before.saturating_add((!self.is_id_only).into());
        let new = Pending {
            consumer: consumer.number,
            delivered_ms: self.delivered_ms,
            deliveries: self.deliveries.unwrap_or(counted),
        };
        stream.change_pending(group, id, old, Some(new))?;
        consumer.active_ms = Some(stream.now_ms);
        if self.is_id_only {
            id.write(out);
            return Ok(());
        }
        write_entry(id, &stream.entry(id)?.ok_or(Failure::CORRUPT)?, out)
    }
}

/// The options of `XCLAIM`.
struct Options {
    claim: Claim,
    is_forced: bool,
    last_id: Id,
}

impl Options {
    fn parse(mut rest: &Args<'_>, now_ms: u64) -> Result<Self, Failure> {
        let claim = Claim { delivered_ms: now_ms, deliveries: None, is_id_only: false };
        let mut options = Self { claim, is_forced: false, last_id: Id::MIN };
        while let Some(name) = rest.split_off_first() {
            let mut value_of = |option: &str| is(name, option).then(|| rest.split_off_first())?;
            // A time in the future or before 1970 means now.
            if is(name, "FORCE") {
                options.is_forced = true;
            } else if is(name, "JUSTID") {
                options.claim.is_id_only = true;
            } else if let Some(value) = value_of("IDLE") {
                let idle_ms = unsigned(value, "IDLE option", "XCLAIM")?;
                let date_ms = idle_ms.and_then(|idle_ms| now_ms.checked_sub(idle_ms));
                options.claim.delivered_ms = date_ms.unwrap_or(now_ms);
            } else if let Some(value) = value_of("TIME") {
                let date_ms = unsigned(value, "TIME option", "XCLAIM")?;
                options.claim.delivered_ms = date_ms.unwrap_or(now_ms).min(now_ms);
            } else if let Some(value) = value_of("RETRYCOUNT") {
                options.claim.deliveries = unsigned(value, "RETRYCOUNT option", "XCLAIM")?;
            } else if let Some(value) = value_of("LASTID") {
                options.last_id = Id::parse(value)?;
            } else {
                let message = format!("ERR Unrecognized XCLAIM option '{}'", text(name));
                return Err(Failure::new(message));
            }
        }
        Ok(options)
    }
}

/// Parses an integer; `None` if it is negative.
fn unsigned(text: &[u8], what: &str, command: &str) -> Result<Option<u64>, Failure> {
    let invalid = || Failure::new(format!("ERR Invalid {what} argument for {command}"));
    Ok(u64::try_from(parse_i64(text).ok_or_else(invalid)?).ok())
}

pub(super) fn xack(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut acknowledged = 0;
    if let Some((mut stream, group)) = Stream::with_group(keyspace, args[1], args[2])? {
        for text in &args[3..] {
            acknowledged += u64::from(acknowledge(&mut stream, group, Id::parse(text)?)?);
        }
    }
    out.count(acknowledged);
    Ok(())
}

pub(super) fn xclaim(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (mut stream, mut group) = Stream::with_group(keyspace, args[1], args[2])?
        .ok_or_else(|| no_key_or_group(args[1], args[2], ""))?;
    let idle_ms_min = unsigned(args[4], "min-idle-time", "XCLAIM")?.unwrap_or(0);
    let ids = args[5..].iter().map_while(|text| Id::parse(text).ok());
    let ids: Vec<Id> = ids.collect();
    let options = Options::parse(&args[5 + ids.len()..], stream.now_ms)?;
    if options.last_id > group.delivered_id {
        group.delivered_id = options.last_id;
        stream.save_group(args[2], group)?;
    }
    let mut consumer = stream.visit_consumer(group, args[3])?;
    out.array();
    for id in ids {
        let old = stream.pending(group, id)?;
        let is_due = |old: Pending| old.idle_ms(stream.now_ms) >= idle_ms_min;
        let is_claimed = old.map_or(options.is_forced, is_due);
        if !stream.contains(id)? {
            stream.change_pending(group, id, old, None)?;
        } else if is_claimed {
            let owner = (group, &mut consumer);
            options.claim.apply(&mut stream, owner, (id, old), out)?;
        }
    }
    out.end();
    stream.save_consumer(group, args[3], consumer)
}

/// Parses the options of `XAUTOCLAIM`: the count, and whether the reply has ids only.
fn parse_automatic(mut rest: &Args<'_>) -> Result<(u64, bool), Failure> {
    let (mut count, mut is_id_only) = (100, false);
    loop {
        rest = match rest {
            [] => return Ok((count.min(STREAM_DELIVERY_ENTRIES_MAX as u64), is_id_only)),
            [name, value, tail @ ..] if is(name, "COUNT") => {
                let value = parse_i64(value).filter(|value| (1..=COUNT_MAX).contains(value));
                let value = value.ok_or(Failure::fixed("ERR COUNT must be > 0"))?;
                count = value.unsigned_abs();
                tail
            }
            [name, tail @ ..] if is(name, "JUSTID") => {
                is_id_only = true;
                tail
            }
            _ => return Err(Failure::SYNTAX),
        };
    }
}

pub(super) fn xautoclaim(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let idle_ms_min = unsigned(args[4], "min-idle-time", "XAUTOCLAIM")?.unwrap_or(0);
    let start = Id::parse_start(args[5])?;
    let (count, is_id_only) = parse_automatic(&args[6..])?;
    let (mut stream, group) = Stream::with_group(keyspace, args[1], args[2])?
        .ok_or_else(|| no_key_or_group(args[1], args[2], ""))?;
    // The reply begins with the cursor, so the entries are chosen before any is changed.
    let (mut claimed, mut deleted, mut cursor) = (Vec::new(), Vec::new(), Id::MIN);
    let ranks = stream.pending_ranks(group, None, &(start..=Id::MAX))?;
    for (rank, attempts) in ranks.zip(0_u64..) {
        let (id, old) = stream.pending_at(group, None, rank)?;
        let chosen = (claimed.len() + deleted.len()) as u64;
        if chosen == count || attempts == count * ATTEMPTS_PER_ENTRY {
            cursor = id;
            break;
        }
        if !stream.contains(id)? {
            deleted.push((id, Some(old)));
        } else if old.idle_ms(stream.now_ms) >= idle_ms_min {
            claimed.push((id, Some(old)));
        }
    }
    let claim = Claim { delivered_ms: stream.now_ms, deliveries: None, is_id_only };
    let mut consumer = stream.visit_consumer(group, args[3])?;
    out.array();
    cursor.write(out);
    out.array();
    for entry in claimed {
        claim.apply(&mut stream, (group, &mut consumer), entry, out)?;
    }
    out.end();
    out.array();
    for (id, old) in deleted {
        stream.change_pending(group, id, old, None)?;
        id.write(out);
    }
    out.end();
    out.end();
    stream.save_consumer(group, args[3], consumer)
}
