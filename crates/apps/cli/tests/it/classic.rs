//! The graded scenarios of the leader lease assignment that this database descends from, on five
//! processes, with its file layout, trace, client call and lease rule.
//!
//! Each test has a separate thread for connections, because it also blocks on processes, and a
//! stopping node waits for its clients to disconnect.

use std::fs;
use std::time::Instant;

use kv_proto::classic::v1::classic_client::ClassicClient;
use kv_proto::classic::v1::{ServeClientArgs, ServeClientReply};
use tonic::transport::Endpoint;

use crate::cluster::{Cluster, DEADLINE, run, wait_until};

const ELECTION: &str = "election timer timed out, Starting election.";
const LEADS: &str = "became the leader for term";
const HEARTBEAT: &str = "sending heartbeat & Renewing Lease";

/// Five nodes with a given lease duration, and the leader's index.
struct Five {
    cluster: Cluster,
    leader: usize,
    _directory: tempfile::TempDir,
}

impl Five {
    async fn start(lease: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let args = ["--log-format=text", "--trace-file=dump.txt"];
        let cluster = Cluster::start_with(directory.path(), 5, &args);
        let endpoints = cluster.endpoints();
        let set = ["cluster", "lease", "set", "wait-out", "--length", lease];
        let set = run(&[&set[..], &["--endpoint", &endpoints]].concat());
        assert!(set.status.success(), "{set:?}");
        let leader = cluster.leader().await.expect("all nodes serve");
        let five = Self { cluster, leader, _directory: directory };
        let renewed = five.count(leader, HEARTBEAT);
        wait_until("the lease", || five.count(leader, HEARTBEAT) > renewed + 1);
        five
    }

    fn followers(&self) -> Vec<usize> {
        let is_follower = |at: &usize| *at != self.leader;
        (0..self.cluster.len()).filter(is_follower).collect()
    }

    /// The lines of a node's file; empty if it does not exist yet.
    fn lines(&self, at: usize, name: &str) -> Vec<String> {
        let text = fs::read_to_string(self.cluster.data_dir(at).join(name));
        let text = text.unwrap_or_default();
        text.lines().map(ToOwned::to_owned).collect()
    }

    /// Counts the lines of a node's trace that contain `words`.
    fn count(&self, at: usize, words: &str) -> usize {
        let lines = self.lines(at, "dump.txt");
        lines.iter().filter(|line| line.contains(words)).count()
    }

    /// Waits until a node's trace has exactly this line.
    fn expect_dumped(&self, at: usize, line: &str) {
        wait_until(line, || self.lines(at, "dump.txt").iter().any(|it| it == line));
    }

    /// Waits until every node's log ends with these operations, in this order.
    fn expect_logged(&self, operations: &[&str]) {
        for at in 0..self.cluster.len() {
            let mut shown = Vec::new();
            let mut found = || {
                shown = self.lines(at, "logs.txt");
                let sets = shown.iter().filter(|line| line.starts_with("SET "));
                // Each operation is followed by its term.
                let sets = sets.filter_map(|line| line.split(" #").next()?.rsplit_once(' '));
                let sets: Vec<_> = sets.map(|(operation, _)| operation).collect();
                sets.ends_with(operations)
            };
            wait_until(&format!("{operations:?} in the log of {}", at + 1), &mut found);
        }
    }

    /// Asks one node once. Returns `None` if it is down or unavailable.
    async fn ask(&self, at: usize, request: &str) -> Option<ServeClientReply> {
        let address = format!("http://{}", self.cluster.grpc(at));
        let channel = Endpoint::from_shared(address).expect("an address");
        let mut client = ClassicClient::new(channel.connect().await.ok()?);
        let request = ServeClientArgs { request: request.to_owned() };
        match client.serve_client(request).await {
            // A restarted node refuses all clients until a leader confirms that there are no users.
            Err(status) if status.code() == tonic::Code::Unavailable => None,
            reply => Some(reply.expect("the request is understood").into_inner()),
        }
    }

    /// As the original's client: follows leader hints until the request succeeds.
    async fn done(&mut self, request: &str) -> String {
        let deadline = Instant::now() + DEADLINE;
        let mut at = self.leader;
        loop {
            assert!(Instant::now() < deadline, "in vain: {request}");
            let reply = self.ask(at, request).await.unwrap_or_default();
            if reply.success {
                assert_eq!(reply.leader_id, (at + 1).to_string());
                self.leader = at;
                return reply.data;
            }
            let named = reply.leader_id.parse::<usize>().ok();
            let next = named.filter(|&id| id != at + 1 && self.cluster.runs(id - 1));
            at = next.map_or((at + 1) % self.cluster.len(), |id| id - 1);
            // There may be no leader for a while, and no event announces the next one.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    /// Writes and reads back some keys.
    async fn set_and_get(&mut self, sets: &[&str]) {
        for set in sets {
            assert_eq!(self.done(set).await, "SUCCESS");
        }
        for set in sets {
            let (key, value) = set[4..].split_once(' ').unwrap();
            assert_eq!(self.done(&format!("GET {key}")).await, value);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scenario_0_a_leader_is_elected_and_its_no_op_is_in_every_log() {
    let five = Five::start("2s").await;
    let (id, term) = {
        let statuses = five.cluster.statuses().await;
        let leader = statuses[five.leader].as_ref().unwrap();
        (leader.node_id, leader.term)
    };
    five.expect_dumped(five.leader, &format!("Node {id} {LEADS} {term}."));
    let noop = format!("NO-OP {term} #");
    for at in 0..5 {
        wait_until("the NO-OP", || {
            five.lines(at, "logs.txt").iter().any(|line| line.starts_with(&noop))
        });
        wait_until("its commit", || {
            let metadata = five.lines(at, "metadata.txt");
            let [commit, newest, ..] = &*metadata else {
                return false;
            };
            let commit = commit.strip_prefix("commit length ");
            commit.is_some_and(|length| !length.starts_with('0'))
                && *newest == format!("term {term}")
        });
        let role = if at == five.leader { "leader" } else { "follower" };
        let node = at + 1;
        five.expect_dumped(
            at,
            &format!("Node {node} ({role}) committed the entry NO-OP to the state machine."),
        );
    }
    let vote = format!("Vote granted for Node {id} in term {term}.");
    let votes = five.followers().into_iter();
    let votes = votes.filter(|&at| five.count(at, &vote) == 1).count();
    assert!(votes >= 2, "{votes} of 4 voted for the leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scenario_1_sets_are_in_every_log_and_gets_cost_no_heartbeat() {
    let mut five = Five::start("2s").await;
    let sets = ["SET name1 Jaggu", "SET name2 Raju", "SET name3 two words"];
    five.set_and_get(&sets).await;
    five.expect_logged(&sets);
    assert_eq!(five.done("GET nobody").await, "");
    // Heartbeats are periodic, ten a second. Without a lease, each read would add one.
    let (began, before) = (Instant::now(), five.count(five.leader, HEARTBEAT));
    for _ in 0..200 {
        assert_eq!(five.done("GET name1").await, "Jaggu");
    }
    let heartbeats = five.count(five.leader, HEARTBEAT) - before;
    let periodic = usize::try_from(began.elapsed().as_millis() / 100).unwrap();
    assert!(heartbeats < periodic + 50, "{heartbeats} heartbeats for 200 reads");

    let (leader, follower) = (five.leader + 1, five.followers()[0]);
    for line in [
        format!("Node {leader} (leader) received an SET name1 Jaggu request."),
        format!("Node {leader} (leader) received an GET name1 request."),
        format!("Node {leader} (leader) committed the entry SET name1 Jaggu to the state machine."),
    ] {
        five.expect_dumped(five.leader, &line);
    }
    let node = follower + 1;
    for line in [
        format!("Node {node} accepted AppendEntries RPC from {leader}."),
        format!("Node {node} (follower) committed the entry SET name1 Jaggu to the state machine."),
    ] {
        five.expect_dumped(follower, &line);
    }
    // Any other node names the leader instead.
    let reply = five.ask(follower, "GET name1").await.unwrap();
    assert_eq!((reply.success, reply.leader_id), (false, leader.to_string()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scenario_2_followers_that_were_killed_catch_up() {
    let mut five = Five::start("2s").await;
    let (one, other) = (five.followers()[0], five.followers()[2]);
    five.cluster.kill_node(one);
    five.cluster.interrupt_node(other);
    let leader = five.leader;
    let sets = ["SET a 1", "SET b 2", "SET a 3"];
    five.set_and_get(&sets[..2]).await;
    assert_eq!(five.done(sets[2]).await, "SUCCESS");
    assert_eq!(five.done("GET a").await, "3");
    assert_eq!(five.leader, leader, "a majority is enough");
    let lost = format!("Error occurred while sending RPC to Node {}.", one + 1);
    five.expect_dumped(leader, &lost);
    five.cluster.start_node(one);
    five.cluster.start_node(other);
    five.expect_logged(&sets);
    five.cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scenario_3_a_killed_leader_is_replaced_and_follows_when_it_is_back() {
    let mut five = Five::start("4s").await;
    five.set_and_get(&["SET a 1", "SET b 2"]).await;
    let first = five.leader;
    five.cluster.kill_node(first);
    five.set_and_get(&["SET a 3", "SET c 4"]).await;
    let second = five.leader;
    assert_ne!(second, first);
    five.expect_dumped(second, "New Leader waiting for Old Leader Lease to timeout.");
    let leads = five.count(first, LEADS);
    five.cluster.start_node(first);
    let all = ["SET a 1", "SET b 2", "SET a 3", "SET c 4", "SET d 5", "SET e 6"];
    five.expect_logged(&all[..4]);
    assert_eq!(five.done("GET b").await, "2");
    assert_eq!(five.leader, second, "it leads on");
    assert_eq!(five.count(first, LEADS), leads, "the first one follows");

    // The same with Ctrl-C, which transfers leadership.
    five.cluster.interrupt_node(second);
    five.set_and_get(&all[4..]).await;
    assert_ne!(five.leader, second);
    five.cluster.start_node(second);
    five.expect_logged(&all);
    five.cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scenario_4_a_leader_without_a_majority_serves_until_its_lease_ends() {
    let mut five = Five::start("4s").await;
    five.set_and_get(&["SET a 1"]).await;
    let leader = five.leader;
    for at in five.followers().into_iter().take(3) {
        five.cluster.kill_node(at);
    }
    let reply = five.ask(leader, "GET a").await.unwrap();
    assert_eq!((reply.success, &*reply.data), (true, "1"));
    let id = leader + 1;
    five.expect_dumped(leader, &format!("Leader {id} lease renewal failed. Stepping Down."));
    five.expect_dumped(leader, &format!("{id} Stepping down"));
    let reply = five.ask(leader, "GET a").await.unwrap();
    assert_eq!((reply.success, &*reply.leader_id), (false, "NULL"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn scenario_5_two_followers_alone_elect_no_leader_and_serve_nothing() {
    let mut five = Five::start("2s").await;
    five.set_and_get(&["SET a 1"]).await;
    let followers = five.followers();
    let (dead, left) = followers.split_at(2);
    let occurrences =
        |five: &Five, words| left.iter().map(|&at| five.count(at, words)).sum::<usize>();
    let (leads, elections) = (occurrences(&five, LEADS), occurrences(&five, ELECTION));
    // The leader stops last, so there is a majority until then.
    five.cluster.interrupt_node(dead[0]);
    five.cluster.kill_node(dead[1]);
    five.cluster.kill_node(five.leader);
    wait_until("an election", || occurrences(&five, ELECTION) > elections);
    for &at in left {
        for request in ["GET a", "SET a 2"] {
            let reply = five.ask(at, request).await.unwrap();
            assert_eq!((reply.success, &*reply.data), (false, "FAIL"), "{request}");
        }
    }
    assert_eq!(occurrences(&five, LEADS), leads, "no leader was elected");
}
