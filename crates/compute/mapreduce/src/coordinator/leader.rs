//! Drives [`Leadership`] against the store, for coordinators that share a database.

use std::net::SocketAddr;

use kv::store::{Expected, Store};
use mapreduce_core::{Answer, Ask, LeaderTimes, Leadership, Standing, Term};
use stdx::Instant;
use tokio::task::JoinSet;
use tokio::time::{self, sleep};

use crate::error::{Context as _, Error};
use crate::limits;
use crate::wire;

const KEY: &[u8] = b"mr/leader";

/// A candidate in the leader election.
#[derive(Debug)]
pub(crate) struct Leader {
    store: Store,
    clock: time::Instant,
    leadership: Leadership,
    /// Since when the store has been failing, and its error.
    failing: Option<(time::Instant, Error)>,
}

impl Leader {
    pub(crate) fn new(store: Store, owner: u64, address: SocketAddr) -> Self {
        let clock = time::Instant::now();
        let times = LeaderTimes::new(limits::LEADER_RENEW, limits::LEADER_TIMEOUT);
        let leadership = Leadership::new(owner, address.to_string(), times, now(clock));
        Self { store, clock, leadership, failing: None }
    }

    /// Waits until this coordinator leads.
    pub(crate) async fn acquire(&mut self) -> Result<(), Error> {
        let mut is_logged = false;
        while self.leadership.standing() == Standing::Waiting {
            let answer = self.turn().await;
            if let Some(Answer::Found(Some((_, term)))) = answer
                && !is_logged
            {
                is_logged = true;
                let leader = term.address;
                tracing::info!(leader, "another coordinator is the leader: standing by");
            }
            let since = self.failing.as_ref().map(|(since, _)| *since);
            if since.is_some_and(|since| since.elapsed() > limits::STORE_OPENS)
                && let Some((_, error)) = self.failing.take()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Keeps renewing the lease. Returns the reason once leadership is lost.
    pub(crate) async fn keep(mut self) -> Error {
        // Spawned, because the caller may be busy; the task is aborted when this future is dropped.
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while self.leadership.standing() == Standing::Leads {
                self.turn().await;
            }
            match self.failing.take() {
                Some((_, error)) => error,
                None => Error::new("another coordinator took over"),
            }
        });
        match tasks.join_next().await {
            Some(Ok(why)) => why,
            Some(Err(error)) => Error::new("cannot maintain leadership").because(error),
            None => unreachable!("a task was spawned"),
        }
    }

    /// Waits until the next request is due, sends it, and processes the reply.
    async fn turn(&mut self) -> Option<Answer> {
        if let Some(at) = self.leadership.poll_timeout() {
            sleep(at.since(now(self.clock))).await;
        }
        let ask = self.leadership.poll_ask(now(self.clock))?;
        // Time out, since a late reply is useless.
        let asked = time::timeout(limits::LEADER_TIMEOUT, self.ask(ask)).await;
        let asked = asked.unwrap_or_else(|_| Err(Error::new("the store does not respond")));
        let answer = match asked {
            Ok(answer) => {
                self.failing = None;
                answer
            }
            Err(error) => {
                tracing::warn!("{}", error.line());
                let since = self.failing.as_ref().map(|(since, _)| *since);
                self.failing = Some((since.unwrap_or_else(time::Instant::now), error));
                Answer::Failed
            }
        };
        self.leadership.on_answer(now(self.clock), answer.clone());
        Some(answer)
    }

    async fn ask(&self, ask: Ask) -> Result<Answer, Error> {
        match ask {
            Ask::Read => {
                let found = self.store.get(KEY).await.context("cannot read the leader key")?;
                let Some(found) = found else {
                    return Ok(Answer::Found(None));
                };
                let term: Term = wire::decode(&found.value)?;
                Ok(Answer::Found(Some((found.version, term))))
            }
            Ask::Write { term, expected } => {
                let value = wire::encode(&term)?;
                let expected = expected.map_or(Expected::Absent, Expected::Version);
                let written = self.store.put_if(KEY, &value, expected).await;
                let written = written.context("cannot write the leader key")?;
                Ok(written.map_or(Answer::Conflict, Answer::Written))
            }
        }
    }
}

fn now(clock: time::Instant) -> Instant {
    let nanos = u64::try_from(clock.elapsed().as_nanos()).unwrap_or(u64::MAX);
    Instant::from_nanos(nanos.saturating_add(1))
}
