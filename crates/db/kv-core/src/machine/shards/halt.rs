//! The write barrier. See [`crate::shards`].

use bytes::{BufMut, BytesMut};

use super::Shards;
use crate::command::Command;
use crate::limits::PART_NAME_BYTES_MAX;
use crate::machine::StateMachine;
use crate::reply::{Reply, ReplyError};
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string, take_u8};

/// A halt that was begun.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Halt {
    /// Its name.
    id: Box<[u8]>,
    /// When it ends by itself.
    until_ms: u64,
    /// Nothing is written; before that, only no part begins.
    stands: bool,
}

/// Whether a command has to wait until the halt is over.
pub(super) fn waits(command: &Command<'_>) -> bool {
    match command {
        // No part is held, and none begins: the others are too late, or end the halt.
        Command::Part(_) => false,
        // Of no matter to the records.
        Command::System(_) | Command::Lock(_) => false,
        other => !other.is_read(),
    }
}

impl Shards {
    /// The halt that counts.
    pub(super) fn halt_at(&self, now_ms: u64) -> Option<&Halt> {
        self.halt.as_ref().filter(|halt| halt.until_ms > now_ms)
    }

    /// Ends a write barrier, whichever node set it.
    pub(in crate::machine) fn end_halt(&mut self) {
        self.halt = None;
    }

    /// Whether a checkpoint has to remember a halt.
    pub(in crate::machine) fn is_halted(&self) -> bool {
        self.halt.is_some()
    }

    pub(in crate::machine) fn encode_halt(&self, buf: &mut BytesMut) {
        buf.put_u8(u8::from(self.halt.is_some()));
        if let Some(halt) = &self.halt {
            put_string(buf, &halt.id);
            put_number(buf, halt.until_ms);
            buf.put_u8(u8::from(halt.stands));
        }
    }

    pub(in crate::machine) fn decode_halt(&mut self, input: &mut &[u8]) -> Result<(), DecodeError> {
        if take_u8(input, "a flag")? != 0 {
            self.halt = Some(Halt {
                id: take_string(input, "the name of a halt", PART_NAME_BYTES_MAX)?.into(),
                until_ms: take_number(input, "a time")?,
                stands: take_u8(input, "a flag")? != 0,
            });
        }
        Ok(())
    }
}

impl StateMachine {
    /// The halt for which nothing is written at the moment.
    #[must_use]
    pub fn halt(&self) -> Option<&[u8]> {
        let halt = self.shards.as_ref()?.halt_at(self.time.now_ms())?;
        halt.stands.then_some(&*halt.id)
    }

    pub(super) fn stands(&self) -> bool {
        self.halt().is_some()
    }

    pub(super) fn settle(&mut self, id: &[u8], for_ms: u64) -> Reply {
        let now_ms = self.time.now_ms();
        let shards = self.shards_mut();
        if shards.halt_at(now_ms).is_some_and(|other| *other.id != *id) {
            return Reply::Error(ReplyError::Held);
        }
        shards.halt = Some(Halt {
            id: id.into(),
            until_ms: now_ms.saturating_add(for_ms),
            stands: false,
        });
        Reply::Integer(i64::try_from(shards.parts.len()).unwrap_or(i64::MAX))
    }

    pub(super) fn stand(&mut self, id: &[u8], for_ms: u64) -> Reply {
        let now_ms = self.time.now_ms();
        let shards = self.shards_mut();
        let is_settled =
            shards.parts.is_empty() && shards.halt_at(now_ms).is_some_and(|halt| *halt.id == *id);
        match &mut shards.halt {
            Some(halt) if is_settled => {
                halt.until_ms = now_ms.saturating_add(for_ms);
                halt.stands = true;
                Reply::Ok
            }
            _ => Reply::Nil,
        }
    }

    pub(super) fn resume(&mut self, id: &[u8]) -> Reply {
        let now_ms = self.time.now_ms();
        let shards = self.shards_mut();
        let halt = shards.halt.take_if(|halt| *halt.id == *id);
        match halt {
            Some(halt) if halt.stands && halt.until_ms > now_ms => Reply::Ok,
            _ => Reply::Nil,
        }
    }
}
