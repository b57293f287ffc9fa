//! The receipt: verifiable counts and digests of a job's input, shuffle and output.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::Plan;
use crate::id::{AttemptId, TaskId, WorkerId};
use crate::job::Job;
use crate::message::Report;
use crate::record::{Digest, MapDone, ReduceDone, Tally};

/// An audit: a task's re-execution, and whether its result matched.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AuditNote {
    /// The task.
    pub task: TaskId,
    /// The execution that was compared.
    pub attempt: AttemptId,
    /// The worker that ran it.
    pub worker: WorkerId,
    /// Whether the digests were equal.
    pub same: bool,
}

/// A task's committed attempt and its report.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct TaskReceipt<D> {
    /// The committed attempt.
    pub attempt: AttemptId,
    /// The worker that ran it.
    pub worker: WorkerId,
    /// The report.
    pub done: D,
}

/// The verifiable record of a job's inputs, tasks and outputs.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    /// The version of this format: 1.
    pub version: u32,
    /// The shape of the job.
    pub plan: Plan,
    /// Each map, in order.
    pub maps: Vec<TaskReceipt<MapDone>>,
    /// Each reduce, in order.
    pub reduces: Vec<TaskReceipt<ReduceDone>>,
    /// The summed counters of the committed attempts.
    pub counters: BTreeMap<String, i64>,
    /// The determinism audit.
    pub audits: Vec<AuditNote>,
    /// Records that were skipped.
    pub skipped: u64,
    /// Damaged files that no map has read. The coordinator counts them when it plans the job.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped_files: u64,
    /// Executions that failed or were lost.
    pub failures: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The totals of a verified receipt.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Verdict {
    /// All input.
    pub input: Tally,
    /// All shuffled data.
    pub shuffled: Tally,
    /// All output.
    pub output: Tally,
    /// Pairs of a map and a reduce that were compared.
    pub edges: u64,
    /// Audits, each with equal digests.
    pub audits: u64,
}

/// Checks that a receipt is consistent: everything that a map wrote was read by the reduce that it
/// was for, the counters add up, no audit failed.
///
/// # Errors
///
/// The first inconsistency.
pub fn check(receipt: &Receipt) -> Result<Verdict, String> {
    let Receipt { plan, .. } = receipt;
    if receipt.version != 1 {
        return Err(format!("unknown version {}", receipt.version));
    }
    if receipt.maps.len() != plan.maps as usize || receipt.reduces.len() != plan.reduces as usize {
        return Err("the number of tasks does not match the plan".to_owned());
    }
    let mut verdict = Verdict::default();
    for map in &receipt.maps {
        verdict.input = verdict.input.plus(map.done.input);
    }
    for (reduce, at) in receipt.reduces.iter().zip(0..) {
        verdict.output = verdict.output.plus(reduce.done.output);
        check_edges(receipt, at, &reduce.done, &mut verdict)?;
    }
    let mut counters = BTreeMap::new();
    let maps = receipt.maps.iter().map(|map| &map.done.counters);
    let reduces = receipt.reduces.iter().map(|reduce| &reduce.done.counters);
    maps.chain(reduces).for_each(|one| add(&mut counters, one));
    if counters != receipt.counters {
        return Err("the counters are not the sum of the tasks' counters".to_owned());
    }
    let skipped: usize = receipt.maps.iter().map(|map| map.done.skipped.len()).sum();
    if skipped as u64 != receipt.skipped {
        return Err("the skipped records are not the sum of the maps'".to_owned());
    }
    if let Some(audit) = receipt.audits.iter().find(|audit| !audit.same) {
        return Err(format!("task {} is not deterministic", audit.task));
    }
    verdict.audits = receipt.audits.len() as u64;
    Ok(verdict)
}

fn check_edges(
    receipt: &Receipt,
    reduce: usize,
    done: &ReduceDone,
    verdict: &mut Verdict,
) -> Result<(), String> {
    if done.consumed.len() != receipt.maps.len() {
        return Err(format!("r{reduce} did not read one extent of each map"));
    }
    for (at, (map, consumed)) in receipt.maps.iter().zip(&done.consumed).enumerate() {
        let Some(written) = map.done.extents.get(reduce) else {
            return Err(format!("m{at} has no extent for r{reduce}"));
        };
        if consumed.records != written.records || consumed.digest != written.digest {
            return Err(format!("the records r{reduce} read differ from those m{at} wrote for it"));
        }
        verdict.shuffled = verdict.shuffled.plus(*written);
        verdict.edges += 1;
    }
    Ok(())
}

pub(crate) fn add(sum: &mut BTreeMap<String, i64>, counters: &BTreeMap<String, i64>) {
    for (name, value) in counters {
        let total = sum.entry(name.clone()).or_insert(0);
        *total = total.saturating_add(*value);
    }
}

impl Report {
    pub(crate) const fn counters(&self) -> &BTreeMap<String, i64> {
        match self {
            Self::Map(done) => &done.counters,
            Self::Reduce(done) => &done.counters,
        }
    }
}

impl Job {
    /// The digest of each finished map's input, in order.
    pub fn map_inputs(&self) -> impl Iterator<Item = Digest> {
        self.tasks.maps.iter().filter_map(|task| {
            match &task.winner.as_ref().or(task.lost.as_ref())?.report {
                Report::Map(done) => Some(done.input.digest),
                Report::Reduce(_) => None,
            }
        })
    }

    /// The receipt so far; complete once every task is committed.
    #[must_use]
    pub fn receipt(&self) -> Receipt {
        let mut receipt = Receipt {
            version: 1,
            plan: self.plan,
            maps: Vec::new(),
            reduces: Vec::new(),
            counters: BTreeMap::new(),
            audits: self.audits.clone(),
            skipped: 0,
            skipped_files: 0,
            failures: self.tasks.failures,
        };
        for task in self.tasks.maps.iter().chain(&self.tasks.reduces) {
            // A map whose output was lost after its last use still counts.
            let Some(winner) = task.winner.as_ref().or(task.lost.as_ref()) else {
                continue;
            };
            add(&mut receipt.counters, winner.report.counters());
            let (attempt, worker) = (winner.attempt, winner.worker);
            match winner.report.clone() {
                Report::Map(done) => {
                    receipt.skipped += done.skipped.len() as u64;
                    receipt.maps.push(TaskReceipt { attempt, worker, done });
                }
                Report::Reduce(done) => receipt.reduces.push(TaskReceipt { attempt, worker, done }),
            }
        }
        #[cfg(feature = "planted")]
        if crate::planted::planted!(self.config, LoserCounters) {
            receipt.counters = self.all_counters.clone();
        }
        receipt
    }
}
