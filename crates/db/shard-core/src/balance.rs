//! Balances slots evenly across groups with the fewest moves.

use std::collections::BTreeMap;

use stdx::GroupId;

/// Spreads slots over `groups`, which must be ascending and not empty. Shares differ by at most one
/// slot, and a slot moves only if necessary.
pub(crate) fn balanced(owners: &[GroupId], groups: &[GroupId]) -> Vec<GroupId> {
    let mut slots: BTreeMap<GroupId, Vec<usize>> =
        groups.iter().map(|group| (*group, Vec::new())).collect();
    let mut free = Vec::new();
    for (slot, owner) in owners.iter().enumerate() {
        slots.get_mut(owner).unwrap_or(&mut free).push(slot);
    }
    // If the shares cannot be equal, the largest groups keep one more.
    let mut order: Vec<GroupId> = groups.to_vec();
    order.sort_by_key(|group| (core::cmp::Reverse(slots[group].len()), *group));
    let (least, larger) = (owners.len() / groups.len(), owners.len() % groups.len());
    let shares = order.iter().enumerate();
    let shares: BTreeMap<GroupId, usize> =
        shares.map(|(nth, group)| (*group, least + usize::from(nth < larger))).collect();
    for (group, slots) in &mut slots {
        // Take from the end, to keep the remaining slots contiguous.
        free.extend(slots.split_off(slots.len().min(shares[group])));
    }
    free.sort_unstable();
    let mut free = free.into_iter();
    let mut balanced = owners.to_vec();
    for (group, slots) in &slots {
        for slot in free.by_ref().take(shares[group] - slots.len()) {
            balanced[slot] = *group;
        }
    }
    balanced
}
