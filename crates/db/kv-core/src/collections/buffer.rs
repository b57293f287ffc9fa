//! The pages that a command has loaded for writing, written or removed.

use core::ops::Range;

use hashbrown::HashTable;

use super::node::Node;
use crate::edits::Splice;

/// The hash tag of a collection's slot, and a hash that is unique within the slot.
pub(super) type Id = [u8; 18];

/// Up to this many pages are searched linearly: the paths of two maps.
const UNINDEXED_MAX: usize = 8;

/// The room that a buffer gets beyond that. A run on a large sorted set needs about as much.
const INDEXED_MIN: usize = 112;

/// A buffered page.
pub(super) struct Frame {
    pub(super) id: Id,
    pub(super) page: u64,
    /// `None` if the page is removed, taken by a writer, or spliced.
    pub(super) node: Option<Node>,
    pub(super) expires_ms: u64,
    pub(super) is_dirty: bool,
    /// The only edit of a page that was not copied.
    splice: Option<Spliced>,
}

/// A [`Splice`] whose new bytes are in the buffer.
struct Spliced {
    front: [u8; 2],
    range: Range<usize>,
    bytes: Range<usize>,
}

/// Frames in the order of their first use. A frame keeps its position.
#[derive(Default)]
pub(super) struct Buffer {
    frames: Vec<Frame>,
    /// The positions of all frames, once there are too many to search. It is never iterated.
    index: HashTable<usize>,
    /// The new bytes of the splices.
    spliced: Vec<u8>,
}

impl Buffer {
    #[inline]
    pub(super) fn position(&self, id: &Id, page: u64) -> Option<usize> {
        let is_it = |frame: &Frame| frame.page == page && frame.id == *id;
        if self.frames.len() <= UNINDEXED_MAX {
            return self.frames.iter().position(is_it);
        }
        let is_at = |at: &usize| is_it(&self.frames[*at]);
        self.index.find(hash(id, page), is_at).copied()
    }

    /// Adds a clean frame for a page that has none, and returns its position.
    pub(super) fn push(&mut self, id: &Id, page: u64, node: Option<Node>) -> usize {
        let at = self.frames.len();
        if at == 0 {
            self.frames.reserve(UNINDEXED_MAX);
        }
        self.frames.push(Frame {
            id: *id,
            page,
            node,
            expires_ms: 0,
            is_dirty: false,
            splice: None,
        });
        if at >= UNINDEXED_MAX {
            let rehash = |at: &usize| hash(&self.frames[*at].id, self.frames[*at].page);
            if at == UNINDEXED_MAX {
                self.index.reserve(INDEXED_MIN, rehash);
                for earlier in 0..at {
                    self.index.insert_unique(rehash(&earlier), earlier, rehash);
                }
            }
            self.index.insert_unique(hash(id, page), at, rehash);
            self.frames.reserve(INDEXED_MIN.saturating_sub(at + 1));
        }
        at
    }

    /// Writes a page with a deadline (0: none), or removes it.
    pub(super) fn set(&mut self, id: &Id, page: u64, node: Option<Node>, expires_ms: u64) {
        let found = self.position(id, page);
        let at = found.unwrap_or_else(|| self.push(id, page, None));
        let frame = &mut self.frames[at];
        (frame.node, frame.expires_ms, frame.is_dirty) = (node, expires_ms, true);
        frame.splice = None;
    }

    /// Edits a stored page that has no frame. The new bytes are the concatenation of `parts`.
    #[inline]
    pub(super) fn splice(
        &mut self,
        (id, page): (&Id, u64),
        front: [u8; 2],
        range: Range<usize>,
        parts: &[&[u8]],
    ) {
        let start = self.spliced.len();
        parts
            .iter()
            .for_each(|it| self.spliced.extend_from_slice(it));
        let (at, bytes) = (self.push(id, page, None), start..self.spliced.len());
        self.frames[at].is_dirty = true;
        self.frames[at].splice = Some(Spliced {
            front,
            range,
            bytes,
        });
    }

    #[inline]
    pub(super) fn is_spliced(&self, at: usize) -> bool {
        self.frames[at].splice.is_some()
    }

    /// Turns a spliced frame into an ordinary one, given a copy of the stored page.
    pub(super) fn fill(&mut self, at: usize, mut stored: Node) {
        if let Some(splice) = self.splice_of(&self.frames[at]) {
            stored.splice(&splice);
        }
        (self.frames[at].node, self.frames[at].splice) = (Some(stored), None);
    }

    #[inline]
    pub(super) fn splice_of(&self, frame: &Frame) -> Option<Splice<'_>> {
        frame.splice.as_ref().map(|it| Splice {
            front: it.front,
            range: it.range.clone(),
            bytes: &self.spliced[it.bytes.clone()],
        })
    }

    #[inline]
    pub(super) fn frame(&mut self, at: usize) -> &mut Frame {
        &mut self.frames[at]
    }

    /// The node of a frame, which the caller is going to change.
    #[inline]
    pub(super) fn write(&mut self, at: usize) -> Option<&mut Node> {
        let frame = &mut self.frames[at];
        frame.is_dirty = true;
        frame.node.as_mut()
    }

    pub(super) fn dirty(&self) -> impl Iterator<Item = &Frame> {
        self.frames.iter().filter(|frame| frame.is_dirty)
    }
}

/// An id is a hash already, so only the page number needs mixing.
#[inline]
fn hash(id: &Id, page: u64) -> u64 {
    let [.., a, b, c, d, e, f, g, h] = *id;
    u64::from_le_bytes([a, b, c, d, e, f, g, h]) ^ page.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
