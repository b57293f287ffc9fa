//! Bounds the memory of the replies of one log entry, which are all held until it is applied.
//!
//! The state machine refuses writes earlier, but it cannot count reads. It pins large
//! replies, which leaves this bound to listings and the reads of gRPC.

use kv_core::{Reply, ReplyError};

/// The most bytes of values in the replies of one entry.
const BYTES_MAX: usize = 2 << 30;

/// The replies that have been counted.
#[derive(Debug, Default)]
pub(crate) struct ReplyLimit {
    count: usize,
    bytes: usize,
}

impl ReplyLimit {
    /// Counts the new replies, and discards the values beyond the limit. Their commands have run,
    /// so they are not reported as refused. Replies are not replicated state.
    #[inline]
    pub(crate) fn enforce(&mut self, replies: &mut [Reply]) {
        for reply in &mut replies[self.count..] {
            let bytes = self.bytes + reply.payload_bytes();
            if bytes > BYTES_MAX {
                *reply = Reply::Error(ReplyError::Undecided);
            } else {
                self.bytes = bytes;
            }
        }
        self.count = replies.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_beyond_the_limit_are_discarded_and_other_replies_are_kept() {
        let value = Reply::Value(Some(vec![0; 16 << 20].into()));
        let (mut limit, mut replies) = (ReplyLimit::default(), Vec::new());
        for reply in core::iter::repeat_n(value, 129).chain([Reply::Ok]) {
            replies.push(reply);
            limit.enforce(&mut replies);
        }
        assert_eq!(replies[127].payload_bytes(), 16 << 20);
        assert_eq!(replies[128..], [Reply::Error(ReplyError::Undecided), Reply::Ok]);
    }
}
