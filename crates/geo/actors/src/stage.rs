//! A deterministic scheduler: it runs actors in a seeded order, in virtual time.

use stdx::{Instant, Prng};

use crate::actor::Actor;
use crate::actor_ref::ActorRef;
use crate::cell::{Cell, Setup, Spawn};

/// Runs actors one message at a time, in an order drawn from a seed, so that a failure can be
/// reproduced. It needs no runtime.
pub struct Stage {
    prng: Prng,
    now: Instant,
    cells: Vec<Box<dyn Staged>>,
}

/// A type-erased cell.
trait Staged: Send {
    fn is_ready(&self, now: Instant) -> bool;
    fn next(&self) -> Option<Instant>;
    fn runs(&self) -> bool;
    fn step(&mut self, now: Instant);
}

impl<A: Actor> Staged for Cell<A> {
    fn is_ready(&self, now: Instant) -> bool {
        self.has_work()
            || !self.mail.mail.is_empty()
            || self.timers.next().is_some_and(|at| at <= now)
    }

    fn next(&self) -> Option<Instant> {
        self.timers.next()
    }

    fn runs(&self) -> bool {
        self.runs()
    }

    fn step(&mut self, now: Instant) {
        let mut batch = self.mail.mail.try_take().into_iter().collect();
        self.handle(now, &mut batch);
    }
}

impl Stage {
    /// A stage without actors, whose time is `now`.
    #[must_use]
    pub fn new(seed: u64, now: Instant) -> Self {
        Self { prng: Prng::from_seed(seed), now, cells: Vec::new() }
    }

    /// Lets one actor handle one message or a step of its work. False when there is nothing to do
    /// at `now`.
    pub fn step(&mut self, now: Instant) -> bool {
        self.now = now;
        self.cells.retain(|cell| cell.runs());
        let ready = |cell: &&mut Box<dyn Staged>| cell.is_ready(now);
        let count = self.cells.iter_mut().filter(ready).count();
        if count == 0 {
            return false;
        }
        let chosen = self.prng.index(count);
        if let Some(cell) = self.cells.iter_mut().filter(ready).nth(chosen) {
            cell.step(now);
        }
        true
    }

    /// Runs all actors until they are idle at `now`.
    ///
    /// # Panics
    ///
    /// After more than `steps_max` messages, which indicates a message loop.
    pub fn run(&mut self, now: Instant, steps_max: usize) {
        for _ in 0..steps_max {
            if !self.step(now) {
                return;
            }
        }
        panic!("the actors did not become idle within {steps_max} steps");
    }

    /// The time of the next timer.
    #[must_use]
    pub fn next(&self) -> Option<Instant> {
        self.cells.iter().filter_map(|cell| cell.next()).min()
    }
}

impl Spawn for Stage {
    fn spawn<A: Actor>(
        &mut self,
        setup: Setup,
        make: impl FnMut() -> A + Send + 'static,
    ) -> ActorRef<A::Message> {
        let mut cell = Cell::new(&setup, Box::new(make));
        let address = cell.address().clone();
        cell.start(self.now);
        self.cells.push(Box::new(cell));
        address
    }
}

impl core::fmt::Debug for Stage {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} actors at {}", self.cells.len(), self.now)
    }
}
