//! Clients that move between regions, and the checks on what they observe.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use geo::actors::{Answer, Answers, Operation, QueryMessage, Refusal};
use geo_core::{Session, Vector};
use sim::{Violation, World};
use stdx::{Instant, NodeId, Prng};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::narration;
use crate::node::{Node, members};
use crate::run::Task;
use crate::scenario::Scenario;

/// A client's request timeout, after which the outcome is unknown.
const TIMEOUT: core::time::Duration = core::time::Duration::from_secs(5);

/// The account's initial balance.
const COINS: u64 = 1_000;

pub(crate) const COUNTER: &[u8] = b"counter";
pub(crate) const ACCOUNT: &[u8] = b"account";

/// A write's number. 0 stands for the initial absence of a value.
type Id = u64;

/// The clients and their history.
pub(crate) struct Clients {
    prng: Prng,
    all: Vec<Client>,
    last_id: Id,
    deletions: BTreeSet<Id>,
    /// For each key the writes that an acknowledged one has replaced, whose client had seen them.
    pub(crate) replaced: BTreeMap<u64, BTreeSet<Id>>,
    /// Every request that was not refused, with the timestamps that its answer added, if any.
    history: Vec<(NodeId, Asked, Option<Vector>)>,
    /// Keys with writes that may have been lost with a disk.
    unreliable: BTreeSet<u64>,
    /// The sum of all deposits that were sent.
    offered: u64,
    pub(crate) sums: Sums,
    pub(crate) answered: u64,
    pub(crate) unanswered: u64,
}

/// The expected totals of the counter and the account: certain, and possible.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sums {
    pub(crate) added: i64,
    pub(crate) maybe_added: i64,
    pub(crate) deposited: u64,
    pub(crate) maybe_deposited: u64,
    pub(crate) spent: u64,
    pub(crate) maybe_spent: u64,
}

#[derive(Default)]
struct Client {
    session: Session,
    /// The last write that it has seen of each key, and those that it knows to be replaced.
    seen: BTreeMap<u64, Id>,
    gone: BTreeMap<u64, BTreeSet<Id>>,
    waiting: Option<Request>,
}

/// A request that awaits its answer.
struct Request {
    region: NodeId,
    actor: usize,
    asked: Asked,
    operation: Operation,
    /// With an idempotency key it is repeated until its outcome is known.
    key: Option<Bytes>,
    is_retry: bool,
    attempt: Option<(Instant, oneshot::Receiver<Answers>)>,
}

#[derive(Clone, Copy, Debug)]
enum Asked {
    Get(u64),
    Write(u64, Id),
    Add(i64),
    Deposit(u64),
    Spend(u64),
}

fn name(key: u64) -> Bytes {
    format!("k{key}").into()
}

/// The number of the write that a value is from.
pub(crate) fn id_of(value: &[u8]) -> Id {
    let text = core::str::from_utf8(value).expect("a number");
    text.parse().expect("a number")
}

impl Clients {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self {
            prng: Prng::from_seed(scenario.seed ^ 0x00c1_1e47),
            all: (0..scenario.clients).map(|_| Client::default()).collect(),
            last_id: 0,
            deletions: BTreeSet::new(),
            replaced: BTreeMap::new(),
            history: Vec::new(),
            unreliable: BTreeSet::new(),
            offered: 0,
            sums: Sums::default(),
            answered: 0,
            unanswered: 0,
        }
    }

    /// Lets a client poll for its answer, or send a new request.
    pub(crate) fn advance(
        &mut self,
        world: &mut World<Node, Task>,
        scenario: &Scenario,
        number: usize,
        asks: bool,
    ) -> Result<(), Violation> {
        if let Some(mut request) = self.all[number].waiting.take() {
            let polled = request.attempt.as_mut().map(|(since, it)| (*since, it.try_recv()));
            if let Some((called, result)) = &polled
                && (result.is_ok() || world.now().since(*called) >= TIMEOUT)
            {
                let (place, answers) = ((request.region, *called), result.as_ref().ok());
                world.record_operation(|| {
                    narration::operation(number, place, &request.operation, answers)
                });
            }
            match polled {
                Some((since, Err(TryRecvError::Empty))) if world.now().since(since) < TIMEOUT => {
                    self.all[number].waiting = Some(request);
                    return Ok(());
                }
                Some((_, Ok(Ok(answers)))) => {
                    self.on_answer(number, &request, answers)?;
                }
                Some((_, Ok(Err(refusal)))) if request.was_not_executed(&refusal) => {}
                _ if request.key.is_some() => {
                    request.is_retry = true;
                    self.send(world, number, request);
                    return Ok(());
                }
                _ => self.on_silence(&request),
            }
        }
        if asks {
            self.ask(world, scenario, number);
        }
        Ok(())
    }

    /// A region's disk is lost. Its writes are guaranteed only if `survives` covers them.
    pub(crate) fn on_loss(&mut self, region: NodeId, survives: &Vector) {
        for number in 0..self.all.len() {
            if let Some(request) = self.all[number].waiting.take_if(|it| it.region == region) {
                self.on_silence(&request);
            }
        }
        let sums = &mut self.sums;
        for (_, asked, stamps) in self.history.iter().filter(|(at, ..)| *at == region) {
            match (*asked, stamps) {
                (_, Some(stamps)) if !stamps.is_empty() && survives.dominates(stamps) => {}
                (Asked::Write(key, _), _) => drop(self.unreliable.insert(key)),
                (Asked::Get(_), _) | (_, None) => {}
                (Asked::Add(by), _) => {
                    sums.added -= by;
                    sums.maybe_added += by;
                }
                (Asked::Deposit(amount), _) => {
                    sums.deposited -= amount;
                    sums.maybe_deposited += amount;
                }
                (Asked::Spend(amount), _) => {
                    sums.spent -= amount;
                    sums.maybe_spent += amount;
                }
            }
        }
    }

    pub(crate) fn is_unreliable(&self, key: u64) -> bool {
        self.unreliable.contains(&key)
    }

    pub(crate) fn sessions(&self) -> Vec<Session> {
        self.all.iter().map(|it| it.session.clone()).collect()
    }

    /// Whether no client is waiting for a reply.
    pub(crate) fn are_done(&self) -> bool {
        self.all.iter().all(|client| client.waiting.is_none())
    }

    fn ask(&mut self, world: &mut World<Node, Task>, scenario: &Scenario, number: usize) {
        let hosts = members(world);
        let region = hosts[self.prng.index(hosts.len())];
        let actor = self.prng.index(scenario.actors);
        let key = self.prng.below(scenario.keys);
        let (asked, operation) = match self.prng.below(20) {
            0..7 => (Asked::Get(key), Operation::Get(name(key))),
            7..16 => {
                self.last_id += 1;
                let id = self.last_id;
                let deletes = self.prng.chance(1, 4);
                if deletes {
                    self.deletions.insert(id);
                }
                let value = (!deletes).then(|| id.to_string().into());
                (Asked::Write(key, id), Operation::Put(name(key), value))
            }
            16 | 17 => {
                let by = i64::try_from(self.prng.below(9)).expect("small") + 1;
                (Asked::Add(by), Operation::Add(COUNTER.into(), by))
            }
            kind if self.sums.deposited == 0 || kind == 18 && self.prng.chance(1, 2) => {
                let amount = if self.sums.deposited == 0 { COINS } else { 5 };
                self.offered += amount;
                (Asked::Deposit(amount), Operation::Deposit(ACCOUNT.into(), amount))
            }
            _ => {
                let amount = 1 + self.prng.below(COINS / 4);
                (Asked::Spend(amount), Operation::Spend(ACCOUNT.into(), amount, true))
            }
        };
        let is_sum = !matches!(asked, Asked::Get(_) | Asked::Write(..));
        let has_key = is_sum && number.is_multiple_of(2);
        // The first actor owns the region's accounts and idempotency keys.
        let is_first = has_key || matches!(asked, Asked::Deposit(_) | Asked::Spend(_));
        let request = Request {
            region,
            actor: if is_first { 0 } else { actor },
            asked,
            operation,
            key: has_key.then(|| self.prng.next_u64().to_string().into()),
            is_retry: false,
            attempt: None,
        };
        self.send(world, number, request);
    }

    fn send(&mut self, world: &mut World<Node, Task>, number: usize, mut request: Request) {
        let session = self.all[number].session.clone();
        let answer = world.act(request.region, |node, context| {
            let serve = |batch| QueryMessage::Serve(batch, request.key.clone());
            node.ask(context, request.actor, session, vec![request.operation.clone()], serve)
        });
        // Some connections break, so that the answer is lost although the request is executed.
        let is_broken = request.key.is_some() && self.prng.chance(1, 4);
        if answer.is_some() || request.is_retry {
            request.attempt = answer.filter(|_| !is_broken).map(|it| (world.now(), it));
            self.all[number].waiting = Some(request);
        }
    }

    fn on_answer(
        &mut self,
        number: usize,
        request: &Request,
        (answers, session): (Vec<Answer>, Session),
    ) -> Result<(), Violation> {
        let asked = request.asked;
        self.answered += 1;
        let client = &mut self.all[number];
        let before = core::mem::replace(&mut client.session, session);
        let stamps = client.session.seen.beyond(&before.seen);
        self.history.push((request.region, asked, Some(stamps)));
        match (asked, answers.first()) {
            (Asked::Get(key), _) if self.unreliable.contains(&key) => {}
            (Asked::Get(key), Some(Answer::Value(value))) => {
                let gone = client.gone.entry(key).or_default();
                if let Some(value) = value {
                    let id = id_of(value);
                    if gone.contains(&id) {
                        let detail = format!("client {number} reads {id} under {key} again");
                        return Err(Violation::new("a session never goes back", detail));
                    }
                    if let Some(before) = client.seen.insert(key, id)
                        && before != id
                    {
                        gone.insert(before);
                    }
                } else {
                    let Some(before) = client.seen.remove(&key) else {
                        return Ok(());
                    };
                    let deleted = self.deletions.iter().any(|deletion| !gone.contains(deletion));
                    if !deleted && !self.deletions.contains(&before) {
                        let detail = format!("client {number} finds {key} empty after {before}");
                        return Err(Violation::new("a session never goes back", detail));
                    }
                    gone.insert(before);
                }
            }
            (Asked::Write(key, id), _) => {
                let gone = client.gone.entry(key).or_default();
                let seen = client.seen.insert(key, id);
                gone.extend(seen);
                self.replaced.entry(key).or_default().extend(gone.iter());
            }
            (Asked::Add(by), _) => self.sums.added += by,
            (Asked::Deposit(amount), _) => self.sums.deposited += amount,
            (Asked::Spend(amount), _) => {
                self.sums.spent += amount;
                if self.sums.spent > self.offered {
                    let detail = format!("{} of {} are spent", self.sums.spent, self.offered);
                    return Err(Violation::new("no coin is spent twice", detail));
                }
            }
            (Asked::Get(_), other) => panic!("a read is answered with {other:?}"),
        }
        Ok(())
    }

    fn on_silence(&mut self, request: &Request) {
        self.unanswered += 1;
        self.history.push((request.region, request.asked, None));
        match request.asked {
            Asked::Add(by) => self.sums.maybe_added += by,
            Asked::Deposit(amount) => self.sums.maybe_deposited += amount,
            Asked::Spend(amount) => self.sums.maybe_spent += amount,
            Asked::Get(_) | Asked::Write(..) => {}
        }
    }

    /// Whether a key may end up absent: there was a deletion that no write replaced.
    pub(crate) fn may_be_empty(&self, key: u64) -> bool {
        let replaced = self.replaced.get(&key);
        let is_final = |id: &Id| replaced.is_none_or(|replaced| !replaced.contains(id));
        let written = self.all.iter().any(|client| client.seen.contains_key(&key));
        !written || self.deletions.iter().any(is_final)
    }
}

impl Request {
    /// Whether a refusal proves that no attempt at this request took effect.
    const fn was_not_executed(&self, refusal: &Refusal) -> bool {
        match refusal {
            Refusal::Disk(_) | Refusal::Unknown => false,
            Refusal::Account(_) => true,
            _ => !self.is_retry,
        }
    }
}
