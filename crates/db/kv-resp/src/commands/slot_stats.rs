//! `CLUSTER SLOT-STATS`: the number of keys in each slot that has a replica on this node.

use core::cmp::Reverse;

use kv_commands::arguments::{from, is};
use kv_core::SLOT_COUNT;
use resp::{Encoder, Request, parse_i64};

use crate::error::CommandError;
use crate::pushes::{Job, SlotSelection};
use crate::session::{Flow, Frontend, Session};

const DEFAULT_LIMIT: usize = 16;

pub(super) fn slot_stats(
    _session: &mut Session<'_>,
    request: &Request<'_>,
    _out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let selection = match &Vec::from_iter(from(request, 2))[..] {
        [word, first, last] if is(word, "SLOTSRANGE") => match (slot(first)?, slot(last)?) {
            (first, last) if first <= last => SlotSelection::Range(first..=last),
            (first, last) => {
                return Err(CommandError::new(format!(
                    "ERR Start slot number {first} is greater than end slot number {last}"
                )));
            }
        },
        [word, metric, options @ ..] if is(word, "ORDERBY") => ranking(metric, options)?,
        _ => return Err(CommandError::SYNTAX),
    };
    Ok(Job::SlotStats(selection).into())
}

fn slot(text: &[u8]) -> Result<u16, CommandError> {
    let slot = parse_i64(text).and_then(|it| u16::try_from(it).ok()).filter(|it| *it < SLOT_COUNT);
    slot.ok_or(CommandError::fixed("ERR Invalid or out of range slot"))
}

fn ranking(metric: &[u8], mut options: &[&[u8]]) -> Result<SlotSelection, CommandError> {
    if !is(metric, "KEY-COUNT") {
        return Err(CommandError::fixed("ERR Unrecognized sort metric for ORDERBY."));
    }
    let (mut limit, mut is_ascending) = (DEFAULT_LIMIT, false);
    loop {
        options = match options {
            [] => return Ok(SlotSelection::Ranking { limit, is_ascending }),
            [word, number, rest @ ..] if is(word, "LIMIT") => {
                let number = parse_i64(number).and_then(|it| usize::try_from(it).ok());
                limit = number.filter(|it| (1..=SLOT_COUNT.into()).contains(it)).ok_or(
                    CommandError::fixed(
                        "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
                    ),
                )?;
                rest
            }
            [word, rest @ ..] if is(word, "ASC") || is(word, "DESC") => {
                is_ascending = is(word, "ASC");
                rest
            }
            _ => return Err(CommandError::SYNTAX),
        };
    }
}

/// Runs [`Job::SlotStats`].
pub(crate) async fn write_slot_stats(
    frontend: &Frontend,
    selection: SlotSelection,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let slots = match &selection {
        SlotSelection::Range(slots) => slots.clone(),
        SlotSelection::Ranking { .. } => 0..=SLOT_COUNT - 1,
    };
    let counts = frontend.handle.monitor().keys_by_slot(slots).await;
    let mut counts = Vec::from_iter(counts.map_err(CommandError::storage)?);
    if let SlotSelection::Ranking { limit, is_ascending } = selection {
        match is_ascending {
            true => counts.sort_by_key(|it| it.1),
            false => counts.sort_by_key(|it| Reverse(it.1)),
        }
        counts.truncate(limit);
    }
    out.array(counts.len());
    for (slot, keys) in counts {
        out.array(2);
        out.integer(slot.into());
        out.map(1);
        out.bulk(b"key-count");
        out.integer(keys.cast_signed());
    }
    Ok(())
}
