//! MIT 6.5840, lab 4B and 4C: clients read, write, append and compare for three rounds of a second,
//! while servers are partitioned and killed. The history must be linearizable, and logs stay small.

use core::time::Duration;

use raft_sim::checkers::check_history;
use raft_sim::{Cluster, ELECTION_TIMEOUT, LogStore, Scenario};
use sim::NetworkOptions;
use stdx::{LogIndex, NodeId};

const ROUNDS: usize = 3;
/// The original tests' limit on a server's state before it takes a snapshot.
const STATE_BYTES_MAX: u64 = 1_000;
const LOG_BYTES_MAX: u64 = 8 * STATE_BYTES_MAX;
const SNAPSHOT_BYTES_MAX: usize = 500;
/// Entries between snapshots, so that a log has about [`STATE_BYTES_MAX`].
const SNAPSHOT_EVERY: u64 = 15;

/// A test's parameters, as in the original tests' table.
#[derive(Clone, Copy, Debug)]
struct Setup {
    clients: u64,
    servers: u64,
    keys: u8,
    network: NetworkOptions,
    crashes: bool,
    partitions: bool,
    snapshots: bool,
}

const BASIC: Setup = Setup {
    clients: 1,
    servers: 5,
    keys: 5,
    network: NetworkOptions::RELIABLE,
    crashes: false,
    partitions: false,
    snapshots: false,
};

impl Setup {
    const fn clients(mut self, clients: u64) -> Self {
        self.clients = clients;
        self
    }

    const fn unreliable(mut self) -> Self {
        self.network = NetworkOptions::UNRELIABLE;
        self
    }

    const fn crashes(mut self) -> Self {
        self.crashes = true;
        self
    }

    const fn partitions(mut self) -> Self {
        self.partitions = true;
        self
    }

    const fn snapshots(mut self) -> Self {
        self.snapshots = true;
        self
    }

    /// Fifteen clients, seven servers, a hundred keys.
    const fn linearizable(mut self) -> Self {
        (self.clients, self.servers, self.keys) = (15, 7, 100);
        self
    }

    fn story(self, seed: u64) -> Scenario {
        let mut options = Scenario::options(self.servers, self.network);
        options.clients = self.clients;
        options.keys = self.keys;
        options.read_percent = 40;
        options.think_max = Duration::from_millis(5);
        options.patience = Duration::from_secs(2);
        options.snapshot_every = self.snapshots.then_some(SNAPSHOT_EVERY);
        let mut story = Scenario::with_options(seed, &options);
        story.one_leader();
        story
    }

    fn run(self, seed: u64) {
        let mut story = self.story(seed);
        begin(&mut story);
        for _ in 0..ROUNDS {
            if self.partitions {
                split(&mut story);
            }
            story.run(Duration::from_secs(1));
            story.cluster.world.network_mut().heal();
            if self.crashes {
                let nodes = story.nodes();
                nodes.iter().for_each(|id| story.crash(*id));
                story.run(ELECTION_TIMEOUT);
                nodes.iter().for_each(|id| story.start(*id));
            }
            serves_again(&mut story);
            if self.snapshots {
                check_log_bytes(&mut story);
            }
        }
        let Cluster { world, clients, .. } = &mut story.cluster;
        let served = clients.served();
        assert!(served.writes > 20, "{served}");
        let checked = check_history(clients.end(world));
        checked.expect("all answers fit one order");
        if !self.snapshots {
            let bases = story.cluster.world.processes();
            let mut bases = bases.map(|(_, node)| node.raft().base().index);
            assert!(bases.all(|base| base == LogIndex::ZERO), "a snapshot");
        }
    }
}

fn begin(story: &mut Scenario) {
    let Cluster { world, clients, .. } = &mut story.cluster;
    clients.begin(world);
}

/// Partitions the servers into two sides.
fn split(story: &mut Scenario) {
    let all = story.nodes();
    let nodes = all.iter().copied();
    let (one, other): (Vec<NodeId>, Vec<_>) = nodes.partition(|_| story.prng.chance(1, 2));
    let network = story.cluster.world.network_mut();
    network.partition(&[&one, &other], &all);
}

/// Asserts that writes are acknowledged again within ten seconds.
fn serves_again(story: &mut Scenario) {
    let before = story.cluster.clients.served().writes;
    for _ in 0..100 {
        if story.cluster.clients.served().writes > before + 5 {
            return;
        }
        story.run(Duration::from_millis(100));
    }
    panic!("no client is served any more");
}

fn check_log_bytes(story: &mut Scenario) {
    for id in story.nodes() {
        let disk = story.cluster.world.disk(id);
        let bytes = LogStore::bytes(disk.expect("every server has a disk"));
        assert!(bytes <= LOG_BYTES_MAX, "{id}'s log has {bytes} bytes");
    }
}

/// A thousand sequential writes from one client.
fn speed(setup: Setup, seed: u64) {
    const WRITES: u64 = 1_000;
    /// 33.3 ms per write.
    const SPAN_MAX: Duration = Duration::from_millis(33_300);
    let mut options = Scenario::options(3, NetworkOptions::RELIABLE);
    options.clients = 1;
    options.read_percent = 0;
    options.think_max = Duration::from_micros(20);
    options.snapshot_every = setup.snapshots.then_some(SNAPSHOT_EVERY);
    let mut story = Scenario::with_options(seed, &options);
    story.one_leader();
    begin(&mut story);
    let began = story.cluster.world.now();
    while story.cluster.clients.served().writes < WRITES {
        story.run(Duration::from_millis(100));
        let took = story.cluster.world.now().since(began);
        assert!(took < SPAN_MAX, "{}", story.cluster.clients.served());
    }
}

#[test]
fn test_basic_4b() {
    BASIC.run(0x4b01);
}

#[test]
fn test_speed_4b() {
    speed(BASIC, 0x4b02);
}

#[test]
fn test_concurrent_4b() {
    BASIC.clients(5).run(0x4b03);
}

#[test]
fn test_unreliable_4b() {
    BASIC.clients(5).unreliable().run(0x4b04);
}

/// The minority serves neither writes nor reads, but does within 3 s after the partition heals.
#[test]
fn test_one_partition_4b() {
    let mut story = BASIC.unreliable().story(0x4b05);
    let first = story.draw(8);
    story.one(&first, 5);
    let leader = story.one_leader();
    let all = story.nodes();
    let minority = [leader, story.after(leader, 1)];
    let majority: Vec<_> = all.iter().copied().filter(|id| !minority.contains(id)).collect();
    let network = story.cluster.world.network_mut();
    network.partition(&[&minority, &majority], &all);

    let lost = story.draw(8);
    let (index, _) = story.propose(leader, &lost).expect("it leads");
    story.run(ELECTION_TIMEOUT);
    let read = |story: &mut Scenario| {
        let read = story.cluster.act(leader, |node, context| node.read_alone(context, 0));
        read.expect("it runs")
    };
    assert_eq!(read(&mut story), None, "its lease is over");
    let second = story.draw(8);
    story.one(&second, 3);
    story.run(Duration::from_secs(1));
    assert_ne!(story.committed(index).1, Some(lost), "committed by two of five");
    assert_eq!(read(&mut story), None);

    story.cluster.world.network_mut().heal();
    let healed = story.cluster.world.now();
    let third = story.draw(8);
    story.one(&third, 5);
    let took = story.cluster.world.now().since(healed);
    assert!(took <= Duration::from_secs(3), "{took:?}");
}

#[test]
fn test_many_partitions_one_client_4b() {
    BASIC.partitions().run(0x4b06);
}

#[test]
fn test_many_partitions_many_clients_4b() {
    BASIC.clients(5).partitions().run(0x4b07);
}

#[test]
fn test_persist_one_client_4b() {
    BASIC.crashes().run(0x4b08);
}

#[test]
fn test_persist_concurrent_4b() {
    BASIC.clients(5).crashes().run(0x4b09);
}

#[test]
fn test_persist_concurrent_unreliable_4b() {
    BASIC.clients(5).unreliable().crashes().run(0x4b10);
}

#[test]
fn test_persist_partition_4b() {
    BASIC.clients(5).crashes().partitions().run(0x4b11);
}

#[test]
fn test_persist_partition_unreliable_4b() {
    let setup = BASIC.clients(5).unreliable();
    setup.crashes().partitions().run(0x4b12);
}

#[test]
fn test_persist_partition_unreliable_linearizable_4b() {
    let setup = BASIC.linearizable().unreliable();
    setup.crashes().partitions().run(0x4b13);
}

/// A server that missed fifty writes catches up by snapshot, because the other logs are compacted.
#[test]
fn test_snapshot_rpc_4c() {
    let mut options = Scenario::options(3, NetworkOptions::RELIABLE);
    options.snapshot_every = Some(SNAPSHOT_EVERY);
    let mut story = Scenario::with_options(0x4c01, &options);
    let leader = story.one_leader();
    let late = story.after(leader, 1);
    story.disconnect(late);
    for _ in 0..50 {
        let bytes = story.draw(8);
        story.one(&bytes, 2);
    }
    story.run(ELECTION_TIMEOUT);
    check_log_bytes(&mut story);
    let applied = |story: &Scenario, id| {
        let node = story.cluster.world.process(id).expect("it runs");
        (node.raft().base().index, node.machine().base.index)
    };
    let missed = applied(&story, late).1;
    assert!(applied(&story, leader).0 > missed, "its log has all of it");
    story.connect(late);
    story.disconnect(story.after(leader, 2));
    let bytes = story.draw(8);
    story.one(&bytes, 2);
    assert!(applied(&story, late).0 > missed, "it had no snapshot");
    story.connect(story.after(leader, 2));
    let bytes = story.draw(8);
    story.one(&bytes, 3);
}

#[test]
fn test_snapshot_size_4c() {
    let mut setup = BASIC.snapshots();
    (setup.servers, setup.keys) = (3, 1);
    let mut story = setup.story(0x4c02);
    begin(&mut story);
    while story.cluster.clients.served().writes < 200 {
        story.run(Duration::from_millis(100));
    }
    check_log_bytes(&mut story);
    for (id, node) in story.cluster.world.processes() {
        let bytes = node.machine().encode().len();
        assert!(bytes <= SNAPSHOT_BYTES_MAX, "{id}'s snapshot has {bytes} bytes");
        assert!(node.raft().base().index > LogIndex::ZERO, "{id} has none");
    }
}

#[test]
fn test_speed_4c() {
    speed(BASIC.snapshots(), 0x4c03);
}

#[test]
fn test_snapshot_recover_4c() {
    BASIC.crashes().snapshots().run(0x4c04);
}

#[test]
fn test_snapshot_recover_many_clients_4c() {
    BASIC.clients(20).crashes().snapshots().run(0x4c05);
}

#[test]
fn test_snapshot_unreliable_4c() {
    BASIC.clients(5).unreliable().snapshots().run(0x4c06);
}

#[test]
fn test_snapshot_unreliable_recover_4c() {
    let setup = BASIC.clients(5).unreliable();
    setup.crashes().snapshots().run(0x4c07);
}

#[test]
fn test_snapshot_unreliable_recover_concurrent_partition_4c() {
    let setup = BASIC.clients(5).unreliable();
    setup.crashes().partitions().snapshots().run(0x4c08);
}

#[test]
fn test_snapshot_unreliable_recover_concurrent_partition_linearizable_4c() {
    let setup = BASIC.linearizable().unreliable();
    setup.crashes().partitions().snapshots().run(0x4c09);
}
