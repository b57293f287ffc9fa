//! A connected worker, as the coordinator sees it.

use std::collections::HashMap;

use mapreduce_core::{FromWorker, Held, Job, WorkerId};
use stdx::Instant;
use tokio::sync::mpsc;

use crate::wire::v1::{CoordinatorMessage, Hello, coordinator_message};

/// The queue of messages to one worker.
pub(crate) type ToWorkerSender = mpsc::Sender<Result<CoordinatorMessage, tonic::Status>>;

/// A worker's connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) connection: u64,
    pub(crate) hello: Hello,
    /// The attempts and map outputs that it had when it connected, by job.
    pub(crate) held: HashMap<String, Vec<Held>>,
    pub(crate) sender: ToWorkerSender,
}

impl Peer {
    /// The slots that each of `jobs` running jobs may use. It is rounded up, so that a new job
    /// starts at once even if long tasks occupy the worker.
    pub(crate) fn share(&self, jobs: usize) -> u32 {
        self.hello.slots.div_ceil(u32::try_from(jobs.max(1)).unwrap_or(u32::MAX))
    }

    /// Registers the worker with a job.
    pub(crate) fn register(&self, job: &mut Job, now: Instant, job_id: &str, jobs: usize) {
        let held = self.held.get(job_id).cloned().unwrap_or_default();
        let (id, slots) = (WorkerId(self.hello.worker), self.share(jobs));
        let epoch = job.epoch();
        job.on_message(now, id, epoch, FromWorker::Register { slots, held });
        if self.hello.draining {
            job.on_message(now, id, epoch, FromWorker::Draining);
        }
    }

    /// Sends a message if the queue has room. The job retransmits what is dropped.
    pub(crate) fn send(&self, kind: coordinator_message::Kind) {
        let message = CoordinatorMessage { kind: Some(kind) };
        if self.sender.try_send(Ok(message)).is_err() {
            tracing::debug!(worker = self.hello.name, "dropped a message: queue is full");
        }
    }

    /// Tells the worker that it may not join, and closes the connection.
    pub(crate) fn reject(self, reason: String) {
        tracing::warn!(worker = self.hello.name, "rejected a worker: {reason}");
        // The queue is empty, so this fails only if the worker has already gone.
        let _gone = self.sender.try_send(Err(tonic::Status::failed_precondition(reason)));
    }
}

/// Why two workers cannot fetch each other's map output, if that is certain.
pub(crate) fn unreachable(new: &Hello, other: &Hello) -> Option<String> {
    if new.network.is_empty() || other.network.is_empty() || new.network == other.network {
        return None;
    }
    let (local, remote) = if new.is_local { (new, other) } else { (other, new) };
    local.is_local.then(|| {
        format!(
            "`{}` serves map output at {}, which `{}` on another host cannot reach",
            local.name, local.address, remote.name
        )
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_loopback_address_is_reachable_on_its_own_host_only() {
        let worker = |network: &str, is_local| Hello {
            name: format!("on {network}"),
            network: network.to_owned(),
            is_local,
            ..Hello::default()
        };
        let (a, b) = (worker("a", true), worker("b", false));
        assert_eq!(unreachable(&a, &a), None);
        assert_eq!(unreachable(&worker("a", false), &b), None);
        assert_eq!(unreachable(&a, &worker("", false)), None, "an unknown network");
        for (new, other) in [(&a, &b), (&b, &a)] {
            assert!(unreachable(new, other).unwrap().starts_with("`on a` serves"));
        }
    }
}
