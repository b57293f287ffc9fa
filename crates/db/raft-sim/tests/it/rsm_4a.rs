//! MIT 6.5840, lab 4A: a replicated state machine. A command is submitted to one server, which
//! learns its outcome.

use core::time::Duration;

use bytes::Bytes;
use raft_sim::{Command, ELECTION_TIMEOUT, LogStore, Scenario};
use sim::NetworkOptions;
use sim::linear::Operation;
use stdx::NodeId;

/// Like the original's counter: each command appends one byte to a value.
const COUNTER: u8 = 0;

/// A scenario, and the number of commands submitted in it.
struct Counter {
    story: Scenario,
    submitted: u64,
}

impl Counter {
    fn new(seed: u64, snapshot_every: Option<u64>) -> Self {
        let mut options = Scenario::options(3, NetworkOptions::RELIABLE);
        options.snapshot_every = snapshot_every;
        let mut story = Scenario::with_options(seed, &options);
        story.one_leader();
        let submitted = 0;
        Self { story, submitted }
    }

    fn leader(&self) -> NodeId {
        self.story.cluster.leader().expect("there is a leader")
    }

    /// Submits a command. Returns true if the server accepted it.
    fn submit(&mut self, id: NodeId) -> bool {
        self.submitted += 1;
        let command = Command {
            number: self.submitted,
            key: COUNTER,
            operation: Operation::Append(Bytes::from_static(b"+")),
        };
        let taken = self
            .story
            .cluster
            .act(id, |node, context| node.submit(context, command.number, command.batch()));
        taken.unwrap_or(false)
    }

    /// Advances time until the counter has reached `count` on `servers` servers.
    fn reach(&mut self, count: usize, servers: usize) {
        for _ in 0..500 {
            let counts = self.counts();
            assert!(counts.iter().all(|it| *it <= count), "{counts:?}");
            if counts.iter().filter(|it| **it == count).count() >= servers {
                return;
            }
            self.story.run(Duration::from_millis(20));
        }
        panic!("not {count} at {servers} servers: {:?}", self.counts());
    }

    fn counts(&self) -> Vec<usize> {
        let nodes = self.story.cluster.world.processes();
        let counts = nodes.map(|(_, node)| node.machine().read(COUNTER));
        counts.map(|value| value.map_or(0, |value| value.len())).collect()
    }

    /// Submits commands one after another, each after the last one was executed.
    fn count_on(&mut self, commands: usize) {
        for _ in 0..commands {
            let before = self.counts().into_iter().max().unwrap_or(0);
            let leader = self.leader();
            assert!(self.submit(leader));
            self.reach(before + 1, 1);
        }
    }

    fn restart_all(&mut self) {
        let nodes = self.story.nodes();
        nodes.iter().for_each(|id| self.story.crash(*id));
        nodes.iter().for_each(|id| self.story.start(*id));
        self.story.one_leader();
    }
}

#[test]
fn test_basic_4a() {
    let mut counter = Counter::new(0x4a01, None);
    counter.count_on(10);
    counter.reach(10, 3);
}

#[test]
fn test_concurrent_4a() {
    let mut counter = Counter::new(0x4a02, None);
    let leader = counter.leader();
    for _ in 0..50 {
        assert!(counter.submit(leader));
    }
    counter.reach(50, 3);
}

#[test]
fn test_leader_failure_4a() {
    let mut counter = Counter::new(0x4a03, None);
    counter.count_on(1);
    counter.reach(1, 3);
    let old = counter.leader();
    counter.story.disconnect(old);
    let new = counter.story.one_leader();
    assert_ne!(new, old);
    assert!(counter.submit(new));
    counter.reach(2, 2);
    counter.story.connect(old);
    counter.reach(2, 3);
}

#[test]
fn test_leader_partition_4a() {
    let mut counter = Counter::new(0x4a04, None);
    counter.count_on(1);
    counter.reach(1, 3);
    let old = counter.leader();
    counter.story.disconnect(old);
    let taken = (0..100).filter(|_| counter.submit(old)).count();
    assert_eq!(taken, 100, "it still leads");
    let new = counter.story.one_leader();
    assert!(counter.submit(new));
    counter.story.run(Duration::from_secs(1));
    assert_eq!(counter.counts().into_iter().max(), Some(2), "only the new leader's");

    counter.story.connect(old);
    counter.story.run(Duration::from_secs(1));
    let node = counter.story.cluster.world.process(old).expect("it runs");
    assert!(!node.has_proposals(), "all 100 have ended within 1 s");
    counter.count_on(1);
    counter.reach(3, 3);
}

#[test]
fn test_restart_replay_4a() {
    let mut counter = Counter::new(0x4a05, None);
    counter.count_on(100);
    counter.reach(100, 3);
    counter.restart_all();
    counter.count_on(1);
    counter.reach(101, 3);
}

#[test]
fn test_restart_submit_4a() {
    let mut counter = Counter::new(0x4a06, None);
    counter.count_on(100);
    counter.reach(100, 3);
    counter.restart_all();
    let leader = counter.leader();
    for _ in 0..50 {
        assert!(counter.submit(leader));
    }
    counter.reach(150, 3);
    counter.restart_all();
    counter.count_on(1);
    counter.reach(151, 3);
}

#[test]
fn test_snapshot_4c() {
    const STATE_BYTES_MAX: u64 = 1_000;
    let mut counter = Counter::new(0x4c00, Some(10));
    counter.count_on(100);
    counter.reach(100, 3);
    counter.story.run(ELECTION_TIMEOUT);
    for id in counter.story.nodes() {
        let disk = counter.story.cluster.world.disk(id);
        let bytes = LogStore::bytes(disk.expect("every server has a disk"));
        assert!(bytes <= 2 * STATE_BYTES_MAX, "{id}'s log has {bytes} bytes");
    }
    counter.restart_all();
    counter.count_on(1);
    counter.reach(101, 3);
}
