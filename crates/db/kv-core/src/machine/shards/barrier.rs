//! The write barrier. See [`crate::shards`].

use bytes::{BufMut, BytesMut};

use super::Shards;
use crate::command::Command;
use crate::limits::PART_NAME_BYTES_MAX;
use crate::machine::StateMachine;
use crate::reply::{Reply, ReplyError};
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string, take_u8};

/// A write barrier that was set.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Barrier {
    /// Its id.
    id: Box<[u8]>,
    /// Its expiry.
    until_ms: u64,
    /// Writes are blocked; before that, only prepares are.
    blocks_writes: bool,
}

/// Whether a command has to wait until the barrier is over.
pub(super) fn waits(command: &Command<'_>) -> bool {
    match command {
        // No part is prepared, and no prepare is accepted; the other steps are late duplicates or
        // end the barrier.
        Command::Part(_) => false,
        // These don't affect the data records.
        Command::System(_) | Command::Lock(_) => false,
        other => !other.is_read(),
    }
}

impl Shards {
    /// The barrier, unless it has expired.
    pub(super) fn barrier_at(&self, now_ms: u64) -> Option<&Barrier> {
        self.barrier.as_ref().filter(|barrier| barrier.until_ms > now_ms)
    }

    /// Ends a write barrier, whichever node set it.
    pub(in crate::machine) fn end_barrier(&mut self) {
        self.barrier = None;
    }

    /// Whether a checkpoint must include a barrier.
    pub(in crate::machine) fn has_barrier(&self) -> bool {
        self.barrier.is_some()
    }

    pub(in crate::machine) fn encode_barrier(&self, buf: &mut BytesMut) {
        buf.put_u8(u8::from(self.barrier.is_some()));
        if let Some(barrier) = &self.barrier {
            put_string(buf, &barrier.id);
            put_number(buf, barrier.until_ms);
            buf.put_u8(u8::from(barrier.blocks_writes));
        }
    }

    pub(in crate::machine) fn decode_barrier(
        &mut self,
        input: &mut &[u8],
    ) -> Result<(), DecodeError> {
        if take_u8(input, "a flag")? != 0 {
            self.barrier = Some(Barrier {
                id: take_string(input, "the id of a write barrier", PART_NAME_BYTES_MAX)?.into(),
                until_ms: take_number(input, "a time")?,
                blocks_writes: take_u8(input, "a flag")? != 0,
            });
        }
        Ok(())
    }

    pub(super) fn settle(&mut self, id: &[u8], now_ms: u64, for_ms: u64) -> Reply {
        // A barrier would stop all cross-shard transactions for as long as a staged one takes.
        if self.stage.is_some() || self.barrier_at(now_ms).is_some_and(|other| *other.id != *id) {
            return Reply::Error(ReplyError::Held);
        }
        self.barrier = Some(Barrier {
            id: id.into(),
            until_ms: now_ms.saturating_add(for_ms),
            blocks_writes: false,
        });
        Reply::Integer(i64::try_from(self.parts.len()).unwrap_or(i64::MAX))
    }

    pub(super) fn stand(&mut self, id: &[u8], now_ms: u64, for_ms: u64) -> Reply {
        let is_settled = self.parts.is_empty()
            && self.barrier_at(now_ms).is_some_and(|barrier| *barrier.id == *id);
        match &mut self.barrier {
            Some(barrier) if is_settled => {
                barrier.until_ms = now_ms.saturating_add(for_ms);
                barrier.blocks_writes = true;
                Reply::Ok
            }
            _ => Reply::Nil,
        }
    }

    pub(super) fn resume(&mut self, id: &[u8], now_ms: u64) -> Reply {
        let barrier = self.barrier.take_if(|barrier| *barrier.id == *id);
        match barrier {
            Some(barrier) if barrier.blocks_writes && barrier.until_ms > now_ms => Reply::Ok,
            _ => Reply::Nil,
        }
    }
}

impl StateMachine {
    /// The id of the write barrier that blocks writes now.
    #[must_use]
    pub fn halt(&self) -> Option<&[u8]> {
        let barrier = self.shards.as_ref()?.barrier_at(self.time.now_ms())?;
        barrier.blocks_writes.then_some(&*barrier.id)
    }
}
