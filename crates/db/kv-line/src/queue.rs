//! The bounded queue of a client's unsent replies.

use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, BytesMut};

use super::limits::{ANSWER_BYTES_MAX, ANSWERS_MAX};

/// Memory that an empty queue keeps.
const BYTES_KEPT: usize = 2 << 10;

/// Replies in sending order, and the number dropped after them.
#[derive(Debug, Default)]
pub(super) struct Queue {
    text: BytesMut,
    /// The length of each reply in `text`; never zero.
    lengths: VecDeque<usize>,
    /// The replies dropped since the last queued one.
    dropped: u64,
}

impl Queue {
    /// Whether a reply of this many bytes fits.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        // The notice about dropped replies takes a line, too.
        let answers = self.lengths.len() + usize::from(self.dropped > 0);
        answers < ANSWERS_MAX && self.text.len() + bytes <= ANSWER_BYTES_MAX
    }

    /// Adds a reply made of `parts`.
    pub(super) fn push(&mut self, parts: &[&[u8]]) {
        self.tell_gap();
        self.add(parts);
    }

    /// Counts a dropped reply.
    pub(super) const fn skip(&mut self) {
        self.dropped += 1;
    }

    /// The bytes to send next; empty if there are none.
    pub(super) fn front(&mut self) -> &[u8] {
        if self.text.is_empty() {
            self.tell_gap();
        }
        &self.text
    }

    /// Removes the leading `bytes` bytes, which were sent.
    pub(super) fn sent(&mut self, bytes: usize) {
        self.text.advance(bytes);
        let mut left = bytes;
        while let Some(first) = self.lengths.front_mut() {
            if *first > left {
                *first -= left;
                break;
            }
            left -= *first;
            self.lengths.pop_front();
        }
        if self.text.is_empty() && self.text.capacity() > BYTES_KEPT {
            self.text = BytesMut::new();
        }
    }

    fn tell_gap(&mut self) {
        if self.dropped > 0 {
            let dropped = core::mem::take(&mut self.dropped);
            let text = format!("ERR {dropped} answers are missing here, as they were not read");
            self.add(&[text.as_bytes()]);
        }
    }

    fn add(&mut self, parts: &[&[u8]]) {
        let before = self.text.len();
        for part in parts {
            self.text.put_slice(part);
        }
        self.text.put_u8(b'\n');
        self.lengths.push_back(self.text.len() - before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Drains the queue, a few bytes at a time.
    fn drain(queue: &mut Queue) -> String {
        let mut text = Vec::new();
        while !queue.front().is_empty() {
            let bytes = queue.front().len().min(7);
            text.extend_from_slice(&queue.front()[..bytes]);
            queue.sent(bytes);
        }
        assert!(queue.lengths.is_empty());
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn so_many_answers_wait_and_a_gap_is_told_where_it_is() {
        let mut queue = Queue::default();
        for number in 0..ANSWERS_MAX {
            assert!(queue.has_room(10));
            queue.push(&[b"k:", number.to_string().as_bytes()]);
        }
        for _ in 0..3 {
            assert!(!queue.has_room(10));
            queue.skip();
        }
        queue.sent("k:0\n".len());
        assert!(!queue.has_room(10), "the gap needs the place");
        queue.sent("k:1\n".len());
        assert!(queue.has_room(10));
        queue.push(&[b"later"]);
        let text = drain(&mut queue);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), ANSWERS_MAX);
        assert_eq!(lines[0], "k:2");
        let gap = "ERR 3 answers are missing here, as they were not read";
        assert_eq!(lines[ANSWERS_MAX - 3..], ["k:499", gap, "later"]);
    }

    #[test]
    fn a_gap_at_the_end_is_told_when_all_else_is_sent() {
        let mut queue = Queue::default();
        queue.push(&[b"a"]);
        queue.skip();
        assert_eq!(drain(&mut queue), "a\nERR 1 answers are missing here, as they were not read\n");
        assert_eq!(drain(&mut queue), "");
    }

    #[test]
    fn large_answers_fill_it_sooner() {
        let mut queue = Queue::default();
        let large = vec![b'x'; ANSWER_BYTES_MAX / 2];
        assert!(queue.has_room(large.len() + 1));
        queue.push(&[&large]);
        assert!(!queue.has_room(large.len() + 1));
        assert!(queue.has_room(10));
    }
}
