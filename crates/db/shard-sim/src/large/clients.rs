//! Clients that move money between groups, and the node that routes their transactions.
//!
//! Each transfer also increments its client's counter, so its reply shows that it ran exactly once.
//! An audit reads all accounts and counters at once: the total must be zero, and no counter may
//! lack a transfer that was acknowledged before.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use group_core::{ExecuteError, Outcome};
use kv_core::{Batch, Command, Reply, ReplyError, hash_slot};
use shard_core::{Coordinator, Known, Order, ask_slot, end_part, is_moving, route};
use stdx::{GroupId, Instant, NodeId};

use super::network::{Network, Shared, Task};
use super::node::{Abandoned, Packet, is_data};
use crate::bank::{balances, booking, transaction};
use crate::clients::{name, once};
use crate::turn;

const ACCOUNTS: u64 = 24;
const TELLERS: usize = 4;

/// A client's pause between two requests.
const PAUSE: Duration = Duration::from_millis(100);

/// A real node's timeouts: for finding a leader, and for an outcome.
const LEADER_WAIT: Duration = Duration::from_secs(2);
const EXECUTE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(16);

fn account(number: u64) -> String {
    format!("account-{}", number % ACCOUNTS)
}

fn counter(teller: usize) -> String {
    format!("teller-{teller}")
}

/// The groups that have accounts.
pub(super) fn groups(network: &Network) -> BTreeSet<GroupId> {
    (0..ACCOUNTS)
        .map(|it| network.known.configuration.holder(hash_slot(account(it).as_bytes())))
        .collect()
}

pub(super) fn start(network: &Shared) -> Vec<Task> {
    network.lock().acknowledged = vec![0; TELLERS];
    let tellers = (0..TELLERS).map(|it| client(network, transfer(network.clone(), it)));
    tellers.chain([client(network, audit(network.clone()))]).collect()
}

/// One client for each group, which increments a new key of that group.
pub(super) fn check_all_groups(network: &Shared) -> Vec<Task> {
    let placement = network.lock().known.configuration.clone();
    let mut unchecked =
        BTreeSet::from_iter(placement.groups.keys().copied().filter(|it| is_data(*it)));
    let count = unchecked.len();
    let keys = (0_u64..).map(|number| format!("key-{number}"));
    let keys = keys.filter(|key| unchecked.remove(&placement.holder(hash_slot(key.as_bytes()))));
    let check = async |network: Shared, key: String| {
        let key = key.as_bytes();
        let reply =
            retry(&network, &once(name(key, 1, None), Command::Increment { key, by: 1 })).await;
        if reply != Reply::Integer(1) {
            network.lock().violation = Some(format!("the first increment of a key gave {reply:?}"));
        }
    };
    keys.take(count).map(|key| client(network, check(network.clone(), key))).collect()
}

fn client(network: &Shared, work: impl Future<Output = ()> + Send + 'static) -> Task {
    let network = network.clone();
    network.lock().clients += 1;
    Box::pin(async move {
        work.await;
        network.lock().clients -= 1;
    })
}

async fn transfer(network: Shared, teller: usize) {
    let own = counter(teller);
    for nth in (1_i64..).take_while(|_| !network.lock().is_calm) {
        let from = network.lock().prng.below(ACCOUNTS);
        let to = from + network.lock().prng.range(1..ACCOUNTS);
        let amounts = [(account(from), -nth), (account(to), nth), (own.clone(), 1)];
        let batch = once(name(own.as_bytes(), nth.unsigned_abs(), None), booking(&amounts));
        match retry(&network, &batch).await {
            Reply::Transaction(done) if done.replies.last() == Some(&Reply::Integer(nth)) => {}
            reply => network.lock().violation = Some(format!("transfer {nth} of {own}: {reply:?}")),
        }
        network.lock().acknowledged[teller] = nth;
        rest(&network, PAUSE).await;
    }
}

async fn audit(network: Shared) {
    let keys = Vec::from_iter((0..TELLERS).map(counter).chain((0..ACCOUNTS).map(account)));
    let mut batch = Batch::new();
    batch.push(&transaction(keys.iter().map(|it| Command::Get { key: it.as_bytes() }).collect()));
    while !network.lock().is_calm {
        let before = network.lock().acknowledged.clone();
        let reply = retry(&network, &batch).await;
        let is_right = balances(&reply).is_some_and(|found| {
            let (counters, accounts) = found.split_at(TELLERS);
            accounts.iter().sum::<i64>() == 0 && counters.iter().zip(&before).all(|(a, b)| a >= b)
        });
        if !is_right {
            network.lock().violation = Some(format!("after {before:?}, an audit read {reply:?}"));
        }
        rest(&network, PAUSE * 5).await;
    }
}

/// Sends a command to random nodes until one replies.
async fn retry(network: &Shared, batch: &Batch) -> Reply {
    loop {
        let count = network.lock().nodes.len() as u64;
        let node = NodeId::new(1 + network.lock().prng.below(count));
        let routed = route(&Router::new(network, node), batch, Order::PerKey).await;
        let reply = routed.ok().and_then(|mut it| it.pop());
        match reply.filter(|it| !is_moving(it) && *it != Reply::Error(ReplyError::NotReached)) {
            Some(reply) => return reply,
            None => rest(network, RETRY_PAUSE).await,
        }
    }
}

pub(super) fn end_abandoned(network: &Shared, (node, group, part): Abandoned) -> Task {
    let router = Router::new(network, node);
    Box::pin(async move {
        // If it fails, the leader finds the part again.
        let _is_ended = end_part(&router, group, &part).await;
        router.network.lock().ending.remove(&(group, part.id));
    })
}

async fn rest(network: &Shared, duration: Duration) {
    let until = network.lock().now.after(duration);
    while network.lock().now < until {
        turn().await;
    }
}

/// One incarnation of a node.
#[derive(Clone)]
struct Router {
    network: Shared,
    node: NodeId,
    starts: u32,
}

impl Router {
    fn new(network: &Shared, node: NodeId) -> Self {
        let starts = network.lock().node(node).starts;
        Self { network: network.clone(), node, starts }
    }

    fn is_up(&self) -> bool {
        let network = self.network.lock();
        network.nodes[&self.node].is_up && network.nodes[&self.node].starts == self.starts
    }

    fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.network.lock().node(self.node).leader_of(group)
    }

    /// Sends a batch, and waits for its outcome until it times out or another node leads.
    async fn forward(&self, to: NodeId, group: GroupId, batch: Batch) -> Outcome {
        let (number, deadline) = {
            let mut network = self.network.lock();
            network.last_request += 1;
            let (number, now) = (network.last_request, network.now);
            network.node(self.node).replies.insert(number, None);
            network.node(self.node).request(now, to, Packet::Request(number, group, batch));
            (number, now.after(EXECUTE_TIMEOUT))
        };
        while self.is_up()
            && self.leader_of(group).is_none_or(|it| it == to)
            && self.network.lock().now < deadline
            && self.network.lock().node(self.node).replies[&number].is_none()
        {
            turn().await;
        }
        let outcome = self.network.lock().node(self.node).replies.remove(&number);
        outcome.flatten().filter(|_| self.is_up()).unwrap_or(Err(ExecuteError::Unknown))
    }
}

impl Coordinator for Router {
    type Error = ExecuteError;
    type Patience = Instant;

    const UNKNOWN: ExecuteError = ExecuteError::Unknown;

    fn holder(&self, slot: u16, _: usize) -> GroupId {
        self.network.lock().known.configuration.holder(slot)
    }

    async fn ask(&self, group: GroupId, commands: Batch) -> Outcome {
        let mut deadline = self.patience();
        loop {
            if let Some(leader) = self.leader_of(group).filter(|_| self.is_up()) {
                match self.forward(leader, group, commands.clone()).await {
                    Err(ExecuteError::NoLeader { .. }) => {}
                    outcome => return outcome,
                }
            }
            if !self.wait(&mut deadline).await {
                return Err(ExecuteError::NoLeader { leader: None });
            }
        }
    }

    fn tell(&self, slot: u16, commands: Batch) {
        let router = self.clone();
        self.network.lock().spawned.push(Box::pin(async move {
            // Nothing depends on it.
            let _is_answered = ask_slot(&router, slot, &commands).await;
        }));
    }

    fn patience(&self) -> Instant {
        self.network.lock().now.after(LEADER_WAIT)
    }

    async fn wait(&self, deadline: &mut Instant) -> bool {
        rest(&self.network, RETRY_PAUSE).await;
        self.is_up() && self.network.lock().now < *deadline
    }

    fn unique(&self) -> [u8; 16] {
        let mut id = [0; 16];
        self.network.lock().prng.fill(&mut id);
        id
    }

    fn known(&self) -> Option<Arc<Known>> {
        Some(Arc::clone(&self.network.lock().known))
    }
}

impl shard_core::Router for Router {
    fn slot_of_cursor(&self, _: u64) -> u16 {
        0
    }

    fn observe(&self, _: &Command<'_>) {}
}
