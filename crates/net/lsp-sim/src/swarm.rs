//! The randomized runs, as a [`sim::Scenario`].

use sim::scenario::catch;
use sim::{Failure, Plan, Run, Seeds};

use crate::narration::Narrator;
use crate::soak::Soak;

/// A server and its clients, whose configurations and faults are drawn from the seed.
#[derive(Clone, Copy, Debug)]
pub struct Swarm;

impl sim::Scenario for Swarm {
    fn record(&self, seed: u64) -> Run {
        record(Soak::new(seed))
    }

    fn sweep(&self, seeds: Seeds) -> Result<String, Vec<Failure>> {
        let (mut read, mut lost, mut tried) = (0, 0, 0);
        for seed in seeds.iter() {
            let mut soak = Soak::new(seed);
            let options = soak.describe();
            let outcome = catch(|| Ok(soak.run())).map_err(|violation| {
                vec![Failure {
                    system: "lsp",
                    seed,
                    arguments: String::new(),
                    violation,
                    at: soak.net.now,
                    hash: 0,
                    options,
                    plan: Plan::default(),
                    trace: Vec::new(),
                }]
            })?;
            (read, lost, tried) = (read + outcome.0, lost + outcome.1, tried + outcome.2);
        }
        let count = seeds.count;
        Ok(format!("{count} seeds pass: {read} messages, {lost} of {tried} connections lost"))
    }
}

pub(crate) fn record(mut soak: Soak) -> Run {
    soak.net.narrator = Narrator::on(soak.net.now, soak.net.nodes.iter().map(|it| &it.endpoint));
    let setup = soak.describe();
    let verdict = catch(|| Ok(soak.run())).map(|(read, lost, tried)| {
        format!(
            "All {read} delivered messages arrived in order and exactly once, and no sender \
                 exceeded its window. Connections lost to faults: {lost} of {tried}."
        )
    });
    Run { setup, replay: soak.net.narrator.replay, ended: soak.net.now, verdict }
}
