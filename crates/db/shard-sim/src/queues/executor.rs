//! Runs work on an [`Overlay`] and commits it, as a node's script thread does.
//!
//! That thread blocks while it fetches a record. A task cannot, so it fetches the missing record,
//! and runs the work again from its start with the same seed. There are no reservations: they are
//! outside the log, and decide only who wins a conflict.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::overlay::{CONFLICT, Interrupt, Overlay, Source};
use kv_core::{Batch, Command, Reply, hash_slot};
use shard_core::{Coordinator as _, LockHolder};
use stdx::Prng;

use super::containers::{batch_of, command, elements, require_success};
use super::{QueueBug, Queues};
use crate::coordinator::Router;
use crate::lock;

/// The reads that one run has made so far, and the next one that it needs.
#[derive(Default)]
struct Reads {
    replies: BTreeMap<Vec<u8>, Reply>,
    missing: Option<Batch>,
}

impl Source for Reads {
    fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
        let batch = batch_of(command);
        let reply = self.replies.get(batch.bytes()).cloned();
        if reply.is_none() {
            self.missing = Some(batch);
        }
        reply
    }
}

/// The interface of a running script.
pub(super) struct Host<'a> {
    queues: &'a Queues,
    pub(super) overlay: Overlay,
    reads: &'a mut Reads,
    prng: Prng,
}

impl Host<'_> {
    /// Runs a command, and returns the elements in its reply.
    pub(super) fn call(&mut self, line: &str) -> Result<Vec<String>, Interrupt> {
        let command = command(line, self.prng.next_u64());
        let reply = self.overlay.execute(self.reads, &command)?;
        self.queues.check(require_success(line, &reply));
        Ok(elements(&reply))
    }
}

impl Queues {
    /// Runs work to its end. `None` if a read has failed, or has met a changed collection.
    pub(super) async fn run_on_overlay<T>(
        &self,
        router: &Router,
        holder: Option<&LockHolder>,
        work: impl Fn(&mut Host<'_>) -> Result<T, Interrupt>,
    ) -> Option<(Overlay, T)> {
        let date_ms = lock(&self.world).date_ms();
        let (seed, mut reads) = (self.draw(Prng::next_u64), Reads::default());
        loop {
            let mut host = Host {
                queues: self,
                overlay: Overlay::new(date_ms, seed),
                reads: &mut reads,
                prng: Prng::from_seed(seed),
            };
            host.overlay.send_clocks(self.bug != Some(QueueBug::ClockOmitted));
            if let Ok(result) = work(&mut host) {
                return Some((host.overlay, result));
            }
            let read = reads.missing.take()?;
            let reply = match holder {
                Some(holder) => read_locked(router, holder, &read).await?,
                None => router.run(&read).await?,
            };
            reads.replies.insert(read.bytes().to_vec(), reply);
        }
    }

    /// Makes one attempt at an idempotent command whose keys are in several groups.
    pub(super) async fn execute_across(&self, router: &Router, batch: &Batch) -> Option<Reply> {
        let (original, _) = batch.each().next()?;
        let work = |host: &mut Host<'_>| {
            host.overlay.begin_unit();
            host.overlay.execute(host.reads, original.clone().unwrapped())
        };
        let (overlay, reply) = self.run_on_overlay(router, None, work).await?;
        let mut commit = overlay.commits(&mut BTreeSet::new()).pop()?;
        commit.wrap(original, &reply);
        let reply = router.run(&commit.batch).await;
        let reply = reply.filter(|it| *it != CONFLICT)?;
        self.ledger().summary.moves_across += 1;
        Some(reply)
    }
}

/// Reads past a round's own locks, or else as any client does.
async fn read_locked(router: &Router, holder: &LockHolder, batch: &Batch) -> Option<Reply> {
    let (read, _) = batch.each().next()?;
    let group = router.holder(hash_slot(read.first_key()?), 0);
    let answer = router.ask(group, batch_of(&holder.request(&read))).await.ok()?.pop()?;
    match LockHolder::reply(&read, answer) {
        Some(reply) => Some(reply),
        None => router.run(batch).await,
    }
}
