//! The string commands on a [`Kind::LargeString`], and those that create one.
//!
//! A command comes here only after it was refused for the type or size of its record, so other
//! strings pay nothing.

use super::strings::{StringCommand, hex_digest, offsets};
use crate::batch::Rules;
use crate::collections::{
    Done, Failure, Keyspace, begin_fill, bulk_reply, fill, length, refusal, set_large, transact,
    with_content, write_large,
};
use crate::command::{AppendReturning, Command, Put, Returning};
use crate::execution::{Execution, NewDeadline, integer, refuse};
use crate::limits::VALUE_BYTES_MAX;
use crate::opcode::Records;
use crate::options::{Condition, Expiry};
use crate::reply::{Reply, ReplyError};
use crate::table::Table;
use crate::value::Kind;

/// Answers a read of a large string; `None` for any other.
#[cold]
pub(super) fn read<R: Records + ?Sized>(
    command: &Command<'_>,
    records: &mut R,
) -> Result<Option<Reply>, R::Error> {
    let (Command::Get { .. } | Command::String(_), Some(key)) = (command, command.first_key())
    else {
        return Ok(None);
    };
    if !is_large(records, key)? {
        return Ok(None);
    }
    let (demand, mut reply) = ((records.output_bytes_max(), records.is_reply_wanted()), None);
    let outcome = transact(records, &mut |keyspace| {
        answer(keyspace, command, key, demand).map(|it| reply = Some(it))
    })?;
    Ok(outcome.err().map(refusal).or(reply))
}

fn answer(
    keyspace: &mut Keyspace<'_>,
    command: &Command<'_>,
    key: &[u8],
    (bytes_max, is_wanted): (usize, bool),
) -> Result<Reply, Failure> {
    with_content(keyspace, key, |content| {
        let mut content = content.ok_or(Failure::NO_SUCH_KEY)?;
        let all = 0..content.len();
        let range = match command {
            Command::String(StringCommand::Length { .. }) => return Ok(integer(all.end)),
            Command::String(StringCommand::Encoding { .. }) => {
                return Ok(Reply::Value(Some("raw".into())));
            }
            Command::String(StringCommand::Digest { .. }) => {
                return Ok(Reply::Value(Some(hex_digest(&content.copy(all)?))));
            }
            Command::String(StringCommand::Range { start, end, .. }) => {
                offsets(all.end, *start, *end)
            }
            _ => all,
        };
        Ok(match range.len() {
            bytes if bytes > bytes_max => Reply::Error(ReplyError::AnswerTooLarge),
            ..=VALUE_BYTES_MAX => Reply::Value(Some(content.copy(range)?.into())),
            // No peer would decode a longer `Value`.
            bytes => bulk_reply(bytes, (bytes_max, is_wanted), |it| content.append_to(it, range))?,
        })
    })
}

/// Runs a write that was refused; `None` if the refusal stands.
#[cold]
pub(super) fn execute<T: Table>(
    command: &Command<'_>,
    execution: &mut Execution<'_, T>,
) -> Result<Option<Reply>, T::Error> {
    let Some(key) = command.first_key() else {
        return Ok(None);
    };
    let reply = match *command {
        Command::Append { value, returning: AppendReturning::LargeLength, .. } => {
            write(execution, key, None, (value, 0))?
        }
        Command::SetRange { offset, value, .. } => write(execution, key, Some(offset), (value, 0))?,
        Command::String(StringCommand::WriteLarge { offset, value, .. }) => {
            write(execution, key, offset.try_into().ok(), (value, 0))?
        }
        Command::String(StringCommand::PutLarge(it)) => put(execution, &it, 0)?,
        Command::String(StringCommand::BeginPut {
            length, expiry, condition, returning, ..
        }) => {
            let head = Put { key, value: &[], expiry, condition, returning };
            staged(execution, |it| put(it, &head, size(length)))?
        }
        Command::String(StringCommand::BeginWrite { offset, length, .. }) => {
            staged(execution, |it| write(it, key, offset.try_into().ok(), (&[], size(length))))?
        }
        Command::String(StringCommand::Fill { value, .. }) => match is_large(execution, key)? {
            true => apply(execution, &mut |it| fill(it, key, value))?.unwrap_or(Reply::Ok),
            false => Reply::Ok,
        },
        // Its condition holds.
        Command::MultiPut { ref pairs, only_if_none_exists } => {
            let refused = apply(execution, &mut |keyspace| {
                pairs.iter().try_for_each(|(key, value)| set(keyspace, key, value, 0))
            })?;
            refused.unwrap_or(if only_if_none_exists { Reply::Integer(1) } else { Reply::Ok })
        }
        _ if !is_large(execution, key)? => return Ok(None),
        Command::Put(it) => put(execution, &it, 0)?,
        Command::GetDelete { .. } => get_retime(execution, key, None)?,
        Command::GetExpire { expiry, .. } => get_retime(execution, key, Some(expiry))?,
        Command::DeleteIf { condition: condition @ Condition::IfMatches(_), .. } => {
            let holds = failed(execution, key, condition)?.is_none();
            if holds {
                retime(execution, key, NewDeadline::Past)?;
            }
            Reply::Integer(holds.into())
        }
        Command::Increment { .. } => Reply::Error(ReplyError::NotAnInteger),
        Command::IncrementFloat { .. } => Reply::Error(ReplyError::NotAFloat),
        _ => return Ok(None),
    };
    Ok(Some(reply))
}

fn is_large<R: Records + ?Sized>(records: &mut R, key: &[u8]) -> Result<bool, R::Error> {
    Ok(records.get(key)?.is_some_and(|(meta, _)| meta.kind == Kind::LargeString))
}

fn size(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Runs a part of a committed transaction. A new leader may still give its entries older rules,
/// which must not refuse it.
fn staged<'t, T, R>(
    execution: &mut Execution<'t, T>,
    run: impl FnOnce(&mut Execution<'t, T>) -> R,
) -> R {
    let rules = execution.allowance.rules;
    execution.allowance.rules = rules.max(Rules::RecentRemovals);
    let result = run(execution);
    execution.allowance.rules = rules;
    result
}

/// Applies the writes of `work`, or returns the reply if it fails.
fn apply<T: Table>(
    execution: &mut Execution<'_, T>,
    work: &mut dyn FnMut(&mut Keyspace<'_>) -> Done,
) -> Result<Option<Reply>, T::Error> {
    match transact(execution, work)? {
        Ok(writes) => writes.apply(execution).map(|()| None),
        Err(failure) => Ok(Some(refusal(failure))),
    }
}

fn set(keyspace: &mut Keyspace<'_>, key: &[u8], value: &[u8], expires_ms: u64) -> Done {
    match value.len() {
        ..=VALUE_BYTES_MAX => keyspace.set_string(key, value.to_vec())?,
        _ => set_large(keyspace, key, value).map(drop)?,
    }
    keyspace.notify(b'$', "set", key);
    keyspace.set_deadline(key, expires_ms)
}

/// Writes a value, or else makes room for `deferred` bytes, at an offset or at the end.
fn write<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    offset: Option<u64>,
    (value, deferred): (&[u8], usize),
) -> Result<Reply, T::Error> {
    if execution.get(key)?.is_some_and(|(meta, _)| meta.kind.data_type() != Kind::String) {
        return Ok(Reply::Error(ReplyError::WrongType));
    }
    let mut bytes = 0;
    let refused = apply(execution, &mut |keyspace| {
        bytes = length(keyspace, key)?.unwrap_or(0);
        let (at, count) = (offset.map_or(bytes, size), value.len().max(deferred));
        if count == 0 && offset.is_some() {
            return Ok(());
        }
        let end = at.saturating_add(count);
        bytes = bytes.max(end);
        keyspace.notify(b'$', if offset.is_some() { "setrange" } else { "append" }, key);
        match deferred {
            0 => write_large(keyspace, key, bytes, [(at, value)]),
            _ => begin_fill(keyspace, key, bytes, at..end),
        }
    })?;
    Ok(refused.unwrap_or_else(|| integer(bytes)))
}

/// Stores the value, or else makes room for `deferred` bytes.
fn put<T: Table>(
    execution: &mut Execution<'_, T>,
    put: &Put<'_>,
    deferred: usize,
) -> Result<Reply, T::Error> {
    let Put { key, value, .. } = *put;
    let deadline = match execution.resolve(put.expiry) {
        Ok(deadline) => deadline,
        Err(error) => return Ok(Reply::Error(error)),
    };
    let old = match put.returning {
        Returning::Status => None,
        Returning::Old => Command::Get { key }.read(execution).transpose()?,
        Returning::Version => return Ok(Reply::Error(ReplyError::WrongType)),
    };
    if let Some(Reply::Error(error)) = old {
        return Ok(Reply::Error(error));
    }
    if put.returning == Returning::Old {
        count_returned(execution, key)?;
    }
    if let Some(refused) = failed(execution, key, put.condition)? {
        return Ok(old.unwrap_or(refused));
    }
    if deadline == NewDeadline::Past {
        return retime(execution, key, deadline).map(|()| old.unwrap_or(Reply::Ok));
    }
    let expires_ms = deadline.expires_ms(execution.get(key)?.map(|it| it.0));
    let refused = apply(execution, &mut |keyspace| {
        set(keyspace, key, value, expires_ms)?;
        if matches!(deadline, NewDeadline::At(_)) {
            keyspace.notify(b'g', "expire", key);
        }
        match deferred > 0 && keyspace.kind(key)?.is_some() {
            true => begin_fill(keyspace, key, deferred, 0..deferred),
            false => Ok(()),
        }
    })?;
    Ok(refused.or(old).unwrap_or(Reply::Ok))
}

/// The reply if a condition fails.
fn failed<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    condition: Condition<'_>,
) -> Result<Option<Reply>, T::Error> {
    let Condition::IfMatches(wanted) = condition else {
        return Ok(refuse(condition, execution.table.get(execution.table.key(key))?));
    };
    let mut refused = None;
    let outcome = transact(execution, &mut |keyspace| {
        keyspace.with_string(key, |value| refused = (!wanted.holds(value)).then_some(Reply::Nil))
    })?;
    Ok(outcome.err().map(refusal).or(refused))
}

/// `GETEX`, or `GETDEL` without an expiry.
fn get_retime<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    expiry: Option<Expiry>,
) -> Result<Reply, T::Error> {
    let deadline = expiry.map_or(Ok(NewDeadline::Past), |it| execution.resolve(it));
    match (deadline, read(&Command::Get { key }, execution)?.unwrap_or(Reply::Nil)) {
        (Err(error), _) | (_, Reply::Error(error)) => Ok(Reply::Error(error)),
        (Ok(deadline), value) => {
            count_returned(execution, key)?;
            retime(execution, key, deadline).map(|()| value)
        }
    }
}

/// Counts a string that a write returns. Not every replica has it in its reply.
fn count_returned<T: Table>(execution: &mut Execution<'_, T>, key: &[u8]) -> Result<(), T::Error> {
    let found = Command::String(StringCommand::Length { key }).read(execution).transpose()?;
    if let Some(Reply::Integer(bytes)) = found {
        execution.allowance.count_reply(size(bytes.unsigned_abs()));
    }
    Ok(())
}

fn retime<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
    deadline: NewDeadline,
) -> Result<(), T::Error> {
    let key = execution.table.key(key);
    let record = execution.table.get(key)?.filter(|it| deadline.changes(it.meta));
    if let Some(meta) = record.map(|it| it.meta) {
        execution.retime(key, meta, deadline)?;
        execution.notify_deadline(deadline, key);
    }
    Ok(())
}
