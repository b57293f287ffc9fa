//! The scripts of the Raft exhibits. Each runs unchanged without and with its safeguard.

use raft_planted::{Lease, MembershipChange, PlantedBug, RoleKind};
use sim::Run;

use super::replica::Machine;
use super::stage::{Cast, Stage, Step, ms, node};

/// The groups of the exhibits, by their names. A user can act in each.
pub(super) static CASTS: [(&str, Cast); 9] = [
    ("figure-8", FIGURE_8),
    ("membership", MEMBERSHIP),
    ("double-vote", DOUBLE_VOTE),
    ("outdated-leader", OUTDATED_LEADER),
    ("stale-read", STALE_READ),
    ("lease-transfer", LEASE_TRANSFER),
    ("early-read", EARLY_READ),
    ("missing-fsync", MISSING_FSYNC),
    ("torn-write", TORN_WRITE),
];

/// Elects n1, and waits until all nodes know that its first entry is committed.
fn start(stage: &mut Stage) -> Step {
    stage.elect(1)?;
    stage.wait(90)
}

/// Makes n1 slow to notice that it has lost its quorum.
const fn slow_to_step_down(number: u64, machine: &mut Machine) {
    if number == 1 {
        machine.config.election_timeout_max = ms(3_000);
    }
}

const FIGURE_8: Cast = Cast {
    // One entry at a time, so that a crash can fall between two.
    adjust: |_, machine, _| {
        machine.config.append_bytes_max = 1;
        machine.config.inflight_messages_max = 1;
    },
    ..Cast::of(5, PlantedBug::CommitOldTerm)
};

pub(super) fn figure_8() -> [Run; 2] {
    let held = "x=1 was overwritten, but it had never been committed or applied.";
    FIGURE_8.perform(held, |stage| {
        start(stage)?;
        stage.say("(a) n1 appends x=1 at index 2, replicates it to n2 only, and crashes.");
        stage.partition(&[&[1, 2], &[3, 4, 5]]);
        stage.put(1, "1")?;
        stage.crash(1);
        stage.say("(b) n3 and n4 elect n5. It appends its own entry at index 2, and crashes.");
        stage.elect(5)?;
        stage.partition(&[&[1, 2, 3], &[4], &[5]]);
        stage.wait(40)?;
        stage.crash(5);
        stage.say("(c) n1 returns, is elected again, and copies its old entry x=1 to n3.");
        stage.restart(1);
        stage.elect(1)?;
        stage.until(500, &|stage| {
            let progress = stage.raft(1).progress();
            progress.iter().any(|it| it.id == node(3) && it.matched.get() >= 2)
        })?;
        stage.say("x=1 is now on a majority: n1, n2 and n3. The entry of term 3 is not.");
        stage.partition(&[&[2, 3, 4, 5]]);
        stage.wait(60)?;
        stage.crash(1);
        stage.say("(d) n5 returns. Its last entry has a higher term than x=1, so n3 votes for it.");
        stage.restart(5);
        stage.elect(5)?;
        stage.wait(400)
    })
}

const MEMBERSHIP: Cast = Cast { spares: 1, ..Cast::of(4, PlantedBug::SingleServerChanges) };

pub(super) fn membership() -> [Run; 2] {
    let held = "n2 refused the second change, so no two disjoint quorums existed. Neither side of \
                the partition committed anything.";
    MEMBERSHIP.perform(held, |stage| {
        start(stage)?;
        stage.say("n1 starts to add n5. The new configuration reaches n5 only.");
        stage.partition(&[&[1, 5], &[2, 3, 4]]);
        let (voters, learners) = ((1..=5).map(node).collect(), [].into());
        stage.change(1, &MembershipChange::Replace { voters, learners });
        stage.wait(200)?;
        stage.say("n3 and n4, who know nothing of that change, elect n2.");
        stage.elect(2)?;
        stage.partition(&[&[1, 5], &[2, 3], &[4]]);
        stage.say("n2 is asked to remove n1. Then n2 and n3 would be a majority of {n2, n3, n4}.");
        stage.change(2, &MembershipChange::Remove(node(1)));
        stage.put(2, "1")?;
        stage.partition(&[&[1, 4, 5], &[2, 3]]);
        stage.say("n1 campaigns. n1, n4 and n5 are a majority of its five servers.");
        stage.elect(1)?;
        stage.wait(300)
    })
}

const DOUBLE_VOTE: Cast = Cast {
    adjust: |number, machine, _| slow_to_step_down(number, machine),
    ..Cast::of(3, PlantedBug::ForgottenVote)
};

pub(super) fn double_vote() -> [Run; 2] {
    let held = "n2 recovered its vote from disk and denied n3, so term 1 had one leader.";
    DOUBLE_VOTE.perform(held, |stage| {
        stage.world.network_mut().cut(node(1), node(3));
        stage.campaign(3, RoleKind::Candidate)?;
        stage.say("n3 asks n2 for its vote in term 1. The request is delayed in the network.");
        stage.world.network_mut().set_distance(node(2), node(3), ms(800));
        stage.wait(15)?;
        stage.world.network_mut().set_distance(node(2), node(3), ms(0));
        stage.say("Meanwhile n1 also campaigns in term 1, and n2 votes for it.");
        stage.elect(1)?;
        stage.partition(&[&[2, 3]]);
        stage.crash(2);
        stage.wait(60)?;
        stage.restart(2);
        stage.say("n2 is back when the delayed request of n3 arrives.");
        stage.wait(800)
    })
}

const OUTDATED_LEADER: Cast = Cast::of(3, PlantedBug::VoteForStaleLog);

pub(super) fn outdated_leader() -> [Run; 2] {
    let held = "n2 denied its vote to n3, whose log was shorter. x=1 survived.";
    OUTDATED_LEADER.perform(held, |stage| {
        start(stage)?;
        stage.say("n3 is partitioned, so only n1 and n2 store the next write.");
        stage.partition(&[&[1, 2]]);
        stage.put(1, "1")?;
        stage.crash(1);
        stage.partition(&[&[2, 3]]);
        stage.say("n3, which lacks x=1, is the first to time out and campaign.");
        let leader = if stage.elect(3)? { 3 } else { 2 };
        stage.elect(leader)?;
        stage.wait(200)?;
        stage.get(leader)
    })
}

const STALE_READ: Cast = Cast {
    adjust: |number, machine, is_guarded| {
        slow_to_step_down(number, machine);
        machine.config.lease = is_guarded.then(|| Lease { duration: ms(280), ..Lease::default() });
    },
    ..Cast::of(3, PlantedBug::ReadWithoutRound)
};

pub(super) fn stale_read() -> [Run; 2] {
    let held = "The lease of n1 expired before n2 was elected. Without a lease or a quorum, n1 did \
                not answer.";
    STALE_READ.perform(held, |stage| {
        start(stage)?;
        stage.put(1, "1")?;
        stage.wait(100)?;
        stage.partition(&[&[2, 3]]);
        stage.say("n1 is partitioned, but still believes that it leads. n2 and n3 move on.");
        stage.elect(2)?;
        stage.put(2, "2")?;
        stage.wait(60)?;
        stage.say("The client now reads from the old leader.");
        stage.get(1)
    })
}

const LEASE_TRANSFER: Cast = Cast {
    adjust: |_, machine, _| {
        machine.config.election_timeout_min = ms(600);
        machine.config.election_timeout_max = ms(610);
        machine.config.lease = Some(Lease { duration: ms(550), ..Lease::default() });
    },
    ..Cast::of(3, PlantedBug::LeaseKeptOnTransfer)
};

pub(super) fn lease_transfer() -> [Run; 2] {
    let held = "n1 gave up its lease when the transfer began, so it did not answer the read.";
    LEASE_TRANSFER.perform(held, |stage| {
        start(stage)?;
        stage.put(1, "1")?;
        stage.wait(100)?;
        stage.say("n1 transfers its leadership: it tells n2 to start an election at once.");
        let transfer = stage.input(1, |raft, now| raft.transfer_leadership(now, Some(node(2))));
        transfer.expect("n1 leads, and n2 is a voter");
        stage.until(100, &|it| it.raft(2).role() == RoleKind::Candidate)?;
        stage.partition(&[&[2, 3]]);
        stage.say("n1 does not learn that the transfer succeeds.");
        stage.until(200, &|it| it.raft(2).role() == RoleKind::Leader)?;
        stage.put(2, "2")?;
        stage.wait(30)?;
        stage.say("The client now reads from the old leader.");
        stage.get(1)
    })
}

const EARLY_READ: Cast = Cast::of(3, PlantedBug::ReadBeforeNoop);

pub(super) fn early_read() -> [Run; 2] {
    let held = "n2 delayed the read until its no-op was committed, which also committed x=1.";
    EARLY_READ.perform(held, |stage| {
        start(stage)?;
        stage.put(1, "1")?;
        stage.say("n1 has replied, but crashes before the followers learn that x=1 is committed.");
        stage.partition(&[&[2, 3]]);
        stage.crash(1);
        stage.campaign(2, RoleKind::Candidate)?;
        stage.wait(15)?;
        stage.stall(2, 250);
        stage.elect(2)?;
        stage.say("The client reads from the new leader, whose no-op is not committed yet.");
        stage.get(2)
    })
}

const MISSING_FSYNC: Cast = Cast::of(3, PlantedBug::AckBeforeDurable);

pub(super) fn missing_fsync() -> [Run; 2] {
    let held = "x=1 was lost, but n2 had not acknowledged it, so the client never got an ok.";
    MISSING_FSYNC.perform(held, |stage| {
        start(stage)?;
        stage.say("n3 is partitioned, so a commit depends on n2.");
        stage.partition(&[&[1, 2]]);
        stage.stall(2, 400);
        stage.put(1, "1")?;
        stage.wait(40)?;
        stage.say("A power loss hits n1 and n2. x=1 had not reached the disk of n2.");
        stage.crash(1);
        stage.crash(2);
        stage.wait(100)?;
        stage.partition(&[&[2, 3]]);
        stage.restart(2);
        stage.elect(2)?;
        stage.wait(200)?;
        stage.get(2)
    })
}

const TORN_WRITE: Cast = Cast {
    voters: 3,
    spares: 0,
    bug: None,
    adjust: |_, machine, is_guarded| machine.verifies_checksums = is_guarded,
};

pub(super) fn torn_write() -> [Run; 2] {
    let held = "n3 discarded the torn record and received the entry again. All replicas agree.";
    TORN_WRITE.perform(held, |stage| {
        start(stage)?;
        stage.put_while(1, "1234", |stage| {
            stage.until(100, &|stage| !stage.replica(3).syncing.is_empty())?;
            stage.wait(5)?;
            stage.say("n3 loses power while it writes x=1234. Only half of the value is stored.");
            stage.replica(3).tear();
            stage.crash(3);
            Ok(())
        })?;
        stage.wait(100)?;
        stage.restart(3);
        stage.wait(600)
    })
}
