//! The randomized runs, as a [`sim::Scenario`].

use sim::scenario::FAILURES_MAX;
use sim::{Failure, Plan, Run, Seeds, Violation};
use stdx::Instant;

use crate::runs::{TRANSACTION_FAULT_DURATION, bank_settings};
use crate::{
    ShardScenario, Summary, run, run_bank, run_eviction, run_keyspace, run_model, run_multi_puts,
    run_pipelines, run_queues, run_staged, run_watches,
};

/// The property of every violation. The detail names the invariant.
pub(crate) const PROPERTY: &str = "sharding";

/// A sharded cluster whose faults are drawn from the seed. A sweep runs every workload; a replay
/// shows that of [`run_bank`].
#[derive(Clone, Copy, Debug)]
pub struct Swarm;

impl sim::Scenario for Swarm {
    fn record(&self, seed: u64) -> Run {
        ShardScenario::new(seed, bank_settings(None))
            .record(PROPERTY, |story| story.run(TRANSACTION_FAULT_DURATION))
    }

    fn sweep(&self, seeds: Seeds) -> Result<String, Vec<Failure>> {
        let (mut sum, mut failures) = (Summary::default(), Vec::new());
        for seed in seeds.iter() {
            let runs = [run, run_bank, run_pipelines, run_multi_puts, run_keyspace].into_iter();
            let runs = runs.map(|run| run(seed, None));
            let queues = run_queues(seed, None).map(|it| it.cluster);
            let others = [run_model(seed, None), queues, run_watches(seed)];
            let runs: Result<Vec<_>, _> = runs.chain(others).collect();
            let runs = runs.and_then(|all| crate::backups::run_backups(seed).map(|_| all));
            let runs = runs.and_then(|all| crate::run_databases(seed, None).map(|_| all));
            let runs = runs.and_then(|all| run_eviction(seed, false).map(|_| all));
            let mut recoveries = crate::RecoverySummary::default();
            let runs =
                runs.and_then(|all| crate::run_recovery(seed, None, &mut recoveries).map(|()| all));
            match runs.and_then(|all| run_staged(seed, None).map(|_| all)) {
                Ok(all) => all.into_iter().for_each(|summary| sum += summary),
                Err(detail) => failures.push(failure(seed, detail)),
            }
            if failures.len() == FAILURES_MAX {
                break;
            }
        }
        if !failures.is_empty() {
            return Err(failures);
        }
        Ok(format!(
            "{} seeds pass: {} writes, {} cross-shard transactions, {} migrations, {} leader \
             changes",
            seeds.count, sum.writes, sum.across, sum.handovers, sum.leaders
        ))
    }
}

/// This simulator draws faults as it runs, so it has neither a plan nor a trace.
fn failure(seed: u64, detail: String) -> Failure {
    Failure {
        system: "shards",
        seed,
        arguments: String::new(),
        violation: Violation::new(PROPERTY, detail),
        at: Instant::EPOCH,
        hash: 0,
        options: "all workloads, with all faults".to_owned(),
        plan: Plan::default(),
        trace: Vec::new(),
    }
}
