//! Slot migration: the steps that the source group's leader drives.
//!
//! ```text
//! source         served ------------------------------- Freeze -- frozen ---- Drop - unowned
//!                        | records, then changes                  | the rest
//! target         unowned -- Open - coming -------------------------+- Seal, Take - served
//!
//! configuration  migrating ---------------- passing ----------------------- owned by the target
//! ```
//!
//! Until the slots are *passing*, a successor aborts the migration simply by updating the
//! configuration. After that, the target's log decides: either the entry that takes the slots comes
//! first, or one that drops them and prevents any later take. The slots are thus unavailable for
//! two commits, one in each group, and the configuration is updated afterwards.

use std::collections::BTreeSet;

use kv_core::shards::{Part, PartStep, Shift, ShiftStep};
use kv_core::{Batch, Command, Reply, ReplyError, SlotSet};
use stdx::GroupId;

use crate::configuration::{Configuration, Handover};

/// So few records that changed meanwhile may be left when the slots are frozen.
const REST_MAX: usize = 500;

/// Rounds of changes, after which the slots are frozen however much is left.
const ROUNDS_MAX: usize = 100;

/// Attempts to have slots opened. Few: the other group's leader may be waiting in the same way for this one to drop something.
const OPEN_ATTEMPTS: usize = 16;

/// Records dropped in one entry: others wait while that is done.
pub const DROPPED_MAX: u64 = 1_024;

/// The name under which a group is asked whether it serves a slot.
const QUESTION: &[u8] = b"hand-over";

/// What whoever hands slots over can do: a node, or a simulated one.
pub trait Hands: Sync {
    /// Why something may or may not have happened.
    type Error: Send;

    /// Has a group run commands in one entry. They may run more than once.
    fn run(
        &self,
        group: GroupId,
        commands: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Notes from now on which records of the slots change here, and sends all that there are, in round 0. False if the other
    /// group doesn't take them.
    fn copy(&self, handover: &Handover) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// The keys of records that changed since this was last asked; `None` if that can't be told.
    fn changed(&self) -> Option<Vec<Box<[u8]>>>;

    /// A step that brings what is here now of the first of these keys, as many as fit into an entry, and how many those are.
    ///
    /// # Errors
    ///
    /// When they can't be read.
    fn bring(&self, id: u64, round: u64, keys: &[Box<[u8]>])
    -> Result<(Batch, usize), Self::Error>;

    /// The versions above which new keys of these slots begin.
    fn versions_of(&self, slots: &SlotSet) -> Vec<(u16, u64)>;

    /// Waits until everything is applied here that the group had answered before. Another node may lead it by now.
    fn catch_up(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Waits a little; false if that took too long altogether.
    fn wait(&self) -> impl Future<Output = bool> + Send;

    /// Makes the next configuration of the one that counts. False if `change` makes none.
    fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// What became of a hand-over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome<E> {
    /// The slots are the other group's; their records can be dropped here.
    Moved,
    /// They stay for now, and why, if an error was the reason.
    Stayed(Option<E>),
    /// The other group can't tell yet. It has to be asked again.
    Open,
}

/// Hands over slots, or ends what somebody else began.
///
/// # Errors
///
/// When it isn't known what became of it. Whoever looks at the configuration later sees what is left to do.
pub async fn hand_over<H: Hands>(
    hands: &H,
    handover: &Handover,
) -> Result<Outcome<H::Error>, H::Error> {
    let mut way = Way {
        hands,
        handover,
        round: 0,
    };
    let id = handover.id;
    let mut reason = None;
    if !handover.passes {
        match way.approach().await {
            Ok(true) => {}
            other => {
                hands.configure(|it| it.give_up_handover(id)).await?;
                return Ok(Outcome::Stayed(other.err()));
            }
        }
        if !hands.configure(|it| it.pass_handover(id)).await? {
            return Ok(Outcome::Stayed(None));
        }
        match way.pass().await {
            Ok(true) => {
                hands.configure(|it| it.end_handover(id)).await?;
                return Ok(Outcome::Moved);
            }
            other => reason = other.err(),
        }
    }
    match way.is_taken().await? {
        None => Ok(Outcome::Open),
        Some(true) => {
            hands.configure(|it| it.end_handover(id)).await?;
            Ok(Outcome::Moved)
        }
        Some(false) => {
            hands.configure(|it| it.undo_handover(id)).await?;
            Ok(Outcome::Stayed(reason))
        }
    }
}

impl Configuration {
    /// The groups whose leaders have something to do: they have slots for others.
    #[must_use]
    pub fn givers(&self) -> BTreeSet<GroupId> {
        let passing = self.handovers.iter().filter(|it| it.passes);
        let leaving = self.leaving().into_keys();
        leaving.chain(passing.map(|it| it.from)).collect()
    }

    /// Gives up hand-overs of slots that the other group should not have any more, unless they are passing. For whoever has changed
    /// who should have which: no leader would begin another one there, and so end what an earlier one left half done.
    #[must_use]
    pub fn recall(mut self) -> Self {
        let mut handovers = core::mem::take(&mut self.handovers);
        handovers.retain(|it| it.passes || it.slots.iter().any(|slot| self.wanted(slot) == it.to));
        self.handovers = handovers;
        self
    }
}

struct Way<'h, H> {
    hands: &'h H,
    handover: &'h Handover,
    round: u64,
}

impl<H: Hands> Way<'_, H> {
    async fn step(&self, group: GroupId, step: ShiftStep<'_>) -> Result<Reply, H::Error> {
        let mut batch = Batch::new();
        push(&mut batch, self.handover.id, step);
        let mut replies = self.hands.run(group, batch).await?;
        Ok(replies.pop().unwrap_or(Reply::Nil))
    }

    /// Sends all records, and what changes meanwhile, until little is left. The slots are served.
    async fn approach(&mut self) -> Result<bool, H::Error> {
        if !self.open().await? || !self.hands.copy(self.handover).await? {
            return Ok(false);
        }
        self.draw_near().await
    }

    /// Has the other group open the slots. If they have just left it, it is still dropping their records.
    async fn open(&self) -> Result<bool, H::Error> {
        for _ in 0..OPEN_ATTEMPTS {
            let slots = self.handover.slots.clone();
            if self
                .step(self.handover.to, ShiftStep::Open { slots })
                .await?
                == Reply::Ok
            {
                return Ok(true);
            }
            if !self.hands.wait().await {
                break;
            }
        }
        Ok(false)
    }

    /// Sends what has changed, again and again, until little is left.
    async fn draw_near(&mut self) -> Result<bool, H::Error> {
        let mut before = usize::MAX;
        for _ in 0..ROUNDS_MAX {
            let Some(count) = self.send_changed(false).await? else {
                return Ok(false);
            };
            // As much as is written while it is sent is left however often that is done.
            if count <= REST_MAX || count > before / 2 {
                break;
            }
            before = count;
        }
        Ok(true)
    }

    /// Has the other group serve the slots instead of this one. If that isn't certain, it has to be asked.
    async fn pass(&mut self) -> Result<bool, H::Error> {
        // The configuration may have taken long, and what changed meanwhile needn't wait until all writes do.
        if !self.draw_near().await? {
            return Ok(false);
        }
        loop {
            let slots = self.handover.slots.clone();
            let freeze = ShiftStep::Freeze { slots };
            match self.step(self.handover.from, freeze).await? {
                Reply::Ok => break,
                // A command in several groups holds some of the keys.
                Reply::Integer(_) if self.hands.wait().await => {
                    if self.send_changed(false).await?.is_none() {
                        return Ok(false);
                    }
                }
                _ => return Ok(false),
            }
        }
        self.hands.catch_up().await?;
        Ok(self.send_changed(true).await?.is_some())
    }

    /// Sends what has changed since the last time; how many records, or `None` if that was in vain. With the last of them, the
    /// other group takes the slots.
    async fn send_changed(&mut self, is_last: bool) -> Result<Option<usize>, H::Error> {
        let Handover { id, slots, to, .. } = self.handover;
        let Some(keys) = self.hands.changed() else {
            // What is there now has nothing to do with what was sent.
            return Ok(None);
        };
        let mut rest = &keys[..];
        while !rest.is_empty() || is_last {
            self.round += 1;
            let (mut batch, count) = self.hands.bring(*id, self.round, rest)?;
            rest = &rest[count..];
            let takes = is_last && rest.is_empty();
            if takes {
                let versions = self.hands.versions_of(slots);
                push(&mut batch, *id, ShiftStep::Seal { versions });
                push(&mut batch, *id, ShiftStep::Take);
            }
            let replies = self.hands.run(*to, batch).await?;
            if replies.iter().any(|reply| *reply != Reply::Ok) {
                return Ok(None);
            }
            if takes {
                break;
            }
        }
        Ok(Some(keys.len()))
    }

    /// Whether the other group took the slots. If not, it never will. `None` if it can't tell.
    async fn is_taken(&self) -> Result<Option<bool>, H::Error> {
        let Handover { slots, to, .. } = self.handover;
        let count_max = DROPPED_MAX;
        loop {
            match self.step(*to, ShiftStep::Drop { count_max }).await? {
                Reply::Integer(_) => {}
                Reply::Ok => break,
                _ => return Ok(None),
            }
        }
        let mut batch = Batch::new();
        // Nobody decides under this name: the group says only whether the slot is there.
        batch.push(&Command::Part(Box::new(Part {
            id: QUESTION,
            step: PartStep::Forget {
                slot: slots.iter().next().unwrap_or(0),
            },
        })));
        let replies = self.hands.run(*to, batch).await?;
        Ok(match replies[..] {
            [Reply::Ok] => Some(true),
            [Reply::Error(ReplyError::Elsewhere)] => Some(false),
            _ => None,
        })
    }
}

fn push(batch: &mut Batch, id: u64, step: ShiftStep<'_>) {
    batch.push(&Command::Shift(Box::new(Shift { id, step })));
}
