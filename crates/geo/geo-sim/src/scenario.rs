//! The parameters of a run, drawn from its seed.

use core::fmt;
use core::time::Duration;

use geo_core::{Config, Identity};
use sim::{Delay, DiskOptions, NetworkOptions, Plan, Weights};
use stdx::Prng;

use crate::disasters::KINDS;

/// Changes the actors' configuration, to plant a bug.
pub type Plant = fn(&mut Config, &mut Identity);

/// One run.
#[derive(Clone)]
pub struct Scenario {
    /// The seed that it was drawn from.
    pub seed: u64,
    /// The number of regions.
    pub regions: u64,
    /// Query actors per region.
    pub actors: usize,
    /// The number of clients, which move between regions.
    pub clients: usize,
    /// The number of contended keys.
    pub keys: u64,
    /// A client's think time between operations.
    pub think: Duration,
    /// The duration of the phase with load and faults.
    pub trouble: Duration,
    /// The time allowed for convergence afterwards.
    pub peace: Duration,
    /// The network, apart from partitions.
    pub network: NetworkOptions,
    /// Every region's disk.
    pub disk: DiskOptions,
    /// The faults.
    pub plan: Plan,
    /// A planted bug.
    pub plant: Plant,
}

impl Scenario {
    /// Draws the scenario of a seed.
    ///
    /// # Panics
    ///
    /// Never: the numbers are small.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed);
        let trouble = Duration::from_secs(prng.range(5..25));
        let gap = prng.duration(Duration::from_millis(500)..Duration::from_secs(6));
        let mut weights = Weights::swarm(&mut prng, &KINDS[..2]).with("bit-flip", 0);
        if prng.chance(1, 2) {
            weights = weights.with("clock-far-off", 0);
        }
        let mut plan = Plan::draw(&mut prng, &weights, trouble, gap);
        let rare = draw_rare(seed, trouble, gap);
        plan.steps.extend(rare.steps);
        plan.steps.sort_by_key(|step| step.at);
        let far = Duration::from_millis(prng.range(1..250));
        let maybe = |prng: &mut Prng, max| {
            if prng.chance(1, 2) { prng.below(max) } else { 0 }
        };
        Self {
            seed,
            regions: prng.range(1..5),
            actors: usize::try_from(prng.range(1..4)).expect("a few"),
            clients: usize::try_from(prng.range(1..6)).expect("a few"),
            keys: prng.range(1..8),
            think: prng.duration(Duration::from_millis(5)..Duration::from_millis(500)),
            trouble,
            peace: Duration::from_secs(120),
            network: NetworkOptions {
                delay: Delay::Uniform { min: far / 2, max: far + Duration::from_millis(1) },
                loss_per_mille: maybe(&mut prng, 100),
                duplicate_per_mille: maybe(&mut prng, 100),
                long_reorder: None,
                ordered: prng.chance(3, 4),
                outruns_cuts: prng.chance(1, 2),
            },
            disk: DiskOptions {
                power_loss_per_mille: *prng.choose(&[0, 500, 1_000]).expect("not empty"),
                ..DiskOptions::QUICK
            },
            plan,
            plant: |_, _| {},
        }
    }
}

/// Draws the faults that an operator causes, on top of all others.
fn draw_rare(seed: u64, trouble: Duration, gap: Duration) -> Plan {
    let mut prng = Prng::from_seed(seed ^ 0x00d1_5a57);
    let mut weights = Weights::none(&KINDS);
    for kind in &KINDS[2..] {
        weights = weights.with(kind, u64::from(prng.chance(1, 3)));
    }
    Plan::draw(&mut prng, &weights, trouble, gap)
}

impl fmt::Debug for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { regions, actors, clients, keys, think, trouble, .. } = self;
        write!(
            f,
            "{regions} regions with {actors} actors, {clients} clients, {keys} keys, an operation every {think:?}, \
             trouble for {trouble:?}, {:?}, {:?}",
            self.network, self.disk
        )
    }
}
