//! Stops balancing by size when moves show that a group's data is not spread over its slots.
//!
//! Only the sizes of groups are known, so [`Configuration::relieve`] assumes that a group's slots
//! are equally large. One huge slot would then follow every move, and overload each target in turn.

use std::collections::BTreeMap;

use stdx::GroupId;

use crate::configuration::{Configuration, active};
use crate::load::Loads;

/// Sizes are ignored after this many moves in a row did not have the expected result. One is not
/// enough, because a report may be older than the end of the move.
const SURPRISES_MAX: u32 = 2;

/// Decides on successive moves by load, and compares their results with the expected ones.
#[derive(Clone, Debug, Default)]
pub struct Relief {
    /// The number of active groups and their total size when the comparison began.
    basis: (usize, u64),
    /// The size that each group should have after the last move.
    expected: BTreeMap<GroupId, u64>,
    surprises: u32,
    /// The looks in a row without a migration. At the first, a source may still report its copies.
    calm_looks: u32,
}

impl Relief {
    /// The next move, if any. Sizes count again once the number of groups has changed, or their
    /// data has doubled or halved.
    pub fn look(&mut self, present: &Configuration, loads: &Loads) -> Option<Configuration> {
        let is_calm = present.is_settled() && present.handovers.is_empty();
        self.calm_looks = if is_calm { self.calm_looks.saturating_add(1) } else { 0 };
        let next = self.decide(present, loads)?;
        self.calm_looks = 0;
        Some(next)
    }

    fn decide(&mut self, present: &Configuration, loads: &Loads) -> Option<Configuration> {
        let size = |id| loads.bytes.get(&id).copied().unwrap_or(0);
        let groups = active(&present.groups).count();
        let total = active(&present.groups).map(size).sum::<u64>();
        // A group without a leader reports no size.
        let is_complete = active(&present.groups).all(|id| loads.bytes.contains_key(&id));
        let ((known, bytes), is_exact) = (self.basis, is_complete && self.calm_looks > 1);
        if groups != known || is_exact && (total / 2 > bytes || total < bytes / 2) {
            *self = Self { basis: (groups, total), calm_looks: self.calm_looks, ..Self::default() };
        }
        if self.surprises < SURPRISES_MAX {
            let Some(next) = present.relieve(loads) else {
                // The moves have worked, and whatever changes from now on is no surprise.
                if is_exact {
                    (self.expected, self.surprises) = (BTreeMap::new(), 0);
                }
                return None;
            };
            let tolerance = total / groups as u64 / 5;
            let mut expected = self.expected.iter();
            let is_surprise = expected.any(|(id, bytes)| size(*id).abs_diff(*bytes) > tolerance);
            self.surprises = if is_surprise { self.surprises + 1 } else { 0 };
            if self.surprises < SURPRISES_MAX {
                self.expected = sizes_after(&next, size);
                return Some(next);
            }
        }
        present.relieve(&Loads { bytes: BTreeMap::new(), ..loads.clone() })
    }
}

/// The size of each group after the pending migrations, if its slots are equally large now.
fn sizes_after(next: &Configuration, size: impl Fn(GroupId) -> u64) -> BTreeMap<GroupId, u64> {
    let mut sizes = BTreeMap::new();
    for (holder, slots) in next.held_by_each() {
        let each = size(holder) / slots.len() as u64;
        for slot in slots.iter() {
            *sizes.entry(next.wanted(slot)).or_default() += each;
        }
    }
    sizes
}
