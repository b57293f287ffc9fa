//! The randomized runs, as a [`sim::Scenario`].

use sim::scenario::catch;
use sim::{Failure, Seeds};

use crate::run::{Run, run};
use crate::scenario::Scenario;

/// Regions whose clients and faults are drawn from the seed.
#[derive(Clone, Copy, Debug)]
pub struct Swarm;

impl sim::Scenario for Swarm {
    fn record(&self, seed: u64) -> sim::Run {
        record(&Scenario::draw(seed))
    }

    fn sweep(&self, seeds: Seeds) -> Result<String, Vec<Failure>> {
        let (mut answered, mut unanswered, mut slowest) = (0, 0, (0, 0));
        for seed in seeds.iter() {
            let summary = run(seed).map_err(|failure| vec![*failure])?;
            answered += summary.answered;
            unanswered += summary.unanswered;
            slowest = slowest.max((summary.agreed_ms, seed));
        }
        Ok(format!(
            "{} seeds pass: {answered} operations answered, {unanswered} without an answer; \
             regions agreed within {} ms (seed {:#x})",
            seeds.count, slowest.0, slowest.1
        ))
    }
}

pub(crate) fn record(scenario: &Scenario) -> sim::Run {
    let mut run = Run::new(scenario);
    run.world.record();
    let verdict = catch(|| run.drive()).map(|agreed| {
        format!(
            "No session went back in time and no coin was spent twice. All regions converged \
                 on the last writes within {agreed:.0?} after the faults ended."
        )
    });
    sim::Run {
        setup: format!(
            "Regions: {}. Clients that move between them: {}. Keys: {}. {}",
            scenario.regions,
            scenario.clients,
            scenario.keys,
            scenario.network.describe()
        ),
        replay: run.world.take_replay(),
        ended: run.world.now(),
        verdict,
    }
}
