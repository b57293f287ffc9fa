//! Runs a script in its system's sandbox.

use core::time::Duration;
use std::collections::BTreeMap;

use sim::replay::{Operation, Replay, Status, Topic};
use sim::sandbox::{Control, Sandbox};
use sim::scenario::catch;
use sim::{Liveness, Run};
use stdx::{Instant, NodeId};

use crate::history::Malformed;
use crate::script::Script;

const CLOCK_STEP_MAX_MS: u32 = 3_600_000;

const ACTIONS: &str = "crash, restart, pause, resume or isolate NODE; cut NODE NODE; \
    heal [NODE NODE]; drop FROM TO [NTH]; clock NODE STEP; request NODE WORDS";

struct Player {
    sandbox: Box<dyn Sandbox>,
    requests: &'static [&'static str],
    /// Each node's name, without spaces.
    names: BTreeMap<NodeId, String>,
    /// A node without an entry is up.
    liveness: BTreeMap<NodeId, Liveness>,
}

/// Runs a script until its end, or until an invariant is violated.
pub(crate) fn play(script: &Script) -> Result<Run, Malformed> {
    let sandbox = match (script.bug, script.exercise.and_then(|it| it.sandbox)) {
        (Some(bug), _) => bug.open(false),
        (None, Some(open)) => open(script.seed, script.nodes),
        (None, None) => script.system.interactive().open(script.seed, script.nodes),
    };
    play_in(sandbox, script)
}

/// Runs the actions of a script that has a bug with that bug's safeguard instead.
pub(crate) fn play_guarded(script: &Script) -> Option<Result<Run, Malformed>> {
    Some(play_in(script.bug?.open(true), script))
}

fn play_in(mut sandbox: Box<dyn Sandbox>, script: &Script) -> Result<Run, Malformed> {
    let (setup, names) = (sandbox.setup(), names(&mut *sandbox));
    let mut player =
        Player { sandbox, requests: script.requests(), names, liveness: BTreeMap::new() };
    // The page counts microseconds, and an action follows all events that it shows at that time.
    let instant = |at| Instant::EPOCH.after(at + Duration::from_nanos(999));
    let played = catch(|| {
        for action in &script.actions {
            player.sandbox.run_until(instant(action.at))?;
            if let Err(reason) = player.perform(&action.words) {
                return Ok(Err(Malformed { line: action.line, reason }));
            }
        }
        player.sandbox.run_until(instant(script.duration()))?;
        player.sandbox.finish().map(Ok)
    });
    let verdict = match played {
        Ok(held) => Ok(held?),
        Err(violation) => Err(violation),
    };
    let mut run = Run { setup, replay: Replay::default(), ended: Instant::EPOCH, verdict };
    let take = &mut |now, it: &mut Replay| (run.ended, run.replay) = (now, core::mem::take(it));
    player.sandbox.with_replay(take);
    Ok(run)
}

fn names(sandbox: &mut dyn Sandbox) -> BTreeMap<NodeId, String> {
    let mut names = BTreeMap::new();
    sandbox.with_replay(&mut |_, replay| {
        names.extend(replay.names().iter().map(|(id, name)| (*id, name.replace(' ', ""))));
    });
    names
}

impl Player {
    fn perform(&mut self, action: &str) -> Result<(), String> {
        let all: Vec<_> = self.names.keys().copied().collect();
        let others = |node| all.iter().copied().filter(move |it| *it != node);
        let controls = match action.split(' ').collect::<Vec<_>>()[..] {
            [verb @ ("crash" | "restart" | "pause" | "resume"), node] => {
                self.change_liveness(verb, self.node(node)?)
            }
            ["isolate", node] => {
                let node = self.node(node)?;
                others(node).map(|other| Control::Cut(node, other)).collect()
            }
            [verb @ ("cut" | "heal"), one, other] => {
                let (one, other) = self.link(one, other)?;
                vec![if verb == "cut" {
                    Control::Cut(one, other)
                } else {
                    Control::Heal(one, other)
                }]
            }
            ["heal"] => all
                .iter()
                .flat_map(|&one| others(one).map(move |it| Control::Heal(one, it)))
                .collect(),
            ["drop", from, to] => vec![Control::Drop(self.link(from, to)?, 1)],
            ["drop", from, to, nth] => {
                let nth = nth.parse().ok().filter(|it| *it > 0);
                vec![Control::Drop(self.link(from, to)?, nth.ok_or("messages count from 1")?)]
            }
            ["clock", node, step] => vec![Control::Clock(self.node(node)?, step_ms(step)?)],
            ["request", node, ref words @ ..] => return self.request(self.node(node)?, words),
            _ => return Err(format!("{action:?} is not an action: write {ACTIONS}")),
        };
        controls.into_iter().try_for_each(|control| self.sandbox.inject(control))
    }

    fn change_liveness(&mut self, verb: &str, node: NodeId) -> Vec<Control> {
        let (controls, next) = match (verb, self.liveness(node)) {
            ("crash", Liveness::Up | Liveness::Paused) => {
                (vec![Control::Crash(node)], Liveness::Down)
            }
            ("restart", Liveness::Down) => (vec![Control::Start(node)], Liveness::Up),
            ("restart", _) => (vec![Control::Crash(node), Control::Start(node)], Liveness::Up),
            ("pause", Liveness::Up) => (vec![Control::Pause(node)], Liveness::Paused),
            ("resume", Liveness::Paused) => (vec![Control::Resume(node)], Liveness::Up),
            // Not an error, because the user may have added or removed an earlier action since.
            (_, liveness) => {
                let text = || format!("is {}, so `{verb}` has no effect", adjective(liveness));
                self.sandbox
                    .with_replay(&mut |now, it| it.note(now, Topic::Fault, Some(node), text));
                return Vec::new();
            }
        };
        self.liveness.insert(node, next);
        controls
    }

    fn request(&mut self, node: NodeId, words: &[&str]) -> Result<(), String> {
        let (request, liveness) = (words.join(" "), self.liveness(node));
        if liveness == Liveness::Up {
            let error = || match self.requests {
                [] => "this run takes no requests".to_owned(),
                examples => format!("{request:?} is not a request: try {}", examples.join("; ")),
            };
            self.sandbox.request(node, words).ok_or_else(error)?;
            // A request can add a node.
            self.names = names(&mut *self.sandbox);
            return Ok(());
        }
        self.sandbox.with_replay(&mut |called, replay| {
            replay.operation(called, || Operation {
                client: "client 1".to_owned(),
                node: Some(node),
                called,
                request: request.clone(),
                reply: format!("not sent: the node is {}", adjective(liveness)),
                status: Status::Failed,
            });
        });
        Ok(())
    }

    fn liveness(&self, node: NodeId) -> Liveness {
        self.liveness.get(&node).copied().unwrap_or(Liveness::Up)
    }

    fn node(&self, name: &str) -> Result<NodeId, String> {
        self.names.iter().find(|(_, it)| *it == name).map(|(id, _)| *id).ok_or_else(|| {
            let names = Vec::from_iter(self.names.values().map(String::as_str)).join(", ");
            format!("there is no node {name:?}: the nodes are {names}")
        })
    }

    fn link(&self, from: &str, to: &str) -> Result<(NodeId, NodeId), String> {
        if from == to {
            return Err("a link joins two different nodes".to_owned());
        }
        Ok((self.node(from)?, self.node(to)?))
    }
}

const fn adjective(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Up => "running",
        Liveness::Paused => "paused",
        Liveness::Down => "down",
    }
}

fn step_ms(text: &str) -> Result<i64, String> {
    let (sign, length) = text.strip_prefix('-').map_or((1, text), |length| (-1, length));
    let millis = u32::try_from(stdx::duration::parse(length)?.as_millis()).ok();
    let millis =
        millis.filter(|it| *it <= CLOCK_STEP_MAX_MS).ok_or("a clock steps by at most 1h")?;
    Ok(sign * i64::from(millis))
}
