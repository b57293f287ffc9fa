//! The steps of a slot migration.

use std::sync::Arc;

use super::{PREFETCHED_MAX, Shards, done};
use crate::changes::Change;
use crate::effects::Effect;
use crate::layout::{split_value, take_record};
use crate::machine::StateMachine;
use crate::reply::Reply;
use crate::shards::{EXPIRED_WHILE_FROZEN, Phase, ShiftStep, SlotRemovals};
use crate::slot_set::SlotSet;
use crate::table::Table;
use crate::value::Meta;

impl StateMachine {
    pub(super) fn migrate<T: Table>(
        &mut self,
        table: &mut T,
        id: u64,
        step: &ShiftStep<'_>,
    ) -> Result<Reply, T::Error> {
        Migration { machine: self, table, id }.step(step)
    }
}

/// Applies the steps of one slot migration, at its source or its target.
struct Migration<'a, T> {
    machine: &'a mut StateMachine,
    table: &'a mut T,
    id: u64,
}

impl<T: Table> Migration<'_, T> {
    fn step(&mut self, step: &ShiftStep<'_>) -> Result<Reply, T::Error> {
        let before = self.machine.slots().cloned();
        let reply = self.apply(step)?;
        if let Some(after) = self.machine.slots().filter(|after| before.as_ref() != Some(after)) {
            let id = self.id;
            let change = match step {
                ShiftStep::Freeze { .. } if reply == Reply::Ok => Some(Change::Left { shift: id }),
                ShiftStep::Take => Some(Change::Came { shift: id }),
                // The group is new, or the slots never left it.
                _ => None,
            };
            self.table.emit(Effect::SlotsServed { slots: after, cause: change });
        }
        Ok(reply)
    }

    fn apply(&mut self, step: &ShiftStep<'_>) -> Result<Reply, T::Error> {
        let id = self.id;
        if self.machine.shards.is_none()
            && !matches!(step, ShiftStep::Found | ShiftStep::Freeze { .. })
        {
            // An unsharded group owns all slots and has no migrations.
            return Ok(done(matches!(step, ShiftStep::Drop { .. })));
        }
        Ok(match step {
            ShiftStep::Found => {
                if self.machine.shards.is_none() && self.table.count() == 0 {
                    self.machine.shards = Some(Arc::new(Shards::new(SlotSet::default())));
                }
                done(self.machine.shards.is_some())
            }
            ShiftStep::Open { slots } => {
                let is_open = self.machine.shards_mut().open(id, slots);
                if is_open
                    && let Some(remap) =
                        self.machine.versions.as_mut().and_then(|it| it.remap.as_mut())
                {
                    remap.exempt(slots);
                }
                done(is_open)
            }
            ShiftStep::Records { round, now_ms, records, gone } => {
                let participation = self.machine.shards_mut().in_flight.get_mut(&id);
                let participation = participation.filter(|it| it.phase == Phase::Coming);
                let Some(participation) = participation.filter(|it| it.round <= *round) else {
                    return Ok(Reply::Nil);
                };
                participation.round = *round;
                remove_gone(self.table, gone, *now_ms == EXPIRED_WHILE_FROZEN)?;
                self.take_in(*now_ms, records)?;
                Reply::Ok
            }
            ShiftStep::Seal { versions } => self.seal(versions, None),
            ShiftStep::SealWithRemovals { versions, removals } => {
                self.seal(versions, Some(removals))
            }
            ShiftStep::Take => {
                let shards = self.machine.shards_mut();
                done(shards.serve(id, Phase::Sealed) || shards.last.contains(id))
            }
            ShiftStep::Freeze { slots }
                if self.machine.remap().is_some_and(|it| it.overlaps_slots(slots)) =>
            {
                Reply::Integer(0)
            }
            ShiftStep::Freeze { slots } => self.freeze(slots)?,
            ShiftStep::Thaw => done(self.machine.shards_mut().serve(id, Phase::Frozen)),
            ShiftStep::Drop { count_max } => {
                let shards = self.machine.shards_mut();
                let Some(participation) = shards.in_flight.get_mut(&id) else {
                    return Ok(Reply::Ok);
                };
                participation.phase = Phase::Going;
                let slots = participation.slots.clone();
                let count_max = usize::try_from(*count_max).unwrap_or(usize::MAX).max(1);
                let removed = self.table.remove_slots(&slots, count_max)?;
                if removed == count_max {
                    return Ok(Reply::Integer(i64::try_from(removed).unwrap_or(i64::MAX)));
                }
                self.machine.shards_mut().end(id, &slots);
                Reply::Ok
            }
        })
    }

    fn freeze(&mut self, slots: &SlotSet) -> Result<Reply, T::Error> {
        let is_served = self.machine.slots().is_none_or(|here| slots.is_subset(here));
        if self.machine.allowance.rules.skips_expired_keys()
            && is_served
            && !self.machine.expire_slots(self.table, slots)?
        {
            return Ok(Reply::Integer(0));
        }
        Ok(self.machine.shards_mut().freeze(self.id, slots))
    }

    fn seal(&mut self, floors: &[(u16, u64)], removals: Option<&SlotRemovals>) -> Reply {
        if self.phase() == Some(Phase::Coming) {
            self.machine.versions.get_or_insert_default().take_in(floors, removals);
            if let Some(participation) = self.machine.shards_mut().in_flight.get_mut(&self.id) {
                participation.phase = Phase::Sealed;
            }
        }
        done(self.phase() == Some(Phase::Sealed))
    }

    fn phase(&self) -> Option<Phase> {
        let participation = self.machine.shards.as_ref()?.in_flight.get(&self.id)?;
        Some(participation.phase)
    }

    /// Writes migrated records, preserving their versions and remaining TTLs.
    fn take_in(&mut self, now_ms: u64, mut records: &[u8]) -> Result<(), T::Error> {
        let here_ms = self.machine.time.now_ms();
        loop {
            let next = core::iter::from_fn(|| take_record(&mut records)).take(PREFETCHED_MAX);
            let next = next.map(|(key, stored)| (self.table.key(key), stored));
            let (keys, stored): (Vec<_>, Vec<_>) = next.unzip();
            if keys.is_empty() {
                break;
            }
            self.table.prefetch(&keys);
            for (key, stored) in keys.into_iter().zip(stored) {
                let (old, value) = split_value(stored).expect("checked when it was decoded");
                let expires_ms = match old.expires_ms {
                    0 => 0,
                    at_ms => here_ms + at_ms.saturating_sub(now_ms).max(1),
                };
                if let Some(versions) = &mut self.machine.versions {
                    versions.reached(old.version);
                }
                self.table.put(key, Meta { expires_ms, ..old }, value)?;
            }
        }
        Ok(())
    }
}

/// Removes the keys that a migration's source no longer has.
fn remove_gone<T: Table>(table: &mut T, keys: &[&[u8]], as_expired: bool) -> Result<(), T::Error> {
    for key in keys {
        let key = table.key(key);
        if as_expired && table.get(key)?.is_some() {
            table.expire_key(key)?;
        } else {
            table.remove(key)?;
        }
    }
    Ok(())
}
