//! Notes the removals of a command that clears a table.

use super::Versions;
use super::floors::Floors;
use super::removals::Removals;
use crate::limits::CLEARED_RECORDS_NOTED_MAX;
use crate::listing::ListQuery;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::table::Table;

impl Versions {
    /// Notes the keys of a table, or of some of its slots, that are about to be removed at once. If
    /// they are too many to list, or may be on disk, every key counts as removed.
    pub(crate) fn before_clear<T: Table>(
        &mut self,
        table: &mut T,
        slots: Option<&SlotSet>,
        is_cold: bool,
    ) -> Result<(), T::Error> {
        if !self.has_removals() {
            return Ok(());
        }
        // Migrated slots bring floors above the peak, which the clear must not lower.
        self.peak = self.highest();
        let Some(removals) = &mut self.removals else {
            return Ok(());
        };
        if is_cold || table.records() > CLEARED_RECORDS_NOTED_MAX as u64 {
            **removals = Removals::after(Floors::flat(self.peak));
            return Ok(());
        }
        let all = ListQuery::new(b"", None, CLEARED_RECORDS_NOTED_MAX);
        for item in table.list(&ListQuery { keys_only: true, ..all })?.items {
            let slot = hash_slot(&item.key);
            if slots.is_none_or(|it| it.contains(slot)) {
                removals.note(&item.key, slot, item.meta.version);
            }
        }
        Ok(())
    }
}
