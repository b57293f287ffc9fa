//! References to actors: sending messages and requesting replies.

use core::fmt;
use core::sync::atomic::Ordering;
use std::sync::Arc;

use thiserror::Error;
use tokio::sync::oneshot;

use crate::control::{ActorId, Control, End};
use crate::queue::{Reserved, Sender};

/// The address of an actor. It is cheap to clone, and does not keep the actor alive.
pub struct ActorRef<M> {
    pub(crate) mail: Sender<M>,
    pub(crate) control: Arc<Control>,
}

impl<M> ActorRef<M> {
    /// Puts a message into the mailbox, without waiting.
    ///
    /// # Errors
    ///
    /// Returns the message if the mailbox is full or closed.
    #[inline]
    pub fn tell(&self, message: M) -> Result<(), TellError<M>> {
        let sent = self.mail.try_send(message);
        if matches!(sent, Err(TellError::Full(_))) {
            self.control.refused.fetch_add(1, Ordering::Relaxed);
        }
        sent
    }

    /// Reserves a mailbox slot, so that a later message cannot be refused.
    ///
    /// # Errors
    ///
    /// If the mailbox is full or closed.
    pub fn place(&self) -> Result<Place<M>, TellError<()>> {
        self.mail.try_reserve().map(Place)
    }

    /// Waits until the mailbox has room, and puts a message into it.
    ///
    /// # Errors
    ///
    /// Returns the message if the mailbox is closed.
    pub async fn send(&self, message: M) -> Result<(), TellError<M>> {
        self.mail.send(message).await
    }

    /// Sends a request and waits for the reply.
    ///
    /// `make` puts the [`Reply`] into the message: `counter.ask(Message::Read)`.
    ///
    /// # Errors
    ///
    /// If the actor has ended, or has dropped the request.
    pub async fn ask<R>(&self, make: impl FnOnce(Reply<R>) -> M) -> Result<R, AskError> {
        let (reply, answer) = oneshot::channel();
        self.send(make(Reply(reply))).await.map_err(|_| AskError::Ended)?;
        answer.await.map_err(|_| AskError::Dropped)
    }

    /// Stops the actor. It handles no further messages, even queued ones.
    pub fn close(&self) {
        self.control.close();
    }

    /// Calls `then` when the actor terminates, or immediately if it already has.
    pub fn on_end(&self, then: impl FnOnce(End) + Send + 'static) {
        self.control.watch(Box::new(then));
    }

    /// The mailbox's free capacity.
    #[must_use]
    pub fn room(&self) -> usize {
        self.mail.room()
    }

    /// The actor's ID.
    #[must_use]
    pub fn id(&self) -> ActorId {
        self.control.id
    }

    /// The name that it was spawned with.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.control.name
    }
}

impl<M> Clone for ActorRef<M> {
    fn clone(&self) -> Self {
        Self { mail: self.mail.clone(), control: Arc::clone(&self.control) }
    }
}

impl<M> fmt::Debug for ActorRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.control, f)
    }
}

/// A reserved mailbox slot.
pub struct Place<M>(Reserved<M>);

impl<M> Place<M> {
    /// Delivers a message into the slot.
    pub fn tell(self, message: M) {
        self.0.send(message);
    }
}

impl<M> fmt::Debug for Place<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Place")
    }
}

/// The sender of a request's one reply. The reply is dropped if the caller has stopped waiting.
pub struct Reply<R>(pub(crate) oneshot::Sender<R>);

impl<R> Reply<R> {
    /// A reply channel, for callers that do not use [`ActorRef::ask`].
    #[must_use]
    pub fn channel() -> (Self, oneshot::Receiver<R>) {
        let (reply, answer) = oneshot::channel();
        (Self(reply), answer)
    }

    /// Sends the reply.
    #[inline]
    pub fn send(self, answer: R) {
        // The requester may be gone, which is not an error.
        let _left = self.0.send(answer).is_err();
    }

    /// Whether the caller has stopped waiting.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.0.is_closed()
    }
}

impl<R> fmt::Debug for Reply<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

/// An undelivered message, with the cause.
pub enum TellError<M> {
    /// The mailbox is full: the actor is slower than its senders.
    Full(M),
    /// The actor has ended.
    Ended(M),
}

impl<M> TellError<M> {
    /// The message.
    #[must_use]
    pub fn into_message(self) -> M {
        match self {
            Self::Full(message) | Self::Ended(message) => message,
        }
    }

    /// Whether a retry may succeed.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full(_))
    }
}

impl<M> fmt::Debug for TellError<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_full() { "Full" } else { "Ended" })
    }
}

impl<M> fmt::Display for TellError<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "the mailbox is full",
            Self::Ended(_) => "the actor has stopped",
        })
    }
}

impl<M> core::error::Error for TellError<M> {}

/// A request that got no reply.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum AskError {
    /// The actor has ended without reading the request.
    #[error("the actor has stopped")]
    Ended,
    /// The actor dropped the request, or ended while handling it.
    #[error("the actor did not reply")]
    Dropped,
}
