//! Bounded FIFO mailboxes.

use core::sync::atomic::{AtomicU64, Ordering};
use std::collections::VecDeque;
use std::sync::Arc;

use crate::actor_ref::ActorRef;
use crate::control::{ActorId, Control, End};
use crate::queue::{Receiver, queue};

/// The most recently assigned mailbox ID.
static LAST: AtomicU64 = AtomicU64::new(0);

/// The largest mailbox capacity.
pub(crate) const ROOM_MAX: usize = 1 << 24;

/// A standalone mailbox, for code that is not an actor but receives messages from actors.
///
/// # Panics
///
/// When `room` is zero or more than 16 million.
#[must_use]
pub fn mailbox<M>(name: &str, room: usize) -> (ActorRef<M>, Mailbox<M>) {
    assert!(room > 0, "a mailbox has room for a message");
    assert!(room <= ROOM_MAX, "a mailbox has a limit");
    let id = ActorId::new(LAST.fetch_add(1, Ordering::Relaxed) + 1);
    let (sender, mail) = queue(room);
    let control = Arc::new(Control::new(id, name));
    let address = ActorRef { mail: sender, control: Arc::clone(&control) };
    (address, Mailbox { mail, control })
}

/// The receiving end of a mailbox.
pub struct Mailbox<M> {
    pub(crate) mail: Receiver<M>,
    control: Arc<Control>,
}

impl<M> Mailbox<M> {
    /// Waits for the next message. Returns `None` once the mailbox is closed, even if messages
    /// remain, or once it has no references.
    pub async fn pop(&mut self) -> Option<M> {
        if self.control.is_closed() {
            return None;
        }
        // Yields now and then, even if a message is always ready.
        tokio::task::consume_budget().await;
        tokio::select! {
            biased;
            message = self.mail.take() => message,
            () = self.control.closed() => None,
        }
    }

    /// Waits for messages and drains the mailbox. Returns none once it is closed.
    pub(crate) async fn pop_all(&self, messages: &mut VecDeque<M>) {
        tokio::select! {
            biased;
            () = self.mail.take_all(messages) => {}
            () = self.control.closed() => {}
        }
    }

    /// Closes the mailbox. Senders get an error, and the remaining messages are never read.
    pub fn close(&mut self) {
        self.control.close();
        self.mail.close();
    }
}

impl<M> Drop for Mailbox<M> {
    fn drop(&mut self) {
        self.mail.close();
        self.control.end(End::Stopped);
    }
}

impl<M> core::fmt::Debug for Mailbox<M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "mailbox of {:?}", self.control)
    }
}
