//! `CLIENT REPLY OFF` and `SKIP`. Replies are written as usual, and cut from the output before it
//! is sent. Notices are kept.

use bytes::BytesMut;

use crate::session::Replies;

#[derive(Debug, Default)]
pub(super) struct Mute {
    /// While replies are dropped: the bytes of the output that are sent nevertheless.
    kept: Option<usize>,
    /// The requests that `SKIP` still covers, itself included.
    skipped: Option<u8>,
}

impl Mute {
    pub(super) fn set(&mut self, replies: Replies, output: &mut BytesMut) {
        if replies == Replies::On {
            return self.resume(b"+OK\r\n", output);
        }
        let is_off = self.kept.is_some() && !self.is_skipping();
        self.kept.get_or_insert(output.len());
        self.skipped = (replies == Replies::Skip && !is_off).then_some(2);
    }

    /// Sends replies again, beginning with this one, which has just been written.
    pub(super) fn resume(&mut self, reply: &[u8], output: &mut BytesMut) {
        if self.kept.is_some() {
            self.end(output);
            output.extend_from_slice(reply);
        }
    }

    pub(super) const fn is_active(&self) -> bool {
        self.kept.is_some()
    }

    /// Whether requests must be consumed one at a time.
    #[inline]
    pub(super) const fn is_skipping(&self) -> bool {
        self.skipped.is_some()
    }

    pub(super) fn count_request(&mut self) {
        self.skipped = self.skipped.map(|left| left.saturating_sub(1));
    }

    /// Whether [`Self::end`] is due once the last request has its reply.
    #[inline]
    pub(super) const fn has_skipped(&self) -> bool {
        matches!(self.skipped, Some(0))
    }

    pub(super) fn end(&mut self, output: &mut BytesMut) {
        core::mem::take(self).cut(output);
    }

    /// Removes the dropped replies.
    #[inline]
    pub(super) fn cut(&self, output: &mut BytesMut) {
        if let Some(kept) = self.kept {
            output.truncate(kept);
        }
    }

    /// Sets the length of the output that is not dropped.
    #[inline]
    pub(super) fn keep(&mut self, bytes: usize) {
        self.kept = self.kept.and(Some(bytes));
    }
}
