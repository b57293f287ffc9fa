//! Groups that have some of the slots: how slots move between them, and commands on keys of several.
//!
//! **Slots.** A group serves the slots that it has; a command on any other gets
//! [`crate::ReplyError::Elsewhere`] and changes nothing. A *shift* takes slots from one group to another, in steps that
//! each group applies through its log. Steps may be repeated; one that comes too late changes nothing.
//!
//! ```text
//!              Open             Seal              Take
//! to    nobody's ---> coming ---------> sealed --------> served
//!                       | Records         |
//!                       +------ Drop -----+----> nobody's
//!
//!              Freeze           Drop
//! from  served ---> frozen ------------> nobody's
//!          ^----------+  Thaw
//! ```
//!
//! At most one group serves a slot, because whoever drives a shift keeps this order: what is sealed holds all that
//! was written before the freeze; the cluster's configuration then says once and for ever to whom the slots belong;
//! only then one side takes them and the other drops them. `docs/sharding.md` has the argument.
//!
//! **Several groups.** A command whose keys are in several groups is run in parts, one in each of them. `Hold` looks
//! whether a part can run, and holds its keys: whoever else wants them gets [`crate::ReplyError::Held`]. A slot remembers
//! the decision (`Decide`), which is made once. `Finish` then runs the part or forgets it.
//!
//! **A halt** is a moment at which all groups stand still, for a backup of all of them. Each is first kept from beginning
//! parts, until it has none (`Settle`); then none of them writes (`Stand`), until all have been asked to go on
//! (`Resume`). Who says then that it stood still until now did so at a moment at which all others did.

use crate::once::RequestName;
use crate::slot_set::SlotSet;
use crate::transaction::Transaction;

/// A step of a shift.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Shift<'a> {
    /// Which shift. A later one of the same slots has a greater number.
    pub id: u64,
    /// What to do.
    pub step: ShiftStep<'a>,
}

/// What a step does. Reply, unless it says otherwise: `Ok`, or `Nil` where the step makes no sense (any more).
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ShiftStep<'a> {
    /// The group is new and has no slots. A group that wasn't told so has all.
    Found,
    /// Slots are coming.
    Open {
        /// Which ones.
        slots: SlotSet,
    },
    /// Brings records of these slots, and names those that are gone.
    Records {
        /// Counts on where later records may replace earlier ones: what comes behind its successors changes nothing.
        round: u64,
        /// The replicated time of the group that they come from, which their deadlines are measured by.
        now_ms: u64,
        /// Records for [`crate::layout::take_record`].
        records: &'a [u8],
        /// Keys.
        gone: Vec<&'a [u8]>,
    },
    /// Everything has come.
    Seal {
        /// Slots whose new keys must begin with a version above the one that stands here.
        versions: Vec<(u16, u64)>,
    },
    /// The slots belong to this group.
    Take,
    /// The slots are served no more. Reply: `Integer` 0 while some of their keys are held: try again.
    Freeze {
        /// Which ones.
        slots: SlotSet,
    },
    /// The slots stay.
    Thaw,
    /// The slots belong to another group: their records go. Reply: `Integer`, how many went, if there are more.
    Drop {
        /// At most so many in this step.
        count_max: u64,
    },
}

/// A step of a command whose keys are in several groups.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Part<'a> {
    /// The name of the command: bytes that nobody else uses.
    pub id: &'a [u8],
    /// What to do.
    pub step: PartStep<'a>,
}

/// What a step does.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PartStep<'a> {
    /// Holds the keys. Reply: `Integer` 1 if the part's compares hold, else 0; or, if it ran before, `Nil`.
    Hold {
        /// The slot that remembers the decision.
        decider: u16,
        /// The part.
        part: Box<Transaction<'a>>,
    },
    /// Decides, unless that was done before. Reply: `Integer`, the [`Decision`] that counts.
    Decide {
        /// The slot that remembers it.
        slot: u16,
        /// What to decide if nothing is decided yet.
        decision: Decision,
    },
    /// The same for an attempt at a request with a name, of which one at most may run. If this is the one, the request gets
    /// `answer` in the same step, where [`crate::Once`] looks for it. Reply: as of `Decide`; or `Value` with the answer that the
    /// request has already, and then nothing of this attempt runs.
    Claim {
        /// The slot of the request's first key.
        slot: u16,
        /// What to decide if nothing is decided yet.
        decision: Decision,
        /// The request.
        name: RequestName<'a>,
        /// An encoded reply, and behind it whatever a later attempt should know.
        answer: &'a [u8],
    },
    /// Gives a request its answer in place of [`crate::ReplyError::AnswerNotKept`], now that all parts have replied. Reply: `Ok`.
    Answer {
        /// The slot of the request's first key.
        slot: u16,
        /// The request.
        name: RequestName<'a>,
        /// An encoded reply.
        answer: &'a [u8],
    },
    /// Does what was decided, and lets go of the keys. Reply: `Transaction` with the replies of what ran, also when
    /// it ran before; `Nil` if nothing did.
    Finish {
        /// The slot of the part's first key: the answer is kept there for a while.
        slot: u16,
        /// What was decided.
        decision: Decision,
        /// For how long, in milliseconds.
        keep_ms: u64,
    },
    /// All parts are finished: nobody asks for the decision any more. Reply: `Ok`.
    Forget {
        /// The slot that remembers it.
        slot: u16,
    },
    /// A halt is about to come: no part begins here for a while, unless it did already. Reply: `Integer`, how many
    /// aren't finished; `Held` during another halt.
    Settle {
        /// For how long at most, in milliseconds.
        for_ms: u64,
    },
    /// Nothing is written here for a while. Reply: `Ok`, or `Nil` if the group is not settled (any more).
    Stand {
        /// For how long at most, in milliseconds.
        for_ms: u64,
    },
    /// The halt is over. Reply: `Ok` if the group stood still until now, else `Nil`.
    Resume,
}

/// What becomes of a command in several parts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Decision {
    /// Nothing of it runs.
    Forget = 0,
    /// What its parts do if all compares hold.
    Then = 1,
    /// What they do if one doesn't.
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
}

/// A command in parts whose keys are held by a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HeldPart {
    /// The command's name.
    pub id: Box<[u8]>,
    /// The slot that remembers the decision.
    pub decider: u16,
    /// The slot of the part's first key.
    pub slot: u16,
    /// Since when, by the count of the replicated time.
    pub since_ms: u64,
}

/// A shift that a group is in the middle of.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Underway {
    /// Its number.
    pub id: u64,
    /// Its slots.
    pub slots: SlotSet,
    /// How far it is.
    pub phase: Phase,
}

/// How far a shift is at one of its groups.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Phase {
    /// Records are coming.
    Coming = 1,
    /// All have come.
    Sealed = 2,
    /// The slots are served no more.
    Frozen = 3,
    /// Their records are being removed.
    Going = 4,
}
