//! The hidden records of collections: their keys, and one command's buffered writes to them.
//!
//! ```text
//! page    MAGIC | 0 | {tag} | 16 bytes of the collection's id | page number
//! alarm   MAGIC | 0 | {tag} | 16 bytes of the hash of the collection's key
//! ```
//!
//! The tag puts them in the collection's hash slot, so they migrate with it.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_128;

use super::buffer::Buffer;
pub(super) use super::buffer::Id;
use super::failure::{Done, Failure};
use super::head::Head;
use super::long;
use super::node::{Child, NODE_BYTES_MAX, Node, NodeRef, VARINT_ROOM, write_varint};
use crate::database::MAGIC;
use crate::limits::COPY_BYTES_MAX;
use crate::opcode::{Found, Records};
use crate::slot::{hash_slot, tag_of};
use crate::value::{Kind, Meta};

/// The rate at which the pages of discarded subtrees are freed, in elements per millisecond.
const FREED_ELEMENTS_PER_MS: u64 = 2_048;

const PREFIX_BYTES: usize = MAGIC.len() + 5 + 16;

const CACHE_LINE_BYTES: usize = 64;

/// The key of a page or an alarm.
#[derive(Clone, Copy)]
pub(crate) struct PageKey {
    bytes: [u8; PREFIX_BYTES + VARINT_ROOM],
    len: usize,
}

impl PageKey {
    #[inline]
    pub(super) fn set_page(&mut self, page: u64) {
        self.len = PREFIX_BYTES + write_varint(&mut self.bytes[PREFIX_BYTES..], page);
    }
}

impl core::ops::Deref for PageKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Returns true for a key that only the hidden records of collections may have. Commands
/// that name one are refused.
#[inline]
#[must_use]
pub fn is_reserved(key: &[u8]) -> bool {
    key.first() == Some(&0) && matches!(key.strip_prefix(MAGIC), Some([0, ..]))
}

pub(super) fn id_of(key: &[u8], hash: u128) -> Id {
    let mut id = [0; 18];
    id[..2].copy_from_slice(&tag_of(hash_slot(key)));
    id[2..].copy_from_slice(&hash.to_le_bytes());
    id
}

#[inline]
fn prefix_of(id: &Id) -> PageKey {
    let (mut bytes, len) = ([0; PREFIX_BYTES + VARINT_ROOM], PREFIX_BYTES);
    bytes[..MAGIC.len()].copy_from_slice(MAGIC);
    bytes[MAGIC.len()..len - 16].copy_from_slice(&[0, b'{', id[0], id[1], b'}']);
    bytes[len - 16..len].copy_from_slice(&id[2..]);
    PageKey { bytes, len }
}

#[expect(clippy::inline_always, reason = "to move the key would stall on its stores")]
#[inline(always)]
pub(super) fn page_key(id: &Id, page: u64) -> PageKey {
    let mut key = prefix_of(id);
    key.set_page(page);
    key
}

pub(crate) fn alarm_key(key: &[u8]) -> PageKey {
    prefix_of(&id_of(key, xxh3_128(key)))
}

/// Returns true for the key of an alarm.
pub(crate) fn is_alarm(key: &[u8]) -> bool {
    is_reserved(key) && id_in(key).is_none()
}

/// The id in the key of a page; `None` for the key of an alarm.
pub(super) fn id_in(key: &[u8]) -> Option<Id> {
    let [0, b'{', high, low, b'}', rest @ ..] = key.strip_prefix(MAGIC)? else {
        return None;
    };
    let (hash, [_, ..]) = rest.split_first_chunk::<16>()? else {
        return None;
    };
    let mut id = [0; 18];
    id[..2].copy_from_slice(&[*high, *low]);
    id[2..].copy_from_slice(hash);
    Some(id)
}

/// The prefix of the keys of a collection's pages, and a bound on their numbers.
#[must_use]
pub fn page_count(kind: Kind, value: &[u8]) -> Option<(Vec<u8>, u64)> {
    let head = kind.is_collection().then(|| Head::decode(kind, value))??;
    Some((prefix_of(&head.id?).to_vec(), head.next_page))
}

/// The prefix and the number in the key of a page.
#[must_use]
pub fn split_page_key(key: &[u8]) -> Option<(&[u8], u64)> {
    let (prefix, number) = key.split_at_checked(PREFIX_BYTES).filter(|_| is_reserved(key))?;
    Some((prefix, crate::layout::split_varint(number)?.0))
}

/// The metadata of a page or an alarm, with a deadline (0: none).
pub(super) const fn hidden(expires_ms: u64) -> Meta {
    Meta { kind: Kind::Page, version: 0, expires_ms }
}

/// A node on a path.
pub(super) enum Page<'p> {
    /// A page with the position of its frame, or a root.
    Buffered(Option<usize>, &'p Node),
    Stored(Cow<'p, [u8]>),
}

impl Page<'_> {
    #[inline]
    pub(super) fn view(&self) -> NodeRef<'_> {
        match self {
            Self::Buffered(_, node) => node.view(),
            Self::Stored(bytes) => NodeRef(bytes),
        }
    }
}

/// The pages as one command sees them.
pub(super) struct Pages<'k> {
    pub(super) records: &'k mut dyn Records<Error = Failure>,
    pub(super) buffer: Buffer,
    /// The number of ids that this command has made.
    ids: u64,
    /// The number of elements in the subtrees that it has discarded.
    discarded: u64,
}

impl<'k> Pages<'k> {
    pub(super) fn new(records: &'k mut dyn Records<Error = Failure>) -> Self {
        Self { records, buffer: Buffer::default(), ids: 0, discarded: 0 }
    }

    /// Prepares for the next command of a run. Returns false if the last one made an id, which
    /// depends on the key's stored version.
    pub(super) const fn continue_run(&mut self) -> bool {
        self.discarded = 0;
        self.ids == 0
    }

    /// The record of a key, unless it is hidden.
    pub(super) fn user_record(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Failure> {
        if key.len() > crate::limits::KEY_BYTES_MAX {
            return Ok(None);
        }
        let found = self.records.get(key)?;
        Ok(found.filter(|(meta, _)| !meta.kind.is_hidden()))
    }

    /// An id for the pages of a key. It needs no allocator, since a key's versions never repeat.
    pub(super) fn fresh_id(&mut self, key: &[u8]) -> Result<Id, Failure> {
        let version = self.user_record(key)?.map_or(0, |(meta, _)| meta.version);
        let (salt, now_ms) = (self.records.id_salt(key), self.records.time().now_ms());
        self.ids += 1;
        let numbers = [version, salt, now_ms, self.ids].map(u64::to_le_bytes);
        Ok(id_of(key, xxh3_128(&[numbers.as_flattened(), key].concat())))
    }

    /// A page that must exist and have this level. Levels descend, so no cycle is followed.
    pub(super) fn read(&mut self, id: &Id, page: u64, level: u8) -> Result<Cow<'_, [u8]>, Failure> {
        if let Some(at) = self.buffer.position(id, page) {
            return Ok(Cow::Borrowed(self.buffered(at, level)?.view().0));
        }
        let bytes = self.stored(id, page, level)?;
        // A search would wait for one cache line after the other. These loads overlap.
        let lines = bytes[..bytes.len().min(NODE_BYTES_MAX)].chunks(CACHE_LINE_BYTES);
        core::hint::black_box(lines.fold(0, |sum, line| sum ^ line[0]));
        Ok(bytes)
    }

    /// A page that the caller may write. One that has no frame gets one only if `copies`.
    #[expect(clippy::inline_always, reason = "a call costs as much as finding a frame")]
    #[inline(always)]
    pub(super) fn visit(
        &mut self,
        (id, page): (&Id, u64),
        level: u8,
        copies: bool,
    ) -> Result<Page<'_>, Failure> {
        let at = match self.buffer.position(id, page) {
            Some(at) => at,
            None if copies => self.copy(id, page, level)?,
            None => return self.stored(id, page, level).map(Page::Stored),
        };
        Ok(Page::Buffered(Some(at), self.buffered(at, level)?))
    }

    /// Buffers a page that the caller may write. Returns the position of its frame, and the page.
    #[inline]
    pub(super) fn load(
        &mut self,
        id: &Id,
        page: u64,
        level: u8,
    ) -> Result<(usize, &Node), Failure> {
        let at = match self.buffer.position(id, page) {
            Some(at) => at,
            None => self.copy(id, page, level)?,
        };
        Ok((at, self.buffered(at, level)?))
    }

    #[inline(never)]
    fn copy(&mut self, id: &Id, page: u64, level: u8) -> Result<usize, Failure> {
        let node = Node::copy_of(NodeRef(&self.stored(id, page, level)?));
        Ok(self.buffer.push(id, page, Some(node)))
    }

    /// Copies a page that is used again after it was spliced.
    #[inline(never)]
    fn fill(&mut self, at: usize, level: u8) -> Done {
        let (id, page) = (self.buffer.frame(at).id, self.buffer.frame(at).page);
        let stored = Node::copy_of(NodeRef(&self.stored(&id, page, level)?));
        self.buffer.fill(at, stored);
        Ok(())
    }

    /// A page that the caller is going to write or remove.
    pub(super) fn take(&mut self, id: &Id, page: u64, level: u8) -> Result<Node, Failure> {
        let (at, _) = self.load(id, page, level)?;
        self.buffer.frame(at).node.take().ok_or(Failure::CORRUPT)
    }

    pub(super) fn write(&mut self, id: &Id, page: u64, node: Node) {
        self.buffer.set(id, page, Some(node), 0);
    }

    pub(super) fn remove(&mut self, id: &Id, page: u64) {
        self.buffer.set(id, page, None, 0);
    }

    #[inline]
    pub(super) fn buffered(&mut self, at: usize, level: u8) -> Result<&Node, Failure> {
        if self.buffer.is_spliced(at) {
            self.fill(at, level)?;
        }
        match &self.buffer.frame(at).node {
            Some(node) if node.view().level() == level => Ok(node),
            _ => Err(Failure::CORRUPT),
        }
    }

    pub(super) fn stored(
        &mut self,
        id: &Id,
        page: u64,
        level: u8,
    ) -> Result<Cow<'_, [u8]>, Failure> {
        if long::is_long(page) {
            let leaf = self.join_pieces(id, page)?;
            let is_leaf = level == 0 && NodeRef(&leaf).level() == 0;
            return is_leaf.then_some(Cow::Owned(leaf)).ok_or(Failure::CORRUPT);
        }
        match self.records.page(&page_key(id, page))? {
            Some((meta, bytes)) if meta.kind == Kind::Page && NodeRef(&bytes).level() == level => {
                Ok(bytes)
            }
            _ => Err(Failure::CORRUPT),
        }
    }

    #[cold]
    fn join_pieces(&mut self, id: &Id, page: u64) -> Result<Vec<u8>, Failure> {
        let mut leaf = Vec::new();
        for number in long::records_of(page) {
            let (_, piece) = self.records.page(&page_key(id, number))?.ok_or(Failure::CORRUPT)?;
            leaf.extend_from_slice(long::content(&piece).ok_or(Failure::CORRUPT)?);
        }
        Ok(leaf)
    }

    /// Frees a subtree. A leaf is removed. An inner node gets a deadline, and its own children are
    /// discarded when that passes, so the work is spread over time and needs no queue.
    pub(super) fn discard(&mut self, id: &Id, child: Child, level: u8) -> Done {
        if level == 0 {
            self.remove(id, child.page);
            return Ok(());
        }
        let node = match self.take(id, child.page, level) {
            // A damaged collection must still be deletable.
            Err(failure) if failure == Failure::CORRUPT => return Ok(()),
            taken => taken?,
        };
        let wait_ms = 1 + self.discarded / FREED_ELEMENTS_PER_MS;
        let expires_ms = self.records.time().now_ms().saturating_add(wait_ms);
        self.discarded = self.discarded.saturating_add(child.len);
        self.buffer.set(id, child.page, Some(node), expires_ms);
        Ok(())
    }

    pub(super) fn discard_children(&mut self, id: &Id, node: NodeRef<'_>) -> Done {
        let mut children = node.children();
        children.try_for_each(|(_, child)| self.discard(id, child, node.level() - 1))
    }

    /// Frees all pages of a collection.
    pub(super) fn discard_all(&mut self, head: &Head) -> Done {
        let Some(id) = &head.id else {
            return Ok(());
        };
        let mut roots = head.maps.iter();
        roots.try_for_each(|(_, root)| self.discard_children(id, root.view()))
    }

    /// Gives a copy of a head its own pages, in the slot of `target`.
    pub(super) fn duplicate(&mut self, head: &mut Head, target: &[u8]) -> Done {
        fn below(node: NodeRef<'_>) -> impl Iterator<Item = (u64, u8)> {
            let children = node.children();
            children.map(move |(_, child)| (child.page, node.level() - 1))
        }
        let Some(old) = head.id else {
            return Ok(());
        };
        let new = self.fresh_id(target)?;
        head.id = Some(new);
        let roots = head.maps.iter();
        let mut left: Vec<_> = roots.flat_map(|(_, root)| below(root.view())).collect();
        let mut bytes = 0;
        while let Some((page, level)) = left.pop() {
            let node = Node::copy_of(NodeRef(&self.read(&old, page, level)?));
            bytes += node.view().0.len();
            if bytes > COPY_BYTES_MAX {
                return Err(Failure::fixed(
                    "ERR a collection above 128 MiB cannot be copied, or renamed to another hash \
                     slot, in a transaction or script",
                ));
            }
            left.extend(below(node.view()));
            self.write(&new, page, node);
        }
        Ok(())
    }
}
