//! The exhibits about sharding, MapReduce and the geo store.

use core::time::Duration;

use geo_sim::{Tombstones, delete_during_partition};
use mapreduce_sim::Scenario;
use shard_sim::{Network, Planted, Settings, ShardScenario};
use sim::Run;

/// The most seeds that are tried for the interleaving that a sharding bug needs.
const SEEDS_MAX: u64 = 500;

/// The time limit of the job with a straggler.
const JOB_DEADLINE: Duration = Duration::from_secs(12);

/// One teller and an auditor on two shards.
const BANK: Settings = Settings { groups: 2, tellers: 1, ..Settings::QUIET };

/// A sharding exhibit.
#[derive(Debug)]
pub(super) struct Search {
    pub(super) bug: Planted,
    pub(super) settings: Settings,
    /// The invariant, and a part of its violation's text.
    pub(super) property: (&'static str, &'static str),
    /// A seed that fails early. The search continues from it, so that a change of the protocol's
    /// timing costs only a few more runs.
    pub(super) first_seed: u64,
    script: fn(&mut ShardScenario) -> Result<(), String>,
}

impl Search {
    /// Finds a seed that the bug breaks, and runs the same seed without the bug.
    fn run(&self) -> [Run; 2] {
        let (property, symptom) = self.property;
        let record = |seed, planted| {
            let settings = Settings { planted, ..self.settings };
            ShardScenario::new(seed, settings).record(property, self.script)
        };
        let mut seed = self.first_seed;
        loop {
            let without = record(seed, Some(self.bug));
            let is_found = without.verdict.as_ref().is_err_and(|it| it.detail.contains(symptom));
            if is_found || seed == self.first_seed + SEEDS_MAX {
                return [without, record(seed, None)];
            }
            seed += 1;
        }
    }
}

/// The sharding exhibits, by name.
pub(super) static SEARCHES: [(&str, Search); 4] = [
    ("moving-slot", MOVING_SLOT),
    ("unilateral-abort", UNILATERAL_ABORT),
    ("read-skew", READ_SKEW),
    ("double-execution", DOUBLE_EXECUTION),
];

const TOTAL: &str = "must total 0";

fn spread(story: &mut ShardScenario) -> Result<(), String> {
    story.say("Shard 2 joins, and half of the slots migrate to it.");
    story.join([2])?;
    story.run(Duration::from_millis(400))
}

const MOVING_SLOT: Search = Search {
    bug: Planted::LocksDiscarded,
    settings: BANK,
    property: ("atomicity", TOTAL),
    first_seed: 96,
    script: |story| {
        story.say("Shard 2 joins, so that transfers need two-phase commit.");
        story.join([2])?;
        story.run(Duration::from_millis(50))?;
        story.say("Shard 2 leaves again. Its slots migrate while transfers continue.");
        story.leave([2])?;
        story.run(Duration::from_millis(100))
    },
};

pub(super) fn moving_slot() -> [Run; 2] {
    MOVING_SLOT.run()
}

const LOSSY_BANK: Settings = Settings { network: Network::Unreliable, ..BANK };

const UNILATERAL_ABORT: Search = Search {
    bug: Planted::DecisionUnasked,
    settings: LOSSY_BANK,
    property: ("atomicity", TOTAL),
    first_seed: 110,
    script: spread,
};

pub(super) fn unilateral_abort() -> [Run; 2] {
    UNILATERAL_ABORT.run()
}

const READ_SKEW: Search = Search {
    bug: Planted::ReadUnvalidated,
    settings: LOSSY_BANK,
    property: ("snapshot reads", TOTAL),
    first_seed: 81,
    script: spread,
};

pub(super) fn read_skew() -> [Run; 2] {
    READ_SKEW.run()
}

const DOUBLE_EXECUTION: Search = Search {
    bug: Planted::SessionsStay,
    settings: Settings { counters: 1, tellers: 0, ..LOSSY_BANK },
    property: ("exactly-once execution", "increment"),
    first_seed: 82,
    script: spread,
};

pub(super) fn double_execution() -> [Run; 2] {
    DOUBLE_EXECUTION.run()
}

pub(super) fn straggler() -> [Run; 2] {
    [false, true].map(|is_guarded| record_job(&straggler_job(is_guarded)))
}

pub(super) fn straggler_job(is_guarded: bool) -> Scenario {
    let mut job = Scenario::with_straggler();
    job.config.backup_copies_max = is_guarded.into();
    job.config.deadline = Some(JOB_DEADLINE);
    job
}

pub(super) fn record_job(job: &Scenario) -> Run {
    let mut run = mapreduce_sim::record(job);
    run.setup += &format!(" The job's deadline is {JOB_DEADLINE:?}.");
    run
}

pub(super) fn zombie_delete() -> [Run; 2] {
    [Tombstones::Purged, Tombstones::Kept].map(delete_during_partition)
}
