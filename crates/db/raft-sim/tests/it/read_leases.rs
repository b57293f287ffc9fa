//! Read leases (the policy `everywhere`): scenarios, random runs, planted bugs and exploration.

use core::time::Duration;

use raft::{
    Config, Lease, LeaseClock, LeasePolicy, MembershipChange, PlantedBug, Raft, ReadLeaseMessage,
};
use raft_sim::{
    ExploreOptions, Options, SYSTEM_KINDS, Scenario, Served, explore_read_leases, node_id,
    operations, run,
};
use sim::{NetworkOptions, Weights};
use stdx::{LogIndex, NodeId};

const LENGTH: Duration = Duration::from_secs(2);
const LOG: LeasePolicy = log(LENGTH);
const TICK: Duration = Duration::from_millis(10);

const fn log(duration: Duration) -> LeasePolicy {
    let drift_ppm = 500;
    let lease = Lease { duration, drift_ppm };
    LeasePolicy::Log(lease, LeaseClock::Drift)
}

fn raft(story: &Scenario, id: NodeId) -> &Raft {
    story.cluster.world.process(id).expect("it runs").raft()
}

/// Whether a node serves a read without a message.
fn serves(story: &mut Scenario, id: NodeId) -> bool {
    let read = story.cluster.act(id, |node, at| node.read_alone(at, 0));
    read.flatten().is_some()
}

/// Three nodes that all serve reads: the leader, then the holders.
fn three_holders(quiesces: bool) -> (Scenario, [NodeId; 3]) {
    let options =
        Options { lease_policy: LOG, quiesces, ..Scenario::options(3, NetworkOptions::RELIABLE) };
    let mut story = Scenario::with_options(1, &options.with_holders((0..3).map(node_id)));
    let leader = story.one_leader();
    let nodes = [0, 1, 2].map(|distance| story.after(leader, distance));
    time_until(&mut story, |story| nodes.iter().all(|id| serves(story, *id)));
    (story, nodes)
}

fn time_until(story: &mut Scenario, mut is_done: impl FnMut(&mut Scenario) -> bool) -> Duration {
    let start = story.cluster.world.now();
    while !is_done(story) {
        story.run(TICK);
        assert!(story.cluster.world.now().since(start) < 10 * LENGTH);
    }
    story.cluster.world.now().since(start)
}

fn write_time(story: &mut Scenario, leader: NodeId) -> Duration {
    let (index, _) = story.propose(leader, &"x".into()).expect("it leads");
    time_until(story, |story| raft(story, leader).committed() >= index)
}

#[test]
fn holders_serve_without_a_gap_and_keep_their_group_awake() {
    let (mut story, [_, holder, _]) = three_holders(true);
    for _ in 0..200 {
        story.run(5 * TICK);
        assert!(serves(&mut story, holder));
    }
}

#[test]
fn an_idle_group_quiesces_and_a_read_brings_its_leases_back() {
    let (mut story, [leader, holder, _]) = three_holders(true);
    story.run(3 * LENGTH);
    assert!(raft(&story, leader).is_quiesced() && !serves(&mut story, holder));
    story.cluster.act(holder, |node, at| node.read(at, 0));
    assert!(time_until(&mut story, |story| serves(story, holder)) <= 30 * TICK);
}

#[test]
fn a_partitioned_holder_delays_writes_once_and_returns_by_itself() {
    let (mut story, [leader, lost, other]) = three_holders(false);
    story.disconnect(lost);
    let delay = write_time(&mut story, leader);
    assert!(LENGTH / 4 < delay && delay <= LENGTH / 2 + TICK, "{delay:?}");
    assert!(!serves(&mut story, lost));
    assert!(write_time(&mut story, leader) <= 2 * TICK);
    story.run(LENGTH);
    assert_eq!(raft(&story, leader).read_lease_holders(), [other]);
    story.connect(lost);
    time_until(&mut story, |story| serves(story, lost));
}

#[test]
fn a_slow_holder_loses_its_lease_until_it_keeps_up() {
    let (mut story, [leader, slow, other]) = three_holders(false);
    let set_distance = |story: &mut Scenario, one_way| {
        let network = story.cluster.world.network_mut();
        network.set_distance(leader, slow, one_way);
    };
    // Near enough to renew its lease in time.
    set_distance(&mut story, LENGTH / 6);
    for _ in 0..3 {
        assert!(write_time(&mut story, leader) <= LENGTH / 2 + TICK);
    }
    for _ in 0..50 {
        assert!(write_time(&mut story, leader) <= 2 * TICK);
        assert_eq!(raft(&story, leader).read_lease_holders(), [other]);
        story.run(20 * TICK);
    }
    set_distance(&mut story, Duration::ZERO);
    time_until(&mut story, |story| serves(story, slow));
}

#[test]
fn a_transfer_revokes_leases_instead_of_waiting_for_them() {
    let (mut story, [leader, target, other]) = three_holders(false);
    let to = Some(target);
    let is_taken = story.cluster.act(leader, |node, at| node.transfer(at, to));
    assert_eq!(is_taken, Some(true));
    let all_serve = |story: &mut Scenario| {
        story.cluster.leader() == Some(target) && serves(story, leader) && serves(story, other)
    };
    assert!(time_until(&mut story, all_serve) <= 20 * TICK);
}

#[test]
fn a_transfer_goes_ahead_when_a_holder_is_gone() {
    let (mut story, [leader, target, lost]) = three_holders(false);
    story.disconnect(lost);
    story.cluster.act(leader, |node, at| node.transfer(at, Some(target)));
    let leads = |story: &mut Scenario| story.cluster.leader() == Some(target);
    assert!(time_until(&mut story, leads) < Duration::from_millis(800));
    write_time(&mut story, target);
    assert!(!serves(&mut story, lost));
}

#[test]
fn removing_a_holder_does_not_wait_for_its_lease() {
    let (mut story, [leader, removed, _]) = three_holders(false);
    let change = MembershipChange::Remove(removed);
    assert!(operations::propose_change(&mut story.cluster, leader, &change));
    story.run(5 * TICK);
    assert!(write_time(&mut story, leader) <= 2 * TICK);
    assert!(!serves(&mut story, removed));
}

#[test]
fn a_holder_that_returns_its_lease_before_it_stops_delays_no_write() {
    let (mut story, [leader, stopping, other]) = three_holders(false);
    story.cluster.act(stopping, |node, at| {
        node.input(at, |raft, _| raft.want_read_lease(false));
    });
    assert!(!serves(&mut story, stopping));
    let is_returned = |story: &mut Scenario| raft(story, leader).read_lease_holders() == [other];
    assert!(time_until(&mut story, is_returned) <= TICK);
    story.crash(stopping);
    assert!(write_time(&mut story, leader) <= 2 * TICK);
}

#[test]
fn a_restarted_holder_serves_only_under_a_new_lease() {
    let (mut story, [leader, holder, _]) = three_holders(false);
    story.restart(holder);
    story.disconnect(holder);
    assert!(!serves(&mut story, holder));
    write_time(&mut story, leader);
    let committed = raft(&story, leader).committed();
    story.connect(holder);
    time_until(&mut story, |story| serves(story, holder));
    assert!(raft(&story, holder).applied() >= committed);
}

#[test]
fn a_sole_voter_that_restarts_waits_for_the_leases_that_it_forgot() {
    let (mut story, [leader, holder, other]) = three_holders(false);
    for id in [holder, other] {
        change(&mut story, leader, &MembershipChange::Demote(id));
        story.run(20 * TICK);
    }
    time_until(&mut story, |story| serves(story, holder));
    story.disconnect(holder);
    story.restart(leader);
    time_until(&mut story, |story| story.cluster.leader() == Some(leader));
    let (index, _) = story.propose(leader, &"x".into()).expect("it leads");
    let is_committed = |story: &mut Scenario| raft(story, leader).committed() >= index;
    let is_over = |story: &mut Scenario| {
        let lease = raft(story, holder).read_lease();
        let now = story.cluster.act(holder, |_, at| at.now).expect("it runs");
        lease.is_none_or(|lease| lease.until <= now)
    };
    assert!(!is_over(&mut story));
    time_until(&mut story, is_committed);
    assert!(is_over(&mut story));
}

#[test]
fn drawn_runs_pass() {
    let mut total = Served::default();
    // 0x57d has too many writes without a reply for a search that has no witness. In 0xe5a5 the
    // network duplicates the requests of a follower that pulls a snapshot.
    for seed in (0..24).chain([0x57d, 0xe5a5]) {
        match run(seed, &Options::draw_everywhere(seed)) {
            Ok(summary) => total.add(summary.served),
            Err(failure) => panic!("{failure}"),
        }
    }
    assert!(total.writes > 500 && total.inherited_reads > 1_000, "{total}");
}

/// Five holders with short elections and long leases, under these faults.
fn aimed(seed: u64, faults: &[(&'static str, u64)]) -> Options {
    let none = Weights::none(&SYSTEM_KINDS);
    let options = Options {
        raft: Config {
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(250),
            heartbeat_interval: Duration::from_millis(40),
            lease: None,
            ..Config::default()
        },
        lease_policy: log(Duration::from_secs(1)),
        clients: 2,
        readers: 4,
        keys: 2,
        read_percent: 20,
        think_max: Duration::from_millis(40),
        fault_gap: Duration::from_millis(400),
        safety: Duration::from_secs(4),
        heal_quorum_only: false,
        core_checks: false,
        weights: faults.iter().fold(none, |all, (kind, weight)| all.with(kind, *weight)),
        ..Scenario::options(5, NetworkOptions::RELIABLE)
    };
    let mut options = options.with_holders((0..5).map(node_id));
    options.network.ordered = seed.is_multiple_of(2);
    options
}

/// A bug must cause a stale read within `SEEDS` runs, and that run must pass without it.
#[expect(clippy::print_stdout, reason = "shows how soon each bug is found")]
fn hunt(bug: PlantedBug, faults: &[(&'static str, u64)], aim: fn(&mut Options)) {
    const SEEDS: u64 = 60;
    let violation = |seed, planted| {
        let mut options = aimed(seed, faults);
        aim(&mut options);
        options.raft.planted = planted;
        run(seed, &options).err().map(|failure| failure.violation)
    };
    let found = (0..SEEDS).find_map(|seed| Some((seed, violation(seed, Some(bug))?)));
    let (seed, found) = found.unwrap_or_else(|| panic!("{bug:?} was not found"));
    println!("{bug:?}: seed {seed}");
    let is_stale = ["lease_reads", "linearizable"].contains(&found.property);
    assert!(is_stale, "{found:?}");
    assert_eq!(violation(seed, None), None);
}

#[test]
fn commit_skips_holders() {
    hunt(PlantedBug::CommitSkipsHolders, &[("isolate", 1)], |_| {});
}

#[test]
fn in_flight_ignored() {
    hunt(PlantedBug::InFlightIgnored, &[("isolate", 1)], |options| {
        options.raft.commit_notice_delay = TICK;
    });
}

#[test]
fn read_lease_below_floor() {
    let bug = PlantedBug::ReadLeaseBelowFloor;
    hunt(bug, &[("isolate", 1)], |options| {
        options.network = NetworkOptions::UNRELIABLE;
        options.think_max = TICK;
    });
}

#[test]
fn read_lease_outlasts_leader() {
    let bug = PlantedBug::ReadLeaseOutlastsLeader;
    hunt(bug, &[("split", 1)], |options| {
        options.fault_gap = Duration::from_secs(1);
    });
}

#[test]
fn read_lease_kept_on_transfer() {
    let faults = [("transfer", 1), ("isolate", 1)];
    hunt(PlantedBug::ReadLeaseKeptOnTransfer, &faults, |options| {
        options.read_percent = 90;
        options.fault_gap = 10 * TICK;
    });
}

/// Runs a scenario that ends with a committed write which a holder lacks. That holder must still
/// serve with the bug, and must not without it.
fn expose(bug: PlantedBug, scenario: fn(&mut Scenario, NodeId, NodeId)) {
    for planted in [Some(bug), None] {
        let mut options = Scenario::options(5, NetworkOptions::RELIABLE);
        options.lease_policy = LOG;
        options.raft.planted = planted;
        // The holder must not end its lease by campaigning.
        options.raft.election_timeout_min = 2 * LENGTH;
        options.raft.election_timeout_max = 3 * LENGTH;
        let mut story = Scenario::with_options(1, &options.with_holders((0..5).map(node_id)));
        let leader = story.one_leader();
        let holder = story.after(leader, 1);
        time_until(&mut story, |story| serves(story, holder));
        scenario(&mut story, leader, holder);
        assert_eq!(serves(&mut story, holder), planted.is_some(), "{bug:?}");
    }
}

fn change(story: &mut Scenario, leader: NodeId, change: &MembershipChange) {
    assert!(operations::propose_change(&mut story.cluster, leader, change));
}

#[test]
fn read_lease_from_receipt() {
    expose(PlantedBug::ReadLeaseFromReceipt, |story, leader, holder| {
        let network = story.cluster.world.network_mut();
        network.set_distance(leader, holder, LENGTH / 10);
        story.run(LENGTH);
        // Partitioned as a grant arrives, so that the leader knows of no later one.
        let lease = |story: &Scenario| raft(story, holder).read_lease().map(|it| it.until);
        let before = lease(story);
        time_until(story, |story| lease(story) != before);
        story.disconnect(holder);
        write_time(story, leader);
    });
}

#[test]
fn removed_holder_forgotten() {
    expose(PlantedBug::RemovedHolderForgotten, |story, leader, holder| {
        change(story, leader, &MembershipChange::Demote(holder));
        story.run(20 * TICK);
        assert!(serves(story, holder), "a learner holds a lease too");
        story.disconnect(holder);
        change(story, leader, &MembershipChange::Remove(holder));
        write_time(story, leader);
    });
}

#[test]
fn stale_revocation_counts() {
    let bug = PlantedBug::StaleRevocationCounts;
    expose(bug, |story, leader, holder| {
        story.run(LENGTH);
        story.disconnect(holder);
        let term = raft(story, leader).term();
        let delayed = ReadLeaseMessage::Revoked { term, grant: 1 };
        story.cluster.act(leader, |node, at| {
            node.input(at, |raft, now| {
                raft.on_read_lease_message(now, holder, delayed);
            });
        });
        write_time(story, leader);
    });
}

#[test]
fn read_lease_kept_on_change() {
    expose(PlantedBug::ReadLeaseKeptOnChange, |story, leader, holder| {
        change(story, leader, &MembershipChange::Lease(LeasePolicy::Off));
        story.run(5 * TICK);
        story.disconnect(holder);
        // Under the new policy, a successor waits for nothing. This starts its campaign at once.
        let to = story.after(leader, 2);
        let request = raft::TimeoutNow {
            term: raft(story, leader).term(),
            number: 1,
            void_at: LogIndex::ZERO,
        };
        story.cluster.act(to, |node, at| {
            node.input(at, |raft, now| raft.on_message(now, leader, request.into()));
        });
        time_until(story, |story| story.cluster.leader() == Some(to));
        write_time(story, to);
    });
}

#[test]
fn no_order_of_a_few_steps_lets_a_holder_read_stale() {
    let options = ExploreOptions::new(log(Duration::from_secs(1)), 4);
    let seen = explore_read_leases(&options).expect("no read is stale");
    println!("to depth {}: {seen:?}", options.depth);
    assert!(seen.states > 1_000 && seen.inherited > seen.steps, "{seen:?}");
}

#[test]
fn exploration_finds_planted_bugs() {
    for (bug, depth) in [
        (PlantedBug::CommitSkipsHolders, 2),
        (PlantedBug::InFlightIgnored, 4),
        (PlantedBug::ReadLeaseKeptOnTransfer, 4),
    ] {
        let mut options = ExploreOptions::new(log(Duration::from_secs(1)), depth);
        options.config.planted = Some(bug);
        let found = explore_read_leases(&options);
        assert!(found.is_err(), "{bug:?}: {found:?}");
    }
}
