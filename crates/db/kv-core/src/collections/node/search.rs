//! Searches for a key within one node.

use core::cmp::Ordering;

use super::{Child, EntryPosition, NodeRef, SEPARATOR_BYTES_MAX, compare, prefix_of, take_entry};

/// A node is far below 4 GiB.
const OFFSET_MASK: usize = u32::MAX as usize;

impl NodeRef<'_> {
    /// Skips the short entries from offset `end` on whose prefixes are below `wanted`. Counts them,
    /// and keeps the start of the last. Returns true if no later entry can have that prefix.
    #[expect(clippy::inline_always, reason = "the loop of every search")]
    #[inline(always)]
    fn skip_below(self, wanted: u64, [count, start, end]: [&mut usize; 3]) -> bool {
        // The node's length bounds these sums. The mask shows the compiler that they fit.
        while let Some(&[key_len @ 8..0x80, value_len @ ..0x80, ref prefix @ ..]) =
            self.0.get(*end & OFFSET_MASK..(*end & OFFSET_MASK) + 10)
        {
            if prefix_of(prefix) >= wanted {
                return prefix_of(prefix) > wanted;
            }
            let len = 2 + usize::from(key_len) + usize::from(value_len);
            (*count, *start, *end) = (count.wrapping_add(1), *end, end.wrapping_add(len));
        }
        *end == self.0.len()
    }

    /// The last entry from `from` on that is not above a key, or else the gap before `from`. Also
    /// returns whether its key is equal.
    #[inline]
    fn last_up_to(self, from: EntryPosition, key: &[u8]) -> (EntryPosition, bool) {
        let (wanted, mut is_equal) = (prefix_of(key), false);
        let (mut count, mut start, mut end) = (0, from.start, from.start);
        while !self.skip_below(wanted, [&mut count, &mut start, &mut end]) {
            let mut rest = self.0.get(end..).unwrap_or_default();
            match take_entry(&mut rest).map(|(other, _)| compare(other, key)) {
                Some(Ordering::Greater) | None => break,
                Some(order) => is_equal = order.is_eq(),
            }
            (count, start, end) = (count + 1, end, self.0.len() - rest.len());
        }
        let spot = EntryPosition {
            position: from.position + count.saturating_sub(1),
            start,
            end: end.min(self.0.len()).max(start),
        };
        (spot, is_equal)
    }

    /// The entry of a leaf with this key, or the gap where it belongs.
    pub(in crate::collections) fn find(self, key: &[u8]) -> EntryPosition {
        let (mut count, mut end) = (0, EntryPosition::FIRST.start);
        if self.skip_below(prefix_of(key), [&mut count, &mut 0, &mut end]) {
            return EntryPosition::gap_at(count, end);
        }
        match self.last_up_to(EntryPosition::gap_at(count, end.min(self.0.len())), key) {
            (spot, false) if !spot.is_empty() => {
                EntryPosition { position: spot.position + 1, start: spot.end, end: spot.end }
            }
            (spot, _) => spot,
        }
    }

    /// The last child that does not begin above a key, or else the first. `None` if its separator
    /// is truncated and cannot decide.
    #[inline]
    pub(in crate::collections) fn find_child(self, key: &[u8]) -> Option<(EntryPosition, Child)> {
        self.find_child_from(EntryPosition::FIRST, key)
    }

    /// [`Self::find_child`], given its result for a key that is not greater.
    pub(in crate::collections) fn find_child_from(
        self,
        from: EntryPosition,
        key: &[u8],
    ) -> Option<(EntryPosition, Child)> {
        let (mut count, mut start, mut end) = (0, from.start, from.start);
        let is_decided = self.skip_below(prefix_of(key), [&mut count, &mut start, &mut end]);
        let gap = EntryPosition::gap_at(from.position + count.saturating_sub(1), start);
        match is_decided {
            true => self.child_after(gap),
            false => self.find_child_by_whole_key(gap, key),
        }
    }

    #[inline(never)]
    fn find_child_by_whole_key(
        self,
        from: EntryPosition,
        key: &[u8],
    ) -> Option<(EntryPosition, Child)> {
        let (mut spot, _) = self.last_up_to(from, key);
        let mut rest = self.0.get(spot.start..)?;
        let (separator, value) = take_entry(&mut rest)?;
        spot.end = self.0.len() - rest.len();
        let is_truncated = separator.len() >= SEPARATOR_BYTES_MAX;
        if is_truncated && spot.position > 0 && key.starts_with(separator) {
            return None;
        }
        Some((spot, Child::decode(value)?))
    }
}
