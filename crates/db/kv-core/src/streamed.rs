//! Replies of any size, produced piece by piece from records that do not change meanwhile.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::collections::{
    Done, Failure, Keyspace, PIECE_BYTES, Token, begin_bulk, refusal, take_token, transact,
    with_content,
};
use crate::command::Command;
use crate::limits::{BATCH_BYTES_MAX, LOGGED_REPLY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::opcode::Records;
use crate::reply::{Reply, ReplyError};
use crate::types::strings::{StringCommand, offsets};
use crate::value::Kind;
use crate::wire::{
    DecodeError, put_number, put_string, take_number, take_string, take_u8, unknown,
};

/// A command with more arguments, or a random one, can repeat an element many times. Its reply is
/// limited, as that of `MGET` is.
const UNREPEATED_ARGUMENTS_MAX: usize = 16;

/// The largest reply of other commands. No group of it then has 2^32 elements.
const STREAMED_BYTES_MAX: u64 = 32 << 30;

/// A part of the reply to one read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Piece {
    /// Whole tokens, which more follow.
    Tokens(Bytes),
    /// Begins a string of this length.
    Length(u64),
    /// Continues that string.
    Text(Bytes),
    /// Ends the reply: all of it, or its last tokens, or `Ok` after a string.
    Last(Reply),
    /// The read has failed with this reply. Any earlier pieces of it are void.
    Failed(Reply),
}

/// Takes the next piece, if there is one yet. Returns false once the client has gone.
pub type Sink = Arc<dyn Fn(Option<Piece>) -> bool + Send + Sync>;

/// Puts the pieces of a reply together again.
#[derive(Debug, Default)]
pub struct Assembly {
    bytes: Vec<u8>,
    /// The reply is a string that fits [`Reply::Value`], instead of tokens.
    is_value: bool,
}

impl Assembly {
    /// Takes the next piece. After the last one it returns the reply, and begins another.
    pub fn push(&mut self, piece: Piece) -> Option<Reply> {
        match piece {
            Piece::Tokens(bytes) | Piece::Text(bytes) => self.bytes.extend_from_slice(&bytes),
            Piece::Length(length) if self.bytes.is_empty() && length <= VALUE_BYTES_MAX as u64 => {
                self.is_value = true;
            }
            Piece::Length(length) => begin_bulk(&mut self.bytes, length),
            Piece::Last(last) => return Some(core::mem::take(self).end(last)),
            Piece::Failed(reply) => {
                *self = Self::default();
                return Some(reply);
            }
        }
        None
    }

    /// The bytes so far.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    fn end(mut self, last: Reply) -> Reply {
        match last {
            _ if self.is_value => return Reply::Value(Some(self.bytes.into())),
            whole if self.bytes.is_empty() => return whole,
            Reply::Output(tokens) => self.bytes.extend_from_slice(&tokens),
            _ => {}
        }
        Reply::Output(self.bytes.into())
    }
}

impl Piece {
    /// Whether it ends its reply.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        matches!(self, Self::Last(_) | Self::Failed(_))
    }

    /// Appends the binary form.
    pub fn encode(&self, buf: &mut BytesMut) {
        buf.put_u8(match self {
            Self::Tokens(_) => 1,
            Self::Length(_) => 2,
            Self::Text(_) => 3,
            Self::Last(_) => 4,
            Self::Failed(_) => 5,
        });
        match self {
            Self::Tokens(bytes) | Self::Text(bytes) => put_string(buf, bytes),
            Self::Length(length) => put_number(buf, *length),
            Self::Last(reply) | Self::Failed(reply) => reply.encode(buf),
        }
    }

    /// Takes one piece off the front of `input`.
    ///
    /// # Errors
    ///
    /// When the bytes are not a piece.
    pub fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let tag = take_u8(&mut &input[..], "a piece")?;
        input.advance(1);
        let mut rest = &input[..];
        let piece = match tag {
            1 => Self::Tokens(input.slice_ref(take_string(&mut rest, "a piece", usize::MAX)?)),
            2 => Self::Length(take_number(&mut rest, "a length")?),
            3 => Self::Text(input.slice_ref(take_string(&mut rest, "a piece", usize::MAX)?)),
            4 => return Reply::decode(input).map(Self::Last),
            5 => return Reply::decode(input).map(Self::Failed),
            _ => return Err(unknown("piece", tag)),
        };
        let consumed = input.len() - rest.len();
        input.advance(consumed);
        Ok(piece)
    }
}

/// Runs a read of named keys. Returns false if the client has gone.
///
/// # Errors
///
/// When the records cannot be read. The reply is then incomplete.
pub fn read<R: Records + ?Sized>(
    command: &Command<'_>,
    records: &mut R,
    sink: &Sink,
) -> Result<bool, R::Error> {
    if !command.is_read() || command.reads_unnamed_keys() {
        return Ok(sink(Some(Piece::Failed(Reply::Error(ReplyError::AnswerTooLarge)))));
    }
    run(command, records, sink, STRING_BYTES_MAX)
}

/// The same for the command of a [pinned reply](crate::pinned). Its writes are discarded.
///
/// # Errors
///
/// As [`read`].
pub fn repeat<R: Records + ?Sized>(
    command: &Command<'_>,
    records: &mut R,
    sink: &Sink,
) -> Result<bool, R::Error> {
    run(command, records, sink, LOGGED_REPLY_BYTES_MAX)
}

/// `repeated_bytes_max` limits the reply of a command that can repeat an element.
fn run<R: Records + ?Sized>(
    command: &Command<'_>,
    records: &mut R,
    sink: &Sink,
    repeated_bytes_max: usize,
) -> Result<bool, R::Error> {
    let range = match *command {
        Command::Get { key } => Some((key, 0, -1)),
        Command::String(StringCommand::Range { key, start, end }) => Some((key, start, end)),
        _ => None,
    };
    let outcome = if let Command::Call(call) = command {
        let bytes_max = match call.op().is_random || call.args().len() > UNREPEATED_ARGUMENTS_MAX {
            true => repeated_bytes_max,
            false => usize::try_from(STREAMED_BYTES_MAX).unwrap_or(usize::MAX),
        };
        let shared = Arc::clone(sink);
        let pass = move |tokens: &[u8]| {
            shared((!tokens.is_empty()).then(|| Piece::Tokens(Bytes::copy_from_slice(tokens))))
        };
        let last = call.stream(records, bytes_max, Arc::new(pass))?;
        last.map(|reply| pass_payload(&reply, sink).map_or(reply, |()| Reply::Ok))
    } else if let Some(range) = range
        && records.get(range.0)?.is_some_and(|(meta, _)| meta.kind == Kind::LargeString)
    {
        transact(records, &mut |keyspace| pass_string(keyspace, range, sink))?.map(|_| Reply::Ok)
    } else {
        Ok(command.read(records).transpose()?.unwrap_or(Reply::Nil))
    };
    Ok(sink(Some(outcome.map_or_else(|failure| Piece::Failed(refusal(failure)), Piece::Last))))
}

/// Passes on a reply that is one string and longer than any element, as that of `DUMP` can be.
fn pass_payload(reply: &Reply, sink: &Sink) -> Option<()> {
    let Reply::Output(output) = reply else { return None };
    let Token::Bulk(text) = take_token(&mut &output[..])? else { return None };
    (text.len() > BATCH_BYTES_MAX).then(|| {
        let mut parts = text.chunks(PIECE_BYTES).map(|it| Piece::Text(output.slice_ref(it)));
        let mut piece = Some(Piece::Length(text.len() as u64));
        while piece.is_some() && sink(piece) {
            piece = parts.next();
        }
    })
}

fn pass_string(
    keyspace: &mut Keyspace<'_>,
    (key, start, end): (&[u8], i64, i64),
    sink: &Sink,
) -> Done {
    with_content(keyspace, key, |content| {
        let mut content = content.ok_or(Failure::NO_SUCH_KEY)?;
        let mut range = offsets(content.len(), start, end);
        let mut piece = Piece::Length(range.len() as u64);
        while sink(Some(piece)) && !range.is_empty() {
            let end = range.end.min(range.start + PIECE_BYTES);
            piece = Piece::Text(content.copy(range.start..end)?.into());
            range.start = end;
        }
        Ok(())
    })
}
