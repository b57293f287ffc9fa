//! Reply channels whose receivers are woken in batches.
//!
//! Waking a task of another runtime costs a system call, and the woken thread often preempts the
//! sender after the first reply. So replies travel to each runtime together, in one task, which
//! wakes their receivers from the inside.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The sending end of a reply channel.
#[derive(Debug)]
pub struct ReplySender<T> {
    sender: oneshot::Sender<T>,
    /// The runtime that made the channel, and presumably polls the receiver.
    runtime: Option<Handle>,
}

impl<T> ReplySender<T> {
    /// Makes a channel for the current runtime.
    #[must_use]
    pub fn channel() -> (Self, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        let runtime = Handle::try_current().ok();
        (Self { sender, runtime }, receiver)
    }

    /// Whether the requester has stopped waiting.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends the reply at once. The requester may have given up.
    pub fn send(self, reply: T) {
        drop(self.sender.send(reply));
    }
}

/// Replies that wait for [`Self::flush`].
#[derive(Debug)]
pub struct ReplyBatch<T> {
    by_runtime: Vec<(Handle, Replies<T>)>,
}

type Replies<T> = Vec<(oneshot::Sender<T>, T)>;

impl<T: Send + 'static> Default for ReplyBatch<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Send + 'static> ReplyBatch<T> {
    pub(crate) const fn new() -> Self {
        let by_runtime = Vec::new();
        Self { by_runtime }
    }

    /// Adds a reply.
    pub fn push(&mut self, to: ReplySender<T>, reply: T) {
        let Some(runtime) = to.runtime else {
            return to.send(reply);
        };
        let mut known = self.by_runtime.iter_mut();
        match known.find(|(it, _)| it.id() == runtime.id()) {
            Some((_, replies)) => replies.push((to.sender, reply)),
            None => self.by_runtime.push((runtime, vec![(to.sender, reply)])),
        }
    }

    /// Sends all replies, with one wake-up per runtime.
    pub fn flush(&mut self) {
        for (runtime, replies) in self.by_runtime.drain(..) {
            if replies.len() == 1 {
                send_all(replies);
            } else {
                // A runtime that has shut down drops the task, as it did the receivers.
                runtime.spawn(async move { send_all(replies) });
            }
        }
    }
}

fn send_all<T>(replies: Replies<T>) {
    for (sender, reply) in replies {
        // The requester may have given up.
        drop(sender.send(reply));
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn each_runtime_gets_its_own_replies_in_one_task() {
        let runtimes = [(); 2].map(|()| Builder::new_current_thread().build().unwrap());
        let mut batch = ReplyBatch::new();
        let mut receivers = Vec::new();
        for number in 0..6 {
            let _entered = runtimes[number % 2].enter();
            let (sender, receiver) = ReplySender::channel();
            batch.push(sender, number);
            receivers.push(receiver);
        }
        batch.flush();
        for runtime in &runtimes {
            assert_eq!(runtime.metrics().num_alive_tasks(), 1);
        }
        for (number, receiver) in receivers.into_iter().enumerate() {
            assert_eq!(runtimes[number % 2].block_on(receiver), Ok(number));
        }
    }

    #[test]
    fn a_requester_outside_any_runtime_is_answered_at_once() {
        let (sender, mut receiver) = ReplySender::channel();
        ReplyBatch::new().push(sender, 7);
        assert_eq!(receiver.try_recv(), Ok(7));
    }
}
