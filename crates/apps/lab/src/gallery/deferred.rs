//! The sharding and MapReduce exhibits, in which a user acts instead of the exhibit's script.
//!
//! Their simulators take a planted bug only for a whole run. So the user's actions are collected,
//! and the run happens when the last one is known.

use core::time::Duration;

use mapreduce_sim::{Crash, Scenario};
use shard_sim::{REPLICAS, Reach, Server, Settings, ShardScenario};
use sim::replay::{Event, Replay, Topic};
use sim::sandbox::{Control, Sandbox};
use sim::{Liveness, Run, Violation};
use stdx::{GroupId, Instant, NodeId};

use super::services::{Search, record_job, straggler_job};

/// A run whose actions are known before it starts.
pub(super) trait Plan {
    /// Changes the liveness of the node with this name, or says why that is not simulated.
    fn set(&mut self, at: Instant, node: (NodeId, &str), liveness: Liveness) -> Result<(), String>;

    /// Adds a request, and returns its narration. `None` if the words are not a request.
    fn request(&mut self, at: Instant, name: &str, words: &[&str]) -> Option<String>;

    /// Runs it. `notes` takes the events that the simulator does not record.
    fn record(&self, until: Instant, notes: &mut Replay) -> Run;
}

pub(super) struct Deferred<P> {
    plan: P,
    setup: String,
    now: Instant,
    /// The nodes and the notes on the user's actions, and after the run also its events.
    replay: Replay,
}

impl<P: Plan + 'static> Deferred<P> {
    pub(super) fn open(plan: P) -> Box<dyn Sandbox> {
        let empty = plan.record(Instant::EPOCH, &mut Replay::default());
        let replay = with_nodes_of(&empty.replay);
        Box::new(Self { plan, setup: empty.setup, now: Instant::EPOCH, replay })
    }
}

impl<P: Plan> Sandbox for Deferred<P> {
    fn setup(&self) -> String {
        self.setup.clone()
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        self.now = until;
        Ok(())
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        let (node, liveness) = match control {
            Control::Crash(node) => (node, Liveness::Down),
            Control::Pause(node) => (node, Liveness::Paused),
            Control::Start(node) | Control::Resume(node) => (node, Liveness::Up),
            Control::Cut(..) | Control::Heal(..) | Control::Drop(..) | Control::Clock(..) => {
                return Err("with this bug, nodes only crash, restart, pause and resume".to_owned());
            }
        };
        self.plan.set(self.now, (node, self.replay.name(node)), liveness)
    }

    fn request(&mut self, node: NodeId, words: &[&str]) -> Option<()> {
        let told = self.plan.request(self.now, self.replay.name(node), words)?;
        self.replay.note(self.now, Topic::Story, Some(node), || told);
        Some(())
    }

    fn finish(&mut self) -> Result<String, Violation> {
        let run = self.plan.record(self.now, &mut self.replay);
        let notes = self.replay.events().iter().filter(|(at, _)| *at <= run.ended);
        let mut events = Vec::from_iter(run.replay.events().iter().chain(notes));
        events.sort_by_key(|(at, _)| *at);
        let mut merged = with_nodes_of(&run.replay);
        for (at, event) in events {
            merged.push(*at, event.clone());
        }
        (self.now, self.replay) = (run.ended, merged);
        run.verdict
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        visit(self.now, &mut self.replay);
    }
}

fn with_nodes_of(source: &Replay) -> Replay {
    let mut replay = Replay::on();
    for (node, name) in source.names() {
        replay.add_node(*node, name.clone());
    }
    replay
}

/// Two shards whose clients run all the time, and whose slots migrate when the user asks.
pub(super) struct Shards {
    search: &'static Search,
    settings: Settings,
    steps: Vec<(Instant, ShardStep)>,
}

#[derive(Clone, Copy)]
enum ShardStep {
    Set(NodeId, u64, Liveness),
    /// A configuration change, through a server.
    Join(Server, GroupId),
    Leave(Server, GroupId),
}

impl Shards {
    pub(super) fn new(search: &'static Search, is_guarded: bool) -> Self {
        let settings = Settings { planted: (!is_guarded).then_some(search.bug), ..search.settings };
        Self { search, settings, steps: Vec::new() }
    }

    /// The group of a node. The router has none: it stands for the servers of all groups.
    fn group(&self, name: &str) -> Option<u64> {
        let is_shard = |id: &u64| name.replace(' ', "") == format!("shard{id}");
        (name == "controller").then_some(0).or_else(|| (1..=self.settings.groups).find(is_shard))
    }

    fn perform(&self, story: &mut ShardScenario, until: Instant) -> Result<(), String> {
        let run_until = |story: &mut ShardScenario, at: Instant| {
            let now = Duration::from_millis(story.now_ms());
            story.run(at.since(Instant::EPOCH).saturating_sub(now))
        };
        for (at, step) in &self.steps {
            run_until(story, *at)?;
            match *step {
                ShardStep::Set(_, group, Liveness::Up) => story.set_groups([group], Reach::All),
                ShardStep::Set(_, group, Liveness::Down) => story.set_groups([group], Reach::Down),
                ShardStep::Set(_, group, Liveness::Paused) => {
                    story.set_groups([group], Reach::Nobody);
                }
                ShardStep::Join(server, group) => story.begin_change(server, move |latest| {
                    latest.join(group, (1..=REPLICAS as u64).map(NodeId::new).collect()).ok()
                }),
                ShardStep::Leave(server, group) => {
                    story.begin_change(server, move |latest| latest.leave(group).ok());
                }
            }
        }
        run_until(story, until)
    }
}

impl Plan for Shards {
    fn set(&mut self, at: Instant, node: (NodeId, &str), liveness: Liveness) -> Result<(), String> {
        let group = self.group(node.1).ok_or("here the shards' servers route: choose a shard")?;
        self.steps.push((at, ShardStep::Set(node.0, group, liveness)));
        Ok(())
    }

    fn request(&mut self, at: Instant, name: &str, words: &[&str]) -> Option<String> {
        let [verb, shard] = *words else {
            return None;
        };
        let group = GroupId::new(self.group(shard).filter(|it| *it > 0)?);
        let server = Server { group: GroupId::new(self.group(name).unwrap_or(0)), replica: 0 };
        let step = match verb {
            "join" => ShardStep::Join(server, group),
            "leave" => ShardStep::Leave(server, group),
            _ => return None,
        };
        self.steps.push((at, step));
        Some(format!("asks for a configuration in which shard {} {verb}s", group.get()))
    }

    fn record(&self, until: Instant, notes: &mut Replay) -> Run {
        let Search { first_seed, property: (property, _), .. } = *self.search;
        let scenario = ShardScenario::new(first_seed, self.settings);
        let mut run = scenario.record(property, |story| self.perform(story, until));
        run.setup += " Shard 1 starts with all slots.";
        for (at, step) in &self.steps {
            if let ShardStep::Set(node, _, liveness) = *step {
                notes.push(*at, Event::Liveness(node, liveness));
            }
        }
        // The final checks end the faults, which would not happen in a longer run.
        if run.verdict.is_ok() {
            run.replay.truncate(until);
            run.ended = until;
        }
        run
    }
}

/// The job with a straggler.
pub(super) struct Job {
    scenario: Scenario,
}

/// The length of a fault that the user has not ended: longer than any job.
const UNENDED: Duration = Duration::from_secs(3_600);

impl Job {
    pub(super) fn new(is_guarded: bool) -> Self {
        let mut scenario = straggler_job(is_guarded);
        scenario.second = Some(Duration::ZERO);
        Self { scenario }
    }
}

impl Plan for Job {
    fn set(&mut self, at: Instant, node: (NodeId, &str), liveness: Liveness) -> Result<(), String> {
        let ((node, name), at) = (node, at.since(Instant::EPOCH));
        if name == "store" && liveness == Liveness::Down {
            return Err("the store stands for a replicated database: pause it".to_owned());
        }
        let crashes = &mut self.scenario.crashes;
        if liveness != Liveness::Up {
            crashes.push(Crash { node, at, down: UNENDED, paused: liveness == Liveness::Paused });
        } else if let Some(last) = crashes.iter_mut().rfind(|it| it.node == node) {
            last.down = at.saturating_sub(last.at);
        }
        Ok(())
    }

    fn request(&mut self, _: Instant, _: &str, _: &[&str]) -> Option<String> {
        None
    }

    fn record(&self, _: Instant, _: &mut Replay) -> Run {
        record_job(&self.scenario)
    }
}
