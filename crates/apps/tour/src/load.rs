//! Concurrent clients that keep the database busy while a part injects faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, bail};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::wait::TIMEOUT;

pub(crate) const CLIENTS: u64 = 4;

/// One client of a [`Load`].
pub(crate) trait Workload: Send + 'static {
    /// Sends the next requests, and records their results.
    fn round(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// Clients that run one round after another, until they are stopped or dropped.
#[derive(Debug)]
pub(crate) struct Load<W> {
    clients: JoinSet<Result<W>>,
    /// The number of rounds that all clients together have finished.
    rounds: watch::Receiver<u64>,
    is_stopped: Arc<AtomicBool>,
}

impl<W: Workload> Load<W> {
    /// Starts [`CLIENTS`] clients, which `create` makes from their numbers.
    pub(crate) fn start(create: impl Fn(u64) -> Result<W>) -> Result<Self> {
        let (counter, rounds) = watch::channel(0);
        let mut load = Self { clients: JoinSet::new(), rounds, is_stopped: Arc::default() };
        for number in 1..=CLIENTS {
            let mut client = create(number)?;
            let (counter, is_stopped) = (counter.clone(), Arc::clone(&load.is_stopped));
            load.clients.spawn(async move {
                while !is_stopped.load(Ordering::Relaxed) {
                    client.round().await?;
                    counter.send_modify(|rounds| *rounds += 1);
                }
                Ok(client)
            });
        }
        Ok(load)
    }

    /// Waits until the clients have finished this many more rounds.
    pub(crate) async fn advance(&mut self, rounds: u64) -> Result<()> {
        let goal = *self.rounds.borrow() + rounds;
        tokio::select! {
            biased;
            Some(ended) = self.clients.join_next() => {
                ended??;
                bail!("a client ended before it was stopped")
            }
            reached = timeout(TIMEOUT, self.rounds.wait_for(|done| *done >= goal)) => {
                reached.context("the clients make no progress")??;
                Ok(())
            }
        }
    }

    /// The number of finished rounds.
    pub(crate) fn rounds(&self) -> u64 {
        *self.rounds.borrow()
    }

    /// Lets each client finish its round, and returns the clients.
    pub(crate) async fn stop(self) -> Result<Vec<W>> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.clients.join_all().await.into_iter().collect()
    }
}
