//! Large replies of logged commands.
//!
//! A command first runs with a limit on its reply. If it exceeds that, it has changed nothing. The
//! answering replica then *pins* the command's keys, runs a write again without building its reply,
//! and returns a [`Handle`]. The client's node redeems the handle: the replica repeats the command
//! on the pin, discards its writes, and [streams](crate::streamed) the reply.
//!
//! A write has the same effect either way, so replicas need not agree on what they pin. But they
//! must save the same replies. So a reply that is saved has a limit of its own, which every replica
//! applies, and it is not saved if any part of it exceeds that.

use bytes::{Buf as _, BufMut as _, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::batch::Batch;
use crate::collections::page_count;
use crate::command::{Command, Condition, Put, Returning};
use crate::execution::Execution;
use crate::large_reply::rerun;
use crate::limits::{ANSWER_BYTES_MAX, ANSWER_KEPT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::opcode::Records as _;
use crate::remap::Location;
use crate::reply::{Reply, ReplyError};
pub use crate::reply_pins::{PinRequest, PinnedKey, ReplyPins};
use crate::table::Table;
use crate::types;
use crate::types::strings::{StringCommand, offsets};
use crate::value::Kind;
use crate::versions::Versions;

/// The bytes that every replica builds of a reply that is saved. The limit of a command counts up
/// to nine bytes for each encoded byte, so every reply that can be saved fits.
pub(crate) const SAVED_ROOM: usize = 9 * ANSWER_KEPT_BYTES_MAX;

/// A shorter reply is never pinned: the pin would take more memory.
const PINNED_BYTES_MIN: usize = 512;

/// The start of an encoded handle. It is an error token, for a reader that expects no handle,
/// followed by a byte that begins no token.
const PREFIX: &[u8] = b"\x08\x1aERR the reply was not sent\x20";

/// Stands for the reply of one command, until that is streamed from its pin.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Handle {
    /// The node that has the pin; `None` if every replica has it.
    pub node: Option<u64>,
    /// Identifies the pin.
    pub id: u64,
    /// The command has changed data.
    pub is_write: bool,
}

impl Handle {
    /// The handle that a reply is, if any.
    #[inline]
    #[must_use]
    pub fn of(reply: &Reply) -> Option<Self> {
        let Reply::Output(output) = reply else { return None };
        let mut rest = output.strip_prefix(PREFIX)?;
        let (is_write, id) = (rest.try_get_u8().ok()? != 0, rest.try_get_u64_le().ok()?);
        Some(Self { node: rest.try_get_u64_le().ok(), id, is_write })
    }

    /// Whether a reply is a handle, or that of a transaction with one.
    #[inline]
    #[must_use]
    pub fn is_in(reply: &Reply) -> bool {
        parts_of(reply).iter().any(|it| Self::of(it).is_some())
    }

    /// The handles in some replies, in order.
    pub fn all_in(replies: &[Reply]) -> impl Iterator<Item = Self> {
        replies.iter().flat_map(parts_of).filter_map(Self::of)
    }

    /// The id under which every replica pins the reply to a request of a session.
    pub(crate) fn shared_id(session: &[u8], sequence: u64) -> u64 {
        xxh3_64_with_seed(session, sequence)
    }

    pub(crate) fn reply(self) -> Reply {
        let mut encoded = BytesMut::from(PREFIX);
        encoded.put_u8(self.is_write.into());
        encoded.put_u64_le(self.id);
        self.node.into_iter().for_each(|node| encoded.put_u64_le(node));
        Reply::Output(encoded.freeze())
    }
}

/// The replies of a transaction, or else the reply itself.
#[inline]
#[must_use]
pub fn parts_of(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Transaction(done) => &done.replies,
        reply => core::slice::from_ref(reply),
    }
}

/// A write that changes nothing, because no key has this version. Reads that are sent with it run
/// in the log, where their replies can be pinned.
#[must_use]
pub const fn no_op(key: &[u8]) -> Command<'_> {
    Command::DeleteIf { key, condition: Condition::IfVersion(u64::MAX) }
}

/// Runs a data command, and pins its reply if that is large.
#[inline]
pub(crate) fn execute<T: Table>(
    execution: &mut Execution<'_, T>,
    command: &Command<'_>,
) -> Result<Reply, T::Error> {
    let bytes_max = inline_bytes_max(execution, command);
    if let Some(bytes_max @ ..VALUE_BYTES_MAX) = bytes_max
        && plain_string_bytes(execution, command)? > bytes_max
    {
        return execute_large(execution, command);
    }
    execution.allowance.reply.inline_bytes_max = bytes_max;
    let reply = types::execute(command, execution);
    execution.allowance.reply.inline_bytes_max = None;
    match reply? {
        Reply::Error(ReplyError::AnswerTooLarge) => execute_large(execution, command),
        reply => {
            if bytes_max.is_some() {
                execution.allowance.spend_room(reply.payload_bytes());
            }
            Ok(reply)
        }
    }
}

/// The size above which the reply of a command is pinned, or at least not saved. `None` if only the
/// limits of [`crate::large_reply`] apply.
#[inline]
pub(crate) fn inline_bytes_max<T: Table>(
    execution: &Execution<'_, T>,
    command: &Command<'_>,
) -> Option<usize> {
    if !execution.wanted || !can_be_pinned(execution, command) {
        return None;
    }
    let within = |room: usize| room.clamp(PINNED_BYTES_MIN, VALUE_BYTES_MAX);
    if let Some(room) = execution.allowance.reply.saved_room {
        return Some(within(room));
    }
    let scaled = execution.table.reply_pins()?.scaled_bytes_max();
    Some(within(execution.allowance.inline_room).min(scaled))
}

/// Runs a command whose reply has exceeded its limit.
#[cold]
pub(crate) fn execute_large<T: Table>(
    execution: &mut Execution<'_, T>,
    command: &Command<'_>,
) -> Result<Reply, T::Error> {
    let (handle, has_client) = (pin(execution, command)?, execution.allowance.reply.has_client);
    // With a pin, this replica does only what the others do.
    execution.allowance.reply.has_client &= handle.is_none();
    let reply = rerun(execution, command.is_read(), |it| types::execute(command, it));
    execution.allowance.reply.has_client = has_client;
    // The first attempt may have built that much in vain.
    execution.allowance.spend_room(VALUE_BYTES_MAX);
    match (reply?, handle.zip(execution.table.reply_pins())) {
        // A write that builds no reply returns these only if it has failed.
        (failure @ (Reply::Error(_) | Reply::Output(_)), Some((handle, pins)))
            if handle.is_write =>
        {
            pins.unpin(handle.id);
            Ok(failure)
        }
        (_, Some((handle, _))) => Ok(handle.reply()),
        (reply, None) => Ok(reply),
    }
}

/// Pins the keys of a command, if this replica must be able to send its reply.
fn pin<T: Table>(
    execution: &mut Execution<'_, T>,
    command: &Command<'_>,
) -> Result<Option<Handle>, T::Error> {
    let (state, time, rules) =
        (execution.allowance.reply, execution.time, execution.allowance.rules);
    let is_needed = state.has_client || state.shared_id.is_some();
    if !is_needed || !can_be_pinned(execution, command) {
        return Ok(None);
    }
    let (mut names, mut keys) = (Vec::new(), Vec::new());
    command.for_each_key(&mut |name| names.push(name));
    for name in names {
        keys.extend(locate(execution, name)?);
    }
    let is_write = !command.is_read();
    let mut repeated = Batch::new();
    repeated.push(string_read(command).as_ref().unwrap_or(command));
    let command = repeated.bytes().to_vec();
    let request = PinRequest { command, keys, time, rules, shared_id: state.shared_id };
    let pinned = execution.table.reply_pins().map(|pins| pins.pin(request));
    Ok(pinned.map(|(node, id)| Handle { node, id, is_write }))
}

fn locate<T: Table>(
    execution: &mut Execution<'_, T>,
    name: &[u8],
) -> Result<Option<PinnedKey>, T::Error> {
    let Some((meta, head)) = execution.get(name)? else { return Ok(None) };
    let pages = page_count(meta.kind, &head);
    let table = &mut *execution.table;
    let stored = |key: &[u8]| table.get(table.key(key)).map(|it| it.map(|it| it.meta));
    let remap = Versions::remap(execution.versions.as_ref());
    let record = match remap.map(|it| it.locate(name, stored)).transpose()? {
        Some(Location::Old(source)) => source.to_vec(),
        _ => name.to_vec(),
    };
    Ok(Some(PinnedKey { name: name.to_vec(), record, meta, pages }))
}

/// Whether a command runs in the log, and returns values of keys that it names.
#[inline]
fn can_be_pinned<T: Table>(execution: &Execution<'_, T>, command: &Command<'_>) -> bool {
    let returns_values = match command {
        Command::Call(call) => !call.reads_unnamed_keys(),
        other => string_read(other).is_some(),
    };
    // An overlay has a limit of its own.
    let is_logged = execution.table.output_bytes_max() <= ANSWER_BYTES_MAX;
    returns_values && is_logged && execution.allowance.rules.pins_replies()
}

/// The read with the same reply, if a command returns a string.
#[inline]
const fn string_read<'a>(command: &Command<'a>) -> Option<Command<'a>> {
    match *command {
        Command::Get { key }
        | Command::GetDelete { key }
        | Command::GetExpire { key, .. }
        | Command::Put(Put { key, returning: Returning::Old, .. })
        | Command::String(
            StringCommand::PutLarge(Put { key, returning: Returning::Old, .. })
            | StringCommand::BeginPut { key, returning: Returning::Old, .. },
        ) => Some(Command::Get { key }),
        Command::String(StringCommand::Range { key, start, end }) => {
            Some(Command::String(StringCommand::Range { key, start, end }))
        }
        _ => None,
    }
}

/// The bytes that a command returns of a string in one record. Those commands check no limit.
fn plain_string_bytes<T: Table>(
    execution: &mut Execution<'_, T>,
    command: &Command<'_>,
) -> Result<usize, T::Error> {
    let (key, start, end) = match string_read(command) {
        Some(Command::Get { key }) => (key, 0, -1),
        Some(Command::String(StringCommand::Range { key, start, end })) => (key, start, end),
        _ => return Ok(0),
    };
    let string = execution.get(key)?.filter(|(meta, _)| meta.kind == Kind::String);
    Ok(string.map_or(0, |(_, value)| offsets(value.len(), start, end).len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{Token, tokens};

    #[test]
    fn a_handle_survives_its_encoding_and_is_an_error_to_other_readers() {
        for (node, is_write) in [(None, true), (Some(0), false), (Some(7), true)] {
            let handle = Handle { node, id: u64::MAX - 1, is_write };
            let reply = Reply::decode(&mut handle.reply().encoded()).unwrap();
            assert_eq!(Handle::of(&reply), Some(handle));
            let Reply::Output(output) = reply else { panic!("{reply:?}") };
            let expected = [Token::Error("ERR the reply was not sent")];
            assert_eq!(tokens(&output).collect::<Vec<_>>(), expected);
        }
    }
}
