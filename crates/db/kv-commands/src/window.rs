//! Flow control for pipelined commands that return stored values.
//!
//! The replies of a batch are in memory together, and those of a forwarded batch must fit one peer
//! message. Their size is known only after the commands have run, when a pop cannot be undone, and
//! a connection's node may not even have the data. So a connection sizes each batch by the replies
//! to the previous one, with a slow start as in TCP.

use kv_core::Reply;
use kv_core::pinned::Handle;

/// The bytes of values that a batch should return: a quarter of a peer message.
const BYTES_AIM: usize = 16 << 20;

/// This many values of any size fit a peer message.
const INITIAL: usize = 3;

/// A window is at most this many times the larger of the last two batches, or else [`SHORT`]. The
/// last alone may be the short remainder of a pipeline.
const GROWTH: usize = 4;
const SHORT: usize = 16;

/// The largest window for writes. Small replies say nothing about the next keys, and unlike a read,
/// a write cannot be refused once its reply turns out to be large.
const WRITES_MAX: usize = 256;

/// The number of commands that return stored values in one connection's batch, and its limit.
#[derive(Clone, Copy, Debug)]
pub struct ReplyWindow {
    used: usize,
    used_before: usize,
    size: usize,
}

impl Default for ReplyWindow {
    fn default() -> Self {
        Self { used: 0, used_before: 0, size: INITIAL }
    }
}

impl ReplyWindow {
    /// Begins a batch.
    #[inline]
    pub const fn begin(&mut self) {
        self.used = 0;
    }

    /// Counts a command. Returns false if it must wait for the next batch; the first never must.
    #[inline]
    pub const fn admit(&mut self) -> bool {
        let fits = self.used < self.size;
        self.used += fits as usize;
        fits
    }

    /// As [`Self::admit`], for a write.
    #[inline]
    pub const fn admit_write(&mut self) -> bool {
        self.used < WRITES_MAX && self.admit()
    }

    /// The window for the batch after the one with these replies.
    #[must_use]
    pub fn after(self, replies: &[Reply]) -> Self {
        if self.used == 0 || replies.is_empty() {
            return self;
        }
        // A pinned reply keeps its old data until the whole batch has run.
        let bytes = |it: &Reply| if Handle::is_in(it) { BYTES_AIM } else { it.payload_bytes() };
        let largest = replies.iter().map(bytes).fold(1, usize::max);
        let size_max = SHORT.max(GROWTH * self.used.max(self.used_before));
        Self { used: 0, used_before: self.used, size: (BYTES_AIM / largest).clamp(1, size_max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the batches of a pipeline whose replies have this many bytes each.
    fn batches(window: &mut ReplyWindow, mut count: usize, bytes: usize) -> Vec<usize> {
        let (reply, mut sizes) = (Reply::Value(Some(vec![0; bytes].into())), Vec::new());
        while count > 0 {
            window.begin();
            let size = (0..count).take_while(|_| window.admit()).count();
            *window = window.after(&vec![reply.clone(); size]);
            sizes.push(size);
            count -= size;
        }
        sizes
    }

    #[test]
    fn large_replies_get_small_batches() {
        assert_eq!(batches(&mut ReplyWindow::default(), 5, 20 << 20), [3, 1, 1]);
        let window = &mut ReplyWindow::default();
        assert_eq!(batches(window, 2_000, 10), [3, 16, 64, 256, 1_024, 637]);
        (0..2).for_each(|_| assert_eq!(batches(window, 1, 10), [1]));
        assert_eq!(batches(window, 33, 2 << 20), [16, 8, 8, 1]);
    }

    #[test]
    fn a_pinned_reply_counts_as_large_although_its_handle_is_short() {
        let handle = [&b"\x08\x1aERR the reply was not sent\x20"[..], &[0; 9]].concat();
        let handle = Reply::Output(handle.into());
        assert!(Handle::is_in(&handle));
        let mut window = ReplyWindow::default();
        assert!(window.admit() && window.admit());
        window = window.after(&[Reply::Ok, handle]);
        assert_eq!([window.admit(), window.admit()], [true, false]);
    }

    #[test]
    fn small_replies_do_not_open_the_whole_window_to_writes() {
        let window = &mut ReplyWindow::default();
        assert!(batches(window, 10_000, 10).contains(&4_096));
        assert_eq!((0..4_096).take_while(|_| window.admit_write()).count(), WRITES_MAX);
    }

    #[test]
    fn repeated_pipelines_of_small_replies_become_one_batch_each() {
        for count in (1..400).chain([4_096]) {
            let window = &mut ReplyWindow::default();
            let rounds = [(); 3].map(|()| batches(window, count, 100).len());
            assert_eq!(rounds[1..], [1, 1], "{count}: {rounds:?}");
        }
    }
}
