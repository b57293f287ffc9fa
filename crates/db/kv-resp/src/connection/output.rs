//! A connection's output: a queue of slots, followed by the buffer that takes the next reply.
//!
//! Most replies are known when their turn comes, so the queue is usually empty. A reply that is not
//! known yet gets a slot, which moves the buffer into the queue ahead of it:
//!
//! * A *deferred* reply needs other nodes. It may be in the middle of an `EXEC`, and consecutive
//!   `PUBLISH` commands share a round trip.
//! * A *streamed* reply is too large for memory, and is produced while it is sent.
//!
//! After `CLIENT REPLY OFF` or `SKIP`, the buffer is dropped instead of sent. Notices bypass it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use kv_commands::Command;
use kv_core::pinned::Handle;
use kv_core::{Operand, Reply};
use resp::{Encoder, Protocol};

use crate::limits::{OUTPUT_BYTES_KEPT, OUTPUT_BYTES_MAX};
use crate::pushes::Job;
use crate::session::Replies;

/// Watched keys, each with the state that it had.
pub(super) type States = Vec<(Vec<u8>, Operand<'static>)>;

/// The requests whose replies are streamed.
#[derive(Clone, Debug)]
pub(super) enum Streamed {
    /// One encoded read.
    Read(Bytes),
    /// The encoded reads of a transaction.
    Transaction(Bytes, States),
    /// A request that has run in the log.
    Pinned(Arc<Pinned>),
}

/// A request whose commands have run, and have returned at least one [`Handle`].
#[derive(Debug)]
pub(super) struct Pinned {
    pub(super) command: Command,
    /// Empty for a write in a transaction.
    pub(super) request: Bytes,
    /// One for each of its commands.
    pub(super) replies: Vec<Reply>,
    pub(super) is_in_transaction: bool,
}

impl Streamed {
    pub(super) fn pinned(
        command: Command,
        request: Bytes,
        replies: &[Reply],
        is_in_transaction: bool,
    ) -> Self {
        let replies = replies.to_vec();
        Self::Pinned(Arc::new(Pinned { command, request, replies, is_in_transaction }))
    }
}

#[derive(Debug)]
enum Slot {
    /// Never empty.
    Ready(BytesMut),
    /// The reply of the next job.
    Deferred {
        is_muted: bool,
    },
    Streamed {
        requests: Streamed,
        is_muted: bool,
    },
}

/// Which replies the client has asked not to get.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Mute {
    #[default]
    None,
    All,
    /// Those of this many more requests, including the `SKIP` itself.
    Next(u8),
}

/// A position to which the output can return, as long as nothing is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark(usize);

/// Everything that a connection has yet to send, in order.
#[derive(Debug, Default)]
pub(super) struct Output {
    slots: VecDeque<Slot>,
    /// The bytes of the ready slots.
    slot_bytes: usize,
    /// One for each deferred slot.
    jobs: Vec<(Protocol, Job)>,
    streamed_count: usize,
    /// The pins of reads that run again, which must be released.
    unused_handles: Vec<Handle>,
    buffer: BytesMut,
    mute: Mute,
}

impl Output {
    /// The encoder of the next replies.
    #[inline]
    pub(super) fn encoder(&mut self, protocol: Protocol) -> Encoder<'_> {
        Encoder::new(&mut self.buffer, protocol)
    }

    /// Adds encoded replies. A large buffer is moved, and never grows.
    pub(super) fn append(&mut self, replies: BytesMut) {
        if replies.len() <= OUTPUT_BYTES_MAX {
            self.buffer.unsplit(replies);
        } else if !self.is_muted() {
            self.seal();
            self.push_ready(replies);
        }
    }

    /// Adds push messages or a last error, which are never muted.
    pub(super) fn notify<T>(
        &mut self,
        protocol: Protocol,
        write: impl FnOnce(&mut Encoder<'_>) -> T,
    ) -> T {
        if !self.is_muted() {
            return write(&mut self.encoder(protocol));
        }
        let mut notices = BytesMut::new();
        let result = write(&mut Encoder::new(&mut notices, protocol));
        self.push_ready(notices);
        result
    }

    /// Leaves the next reply to a job.
    pub(super) fn defer(&mut self, protocol: Protocol, job: Job) {
        self.seal();
        self.slots.push_back(Slot::Deferred { is_muted: self.is_muted() });
        self.jobs.push((protocol, job));
    }

    /// Leaves the next reply to a stream.
    pub(super) fn stream(&mut self, requests: Streamed) {
        self.seal();
        self.slots.push_back(Slot::Streamed { requests, is_muted: self.is_muted() });
        self.streamed_count += 1;
    }

    /// Leaves the next reply to a second run of a read, whose first run has given these replies.
    pub(super) fn stream_again(&mut self, request: Bytes, unused: &[Reply]) {
        self.unused_handles.extend(Handle::all_in(unused));
        self.stream(Streamed::Read(request));
    }

    /// The bytes that are in memory.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.slot_bytes + self.buffer.len()
    }

    #[inline]
    pub(super) const fn deferred_count(&self) -> usize {
        self.jobs.len()
    }

    #[inline]
    pub(super) const fn has_streams(&self) -> bool {
        self.streamed_count > 0
    }

    /// Whether the client gets every reply, and all that it is owed are in memory.
    pub(super) fn is_complete(&self) -> bool {
        !self.is_muted() && self.jobs.is_empty() && !self.has_streams()
    }

    #[inline]
    pub(super) fn mark(&self) -> Mark {
        Mark(self.buffer.len())
    }

    /// The replies since a mark; none if a slot has been added since.
    #[inline]
    pub(super) fn since(&self, mark: Mark) -> &[u8] {
        self.buffer.get(mark.0..).unwrap_or_default()
    }

    /// Drops the replies since a mark. No slot may have been added since.
    pub(super) fn rewind(&mut self, mark: Mark) {
        assert!(mark.0 <= self.buffer.len(), "the buffer was sealed after the mark");
        self.buffer.truncate(mark.0);
    }

    /// Drops everything, before a last error.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Moves the buffer into the queue, or drops it if it is muted.
    fn seal(&mut self) {
        if self.is_muted() {
            self.buffer.clear();
        } else if !self.buffer.is_empty() {
            let replies = self.buffer.split();
            self.push_ready(replies);
        }
    }

    /// Adds a ready slot. Small ones are merged, so that they take one system call.
    fn push_ready(&mut self, bytes: BytesMut) {
        self.slot_bytes += bytes.len();
        match self.slots.back_mut() {
            Some(Slot::Ready(last)) if last.len() + bytes.len() <= OUTPUT_BYTES_MAX => {
                last.unsplit(bytes);
            }
            _ if bytes.is_empty() => {}
            _ => self.slots.push_back(Slot::Ready(bytes)),
        }
    }
}

/// Filling the slots.
impl Output {
    /// The jobs of the deferred slots. The caller passes their replies to [`Self::complete`].
    pub(super) fn take_jobs(&mut self) -> Vec<(Protocol, Job)> {
        core::mem::take(&mut self.jobs)
    }

    /// Fills the deferred slots, in order.
    pub(super) fn complete(&mut self, replies: Vec<BytesMut>) {
        let mut replies = replies.into_iter();
        self.slot_bytes = 0;
        for slot in core::mem::take(&mut self.slots) {
            match slot {
                Slot::Ready(bytes) => self.push_ready(bytes),
                Slot::Deferred { is_muted } => {
                    let reply = replies.next().expect("each job has a reply");
                    self.push_ready(if is_muted { BytesMut::new() } else { reply });
                }
                Slot::Streamed { .. } => self.slots.push_back(slot),
            }
        }
    }

    /// The handles of all streams, in order.
    pub(super) fn handles(&self) -> Vec<Handle> {
        let pinned = self.slots.iter().filter_map(|slot| match slot {
            Slot::Streamed { requests: Streamed::Pinned(pinned), .. } => Some(pinned),
            _ => None,
        });
        pinned.flat_map(|it| Handle::all_in(&it.replies)).collect()
    }

    /// The handles that no stream needs.
    pub(super) fn take_unused_handles(&mut self) -> Vec<Handle> {
        core::mem::take(&mut self.unused_handles)
    }

    /// The requests of the stream whose turn it is.
    pub(super) fn next_stream(&self) -> Option<Streamed> {
        match self.slots.front()? {
            Slot::Streamed { requests, .. } => Some(requests.clone()),
            _ => None,
        }
    }

    /// Adds a part of that stream's reply. The caller sends it before it adds another.
    pub(super) fn continue_stream(&mut self, part: BytesMut) {
        let Some(Slot::Streamed { is_muted, .. }) = self.slots.front() else {
            unreachable!("the earlier parts of the stream are sent");
        };
        if !is_muted {
            self.put_back(part);
        }
    }

    /// Adds the last part of that stream's reply.
    pub(super) fn end_stream(&mut self, part: BytesMut) {
        let Some(Slot::Streamed { is_muted, .. }) = self.slots.pop_front() else {
            unreachable!("the earlier parts of the stream are sent");
        };
        self.streamed_count -= 1;
        if !is_muted {
            self.put_back(part);
        }
    }
}

/// Sending.
impl Output {
    /// The next bytes to send; none if a slot must be filled first.
    #[inline]
    pub(super) fn sendable(&mut self) -> &[u8] {
        if !self.slots.is_empty() || self.is_muted() {
            self.seal();
        }
        match self.slots.front() {
            None => &self.buffer,
            Some(Slot::Ready(bytes)) => bytes,
            Some(_) => &[],
        }
    }

    /// Drops the first of the [`Self::sendable`] bytes.
    #[inline]
    pub(super) fn advance(&mut self, sent: usize) {
        let Some(Slot::Ready(bytes)) = self.slots.front_mut() else {
            return self.buffer.advance(sent);
        };
        bytes.advance(sent);
        self.slot_bytes -= sent;
        if bytes.is_empty() {
            self.slots.pop_front();
        }
    }

    /// Frees the memory that an idle connection does not need, after `sent` bytes.
    #[inline]
    pub(super) fn shrink(&mut self, sent: usize) {
        // The capacity excludes the bytes that were sent, although they are still allocated.
        if self.buffer.is_empty()
            && (self.buffer.capacity() > OUTPUT_BYTES_KEPT || sent > OUTPUT_BYTES_MAX)
        {
            self.buffer = BytesMut::new();
        }
        if self.slots.is_empty() && self.slots.capacity() > 0 {
            self.slots = VecDeque::new();
        }
    }

    /// Takes all of an output that [is complete](Self::is_complete), for a keepalive.
    pub(super) fn take_all(&mut self) -> BytesMut {
        let mut all = BytesMut::new();
        self.seal();
        for slot in self.slots.drain(..) {
            let Slot::Ready(bytes) = slot else { unreachable!("the output is complete") };
            all.unsplit(bytes);
        }
        self.slot_bytes = 0;
        all
    }

    /// Puts bytes ahead of everything else.
    pub(super) fn put_back(&mut self, bytes: BytesMut) {
        if !bytes.is_empty() {
            self.slot_bytes += bytes.len();
            self.slots.push_front(Slot::Ready(bytes));
        }
    }
}

/// `CLIENT REPLY`.
impl Output {
    pub(super) fn set_replies(&mut self, replies: Replies) {
        match replies {
            Replies::On => self.resume(b"+OK\r\n"),
            Replies::Skip if self.mute != Mute::All => self.set_mute(Mute::Next(2)),
            Replies::Skip | Replies::Off => self.set_mute(Mute::All),
        }
    }

    /// Sends replies again, beginning with this one, which has just been written.
    pub(super) fn resume(&mut self, reply: &[u8]) {
        if self.is_muted() {
            self.end_skip();
            self.buffer.extend_from_slice(reply);
        }
    }

    /// Whether requests must be consumed one at a time.
    #[inline]
    pub(super) const fn is_skipping(&self) -> bool {
        matches!(self.mute, Mute::Next(_))
    }

    pub(super) const fn count_request(&mut self) {
        if let Mute::Next(left) = &mut self.mute {
            *left = left.saturating_sub(1);
        }
    }

    /// Whether [`Self::end_skip`] is due once the last request has its reply or its slot.
    #[inline]
    pub(super) const fn has_skipped(&self) -> bool {
        matches!(self.mute, Mute::Next(0))
    }

    pub(super) fn end_skip(&mut self) {
        self.set_mute(Mute::None);
    }

    fn set_mute(&mut self, mute: Mute) {
        self.seal();
        self.mute = mute;
    }

    #[inline]
    const fn is_muted(&self) -> bool {
        !matches!(self.mute, Mute::None)
    }
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    /// Sends everything. Each deferred reply is `d`, and each stream `s1` and `s2`.
    fn drain(output: &mut Output, prng: &mut Prng) -> Vec<u8> {
        let replies = output.take_jobs().iter().map(|_| BytesMut::from("d")).collect();
        output.complete(replies);
        let (mut sent, mut has_begun) = (Vec::new(), false);
        loop {
            let sendable = output.sendable();
            if !sendable.is_empty() {
                let count = sendable.len().min(1 + usize::from(prng.chance(1, 2)) * 100);
                sent.extend_from_slice(&sendable[..count]);
                output.advance(count);
            } else if output.next_stream().is_none() {
                return sent;
            } else if core::mem::take(&mut has_begun) {
                output.end_stream("s2".into());
            } else {
                output.continue_stream("s1".into());
                has_begun = true;
            }
        }
    }

    #[test]
    fn every_reply_that_is_not_muted_is_sent_in_order() {
        let mut prng = Prng::from_seed(8);
        let (mut output, mut expected, mut is_muted) = (Output::default(), Vec::new(), false);
        for step in 0..20_000 {
            let text = format!("{step},");
            let (reply, is_notice) = match prng.below(8) {
                0 | 1 => {
                    output.encoder(Protocol::Resp2).raw(text.as_bytes());
                    (&text[..], false)
                }
                2 => {
                    output.append(text.as_bytes().into());
                    (&text[..], false)
                }
                3 => {
                    output.notify(Protocol::Resp2, |out| out.raw(text.as_bytes()));
                    (&text[..], true)
                }
                4 => {
                    output.defer(Protocol::Resp2, Job::PatternCount);
                    ("d", false)
                }
                5 => {
                    output.stream(Streamed::Read(Bytes::new()));
                    ("s1s2", false)
                }
                6 => {
                    is_muted = !is_muted;
                    output.set_replies(if is_muted { Replies::Off } else { Replies::On });
                    ("+OK\r\n", false)
                }
                _ => {
                    assert_eq!(drain(&mut output, &mut prng), core::mem::take(&mut expected));
                    assert_eq!((output.bytes(), output.has_streams()), (0, false));
                    continue;
                }
            };
            if is_notice || !is_muted {
                expected.extend_from_slice(reply.as_bytes());
            }
        }
    }

    #[test]
    fn a_large_reply_keeps_its_buffer_and_its_position() {
        let (mut output, large) = (Output::default(), BytesMut::zeroed(OUTPUT_BYTES_MAX + 1));
        let address = large.as_ptr();
        for reply in [BytesMut::from("a"), large, BytesMut::from("b"), BytesMut::from("c")] {
            output.append(reply);
        }
        assert_eq!(output.sendable(), b"a");
        output.advance(1);
        assert_eq!(output.sendable().as_ptr(), address);
        output.advance(OUTPUT_BYTES_MAX + 1);
        assert_eq!(output.sendable(), b"bc");
    }
}
