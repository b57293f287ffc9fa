//! The log commands of a sharded cluster: slot migration, two-phase commit and the write barrier.
//!
//! **Slot migration.** A group serves only its own slots; a command on any other slot gets
//! [`crate::ReplyError::Elsewhere`] and changes nothing. A migration ([`Shift`]) moves slots
//! between two groups in steps that each group applies through its log. Steps are idempotent, and
//! a step that arrives late changes nothing.
//!
//! ```text
//!                  Open             Seal              Take
//! target   unowned ---> coming ---------> sealed --------> served
//!                         | Records         |
//!                         +------ Drop -----+----> unowned
//!
//!                 Freeze           Drop
//! source   served ---> frozen ------------> unowned
//!             ^----------+  Thaw
//! ```
//!
//! At most one group serves a slot, because the driver keeps this order: the configuration marks
//! the migration as *passing* (cutover has begun); the source freezes the slots; the target applies
//! the last records, `Seal` and `Take` in one entry; the configuration names the new owner; the
//! source drops its records. After a failure the target's log decides, by whether `Take` or `Drop`
//! came first.
//!
//! **Two-phase commit.** A cross-shard transaction has one [`Part`] per group. `Hold` or `Prepare`
//! locks the part's keys; other commands on them get [`crate::ReplyError::Held`]. One slot records
//! the decision (`Decide`), exactly once. `Finish` then commits or aborts the part.
//!
//! In a *parallel commit*, the slot of every part has such a write-once record, and `Commit` writes
//! it and runs the part in one step. The transaction is committed if any record says commit, and
//! aborted once all of them say abort. Its id lists the slots: see [`parallel_id`].
//!
//! **Write barrier.** A backup needs an instant at which no group writes. Each group first stops
//! admitting transactions until it has none (`Settle`), then stops writing (`Stand`) until
//! `Resume`. If every group reports that its barrier lasted until then, the barriers overlapped.

use crate::limits::PART_NAME_BYTES_MAX;
use crate::once::RequestName;
use crate::reply::Reply;
use crate::slot::{SLOT_COUNT, hash_slot};
use crate::slot_set::SlotSet;
use crate::transaction::Transaction;
pub use crate::versions::SlotRemovals;

/// The random bytes with which a transaction's id begins.
pub(crate) const UNIQUE_BYTES: usize = 16;

/// Follows them in the id of a parallel commit.
const PARALLEL: u8 = 0xff;

/// Follows them in the id of a staged transaction.
const STAGED: u8 = 0xfe;

/// The most parts of a parallel commit: its id has two bytes for each.
pub const PARALLEL_PARTS_MAX: usize = (PART_NAME_BYTES_MAX - UNIQUE_BYTES - 1) / 2;

/// The `now_ms` of a [`ShiftStep::Records`] without records, whose `gone` keys expired in the source
/// while their slots were frozen. The source has not reported that, so the target does.
///
/// The step before it, in the same entry, stores a placeholder with each key's version. A release
/// that does not know this value deletes the placeholders silently, which gives the same state.
pub const EXPIRED_WHILE_FROZEN: u64 = u64::MAX;

/// A step of a slot migration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Shift<'a> {
    /// The migration. A later one of the same slots has a greater number.
    pub id: u64,
    /// The step.
    pub step: ShiftStep<'a>,
}

/// A step of a slot migration. Reply, unless stated otherwise: `Ok`, or `Nil` if the step is stale
/// or does not apply.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ShiftStep<'a> {
    /// Initializes a new group without slots. A group without this step has all slots.
    Found,
    /// Begins an incoming migration.
    Open {
        /// The migrating slots.
        slots: SlotSet,
    },
    /// Delivers records of these slots, and names deleted keys.
    Records {
        /// Increases whenever later records may replace earlier ones. A step that arrives after a
        /// later round changes nothing.
        round: u64,
        /// The source group's cluster time, to which the deadlines refer.
        now_ms: u64,
        /// Records for [`crate::layout::take_record`].
        records: &'a [u8],
        /// The deleted keys.
        gone: Vec<&'a [u8]>,
    },
    /// All records have arrived.
    Seal {
        /// The slots' version floors: new keys must start above them.
        versions: Vec<(u16, u64)>,
    },
    /// `Seal`, from a source that remembers its recent removals.
    SealWithRemovals {
        /// The slots' version floors.
        versions: Vec<(u16, u64)>,
        /// The removals that have raised them.
        removals: SlotRemovals,
    },
    /// The target starts serving the slots.
    Take,
    /// Stops serving the slots. Reply: `Integer` 0 while some of their keys are locked: try again.
    Freeze {
        /// The migrating slots.
        slots: SlotSet,
    },
    /// Aborts the migration: the source serves the slots again.
    Thaw,
    /// Drops the records of slots that another group owns. Reply: `Integer`, the number dropped, if
    /// more remain.
    Drop {
        /// The most records to drop in this step.
        count_max: u64,
    },
}

/// A step of two-phase commit, or of the write barrier.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Part<'a> {
    /// The unique id of the transaction or barrier.
    pub id: &'a [u8],
    /// The step.
    pub step: PartStep<'a>,
}

/// A step of two-phase commit, or of a write barrier.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PartStep<'a> {
    /// Prepares: locks the keys. Reply: `Integer` 1 if the part's compares hold, else 0; or, if it
    /// ran before, `Nil`.
    Hold {
        /// The slot that records the decision.
        decider: u16,
        /// The part.
        part: Box<Transaction<'a>>,
    },
    /// Records the decision, unless one exists. Reply: `Integer`, the recorded [`Decision`].
    Decide {
        /// The slot that records it.
        slot: u16,
        /// The decision to record, unless one exists.
        decision: Decision,
    },
    /// The same for an attempt at an idempotent request, of which at most one may run. If this
    /// attempt wins, the same step saves `answer` where [`crate::Once`] looks for it. Reply: as for
    /// `Decide`; or `Value` with the request's saved reply, and then nothing of this attempt runs.
    Claim {
        /// The slot of the request's first key.
        slot: u16,
        /// The decision to record, unless one exists.
        decision: Decision,
        /// The request.
        name: RequestName<'a>,
        /// An encoded reply, followed by any data for a later attempt.
        answer: &'a [u8],
    },
    /// Saves a request's reply in place of [`crate::ReplyError::AnswerNotKept`], once all parts
    /// have replied. Reply: `Ok`.
    Answer {
        /// The slot of the request's first key.
        slot: u16,
        /// The request.
        name: RequestName<'a>,
        /// An encoded reply.
        answer: &'a [u8],
    },
    /// Commits or aborts the part as decided, and releases its locks. Reply: `Transaction` with the
    /// replies of its commands, also if they ran earlier; `Nil` if none ran.
    ///
    /// With a `keep_ms` of 0, it frees the saved reply of a part that ran earlier. A staged part
    /// replies `Integer`, the number of chunks left, until the step was repeated often enough.
    Finish {
        /// The slot of the part's first key, where its reply is saved for a while.
        slot: u16,
        /// The decision.
        decision: Decision,
        /// How long the reply is saved, in milliseconds.
        keep_ms: u64,
    },
    /// All parts have finished, so the decision is no longer needed. Reply: `Ok`.
    Forget {
        /// The slot that records it.
        slot: u16,
    },
    /// Begins a write barrier: no new part is prepared here for a while. Reply: `Integer`, the
    /// number of unfinished parts; `Held` during another barrier.
    Settle {
        /// The timeout, in milliseconds.
        for_ms: u64,
    },
    /// Blocks all writes for the barrier. Reply: `Ok`, or `Nil` if the group is not settled.
    Stand {
        /// The timeout, in milliseconds.
        for_ms: u64,
    },
    /// Ends the write barrier. Reply: `Ok` if it lasted until now, else `Nil`.
    Resume,
    /// As `Hold`, for a part that may contain commands without keys. It also locks `slots`, and
    /// its keyspace-wide commands cover exactly those. While other transactions have key locks
    /// there, the reply is `Held` and the slot lock stays queued: repeat the step, or `Finish`.
    Prepare {
        /// The slot that records the decision.
        decider: u16,
        /// The slots to lock; may be empty.
        slots: SlotSet,
        /// The transaction's idempotency key, whose saved reply survives a `Clear`; may be empty.
        request: &'a [u8],
        /// The part.
        part: Box<Transaction<'a>>,
    },
    /// `Decide` in the part's own slot and, unless an abort is recorded there, `Finish`. Reply: as
    /// for `Finish`; `Nil` also if the part stays prepared.
    Commit {
        /// The slot of the part's first key.
        slot: u16,
        /// The branch to run.
        decision: Decision,
        /// For how long the reply is saved, in milliseconds.
        keep_ms: u64,
    },
    /// Attaches an idempotent request to the prepared part that locks its first key. Whichever step
    /// commits the part also saves the request's reply, where [`crate::Once`] looks for it. Reply:
    /// `Ok`; `Value` with the reply that the request already has; `Nil` if no part is prepared.
    Intend {
        /// The request.
        name: RequestName<'a>,
        /// As the `answer` of `Claim`, for [`Decision::Then`] and [`Decision::Otherwise`].
        answers: [&'a [u8]; 2],
    },
    /// A step of a part that exceeds one entry.
    Staged(StagedStep<'a>),
}

/// A step of a staged part, which also restarts its timeout. Steps are idempotent. The reply is
/// `Nil` if the part has ended, or the step is out of turn.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum StagedStep<'a> {
    /// Prepares an empty part. Reply: `Ok`; `Held` while its slot lock is queued; `Elsewhere` if the
    /// group cannot begin one now.
    Open {
        /// The slot that records the decision.
        decider: u16,
        /// The slots of its keys. The first one stores its chunks.
        slots: SlotSet,
        /// It has keyspace-wide commands, which cover those slots.
        locks_slots: bool,
        /// The transaction's idempotency key, whose saved reply survives a `Clear`; may be empty.
        request: &'a [u8],
    },
    /// Locks the keys of a chunk, and stores its `then`, unless that is empty. Reply: `Integer` 1 if
    /// its compares hold, else 0; `Held` while another transaction has one of the keys.
    Add {
        /// The number of chunks that were stored before it.
        number: u64,
        /// The chunk.
        chunk: Box<Transaction<'a>>,
    },
    /// Runs a chunk, once the commit is recorded. Reply: `Transaction`.
    Run {
        /// The number of chunks before it.
        number: u64,
    },
}

/// The id of a staged transaction.
#[must_use]
pub fn staged_id(unique: [u8; UNIQUE_BYTES]) -> Vec<u8> {
    unique.into_iter().chain([STAGED]).collect()
}

/// Whether an id is that of a staged transaction.
#[must_use]
pub fn is_staged(id: &[u8]) -> bool {
    matches!(id.get(UNIQUE_BYTES..), Some([STAGED]))
}

/// The id of a parallel commit whose parts have these slots, [`PARALLEL_PARTS_MAX`] at most.
#[must_use]
pub fn parallel_id(unique: [u8; UNIQUE_BYTES], slots: &[u16]) -> Vec<u8> {
    let slots = slots.iter().flat_map(|slot| slot.to_le_bytes());
    unique.into_iter().chain([PARALLEL]).chain(slots).collect()
}

/// The slot in which a part's reply is saved, given the slots that it locks.
#[must_use]
pub fn reply_slot(part: &Transaction<'_>, slots: Option<&SlotSet>) -> u16 {
    let locked = || slots?.iter().next();
    part.first_key().map(hash_slot).or_else(locked).unwrap_or(0)
}

/// The decision of two-phase commit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Decision {
    /// Abort: nothing runs.
    Forget = 0,
    /// Commit the branch for when all compares hold.
    Then = 1,
    /// Commit the branch for when a compare fails.
    Otherwise = 2,
}

impl Decision {
    /// The decision with this number.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Forget),
            1 => Some(Self::Then),
            2 => Some(Self::Otherwise),
            _ => None,
        }
    }

    /// The decision in a reply to [`PartStep::Decide`].
    #[must_use]
    pub fn of_reply(reply: &Reply) -> Option<Self> {
        let Reply::Integer(number) = reply else {
            return None;
        };
        Self::from_u8(u8::try_from(*number).ok()?)
    }
}

/// A cross-shard transaction that a group has prepared.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HeldPart {
    /// The transaction's id.
    pub id: Box<[u8]>,
    /// The slot that records the decision.
    pub decider: u16,
    /// The slot of the part's first key.
    pub slot: u16,
    /// The cluster time at which it was prepared.
    pub since_ms: u64,
}

impl HeldPart {
    /// The slots that have a decision record of the transaction.
    #[must_use]
    pub fn deciders(&self) -> Vec<u16> {
        let Some([PARALLEL, slots @ ..]) = self.id.get(UNIQUE_BYTES..) else {
            return vec![self.decider];
        };
        let slots = slots.as_chunks().0.iter();
        let slots = slots.map(|slot| u16::from_le_bytes(*slot) % SLOT_COUNT);
        slots.collect()
    }
}

/// A slot migration that is in flight at a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Underway {
    /// Its number.
    pub id: u64,
    /// Its slots.
    pub slots: SlotSet,
    /// Its phase.
    pub phase: Phase,
}

/// The phase of a slot migration at one of its groups.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Phase {
    /// The target is receiving records.
    Coming = 1,
    /// All records have arrived.
    Sealed = 2,
    /// The source has stopped serving the slots.
    Frozen = 3,
    /// Their records are being removed.
    Going = 4,
}
