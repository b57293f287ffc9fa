//! Resolves the operations that were in flight when all groups stopped, as the groups would after a
//! crash of every node. Point-in-time recovery and `kontiki recover` run this.
//!
//! A transaction's keys are locked from before its decision until it has run. So it takes effect at
//! its decision, and the result is the state of the instant at which the groups stopped.

use crate::command::Command;
use crate::machine::StateMachine;
use crate::reply::Reply;
use crate::shards::{Decision, Part, PartStep, Phase, Shift, ShiftStep};

/// The retention of the replies of the transactions that are completed here.
const KEPT_MS: u64 = 60_000;

/// Completes the transactions whose commit is recorded, and aborts the others.
///
/// `groups` are copies of the states, the home group's first; none may be restoring a backup.
/// `apply` runs a command as the next entry of the group at a position.
///
/// # Errors
///
/// The first error of `apply`.
///
/// # Panics
///
/// If a group is not in its given state.
pub fn resolve<E>(
    groups: &[StateMachine],
    mut apply: impl FnMut(usize, &Command<'_>) -> Result<Reply, E>,
) -> Result<(), E> {
    let owned = StateMachine::divide(&Vec::from_iter(groups));
    // A decision can only be read in a slot that is served.
    for (nth, group) in groups.iter().enumerate() {
        if let Some(id) = group.halt() {
            apply(nth, &command(id, PartStep::Resume))?;
        }
        for migration in group.shifts().iter().filter(|it| !it.slots.is_disjoint(&owned[nth])) {
            let step = match migration.phase {
                Phase::Frozen => ShiftStep::Thaw,
                Phase::Sealed => ShiftStep::Take,
                Phase::Coming | Phase::Going => continue,
            };
            let reply = apply(nth, &Command::Shift(Box::new(Shift { id: migration.id, step })))?;
            assert_eq!(reply, Reply::Ok, "there is no concurrent writer");
        }
    }
    for (nth, group) in groups.iter().enumerate() {
        for part in group.parts_since(u64::MAX) {
            let mut decision = Decision::Forget;
            for slot in part.deciders() {
                let Some(owner) = owned.iter().position(|it| it.contains(slot)) else { continue };
                let reply = apply(owner, &command(&part.id, PartStep::Decide { slot, decision }))?;
                let commit = Decision::of_reply(&reply).filter(|it| *it != Decision::Forget);
                decision = commit.unwrap_or(decision);
            }
            let step = PartStep::Finish { slot: part.slot, decision, keep_ms: KEPT_MS };
            let finish = command(&part.id, step);
            // A staged part takes several steps.
            while let Reply::Integer(_) = apply(nth, &finish)? {}
        }
    }
    Ok(())
}

fn command<'a>(id: &'a [u8], step: PartStep<'a>) -> Command<'a> {
    Command::Part(Box::new(Part { id, step }))
}
