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
//! A large range leaves the order in logarithmic time, but its members are scattered over the
//! whole index. They are therefore copied to the backlog, and each alarm removes one batch from the
//! index, as do some insertions. While there is a backlog, an index entry counts only if the order
//! confirms it.

use core::ops::Range;

use bytes::BytesMut;
use smallvec::SmallVec;

use super::cursor::{Page, Scan, expect_names, hashed, prefixed};
use super::lookahead::Lookahead;
use super::tree::Path;
use super::{Collection, Direction, Done, Failure, Keyspace, Map};
use crate::batch::Rules;
use crate::limits::{
    ALARM_ELEMENTS_MAX, BATCH_BYTES_MAX, COMPACT_ELEMENT_BYTES_MAX, COMPACT_ELEMENTS_MAX,
};
use crate::value::Kind;
use crate::wire::{put_string, take_string};

/// A batch of the backlog exceeds this size only if it has a single member.
const BATCH_BYTES_AIM: usize = 16 << 10;

/// The date of an alarm for the next log entry.
const AT_ONCE: u64 = 1;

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
            keyspace.put(self.index(), &hashed(member), &encode(score).to_be_bytes())?;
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
        if keyspace.len(self.backlog()) == 0 || keyspace.rules() < Rules::BoundedCleanup {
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
            let found = &mut |encoded: &[u8]| old = Some(split(encoded).0);
            keyspace.seek(self.index(), &key, &mut path, found)?
        };
        let new = resolve(old)?;
        match new.filter(|_| new != old) {
            Some(score) if has_path => {
                self.reorder(keyspace, member, old, score)?;
                keyspace.put_at(self.index(), &path, &key, &encode(score).to_be_bytes())?;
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
        expect_names(lookahead, self.index(), [member].into_iter())
            && encoded.is_none_or(|encoded| lookahead.expect(self.order(), &encoded, member))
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
        keyspace.remove(self.order(), &ordered(score, member))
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
            hashed(member)
        };
        keyspace.remove_with(self.order(), ranks.start, read, |keyspace, key| match self
            .is_compact(keyspace)
        {
            true => Ok(()),
            false => keyspace.remove(self.index(), &key).map(drop),
        })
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
        } else if !self.is_compact(keyspace) {
            let mut keys = SmallVec::<[_; 1]>::new();
            self.scan(keyspace, ranks.clone(), Direction::Forward, |member, _| {
                keys.push(hashed(member));
                true
            })?;
            for key in &keys {
                keyspace.remove(self.index(), key)?;
            }
        }
        keyspace.remove_range(self.order(), ranks).map(drop)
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

    /// One step of `ZSCAN`, whose values are for [`Self::confirm`]. A compact set is a single page.
    pub(super) fn page(
        self,
        keyspace: &mut Keyspace<'_>,
        scan: &Scan<'_>,
    ) -> Result<Page, Failure> {
        if !self.is_compact(keyspace) {
            return scan.page(keyspace, self.index());
        }
        let mut page = Page::default();
        self.scan(
            keyspace,
            0..u64::MAX,
            Direction::Forward,
            |member, score| {
                scan.offer(&mut page, member, &encode(score).to_be_bytes());
                true
            },
        )?;
        Ok(page)
    }

    /// The score of an index entry, unless its member was removed.
    pub(super) fn confirm(
        self,
        keyspace: &mut Keyspace<'_>,
        member: &[u8],
        encoded: &[u8],
    ) -> Result<Option<f64>, Failure> {
        let (score, _) = split(encoded);
        let exists = keyspace.len(self.backlog()) == 0 || self.rank(keyspace, score, member)?.1;
        Ok(exists.then_some(score))
    }

    /// Removes one batch of the backlog from the index.
    pub(super) fn reduce_backlog(self, keyspace: &mut Keyspace<'_>) -> Done {
        let Some((_, batch)) = keyspace.nth(self.backlog(), 0)? else {
            return Ok(());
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
        self.scan(
            keyspace,
            0..u64::MAX,
            Direction::Forward,
            |member, score| {
                entries.push((hashed(member), encode(score)));
                true
            },
        )?;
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
            if keyspace.rules() >= Rules::BoundedCleanup {
                keyspace.charge(batch.len())?;
            }
            keyspace.insert_at(self.backlog(), keyspace.len(self.backlog()), &[], &batch)?;
        }
        self.schedule(keyspace)
    }

    fn schedule(self, keyspace: &mut Keyspace<'_>) -> Done {
        match keyspace.len(self.backlog()) {
            0 => Ok(()),
            _ => keyspace.set_alarm(self.0, AT_ONCE),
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
            assert!(
                ordered(pair[0], b"\xff") < ordered(pair[1], b""),
                "{pair:?}"
            );
            assert_eq!(split(&ordered(pair[0], b"a")), (pair[0], &b"a"[..]));
        }
        assert_eq!(encode(-0.0), encode(0.0));
    }
}
