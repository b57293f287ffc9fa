//! The [`Actor`] trait, and the context that its handlers get.

use core::time::Duration;

use stdx::Instant;

use crate::actor_ref::{ActorRef, TellError};
use crate::control::End;
use crate::timers::Timers;

/// A handler's error. It is logged, and the actor continues.
pub type Failure = Box<dyn core::error::Error + Send + Sync>;

/// Whether an actor has work left although its mailbox is empty.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Work {
    /// No work is left.
    Done,
    /// The actor is called again, after its waiting messages and after other actors have run.
    More,
}

/// A state machine driven by messages. Handlers never block: replies arrive as messages too.
pub trait Actor: Send + Sized + 'static {
    /// The type of its messages.
    type Message: Send + 'static;

    /// Called before the first message, and again after each restart.
    ///
    /// # Errors
    ///
    /// An error is logged, and the actor continues.
    fn on_start(&mut self, _context: &mut Context<'_, Self::Message>) -> Result<(), Failure> {
        Ok(())
    }

    /// Handles a message.
    ///
    /// # Errors
    ///
    /// An error is logged, and the actor continues.
    fn on_message(
        &mut self,
        context: &mut Context<'_, Self::Message>,
        message: Self::Message,
    ) -> Result<(), Failure>;

    /// Called after each batch of messages. Use it to batch work, and to do long work in steps.
    ///
    /// # Errors
    ///
    /// An error is logged, and the actor continues.
    fn after_batch(&mut self, _context: &mut Context<'_, Self::Message>) -> Result<Work, Failure> {
        Ok(Work::Done)
    }
}

/// The runtime's services for a handler.
pub struct Context<'a, M> {
    pub(crate) myself: &'a ActorRef<M>,
    pub(crate) now: Instant,
    pub(crate) timers: &'a mut Timers,
    pub(crate) stops: &'a mut bool,
}

impl<M: Send + 'static> Context<'_, M> {
    /// The current time, which is virtual in a simulation.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// This actor's own address.
    #[must_use]
    pub const fn myself(&self) -> &ActorRef<M> {
        self.myself
    }

    /// As [`ActorRef::tell`], and counts the message in the system's traffic.
    ///
    /// # Errors
    ///
    /// Returns the message if the mailbox is full or closed.
    pub fn tell<N: Send + 'static>(
        &self,
        to: &ActorRef<N>,
        message: N,
    ) -> Result<(), TellError<N>> {
        to.tell(message)?;
        self.myself.control.count_sent(to.id());
        Ok(())
    }

    /// Sends a message after a delay. If the mailbox is full then, delivery waits for room.
    ///
    /// # Errors
    ///
    /// Returns the message if this actor already has 65,536 delayed messages.
    pub fn tell_after<N: Send + 'static>(
        &mut self,
        to: &ActorRef<N>,
        delay: Duration,
        message: N,
    ) -> Result<(), TellError<N>> {
        self.timers.add(self.now.after(delay), to.clone(), message)?;
        self.myself.control.count_sent(to.id());
        Ok(())
    }

    /// Sends this actor the result of `make` when another one terminates. A mailbox slot is
    /// reserved for it.
    ///
    /// # Errors
    ///
    /// When this actor's mailbox is full.
    pub fn watch<N>(
        &self,
        other: &ActorRef<N>,
        make: impl FnOnce(End) -> M + Send + 'static,
    ) -> Result<(), TellError<()>> {
        let place = self.myself.place()?;
        other.on_end(move |end| place.tell(make(end)));
        Ok(())
    }

    /// Stops this actor after the handler returns.
    pub const fn stop(&mut self) {
        *self.stops = true;
    }
}

impl<M> core::fmt::Debug for Context<'_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{:?} at {}", self.myself, self.now)
    }
}
