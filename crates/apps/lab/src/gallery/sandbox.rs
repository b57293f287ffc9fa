//! The group of a Raft exhibit, in which a user acts instead of the exhibit's script.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_planted::{MembershipChange, ReadToken, RoleKind};
use sim::linear::{Call, Operation, Outcome};
use sim::replay::{Replay, Topic};
use sim::sandbox::{Control, Sandbox};
use sim::{Liveness, Violation};
use stdx::{Instant, LogIndex, NodeId, Term};

use super::stage::{Cast, ELECTION_MS, Stage, Step, check_history, ms};

/// The timeout of a client.
const REPLY_MS: u64 = 3_000;
/// The longest that a user can stall a disk or delay a link.
const DELAY_MS_MAX: u64 = 60_000;

/// An example of each kind of request.
pub(super) const REQUESTS: &[&str] = &[
    "campaign",
    "put 1",
    "get",
    "transfer n2",
    "voters n1 n2",
    "stall 400",
    "delay n2 800",
    "tear",
];

/// Starts the group with the bug, or with its safeguard.
pub(super) fn open(cast: &'static Cast, is_guarded: bool) -> Box<dyn Sandbox> {
    Box::new(Group {
        cast,
        stage: Stage::new(cast, is_guarded),
        campaigns: BTreeMap::new(),
        calls: Vec::new(),
        waiting: Vec::new(),
    })
}

struct Group {
    cast: &'static Cast,
    stage: Stage,
    /// Until when each node's election timer runs.
    campaigns: BTreeMap<NodeId, Instant>,
    /// The operations that a node has accepted. One without a reply has an unknown outcome.
    calls: Vec<Call>,
    waiting: Vec<Waiting>,
}

/// An operation whose client waits for the reply.
struct Waiting {
    /// Its position in [`Group::calls`], which is also the token of a read.
    call: usize,
    node: NodeId,
    /// The entry of a write.
    entry: Option<(LogIndex, Term)>,
}

impl Group {
    fn begin(&mut self, id: NodeId, operation: Operation) {
        let (call, called) = (self.calls.len(), self.stage.world.now());
        let accepted = self.stage.input(id.get(), |raft, now| match &operation {
            Operation::Put(value) => {
                raft.propose(now, value.clone()).ok().map(|it| Some((it.index, it.term)))
            }
            _ => raft.read_index(now, ReadToken(call as u64)).ok().map(|_| None),
        });
        let Some(entry) = accepted else {
            self.stage.record(id.get(), called, &operation, None);
            return;
        };
        let client = call as u64;
        self.calls.push(Call {
            client,
            operation,
            outcome: Outcome::Unknown,
            called,
            returned: called,
        });
        self.waiting.push(Waiting { call, node: id, entry });
    }

    /// Ends the campaigns and the operations that are over.
    fn observe(&mut self) -> Step {
        let (now, world) = (self.stage.world.now(), &mut self.stage.world);
        self.campaigns.retain(|id, until| {
            let goes_on = now < *until
                && world.process(*id).is_some_and(|it| it.raft.role() != RoleKind::Leader);
            // A paused node cannot be changed yet.
            goes_on
                || (world.act(*id, |it, _| it.may_campaign = false).is_none()
                    && world.liveness(*id) == Liveness::Paused)
        });
        for waiting in core::mem::take(&mut self.waiting) {
            let (number, call) = (waiting.node.get(), &mut self.calls[waiting.call]);
            let ended = match (self.stage.world.process(waiting.node), waiting.entry) {
                (None, _) => Some(Some(Outcome::Unknown)),
                (Some(replica), None) => replica.reads.get(&(waiting.call as u64)).cloned(),
                (Some(replica), Some(entry)) => replica
                    .applied
                    .iter()
                    .any(|it| (it.index, it.term) == entry)
                    .then_some(Some(Outcome::Done)),
            };
            let timed_out =
                (now >= call.called.after(ms(REPLY_MS))).then_some(Some(Outcome::Unknown));
            let Some(outcome) = ended.or(timed_out) else {
                self.waiting.push(waiting);
                continue;
            };
            let reply = self.stage.record(number, call.called, &call.operation, outcome.as_ref());
            (call.outcome, call.returned) = (outcome.unwrap_or(Outcome::Unknown), now);
            check_history(&self.calls, number, &reply)?;
        }
        Ok(())
    }

    fn named(&self, name: &str) -> Option<NodeId> {
        self.stage.world.hosts().find(|it| it.to_string() == name)
    }
}

impl Sandbox for Group {
    fn setup(&self) -> String {
        format!(
            "{} A node's election timer runs only after the request `campaign`.",
            self.cast.setup()
        )
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        loop {
            self.stage.check()?;
            self.observe()?;
            if self.stage.world.step(until).is_none() {
                return self.observe();
            }
        }
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        self.stage.world.inject(control)
    }

    fn request(&mut self, id: NodeId, words: &[&str]) -> Option<()> {
        let millis = |text: &str| text.parse().ok().filter(|it| *it <= DELAY_MS_MAX);
        let number = id.get();
        let told = match *words {
            ["put", value] => {
                self.begin(id, Operation::Put(Bytes::from(value.to_owned())));
                return Some(());
            }
            ["get"] => {
                self.begin(id, Operation::Get);
                return Some(());
            }
            ["campaign"] => {
                self.stage.world.act(id, |it, _| it.may_campaign = true);
                self.campaigns.insert(id, self.stage.world.now().after(ms(ELECTION_MS)));
                format!("runs its election timer for {ELECTION_MS} ms")
            }
            ["transfer", target] => {
                let target = self.named(target)?;
                match self
                    .stage
                    .input(number, |raft, now| raft.transfer_leadership(now, Some(target)))
                {
                    Ok(_) => format!("starts a leadership transfer to {target}"),
                    Err(error) => format!("refuses the transfer: {error}"),
                }
            }
            ["voters", ref names @ ..] => {
                let voters = names.iter().map(|name| self.named(name)).collect::<Option<_>>()?;
                self.stage
                    .change(number, &MembershipChange::Replace { voters, learners: [].into() });
                format!("was asked to make {} the voters", names.join(", "))
            }
            ["stall", length] => {
                self.stage.stall(number, millis(length)?);
                return Some(());
            }
            ["delay", other, length] => {
                let (other, length) = (self.named(other)?, millis(length)?);
                self.stage.world.network_mut().set_distance(id, other, ms(length));
                format!("is {length} ms further from {other}")
            }
            ["tear"] => {
                if self.stage.replica(number).syncing.is_empty() {
                    "has no write in progress to tear".to_owned()
                } else {
                    self.stage.replica(number).tear();
                    self.stage.crash(number);
                    self.stage.restart(number);
                    "has lost power in the middle of a write".to_owned()
                }
            }
            _ => return None,
        };
        self.stage.world.narrate(Topic::Fault, Some(id), || told);
        Some(())
    }

    fn finish(&mut self) -> Result<String, Violation> {
        Ok("No term had two leaders, no replicas diverged, and the history is linearizable.".into())
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        self.stage.world.with_replay(visit);
    }
}
