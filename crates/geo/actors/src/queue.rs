//! The bounded queue behind a mailbox.
//!
//! A sender takes the lock for one push and the receiver drains the queue under one lock, so
//! contention is low. A fair semaphore tracks the free capacity.

use core::future::poll_fn;
use core::sync::atomic::{AtomicUsize, Ordering};
use core::task::{Context, Poll, Waker};
use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, TryAcquireError};

use crate::actor_ref::TellError;

struct Queue<M> {
    state: Mutex<State<M>>,
    /// A permit for each message that fits.
    room: Semaphore,
    size: usize,
    writers: AtomicUsize,
}

struct State<M> {
    messages: VecDeque<M>,
    reader: Option<Waker>,
    /// The receiver is gone.
    is_ended: bool,
}

/// The sending end.
pub(crate) struct Sender<M>(Arc<Queue<M>>);

/// The receiving end.
pub(crate) struct Receiver<M>(Arc<Queue<M>>);

/// A reserved slot for one message.
pub(crate) struct Reserved<M>(Option<Sender<M>>);

/// A queue with a capacity of `size` messages.
pub(crate) fn queue<M>(size: usize) -> (Sender<M>, Receiver<M>) {
    let state = State { messages: VecDeque::new(), reader: None, is_ended: false };
    let queue = Arc::new(Queue {
        state: Mutex::new(state),
        room: Semaphore::new(size),
        size,
        writers: AtomicUsize::new(1),
    });
    (Sender(Arc::clone(&queue)), Receiver(queue))
}

impl<M> Queue<M> {
    /// Adds a message for which there is room.
    #[inline]
    fn push(&self, message: M) -> Result<(), TellError<M>> {
        let mut state = self.state.lock();
        if state.is_ended {
            return Err(TellError::Ended(message));
        }
        state.messages.push_back(message);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
        Ok(())
    }
}

impl<M> Sender<M> {
    #[inline]
    pub(crate) fn try_send(&self, message: M) -> Result<(), TellError<M>> {
        match self.0.room.try_acquire() {
            Ok(permit) => {
                permit.forget();
                self.0.push(message)
            }
            Err(TryAcquireError::NoPermits) => Err(TellError::Full(message)),
            Err(TryAcquireError::Closed) => Err(TellError::Ended(message)),
        }
    }

    /// Waits for room.
    pub(crate) async fn send(&self, message: M) -> Result<(), TellError<M>> {
        match self.0.room.acquire().await {
            Ok(permit) => {
                permit.forget();
                self.0.push(message)
            }
            Err(_) => Err(TellError::Ended(message)),
        }
    }

    pub(crate) fn try_reserve(&self) -> Result<Reserved<M>, TellError<()>> {
        match self.0.room.try_acquire() {
            Ok(permit) => {
                permit.forget();
                Ok(Reserved(Some(self.clone())))
            }
            Err(TryAcquireError::NoPermits) => Err(TellError::Full(())),
            Err(TryAcquireError::Closed) => Err(TellError::Ended(())),
        }
    }

    /// The free capacity, in messages.
    pub(crate) fn room(&self) -> usize {
        self.0.room.available_permits()
    }

    /// Returns when a quarter of the queue is free, or the receiver is gone.
    pub(crate) async fn has_much_room(&self) {
        let many = u32::try_from(self.0.size.div_ceil(4)).unwrap_or(u32::MAX);
        // An error means that the queue is closed, which the next send reports.
        drop(self.0.room.acquire_many(many).await);
    }
}

impl<M> Clone for Sender<M> {
    fn clone(&self) -> Self {
        self.0.writers.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<M> Drop for Sender<M> {
    fn drop(&mut self) {
        if self.0.writers.fetch_sub(1, Ordering::AcqRel) == 1 {
            let reader = self.0.state.lock().reader.take();
            if let Some(reader) = reader {
                reader.wake();
            }
        }
    }
}

impl<M> Reserved<M> {
    /// Delivers the message, or drops it if the receiver is gone.
    pub(crate) fn send(mut self, message: M) {
        if let Some(sender) = self.0.take() {
            let _ended = sender.0.push(message).is_err();
        }
    }
}

impl<M> Drop for Reserved<M> {
    fn drop(&mut self) {
        if let Some(sender) = &self.0 {
            sender.0.room.add_permits(1);
        }
    }
}

impl<M> Receiver<M> {
    /// Waits for messages and takes all of them. Returns none if all senders are gone.
    pub(crate) async fn take_all(&self, messages: &mut VecDeque<M>) {
        poll_fn(|context| {
            self.poll(context, |waiting| {
                core::mem::swap(waiting, messages);
                messages.len()
            })
        })
        .await;
    }

    /// The next message, or `None` if all senders are gone.
    pub(crate) async fn take(&self) -> Option<M> {
        let mut message = None;
        poll_fn(|context| {
            self.poll(context, |waiting| {
                message = waiting.pop_front();
                1
            })
        })
        .await;
        message
    }

    /// Calls `take` if there are messages. It returns how many it removed.
    fn poll(
        &self,
        context: &Context<'_>,
        take: impl FnOnce(&mut VecDeque<M>) -> usize,
    ) -> Poll<()> {
        let mut state = self.0.state.lock();
        if state.messages.is_empty() {
            if self.0.writers.load(Ordering::Acquire) == 0 {
                return Poll::Ready(());
            }
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let taken = take(&mut state.messages);
        drop(state);
        self.0.room.add_permits(taken);
        Poll::Ready(())
    }

    /// Takes all messages, without waiting.
    pub(crate) fn try_take_all(&self, messages: &mut VecDeque<M>) {
        core::mem::swap(&mut self.0.state.lock().messages, messages);
        self.0.room.add_permits(messages.len());
    }

    pub(crate) fn try_take(&self) -> Option<M> {
        let message = self.0.state.lock().messages.pop_front()?;
        self.0.room.add_permits(1);
        Some(message)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.state.lock().messages.is_empty()
    }

    /// Closes the queue.
    pub(crate) fn close(&self) {
        self.0.room.close();
    }
}

impl<M> Drop for Receiver<M> {
    fn drop(&mut self) {
        self.close();
        let mut state = self.0.state.lock();
        state.is_ended = true;
        let messages = core::mem::take(&mut state.messages);
        drop(state);
        // Dropping them tells their requesters that no reply will come.
        drop(messages);
    }
}
