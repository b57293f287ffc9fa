//! The pages that a command has loaded for writing, written or removed.

use core::ops::Range;

use super::node::Node;
use crate::edits::Splice;

/// The hash tag of a collection's slot, and a hash that is unique within the slot.
pub(super) type Id = [u8; 18];

/// The initial room: the paths of two maps.
const FRAMES_MIN: usize = 8;

/// With few collisions, a search is a branch that the CPU predicts.
const BUCKETS_PER_FRAME: usize = 4;

const NONE: usize = usize::MAX;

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
    /// The previous frame in its bucket, or [`NONE`].
    previous: usize,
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
    /// A chained hash table: the position of the last frame in each bucket, or [`NONE`].
    buckets: Vec<usize>,
    /// The new bytes of the splices.
    spliced: Vec<u8>,
}

impl Buffer {
    #[inline]
    pub(super) fn position(&self, id: &Id, page: u64) -> Option<usize> {
        let mut at = *self.buckets.get(self.bucket(id, page))?;
        loop {
            let frame = self.frames.get(at)?;
            if frame.page == page && frame.id == *id {
                return Some(at);
            }
            at = frame.previous;
        }
    }

    /// Makes room for more frames.
    #[inline(never)]
    pub(super) fn reserve(&mut self, count: usize) {
        self.frames.reserve(count.max(FRAMES_MIN));
        self.buckets = vec![NONE; 1 << (BUCKETS_PER_FRAME * self.frames.capacity()).ilog2()];
        for at in 0..self.frames.len() {
            let bucket = self.bucket(&self.frames[at].id, self.frames[at].page);
            self.frames[at].previous = core::mem::replace(&mut self.buckets[bucket], at);
        }
    }

    /// Adds a clean frame for a page that has none, and returns its position.
    #[inline]
    pub(super) fn push(&mut self, id: &Id, page: u64, node: Option<Node>) -> usize {
        let at = self.frames.len();
        if at == self.frames.capacity() {
            self.reserve(at);
        }
        let bucket = self.bucket(id, page);
        self.frames.push(Frame {
            id: *id,
            page,
            node,
            expires_ms: 0,
            is_dirty: false,
            splice: None,
            previous: core::mem::replace(&mut self.buckets[bucket], at),
        });
        at
    }

    /// An id is a hash already, so only the page number needs mixing.
    #[inline]
    const fn bucket(&self, id: &Id, page: u64) -> usize {
        let [.., a, b, c, d, e, f, g, h] = *id;
        let seed = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        let hash = (seed ^ page).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        hash as usize & self.buckets.len().wrapping_sub(1)
    }

    /// Writes a page with a deadline (0: none), or removes it.
    pub(super) fn set(&mut self, id: &Id, page: u64, node: Option<Node>, expires_ms: u64) {
        let found = self.position(id, page);
        let at = found.unwrap_or_else(|| self.push(id, page, None));
        let frame = &mut self.frames[at];
        (frame.node, frame.expires_ms, frame.is_dirty) = (node, expires_ms, true);
        frame.splice = None;
    }

    /// Edits a stored page that has no frame. `append` appends the new bytes.
    #[inline]
    pub(super) fn splice(
        &mut self,
        (id, page): (&Id, u64),
        front: [u8; 2],
        range: Range<usize>,
        append: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.spliced.len();
        append(&mut self.spliced);
        let (at, bytes) = (self.push(id, page, None), start..self.spliced.len());
        self.frames[at].is_dirty = true;
        self.frames[at].splice = Some(Spliced { front, range, bytes });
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

    #[inline]
    pub(super) fn node(&self, at: usize) -> Option<&Node> {
        self.frames[at].node.as_ref()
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
