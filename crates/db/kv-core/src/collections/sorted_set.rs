//! The storage of a sorted set.
//!
//! | Map | Key | Value |
//! | --- | --- | --- |
//! | 0, the order | the score, encoded to sort as bytes, then the member | |
//! | 1, the index | the member, in [hash order](super::cursor) | the encoded score |
//! | 2, the backlog | | a batch of removed members that the index may still have |
//!
//! A compact set has no index and is searched linearly.
//!
//! A large range leaves the order in logarithmic time, but its members are scattered over the whole
//! index. They are therefore copied to the backlog, and each alarm (a replicated timer) removes one
//! batch from the index, as do some insertions. While there is a backlog, an index entry counts
//! only if the order confirms it.
//!
//! Pops do not touch the index either: they narrow the [window], which makes their entries stale.
//! When there are too many, removals sweep the index leaf by leaf.

mod window;

use core::ops::Range;

use bytes::BytesMut;
use smallvec::SmallVec;

use self::window::Window;
use super::cursor::{Page, Scan, expect_name, hash_of, hashed, name_of, prefixed};
use super::insertable::Entries;
use super::lookahead::Lookahead;
use super::tree::Path;
use super::{Collection, Direction, Done, Failure, Keyspace, Map};
use crate::limits::{
    ALARM_ELEMENTS_MAX, BATCH_BYTES_MAX, COMPACT_ELEMENT_BYTES_MAX, COMPACT_ELEMENTS_MAX,
};
use crate::value::Kind;
use crate::wire::{put_string, take_string};

/// A batch of the backlog exceeds this size only if it has a single member.
const BATCH_BYTES_AIM: usize = 16 << 10;

/// The date of an alarm for the next log entry.
const AT_ONCE: u64 = 1;

/// The index may have this many stale entries, and one more for every two members.
const STALE_ENTRIES_MIN: u64 = 64;

/// The leaves that one step of the sweep reads.
const SWEEP_LEAVES: usize = 8;

/// A removal may take one step, plus one for this many members.
const MEMBERS_PER_STEP: u64 = 4;

const SIGN: u64 = 1 << 63;

#[derive(Clone, Copy)]
pub(super) struct SortedSet(pub(super) Collection);

impl SortedSet {
    pub(super) fn open(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<Self>, Failure> {
        Ok(keyspace.open(key, Kind::SortedSet)?.map(Self))
    }

    pub(super) fn open_or_create(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Self, Failure> {
        keyspace.open_or_create(key, Kind::SortedSet).map(Self)
    }

    pub(super) fn len(self, keyspace: &Keyspace<'_>) -> u64 {
        keyspace.len(self.order())
    }

    pub(super) fn score(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
    ) -> Result<Option<f64>, Failure> {
        if self.is_compact(keyspace) {
            let mut found = None;
            self.scan(keyspace, 0..u64::MAX, Direction::Forward, |other, score| {
                found = (other == member).then_some(score);
                found.is_none()
            })?;
            return Ok(found);
        }
        match keyspace.get(self.index(), &hashed(member))? {
            Some(encoded) => self.confirm(keyspace, member, &encoded),
            None => Ok(None),
        }
    }

    /// Adds a member, or changes its score from `old`, which must be its current [`Self::score`].
    pub(super) fn replace(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
        old: Option<f64>,
        score: f64,
    ) -> Done {
        self.reorder(keyspace, member, old, score)?;
        if !self.is_compact(keyspace) {
            let value = self.index_value(keyspace, member, score);
            keyspace.put(self.index(), &hashed(member), &value)?;
        } else if self.len(keyspace) > COMPACT_ELEMENTS_MAX
            || member.len() > COMPACT_ELEMENT_BYTES_MAX
        {
            self.build_index(keyspace)?;
        }
        match old {
            None => self.pace_backlog(keyspace, member),
            Some(_) => Ok(()),
        }
    }

    /// Removes two batches of the backlog for each batch that insertions of such members could fill.
    /// Alarms alone run once per log entry, which a busy queue outpaces.
    fn pace_backlog(self, keyspace: &mut Keyspace<'_>, member: &[u8]) -> Done {
        if keyspace.len(self.backlog()) == 0 || !keyspace.rules().paces_cleanup() {
            return Ok(());
        }
        let members = ((BATCH_BYTES_AIM / (member.len() + 1)) as u64).min(ALARM_ELEMENTS_MAX);
        match self.len(keyspace).is_multiple_of((members / 2).max(1)) {
            true => self.reduce_backlog(keyspace),
            false => Ok(()),
        }
    }

    /// Gives a member the score that `resolve` makes of its current one, if any. Returns both.
    pub(super) fn update(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
        resolve: impl FnOnce(Option<f64>) -> Result<Option<f64>, Failure>,
    ) -> Result<[Option<f64>; 2], Failure> {
        let (key, mut path, mut old) = (hashed(member), Path::default(), None);
        let has_path = if self.is_compact(keyspace) || keyspace.len(self.backlog()) > 0 {
            old = self.score(keyspace, member)?;
            false
        } else {
            let mut value = None::<SmallVec<[u8; 16]>>;
            let found = &mut |it: &[u8]| value = Some(SmallVec::from_slice(it));
            let has_path = keyspace.seek(self.index(), &key, &mut path, found)?;
            if let Some(value) = value {
                old = self.confirm(keyspace, member, &value)?;
            }
            has_path
        };
        let new = resolve(old)?;
        match new.filter(|_| new != old) {
            Some(score) if has_path => {
                self.reorder(keyspace, member, old, score)?;
                let value = self.index_value(keyspace, member, score);
                keyspace.put_at(self.index(), &path, &key, &value)?;
            }
            Some(score) => self.replace(keyspace, member, old, score)?,
            None => {}
        }
        Ok([old, new])
    }

    /// Adds a member to the lookahead: in the index and, with a new score, in the order. Returns
    /// false if there is no room.
    pub(super) fn expect(
        self,
        lookahead: &mut Lookahead,
        member: &[u8],
        score: Option<f64>,
    ) -> bool {
        let encoded = score.map(|score| encode(score).to_be_bytes());
        expect_name(lookahead, self.index(), member)
            && encoded.is_none_or(|encoded| lookahead.expect(self.order(), &encoded, member))
    }

    /// Adds the entries of a new member, for a direct insertion into the set with this header.
    pub(super) fn push_entries(
        header: &[u8],
        member: &[u8],
        score: f64,
        [order, index]: &mut [Entries; 2],
    ) -> Option<()> {
        let score = encode(score).to_be_bytes();
        order.push(score, member, &[])?;
        let value = Window::decode(header).value(score, member);
        index.push(hash_of(member), member, &value)
    }

    fn reorder(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
        old: Option<f64>,
        score: f64,
    ) -> Done {
        if let Some(old) = old {
            keyspace.remove(self.order(), &ordered(old, member))?;
        }
        let key = ordered(score, member);
        keyspace.put(self.order(), &key, &[]).map(drop)
    }

    /// Removes a member. Returns true if it existed.
    pub(super) fn remove(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
    ) -> Result<bool, Failure> {
        let Some(score) = self.score(keyspace, member)? else {
            return Ok(false);
        };
        if !self.is_compact(keyspace) {
            keyspace.remove(self.index(), &hashed(member))?;
        }
        let existed = keyspace.remove(self.order(), &ordered(score, member))?;
        self.sweep_after(keyspace, 1)?;
        Ok(existed)
    }

    /// Visits a range of existing ranks as [`Self::scan`] does, and removes all of it.
    pub(super) fn drain(
        self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(&[u8], f64) -> bool,
    ) -> Done {
        if ranks.end - ranks.start != 1 || self.len(keyspace) == 1 {
            self.scan(keyspace, ranks.clone(), direction, visit)?;
            return self.remove_ranks(keyspace, ranks);
        }
        let read = |key: &[u8], _: &[u8]| {
            let (score, member) = split(key);
            visit(member, score);
            prefixed(&[], key)
        };
        keyspace.remove_with(self.order(), ranks.start, read, |keyspace, key| {
            let window = self.window(keyspace);
            match self.lazy_end(keyspace, &ranks) {
                Some(end) if window.admits(&key) => {
                    let header = window.narrowed(end, &key).encode();
                    keyspace.set_header(self.0, &header)
                }
                _ if self.is_compact(keyspace) => Ok(()),
                _ => (keyspace.remove(self.index(), &hashed(split(&key).1))).map(drop),
            }
        })?;
        self.sweep_after(keyspace, 1)
    }

    /// Removes the members in a range of existing ranks.
    pub(super) fn remove_ranks(self, keyspace: &mut Keyspace<'_>, ranks: Range<u64>) -> Done {
        let count = ranks.end.saturating_sub(ranks.start);
        if count == self.len(keyspace) {
            for map in [self.index(), self.backlog()] {
                keyspace.remove_range(map, 0..keyspace.len(map))?;
            }
        } else if count > ALARM_ELEMENTS_MAX {
            self.add_to_backlog(keyspace, ranks.clone())?;
        } else if !self.is_compact(keyspace) && !self.narrow_over(keyspace, &ranks)? {
            let mut keys = SmallVec::<[_; 1]>::new();
            self.scan(keyspace, ranks.clone(), Direction::Forward, |member, _| {
                keys.push(hashed(member));
                true
            })?;
            for key in &keys {
                keyspace.remove(self.index(), key)?;
            }
        }
        keyspace.remove_range(self.order(), ranks)?;
        self.sweep_after(keyspace, count)
    }

    /// Adds the members in a range of ranks to the lookahead, unless popping them skips the index.
    pub(super) fn expect_popped(
        self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        end: Direction,
        lookahead: &mut Lookahead,
    ) -> Done {
        let header = self.lazy_end(keyspace, &ranks).map(|_| keyspace.header(self.0).to_vec());
        let window = header.as_deref().map(Window::decode);
        keyspace.scan(self.order(), ranks, end, |key, _| {
            !window.is_some_and(|it| it.admits(key)) && self.expect(lookahead, split(key).1, None)
        })
    }

    /// The end at which a range of ranks lies, if removing it may narrow the window.
    fn lazy_end(self, keyspace: &Keyspace<'_>, ranks: &Range<u64>) -> Option<Direction> {
        // A set that has a window keeps it under any rules.
        let is_enabled = self.has_window(keyspace) || keyspace.rules().pops_lazily();
        if !is_enabled || self.is_compact(keyspace) || keyspace.len(self.backlog()) > 0 {
            None
        } else if ranks.start == 0 {
            Some(Direction::Forward)
        } else {
            (ranks.end == self.len(keyspace)).then_some(Direction::Backward)
        }
    }

    /// Makes the index entries of a range of ranks stale. Returns false if they must be removed.
    fn narrow_over(self, keyspace: &mut Keyspace<'_>, ranks: &Range<u64>) -> Result<bool, Failure> {
        let Some(end) = self.lazy_end(keyspace, ranks) else {
            return Ok(false);
        };
        let header = keyspace.header(self.0).to_vec();
        let (window, mut last) = (Window::decode(&header), None);
        keyspace.scan(self.order(), ranks.clone(), end, |key, _| {
            last = window.admits(key).then(|| prefixed(&[], key));
            last.is_some()
        })?;
        if let Some(last) = &last {
            keyspace.set_header(self.0, &window.narrowed(end, last).encode())?;
        }
        Ok(last.is_some())
    }

    /// Limits the stale entries after some members were removed.
    fn sweep_after(self, keyspace: &mut Keyspace<'_>, removed: u64) -> Done {
        for _ in 0..=removed / MEMBERS_PER_STEP {
            if !self.needs_sweep(keyspace) {
                break;
            }
            self.sweep(keyspace)?;
        }
        Ok(())
    }

    /// While there is a backlog, the lengths do not tell how many entries a sweep would find.
    fn needs_sweep(self, keyspace: &Keyspace<'_>) -> bool {
        let len = self.len(keyspace);
        keyspace.len(self.index()).saturating_sub(len) > STALE_ENTRIES_MIN + len / 2
            && keyspace.len(self.backlog()) == 0
            && self.has_window(keyspace)
    }

    /// Removes the stale entries from the next leaves of the index.
    fn sweep(self, keyspace: &mut Keyspace<'_>) -> Done {
        let header = keyspace.header(self.0).to_vec();
        let mut window = Window::decode(&header);
        let (start, mut leaves) = (window.cursor, 0);
        let (mut rank, _) = keyspace.rank(self.index(), &start)?;
        // A cursor cannot point between members with the same hash.
        while rank < keyspace.len(self.index()) && (leaves < SWEEP_LEAVES || window.cursor == start)
        {
            rank = keyspace.tree(self.index())?.filter_leaf(rank, &mut |key, value| {
                window.cursor = key.first_chunk().copied().unwrap_or(start);
                !window.is_stale(name_of(key), value)
            })?;
            leaves += 1;
        }
        if rank >= keyspace.len(self.index()) {
            window.cursor = [0; 4];
        }
        keyspace.set_header(self.0, &window.encode())
    }

    fn has_window(self, keyspace: &Keyspace<'_>) -> bool {
        !keyspace.header(self.0).is_empty()
    }

    fn window<'k>(self, keyspace: &'k Keyspace<'_>) -> Window<'k> {
        Window::decode(keyspace.header(self.0))
    }

    fn index_value(self, keyspace: &Keyspace<'_>, member: &[u8], score: f64) -> SmallVec<[u8; 16]> {
        let score = encode(score).to_be_bytes();
        self.window(keyspace).value(score, member)
    }

    /// The number of elements that sort before this score and member, and whether it is present.
    pub(super) fn rank(
        self,
        keyspace: &mut Keyspace<'_>,
        score: f64,
        member: &[u8],
    ) -> Result<(u64, bool), Failure> {
        keyspace.rank(self.order(), &ordered(score, member))
    }

    /// The number of members with a lower score.
    pub(super) fn count_below(
        self,
        keyspace: &mut Keyspace<'_>,
        score: f64,
    ) -> Result<u64, Failure> {
        Ok(self.rank(keyspace, score, &[])?.0)
    }

    /// The number of members with this score or a lower one.
    pub(super) fn count_up_to(
        self,
        keyspace: &mut Keyspace<'_>,
        score: f64,
    ) -> Result<u64, Failure> {
        let next = encode(score).saturating_add(1);
        Ok(keyspace.rank(self.order(), &next.to_be_bytes())?.0)
    }

    /// The member and score at an existing rank.
    pub(super) fn nth(
        self,
        keyspace: &mut Keyspace<'_>,
        rank: u64,
    ) -> Result<(Vec<u8>, f64), Failure> {
        let (key, _) = keyspace.nth(self.order(), rank)?.ok_or(Failure::CORRUPT)?;
        let (score, member) = split(&key);
        Ok((member.to_vec(), score))
    }

    /// Visits the members and scores in a range of ranks, until `visit` returns false.
    pub(super) fn scan(
        self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(&[u8], f64) -> bool,
    ) -> Done {
        keyspace.scan(self.order(), ranks, direction, |key, _| {
            let (score, member) = split(key);
            visit(member, score)
        })
    }

    /// The length of the index, if [`Self::scan_index`] can tell its members without the order.
    pub(super) fn index_len(self, keyspace: &Keyspace<'_>) -> Option<u64> {
        Some(keyspace.len(self.index())).filter(|len| *len > 0 && keyspace.len(self.backlog()) == 0)
    }

    /// Visits the keys and scores of the members in a range of the index, until `visit` returns false.
    pub(super) fn scan_index(
        self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        mut visit: impl FnMut(&[u8], f64) -> bool,
    ) -> Done {
        let header = keyspace.header(self.0).to_vec();
        let window = Window::decode(&header);
        keyspace.scan(self.index(), ranks, Direction::Forward, |key, value| {
            window.is_stale(name_of(key), value) || visit(key, split(value).0)
        })
    }

    /// Builds the index of an empty set from ascending keys. [`Self::fill_order`] must follow.
    pub(super) fn fill_index(
        self,
        keyspace: &mut Keyspace<'_>,
        members: impl Iterator<Item = (impl AsRef<[u8]>, f64)>,
    ) -> Done {
        keyspace.fill(self.index(), members.map(|(key, score)| (key, encode(score).to_be_bytes())))
    }

    /// Builds the order from the same members, sorted by score and name.
    pub(super) fn fill_order<'m>(
        self,
        keyspace: &mut Keyspace<'_>,
        members: impl Iterator<Item = (&'m [u8], f64)>,
    ) -> Done {
        keyspace.fill(self.order(), members.map(|(member, score)| (ordered(score, member), [])))
    }

    /// One step of `ZSCAN`, whose values are for [`Self::confirm`]. A compact set is a single page.
    pub(super) fn page(self, keyspace: &mut Keyspace<'_>, scan: &Scan) -> Result<Page, Failure> {
        if !self.is_compact(keyspace) {
            return scan.page(keyspace, self.index());
        }
        let mut page = Page::default();
        self.scan(keyspace, 0..u64::MAX, Direction::Forward, |member, score| {
            scan.offer(&mut page, member, &encode(score).to_be_bytes());
            true
        })?;
        Ok(page)
    }

    /// The score of an index entry, unless its member was removed.
    pub(super) fn confirm(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
        encoded: &[u8],
    ) -> Result<Option<f64>, Failure> {
        if self.window(keyspace).is_stale(member, encoded) {
            return Ok(None);
        }
        let (score, _) = split(encoded);
        let exists = keyspace.len(self.backlog()) == 0 || self.rank(keyspace, score, member)?.1;
        Ok(exists.then_some(score))
    }

    /// Removes one batch of the backlog from the index. After the last, it sweeps the stale entries
    /// that are too many for the remaining members.
    pub(super) fn reduce_backlog(self, keyspace: &mut Keyspace<'_>) -> Done {
        let Some((_, batch)) = keyspace.nth(self.backlog(), 0)? else {
            self.sweep_after(keyspace, 0)?;
            return self.schedule(keyspace);
        };
        let mut rest = &batch[..];
        while !rest.is_empty() {
            let member = take_string(&mut rest, "a member", BATCH_BYTES_MAX);
            let member = member.map_err(|_| Failure::CORRUPT)?;
            // It may have been added again since.
            if self.score(keyspace, member)?.is_none() {
                keyspace.remove(self.index(), &hashed(member))?;
            }
        }
        keyspace.remove_range(self.backlog(), 0..1)?;
        self.schedule(keyspace)
    }

    const fn order(self) -> Map {
        self.0.map(0)
    }

    const fn index(self) -> Map {
        self.0.map(1)
    }

    const fn backlog(self) -> Map {
        self.0.map(2)
    }

    pub(super) fn is_compact(self, keyspace: &Keyspace<'_>) -> bool {
        keyspace.len(self.index()) == 0
    }

    fn build_index(self, keyspace: &mut Keyspace<'_>) -> Done {
        let mut entries = Vec::new();
        self.scan(keyspace, 0..u64::MAX, Direction::Forward, |member, score| {
            entries.push((hashed(member), encode(score)));
            true
        })?;
        entries.sort_unstable();
        for (rank, (key, score)) in (0..).zip(&entries) {
            keyspace.insert_at(self.index(), rank, key, &score.to_be_bytes())?;
        }
        Ok(())
    }

    fn add_to_backlog(self, keyspace: &mut Keyspace<'_>, mut ranks: Range<u64>) -> Done {
        while !ranks.is_empty() {
            let mut batch = BytesMut::new();
            let part = ranks.start..ranks.end.min(ranks.start + ALARM_ELEMENTS_MAX);
            self.scan(keyspace, part, Direction::Forward, |member, _| {
                let fits = batch.is_empty() || batch.len() + member.len() <= BATCH_BYTES_AIM;
                if fits {
                    put_string(&mut batch, member);
                    ranks.start += 1;
                }
                fits
            })?;
            if batch.is_empty() {
                return Err(Failure::CORRUPT);
            }
            if keyspace.rules().paces_cleanup() {
                keyspace.charge(batch.len())?;
            }
            keyspace.insert_at(self.backlog(), keyspace.len(self.backlog()), &[], &batch)?;
        }
        self.schedule(keyspace)
    }

    fn schedule(self, keyspace: &mut Keyspace<'_>) -> Done {
        match keyspace.len(self.backlog()) > 0 || self.needs_sweep(keyspace) {
            true => keyspace.set_alarm(self.0, AT_ONCE),
            false => Ok(()),
        }
    }
}

/// Maps scores to integers in the same order. Both zeros become positive zero.
fn encode(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn ordered(score: f64, member: &[u8]) -> SmallVec<[u8; 64]> {
    prefixed(&encode(score).to_be_bytes(), member)
}

/// The inverse of [`ordered`].
fn split(key: &[u8]) -> (f64, &[u8]) {
    let Some((encoded, member)) = key.split_first_chunk() else {
        return (0.0, key);
    };
    let bits = u64::from_be_bytes(*encoded);
    let bits = if bits & SIGN == 0 { !bits } else { bits ^ SIGN };
    (f64::from_bits(bits), member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_scores() {
        let positive = [5e-324, 0.5, 1.0, 1e300, f64::INFINITY];
        let negative = positive.iter().rev().map(|score| -score);
        let scores: Vec<f64> = negative.chain([0.0]).chain(positive).collect();
        for pair in scores.windows(2) {
            assert!(ordered(pair[0], b"\xff") < ordered(pair[1], b""), "{pair:?}");
            assert_eq!(split(&ordered(pair[0], b"a")), (pair[0], &b"a"[..]));
        }
        assert_eq!(encode(-0.0), encode(0.0));
    }
}
