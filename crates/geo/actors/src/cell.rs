//! One actor with its mailbox and supervision, driven by a [`System`](crate::System) or a
//! [`Stage`](crate::Stage).

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use stdx::Instant;

use crate::actor::{Actor, Context, Failure, Work};
use crate::actor_ref::ActorRef;
use crate::control::End;
use crate::mailbox::{Mailbox, mailbox};
use crate::timers::Timers;

/// Messages handled before an actor runs its timers and its other work.
const BATCH_MESSAGES: usize = 1_024;

/// A limit on an actor's restarts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Budget {
    /// The number of restarts allowed within the window.
    pub restarts: u32,
    /// The length of the sliding window.
    pub within: Duration,
}

impl Budget {
    /// No restarts.
    pub const NONE: Self = Self { restarts: 0, within: Duration::ZERO };
}

/// An actor's name, mailbox capacity and restart budget.
#[derive(Clone, Debug)]
#[must_use]
pub struct Setup {
    name: Box<str>,
    room: usize,
    budget: Budget,
}

impl Setup {
    /// The defaults: a mailbox for 16,384 messages, and up to 5 restarts a minute.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            room: 1 << 14,
            budget: Budget { restarts: 5, within: Duration::from_mins(1) },
        }
    }

    /// Sets the mailbox capacity.
    pub const fn room(mut self, room: usize) -> Self {
        self.room = room;
        self
    }

    /// Sets the restart budget.
    pub const fn budget(mut self, budget: Budget) -> Self {
        self.budget = budget;
        self
    }
}

/// A runtime that can start actors.
pub trait Spawn {
    /// Starts an actor. `make` creates it, and recreates it after a panic.
    fn spawn<A: Actor>(
        &mut self,
        setup: Setup,
        make: impl FnMut() -> A + Send + 'static,
    ) -> ActorRef<A::Message>;
}

pub(crate) struct Cell<A: Actor> {
    actor: A,
    make: Box<dyn FnMut() -> A + Send>,
    budget: Budget,
    /// The times of recent restarts.
    restarts: VecDeque<Instant>,
    myself: ActorRef<A::Message>,
    pub(crate) mail: Mailbox<A::Message>,
    pub(crate) timers: Timers,
    work: Work,
    stops: bool,
}

impl<A: Actor> Cell<A> {
    pub(crate) fn new(setup: &Setup, mut make: Box<dyn FnMut() -> A + Send>) -> Self {
        let (myself, mail) = mailbox(&setup.name, setup.room);
        Self {
            actor: make(),
            make,
            budget: setup.budget,
            restarts: VecDeque::new(),
            myself,
            mail,
            timers: Timers::default(),
            work: Work::Done,
            stops: false,
        }
    }

    pub(crate) const fn address(&self) -> &ActorRef<A::Message> {
        &self.myself
    }

    pub(crate) fn runs(&self) -> bool {
        !self.stops && !self.myself.control.is_closed()
    }

    pub(crate) fn has_work(&self) -> bool {
        self.work == Work::More
    }

    pub(crate) fn start(&mut self, now: Instant) {
        self.guard(now, |cell| cell.with(now, A::on_start));
    }

    /// Handles a batch of messages, the timers that are due, and a step of other work.
    pub(crate) fn handle(&mut self, now: Instant, batch: &mut VecDeque<A::Message>) {
        let count = batch.len().min(BATCH_MESSAGES);
        let mut messages = batch.drain(..count);
        // A panic ends the inner loop; the outer one resumes at the next message.
        while messages.len() > 0 && self.runs() {
            self.guard(now, |cell| {
                while let Some(message) = messages.next()
                    && cell.runs()
                {
                    cell.with(now, |actor, context| actor.on_message(context, message));
                }
            });
        }
        drop(messages);
        self.myself.control.handled.fetch_add(count as u64, Ordering::Relaxed);
        self.timers.fire(now);
        if self.runs() {
            self.work = Work::Done;
            self.guard(now, |cell| {
                let mut work = Work::Done;
                cell.with(now, |actor, context| {
                    work = actor.after_batch(context)?;
                    Ok(())
                });
                cell.work = work;
            });
        }
    }

    /// Calls a handler and reports its error.
    #[inline]
    fn with(
        &mut self,
        now: Instant,
        handler: impl FnOnce(&mut A, &mut Context<'_, A::Message>) -> Result<(), Failure>,
    ) {
        let mut context =
            Context { myself: &self.myself, now, timers: &mut self.timers, stops: &mut self.stops };
        if let Err(error) = handler(&mut self.actor, &mut context) {
            self.myself.control.errors.fetch_add(1, Ordering::Relaxed);
            tracing::warn!("{:?}: {error}", self.myself);
        }
    }

    /// Catches a panic, and restarts the actor if the budget allows.
    fn guard(&mut self, now: Instant, handle: impl FnOnce(&mut Self)) {
        // Only the actor can be left inconsistent, and it is discarded.
        if catch_unwind(AssertUnwindSafe(|| handle(self))).is_ok() {
            return;
        }
        let oldest = |restart: &mut Instant| now.since(*restart) > self.budget.within;
        while self.restarts.pop_front_if(oldest).is_some() {}
        if self.restarts.len() >= self.budget.restarts as usize {
            tracing::error!("{:?} panicked too often, and is stopped", self.myself);
            self.stops = true;
            self.myself.control.end(End::Failed);
            return;
        }
        self.restarts.push_back(now);
        self.myself.control.restarts.fetch_add(1, Ordering::Relaxed);
        tracing::error!("{:?} panicked and is restarted", self.myself);
        self.timers.clear();
        self.actor = (self.make)();
        self.start(now);
    }
}
