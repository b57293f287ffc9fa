//! Replays segments, and distinguishes a torn tail from corruption.

use std::collections::BTreeMap;

use stdx::GroupId;

use super::index::{GroupIndex, Position};
use super::record::{ALIGNMENT, Body, HEADER_BYTES, Header, Kind};
use super::segment::{Ending, SEGMENT_HEADER_BYTES, Segment};
use crate::error::CorruptError;
use crate::log::{Base, LogEntry, Recovered, Vote};
use crate::shape::{BaseRule, Shape};

/// A group's state, apart from the locations of its entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) shape: Shape,
    pub(super) vote: Vote,
    pub(super) base: Base,
    /// The segments with the latest vote and the latest base.
    pub(super) vote_segment: Option<u64>,
    pub(super) base_segment: Option<u64>,
}

impl Group {
    /// The oldest segment with state that no later record supersedes.
    pub(super) fn oldest_segment(&self) -> Option<u64> {
        self.vote_segment.into_iter().chain(self.base_segment).min()
    }
}

/// The state replayed so far.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) indexes: BTreeMap<GroupId, GroupIndex>,
    special: BTreeMap<GroupId, Vec<LogEntry>>,
    special_kinds: Vec<u8>,
    /// The number of earlier opens of the log.
    pub(super) openings: u64,
}

/// The end of a segment's records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop {
    /// The offset after the last valid record, and its link.
    pub(super) ending: Ending,
    /// Everything before this offset was durable, according to a valid record.
    pub(super) synced: u32,
    /// The size of an incomplete record that starts here.
    pub(super) torn_bytes: u64,
}

impl Replay {
    pub(super) fn new(special_kinds: &[u8]) -> Self {
        Self { special_kinds: special_kinds.to_vec(), ..Self::default() }
    }

    /// Replays a segment's records up to the first that is incomplete or breaks the chain.
    ///
    /// `content` is the segment's file, or a prefix of it.
    pub(super) fn segment(
        &mut self,
        segment: &Segment,
        content: &[u8],
    ) -> Result<Stop, CorruptError> {
        let mut at = SEGMENT_HEADER_BYTES as usize;
        let mut link = segment.salt;
        let mut synced = SEGMENT_HEADER_BYTES;
        let mut torn_bytes = 0;
        while let Some(header) =
            content.get(at..).and_then(|rest| Header::parse(rest, segment.salt))
        {
            if header.previous != link {
                break;
            }
            let body_start = at + HEADER_BYTES;
            let body = content.get(body_start..body_start + header.body_bytes as usize);
            let Some(body) = body.filter(|body| crc32c::crc32c(body) == header.body_crc) else {
                torn_bytes = header.record_bytes();
                break;
            };
            synced = synced.max(header.synced);
            if header.kind == Kind::Mark {
                break;
            }
            let position = Position { sequence: segment.sequence, offset: offset(at) };
            self.record(&header, body, position).ok_or_else(|| CorruptError {
                file: segment.path.clone(),
                offset: at as u64,
                expected: "a decodable record".into(),
                found: "one with a valid checksum and an unknown format (from a newer release?)"
                    .into(),
            })?;
            link = header.link;
            at += usize::try_from(header.record_bytes()).expect("inside the content");
        }
        let ending = Ending { end: offset(at), link };
        Ok(Stop { ending, synced, torn_bytes })
    }

    fn record(&mut self, header: &Header, body: &[u8], position: Position) -> Option<()> {
        match header.kind {
            Kind::Append => self.append(body, header.record_bytes(), position),
            Kind::Opened => {
                self.openings = u64::from_le_bytes(body.try_into().ok()?);
                Some(())
            }
            Kind::Mark => Some(()),
        }
    }

    fn append(&mut self, body: &[u8], record_bytes: u64, position: Position) -> Option<()> {
        let body = Body::parse(body)?;
        if body.forgets {
            self.groups.remove(&body.group);
            self.indexes.remove(&body.group);
            self.special.remove(&body.group);
            // Such a record must have no entries.
            return body.entries.is_exhausted().then_some(());
        }
        let group = self.groups.entry(body.group).or_default();
        let index = self.indexes.entry(body.group).or_default();
        let special = self.special.entry(body.group).or_default();
        if let Some(vote) = body.vote {
            group.vote = vote;
            group.vote_segment = Some(position.sequence);
        }
        if let Some((base, rule)) = body.base {
            if base.index < group.shape.base() {
                return None;
            }
            group.shape.rebase(base.index, base.term, rule);
            index.rebase(base.index, rule);
            special.retain(|entry| rule == BaseRule::Keep && entry.index > base.index);
            group.base = base;
            group.base_segment = Some(position.sequence);
        }
        let mut entries = body.entries;
        if entries.remaining() > 0 {
            let first = entries.next_index();
            if first <= group.shape.base() {
                return None;
            }
            let last = first.plus(u64::from(entries.remaining()) - 1);
            while special.last().is_some_and(|entry| entry.index >= first) {
                special.pop();
            }
            index.append(first, last, position, record_bytes);
        }
        while let Some(entry) = entries.take_next() {
            let entry = entry.ok()?;
            group.shape.push(entry.index, entry.term);
            if self.special_kinds.contains(&entry.kind) {
                special.push(entry.to_entry());
            }
        }
        entries.is_exhausted().then_some(())
    }

    /// The recovered state of each group. The error is a group whose log has a gap, and the missing
    /// index.
    pub(super) fn recovered(&mut self) -> Result<BTreeMap<GroupId, Recovered>, (GroupId, u64)> {
        let mut all = BTreeMap::new();
        for (&id, group) in &self.groups {
            let shape = &group.shape;
            if !shape.is_complete() {
                return Err((id, shape.base().next().get()));
            }
            let mut special = self.special.remove(&id).unwrap_or_default();
            special.retain(|entry| entry.index >= shape.first());
            let recovered = Recovered {
                vote: group.vote,
                base: group.base.clone(),
                last_index: shape.last(),
                terms: shape.terms().to_vec(),
                special,
            };
            all.insert(id, recovered);
        }
        Ok(all)
    }
}

fn offset(at: usize) -> u32 {
    u32::try_from(at).expect("segments are shorter than 4 GiB")
}

/// Searches past the valid records for one whose durable offset exceeds `end`. If there is one, the
/// tail is corrupt rather than torn.
///
/// Returns that record's offset and its durable offset.
pub(super) fn find_evidence(segment: &Segment, content: &[u8], end: u32) -> Option<(u32, u32)> {
    let mut at = end as usize + ALIGNMENT;
    while let Some(bytes) = content.get(at..at + HEADER_BYTES) {
        // A cheap pre-check that rules out nearly every position.
        let synced = u32::from_le_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
        if synced > end
            && synced as usize <= at
            && let Some(header) = Header::parse(bytes, segment.salt)
        {
            return Some((offset(at), header.synced));
        }
        at += ALIGNMENT;
    }
    None
}
