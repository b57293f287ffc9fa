//! One run: a phase with faults, a phase without, and the final checks.

use core::time::Duration;

use sim::replay::Topic;
use sim::scenario::catch;
use sim::{
    DiskOptions, Failure, Fault, FaultEnd, NetworkOptions, Plan, PlanStep, Recording, Step,
    Violation, World, WorldOptions, fault, shrink,
};
use stdx::{Instant, NodeId};

use crate::checks::{disagreement, judge};
use crate::clients::Clients;
use crate::disasters::{Disasters, FollowUp, set_clock};
use crate::node::{Node, Start};
use crate::scenario::Scenario;

/// The limit on runs for shrinking a failure.
const SHRINK_RUNS_MAX: usize = 40;

/// A scheduled action of the harness.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Task {
    Fault(PlanStep),
    End(FaultEnd),
    Start(NodeId),
    Client(usize),
    FollowUp(FollowUp),
}

/// A run in progress.
pub(crate) struct Run<'a> {
    pub(crate) world: World<Node, Task>,
    pub(crate) clients: Clients,
    pub(crate) scenario: &'a Scenario,
    disasters: Disasters,
}

/// The statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Operations that were answered.
    pub answered: u64,
    /// Those with an unknown outcome.
    pub unanswered: u64,
    /// Milliseconds from the end of the faults to convergence.
    pub agreed_ms: u64,
    /// A hash of all events, which is the same for the same seed.
    pub hash: u64,
}

/// Runs a seed. A failure is shrunk to the fewest faults that cause it.
///
/// # Errors
///
/// Returns the violated property, and how to reproduce it.
pub fn run(seed: u64) -> Result<Summary, Box<Failure>> {
    let scenario = Scenario::draw(seed);
    let failure = match run_with(&scenario) {
        Ok(summary) => return Ok(summary),
        Err(failure) => failure,
    };
    let with = |plan: &Plan| Scenario { plan: plan.clone(), ..scenario.clone() };
    let property = failure.violation.property;
    let shrunk = shrink(&scenario.plan, SHRINK_RUNS_MAX, |plan| {
        run_with(&with(plan)).is_err_and(|again| again.violation.property == property)
    });
    Err(run_with(&with(&shrunk)).err().unwrap_or(failure))
}

/// Runs a scenario.
///
/// # Errors
///
/// Returns the violated property.
pub fn run_with(scenario: &Scenario) -> Result<Summary, Box<Failure>> {
    let mut run = Run::new(scenario);
    let driven = catch(|| run.drive());
    let Run { world, clients, .. } = run;
    let violation = match driven {
        Ok(agreed) => {
            return Ok(Summary {
                answered: clients.answered,
                unanswered: clients.unanswered,
                agreed_ms: u64::try_from(agreed.as_millis()).unwrap_or(u64::MAX),
                hash: world.trace().hash(),
            });
        }
        Err(violation) => violation,
    };
    Err(Box::new(Failure {
        system: "geo",
        seed: scenario.seed,
        arguments: String::new(),
        violation,
        at: world.now(),
        hash: world.trace().hash(),
        options: format!("{scenario:?}"),
        plan: scenario.plan.clone(),
        trace: world.trace().lines().map(str::to_owned).collect(),
    }))
}

impl<'a> Run<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let options = WorldOptions {
            network: scenario.network,
            disk: scenario.disk,
            drift_ppm_max: 200,
            recording: Recording::Last(60),
        };
        Self {
            world: World::new(scenario.seed, options),
            clients: Clients::new(scenario),
            scenario,
            disasters: Disasters::default(),
        }
    }

    pub(crate) fn add_regions(&mut self) {
        let (world, scenario) = (&mut self.world, self.scenario);
        let regions = (1..=scenario.regions).map(NodeId::new);
        for region in regions.clone() {
            let mut start = Start::alone(region, scenario);
            start.joins = regions.clone().filter(|other| *other != region).collect();
            world.add_host(region, start);
            world.schedule(Duration::from_millis(region.get() * 50), Task::Start(region));
        }
    }

    /// Runs both phases, and returns the time that the regions took to converge.
    pub(crate) fn drive(&mut self) -> Result<Duration, Violation> {
        self.add_regions();
        let (world, scenario) = (&mut self.world, self.scenario);
        for step in &scenario.plan.steps {
            world.schedule(step.at, Task::Fault(*step));
        }
        for client in 0..scenario.clients {
            world.schedule(scenario.think, Task::Client(client));
        }
        world.schedule(Duration::ZERO, Task::FollowUp(FollowUp::Observe));
        let calm = Instant::EPOCH.after(scenario.trouble);
        self.step_until(calm, true)?;
        end_trouble(&mut self.world, scenario.disk);
        let end = calm.after(scenario.peace);
        let mut why = Some("not checked yet".to_owned());
        while why.is_some() && self.world.now() < end {
            self.step_until(self.world.now().after(Duration::from_millis(500)), false)?;
            why = disagreement(&mut self.world);
            if why.is_none() && !self.clients.are_done() {
                why = Some("clients wait for answers".to_owned());
            }
        }
        if let Some(why) = why {
            return Err(Violation::new("regions agree", why));
        }
        judge(&mut self.world, &self.clients)?;
        let agreed = self.world.now().since(calm);
        self.world.narrate(Topic::Story, None, || {
            let text = "All regions hold the same data. Last checks: sessions continue, and \
                        the whole balance can be spent.";
            text.to_owned()
        });
        self.check_aftermath()?;
        Ok(agreed)
    }

    pub(crate) fn step_until(&mut self, until: Instant, troubled: bool) -> Result<(), Violation> {
        let (world, clients, scenario) = (&mut self.world, &mut self.clients, self.scenario);
        while let Some(step) = world.step(until) {
            match step {
                Step::Task(Task::Client(number)) => {
                    clients.advance(world, scenario, number, troubled)?;
                    world.schedule(scenario.think, Task::Client(number));
                }
                Step::Task(Task::Start(node)) => start(world, node)?,
                Step::Task(Task::FollowUp(follow_up)) => {
                    self.disasters.advance(world, clients, follow_up, troubled);
                }
                // `end_trouble` has ended every fault.
                Step::Task(Task::Fault(_) | Task::End(_)) if !troubled => {}
                Step::Task(Task::Fault(step)) => {
                    if let Fault::System(kind, number) = step.fault {
                        self.disasters.begin(world, clients, scenario, (step, kind, number));
                    } else if let Some(end) = fault::begin(world, &step, None) {
                        world.schedule(step.lasts, Task::End(end));
                    }
                }
                Step::Task(Task::End(end)) => {
                    // A start fails on a full disk, and is retried.
                    for (node, _) in fault::end(world, end) {
                        world.schedule(Duration::from_secs(1), Task::Start(node));
                    }
                }
                Step::Stopped(node, _) => world.schedule(Duration::from_secs(1), Task::Start(node)),
                Step::Node(_) | Step::Nothing => {}
            }
        }
        Ok(())
    }
}

fn start(world: &mut World<Node, Task>, node: NodeId) -> Result<(), Violation> {
    if world.config(node).is_some_and(|start| start.is_gone) {
        return Ok(());
    }
    let is_full = world.disk(node).is_some_and(|disk| disk.is_full());
    match world.start(node) {
        Err(_) if is_full => world.schedule(Duration::from_secs(1), Task::Start(node)),
        Err(why) => return Err(Violation::new("regions start", format!("{node}: {why}"))),
        Ok(()) => {}
    }
    Ok(())
}

/// Ends all faults: every node runs, is connected, and has a correct clock and a fast disk.
pub(crate) fn end_trouble(world: &mut World<Node, Task>, disk_options: DiskOptions) {
    let text = "Fault injection ends and clients stop. All regions must now converge.";
    world.narrate(Topic::Story, None, || text.to_owned());
    world.network_mut().heal();
    let usual = world.network().options();
    world.network_mut().set_options(NetworkOptions {
        loss_per_mille: 0,
        duplicate_per_mille: 0,
        ordered: true,
        ..usual
    });
    for node in world.hosts().collect::<Vec<_>>() {
        if let Some(disk) = world.disk(node) {
            disk.set_full(false);
            disk.set_options(DiskOptions {
                sync_mean: DiskOptions::QUICK.sync_mean,
                ..disk_options
            });
        }
        world.resume(node);
        set_clock(world, node, 0);
        world.schedule(Duration::from_millis(10), Task::Start(node));
    }
}
