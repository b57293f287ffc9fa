//! Actors on tokio: a task for each.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use stdx::Instant;
use tokio::task::{AbortHandle, yield_now};
use tokio::time::sleep_until;

use crate::actor::Actor;
use crate::actor_ref::ActorRef;
use crate::cell::{Cell, Setup, Spawn};
use crate::control::{Control, Report, Traffic};

/// After a batch of this size, more messages are likely to follow: the actor yields and checks
/// again before it sleeps. A wake-up costs the sender as much as a hundred messages.
const BUSY: usize = 8;

/// Runs actors on the tokio runtime that it is used on. When the last clone is dropped, all of them
/// end.
#[derive(Clone, Debug)]
pub struct System {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    started: tokio::time::Instant,
    actors: Mutex<Vec<(Arc<Control>, AbortHandle)>>,
}

impl System {
    /// A system without actors.
    #[must_use]
    pub fn new() -> Self {
        Self {
            inner: Arc::new(Inner {
                started: tokio::time::Instant::now(),
                actors: Mutex::default(),
            }),
        }
    }

    /// The counters of all live actors.
    #[must_use]
    pub fn reports(&self) -> Vec<Report> {
        let actors = self.inner.actors.lock();
        actors.iter().map(|(control, _)| control.report()).collect()
    }

    /// Message counts between actors, for messages sent through a [`Context`](crate::Context).
    #[must_use]
    pub fn traffic(&self) -> Vec<Traffic> {
        let actors = self.inner.actors.lock();
        actors.iter().flat_map(|(control, _)| control.traffic()).collect()
    }
}

impl Default for System {
    fn default() -> Self {
        Self::new()
    }
}

impl Spawn for System {
    fn spawn<A: Actor>(
        &mut self,
        setup: Setup,
        make: impl FnMut() -> A + Send + 'static,
    ) -> ActorRef<A::Message> {
        let cell = Cell::new(&setup, Box::new(make));
        let address = cell.address().clone();
        let task = tokio::spawn(run(cell, self.inner.started)).abort_handle();
        let mut actors = self.inner.actors.lock();
        actors.retain(|(_, task)| !task.is_finished());
        actors.push((Arc::clone(&address.control), task));
        address
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        for (_, task) in self.actors.get_mut() {
            task.abort();
        }
    }
}

async fn run<A: Actor>(mut cell: Cell<A>, started: tokio::time::Instant) {
    let now = || {
        let nanos = u64::try_from(started.elapsed().as_nanos());
        Instant::from_nanos(nanos.expect("a process runs for less than 584 years"))
    };
    let mut batch = VecDeque::new();
    cell.start(now());
    while cell.runs() {
        if !batch.is_empty() {
            // The previous batch has messages left.
        } else if cell.has_work() {
            yield_now().await;
            cell.mail.mail.try_take_all(&mut batch);
        } else if let Some(at) = cell.timers.next() {
            let at = started + at.since(Instant::EPOCH);
            tokio::select! {
                biased;
                () = cell.mail.pop_all(&mut batch) => {}
                () = sleep_until(at) => {}
            }
        } else {
            cell.mail.pop_all(&mut batch).await;
        }
        let is_busy = batch.len() >= BUSY;
        cell.handle(now(), &mut batch);
        if is_busy {
            yield_now().await;
        }
    }
}
