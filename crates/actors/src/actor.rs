//! The [`Actor`] trait, and the context that its handlers get.

use core::time::Duration;

use stdx::Instant;

use crate::actor_ref::{ActorRef, TellError};
use crate::card::End;
use crate::timers::Timers;

/// An error of a handler. It is reported, and the actor goes on.
pub type Failure = Box<dyn core::error::Error + Send + Sync>;

/// Whether an actor has something to do though no message waits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Work {
    /// Nothing.
    Done,
    /// More: it is called again after whatever messages have arrived, and after other actors had their turn.
    More,
}

/// State that only its messages touch. Handlers never wait: an answer from elsewhere is a message, too.
pub trait Actor: Send + Sized + 'static {
    /// What it can be told.
    type Message: Send + 'static;

    /// Called once before the first message, and again when it was made anew.
    ///
    /// # Errors
    ///
    /// Whatever is worth a report.
    fn on_start(&mut self, _context: &mut Context<'_, Self::Message>) -> Result<(), Failure> {
        Ok(())
    }

    /// Handles a message.
    ///
    /// # Errors
    ///
    /// Whatever is worth a report.
    fn on_message(
        &mut self,
        context: &mut Context<'_, Self::Message>,
        message: Self::Message,
    ) -> Result<(), Failure>;

    /// Called when all messages that had arrived together are handled: the place for what is cheaper
    /// once for many than for each, and for long work in small steps.
    ///
    /// # Errors
    ///
    /// Whatever is worth a report.
    fn after_batch(&mut self, _context: &mut Context<'_, Self::Message>) -> Result<Work, Failure> {
        Ok(Work::Done)
    }
}

/// What an actor may do while it handles a message.
pub struct Context<'a, M> {
    pub(crate) myself: &'a ActorRef<M>,
    pub(crate) now: Instant,
    pub(crate) timers: &'a mut Timers,
    pub(crate) stops: &'a mut bool,
}

impl<M: Send + 'static> Context<'_, M> {
    /// The time. In a simulation it is the simulation's.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// This actor's own address.
    #[must_use]
    pub const fn myself(&self) -> &ActorRef<M> {
        self.myself
    }

    /// As [`ActorRef::tell`]; besides, it is counted who told whom.
    ///
    /// # Errors
    ///
    /// With the message, when the mailbox is full or nobody reads it any more.
    pub fn tell<N: Send + 'static>(
        &self,
        to: &ActorRef<N>,
        message: N,
    ) -> Result<(), TellError<N>> {
        to.tell(message)?;
        self.myself.card.count_sent(to.id());
        Ok(())
    }

    /// Tells an actor something after a while; one whose mailbox is full then gets it as soon as it has room.
    ///
    /// # Errors
    ///
    /// With the message, when 65,536 messages of this actor wait for their time already.
    pub fn tell_after<N: Send + 'static>(
        &mut self,
        to: &ActorRef<N>,
        delay: Duration,
        message: N,
    ) -> Result<(), TellError<N>> {
        self.timers
            .add(self.now.after(delay), to.clone(), message)?;
        self.myself.card.count_sent(to.id());
        Ok(())
    }

    /// Has this actor told when another one ends, with a message that `make` makes. A place in the mailbox
    /// is kept for it, so that it can't get lost.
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

    /// Ends this actor when the handler has returned.
    pub const fn stop(&mut self) {
        *self.stops = true;
    }
}

impl<M> core::fmt::Debug for Context<'_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{:?} at {}", self.myself, self.now)
    }
}
