//! The value of a collection's own record.
//!
//! ```text
//! flags and number of maps u8 | [id, next page] | [alarm] | header | each map: length, root
//! ```

use smallvec::SmallVec;

use super::keyspace::MAPS_MAX;
use super::node::{Node, NodeRef};
use super::pages::Id;
use crate::layout::{put_varint, split_varint};
use crate::value::Kind;

const HAS_ID: u8 = 0x80;
const HAS_ALARM: u8 = 0x40;

/// A collection without its pages.
#[derive(Clone, Debug)]
pub(super) struct Head {
    pub(super) kind: Kind,
    /// The prefix of its pages' keys, from its first page on.
    pub(super) id: Option<Id>,
    /// Page numbers are never reused, so a discarded subtree can be freed at any later time.
    pub(super) next_page: u64,
    pub(super) alarm_ms: u64,
    pub(super) header: SmallVec<[u8; 48]>,
    /// The length and root of each map, up to the last that was written.
    pub(super) maps: SmallVec<[(u64, Node); 2]>,
}

impl Head {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            id: None,
            next_page: 0,
            alarm_ms: 0,
            header: SmallVec::new(),
            maps: SmallVec::new(),
        }
    }

    pub(super) fn len(&self, map: u8) -> u64 {
        self.maps.get(usize::from(map)).map_or(0, |(len, _)| *len)
    }

    /// Returns true if the collection with this encoded head may have other records.
    pub(super) fn may_have_pages(value: &[u8]) -> bool {
        value.first().is_some_and(|flags| flags & (HAS_ID | HAS_ALARM) != 0)
    }

    /// The kind of its record.
    pub(super) fn stored_kind(&self) -> Kind {
        match self.kind {
            Kind::SortedSet if !self.header.is_empty() => Kind::LazySortedSet,
            kind => kind,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let roots = self.maps.iter().map(|(_, root)| root.view().0.len() + 8);
        let mut buf = Vec::with_capacity(roots.sum::<usize>() + self.header.len() + 40);
        let maps = u8::try_from(self.maps.len()).unwrap_or(MAPS_MAX);
        let has_id = u8::from(self.id.is_some()) * HAS_ID;
        buf.push(maps | has_id | (u8::from(self.alarm_ms != 0) * HAS_ALARM));
        if let Some(id) = &self.id {
            buf.extend_from_slice(id);
            put_varint(&mut buf, self.next_page);
        }
        if self.alarm_ms != 0 {
            put_varint(&mut buf, self.alarm_ms);
        }
        put_varint(&mut buf, self.header.len() as u64);
        buf.extend_from_slice(&self.header);
        for (len, root) in &self.maps {
            put_varint(&mut buf, *len);
            put_varint(&mut buf, root.view().0.len() as u64);
            buf.extend_from_slice(root.view().0);
        }
        buf
    }

    pub(super) fn decode(kind: Kind, value: &[u8]) -> Option<Self> {
        let (&flags, mut rest) = value.split_first()?;
        let maps = Some(flags & !(HAS_ID | HAS_ALARM)).filter(|maps| *maps <= MAPS_MAX)?;
        let mut head = Self::new(if kind == Kind::LargeString { kind } else { kind.data_type() });
        if flags & HAS_ID != 0 {
            let (id, tail) = rest.split_first_chunk()?;
            head.id = Some(*id);
            (head.next_page, rest) = split_varint(tail)?;
        }
        if flags & HAS_ALARM != 0 {
            (head.alarm_ms, rest) = split_varint(rest)?;
        }
        head.header = SmallVec::from_slice(take_bytes(&mut rest)?);
        for _ in 0..maps {
            let (len, tail) = split_varint(rest)?;
            rest = tail;
            let root = NodeRef(take_bytes(&mut rest)?);
            head.maps.push((len, Node::copy_of(root)));
        }
        rest.is_empty().then_some(head)
    }
}

/// Returns true if a record holds all of its key's data: it is not the head of a large collection.
#[must_use]
pub fn is_whole(kind: Kind, value: &[u8]) -> bool {
    !kind.is_collection() || !Head::may_have_pages(value)
}

/// The Unix time in milliseconds of a collection's next timed change, such as a hash field's
/// expiry.
#[must_use]
pub fn alarm_date_ms(kind: Kind, value: &[u8]) -> Option<u64> {
    let has_alarm = kind.is_collection() && value.first()? & HAS_ALARM != 0;
    Some(has_alarm.then(|| Head::decode(kind, value))??.alarm_ms)
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, tail) = split_varint(rest)?;
    let (bytes, tail) = tail.split_at_checked(usize::try_from(len).ok()?)?;
    *rest = tail;
    Some(bytes)
}
