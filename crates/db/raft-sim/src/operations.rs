//! Operator actions during faults, and corruption of Raft's disks. They are drawn into the plan
//! like faults, so that shrinking can drop them.

use core::time::Duration;
use std::collections::BTreeSet;

use group_core::ThreadState;
use raft::{LogBase, Membership, MembershipChange, ZoneChange};
use sim::replay::Topic;
use sim::{Fault, FaultTarget, Liveness, PlanStep};
use stdx::{LogIndex, NodeId};

use crate::checkers::ChangeCheck;
use crate::cluster::{Cluster, node_id};
use crate::options::{SYSTEM_KINDS, ZONES};
use crate::read_leases::HOLDER_ZONE;

/// Performs a step of the plan, if it is Raft-specific.
pub fn begin(cluster: &mut Cluster, step: &PlanStep, leader: Option<NodeId>) -> bool {
    match step.fault {
        Fault::BitFlip(who, draw) => {
            rot(cluster, who, draw, leader);
            true
        }
        // Runs with node heartbeats have everything that the keepalive thread repeats.
        Fault::Pause(who) if cluster.options().quiesces => {
            let id = match who {
                FaultTarget::Leader => leader,
                FaultTarget::Nth(number) => pick(&hosts(cluster), number),
            };
            id.is_some_and(|id| occupy(cluster, id, step.lasts))
        }
        Fault::System(kind, draw) => {
            if let Some(leader) = leader {
                operate(cluster, leader, SYSTEM_KINDS[usize::from(kind)], draw);
            }
            true
        }
        _ => false,
    }
}

/// Replaces half of all pauses by a long turn. Returns whether it did.
fn occupy(cluster: &mut Cluster, id: NodeId, length: Duration) -> bool {
    let state = match length.as_micros() % 8 {
        0 | 1 => ThreadState::Running,
        2 => ThreadState::WaitsForRead,
        3 => ThreadState::Blocked,
        _ => return false,
    };
    cluster.act(id, |node, context| node.begin_long_turn(context, length, state)).is_some()
}

fn operate(cluster: &mut Cluster, leader: NodeId, kind: &str, draw: u64) {
    match kind {
        "transfer" => {
            let to = (!draw.is_multiple_of(3)).then(|| pick(&hosts(cluster), draw / 3)).flatten();
            // A refusal is a valid outcome.
            if cluster.act(leader, |node, context| node.transfer(context, to)) == Some(true) {
                let text = || "starts a leadership transfer".to_owned();
                cluster.world.narrate(Topic::Protocol, Some(leader), text);
            }
        }
        "lease" => {
            let options = cluster.options();
            let (election, drift) = (options.raft.election_timeout_min, options.drift_ppm_max);
            let policy = crate::options::draw_policy(draw, election, drift);
            propose_change(cluster, leader, &MembershipChange::Lease(policy));
        }
        "zone" => {
            if let Some(change) = draw_zone_change(cluster, draw) {
                propose_change(cluster, leader, &MembershipChange::Zones(change));
            }
        }
        "wipe" => wipe(cluster, leader, draw),
        "snapshot" => {
            let id = pick(&hosts(cluster), draw).unwrap_or(leader);
            cluster.act(id, crate::node::RaftNode::take_snapshot);
        }
        _ => {
            if let Some(change) = draw_change(cluster, leader, kind, draw) {
                propose_change(cluster, leader, &change);
            }
        }
    }
}

/// Proposes a membership change to a leader, and checks that it may accept it.
pub fn propose_change(cluster: &mut Cluster, leader: NodeId, change: &MembershipChange) -> bool {
    let last_change = last_change(cluster, leader);
    let Some(node) = cluster.world.process(leader) else {
        return false;
    };
    let check = ChangeCheck::before(node.raft(), last_change);
    let taken = cluster.act(leader, |node, context| node.change(context, change));
    if taken != Some(true) {
        return false;
    }
    if matches!(change, MembershipChange::Zones(_)) {
        // The voters are unchanged, so the change is allowed at any time.
        return true;
    }
    if let Err(violation) = check.accepted() {
        cluster.fail(violation);
    }
    true
}

fn draw_zone_change(cluster: &Cluster, draw: u64) -> Option<ZoneChange> {
    let name = match usize::try_from(draw / 4 % 3).ok()? {
        0 | 1 if cluster.options().has_holders() => HOLDER_ZONE,
        nth => ZONES[nth],
    };
    let zone = name.parse().ok()?;
    Some(match draw % 4 {
        0 => ZoneChange::Prefer(vec![zone]),
        1 => ZoneChange::Prefer(Vec::new()),
        2 => ZoneChange::Commit(u8::try_from(draw / 4 % 3).ok()?),
        _ => ZoneChange::Home { id: pick(&hosts(cluster), draw / 16)?, zone },
    })
}

/// Wipes a node that is no longer a member, and restarts it under its old id.
fn wipe(cluster: &mut Cluster, leader: NodeId, draw: u64) {
    let Some(node) = cluster.world.process(leader) else {
        return;
    };
    let members = node.raft().membership().members();
    let outside: Vec<NodeId> =
        hosts(cluster).into_iter().filter(|id| !members.contains(id)).collect();
    let Some(id) = pick(&outside, draw) else {
        return;
    };
    cluster.crash(id);
    if let Some(disk) = cluster.world.disk(id) {
        disk.wipe();
    }
    if let Some(config) = cluster.world.config(id) {
        config.bootstrap = LogBase::default();
    }
    cluster.start(id);
}

/// The newest membership entry in a node's log.
fn last_change(cluster: &mut Cluster, id: NodeId) -> LogIndex {
    let found = cluster.world.act(id, |node, context| {
        let entries = node.store().memberships(context.disk);
        entries.last().map(|(index, _)| *index)
    });
    found.flatten().unwrap_or_default()
}

fn draw_change(
    cluster: &Cluster,
    leader: NodeId,
    kind: &str,
    draw: u64,
) -> Option<MembershipChange> {
    let membership: &Membership = cluster.world.process(leader)?.raft().membership();
    let list = |set: &BTreeSet<NodeId>| set.iter().copied().collect::<Vec<_>>();
    Some(match kind {
        "learner" => {
            let outside: Vec<NodeId> =
                hosts(cluster).into_iter().filter(|id| !membership.contains(*id)).collect();
            MembershipChange::AddLearner(pick(&outside, draw)?)
        }
        "promote" => MembershipChange::Promote(pick(&list(&membership.learners), draw)?),
        "demote" => MembershipChange::Demote(pick(&list(&membership.voters), draw)?),
        "remove" => MembershipChange::Remove(pick(&list(&membership.members()), draw)?),
        _ => {
            let hosts = hosts(cluster);
            let chosen = |bits: u64| {
                let picked = (0..).zip(&hosts).filter(move |(bit, _)| bits >> bit & 1 == 1);
                picked.map(|(_, &id)| id).collect::<BTreeSet<_>>()
            };
            let mut voters = chosen(draw);
            voters.insert(pick(&hosts, draw >> 32)?);
            let learners = chosen(draw >> 16);
            MembershipChange::Replace { voters, learners }
        }
    })
}

/// Corrupts a log, if that leaves a majority of intact nodes.
fn rot(cluster: &mut Cluster, who: FaultTarget, draw: u64, leader: Option<NodeId>) {
    let voters = cluster.options().voters;
    let lost = cluster.rotten().len() as u64;
    if (lost + 1) * 2 >= voters {
        return;
    }
    let id = match who {
        FaultTarget::Leader => leader.unwrap_or(node_id(0)),
        FaultTarget::Nth(number) => node_id(number % voters),
    };
    if cluster.rotten().contains(&id) || cluster.world.liveness(id) != Liveness::Up {
        return;
    }
    if cluster.act(id, |node, context| node.rot(context, draw)) == Some(true) {
        let text = || "suffers a bit flip in its log on disk".to_owned();
        cluster.world.narrate(Topic::Fault, Some(id), text);
        cluster.lose(id);
    }
}

fn hosts(cluster: &Cluster) -> Vec<NodeId> {
    cluster.world.hosts().collect()
}

fn pick(from: &[NodeId], draw: u64) -> Option<NodeId> {
    let count = u64::try_from(from.len()).ok().filter(|&count| count > 0)?;
    from.get(usize::try_from(draw % count).ok()?).copied()
}
