//! Staged transactions: two-phase commit for a change that exceeds one log entry.
//!
//! ```text
//! Open    Add ..                     Decide    Run ..               Finish
//! pins    locks keys, compares,      in one    executes and frees   unlocks, which makes
//! slots   stores a chunk             slot      one chunk            the change visible
//! ```
//!
//! A staged part is a prepared part, so recovery, slot migration and the write barrier treat it like
//! any other. Its chunks are hidden records, which checkpoints and snapshots include, and which
//! leave memory as other records do. If the coordinator fails, each `Finish` runs or drops the next
//! chunks. A group has one staged part at a time.

use core::time::Duration;

use crate::batch::Batch;
use crate::command::{Command, Put};
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, VALUE_BYTES_MAX};
use crate::types::strings::StringCommand;

/// The longest command of a chunk. It leaves room for the step around it, and admits any put.
pub const COMMAND_BYTES_MAX: usize = BATCH_BYTES_MAX - 768;

/// Further commands of a transaction's `then`. They are encoded a few at a time whenever they are
/// needed, so that the coordinator holds no second copy of a large change.
pub trait Tail: Sync {
    /// The commands, with the same keys on every call. A transaction among them stands for its
    /// comparisons: if one fails, nothing runs, and the reply is [`crate::overlay::CONFLICT`].
    fn pieces(&self) -> Box<dyn Iterator<Item = Batch> + Send + '_>;
}

/// Which changes are staged, and in what steps. Only the coordinator uses them, so nodes may differ.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StagingLimits {
    /// A longer command is staged.
    pub bytes_max: usize,
    /// So is a transaction with more comparisons, or more commands in a branch.
    pub steps_max: usize,
    /// So is the copy of a collection with more bytes of pages.
    pub copy_bytes_max: usize,
    /// The bytes of a chunk, unless it has a single command.
    pub chunk_bytes: usize,
    /// The comparisons, commands or keys of a chunk, likewise. A long command counts as several.
    pub chunk_steps: usize,
    /// A script that loses a conflict after this time locks its keys: it may outlast a reservation.
    pub optimistic_time_max: Duration,
}

impl StagingLimits {
    /// A node's limits.
    pub const DEFAULT: Self = Self {
        bytes_max: COMMAND_BYTES_MAX,
        steps_max: BATCH_COMMANDS_MAX,
        copy_bytes_max: 4 << 20,
        chunk_bytes: 1 << 20,
        chunk_steps: 4_096,
        optimistic_time_max: Duration::from_millis(750),
    };

    /// Limits with which tests stage most transactions.
    pub const SCALED_DOWN: Self = Self {
        bytes_max: 64,
        steps_max: 1,
        copy_bytes_max: 0,
        chunk_bytes: 2_048,
        chunk_steps: 3,
        optimistic_time_max: Duration::ZERO,
    };

    /// Whether a batch is a single command that should be staged.
    #[inline]
    #[must_use]
    pub fn is_exceeded_by(&self, batch: &Batch) -> bool {
        // A step takes at least a byte, so most batches need no decoding.
        let bytes = batch.bytes().len();
        batch.len() == 1
            && (bytes > self.bytes_max || bytes > self.steps_max && steps(batch) > self.steps_max)
    }
}

/// Cuts the write of a large string into pieces, which borrow its value. Any other command is its
/// own only piece.
///
/// The first piece has the reply, and all effects but the content. So the key must stay locked until
/// the last one has run.
pub fn cut(command: Command<'_>, piece_bytes: usize) -> impl Iterator<Item = Command<'_>> {
    let (first, key, value) = match command {
        Command::Put(put) | Command::String(StringCommand::PutLarge(put))
            if put.value.len() > VALUE_BYTES_MAX =>
        {
            let Put { key, value, expiry, condition, returning } = put;
            let length = value.len() as u64;
            let first = StringCommand::BeginPut { key, length, expiry, condition, returning };
            (Command::String(first), key, value)
        }
        Command::String(StringCommand::WriteLarge { key, offset, value }) => {
            let first = StringCommand::BeginWrite { key, offset, length: value.len() as u64 };
            (Command::String(first), key, value)
        }
        other => (other, &[][..], &[][..]),
    };
    let fill = move |value| Command::String(StringCommand::Fill { key, value });
    core::iter::once(first).chain(value.chunks(piece_bytes).map(fill))
}

fn steps(batch: &Batch) -> usize {
    batch.each().next().map_or(0, |(mut command, _)| match command.unwrapped() {
        Command::Transaction(it) => it.compares.len().max(it.then.len()).max(it.otherwise.len()),
        _ => 1,
    })
}
