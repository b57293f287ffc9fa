//! Overlaps the cache misses of a pipeline's next commands.

use geo_core::{CLAIM_PREFIX, EXPIRY_PREFIX, Replica, Space};

/// Prefetches the registers of up to [`Replica::TOGETHER`] keys, of the kinds that the store has.
pub(crate) fn prefetch<'a>(
    replica: &Replica,
    keys: &(impl Iterator<Item = &'a [u8]> + Clone),
    has_writes: bool,
) {
    replica.fetch(keys.clone());
    let (table, mut names, mut ranges) = (replica.table(), Vec::new(), Vec::new());
    let kinds =
        [(Space::Count, &b""[..]), (Space::Wish, EXPIRY_PREFIX), (Space::Wish, CLAIM_PREFIX)];
    for (space, prefix) in kinds {
        if table.live(space) == 0 || (prefix == CLAIM_PREFIX && !has_writes) {
            continue;
        }
        ranges.clear();
        for key in keys.clone() {
            let start = names.len();
            names.extend_from_slice(prefix);
            if prefix != EXPIRY_PREFIX {
                stdx::leb128::write(key.len() as u64, |byte| names.push(byte));
            }
            names.extend_from_slice(key);
            ranges.push(start..names.len());
        }
        table.fetch(ranges.iter().map(|range| (space, &names[range.clone()])));
    }
}
