//! A job in which a user acts.

use core::ops::RangeInclusive;
use core::time::Duration;

use mapreduce_core::Outcome;
use sim::replay::{Operation, Replay, Status};
use sim::sandbox::{Control, Interactive, NETWORK, Sandbox};
use sim::{Process as _, Step, Violation, World};
use stdx::{Instant, NodeId};

use crate::checks::check_result;
use crate::narration;
use crate::node::Node;
use crate::run::{Task, build, record};
use crate::scenario::{STORE, Scenario};
use crate::swarm::Swarm;

struct WordCount {
    scenario: Scenario,
    world: World<Node, Task>,
    outcome: Option<Outcome>,
    /// A stepped clock ends a timeout early. The takeover that follows is safe.
    has_clock_step: bool,
}

impl Interactive for Swarm {
    fn sizes(&self) -> (RangeInclusive<u32>, &'static str) {
        (2..=6, "workers")
    }

    fn requests(&self) -> &'static [&'static str] {
        &["status"]
    }

    fn record_sized(&self, seed: u64, size: u32) -> sim::Run {
        record(&Scenario::draw_sized(seed, Some(size)))
    }

    fn open(&self, seed: u64, size: u32) -> Box<dyn Sandbox> {
        let scenario = Scenario {
            seed,
            workers: size,
            slowness: vec![1; size as usize],
            task_time: Duration::from_secs(2),
            ..Scenario::with_straggler()
        };
        let mut world = build(&scenario);
        world.network_mut().set_options(NETWORK);
        world.record();
        for node in world.hosts().collect::<Vec<_>>() {
            world.start(node).expect("these nodes never fail to start");
        }
        Box::new(WordCount { scenario, world, outcome: None, has_clock_step: false })
    }
}

impl Sandbox for WordCount {
    fn setup(&self) -> String {
        narration::setup(&self.scenario)
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        // The scheduled tasks are skipped: they would restart nodes that the user has stopped.
        while let Some(step) = self.world.step(until) {
            if let Step::Node(node) = step
                && let Some(Node::Coordinator(coordinator)) = self.world.process(node)
                && coordinator.outcome.is_some()
            {
                self.outcome.clone_from(&coordinator.outcome);
            }
        }
        Ok(())
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        if control == Control::Crash(STORE) {
            return Err("the store stands for a replicated database: pause or isolate it".into());
        }
        self.has_clock_step |= matches!(control, Control::Clock(..));
        self.world.inject(control)
    }

    fn request(&mut self, node: NodeId, words: &[&str]) -> Option<()> {
        let view = self.world.process(node).filter(|_| words == ["status"])?.view();
        let operation = Operation {
            client: "client 1".to_owned(),
            node: Some(node),
            called: self.world.now(),
            request: "status".to_owned(),
            reply: [vec![view.role.to_owned()], view.facts].concat().join(", "),
            status: Status::Ok,
        };
        self.world.record_operation(|| operation);
        Some(())
    }

    fn finish(&mut self) -> Result<String, Violation> {
        let Some(Node::Store(store)) = self.world.process(STORE) else {
            unreachable!("the store cannot crash");
        };
        let violation =
            if self.has_clock_step { &store.safety_violation } else { &store.violation };
        violation.clone().map_or_else(|| store.check_journal(), Err)?;
        let state = match &self.outcome {
            None => "is still running".to_owned(),
            // A user can exhaust any budget of failures.
            Some(Outcome::Failed(error)) => format!("has failed: {error}"),
            Some(succeeded) => {
                check_result(&self.scenario, store, Some(succeeded))?;
                "has published the result of a sequential run".to_owned()
            }
        };
        Ok(format!("The journal is consistent. At the end, the job {state}."))
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        self.world.with_replay(visit);
    }
}
