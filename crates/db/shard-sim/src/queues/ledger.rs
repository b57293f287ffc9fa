//! The outcomes reported to clients, and the wait queues and executors of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::Batch;
use push_core::{Ticket, WaitQueues};
use script_core::{ROUNDS_MIN, Schedule};
use stdx::NodeId;

use super::containers::{element, short};
use super::executor::Job;
use super::{QueueSummary, SCRIPT_NODES};

#[derive(Clone, Copy, Eq, PartialEq)]
enum State {
    /// Its write may or may not take effect.
    Offered,
    /// Its producer was told that nothing was written.
    Refused,
    Acknowledged,
    Delivered,
}

pub(super) struct Ledger {
    jobs: BTreeMap<String, State>,
    /// The deadline of each lease, and whether its write was acknowledged.
    pub(super) leases: BTreeMap<String, (u64, bool)>,
    /// The lists into which workers move their jobs.
    pub(super) processing: Vec<String>,
    /// The pops that were in flight when their workers died.
    pub(super) abandoned: Vec<Batch>,
    /// One mirror serves all nodes.
    pub(super) waiters: WaitQueues,
    pub(super) woken: BTreeSet<Ticket>,
    /// The version at which each queue was last seen; `None` if no group serves such a key.
    pub(super) versions: BTreeMap<&'static str, Option<u64>>,
    /// The executor of each node.
    pub(super) schedules: [Schedule<Job>; SCRIPT_NODES],
    pub(super) summary: QueueSummary,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Self {
            jobs: BTreeMap::new(),
            leases: BTreeMap::new(),
            processing: Vec::new(),
            abandoned: Vec::new(),
            waiters: WaitQueues::new(NodeId::new(1)),
            woken: BTreeSet::new(),
            versions: BTreeMap::new(),
            schedules: core::array::from_fn(|_| Schedule::new(ROUNDS_MIN)),
            summary: QueueSummary::default(),
        }
    }

    /// Creates jobs that are about to be written.
    pub(super) fn offer(&mut self, count: usize) -> Vec<String> {
        let numbers = self.jobs.len()..self.jobs.len() + count;
        let jobs: Vec<_> = numbers.map(|it| element("job", it)).collect();
        self.jobs.extend(jobs.iter().map(|job| (job.clone(), State::Offered)));
        jobs
    }

    pub(super) fn acknowledge(&mut self, jobs: &[String]) {
        for job in jobs {
            if self.jobs[job] == State::Offered {
                self.jobs.insert(job.clone(), State::Acknowledged);
            }
        }
    }

    pub(super) fn refuse(&mut self, jobs: &[String]) -> Result<(), String> {
        for job in jobs {
            if self.jobs.insert(job.clone(), State::Refused) != Some(State::Offered) {
                return Err(format!("{} was refused, but delivered", short(job)));
            }
        }
        Ok(())
    }

    pub(super) fn deliver(&mut self, jobs: &[String]) -> Result<(), String> {
        for job in jobs {
            let fault = match self.jobs.insert(job.clone(), State::Delivered) {
                Some(State::Offered | State::Acknowledged) => continue,
                Some(State::Delivered) => "was delivered twice",
                Some(State::Refused) | None => "was refused, but delivered",
            };
            return Err(format!("{} {fault}", short(job)));
        }
        Ok(())
    }

    pub(super) fn require_all_delivered(&self) -> Result<(), String> {
        let lost = self.jobs.iter().find(|it| *it.1 == State::Acknowledged);
        lost.map_or(Ok(()), |(job, _)| Err(format!("{} is lost", short(job))))
    }

    /// Creates a lease that is about to be written, and returns its name.
    pub(super) fn offer_lease(&mut self, deadline_ms: u64) -> String {
        let name = element("lease", self.leases.len());
        self.leases.insert(name.clone(), (deadline_ms, false));
        name
    }

    pub(super) fn acknowledge_lease(&mut self, name: &str) {
        self.leases.get_mut(name).expect("it was offered").1 = true;
    }
}
