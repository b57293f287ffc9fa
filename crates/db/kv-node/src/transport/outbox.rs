//! The send queue of one connection.
//!
//! A task drains it. Waking that task takes longer than a short write, and a commit waits for two
//! of them. So while the task is idle, the Raft thread and the tasks that forward writes write a
//! short queue to the socket themselves, without blocking.

use core::mem;
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{IoSlice, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use bytes::{Buf as _, Bytes};
use group_core::Outcome;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::transport::fragments::{Fragments, OUTCOME_BYTES_MAX};
use crate::transport::frame::encode_outcome;
use crate::transport::load::Load;

/// A longer queue is left to the task: copying it would stall the Raft thread.
const SHORT_BYTES_MAX: usize = 128 << 10;

/// A queued item and its drop policy.
#[derive(Debug)]
struct Waiting {
    bytes: Bytes,
    class: Class,
}

/// An item's policy when the queue is full.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Class {
    /// Dropped in favour of a newer one: Raft retransmits it.
    Replaceable,
    /// A forwarded write with its id: refused.
    Forward(u64),
    /// Always queued: everything else, which is small or bounded by the peer.
    Kept,
}

#[derive(Debug, Default)]
struct Queue {
    items: VecDeque<Waiting>,
    bytes: usize,
    /// Long outcomes. The task takes one fragment with each turn of items.
    long: VecDeque<Fragments>,
    open: bool,
    /// The connection's non-blocking socket; `None` if the connection is encrypted.
    socket: Option<TcpStream>,
    /// The task has written all that it took, and waits to be woken.
    is_idle: bool,
    /// Items dropped since the last measurement, for the metrics.
    dropped: u64,
    load: Load,
}

impl Queue {
    fn push(&mut self, bytes: Bytes, class: Class) {
        self.bytes += bytes.len();
        self.items.push_back(Waiting { bytes, class });
    }

    /// Writes as much as the socket takes, if the task is idle and the queue is short.
    fn write_at_once(&mut self) {
        let is_due = self.is_idle && (1..=SHORT_BYTES_MAX).contains(&self.bytes);
        let Some(mut socket) = self.socket.as_ref().filter(|_| is_due) else {
            return;
        };
        let slices = self.items.iter().map(|item| IoSlice::new(&item.bytes));
        // If the socket is full or broken, the writer task detects that too.
        let mut written = (socket.write_vectored(&slices.collect::<Vec<_>>())).unwrap_or(0);
        self.bytes -= written;
        while let Some(item) = self.items.front_mut().filter(|_| written > 0) {
            if written < item.bytes.len() {
                item.bytes.advance(written);
                // Partly sent, so it must not be dropped.
                item.class = Class::Kept;
                break;
            }
            written -= item.bytes.len();
            self.items.pop_front();
        }
    }
}

/// Sends the queue when dropped, so that a cancelled sender leaves nothing behind.
#[derive(Debug)]
pub(crate) struct Flush<'a>(&'a Outbox);

impl Drop for Flush<'_> {
    fn drop(&mut self) {
        self.0.flush(self.0.queue.lock());
    }
}

/// A bounded queue to one connection. It is closed while disconnected.
#[derive(Debug)]
pub(crate) struct Outbox {
    queue: Mutex<Queue>,
    wake: Notify,
    bytes_max: usize,
}

impl Outbox {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { queue: Mutex::default(), wake: Notify::new(), bytes_max }
    }

    /// Starts accepting items for a new connection.
    pub(crate) fn open(&self, socket: Option<TcpStream>) {
        let mut queue = self.queue.lock();
        (queue.open, queue.socket) = (true, socket);
    }

    /// Closes the queue after a disconnect. Returns the forwards that were certainly not sent.
    pub(crate) fn close(&self) -> Vec<u64> {
        let queue = mem::take(&mut *self.queue.lock());
        self.wake.notify_one();
        let forwards = queue.items.iter().filter_map(|item| match item.class {
            Class::Forward(id) => Some(id),
            Class::Replaceable | Class::Kept => None,
        });
        forwards.collect()
    }

    /// Queues Raft messages, dropping the oldest to make room.
    pub(crate) fn push_raft(&self, bytes: Bytes) {
        let mut queue = self.queue.lock();
        if !queue.open {
            return;
        }
        while queue.bytes + bytes.len() > self.bytes_max {
            let oldest = queue.items.iter().position(|item| item.class == Class::Replaceable);
            let Some(dropped) = oldest.and_then(|position| queue.items.remove(position)) else {
                break;
            };
            queue.bytes -= dropped.bytes.len();
            queue.dropped += 1;
        }
        queue.push(bytes, Class::Replaceable);
        self.flush(queue);
    }

    /// Queues a forwarded write, which is sent with the next flush. `None` if it was refused.
    #[must_use]
    pub(crate) fn push_forward(&self, id: u64, bytes: Bytes) -> Option<Flush<'_>> {
        let mut queue = self.queue.lock();
        let full = !queue.items.is_empty() && queue.bytes + bytes.len() > self.bytes_max;
        if !queue.open || full {
            return None;
        }
        queue.push(bytes, Class::Forward(id));
        Some(Flush(self))
    }

    /// Queues a small item that must arrive if the connection lasts.
    pub(crate) fn push_kept(&self, bytes: Bytes) {
        let mut queue = self.queue.lock();
        if queue.open {
            queue.push(bytes, Class::Kept);
            self.flush(queue);
        }
    }

    /// Queues the outcome of a forwarded write. Bounded by the peer's requests in flight.
    pub(crate) fn push_outcome(&self, id: u64, outcome: &Outcome) {
        self.push_kept(encode_outcome(id, outcome));
    }

    /// The same for a long outcome. Returns false if the queue is closed or has no room.
    #[must_use]
    pub(super) fn push_fragments(&self, fragments: Fragments) -> bool {
        let mut queue = self.queue.lock();
        let bytes: usize = queue.long.iter().chain([&fragments]).map(Fragments::bytes_left).sum();
        let is_queued = queue.open && bytes <= OUTCOME_BYTES_MAX;
        if is_queued {
            queue.long.push_back(fragments);
            queue.is_idle = false;
            self.wake.notify_one();
        }
        is_queued
    }

    /// Whether a long outcome is being sent.
    pub(super) fn has_fragments(&self) -> bool {
        !self.queue.lock().long.is_empty()
    }

    /// Writes the queue, or wakes the task for it.
    fn flush(&self, mut queue: MutexGuard<'_, Queue>) {
        queue.write_at_once();
        let wakes = !queue.items.is_empty() && mem::take(&mut queue.is_idle);
        drop(queue);
        if wakes {
            self.wake.notify_one();
        }
    }

    /// Waits for items and takes them all. Call it once the previous ones are written. Returns
    /// false if the outbox is closed.
    pub(crate) async fn take(&self, into: &mut VecDeque<Bytes>) -> bool {
        loop {
            {
                let mut queue = self.queue.lock();
                if !queue.open {
                    return false;
                }
                let now = Instant::now();
                queue.load.end_turn(now);
                queue.is_idle = queue.items.is_empty() && queue.long.is_empty();
                if !queue.is_idle {
                    let bytes = mem::take(&mut queue.bytes);
                    queue.load.begin_turn(now, bytes);
                    into.extend(queue.items.drain(..).map(|item| item.bytes));
                    match queue.long.front_mut().and_then(Iterator::next) {
                        Some(fragment) => into.push_back(fragment),
                        None => drop(queue.long.pop_front()),
                    }
                    return true;
                }
            }
            self.wake.notified().await;
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.queue.lock().open
    }

    /// See [`Load::transit_time`].
    pub(super) fn transit_time(&self) -> Option<Duration> {
        let queue = self.queue.lock();
        queue.load.transit_time(Instant::now(), queue.bytes)
    }

    /// The queued bytes, and the items dropped since the last call.
    pub(crate) fn measure(&self) -> (usize, u64) {
        let mut queue = self.queue.lock();
        (queue.bytes, mem::take(&mut queue.dropped))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn long_outcomes_are_bounded_and_let_other_items_pass() {
        let (outbox, mut items) = (Outbox::new(100), VecDeque::new());
        outbox.open(None);
        let replies = vec![kv_core::Reply::Output(vec![0; 1 << 20].into()); 1_024];
        let queued = [1, 2, 3].map(|id| outbox.push_fragments(Fragments::new(id, &replies)));
        assert_eq!(queued, [true, true, false]);
        assert!(outbox.take(&mut items).await);
        outbox.push_kept(Bytes::from_static(b"short"));
        assert!(outbox.take(&mut items).await);
        assert!(items.len() == 3 && items[1] == "short");
    }

    #[tokio::test]
    async fn old_raft_messages_make_room_for_new_ones_and_forwards_stay() {
        let outbox = Outbox::new(10);
        outbox.push_raft(Bytes::from_static(b"lost: no connection"));
        outbox.open(None);
        outbox.push_raft(Bytes::from_static(b"old.."));
        assert!(outbox.push_forward(1, Bytes::from_static(b"fwd")).is_some());
        outbox.push_raft(Bytes::from_static(b"newer.."));
        assert!(outbox.push_forward(2, Bytes::from_static(b"x")).is_none());
        let mut items = VecDeque::new();
        assert!(outbox.take(&mut items).await);
        assert_eq!(items, [Bytes::from_static(b"fwd"), Bytes::from_static(b"newer..")]);
        assert_eq!(outbox.measure(), (0, 1));
    }

    #[tokio::test]
    async fn closing_names_the_forwards_that_were_not_sent() {
        let outbox = Outbox::new(100);
        outbox.open(None);
        assert!(outbox.push_forward(1, Bytes::from_static(b"sent")).is_some());
        let mut items = VecDeque::new();
        assert!(outbox.take(&mut items).await);
        assert!(outbox.push_forward(2, Bytes::from_static(b"not sent")).is_some());
        assert_eq!(outbox.close(), [2]);
        assert!(!outbox.take(&mut items).await);
    }

    #[tokio::test]
    async fn a_short_message_goes_at_once_but_overtakes_nothing() {
        let (near, mut far) = pair().await;
        let outbox = Outbox::new(100);
        outbox.open(Some(near));
        let (mut items, mut got) = (VecDeque::new(), [0; 6]);
        for waiting in [&b"task"[..], b"behind"] {
            // The writer task has not polled for more yet.
            outbox.push_raft(Bytes::from_static(waiting));
            assert!(outbox.take(&mut items).await);
            assert_eq!(items.pop_front().unwrap(), waiting);
        }
        assert!(timeout(Duration::ZERO, outbox.take(&mut items)).await.is_err());
        outbox.push_raft(Bytes::from_static(b"direct"));
        far.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"direct");
        let flush = outbox.push_forward(1, Bytes::from_static(b"1st"));
        outbox.push_raft(Bytes::from_static(b"2nd"));
        far.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"1st2nd");
        drop(flush);
    }

    #[tokio::test]
    async fn forwards_wait_for_the_first_flush_and_then_count_as_sent() {
        let (near, mut far) = pair().await;
        let outbox = Outbox::new(100);
        outbox.open(Some(near));
        let (mut items, mut got) = (VecDeque::new(), Vec::new());
        let idle = timeout(Duration::ZERO, outbox.take(&mut items)).await;
        assert!(idle.is_err());
        let first = outbox.push_forward(1, Bytes::from_static(b"one"));
        let _second = outbox.push_forward(2, Bytes::from_static(b"two"));
        assert_eq!(outbox.measure().0, 6);
        drop(first);
        let _third = outbox.push_forward(3, Bytes::from_static(b"three"));
        assert_eq!(outbox.close(), [3]);
        far.read_to_end(&mut got).await.unwrap();
        assert_eq!(got, b"onetwo");
    }

    #[tokio::test]
    async fn the_rest_of_a_message_that_a_full_socket_began_is_never_dropped() {
        let (near, mut far) = pair().await;
        let outbox = Outbox::new(SHORT_BYTES_MAX);
        outbox.open(Some(near));
        let mut items = VecDeque::new();
        assert!(timeout(Duration::ZERO, outbox.take(&mut items)).await.is_err());
        let message = Bytes::from(vec![7; SHORT_BYTES_MAX - 1]);
        while outbox.measure().0 == 0 {
            outbox.push_raft(message.clone());
        }
        outbox.push_raft(message.clone());
        assert!(outbox.take(&mut items).await);
        outbox.close();
        let mut got = Vec::new();
        far.read_to_end(&mut got).await.unwrap();
        let waiting: usize = items.iter().map(Bytes::len).sum();
        assert_eq!((got.len() + waiting) % message.len(), 0);
    }

    async fn pair() -> (TcpStream, tokio::net::TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        near.set_nonblocking(true).unwrap();
        (near, listener.accept().await.unwrap().0)
    }
}
